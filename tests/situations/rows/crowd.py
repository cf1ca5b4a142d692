"""A thousand clients at once, on a server with little memory and at most two CPUs."""

import contextlib
import os
import re
import time
import uuid
from collections.abc import Iterator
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
    """Shows a command a cgroup's memory limit, which nothing enforces."""
    script = "mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory && "
    script += f'echo {limit} | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes && exec "$@"'
    return "unshare", "--mount", "sh", "-c", script, "sh"


@contextlib.contextmanager
def memory_limit(world: World, limit: int) -> Iterator[tuple[str, ...]]:
    """Yields the words that run a command under the limit, in a child of this process's cgroup.

    Only cgroup v1 can enforce it. In v2, a cgroup that has processes cannot limit a child."""
    own = re.search(r":memory:/(.*)", Path("/proc/self/cgroup").read_text())
    parent = Path("/sys/fs/cgroup/memory", own[1]) if own else None
    if not (parent and os.access(parent, os.W_OK)):
        world.say("the memory limit is measured and not enforced: there is no writable memory cgroup of version 1")
        yield showing_limit(limit)
        return
    cgroup = parent / f"ika-{uuid.uuid4().hex}"
    cgroup.mkdir()
    try:
        (cgroup / "memory.limit_in_bytes").write_text(str(limit))
        (cgroup / "memory.swappiness").write_text("0")
        world.say(f"the kernel enforces a memory limit of {limit // MIB} MiB")
        yield "sh", "-c", 'echo $$ >"$0" && exec "$@"', str(cgroup / "cgroup.procs")
        expect("oom_kill 0" in (cgroup / "memory.oom_control").read_text(), "the kernel killed a process for memory")
    finally:
        while pids := (cgroup / "cgroup.procs").read_text().split():
            with contextlib.suppress(ProcessLookupError):
                (parent / "cgroup.procs").write_text(pids[0])
        cgroup.rmdir()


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
    cpus = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))
    with memory_limit(world, SERVER_BYTES) as limited:
        restart(world, ("taskset", "--cpu-list", cpus, *limited))
        serve_crowd(world)
    restart(world)


def serve_crowd(world: World) -> None:
    cluster = world.cluster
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
