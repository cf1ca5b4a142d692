"""Disks of a server that fail, hang or are filled by another program, and a lost host under the erasure code 2+1."""

import shutil

from ..checks import expect, in_parallel, until
from ..client import Cause
from ..hosts import system
from ..workload import Workload
from ..world import World
from .identity import server_off, single_server, wait_for_assurance

# Less than a store leaves to its file system, so the OSD is full.
LEFT_BYTES = 400 << 20


def expect_service(world: World) -> None:
    world.expect_progress()
    with world.paused():
        in_parallel("verify the data", Workload.verify, world.workloads)
    world.expect_progress()


def failed_directory(world: World) -> None:
    """All services continue without a command, and health names the disk's daemons."""
    server = single_server(world)
    # The second directory has a monitor too.
    for directory in server.directories[: 2 if world.is_long else 1]:
        wait_for_assurance(world, "disk", "keeps_serving")
        with server.hanging(directory):
            world.say(f"{directory} hangs")
            world.health.wait_for("OSD_DOWN")
            expect_service(world)
        world.check_aftermath()

        wait_for_assurance(world, "disk", "keeps_serving")
        server.unplug(directory)
        world.say(f"{directory} has failed")
        world.health.wait_for("OSD_DOWN")
        world.health.wait_for("MON_DOWN")
        expect_service(world)
        with server_off(world):
            server.replace_disk(directory)
            server.power_on("--accept-loss")
        world.check_aftermath()


def filled_disk(world: World) -> None:
    """Health warns, and deletion works. Writes continue, because the other disks have room for all copies."""
    server = single_server(world)
    with server_off(world):
        # The erasure code 2+2 needs a fifth disk to do without one.
        server.add_disk()
        server.power_on()
    server.wait_until_clean()
    spares = world.create_spares(is_erasure=False)
    filler = world.random.choice(server.directories).with_name("filler")
    with world.tolerating(Cause.FULL, world.workloads):
        system("fallocate", "--length", shutil.disk_usage(filler.parent).free - LEFT_BYTES, filler)
        world.say(f"another program has filled {filler.parent}")
        until("health warns", lambda: {"OSD_FULL", "OSD_CAPACITY_LOST"} & set(world.health.checks()))
        in_parallel("delete", Workload.destroy, spares)
        world.health.wait_for("OSD_CAPACITY_LOST")
        server.wait_until_clean()
    expect_service(world)
    filler.unlink()


def coded_host(world: World) -> None:
    """All services continue. The uploads of the outage move to the erasure-coded pool afterwards."""
    cluster, coded = world.cluster, ".s3.data.k2m1"

    def is_empty(pool: str) -> bool:
        cluster.run("s3 gc")
        return not cluster.json(f"object -p {pool} ls --all")

    # ika chooses 2+1 for three hosts.
    cluster.run("osd out 3")
    until("the S3 data is erasure-coded", lambda: cluster.run("protection set host --erasure"))
    cluster.run("osd in 3")
    cluster.wait_until_clean()
    until("the replicas are gone", lambda: is_empty(".s3.data"))
    wait_for_assurance(world, "host", "keeps_serving")
    # This host has no gateway.
    with cluster.powered_off([cluster.hosts["west2"]]):
        world.health.wait_for("PG_AVAILABILITY", coded)
        expect_service(world)
        until("uploads are stored as replicas", lambda: cluster.json("object -p .s3.data ls --all"))
    until("the host has returned", lambda: len(cluster.up_osds()) == len(cluster.osd_hosts))
    until("the uploads have moved", lambda: is_empty(".s3.data"))
    until("the S3 data is replicated", lambda: cluster.run("protection set auto"))
    until("the shards are gone", lambda: is_empty(coded))
    expect(cluster.json("job show s3-move-STANDARD")["state"] == "done", "the job has not ended")
