"""A partition between two groups of hosts."""

import time

from ..checks import expect, in_parallel, until
from ..hosts import Host
from ..world import World


def rooms(world: World) -> tuple[list[Host], list[Host]]:
    return world.cluster.osd_hosts[:2], world.cluster.osd_hosts[2:]


def check_one_side_serves(world: World, sides: list[set[int]]) -> None:
    cluster, end = world.cluster, time.monotonic() + world.deadline(60)
    until("only the OSDs of one side are up", lambda: cluster.up_osds() in sides, end - time.monotonic())
    world.say(f"the OSDs {cluster.up_osds()} are up")
    min_sizes = {pool["pool"]: pool["min_size"] for pool in cluster.json("osd dump")["pools"]}

    def viable_pgs_are_active() -> bool:
        up = cluster.up_osds()
        for pg in cluster.pgs():
            states = pg["state"].split("+")
            if len(up.intersection(pg["up"])) >= min_sizes[int(pg["pgid"].partition(".")[0])]:
                is_served = "active" in states and "stale" not in states and up.issuperset(pg["acting"])
                expect(is_served, f"{pg['pgid']} is {pg['state']} on {pg['acting']}")
        return True

    until("the PGs with min_size are active", viable_pgs_are_active, end - time.monotonic())
    places = {f"probe{number}": cluster.json(f"osd map probes probe{number}") for number in range(12)}
    probes = {place["pgid"]: name for name, place in places.items() if len(place["acting"]) >= 2}
    expect(probes, "no PG of the pool `probes` has min_size")
    put = lambda name: cluster.run(f"object -p probes put {name} -")
    in_parallel("write to a PG with min_size", put, probes.values(), end - time.monotonic())
    world.health.wait_for("PG_AVAILABILITY")

    world.expect_settled_map(60 if world.is_long else 6)


def partition(world: World) -> None:
    """Within 60 s one side, in reach of the quorum, serves the PGs for which it has `min_size`. The map stays stable."""
    cluster, (east, west) = world.cluster, rooms(world)
    cluster.run("osd pool create probes 16 16 replicated --autoscale_mode off")
    cluster.run("osd pool application enable probes test")
    # If its room loses, this manager gets no statistics, and the monitors must replace it.
    is_in_a_room = lambda: cluster.json("mgr stat")["active_name"] in [host.name for host in west]
    if not is_in_a_room():
        cluster.run("mgr fail")
        until("the manager of a room is active", is_in_a_room)
    cluster.wait_until_clean()
    world.say("cutting the link between the rooms; both reach the tie-breaker")
    with cluster.network.partition(east, west):
        check_one_side_serves(world, [{0, 1}, {2, 3}])
    if world.is_long:
        world.health.wait_until_ok()
        world.say("cutting off one room")
        with cluster.network.partition([cluster.site, *west], east):
            check_one_side_serves(world, [{2, 3}])
    world.say("the link is back")
    cluster.run("osd pool rm probes probes --yes-i-really-really-mean-it")
