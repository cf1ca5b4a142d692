"""A host loses its network under load, for long enough that the PGs drop the results of its requests."""

import contextlib
import itertools
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from ..checks import expect, in_parallel, until
from ..client import Cause, Connection, Failure
from ..services.s3 import S3
from ..world import World

# A gateway that is silent for a minute is fenced.
OUTAGE_SECONDS = 45
WRITERS = 24
# Each flood stays below the third of a PG's results from which a client would displace only its own.
FLOODS, FLOOD_WRITES = 8, 950


class Writer:
    """A client of librados, in a process of its own."""

    def __init__(self) -> None:
        import rados

        self._rados, self._cluster = rados, rados.Rados(conffile="")
        self._cluster.connect()
        self._pool = self._cluster.open_ioctx("crowded")
        self._is_over = threading.Event()

    def start_appending(self) -> None:
        threads = ThreadPoolExecutor(WRITERS)
        self._appenders = [threads.submit(self._append, f"log{number}") for number in range(WRITERS)]

    def _append(self, name: str) -> tuple[list[int], list[int]]:
        """Returns the acknowledged numbers, and the stored ones."""
        acknowledged = []
        for number in itertools.takewhile(lambda _: not self._is_over.is_set(), itertools.count()):
            with contextlib.suppress(self._rados.TimedOut):
                self._pool.append(name, b"%d " % number)
                acknowledged.append(number)
        return acknowledged, [int(word) for word in self._pool.read(name, 1 << 20).split()]

    def finish_appending(self) -> list[tuple[list[int], list[int]]]:
        self._is_over.set()
        return [appender.result() for appender in self._appenders]

    def flood(self) -> None:
        """While the first write waits, this client confirms none of the later ones."""
        self._blocked = self._cluster.open_ioctx("blocked")
        self._waiting = self._blocked.aio_write_full("waits", b"x")
        for _ in range(FLOOD_WRITES):
            self._pool.write_full("flood", b"x")

    def close(self) -> None:
        pass


def cut_host(world: World) -> None:
    """No request takes effect twice. Every listed key stays readable."""
    cluster, host = world.cluster, world.cluster.hosts["west1"]
    s3 = next(service for service in world.services if isinstance(service, S3))
    for pool, size in ("crowded", 3), ("blocked", 4):
        cluster.run(f"osd pool create {pool} 1 1 replicated --autoscale_mode off")
        cluster.run(f"osd pool application enable {pool} test")
        cluster.run(f"osd pool set {pool} size {size}")
    cluster.run("osd pool set blocked min_size 4")
    cluster.wait_until_clean()
    gateway, keys, body = s3.gateway(host), [f"/outage/key{number}" for number in range(WRITERS)], bytes(20_000)
    gateway.request("PUT", "/outage")
    in_parallel("store the keys", lambda key: gateway.request("PUT", key, body), keys)
    is_cut = threading.Event()

    def overwrite(key: str) -> None:
        while not is_cut.is_set():
            with contextlib.suppress(Failure):
                gateway.request("PUT", key, body)

    appender = Connection("appender", s3.environment, Writer, python=[*host.prefix, sys.executable])
    floods = [Connection(f"flood{number}", s3.environment, Writer) for number in range(FLOODS)]
    with ThreadPoolExecutor(WRITERS) as threads, world.tolerating(Cause.RETRY, world.workloads):
        appender.call("start_appending")
        overwrites = [threads.submit(overwrite, key) for key in keys]
        world.wait(3)
        world.say(f"cutting off {host}")
        with cluster.network.partition([host], [other for other in cluster.hosts.values() if other is not host]):
            end = time.monotonic() + OUTAGE_SECONDS
            is_cut.set()
            until("the host's OSD is down", lambda: len(cluster.up_osds()) == 3)
            in_parallel("write beside a waiting request", lambda flood: flood.call("flood"), floods)
            world.wait(end - time.monotonic())
        world.say("the link is back")
        in_parallel("finish the uploads", lambda future: future.result(), overwrites)
        (logs,) = in_parallel("finish the appends", lambda each: each.call("finish_appending"), [appender])
    world.say(f"{sum(len(stored) - len(acknowledged) for acknowledged, stored in logs)} appends ran without a result")
    for acknowledged, stored in logs:
        expect(stored == sorted(set(stored)), f"an append has run twice, or out of order: {stored[-20:]}")
        expect(set(acknowledged) <= set(stored), f"appends are lost: {set(acknowledged) - set(stored)}")
    for connection in appender, *floods:
        connection.kill()

    until("the gateway serves", lambda: gateway.request("GET", "/"))
    cluster.run("s3 gc")
    for key in keys:
        expect(gateway.request("GET", key) == body, f"{key} has other data")
        gateway.request("DELETE", key)
    gateway.request("DELETE", "/outage")
    for pool in "crowded", "blocked":
        cluster.run(f"osd pool rm {pool} {pool} --yes-i-really-really-mean-it")
