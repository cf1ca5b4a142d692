"""Simulated hosts, each with its own network namespace, name and wall clock.

The harness's own network namespace is the router between the hosts, and the place of the clients.
"""

import contextlib
import dataclasses
import json
import os
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from . import disk_server
from .checks import PATIENCE, until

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


class Disk:
    """Makes a device file faulty. The file must be closed when this begins and ends."""

    def __init__(self, device: Path) -> None:
        self._device, self._control = device, device.with_suffix(".fault")
        self.set_fault(disk_server.Fault())
        words = [sys.executable, "-B", disk_server.__file__, str(device), str(self._control)]
        self._server = subprocess.Popen(words, stdout=subprocess.PIPE)
        assert self._server.stdout
        if not self._server.stdout.readline():
            raise RuntimeError(f"cannot mount a faulty disk over {device}")

    def set_fault(self, fault: disk_server.Fault) -> None:
        draft = self._control.with_suffix(".draft")
        draft.write_text(json.dumps(dataclasses.asdict(fault)))
        draft.replace(self._control)

    @contextlib.contextmanager
    def suffering(self, fault: disk_server.Fault) -> Iterator[None]:
        self.set_fault(fault)
        yield
        self.set_fault(disk_server.Fault())

    def remove(self) -> None:
        system("umount", "--lazy", self._device)
        self._server.communicate(timeout=PATIENCE)


class Host:
    def __init__(self, name: str, address: str, root: Path) -> None:
        self.name, self.address = name, address
        self._network, names, self._faults = (root / f"{name}.{suffix}" for suffix in ("net", "uts", "faults"))
        for path in self._network, names:
            path.touch()
        # `struct faults` of faults.c.
        self._faults.write_bytes(bytes(16))
        # The words that run a program on this host.
        self.prefix = ["nsenter", f"--net={self._network}", f"--uts={names}", "env"]
        self.prefix += [f"LD_PRELOAD={root / 'faults.so'}", f"HOST_FAULTS_FILE={self._faults}"]
        system("unshare", f"--net={self._network}", f"--uts={names}", "hostname", name)
        system("ip", "link", "add", name, "up", "type", "veth", "peer", "name", "eth0", "netns", self._network)
        system("ip", "route", "add", address, "dev", name)
        for line in "link set lo up", "link set eth0 up", f"address add {address} dev eth0":
            system(*self.prefix, "ip", *line.split())
        system(*self.prefix, "ip", "route", "add", "default", "via", ROUTER, "dev", "eth0", "onlink")

    def __str__(self) -> str:
        return self.name

    def received_bytes(self) -> int:
        return self._router_counter("tx")

    def sent_bytes(self) -> int:
        return self._router_counter("rx")

    def _router_counter(self, direction: str) -> int:
        (link,) = json.loads(subprocess.check_output(["ip", "-json", "-stats", "link", "show", "dev", self.name]))
        return int(link["stats64"][direction]["bytes"])

    def shift_clock(self, seconds: int) -> None:
        self._set_fault(0, struct.pack("q", seconds))

    @contextlib.contextmanager
    def slow_syncs(self, pid: int, seconds: float) -> Iterator[None]:
        self._set_fault(8, struct.pack("ii", pid, int(seconds * 1e6)))
        yield
        self._set_fault(8, bytes(8))

    def _set_fault(self, offset: int, value: bytes) -> None:
        with self._faults.open("r+b") as file:
            os.pwrite(file.fileno(), value, offset)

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
        system("cc", "-shared", "-fPIC", "-O", Path(__file__).with_name("faults.c"), "-o", root / "faults.so")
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

    @contextlib.contextmanager
    def limited(self, hosts: list[Host], rate: str, burst: str = "32k") -> Iterator[None]:
        """Gives both directions of each host's link this rate, and a queue of 50 ms."""
        ends = [end for host in hosts for end in ((host.prefix, "eth0"), ([], host.name))]
        for prefix, device in ends:
            system(*prefix, *f"tc qdisc add dev {device} root tbf rate {rate} burst {burst} latency 50ms".split())
        yield
        for prefix, device in ends:
            system(*prefix, "tc", "qdisc", "del", "dev", device, "root")

    @contextlib.contextmanager
    def delayed(self, hosts: list[Host], round_trip: float) -> Iterator[None]:
        """Adds this many seconds to each round trip between the hosts. The harness's own packets are not delayed."""
        program = self._root / "delay"
        system("cc", "-O", Path(__file__).with_name("delay.c"), "-o", program)
        with subprocess.Popen([program, "delay", str(round(round_trip * 1e6 / 2))], stdout=subprocess.PIPE) as relay:
            try:
                if not (relay.stdout and relay.stdout.readline()):
                    raise RuntimeError("cannot create the device that delays packets")
                system("ip", "link", "set", "delay", "up", "txqueuelen", 10000)
                system("sysctl", "-q", "net.ipv4.conf.all.rp_filter=0", "net.ipv4.conf.delay.rp_filter=0")
                system("ip", "route", "add", "default", "dev", "delay", "table", 1)
                for host in hosts:
                    system("ip", "rule", "add", "iif", host.name, "table", 1)
                yield
                for host in hosts:
                    system("ip", "rule", "del", "iif", host.name, "table", 1)
                time.sleep(round_trip)
            finally:
                relay.kill()

    @contextlib.contextmanager
    def dropping(self, host: Host, packets: str, peers: list[Host]) -> Iterator[None]:
        """Silently drops the packets between a host and these peers that match an nftables expression."""
        addresses = "{ " + ", ".join(peer.address for peer in peers) + " }"
        directions = [f"ip saddr {host.address} ip daddr {addresses}", f"ip saddr {addresses} ip daddr {host.address}"]
        rules = "".join(f"{direction} {packets} drop; " for direction in directions)
        system("nft", f"table ip faults {{ chain link {{ type filter hook forward priority 0; {rules}}}; }}")
        yield
        system("nft", "delete table ip faults")
