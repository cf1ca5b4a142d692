"""Pools and disks that fill, and data that moves."""

import contextlib
import shutil
from collections.abc import Iterator

from ..checks import expect, in_parallel, until
from ..client import Cause
from ..hosts import kill
from ..workload import Workload
from ..world import World

RATIOS = {"nearfull": 0.85, "backfillfull": 0.9, "full": 0.95}


@contextlib.contextmanager
def exhausted_quotas(world: World, is_erasure: bool) -> Iterator[None]:
    pools = [service.pool(is_erasure) for service in world.services]
    for pool in pools:
        world.cluster.run(f"osd pool set-quota {pool} max_bytes 1")
    yield
    for pool in pools:
        world.cluster.run(f"osd pool set-quota {pool} max_bytes 0")


@contextlib.contextmanager
def lowered_full_ratio(world: World) -> Iterator[None]:
    for name in RATIOS:
        world.cluster.run(f"osd set-{name}-ratio 0.001")
    yield
    for name in reversed(RATIOS):
        world.cluster.run(f"osd set-{name}-ratio {RATIOS[name]}")


@contextlib.contextmanager
def filled_devices(world: World) -> Iterator[None]:
    """Fills all devices evenly. The remedy is to delete the objects."""
    cluster = world.cluster
    cluster.create_pool("filler", "test")
    cluster.run("osd pool set filler size 4")
    writer = cluster.spawn("filler", cluster.words("object -p filler bench 600 write --no-cleanup --concurrent-ios 2"))
    world.health.wait_for("OSD_FULL", seconds=600)
    kill([writer.pid])
    yield
    cluster.run("object purge filler --yes-i-really-really-mean-it")
    until("no OSD is full", lambda: "OSD_FULL" not in world.health.checks())
    cluster.run("osd pool rm filler filler --yes-i-really-really-mean-it")


def check_full(world: World, writers: list[Workload], spares: list[Workload]) -> None:
    until("the writers wait or fail", lambda: all(workload.stalled_for() > 3 for workload in writers), interval=0.1)
    world.wait(40 if world.is_long else 0)
    in_parallel("read while writers wait", Workload.verify, spares)
    in_parallel("delete while writers wait", Workload.destroy, spares)


def full(world: World) -> None:
    """Writes wait or fail visibly. Reads, deletions and every remedy work. No daemon stops."""
    cluster = world.cluster
    running = lambda: {host.name: cluster.daemons(host) for host in cluster.hosts.values()}
    before = running()
    with world.tolerating(Cause.FULL, world.workloads):
        spares = world.create_spares(is_erasure=True)
        with exhausted_quotas(world, is_erasure=True):
            world.say("the erasure-coded pools have reached their quotas")
            world.health.wait_for("POOL_FULL")
            check_full(world, world.of_kind(is_erasure=True), spares)
            world.expect_progress(world.of_kind(is_erasure=False))
        world.expect_progress()

        spares = world.create_spares(is_erasure=False)
        with filled_devices(world) if world.is_long else lowered_full_ratio(world):
            world.say("the OSDs are full")
            world.health.wait_for("OSD_FULL")
            check_full(world, world.workloads, spares)
    expect(running() == before, f"a daemon has stopped: {before} became {running()}")


def bytes_in_use(world: World) -> int:
    world.cluster.wait_until_clean()
    with world.paused():
        for service in world.services:
            service.collect_garbage()
        return world.cluster.device_bytes_used()


def move(world: World) -> None:
    """Moved data takes the space it took before, within 10 %."""
    with world.keeping_size(world.workloads):
        move_data(world)


def move_data(world: World) -> None:
    cluster = world.cluster
    # Deleted files and snapshots are freed in the background.
    readings = [bytes_in_use(world)]

    def has_settled() -> bool:
        world.wait(1)
        readings.append(bytes_in_use(world))
        return readings[-1] >= 0.99 * readings[-2]

    until("the space in use is steady", has_settled)
    before = min(readings)

    def check_space(event: str) -> None:
        def is_unchanged() -> bool:
            after = bytes_in_use(world)
            expect(after <= 1.1 * before, f"{before} bytes have become {after}")
            world.say(f"{event}, and {before} bytes have become {after}")
            return True

        until(f"the data takes its former space after {event}", is_unchanged, interval=1)

    new, old = len(cluster.osd_hosts), world.random.randrange(len(cluster.osd_hosts))
    cluster.add_osd(cluster.site)
    until("the new OSD is up", lambda: new in cluster.up_osds())
    if world.is_long:
        check_space("an OSD has joined")
    cluster.run(f"osd out {old}")
    check_space("an OSD has left")
    cluster.run(f"osd in {old}")
    if world.is_long:
        cluster.run(f"disk retire {new} --data {cluster.directory(cluster.site)}", cluster.site)
    check_space("an OSD has returned")


def system_disk(world: World) -> None:
    """OSDs on other disks start and serve. Health names the cause."""
    cluster = world.cluster
    with_monitor, without_monitor = cluster.hosts["east1"], cluster.hosts["west2"]
    with cluster.full_system_disk(with_monitor), cluster.full_system_disk(without_monitor):
        for host in (with_monitor, without_monitor) if world.is_long else (with_monitor,):
            osd = cluster.osd_hosts.index(host)
            boot = lambda: cluster.json("osd dump")["osds"][osd]["up_from"]
            before = boot()
            world.say(f"{host} restarts with a full system disk")
            with cluster.powered_off([host]):
                until("the disk is full again", lambda: not shutil.disk_usage(cluster.directory(host)).free)
            until(f"osd.{osd} has started", lambda: boot() > before)
            cluster.wait_until_clean()
            world.expect_progress()
        world.health.wait_for("HOST_DISK_FULL", with_monitor.name, without_monitor.name)
