"""Ages an `ika server` with real tools, and then checks its data, its space, its memory and its costs.

Needs root, loop devices, /dev/fuse, s5cmd, rclone, restic and fio. At the full scale it takes 25 GiB of disk.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from .__main__ import NAMESPACES
from .checks import expect, until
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
ENDPOINT = "http://127.0.0.1:7480"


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


class OldServer:
    def __init__(self, scale: float) -> None:
        self.scale = scale
        self.trees = max(1, round(OBJECTS * scale / TREE_FILES))
        self.large_objects = self.peak_bytes = 0
        self.pids: list[int] = []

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
        sh(f"mkdir tree mnt; head -c {TREE_FILES * 200} /dev/urandom | split -b 200 -a 3 - tree/")
        sh(f"head -c {LARGE_BYTES} /dev/urandom >large; mkdir work; cp tree/a[a-c]* work; head -c 8M large >work/db")
        sh("ika fs volume create files; ika mount files mnt; restic init; echo a-long-passphrase >passphrase")
        sh("ika remote add offsite $PWD/offsite --passphrase-file passphrase")
        sh("ika schedule snapshot snapshots volume:files --every 1d --keep 24n")
        sh("ika backup schedule backups offsite volume:files --every 1d --keep 200n")

    def costs(self) -> dict[str, tuple[float, float]]:
        """The seconds of each workload, and the server's CPU seconds. Each is the best of three rounds."""
        cpu_seconds = lambda: sum(time.clock_gettime((~pid << 3) | 2) for pid in daemons())
        workloads = {
            "PUT": "s5cmd cp tree/ s3://aged/small/0-probe/",
            "GET": "s5cmd cp 's3://aged/small/0-probe/*' probe/",
            "DELETE": "s5cmd rm 's3://aged/small/0-probe/*'",
            "files": "cp -r work mnt/probe; diff -r work mnt/probe; rm -r mnt/probe",
        }
        best = dict.fromkeys(workloads, (float("inf"), float("inf")))
        for name, script in 3 * list(workloads.items()):
            began, cpu = time.monotonic(), cpu_seconds()
            sh(script)
            best[name] = min(best[name][0], time.monotonic() - began), min(best[name][1], cpu_seconds() - cpu)
        return best

    def run_job(self, name: str, count: str) -> None:
        """`count` is a command whose output changes with each run."""
        until(f"{name} is idle", lambda: ika(f"job show {name}")["state"] == "scheduled")
        before = sh(count)
        sh(f"ika job run {name}")
        until(f"{name} has run", lambda: sh(count) != before, interval=1)

    def age_files(self) -> None:
        sh("cp work/db mnt/")
        for generation in range(max(2, round(GENERATIONS * self.scale))):
            for directory in "work", "mnt":
                job = f"--rw=randwrite --io_size=256k --randseed={generation} --buffer_pattern={generation + 1}"
                sh(f"fio --name=db --filename={directory}/db --end_fsync=1 {job}")
            sh(f"date >work/{generation}; rm -f work/{generation - 10}; rclone sync --exclude db work mnt")
            sh("restic backup work")
            self.run_job("snapshots", "ls mnt/.snap")
            self.run_job("backups", "find offsite/snapshots -type f")
            self.pids = daemons()

    def fill_and_turn_over(self) -> None:
        for number in range(self.trees):
            sh(f"s5cmd cp tree/ s3://aged/small/{number}/")
        while not self.large_objects or shutil.disk_usage(DISKS[0]).used < FILLED * self.scale * DISK_BYTES:
            sh(f"s5cmd cp large s3://aged/large/old-{self.large_objects}")
            self.large_objects += 1
        for number in range(self.large_objects):
            sh(f"s5cmd rm s3://aged/large/old-{number}; s5cmd cp large s3://aged/large/{number}")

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
        for number in range(self.trees):
            sh(f"s5cmd cp 's3://aged/small/{number}/*' copy/; diff -r tree copy; rm -r copy")
        for number in range(self.large_objects):
            sh(f"s5cmd cat s3://aged/large/{number} | cmp - large")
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
        until("the space of the deleted objects has returned", is_empty, 600, 3)


def run(scale: float) -> None:
    server = OldServer(scale)
    server.create()
    young = server.costs()
    for stage in server.age_files, server.fill_and_turn_over, server.survive_faults, server.verify:
        say(stage.__name__.replace("_", " "))
        stage()
    old = server.costs()
    server.empty()
    say(f"{server.trees * TREE_FILES} small and {server.large_objects} large objects; {server.peak_bytes // MIB} MiB")
    for name, (seconds, cpu) in old.items():
        say(
            f"{name}: {young[name][0] / seconds:.0%} of the new server's rate, for {cpu / young[name][1]:.0%} of its CPU"
        )
    expect(server.peak_bytes <= MEMORY_BYTES, "the server has exceeded its memory budget")
    expect(all(old[name][1] <= GROWTH_MAX * young[name][1] for name in old), "a cost has grown by more than half")


def main() -> int:
    parser = argparse.ArgumentParser("old_server", description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="Test this `ika`")
    parser.add_argument("--scale", type=float, default=1, help="Use this fraction of the objects, bytes and backups")
    arguments = parser.parse_args()
    if not 0 < arguments.scale <= 1:
        parser.error(f"invalid --scale `{arguments.scale}`: expected more than 0, and at most 1")
    if "IKA_AGEING_INSIDE" in os.environ:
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
        again = [sys.executable, "-B", "-m", f"{__package__}.old_server", *sys.argv[1:]]
        return subprocess.run([*NAMESPACES, *first, *again], cwd=root, env=environment).returncode


if __name__ == "__main__":
    sys.exit(main())
