"""Whole failure domains: either of two storage hosts, and a rack from its arrival to its retirement."""

import contextlib
from collections.abc import Iterator

from ..checks import expect, in_parallel, until
from ..hosts import Host
from ..shapes import Racks, Shape, TwoHosts
from ..world import World

# The bound of the data that a new rack moves, as a multiple of what it receives.
MOVED_MAX = 1.15


@contextlib.contextmanager
def lost(cluster: Shape, hosts: list[Host]) -> Iterator[None]:
    """The hosts lose power, so the others get no reply at all from them."""
    others = [host for host in cluster.hosts.values() if host not in hosts]
    with cluster.powered_off(hosts), cluster.network.partition(hosts, others):
        yield


def expect_service(world: World) -> None:
    """The first writes may have been sent before the failure."""
    world.wait(5)
    world.expect_progress(seconds=world.deadline(60))


def two_hosts(world: World) -> None:
    """All services continue without a command when any one machine or any one link is lost."""
    cluster = world.cluster
    assert isinstance(cluster, TwoHosts)
    first, second, third = cluster.hosts.values()
    sides = {host: cluster.osds_on([host]) for host in (first, second)}
    expect(cluster.json("protection")["replicas_during_outage"] == 1, "the verdict omits the replicas of an outage")
    for host in first, second, third:
        world.say(f"{host} loses power")
        with lost(cluster, [host]):
            expect_service(world)
        world.check_aftermath()
    for host in first, second:
        world.say(f"cutting the link between {host} and the tie-breaker")
        boots = cluster.boots()
        with cluster.network.partition([host], [third]):
            world.wait(15)
            expect_service(world)
        expect(cluster.boots() == boots, "an OSD went down, although its host still had two links")
        world.health.wait_until_ok()

    # The host with the higher OSD numbers loses, so its metadata server must be the active one.
    world.say("cutting the link between the storage hosts")
    with cluster.stopped("mds", [first]):
        world.expect_progress()
    world.health.wait_until_ok()
    with cluster.network.partition([first], [second]):
        until("only one host's OSDs are up", lambda: cluster.up_osds() in sides.values(), world.deadline(30))
        (loser,) = [host for host, osds in sides.items() if osds != cluster.up_osds()]
        world.health.wait_for("HOST_CUT_OFF", f"host {loser} cannot reach", seconds=world.deadline(30))
        expect_service(world)
        running = [name for name in cluster.daemons(loser) if name.startswith(("s3.", "mds."))]
        expect(not running, f"{loser} still runs {running}")
        world.expect_settled_map(20)
    world.say("the link is back")


def placement(cluster: Shape) -> set[tuple[str, int, int]]:
    """Each replica and shard, with its PG and its OSD. Only a shard has a position."""
    coded = {pool["pool"] for pool in cluster.json("osd dump")["pools"] if pool["erasure_code_profile"]}
    position = lambda pg, index: index if int(pg["pgid"].partition(".")[0]) in coded else 0
    return {(pg["pgid"], position(pg, index), osd) for pg in cluster.pgs() for index, osd in enumerate(pg["up"])}


def add_rack(world: World, cluster: Racks) -> list[Host]:
    for pool in cluster.json("osd pool ls"):
        cluster.run(f"osd pool set {pool} pg_autoscale_mode off")
    cluster.wait_until_clean()
    before, hosts = placement(cluster), [cluster.network.add_host(name) for name in ("n1", "n2")]
    for host in hosts:
        cluster.hosts[host.name] = host
        cluster.enter(host, f"{cluster.disk(host)} --role osd --location rack=n --create-location")
    cluster.wait_until_clean()
    moved, new = placement(cluster) - before, cluster.osds_on(hosts)
    received = sum(osd in new for _, _, osd in moved)
    world.say(f"{len(moved)} of {len(before)} replicas and shards have moved, {received} of them to the new rack")
    expect(0 < len(moved) <= MOVED_MAX * received, "the new rack has moved data between the others")
    return hosts


def rack(world: World) -> None:
    """Clients continue. Health and the verdict name the rack. Only what must move does."""
    cluster = world.cluster
    assert isinstance(cluster, Racks)
    world.say("adding rack n")
    new = add_rack(world, cluster)
    world.check_aftermath()

    world.say("maintaining rack a")
    cluster.run("host maintenance enter a")
    expect_service(world)
    expect("rack b cannot stop" in cluster.refusal("host maintenance enter b"), "a second rack was not refused")
    cluster.run("host maintenance exit a")
    world.check_aftermath()

    world.say("upgrading")
    cluster.install()
    upgrade = cluster.spawn("upgrade", cluster.words("upgrade start"))
    (status,) = in_parallel("upgrade", lambda process: process.wait(), [upgrade], 900)
    expect(status == 0, f"the upgrade failed: {(cluster.logs / 'upgrade.log').read_text()[-600:]}")
    world.check_aftermath()

    world.say("rack a loses power")
    with lost(cluster, cluster.rack("a")):
        world.health.wait_for("OSD_HOST_DOWN", "with all of rack a")
        expect_service(world)
        expect("rack a" in cluster.run("protection"), "the verdict does not name the rack")
    world.check_aftermath()

    world.say("retiring rack n")
    before, leaving = placement(cluster), cluster.osds_on(new)
    cluster.run("host drain n")
    for host in new:
        cluster.run(f"host rm {host}")
        del cluster.hosts[host.name]
    cluster.wait_until_clean()
    moved, held = len(placement(cluster) - before), sum(osd in leaving for _, _, osd in before)
    world.say(f"{moved} replicas and shards have moved, and the rack had {held}")
    expect(moved <= MOVED_MAX * held, "the retirement has moved data between the other racks")
