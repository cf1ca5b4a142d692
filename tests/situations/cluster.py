"""A cluster of `ika init` and `ika join`, which the harness drives only through documented commands and files."""

import contextlib
import json
import os
import shlex
import shutil
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .checks import PATIENCE, Violation, expect, in_parallel, until
from .hosts import Disk, Host, Network, is_running, kill, system

# Two rooms of two hosts with one OSD each, and a tie-breaker.
ROLES = {"site": "mon,mgr", "east1": "mon,s3", "east2": "mds", "west1": "mon,s3", "west2": "mgr,mds"}
OSD_HOSTS = ["east1", "east2", "west1", "west2"]
DEVICE_BYTES = 1 << 30
SYSTEM_DISK = "size=2g"
PG_COUNT = 4


class Cluster:
    roles = ROLES
    has_erasure = True
    has_load_balancer = False

    def __init__(self, program: Path, root: Path) -> None:
        self.program, self.root = program, root
        self.network = Network(root / "hosts")
        self.hosts = {name: self.network.add_host(name) for name in self.roles}
        self.site = self.hosts["site"]
        self.osd_hosts = [host for name, host in self.hosts.items() if name in OSD_HOSTS]
        self.logs = root / "log"
        self.logs.mkdir()
        os.environ["IKA_CONFIG"] = str(self.directory(self.site) / "ika.toml")

    def directory(self, host: Host) -> Path:
        """The cluster directory, on the host's system disk."""
        return self.root / host.name / "ika"

    def device(self, host: Host) -> Path:
        return self.root / f"{host}.img"

    def storage(self, host: Host) -> list[Path]:
        """All that a host with an OSD stores."""
        return [self.directory(host), self.root / f"{host}.osd", self.device(host)]

    def words(self, line: str, host: Host | None = None) -> list[str]:
        prefix = [*host.prefix, f"IKA_CONFIG={self.directory(host)}/ika.toml"] if host else []
        return [*prefix, str(self.program), *shlex.split(line)]

    def attempt(self, line: str, host: Host | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command on a host, or else among the clients."""
        try:
            return subprocess.run(self.words(line, host), input="", capture_output=True, text=True, timeout=PATIENCE)
        except subprocess.TimeoutExpired:
            raise Violation(f"`ika {line}` has not ended after {PATIENCE:.0f} s") from None

    def run(self, line: str, host: Host | None = None) -> str:
        result = self.attempt(line, host)
        expect(result.returncode == 0, f"`ika {line}` failed: {result.stdout[-600:]}{result.stderr[-600:]}")
        return result.stdout

    def json(self, line: str, host: Host | None = None) -> Any:
        return json.loads(self.run(f"{line} --format json", host))

    def refusal(self, line: str, host: Host | None = None) -> str:
        """The message of a command that must fail."""
        result = self.attempt(line, host)
        expect(result.returncode != 0, f"`ika {line}` was not refused: {result.stdout}")
        return result.stderr

    def spawn(self, name: str, words: list[str]) -> subprocess.Popen[bytes]:
        with (self.logs / f"{name}.log").open("ab") as log:
            return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log)

    def serve(self, name: str, words: list[str]) -> subprocess.Popen[bytes]:
        """Starts a server, and waits for the line that says that it is ready."""
        process = self.spawn(name, words)
        assert process.stdout
        (line,) = in_parallel(f"start {name}", lambda output: output.readline(), [process.stdout])
        expect(line, f"{name} did not start: {(self.logs / f'{name}.log').read_text()[-600:]}")
        return process

    def start(self, mds_session_timeout: int) -> None:
        for host in self.hosts.values():
            self.directory(host).parent.mkdir()
            system("mount", "-t", "tmpfs", "-o", SYSTEM_DISK, "system", self.directory(host).parent)
        self.run(f"init {self.place(self.site)} --role {ROLES['site']}", self.site)
        self.set_up_recovery()
        token = self.run("auth join-token --monitor").strip()
        for osd, host in enumerate(self.osd_hosts):
            # Gateways create pools, so they start when all OSDs are there.
            role = "mon" if "mon" in ROLES[host.name] else "osd"
            self.run(f"join --mon {self.site.address} --token {token} {self.place(host)} --role {role}", host)
            timeout = f"--session-timeout {mds_session_timeout}s"
            self.run(f"host options set mds --data {self.directory(host)} -- {timeout}", host)
            # Like the metadata partition of a real disk, the OSD's directory is not on the system disk.
            metadata, mount_point = self.root / f"{host}.osd", self.directory(host) / f"osd.{osd}"
            metadata.mkdir()
            mount_point.mkdir()
            system("mount", "--bind", metadata, mount_point)
            self.add_osd(host)
        # A gateway would create these pools with more PGs, which cost CPU time.
        for pool in ".s3.meta", ".s3.index", ".s3.data":
            self.create_pool(pool, "rgw")
        roles = f"--token {token} --role"
        in_parallel("assign roles", lambda host: self.join(host, f"{roles} {ROLES[host.name]}"), self.osd_hosts)
        until("three monitors vote", lambda: self.attempt("mon ok-to-stop a").returncode == 0)
        until("the balancer is off", lambda: self.attempt("balancer off").returncode == 0)
        self.run("osd erasure-code-profile set two-and-two k=2 m=2 crush-failure-domain=host")

    def set_up_recovery(self) -> None:
        """Other work on the machine must not throttle recovery."""
        self.run("config set global recovery.client_p99_ms 10000")
        self.run("config set global osd_max_backfills 16")

    def place(self, host: Host) -> str:
        return f"--data {self.directory(host)} --host {host} --listen {host.address}"

    def join(self, host: Host, options: str = "") -> None:
        self.run(f"join --data {self.directory(host)} {options}", host)

    def add_osd(self, host: Host) -> None:
        with self.device(host).open("wb") as device:
            device.truncate(DEVICE_BYTES)
        self.join(host, f"--device {self.device(host)}")

    def create_pool(self, name: str, application: str | None, is_erasure: bool = False) -> None:
        kind = "erasure two-and-two" if is_erasure and self.has_erasure else "replicated"
        self.run(f"osd pool create {name} {PG_COUNT} {PG_COUNT} {kind} --autoscale_mode off")
        if application:
            self.run(f"osd pool application enable {name} {application}")

    def daemons(self, host: Host) -> dict[str, int]:
        """The process ids of the host's running daemons, by name."""
        found = {}
        for path in (self.directory(host) / "run").iterdir():
            with contextlib.suppress(OSError, IndexError):
                found[path.name] = int(path.read_text().split()[0])
        return {name: pid for name, pid in found.items() if is_running(pid)}

    def daemon(self, host: Host, role: str) -> str:
        names = lambda: [name for name in self.daemons(host) if name.startswith(f"{role}.")]
        return until(f"{host} runs its {role}", names)[0]

    def pid(self, host: Host, role: str) -> int:
        return self.daemons(host)[self.daemon(host, role)]

    def with_role(self, role: str) -> list[Host]:
        return [host for name, host in self.hosts.items() if role in self.roles.get(name, "")]

    def leader(self) -> Host:
        name = "mon." + self.json("quorum_status")["quorum_leader_name"]
        return next(host for host in self.with_role("mon") if self.daemon(host, "mon") == name)

    def up_osds(self) -> set[int]:
        return {osd["osd"] for osd in self.json("osd dump")["osds"] if osd["up"]}

    def osds(self) -> dict[int, dict[str, Any]]:
        return {osd["osd"]: osd for osd in self.json("osd dump")["osds"]}

    def boots(self) -> dict[int, tuple[int, int]]:
        """Changes whenever an OSD goes up or down. The epoch also changes with snapshots and fences."""
        return {number: (osd["up_from"], osd["down_at"]) for number, osd in self.osds().items()}

    def pgs(self) -> list[dict[str, Any]]:
        return self.json("pg ls")["pg_stats"]

    def device_bytes_used(self) -> int:
        """Asks the OSDs themselves, whose answer is current. It leaves out their databases."""
        hosts = [host for host in self.hosts.values() if any(name.startswith("osd.") for name in self.daemons(host))]
        stores = [self.json(f"daemon {self.daemon(host, 'osd')} perf dump", host)["store"] for host in hosts]
        return sum(store["stat_bytes_used"] for store in stores)

    def wait_until_clean(self) -> None:
        """Waits until the reported PG states are clean, and describe the current map."""

        def is_clean() -> bool:
            placed = {osd["osd"] for osd in self.json("osd dump")["osds"] if osd["up"] and osd["in"]}
            pgs = self.pgs()
            unclean = [f"{pg['pgid']} is {pg['state']}" for pg in pgs if pg["state"] != "active+clean"]
            expect(not unclean, ", ".join(unclean[:8]))
            return {osd for pg in pgs for osd in pg["acting"]} == placed

        until("all PGs are clean", is_clean)

    @contextlib.contextmanager
    def stopped(self, role: str, hosts: list[Host]) -> Iterator[None]:
        stop = lambda host: self.run(f"down --data {self.directory(host)} --only {self.daemon(host, role)}", host)
        in_parallel(f"stop the {role}", stop, hosts)
        yield
        in_parallel(f"start the {role}", self.join, hosts)

    @contextlib.contextmanager
    def faulty_disks(self, hosts: list[Host]) -> Iterator[list[Disk]]:
        """Restarts the hosts' OSDs on disks that can be given a fault."""
        with self.stopped("osd", hosts):
            disks = [Disk(self.device(host)) for host in hosts]
        self.wait_until_clean()
        yield disks
        with self.stopped("osd", hosts):
            for disk in disks:
                disk.remove()

    @contextlib.contextmanager
    def powered_off(self, hosts: list[Host]) -> Iterator[None]:
        kill([pid for host in hosts for pid in host.processes()])
        yield
        for host in hosts:
            self.spawn(f"{host}-agent", self.words(f"host run --data {self.directory(host)}", host))

    @contextlib.contextmanager
    def full_system_disk(self, host: Host) -> Iterator[None]:
        disk = self.directory(host).parent
        # A tmpfs cannot shrink below its content, which grows meanwhile.
        system("mount", "-o", f"remount,size={shutil.disk_usage(disk).used + (16 << 20)}", disk)
        is_over = threading.Event()

        def fill() -> None:
            with (disk / "filler").open("ab", buffering=0) as filler, contextlib.suppress(OSError):
                while filler.write(bytes(1 << 20)):
                    pass

        def keep_full() -> None:
            """Like a runaway log, takes what the daemons free."""
            while not is_over.wait(0.2):
                fill()

        fill()
        filling = threading.Thread(target=keep_full, daemon=True)
        filling.start()
        yield
        is_over.set()
        filling.join()
        system("mount", "-o", f"remount,{SYSTEM_DISK}", disk)
        (disk / "filler").unlink()

    def save_logs(self) -> None:
        """Copies the logs from the system disks, which end with the harness."""
        for host in self.hosts.values():
            for log in self.directory(host).glob("log/*"):
                shutil.copy(log, self.logs / f"{host}-{log.name}")
