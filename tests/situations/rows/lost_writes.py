"""One OSD that loses writes which it has acknowledged. The other replicas and shards still have them."""

from ..checks import expect, until
from ..world import World
from .damage import repair
from .identity import copies, expect_equal_replicas, put_back

# A part of the device that lies within its journal, and the distance between the damaged sectors.
JOURNAL_SECTORS = range(1 << 20, 64 << 20, 64 << 10)


def lost_flushes(world: World) -> None:
    """Nothing acknowledged is lost, and the OSD recovers. Health may name it."""
    cluster = world.cluster
    for host, seconds in zip(world.random.sample(cluster.osd_hosts, 3), [0.1, 0.5, 2]):
        osd = cluster.osd_hosts.index(host)
        before = cluster.boots()[osd]
        with copies(world, host, cluster.storage(host)[1:]) as copied:
            world.wait(seconds)
            world.say(f"{host} loses power, and its disk the writes of {seconds} s")
            with cluster.powered_off([host]):
                put_back(copied)
        until("its OSD has booted", lambda: cluster.boots()[osd][0] > before[0])
        expect_equal_replicas(world)
        # A PG that has discarded a write in flight cannot tell whether it was acknowledged.
        if "OSD_ROLLED_BACK" in world.health.checks():
            cluster.run(f"osd accept-rollback {osd}")
        world.health.wait_until_ok()


def rotten_journal(world: World) -> None:
    """The salvage gives up the OSD's recent writes, and the other replicas and shards restore them."""
    cluster = world.cluster
    host = world.random.choice([host for host in cluster.osd_hosts if host not in cluster.with_role("s3")])
    store = cluster.directory(host) / cluster.daemon(host, "osd")
    with cluster.powered_off([host]):
        world.say(f"{host} loses power, and the journal of its OSD rots")
        with cluster.device(host).open("r+b") as device:
            for offset in JOURNAL_SECTORS:
                device.seek(offset)
                device.write(b"\xa5" * 512)
        salvage = cluster.run(f"store fsck {store} --repair --accept-loss", host)
        expect("gave up the newest writes" in salvage, f"the loss is not named: {salvage}")
        world.expect_progress()
    until("all OSDs are up", lambda: len(cluster.up_osds()) == len(cluster.osd_hosts))
    cluster.wait_until_clean()
    with world.paused():
        repair(world)
