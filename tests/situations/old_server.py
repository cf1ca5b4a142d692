"""Ages an `ika server` with real tools, and then checks its data, its space, its memory and its costs.

Needs root, loop devices, /dev/fuse, s5cmd, curl, rclone, restic and fio. At the full scale it takes 25 GiB of disk.
"""

import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from .__main__ import NAMESPACES
from .checks import expect, in_parallel, until
from .hosts import is_running, kill
from .rows.crowd import MIB, anonymous_bytes, showing_limit

DISKS = "disk1", "disk2"
DISK_BYTES = 10 << 30
MEMORY_BYTES = 2 << 30
# These follow the scale.
OBJECTS, GENERATIONS, FILLED = 1_000_000, 200, 0.85
TREE_FILES = 1000
LARGE_BYTES = 32 * MIB
# A cost that should be constant may grow by half.
GROWTH_MAX = 1.5
# Unlike the new server, the old one cannot answer these reads from its caches.
UNCACHED, UNCACHED_GROWTH_MAX = "GET of random keys", 3
STAGE_SECONDS = 3 * 3600
ENDPOINT = "http://127.0.0.1:7480"
# s5cmd takes more CPU time for a small object than the server does, so curl moves most of them.
CURL = """curl -sSf --fail-early --aws-sigv4 aws:amz:us-east-1:s3 --user "$IKA_ROOT_USER:$IKA_ROOT_PASSWORD" \
    -H x-amz-content-sha256:UNSIGNED-PAYLOAD"""
CURL_NAMES = f"[000-{TREE_FILES - 1}]"
WORKLOADS = {
    "PUT": "s5cmd cp tree/ s3://aged/small/0-probe/",
    "GET": "s5cmd cp 's3://aged/small/0-probe/*' probe/",
    "DELETE": "s5cmd rm 's3://aged/small/0-probe/*'",
    "files": "cp -r sample mnt/probe; diff -r sample mnt/probe; rm -r mnt/probe",
    UNCACHED: f"xargs -P 8 -n {TREE_FILES // 8} {CURL} <reads >/dev/null",
}
ROUNDS = 9
ITSELF = [sys.executable, "-B", "-m", f"{__package__}.old_server"]


def sh(script: str) -> str:
    result = subprocess.run(["bash", "-eo", "pipefail", "-c", script], capture_output=True, text=True)
    expect(result.returncode == 0, f"`{script}` failed: {result.stdout[-600:]}{result.stderr[-600:]}")
    return result.stdout


def ika(line: str) -> Any:
    return json.loads(sh(f"ika {line} --format json"))


def say(message: str) -> None:
    print(time.strftime("%T", time.gmtime()), message, flush=True)


def daemons() -> list[int]:
    pids = [int(path.read_text().split()[0]) for path in Path(DISKS[0], "ika", "run").iterdir()]
    return list(filter(is_running, pids))


def cpu_seconds() -> float:
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in daemons())


def is_quiet() -> bool:
    before = cpu_seconds()
    time.sleep(3)
    return cpu_seconds() - before < 0.3


def for_each(count: int, script: Callable[[int], str], at_once: int) -> None:
    with ThreadPoolExecutor(at_once) as pool:
        list(pool.map(sh, map(script, range(count))))


def upload_tree(number: int) -> str:
    if number % 20 == 0:
        return f"s5cmd cp tree/ s3://aged/small/{number}/"
    return f"{CURL} --upload-file 'tree/{CURL_NAMES}' {ENDPOINT}/aged/small/{number}/"


class OldServer:
    def __init__(self, scale: float) -> None:
        self.scale = scale
        self.trees = max(1, round(OBJECTS * scale / TREE_FILES))
        self.large_objects = self.peak_bytes = 0
        self.pids: list[int] = []
        self.random = random.Random(0)

    def start(self, *options: str) -> None:
        words = ["ika", "server", *(f"{disk}/ika" for disk in DISKS), "--bucket", "aged", *options]
        with open("server.log", "w") as log:
            self.process = subprocess.Popen([*showing_limit(MEMORY_BYTES), *words], stdout=log, stderr=log)
        is_ready = lambda: "is ready" in Path("server.log").read_text()
        until("the server is ready", lambda: is_ready() or self.process.poll() is not None)
        expect(is_ready(), f"the server has ended: {Path('server.log').read_text()[-600:]}")
        self.pids = daemons()

    def kill(self) -> None:
        kill([self.process.pid, *daemons()])
        self.process.wait()

    def watch_memory(self) -> None:
        while True:
            self.peak_bytes = max(self.peak_bytes, anonymous_bytes(self.pids))
            time.sleep(0.5)

    def create(self) -> None:
        for disk in DISKS:
            sh(f"truncate -s {DISK_BYTES} {disk}.img; mkfs.ext4 -q -m 0 {disk}.img; mount -m -o loop {disk}.img {disk}")
        self.start()
        threading.Thread(target=self.watch_memory, daemon=True).start()
        sh("mkdir tree mnt work")
        for number in range(TREE_FILES):
            # The larger files become blobs once the index has used its budget for inline data.
            Path(f"tree/{number:03}").write_bytes(os.urandom(200 if number % 5 else 1000))
        sh(f"head -c {LARGE_BYTES} /dev/urandom >large; cp tree/0[0-7]* work; head -c 8M large >work/db")
        sh(f"cat tree/* >small; cp -r work sample; {upload_tree(0)}")
        sh("ika fs volume create files; ika mount files mnt; restic init; echo a-long-passphrase >passphrase")
        sh("ika remote add offsite $PWD/offsite --passphrase-file passphrase")
        sh("ika schedule snapshot snapshots volume:files --every 1d --keep 24n")
        sh("ika backup schedule backups offsite volume:files --every 1d --keep 200n")

    def measure(self, workload: str) -> tuple[float, float]:
        """The workload's seconds, and the server's CPU seconds."""
        chosen = enumerate(self.random.choices(range(self.trees), k=TREE_FILES))
        Path("reads").write_text("".join(f"{ENDPOINT}/aged/small/{tree}/{file:03}\n" for file, tree in chosen))
        began, cpu = time.monotonic(), cpu_seconds()
        sh(WORKLOADS[workload])
        return time.monotonic() - began, cpu_seconds() - cpu

    def run_job(self, name: str, count: str) -> None:
        """`count` is a command whose output changes with each run."""
        until(f"{name} is idle", lambda: ika(f"job show {name}")["state"] == "scheduled")
        before = sh(count)
        sh(f"ika job run {name}")
        until(f"{name} has run", lambda: sh(count) != before, interval=1)

    def age(self) -> None:
        in_parallel("age the server", lambda work: work(), [self.age_files, self.fill_and_turn_over], STAGE_SECONDS)

    def age_files(self) -> None:
        sh("cp work/db mnt/")
        for generation in range(max(2, round(GENERATIONS * self.scale))):
            for directory in "work", "mnt":
                job = f"--rw=randwrite --io_size=256k --randseed={generation} --buffer_pattern={generation + 1}"
                sh(f"fio --name=db --filename={directory}/db --end_fsync=1 {job}")
            sh(f"date >work/{generation}; rm -f work/{generation - 10}; rclone sync --exclude db work mnt")
            if generation % 10 == 0:
                sh("restic backup work")
            self.run_job("snapshots", "ls mnt/.snap")
            self.run_job("backups", "find offsite/snapshots -type f")
            self.pids = daemons()
        sh("restic backup work")
        say("the schedules have run")

    def fill_and_turn_over(self) -> None:
        for_each(self.trees, upload_tree, 48)
        say("the small objects are stored")
        while not self.large_objects or shutil.disk_usage(DISKS[0]).used < FILLED * self.scale * DISK_BYTES:
            sh(f"s5cmd cp large s3://aged/large/old-{self.large_objects}")
            self.large_objects += 1
        for_each(self.large_objects, "s5cmd rm s3://aged/large/old-{0}; s5cmd cp large s3://aged/large/{0}".format, 1)

    def survive_faults(self) -> None:
        sh("umount mnt")
        self.kill()
        self.start()
        self.wait_until_clean()
        self.kill()
        shutil.rmtree(f"{DISKS[1]}/ika")
        self.start("--accept-loss")
        self.wait_until_clean()
        sh("ika mount files mnt")

    def wait_until_clean(self) -> None:
        is_clean = lambda pg: pg["state"].startswith("active+clean") and len(pg["acting"]) == len(DISKS)
        until("all PGs are clean", lambda: {is_clean(pg) for pg in ika("pg ls")["pg_stats"]} == {True}, 1800, 3)

    def verify(self) -> None:
        for_each(self.trees, lambda tree: f"{CURL} '{ENDPOINT}/aged/small/{tree}/{CURL_NAMES}' | cmp - small", 32)
        for_each(self.large_objects, lambda number: f"{CURL} {ENDPOINT}/aged/large/{number} | cmp - large", 2)
        sh("diff -r work mnt; diff -r work mnt/.snap/$(ls mnt/.snap | tail -1); ika backup verify offsite")
        sh("restic check --read-data; restic restore latest --target restored; diff -r work restored/work")

    def empty(self) -> None:
        def is_empty() -> bool:
            sh("ika s3 gc")
            pools = [pool for pool in ika("df")["pools"] if pool["name"].startswith(".s3.")]
            used = {pool["name"]: pool["stats"]["bytes_used"] for pool in pools}
            expect(used and sum(used.values()) < 16 * MIB, f"the pools use {used}")
            return True

        sh("s5cmd rm 's3://aged/*' >/dev/null")
        say("all objects are deleted")
        until("the space of the deleted objects has returned", is_empty, 600, 3)


def serve_as_reference() -> None:
    """Runs a new server, and measures each workload that standard input names."""
    server = OldServer(scale=0)
    server.create()
    until("the background work has ended", is_quiet, 1800)
    for line in sys.stdin:
        print(json.dumps(server.measure(line.strip())), flush=True)


def compare(server: OldServer) -> dict[str, float]:
    """The CPU time of each workload over a new server's. The servers take turns, because a machine's speed drifts."""
    say("measure the costs")
    until("the background work has ended", is_quiet, 1800)
    ratios: dict[str, list[tuple[float, float]]] = {name: [] for name in WORKLOADS}
    command = ["env", "-u", "IKA_AGEING_INSIDE", *ITSELF, "--program", "ika", "--reference"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as reference:
        assert reference.stdout
        for name in list(WORKLOADS) * ROUNDS:
            print(name, file=reference.stdin, flush=True)
            expect(reply := reference.stdout.readline(), "the new server has ended")
            (new_seconds, new_cpu), (seconds, cpu) = json.loads(reply), server.measure(name)
            ratios[name].append((new_seconds / seconds, cpu / new_cpu))
    growth = {}
    for name, rounds in ratios.items():
        rate, growth[name] = map(statistics.median, zip(*rounds, strict=True))
        say(f"{name}: {rate:.0%} of the new server's rate, for {growth[name]:.0%} of its CPU")
    return growth


def run(scale: float) -> None:
    server = OldServer(scale)
    server.create()
    for stage in server.age, server.survive_faults, server.verify:
        say(stage.__name__.replace("_", " "))
        stage()
    growth = compare(server)
    server.empty()
    say(f"{server.trees * TREE_FILES} small and {server.large_objects} large objects; {server.peak_bytes // MIB} MiB")
    expect(server.peak_bytes <= MEMORY_BYTES, "the server has exceeded its memory budget")
    for name, factor in growth.items():
        bound = UNCACHED_GROWTH_MAX if name == UNCACHED else GROWTH_MAX
        expect(factor <= bound, f"the CPU time of {name} has grown to more than {bound} times the new server's")


def main() -> int:
    parser = argparse.ArgumentParser("old_server", description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="Test this `ika`")
    parser.add_argument("--scale", type=float, default=1, help="Use this fraction of the objects, bytes and backups")
    parser.add_argument("--reference", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not 0 < arguments.scale <= 1:
        parser.error(f"invalid --scale `{arguments.scale}`: expected more than 0, and at most 1")
    if "IKA_AGEING_INSIDE" in os.environ:
        if arguments.reference:
            serve_as_reference()
        else:
            run(arguments.scale)
        return 0
    with tempfile.TemporaryDirectory(prefix="ika-") as root:
        Path(root, "ika").symlink_to(arguments.program.resolve())
        environment = {
            **dict.fromkeys(["IKA_ROOT_USER", "AWS_ACCESS_KEY_ID"], "admin"),
            **dict.fromkeys(["IKA_ROOT_PASSWORD", "AWS_SECRET_ACCESS_KEY", "RESTIC_PASSWORD"], "a-long-secret"),
            **dict.fromkeys(["IKA_AGEING_INSIDE", "AWS_EC2_METADATA_DISABLED"], "true"),
            "AWS_REGION": "us-east-1",
            "HOME": root,
            "IKA_CONFIG": f"{root}/{DISKS[0]}/ika/ika.toml",
            "PATH": f"{root}:{os.environ['PATH']}",
            "PYTHONPATH": str(Path(__file__).resolve().parents[1]),
            "RESTIC_REPOSITORY": f"s3:{ENDPOINT}/aged/restic",
            "S3_ENDPOINT_URL": ENDPOINT,
        }
        first = ["bash", "-ec", 'ip link set lo up; mount -t tmpfs run /run; "$@"; exit', "old_server"]
        return subprocess.run([*NAMESPACES, *first, *ITSELF, *sys.argv[1:]], cwd=root, env=environment).returncode


if __name__ == "__main__":
    sys.exit(main())
