"""Measures S3 on three hosts over two kinds of link, for ika and its peers. Needs root and /dev/net/tun.

The client is on the first host, and uses that host's gateway. Each figure is the median of its rounds.
"""

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..checks import expect, until
from ..client import Connection
from . import systems
from ..namespaces import prepare_inside, run_isolated
from .s3 import Endpoint, S3Connection

# The Mbit/s of each host's link in each direction, and the seconds of a round trip.
LINKS = {"1 Gbit/s, 0.2 ms": (1000, 0.0002), "1 Gbit/s, 20 ms": (1000, 0.02), "100 Mbit/s, 20 ms": (100, 0.02)}
SMALL_BYTES, SMALL_REQUESTS = 4 << 10, 20
# A large object is what the link carries in this time.
LARGE_SECONDS = 0.5
LARGE_BYTES_MIN = 16 << 20
IDLE_SECONDS = 20
Figures = dict[str, float]


class Load:
    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint, self._keys = endpoint, 0
        until("the gateway serves", lambda: S3Connection(endpoint).request("PUT", "/bucket") is not None, 300)
        # Some systems create pools at their first write.
        self.round(LARGE_BYTES_MIN)

    def _new_key(self) -> str:
        self._keys += 1
        return f"/bucket/key{self._keys}"

    def _put(self, key: str, body: bytes) -> float:
        began = time.monotonic()
        self._s3.request("PUT", key, body)
        return time.monotonic() - began

    def _get(self, key: str, body: bytes) -> float:
        began = time.monotonic()
        content = self._s3.request("GET", key)
        seconds = time.monotonic() - began
        expect(content == body, f"{key} has other data")
        return seconds

    def round(self, large_bytes: int) -> Figures:
        """Each body is new, because Garage stores equal blocks once."""
        # A server closes an idle connection.
        self._s3, bulk = S3Connection(self._endpoint), S3Connection(self._endpoint)
        small = {self._new_key(): os.urandom(SMALL_BYTES) for _ in range(SMALL_REQUESTS)}
        key, body = self._new_key(), os.urandom(large_bytes)
        figures = {
            "PUT of 4 KiB, ms": 1e3 * statistics.median(self._put(*pair) for pair in small.items()),
            "GET of 4 KiB, ms": 1e3 * statistics.median(self._get(*pair) for pair in small.items()),
            "One large PUT, Mbit/s": large_bytes * 8 / 1e6 / self._put(key, body),
            "One large GET, Mbit/s": large_bytes * 8 / 1e6 / self._get(key, body),
        }
        with ThreadPoolExecutor(1) as thread:
            upload, waits = thread.submit(bulk.request, "PUT", key, os.urandom(large_bytes)), [0.0]
            while not upload.done():
                waits.append(self._put(self._new_key(), os.urandom(SMALL_BYTES)))
            upload.result()
        self._s3.request("DELETE", key)
        return {**figures, "Slowest small PUT beside it, ms": 1e3 * max(waits)}


def measure(running: systems.Running, rounds: int) -> Figures:
    network, hosts, endpoint = running
    load = Connection("load", dict(os.environ), Load, endpoint, python=[*hosts[0].prefix, sys.executable])
    time.sleep(IDLE_SECONDS)
    before = sum(host.sent_bytes() for host in hosts)
    time.sleep(IDLE_SECONDS)
    idle = (sum(host.sent_bytes() for host in hosts) - before) / IDLE_SECONDS / len(hosts)
    figures = {"An idle host sends, kB/s": idle / 1e3}
    for link, (mbits, round_trip) in LINKS.items():
        large_bytes = max(LARGE_BYTES_MIN, int(mbits * 1e6 / 8 * LARGE_SECONDS))
        with (
            network.delayed(hosts, round_trip),
            network.limited(hosts, f"{mbits}mbit", burst=f"{max(32, mbits // 4)}k"),
        ):
            results = [load.call("round", large_bytes) for _ in range(rounds)]
        figures |= {f"{link}: {name}": statistics.median(each[name] for each in results) for name in results[0]}
    return figures


def main() -> int:
    parser = argparse.ArgumentParser("situations.distance.benchmark", description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="Measure this `ika`")
    parser.add_argument("--peers", nargs="*", default=[], choices=systems.PEERS, help="Also measure these systems")
    parser.add_argument(
        "--rounds", type=int, default=3, choices=range(1, 11), metavar="COUNT", help="Measure up to 10 rounds"
    )
    for hidden in "--inside", "--result":
        parser.add_argument(hidden, type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        prepare_inside()
        start = systems.PEERS.get(arguments.result.name, lambda root: systems.ika(root, arguments.program.resolve()))
        arguments.result.write_text(json.dumps(measure(start(arguments.inside), arguments.rounds)))
        return 0
    columns: dict[str, Figures] = {}
    with tempfile.TemporaryDirectory(prefix="ika-") as results:
        for name in "ika", *arguments.peers:
            print(f"measuring {name}", file=sys.stderr, flush=True)
            if run_isolated(parser.prog, f"--result={results}/{name}") == 0:
                columns[name] = json.loads(Path(results, name).read_text())
    print(f"| | {' | '.join(columns)} |\n| --- |{' ---: |' * len(columns)}")
    for row in next(iter(columns.values()), {}):
        cells = (f"{figures[row]:.{int(figures[row] < 10)}f}" for figures in columns.values())
        print(f"| {row} | {' | '.join(cells)} |")
    return int(len(columns) <= len(arguments.peers))


if __name__ == "__main__":
    # The client's process finds `Load` by the name of its module, which must not be `__main__`.
    from . import benchmark

    sys.exit(benchmark.main())
