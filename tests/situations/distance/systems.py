"""The systems of the benchmark. Each stores its data on three hosts, and syncs it before it replies."""

import os
import shlex
import shutil
import subprocess
import uuid
from collections.abc import Callable
from pathlib import Path

from ..checks import expect, in_parallel, until
from ..hosts import Host, Network, system
from .hosts import ThreeHosts
from .s3 import REGION, Endpoint

DEVICE_BYTES = 4 << 30
SETUP_SECONDS = 900
# Garage accepts only keys of this form.
ACCESS_KEY, SECRET_KEY = f"GK{os.urandom(12).hex()}", os.urandom(32).hex()
# The network, the hosts, and the S3 endpoint of the first host.
Running = tuple[Network, list[Host], Endpoint]


class Peer:
    """Three hosts, on which programs run in one directory."""

    def __init__(self, root: Path, *programs: str) -> None:
        for program in programs:
            expect(
                shutil.which(program), f"`{program}` is not installed; `./dev bench three-hosts --compare` does that"
            )
        self.root, self.network = root, Network(root / "hosts")
        self.hosts = [self.network.add_host(f"host{number}") for number in range(3)]

    def run(self, host: Host, line: str) -> str:
        result = subprocess.run([*host.prefix, *shlex.split(line)], cwd=self.root, capture_output=True, text=True)
        expect(result.returncode == 0, f"`{line}` failed: {result.stderr[-600:]}")
        return result.stdout.strip()

    def spawn(self, host: Host, line: str) -> None:
        with (self.root / f"{host}.log").open("ab") as log:
            subprocess.Popen([*host.prefix, *shlex.split(line)], cwd=self.root, stdout=log, stderr=log)

    def serving(self, port: int) -> Running:
        return self.network, self.hosts, Endpoint(f"{self.hosts[0].address}:{port}", ACCESS_KEY, SECRET_KEY)


def ika(root: Path, program: Path) -> Running:
    cluster = ThreeHosts(program, root)
    cluster.start()
    return cluster.network, cluster.osd_hosts, cluster.endpoint()


def minio(root: Path) -> Running:
    """One drive on each host, which gives a code of 2+1."""
    peer = Peer(root, "minio")
    settings = f"MINIO_ROOT_USER={ACCESS_KEY} MINIO_ROOT_PASSWORD={SECRET_KEY} MINIO_CI_CD=1 MINIO_UPDATE=off"
    settings += " MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off"
    drives = " ".join(f"http://{host.address}:9000{root}/{host}" for host in peer.hosts)
    for host in peer.hosts:
        peer.spawn(host, f"{settings} minio server --certs-dir {root}/certs --address {host.address}:9000 {drives}")
    return peer.serving(9000)


def garage(root: Path) -> Running:
    """Three replicas, without compression."""
    peer, secret = Peer(root, "garage"), os.urandom(32).hex()
    ask = lambda host, line: peer.run(host, f"garage --config {host}.toml {line}")
    for host in peer.hosts:
        lines = [f"{kind}_dir = '{root}/{host}/{kind}'\n{kind}_fsync = true" for kind in ("metadata", "data")]
        lines += [f"rpc_{kind}_addr = '{host.address}:3901'" for kind in ("bind", "public")]
        lines += ["replication_factor = 3", "compression_level = 'none'", f"rpc_secret = '{secret}'"]
        lines += ["[s3_api]", f"s3_region = '{REGION}'", f"api_bind_addr = '{host.address}:3900'"]
        (root / f"{host}.toml").write_text("\n".join(lines))
        peer.spawn(host, f"RUST_LOG=warn garage --config {host}.toml server")
    in_parallel("start", lambda host: until("Garage runs", lambda: ask(host, "status")), peer.hosts)
    nodes = [ask(host, "node id --quiet") for host in peer.hosts]
    lines = [f"node connect {node}" for node in nodes[1:]]
    lines += [f"layout assign --zone {host} --capacity 4G {node[:16]}" for host, node in zip(peer.hosts, nodes)]
    lines += ["layout apply --version 1"]
    for line in lines:
        ask(peer.hosts[0], line)
    until("Garage has the key", lambda: ask(peer.hosts[0], f"key import --yes {ACCESS_KEY} {SECRET_KEY}"))
    ask(peer.hosts[0], f"key allow --create-bucket {ACCESS_KEY}")
    return peer.serving(3900)


def ceph(root: Path) -> Running:
    """One monitor and manager, an OSD on each host, and three replicas. Like ika, it encrypts its traffic."""
    peer, cluster_id = Peer(root, "ceph", "ceph-mon", "ceph-mgr", "ceph-osd", "radosgw"), uuid.uuid4()
    first, monitor = peer.hosts[0], f"v2:{peer.hosts[0].address}:3300"
    settings = [f"fsid = {cluster_id}", f"mon_host = {monitor}", f"keyring = {root}/keyring", f"run_dir = {root}"]
    settings += [f"{kind}_data = {root}/$name" for kind in ("mon", "mgr", "osd", "rgw")]
    settings += [f"ms_{role}_mode = secure" for role in ("cluster", "service", "client")]
    settings += [f"log_file = {root}/$name.log", f"mon_cluster_log_file = {root}/cluster.log"]
    settings += ["osd_pool_default_pg_num = 16", "osd_pool_default_pg_autoscale_mode = off", "mon_data_avail_crit = 1"]
    settings += [f"rgw_frontends = beast endpoint={first.address}:7480 tcp_nodelay=1"]
    (root / "ceph.conf").write_text("\n".join(["[global]", *settings, ""]))
    (root / "keyring").touch()
    os.environ["CEPH_CONF"] = str(root / "ceph.conf")
    everything = " ".join(f"--cap {service} 'allow *'" for service in ("mon", "mgr", "osd"))
    for name in "mon.", "client.admin", "client.rgw", "mgr.a", "osd.0", "osd.1", "osd.2":
        peer.run(first, f"ceph-authtool keyring --gen-key -n {name} {everything}")
    peer.run(first, f"monmaptool --create --fsid {cluster_id} --addv a [{monitor}] monmap")
    peer.run(first, "ceph-mon --mkfs -i a --monmap monmap")
    for kind in "mon", "mgr":
        peer.spawn(first, f"ceph-{kind} -f -i a")
    for osd, host in enumerate(peer.hosts):
        osd_id = uuid.uuid4()
        (root / f"osd.{osd}").mkdir()
        system("truncate", f"--size={DEVICE_BYTES}", root / f"osd.{osd}/block")
        peer.run(host, f"ceph osd create {osd_id} {osd}")
        peer.run(host, f"ceph-osd -i {osd} --mkfs --osd-uuid {osd_id}")
        peer.spawn(host, f"ceph-osd -f -i {osd} --public-addr {host.address}")
    until("all OSDs are up", lambda: " 3 up" in peer.run(first, "ceph osd stat"), SETUP_SECONDS, 3)
    peer.run(
        first, f"radosgw-admin user create --uid b --display-name b --access-key {ACCESS_KEY} --secret {SECRET_KEY}"
    )
    peer.spawn(first, "radosgw -f --name client.rgw")
    return peer.serving(7480)


PEERS: dict[str, Callable[[Path], Running]] = {"Ceph": ceph, "MinIO": minio, "Garage": garage}
