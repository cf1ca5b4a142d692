"""Checks the round trips and the bytes between hosts of each operation. Needs root, /dev/fuse and /dev/net/tun.

Three hosts hold three replicas. The S3 client is on the gateway's host, which has no primary, and the other clients
have a host of their own. At a long delay, an operation's time divided by the delay counts its round trips in series.
A busy machine can only raise that count, so the least of several attempts is compared with the limit.

A second cluster has two rooms, and counts the bytes between them, and the writes that wait when a relay fails.
"""

import argparse
import os
import re
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ..checks import expect
from ..client import Connection
from ..hosts import ROUTER, Host, system
from . import operations
from .hosts import ThreeHosts
from ..namespaces import prepare_inside, run_isolated
from .operations import ARCHIVED_FILES, ATTEMPTS_MAX, LARGE
from .rooms import TwoRooms

# With a longer one, every upload would outlast the second for which a gateway caches a bucket.
ROUND_TRIP = 0.1
ATTEMPTS_MIN = 3
IDLE_SECONDS = 20
# The most round trips in series, by client and operation.
ROUND_TRIPS = {
    "objects": {"write": 2, "read": 1},
    "erasure": {"write": 2, "read": 1},
    "images": {"read": 1, "write": 2, "first_write": 4, "read_hole": 1, "read_parent": 1, "first_write_of_clone": 4},
    "buckets": {
        **{"put_small": 2, "put_medium": 4, "overwrite_after_new_keys": 2, "overwrite": 2, "delete": 2},
        **{"delete_listed": 2, "delete_unseen": 3, "overwrite_unseen": 3, "overwrite_unseen_among_new": 3},
        **{"get_small": 1, "get_medium": 2, "get_after_pause": 2, "head": 1, "list_keys": 1, "copy_medium": 7},
        **{"create_upload": 2, "first_part": 4, "next_part": 4, "complete_upload": 4},
    },
    "files": {
        **{"make_directory": 3, "create": 5, "rename": 3, "unlink": 3, "append": 5, "overwrite": 2},
        # The addend allows for the work that `tar` does only once.
        "untar": 11 * ARCHIVED_FILES + 4,
    },
}
# The most bytes that all hosts send for each byte of an object.
BYTES = {"put_large": 3.2, "get_large": 0.05, "copy_large": 3.2}
IDLE_BYTES_PER_SECOND = 8_000
# The most bytes between two rooms for each byte of an object, by the room of the primaries, client and operation.
ROOM_BYTES = {
    "far": {
        "buckets": {"get_large": 0.05, "put_large": 2.1},
        "images": {"read_parent_large": 0.05, "read_parent_medium": 0.05},
    },
    "near": {
        "buckets": {"get_large": 0.05, "put_large": 1.06},
        "images": {"read_parent_large": 0.05, "read_parent_medium": 0.05},
    },
}
ROOM_LAWS = {
    f"rooms, {room} primaries: {name}": (room, kind, name, limit)
    for room, kinds in ROOM_BYTES.items()
    for kind, limits in kinds.items()
    for name, limit in limits.items()
}
# The first write may wait until a fault is detected. The limit allows for one more on a busy machine.
WAITING_WRITES, WAITING_SECONDS, WRITES_DURING_FAULT = 2, 3, 24
RELAY_FAULTS = {
    "rooms, relay cut off: writes that wait": TwoRooms.relay_cut_off,
    "rooms, neighbours cut: writes that wait": TwoRooms.neighbours_cut,
}


def matches_rooms(only: str) -> bool:
    return any(re.search(only, law) for law in [*ROOM_LAWS, *RELAY_FAULTS])


def start_clients(cluster: ThreeHosts, libraries: Path) -> dict[str, Connection]:
    # With an affinity of zero, the OSD would not serve near reads either.
    cluster.run("osd primary-affinity 0 0.001")
    cluster.run("osd erasure-code-profile set two-and-one k=2 m=1 crush-failure-domain=host")
    for name, kind in ("objects", "replicated"), ("erasure", "erasure two-and-one"), ("images", "replicated"):
        cluster.run(f"osd pool create {name} 4 4 {kind} --autoscale_mode off")
        cluster.run(f"osd pool application enable {name} rbd")
    cluster.run("fs volume create files")
    cluster.wait_until_clean()
    far, mount_point = cluster.hosts["client"], cluster.root / "mount"
    mount_point.mkdir()
    cluster.serve("mount", [*far.prefix, *cluster.words(f"mount files {mount_point} --foreground")])
    clients: dict[str, tuple[Host, type, list[object]]] = {
        "objects": (far, operations.Objects, ["objects"]),
        "erasure": (far, operations.Objects, ["erasure"]),
        "images": (far, operations.Images, ["images"]),
        "buckets": (cluster.site, operations.Buckets, [cluster.endpoint(), cluster.endpoint(1)]),
        "files": (far, operations.Files, [mount_point]),
    }
    return connect(cluster, libraries, clients)


def connect(
    cluster: ThreeHosts, libraries: Path, clients: dict[str, tuple[Host, type, list[object]]]
) -> dict[str, Connection]:
    environment = {**os.environ, **cluster.json(f"compat env --lib-dir {libraries}")}
    return {
        name: Connection(name, environment, kind, *arguments, python=[*host.prefix, sys.executable])
        for name, (host, kind, arguments) in clients.items()
    }


def bytes_per_byte(client: Connection, name: str, count: Callable[[], int], number: int) -> float:
    client.call("prepare", name, number)
    before = count()
    client.call("run")
    return round((count() - before) / LARGE, 2)


def waiting_writes(client: Connection, attempt: int) -> float:
    """Writes large objects to several PGs, one after the other. Returns how many took long."""
    seconds = []
    for number in range(WRITES_DURING_FAULT):
        client.call("prepare", "write_large", attempt + number)
        seconds.append(client.call("run"))
    print("The slowest writes took " + ", ".join(f"{each:.1f} s" for each in sorted(seconds)[-3:]), flush=True)
    return sum(each > WAITING_SECONDS for each in seconds)


def holds(name: str, limit: float, measure: Callable[[int], float], attempts_max: int) -> bool:
    costs: list[float] = []
    while len(costs) < min(ATTEMPTS_MIN, attempts_max) or min(costs) > limit and len(costs) < attempts_max:
        costs.append(measure(len(costs)))
    print(f"| {name:<42} | {min(costs):8g} | {limit:8g} |{' FAILED' * (min(costs) > limit)}", flush=True)
    return min(costs) <= limit


def check(cluster: ThreeHosts, libraries: Path, attempts: int, only: str) -> bool:
    hosts = list(cluster.hosts.values())
    for host in hosts:
        # Slow start, small buffers and a timeout when the delay begins would add round trips of TCP's own.
        route = f"default via {ROUTER} dev eth0 onlink congctl cubic rto_min 2s initcwnd 8000 initrwnd 8000"
        system(*host.prefix, "ip", "route", "change", *route.split())
        buffers = [f"net.ipv4.tcp_{direction}mem=4096 16777216 33554432" for direction in "rw"]
        system(*host.prefix, "sysctl", "-q", "net.ipv4.tcp_slow_start_after_idle=0", *buffers)
    cluster.start()
    sent = lambda: sum(host.sent_bytes() for host in hosts)

    def idle_rate(number: int) -> float:
        before = sent()
        time.sleep(IDLE_SECONDS)
        return (sent() - before) // IDLE_SECONDS // len(cluster.osd_hosts)

    results: list[bool] = []

    def apply_law(name: str, limit: float, measure: Callable[[int], float], attempts_max: int = attempts) -> None:
        if re.search(only, name):
            results.append(holds(name, limit, measure, attempts_max))

    print(f"| {'Operation':<42} |     Cost |    Limit |")
    apply_law("an idle host, bytes per second", IDLE_BYTES_PER_SECOND, idle_rate, 2)
    clients = start_clients(cluster, libraries)
    for name, share in BYTES.items():
        apply_law(f"buckets: {name}, bytes per byte", share, partial(bytes_per_byte, clients["buckets"], name, sent))
    boots = cluster.boots()
    with cluster.network.delayed(hosts, ROUND_TRIP):
        for kind, limits in ROUND_TRIPS.items():
            for name, limit in limits.items():

                def round_trips(number: int, client: Connection = clients[kind], name: str = name) -> float:
                    client.call("prepare", name, number)
                    return int(client.call("run") / ROUND_TRIP)

                apply_law(f"{kind}: {name}", limit, round_trips)
    expect(cluster.boots() == boots, "an OSD went down")
    expect(results or matches_rooms(only), f"no operation matches `{only}`")
    return all(results)


def check_rooms(cluster: TwoRooms, libraries: Path, attempts: int, only: str) -> bool:
    cluster.start()
    results: list[bool] = []
    clients: dict[str, Connection] = {}
    kinds: dict[str, tuple[Host, type, list[object]]] = {
        "images": (cluster.site, operations.Images, ["images", LARGE]),
        "buckets": (cluster.site, operations.Buckets, [cluster.endpoint()]),
    }
    for law, (room, kind, name, limit) in ROOM_LAWS.items():
        if re.search(only, law):
            cluster.prefer(room)
            clients = clients or connect(cluster, libraries, kinds)
            measure = partial(bytes_per_byte, clients[kind], name, cluster.crossed_bytes)
            results.append(holds(law, limit, measure, attempts))
    for law, fault in RELAY_FAULTS.items():
        if re.search(only, law):
            cluster.prefer("near")
            clients = clients or connect(cluster, libraries, kinds)
            with fault(cluster):
                results.append(holds(law, WAITING_WRITES, partial(waiting_writes, clients["images"]), 1))
    return all(results)


def main() -> int:
    parser = argparse.ArgumentParser("situations.distance.laws", description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="Test this `ika`")
    parser.add_argument("--libraries", type=Path, help="Use the C libraries here, and not in `lib` beside the program")
    parser.add_argument(
        "--attempts",
        type=int,
        default=ATTEMPTS_MAX,
        choices=range(1, ATTEMPTS_MAX + 1),
        metavar="COUNT",
        help=f"Try an operation that exceeds its limit this often, at most {ATTEMPTS_MAX} times",
    )
    parser.add_argument("--only", default="", metavar="PATTERN", help="Check only the operations that match")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--rooms", action="store_true", help="Check only the bytes between two rooms")
    arguments = parser.parse_args()
    if not arguments.inside:
        has_rooms = matches_rooms(arguments.only)
        if arguments.rooms and not has_rooms:
            parser.error(f"no operation between rooms matches `{arguments.only}`")
        runs = [[]] * (not arguments.rooms) + [["--rooms"]] * has_rooms
        return int(any([run_isolated(parser.prog, *words) for words in runs]))
    prepare_inside()
    program = arguments.program.resolve()
    libraries = (arguments.libraries or program.with_name("lib")).resolve()
    if arguments.rooms:
        return int(not check_rooms(TwoRooms(program, arguments.inside), libraries, arguments.attempts, arguments.only))
    return int(not check(ThreeHosts(program, arguments.inside), libraries, arguments.attempts, arguments.only))


if __name__ == "__main__":
    sys.exit(main())
