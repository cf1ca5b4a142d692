"""Measures clients' p99 before and after one disk of six becomes slow, on ika or on Ceph. Needs root and /dev/fuse.

Both systems run on one host with their defaults, and get the same paced load from python3-rados.
"""

import argparse
import json
import os
import random
import shlex
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .checks import percentile, until
from .client import Connection
from .disk_server import Fault
from .hosts import Disk, system
from .namespaces import prepare_inside, run_isolated

OSDS = 6
DEVICE_BYTES = 4 << 30
POOL = "bench"
PG_COUNT = 32
OBJECTS = 256
OBJECT_BYTES = 4096
REQUESTS_PER_SECOND = 40
WINDOW_SECONDS = 30
SETUP_SECONDS = 900
PACKAGES = Path(__file__).resolve().parents[1]


class Load:
    """Requests start on schedule, however long the earlier ones take."""

    def __init__(self) -> None:
        import rados

        self._cluster = rados.Rados(conffile="")
        self._cluster.connect()
        self._pool = self._cluster.open_ioctx(POOL)
        for number in range(OBJECTS):
            self._pool.write_full(f"object{number}", os.urandom(OBJECT_BYTES))

    def _request(self, due: float, is_write: bool) -> float:
        name = f"object{random.randrange(OBJECTS)}"
        if is_write:
            self._pool.write(name, os.urandom(OBJECT_BYTES), 0)
        else:
            self._pool.read(name, OBJECT_BYTES, 0)
        return time.monotonic() - due

    def window(self) -> tuple[float, float]:
        """The p99 of reads and of writes, in seconds."""
        began, requests = time.monotonic(), []
        with ThreadPoolExecutor(256) as threads:
            for number in range(WINDOW_SECONDS * REQUESTS_PER_SECOND):
                due = began + number / REQUESTS_PER_SECOND
                time.sleep(max(0.0, due - time.monotonic()))
                requests.append(threads.submit(self._request, due, number % 2 == 1))
        times = [request.result() for request in requests]
        return percentile(99, times[::2]), percentile(99, times[1::2])


def output(prefix: list[str], line: str) -> str:
    return subprocess.run([*prefix, *shlex.split(line)], check=True, stdout=subprocess.PIPE, text=True).stdout


def start_ika(program: Path, libraries: Path, root: Path, devices: list[Path]) -> tuple[list[str], dict[str, str]]:
    """Returns the command for administration, and the clients' environment."""
    ika = ["env", f"IKA_CONFIG={root}/ika/ika.toml", str(program)]
    options = " ".join(f"--device {device}" for device in devices)
    output(ika, f"init --data {root}/ika --listen 127.0.0.1 --role mon,mgr {options}")
    return ika, json.loads(output(ika, f"compat env --lib-dir {libraries} --format json"))


def start_ceph(system_root: Path, root: Path, devices: list[Path]) -> tuple[list[str], dict[str, str]]:
    if system_root != Path("/"):
        for path in "/proc", "/dev", "/sys", root, PACKAGES:
            target = system_root / Path(path).relative_to("/")
            target.mkdir(parents=True, exist_ok=True)
            system("mount", "--rbind", path, target)
    cluster_id, configuration = uuid.uuid4(), root / "ceph.conf"
    # Only paths and addresses, and what one host needs.
    settings = [f"fsid = {cluster_id}", "mon_host = v2:127.0.0.1:3300", "public_addr = 127.0.0.1"]
    settings += [f"{kind}_data = {root}/$name" for kind in ("mon", "mgr", "osd")]
    settings += [f"keyring = {root}/keyring", f"run_dir = {root}", f"log_file = {root}/$name.log"]
    settings += [f"mon_cluster_log_file = {root}/cluster.log", "osd_crush_chooseleaf_type = 0"]
    configuration.write_text("\n".join(["[global]", *settings, ""]))
    inside = ["env", f"CEPH_CONF={configuration}", "chroot", str(system_root)]
    ceph = [*inside, "ceph"]
    everything = "--cap mon 'allow *' --cap osd 'allow *' --cap mgr 'allow *'"
    (root / "keyring").touch()
    for name in "mon.", "client.admin", "mgr.a", *(f"osd.{osd}" for osd in range(OSDS)):
        output(inside, f"ceph-authtool {root}/keyring --gen-key -n {name} {everything}")
    output(inside, f"monmaptool --create --fsid {cluster_id} --addv a [v2:127.0.0.1:3300] {root}/monmap")
    output(inside, f"ceph-mon --mkfs -i a --monmap {root}/monmap")
    output(inside, "ceph-mon -i a")
    output(inside, "ceph-mgr -i a")
    for osd, device in enumerate(devices):
        osd_id = uuid.uuid4()
        (root / f"osd.{osd}").mkdir()
        (root / f"osd.{osd}/block").symlink_to(device)
        output(ceph, f"osd create {osd_id} {osd}")
        output(inside, f"ceph-osd -i {osd} --mkfs --osd-uuid {osd_id}")
        output(inside, f"ceph-osd -i {osd}")
    print(output(ceph, "--version"), end="")
    return ceph, {"CEPH_CONF": str(configuration)}


def measure(arguments: argparse.Namespace, root: Path) -> bool:
    """Whether both p99 of the last window are within twice their usual values."""
    system("ip", "link", "set", "lo", "up")
    devices = [root / f"disk{osd}.img" for osd in range(OSDS)]
    system("truncate", f"--size={DEVICE_BYTES}", *devices)
    disks = [Disk(device) for device in devices]
    if arguments.ceph:
        command, environment = start_ceph(arguments.ceph.resolve(), root, devices)
        # An older librados does not know the type of the keys.
        python = ["chroot", str(arguments.ceph.resolve()), "/usr/bin/python3"]
    else:
        python = [sys.executable]
        program = arguments.program.resolve()
        command, environment = start_ika(
            program, (arguments.libraries or program.with_name("lib")).resolve(), root, devices
        )
    ask = lambda line: json.loads(output(command, f"{line} --format json"))
    until("all OSDs are up", lambda: sum(osd["up"] for osd in ask("osd dump")["osds"]) == OSDS, SETUP_SECONDS, 3)
    output(command, f"osd pool create {POOL} {PG_COUNT}")
    output(command, f"osd pool application enable {POOL} test")
    load = Connection("load", {**os.environ, **environment}, Load, python=python)

    def window(label: str) -> tuple[float, float]:
        reads, writes = load.call("window")
        checks = ", ".join(ask("health")["checks"])
        print(f"| {label:>8} | {reads * 1000:9.1f} | {writes * 1000:9.1f} | {checks}", flush=True)
        return reads, writes

    print("|   Window |  Read p99 | Write p99 | Health checks; times in ms")
    window("warm-up")
    usual = window("usual")
    if 2 * max(usual) >= arguments.delay / 1000:
        sys.exit("The machine is too busy: the slow disk's delay must exceed twice the usual p99. Raise --delay.")
    with disks[-1].suffering(Fault(delay=arguments.delay / 1000)):
        windows = [window(f"{(number + 1) * WINDOW_SECONDS} s") for number in range(arguments.windows)]
    return all(last <= 2 * before for last, before in zip(windows[-1], usual))


def main() -> int:
    parser = argparse.ArgumentParser("situations.benchmark", description=__doc__)
    subject = parser.add_mutually_exclusive_group(required=True)
    subject.add_argument("--program", type=Path, help="Measure this `ika`")
    subject.add_argument("--ceph", type=Path, metavar="ROOT", help="Measure the Ceph in this chroot, or in /")
    parser.add_argument("--libraries", type=Path, help="Use the C libraries here, and not in `lib` beside the program")
    parser.add_argument(
        "--delay",
        type=int,
        default=200,
        choices=range(1, 2001),
        metavar="MS",
        help="Delay each request of the slow disk by up to 2000 ms",
    )
    parser.add_argument(
        "--windows",
        type=int,
        default=8,
        choices=range(1, 1001),
        metavar="COUNT",
        help="Measure the slow disk for up to 1000 windows of 30 s",
    )
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.inside:
        return run_isolated(parser.prog)
    prepare_inside()
    has_returned = measure(arguments, arguments.inside)
    print(f"The p99 is {'within' if has_returned else 'beyond'} twice its usual value.")
    return int(not has_returned)


if __name__ == "__main__":
    # The client's process finds `Load` by the name of its module, which must not be `__main__`.
    from . import benchmark

    sys.exit(benchmark.main())
