"""Clients continue, and keep their locks, while servers and hosts fail."""

import atexit
import fcntl
import itertools
import signal
import subprocess
import threading
import time
from pathlib import Path

from situations.checks import expect, until
from situations.hosts import frozen, send, system

from . import nfs4
from .site import CLIENT, say, wait_for_replicas

FLOATING = "192.0.2.100"
# The roles of a host move after ten minutes.
LOST_SECONDS = 600


class Repeater(threading.Thread):
    """Runs a step again and again, and counts."""

    def __init__(self, name, step):
        super().__init__(name=name, daemon=True)
        self.count, self.longest, self._step, self._error, self._is_ending = 0, 0.0, step, None, False
        self.start()

    def run(self):
        try:
            while not self._is_ending:
                start = time.monotonic()
                self._step(self.count)
                self.count, self.longest = self.count + 1, max(self.longest, time.monotonic() - start)
                time.sleep(0.3)
        except Exception as error:
            self._error = error

    def check(self):
        if self._error:
            raise RuntimeError(f"{self.name} has failed") from self._error

    def continues(self):
        """Waits for a step that begins after this call."""
        wanted = self.count + 2
        until(f"{self.name} continues", lambda: self.check() or self.count >= wanted, 300)
        say(f"{self.name} continues; its longest step took {self.longest:.1f} s")
        self.longest = 0.0

    def end(self):
        self._is_ending = True
        self.join()
        self.check()


def curl(*arguments):
    words = ["curl", "-gsS", "--fail", "--noproxy", "*", "--max-time", "5", *arguments]
    done = subprocess.run(words, capture_output=True, text=True)
    expect(done.returncode == 0, done.stderr)
    return done.stdout


class Bucket:
    def __init__(self, host, address):
        key, self._url = host.ika("s3 env"), f"http://{address}:7480/bucket"
        self._options = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        self._options += ["--user", f"{key['AWS_ACCESS_KEY_ID']}:{key['AWS_SECRET_ACCESS_KEY']}"]
        self._request("-XPUT", self._url)

    def _request(self, *arguments):
        """Retries, as S3's SDKs do."""
        return until("S3 replies", lambda: [curl(*self._options, *arguments)])[0]

    def put(self, number):
        self._request("-XPUT", "--data-binary", f"value {number}", f"{self._url}/{number}")

    def check(self, count):
        for number in range(count):
            expect(self._request(f"{self._url}/{number}") == f"value {number}", f"object {number} differs")


class LockedFile:
    """One NFS client holds a lock and writes. Another NFS client and a FUSE mount keep asking for that lock."""

    @staticmethod
    def export(host):
        host.ika("fs volume create home")
        host.ika(f"nfs export create cephfs main /home home --client_addr {CLIENT} --squash no_root_squash")
        Path("/run/home").mkdir()
        system("ika", "mount", "--config", host.data / "ika.toml", "--timeout", "150", "home", "/run/home")
        # Otherwise the exit of a failed scenario would wait for the cluster to close the file.
        atexit.register(system, "umount", "--force", "--lazy", "/run/home")
        Path("/run/home/file").touch()

    def __init__(self, address):
        self._holder, self._rival = (nfs4.Client(name, address, "home/file") for name in ("holder", "rival"))
        self._mounted = open("/run/home/file", "r+b", buffering=0)
        until("the first client has the lock", self._holder.try_lock)
        self._writer = Repeater("the lock holder", lambda number: self._holder.write(8 * number, b"%7d\n" % number))
        self._others = [
            Repeater("the second NFS client", lambda _: expect(not self._rival.try_lock(), "it got the lock")),
            Repeater("the FUSE mount", lambda _: expect(not self._try_mounted(), "it got the lock")),
        ]

    def _try_mounted(self):
        try:
            fcntl.lockf(self._mounted, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except (BlockingIOError, PermissionError):
            return False
        return True

    def continues(self, reclaims):
        until("the lock is reclaimed", lambda: self._writer.check() or self._holder.reclaims >= reclaims, 300)
        for repeater in self._writer, *self._others:
            repeater.continues()

    def finish(self):
        for repeater in self._writer, *self._others:
            repeater.end()
        expected = b"".join(b"%7d\n" % number for number in range(self._writer.count))
        expect(self._mounted.read() == expected, "the file lacks acknowledged writes")
        self._holder.unlock()
        until("the second client gets the released lock", self._rival.try_lock)
        expect(not self._try_mounted(), "the FUSE mount ignores the second client's lock")


def only_holder(hosts, address):
    def holder():
        found = [host for host in hosts if host.has_address(address)]
        expect(len(found) == 1, f"{found} have it")
        return found[0]

    return until(f"one host has {address}", holder)


def floating_address(site):
    hosts = site.start_cluster(["mon,mgr,s3,mds,nfs"] * 3)
    LockedFile.export(hosts[0])
    say(hosts[0].run(f"ika host floating-address set {FLOATING}").strip())
    bucket = Bucket(hosts[0], FLOATING)
    wait_for_replicas(hosts[0], 3)
    hosts[0].wait_for_health()
    file, uploader, reclaims = LockedFile(FLOATING), Repeater("the S3 client", bucket.put), itertools.count()

    def clients_continue():
        uploader.continues()
        file.continues(next(reclaims))
        until("the dashboard replies", lambda: curl("--location", f"http://{FLOATING}:8080/"))

    clients_continue()
    # The first host also has the leading monitor and the active manager and metadata server.
    first, others = hosts[0], hosts[1:]
    expect(only_holder(hosts, FLOATING) is first and first.processes("ganesha.nfsd"), "the first host does not serve")
    say("cutting the serving host off")
    first.cut_off()
    clients_continue()
    second = only_holder(others, FLOATING)
    expect(first.has_address(FLOATING), "VRRP should have two owners now")
    expect([host for host in hosts if host.processes("ganesha.nfsd")] == [second], "not only the new server runs")

    say("the host returns as a standby")
    first.connect()
    second.wait_for_health()
    expect(only_holder(hosts, FLOATING) is second and not first.processes("ganesha.nfsd"), "the old server is back")
    expect(second.ika("host floating-address")["hosts"] == [second.name], "the command names another host")
    expect(second.run("ika host ls").count("(standby)") == 2, "`ika host ls` does not show two standbys")

    say("killing Ganesha")
    send(signal.SIGKILL, second.processes("ganesha.nfsd"))
    clients_continue()
    second.wait_for_health()
    serving = only_holder(hosts, FLOATING)
    say(f"freezing {serving}")
    with frozen(serving.processes()):
        clients_continue()
    until("the thawed server has ended", lambda: not serving.processes("ganesha.nfsd"))
    serving.wait_for_health()

    say("freezing all OSDs until the lease has expired")
    osds = [int(record.read_text().split()[0]) for host in hosts for record in host.data.glob("run/osd.*")]
    with frozen(osds):
        until("no Ganesha runs", lambda: not any(host.processes("ganesha.nfsd") for host in hosts))
        until("health reports NFS", lambda: "NFS_SERVER_DOWN" in first.checks())
    clients_continue()
    first.wait_for_health()

    serving = only_holder(hosts, FLOATING)
    say(f"{serving} enters maintenance")
    serving.ika(f"host maintenance enter {serving}")
    clients_continue()
    expect(only_holder(hosts, FLOATING) is not serving, "a host in maintenance has the address")

    uploader.end()
    bucket.check(uploader.count)
    file.finish()
    records = first.run("ika object -p .nfs --namespace main ls").split()
    expect(len(records) == 3, f"the records of earlier servers remain: {records}")
    first.ika("host floating-address rm")
    until("no host has the address", lambda: not any(host.has_address(FLOATING) for host in hosts))


def ipv6(site):
    """The address also leaves a host whose gateway has stopped, and an address outside the subnet is reported."""
    hosts, floating = [site.add_host(), site.add_host()], "2001:db8::100"
    system("ip", "address", "add", "2001:db8::fe/64", "dev", "bridge", "nodad")
    for number, host in enumerate(hosts, 1):
        host.run(f"ip address add 2001:db8::{number}/64 dev eth0 nodad")
    first = hosts[0]
    first.run("ika init --listen 2001:db8::1 --osds 1")
    first_token = first.ika("auth join-token")["token"]
    hosts[1].run(f"ika join --mon 2001:db8::1 --token {first_token} --role mgr,s3")
    for wrong in "2001:db8::2", FLOATING, "::1", "ff02::1", "2001:db8::", "2001:db8::fe":
        first.run(f"ika host floating-address set {wrong} 2>&1 | grep 'invalid address'")
    first.run("ika host floating-address set 2001:db8:1::1 --timeout 1 2>&1 | grep 'timed out'")
    until("health names the cause", lambda: "no interface is in the subnet" in str(first.checks()))
    first.ika(f"host floating-address set {floating}")
    bucket = Bucket(first, f"[{floating}]")
    bucket.put(0)
    until("the warning ends", lambda: "FLOATING_ADDRESS" not in first.checks())
    first.run("ika host floating-address set 2001:db8:1::1 2>&1 | grep 'in no subnet of this host'")
    holder = only_holder(hosts, floating)
    holder.run(f"ika down --data /var/lib/ika --only s3.{holder}")
    bucket.check(1)
    expect(only_holder(hosts, floating) is not holder, "the address has stayed without a gateway")

    say("removing the address after keepalived was killed")
    killed = only_holder(hosts, floating).processes("keepalived")
    expect(killed, "the holder runs no keepalived")
    send(signal.SIGSTOP, killed)
    send(signal.SIGKILL, killed)
    first.ika("host floating-address rm")
    until("no host has the address", lambda: not any(host.has_address(floating) for host in hosts))


def nfs_restart(site):
    """A server without failover, which keeps its client records in its data directory."""
    [host] = site.start_cluster(["mon,mgr,mds"])
    LockedFile.export(host)
    server = host.start("ika nfs run main")
    file = LockedFile(host.address)
    file.continues(0)
    say("restarting the server")
    server.terminate()
    expect(server.wait() == 0, "the server has failed")
    host.start("ika nfs run main")
    file.continues(1)
    say("killing Ganesha")
    send(signal.SIGKILL, host.processes("ganesha.nfsd"))
    file.continues(2)
    file.finish()


def lost_host(site):
    hosts = site.start_cluster(["auto"] * 4)
    lost, watcher, spare = hosts[0], hosts[1], hosts[3]

    def placement():
        return {host["name"]: set(host["assignment"]["roles"]) for host in watcher.ika("host ls")}

    def holders(role):
        return sorted(name for name, roles in placement().items() if role in roles)

    watcher.ika("fs volume create home")
    wait_for_replicas(watcher, 3)
    watcher.wait_for_health()
    before = placement()
    expect(before[lost.name] == {"mon", "mgr", "s3", "mds"} and "s3" not in before[spare.name], str(before))
    lost.power_off()
    since = time.monotonic()
    until("the roles have moved", lambda: placement()[lost.name] == {"mon"}, LOST_SECONDS + 200, 10)
    say(f"the roles have moved after {time.monotonic() - since:.0f} s")
    # The last report may be a minute older than the loss.
    expect(time.monotonic() - since > LOST_SECONDS - 70, "the roles have moved early")
    expect([len(holders(role)) for role in ("mgr", "s3", "mds")] == [2, 3, 2], str(placement()))
    bucket = Bucket(watcher, spare.address)
    bucket.put(0)
    bucket.check(1)
    until("the manager has a standby again", lambda: watcher.ika("mgr stat")["num_standby"] == 1)
    until("the MDS has a standby again", lambda: "MDS_INSUFFICIENT_STANDBY" not in watcher.checks())

    lost.run("ika join")
    daemons = lambda: {path.name.split(".")[0] for path in (lost.data / "run").iterdir()}
    until("the host has given up the moved roles", lambda: daemons() == {"host", "mon", "osd"})
