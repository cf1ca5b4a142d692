"""Simulated hosts, each with its own network namespace, name and wall clock.

The harness's own network namespace is the router between the hosts, and the place of the clients.
"""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from .checks import until

ROUTER = "192.0.2.254"


def system(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True)


def send(number: signal.Signals, pids: Iterable[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def is_running(pid: int) -> bool:
    """Whether any thread is left. The main thread becomes a zombie before the others have released their files."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
        return state != "Z" or len(os.listdir(f"/proc/{pid}/task")) > 1
    except OSError:
        return False


def is_idle(pid: int) -> bool:
    """Whether all threads sleep. The process has then read all input that it waits for."""
    with contextlib.suppress(OSError):
        return all(path.read_text().rpartition(")")[2][1] != "R" for path in Path(f"/proc/{pid}/task").glob("*/stat"))
    return False


def descendants(pid: int) -> list[int]:
    found = []
    for path in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):
            found += map(int, path.read_text().split())
    return found + [grandchild for child in found for grandchild in descendants(child)]


def cpu_seconds() -> float:
    """The CPU time of all processes in the harness's PID namespace, including those that have ended."""
    ticks = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            ticks += sum(map(int, path.read_text().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def kill(pids: list[int]) -> None:
    """Stops all processes before it kills them, so that none reacts to the death of another."""
    send(signal.SIGSTOP, pids)
    send(signal.SIGKILL, pids)
    until(f"the killed processes {pids} have ended", lambda: not any(map(is_running, pids)), interval=0.05)


@contextlib.contextmanager
def frozen(pids: list[int]) -> Iterator[None]:
    send(signal.SIGSTOP, pids)
    yield
    send(signal.SIGCONT, pids)


class Host:
    def __init__(self, name: str, address: str, root: Path) -> None:
        self.name, self.address = name, address
        self._network, names, self._clock = (root / f"{name}.{suffix}" for suffix in ("net", "uts", "clock"))
        for path in self._network, names, self._clock:
            path.touch()
        self.shift_clock(0)
        # The words that run a program on this host.
        self.prefix = ["nsenter", f"--net={self._network}", f"--uts={names}", "env"]
        self.prefix += [f"LD_PRELOAD={root / 'clock.so'}", f"CLOCK_SHIFT_FILE={self._clock}"]
        system("unshare", f"--net={self._network}", f"--uts={names}", "hostname", name)
        system("ip", "link", "add", name, "up", "type", "veth", "peer", "name", "eth0", "netns", self._network)
        system("ip", "route", "add", address, "dev", name)
        for line in "link set lo up", "link set eth0 up", f"address add {address} dev eth0":
            system(*self.prefix, "ip", *line.split())
        system(*self.prefix, "ip", "route", "add", "default", "via", ROUTER, "dev", "eth0", "onlink")

    def __str__(self) -> str:
        return self.name

    def shift_clock(self, seconds: int) -> None:
        with self._clock.open("r+b") as file:
            file.write(seconds.to_bytes(8, "little", signed=True))

    def processes(self) -> list[int]:
        """The harness has its own PID namespace, so it has started every process that it can see."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (process / "ns/net").samefile(self._network):
                    found.append(int(process.name))
        return found


class Network:
    def __init__(self, root: Path) -> None:
        self._root, self._count = root, 0
        root.mkdir()
        system("cc", "-shared", "-fPIC", "-O", Path(__file__).with_name("clock.c"), "-o", root / "clock.so")
        system("ip", "link", "set", "lo", "up")
        system("ip", "address", "add", ROUTER, "dev", "lo")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")

    def add_host(self, name: str) -> Host:
        self._count += 1
        return Host(name, f"192.0.2.{self._count}", self._root)

    @contextlib.contextmanager
    def partition(self, left: list[Host], right: list[Host]) -> Iterator[None]:
        """Silently drops all packets between the two groups."""
        pairs = [pair for one in left for other in right for pair in ((one, other), (other, one))]
        rules = [("from", source.address, "to", target.address, "blackhole") for source, target in pairs]
        for rule in rules:
            system("ip", "rule", "add", *rule)
        yield
        for rule in rules:
            system("ip", "rule", "del", *rule)
