"""Blocks that rot on the devices."""

import contextlib
import json
import os
import re
from collections.abc import Callable
from pathlib import Path

from ..checks import Violation, expect, in_parallel, until
from ..client import Failure
from ..hosts import Host
from ..model import label
from ..services import Server
from ..workload import Workload
from ..world import World

SLOT = 0


def find_slot(device: Path, workloads: list[Workload]) -> dict[int, bytes]:
    """The labels of the data of `SLOT` in a device file, by offset."""
    pattern = re.compile(b"|".join(re.escape(label(workload.volume.name, SLOT)) for workload in workloads))
    start, found = 0, {}
    with device.open("rb", buffering=0) as opened:
        file, size = opened.fileno(), os.fstat(opened.fileno()).st_size
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_RANDOM)
        while start < size:
            try:
                start = os.lseek(file, start, os.SEEK_DATA)
            except OSError:
                break
            data = os.pread(file, min(os.lseek(file, start, os.SEEK_HOLE) - start, 8 << 20), start)
            found |= {start + match.start(): match.group() for match in pattern.finditer(data)}
            start += len(data)
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
    return found


def rot(world: World, host: Host, workloads: list[Workload]) -> None:
    """Changes a byte in each block of the host's device that has data of `SLOT`."""
    cluster = world.cluster
    # The journal must not need the blocks any more.
    cluster.run(f"daemon {cluster.daemon(host, 'osd')} flush journal", host)
    labels = find_slot(cluster.device(host), workloads)
    with cluster.device(host).open("r+b", buffering=0) as device:
        file = device.fileno()
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_RANDOM)
        for offset, text in labels.items():
            # The OSD may have reused a free block meanwhile.
            if os.pread(file, len(text), offset) == text:
                os.pwrite(file, b"!", offset)
        os.fsync(file)
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)


def differing_pgs(world: World) -> set[str]:
    """Reads and compares all replicas and shards, which takes much CPU time."""
    report = json.loads(world.cluster.attempt("osd verify --format json").stdout)
    return {entry["pgid"] for entry in report["differences"] + report["not_compared"]}


def inconsistent_pgs(world: World) -> set[str]:
    return {pg["pgid"] for pg in world.cluster.pgs() if "inconsistent" in pg["state"]}


def is_not_scrubbing(world: World) -> bool:
    return not any("scrubbing" in pg["state"] for pg in world.cluster.pgs())


def start_repairs(world: World, pgs: set[str]) -> None:
    in_parallel("start a repair", lambda pg: world.cluster.run(f"pg repair {pg}"), pgs)


def repair(world: World, find: Callable[[World], set[str]] = differing_pgs) -> None:
    def is_repaired() -> bool:
        damaged = find(world)
        start_repairs(world, damaged)
        expect(not damaged, f"the PGs {sorted(damaged)} are damaged")
        return is_not_scrubbing(world)

    until("all replicas and shards are intact", is_repaired, interval=2)
    world.cluster.run("tell osd.* clear_shards_repaired")


def expect_read_error(spare: Workload) -> None:
    with contextlib.closing(spare.service.connect(spare.volume, Server.OTHER)) as reader:
        try:
            data = reader.call("read", SLOT, None)
        except Failure:
            return
    spare.model.check(SLOT, None, data)
    raise Violation(f"{spare}: the harness has damaged every replica, but the data is intact")


def damage(world: World) -> None:
    """All that can be decoded is served and repaired. A command names the affected keys, images and files."""
    cluster = world.cluster
    spares = world.create_spares(is_erasure=False)
    with world.paused():
        hosts = world.random.sample(cluster.osd_hosts, 2)
        world.say(f"blocks rot on {hosts[0]} and {hosts[1]}")
        in_parallel("damage a device", lambda host: rot(world, host, world.workloads), hosts)
        damaged = differing_pgs(world)
        expect(damaged, "`osd verify` does not find the damage")
        in_parallel("read damaged data", Workload.verify, world.workloads)
        world.say("all data was served")
        start_repairs(world, damaged)
        # PG states are a few seconds old.
        world.wait(3)
        until("the repairs have ended", lambda: is_not_scrubbing(world), interval=1)
        repair(world)

    world.say("one object of each service is lost")
    in_parallel("close the spare volumes", Workload.disconnect, spares)
    with world.paused():
        in_parallel("damage a device", lambda host: rot(world, host, spares), cluster.osd_hosts)
    in_parallel("get an error for lost data", expect_read_error, spares)
    world.expect_progress()

    def names_the_lost_data() -> bool:
        report = json.loads(cluster.run("affected --format json"))
        missing = [str(spare) for spare in spares if not spare.service.is_affected(spare.volume, report)]
        expect(not missing, f"{', '.join(missing)}: not in {report}")
        intact = [str(each) for each in world.workloads if each.service.is_affected(each.volume, report)]
        expect(not intact, f"{', '.join(intact)}: intact, but in {report}")
        return True

    until("`ika affected` names the lost data", names_the_lost_data, interval=1)
    until("health reports the loss", lambda: {"PG_DAMAGED", "OBJECT_UNFOUND"} & set(world.health.checks()))
    world.say("removing the lost data")
    in_parallel("remove a volume with lost data", Workload.destroy, spares)
    for service in world.services:
        service.collect_garbage()
    repair(world, inconsistent_pgs)
