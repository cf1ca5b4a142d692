"""Hosts on one bridge. The harness's own network namespace is the place of the clients."""

import json
import os
import subprocess
import time
from pathlib import Path

from situations.checks import expect, until
from situations.hosts import kill, system

CLIENT = "192.0.2.254"
COMMAND_SECONDS = 600
STARTED = time.monotonic()


def say(text):
    print(f"{time.monotonic() - STARTED:6.1f} {text}")


class Host:
    """Its /var/lib/ika, /etc/ika and /srv are directories of the scenario."""

    def __init__(self, name, address, root):
        self.name, self.address, self.data, self.srv = name, address, root / "data", root / "srv"
        mounts = {self.data: "/var/lib/ika", root / "etc": "/etc/ika", self.srv: "/srv"}
        for directory in mounts:
            directory.mkdir(parents=True)
        words = ["unshare", "--net", "--uts", "--mount", "sh", "-c", "echo; exec sleep infinity"]
        self._holder = subprocess.Popen(words, stdout=subprocess.PIPE)
        self._holder.stdout.readline()
        self._prefix = ["nsenter", f"--target={self._holder.pid}", "--net", "--uts", "--mount", "bash", "-ec"]
        system("ip", "link", "add", name, "up", "type", "veth", "peer", "name", "eth0", "netns", self._holder.pid)
        self.connect()
        self.run(f"hostname {name}; ip link set lo up; ip link set eth0 up; ip address add {address}/24 dev eth0")
        for directory, target in mounts.items():
            self.run(f"mount --bind {directory} {target}")

    def __repr__(self):
        return self.name

    def run(self, script):
        """Returns the standard output of a shell script, which must succeed."""
        done = subprocess.run(
            [*self._prefix, script], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_SECONDS
        )
        expect(done.returncode == 0, f"`{script}` failed on {self} ({done.returncode}): {done.stdout}{done.stderr}")
        return done.stdout

    def ika(self, line):
        return json.loads(self.run(f"ika {line} --format json --timeout 120") or "null")

    def start(self, command):
        """Starts a daemon, and waits for its readiness line."""
        (self.data / "log").mkdir(exist_ok=True)
        with (self.data / "log/by-hand.log").open("a") as log:
            process = subprocess.Popen([*self._prefix, f"exec {command}"], stdout=subprocess.PIPE, stderr=log)
        expect(process.stdout.readline(), f"`{command}` did not start on {self}")
        return process

    def open_shell(self, environment):
        """A Bash that reads its commands from a pipe, and writes to another."""
        words = [*self._prefix, "exec bash --norc"]
        return subprocess.Popen(words, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def has_address(self, address):
        return f" {address}/" in self.run("ip -oneline address show")

    def cut_off(self):
        """The link stays up, so the host does not notice."""
        system("ip", "link", "set", self.name, "nomaster")

    def connect(self):
        system("ip", "link", "set", self.name, "master", "bridge")

    def processes(self, name=None):
        """The harness has its own PID namespace, so it has started every process that it can see."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            try:
                is_here = (process / "ns/net").samefile(f"/proc/{self._holder.pid}/ns/net")
                if is_here and name in (None, (process / "comm").read_text().strip()):
                    found.append(int(process.name))
            except OSError:
                continue
        return [pid for pid in found if pid != self._holder.pid]

    def power_off(self):
        kill(self.processes())

    def checks(self):
        return self.ika("health detail")["checks"]

    def wait_for_health(self):
        until("health is OK", lambda: expect(not (checks := self.checks()), json.dumps(checks)) or True, 300, 1)


class Site:
    def __init__(self, root, program, packages):
        self.root, self._hosts, self._disks = root, 0, []
        for directory in "stubs/ika", "bin":
            (root / directory).mkdir(parents=True)
        (root / "bin/ika").symlink_to(program)
        os.environ["PATH"] = f"{root}/bin:{os.environ['PATH']}"
        os.environ.pop("IKA_CONFIG", None)
        system("mount", "-t", "tmpfs", "run", "/run")
        layers = {"/etc": [root / "stubs"], "/var/lib": [root / "stubs"], "/usr": [path / "usr" for path in packages]}
        for target, lower in layers.items():
            if lower:
                system(
                    "mount", "-t", "overlay", "-o", f"lowerdir={':'.join(map(str, [target, *lower]))}", "ika", target
                )
        system("ip", "link", "set", "lo", "up")
        # Without an address of its own, a bridge takes that of a port, and changes it when the port leaves.
        system("ip", "link", "add", "bridge", "address", "02:00:00:00:00:fe", "up", "type", "bridge")
        system("ip", "address", "add", f"{CLIENT}/24", "dev", "bridge")

    def add_host(self):
        self._hosts += 1
        return Host(f"node{self._hosts}", f"192.0.2.{self._hosts}", self.root / f"node{self._hosts}")

    def add_disk(self, size="2G"):
        """An empty loop device, which the kernel detaches when the scenario ends."""
        image = self.root / f"disk{len(self._disks)}"
        system("truncate", f"--size={size}", image)
        device = subprocess.check_output(["losetup", "--find", "--show", "--partscan", image], text=True).strip()
        self._disks.append(open(device, "rb"))
        system("losetup", "--detach", device)
        return device

    def start_cluster(self, roles):
        """One host with a growing OSD for each value of `--role`."""
        hosts = [self.add_host() for _ in roles]
        first = hosts[0]
        first.run(f"ika init --listen {first.address} --osds 1 --role {roles[0]}")
        token = first.ika("auth join-token --monitor")["token"]
        for host, role in zip(hosts[1:], roles[1:]):
            host.run(f"ika join --mon {first.address} --token {token} --osds 1 --role {role}")
        return hosts


def wait_for_replicas(host, count):
    def are_complete():
        pools, pgs = host.ika("osd pool ls detail"), host.ika("pg ls")["pg_stats"]
        is_clean = all(pg["state"] == "active+clean" and len(pg["acting"]) == count for pg in pgs)
        return pgs and is_clean and all(pool["size"] == count for pool in pools)

    until(f"all PGs have {count} replicas", are_complete, 300, 1)
