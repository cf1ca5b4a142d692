"""A thousand clients at once, on a server with little memory and at most two CPUs."""

import contextlib
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .. import crowds
from ..checks import PATIENCE, expect, in_parallel
from ..client import Connection
from ..services import Server
from ..workload import Workload
from ..world import World
from .identity import server_off, single_server

KIB, MIB = 1 << 10, 1 << 20
# By service: how a client joins, how many do, and the size of their large writes.
CROWDS = {
    "s3": (crowds.s3, 400, 256 * KIB),
    "objects": (crowds.objects, 200, MIB),
    "nbd": (crowds.nbd, 200, 256 * KIB),
    "fuse": (crowds.fuse, 200, 256 * KIB),
}
# For four OSDs, a gateway and a metadata server with its volumes.
SERVER_BYTES = 768 * MIB
# For each NBD server and mount, which run on the clients' machine.
FRONT_END_BYTES = 384 * MIB


def showing_limit(limit: int) -> tuple[str, ...]:
    """Shows a command a cgroup's memory limit. A real cgroup would also count the disks that are in memory."""
    script = "mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory && "
    script += f'echo {limit} | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes && exec "$@"'
    return "unshare", "--mount", "sh", "-c", script, "sh"


def anonymous_bytes(pids: list[int]) -> int:
    total = 0
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            total += sum(map(int, re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()))) * KIB
    return total


def restart(world: World, wrapper: tuple[str, ...] = ()) -> None:
    with server_off(world):
        single_server(world).power_on(wrapper=wrapper)
    world.expect_progress()


def connect(spare: Workload) -> Connection:
    service = spare.service
    join, count, _ = CROWDS[service.name]
    arguments = service.client_arguments(spare.volume, Server.MAIN)
    return Connection(f"{service}-crowd", service.environment, crowds.Crowd, join, count, *arguments)


def crowd(world: World) -> None:
    """Requests wait or are told to slow down, memory stays in its budget, and the usual workloads are still served."""
    cluster = world.cluster
    cpus = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
    restart(world, ("taskset", "--cpu-list", cpus, *showing_limit(SERVER_BYTES)))
    spares = world.create_spares(is_erasure=False)
    crowded = [spare for spare in spares if spare.service.name in CROWDS]
    connections = dict(zip(crowded, in_parallel("connect the crowd", connect, crowded)))
    budgets = {"the server": (cluster.site.processes(), SERVER_BYTES)}
    for service in world.services:
        if service.name in ("nbd", "fuse"):
            budgets[service.name] = service.server_processes(Server.MAIN), FRONT_END_BYTES
    before = cluster.boots(), cluster.daemons(cluster.site)
    peaks, longest_wait, began = dict.fromkeys(budgets, 0), 0.0, time.monotonic()

    def run(spare: Workload) -> None:
        connections[spare].call("run", [CROWDS[spare.service.name][2], 4 * KIB])
        connections[spare].kill()

    world.say("the crowd arrives")
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(in_parallel, "serve the crowd", run, crowded, 2 * PATIENCE)
        while not running.done():
            world.wait(0.2)
            peaks = {name: max(peaks[name], anonymous_bytes(pids)) for name, (pids, _) in budgets.items()}
            longest_wait = max(longest_wait, *(workload.stalled_for() for workload in world.workloads))
        running.result()
    memory = ", ".join(f"{name} took {peak // MIB} MiB" for name, peak in peaks.items())
    world.say(f"the crowd left after {time.monotonic() - began:.0f} s; others waited {longest_wait:.0f} s; {memory}")
    expect(all(peaks[name] <= budget for name, (_, budget) in budgets.items()), f"a budget was exceeded: {memory}")
    expect(longest_wait < world.deadline(30), f"a light user could not write for {longest_wait:.0f} s")
    world.expect_progress(seconds=world.deadline(10))
    expect((cluster.boots(), cluster.daemons(cluster.site)) == before, "a daemon went down under the crowd")
    in_parallel("remove the crowd's volumes", Workload.destroy, spares)
    restart(world)
