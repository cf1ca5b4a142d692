"""Disks, links and monitors that work badly, and a healthy cluster that is merely overloaded."""

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator

from ..checks import expect, percentile, until
from ..disk_server import Fault
from ..hosts import Disk, Host, kill
from ..world import World
from .identity import use_remaining_gateway

# The rules' deadlines, in seconds.
WAIT_MAX = 15
NAMED_WITHIN = 60
HANDED_OVER_WITHIN = 30
OUT_INTERVAL = 30
# A request that takes longer has waited for more than a busy CPU.
STALL_MIN = 5
LATENCY_WINDOW = 30
# Longer than ika takes to name a slow disk and to drain it.
ROUTED_WITHIN = 240
# Longer than any threshold takes to raise an alarm.
OVERLOAD_SECONDS = 90
LARGE_PACKETS = "ip length gt 1200"
TENTH_OF_PACKETS = "numgen random mod 10 == 0"


def expect_one_wait(world: World, since: float) -> None:
    """One outage may delay several requests of a client, which then span at most `WAIT_MAX`."""
    for workload in world.workloads:
        if stalls := [each for each in workload.requests if each.ended > since and each.seconds > STALL_MIN]:
            waits = [f"{each.seconds:.1f} s for {each.method} from {each.began - since:.0f} s on" for each in stalls]
            expect(stalls[-1].ended - stalls[0].began <= WAIT_MAX, f"{workload}: it has waited {', '.join(waits)}")


def check_hang(world: World, disk: Disk, osd: int, fault: Fault) -> None:
    cluster = world.cluster
    world.health.wait_until_ok()
    world.expect_progress()
    world.say(f"the disk of osd.{osd} hangs for {'reads' if fault.hangs_reads else 'writes'}")
    began = time.monotonic()
    with disk.suffering(fault):
        until(f"osd.{osd} is down", lambda: osd not in cluster.up_osds())
        down_at, boots = time.monotonic(), cluster.boots()
        world.say(f"osd.{osd} is down")
        world.health.wait_for("OSD_DOWN", f"osd.{osd}", "has not completed a request", seconds=OUT_INTERVAL)
        until(f"osd.{osd} is out", lambda: not cluster.osds()[osd]["in"], down_at + OUT_INTERVAL + 5 - time.monotonic())
        expect(time.monotonic() - down_at > OUT_INTERVAL - 5, f"osd.{osd} was marked out early")
        world.wait(15)
        world.expect_progress()
        expect(cluster.boots() == boots, f"OSDs have gone up or down: {boots} has become {cluster.boots()}")
        expect_one_wait(world, began)
    until(f"osd.{osd} is up and in", lambda: (state := cluster.osds()[osd])["up"] and state["in"])
    cluster.wait_until_clean()


def hung_disk(world: World) -> None:
    """Clients wait once, for at most 15 s. The OSD stays down until its disk works, and is marked out on time."""
    cluster = world.cluster
    host = world.random.choice(cluster.osd_hosts)
    cluster.run(f"config set mon mon_osd_down_out_interval {OUT_INTERVAL}")
    with cluster.faulty_disks([host]) as (disk,):
        for fault in Fault(hangs_writes=True), Fault(hangs_reads=True):
            check_hang(world, disk, cluster.osd_hosts.index(host), fault)
    cluster.run("config rm mon mon_osd_down_out_interval")


def p99_since(world: World, since: float) -> float:
    """Each workload has far more than a hundredth of the reads and writes, so none can be slow unnoticed."""
    world.expect_progress()
    requests = [request for workload in world.workloads for request in workload.requests if request.began > since]
    return percentile(99, [request.seconds for request in requests if request.method in ("read", "write")])


def next_p99(world: World) -> float:
    since = time.monotonic()
    world.wait(LATENCY_WINDOW)
    return p99_since(world, since)


@contextlib.contextmanager
def further_osd(world: World) -> Iterator[tuple[int, Disk]]:
    """With a fifth OSD, the erasure code can do without any one."""
    cluster, site = world.cluster, world.cluster.site
    cluster.add_osd(site)
    osd = int(cluster.daemon(site, "osd").removeprefix("osd."))
    until("the new OSD is up", lambda: osd in cluster.up_osds())
    with cluster.faulty_disks([site]) as (disk,):
        yield osd, disk
    cluster.run(f"disk retire {osd} --data {cluster.directory(site)}", site)


def check_slowness(world: World, disk: Disk, osd: int, fault: Fault) -> None:
    cluster = world.cluster
    world.health.wait_until_ok()
    usual = next_p99(world)
    world.say(f"the p99 is {usual:.3f} s; the disk of osd.{osd} {'stalls' if fault.stall else 'is slow'}")
    began = time.monotonic()
    with disk.suffering(fault):
        world.health.wait_for("OSD_SLOW_DEVICE", f"device of osd.{osd}", seconds=NAMED_WITHIN)
        world.say("health names it")
        disturbed = p99_since(world, began)
        expect(disturbed > 2 * usual, f"the machine is too busy for this row: the fault's p99 is {disturbed:.3f} s")

        def is_routed_around() -> bool:
            # A PG that peers after the mark-out lacks the OSD too, until its temporary acting set brings it back.
            left = [pg for pg in cluster.pgs() if osd in pg["acting"] or not pg["state"].startswith("active+clean")]
            expect(not left, ", ".join(f"{pg['pgid']} is {pg['state']} on {pg['acting']}" for pg in left[:8]))
            return True

        def has_returned() -> bool:
            latest = next_p99(world)
            world.say(f"the p99 was {disturbed:.3f} s, and is {latest:.3f} s")
            return latest <= 2 * usual

        deadline = began + ROUTED_WITHIN
        until(f"osd.{osd} is out", lambda: not cluster.osds()[osd]["in"], deadline - time.monotonic(), interval=3)
        world.say(f"osd.{osd} is out")
        until(f"no PG uses osd.{osd}", is_routed_around, deadline - time.monotonic(), interval=3)
        world.say(f"no PG uses osd.{osd}")
        until("the p99 is within twice its usual value", has_returned, 2 * LATENCY_WINDOW)
        world.health.wait_for("OSD_SLOW_DEVICE", f"ika has marked osd.{osd} out", seconds=0)
        others = {number: state for number, state in cluster.osds().items() if number != osd}
        expect(all(state["in"] and state["primary_affinity"] == 1 for state in others.values()), f"OSDs: {others}")


def slow_disk(world: World) -> None:
    """Health names it within 60 s. Clients' p99 returns to within twice its usual value without an operator."""
    with further_osd(world) as (osd, disk):
        check_slowness(world, disk, osd, Fault(delay=0.3))


def stalling_disk(world: World) -> None:
    """The rule of `slow_disk`, for a disk that stalls in pulses."""
    with further_osd(world) as (osd, disk):
        check_slowness(world, disk, osd, Fault(stall=3, period=10))


def check_client_names_osd(world: World, host: Host, osd: int) -> None:
    cluster = world.cluster
    client = cluster.network.add_host("client")
    cluster.run("osd pool create probes 32 32 replicated --autoscale_mode off")
    cluster.run("osd pool application enable probes test")
    cluster.wait_until_clean()
    names = (f"probe{number}" for number in range(200))
    name = next(name for name in names if cluster.json(f"osd map probes {name}")["acting_primary"] == osd)
    data = cluster.root / "probe"
    data.write_bytes(os.urandom(64 << 10))
    put = [*client.prefix, *cluster.words(f"object -p probes put {name} {data} --timeout 15")]
    with cluster.network.dropping(host, LARGE_PACKETS, [client]):
        result = subprocess.run(put, capture_output=True, text=True)
    expect(result.returncode and f"osd.{osd}" in result.stderr, f"the client does not name osd.{osd}: {result}")
    cluster.run("osd pool rm probes probes --yes-i-really-really-mean-it")


def link(world: World) -> None:
    """The faulty link is that of a host with a gateway, and then that of a host with a metadata server."""
    for role in "s3", "mds":
        host = world.random.choice(world.cluster.with_role(role))
        check_link(world, host)
    check_client_names_osd(world, host, world.cluster.osd_hosts.index(host))


def check_link(world: World, host: Host) -> None:
    """Health names both ends within 60 s. The map settles, and the clients continue."""
    cluster = world.cluster
    osd, peers = cluster.osd_hosts.index(host), [peer for peer in cluster.osd_hosts if peer != host]
    # Health must name the host, and a heartbeat between it and another.
    faults = {
        TENTH_OF_PACKETS: ("OSD_SLOW_PING_TIME_BACK", f"to and from {host}", f"osd.{osd} on host {host}", " to osd."),
        LARGE_PACKETS: ("OSD_DOWN", f"osd.{osd} (host={host})", "large heartbeats get no reply from osd."),
    }
    # Without large packets, a gateway on this host reaches no OSD that is up.
    use_remaining_gateway(world, host)
    for packets, words in faults.items():
        world.say(f"the link of {host} drops: {packets}")
        with cluster.network.dropping(host, packets, peers):
            world.health.wait_for(*words, seconds=NAMED_WITHIN)
            world.say(f"health has {world.health.checks().get(words[0])}")
            world.expect_settled_map(45)
            world.expect_progress()
        world.health.wait_until_ok()
    use_remaining_gateway(world, None)


def slow_leader(world: World) -> None:
    """Another monitor leads within 30 s."""
    cluster = world.cluster
    host = cluster.leader()
    world.say(f"each sync of the monitor on {host} takes 1.5 s")
    with host.slow_syncs(cluster.pid(host, "mon"), 1.5):

        def has_handed_over() -> bool:
            # A monitor learns of its slow disk only when it writes.
            cluster.run(f"config-key set probe {time.time_ns()}")
            return cluster.leader() != host

        began = time.monotonic()
        until("another monitor leads", has_handed_over, HANDED_OVER_WITHIN)
        took = time.monotonic() - began
        expect(took <= HANDED_OVER_WITHIN, f"the handover took {took:.0f} s")
        world.say(f"the monitor on {cluster.leader()} leads")
        world.expect_settled_map(30)
        world.expect_progress()
        expect(has_handed_over(), "the slow monitor leads again")
    cluster.run("config-key rm probe")


@contextlib.contextmanager
def full_load(world: World) -> Iterator[None]:
    """Writers that never pause, on each kind of pool."""
    cluster = world.cluster
    pools = {f"load-{kind}": kind == "erasure" for kind in world.options.pools}
    for pool, is_erasure in pools.items():
        cluster.create_pool(pool, "test", is_erasure)
    cluster.wait_until_clean()
    lines = {pool: f"object -p {pool} bench 3600 write -b 4096 --concurrent-ios 32 --no-cleanup" for pool in pools}
    writers = [cluster.spawn(pool, cluster.words(line)) for pool, line in lines.items()]
    yield
    expect(all(writer.poll() is None for writer in writers), "a writer of the load has ended")
    kill([writer.pid for writer in writers])
    for pool in pools:
        cluster.run(f"osd pool rm {pool} {pool} --yes-i-really-really-mean-it")


def expect_no_alarm(world: World) -> None:
    cluster = world.cluster
    keys = "up", "in", "up_from", "down_at", "weight", "primary_affinity"
    states = lambda: {number: [osd[key] for key in keys] for number, osd in cluster.osds().items()}
    before, end = states(), time.monotonic() + OVERLOAD_SECONDS
    while time.monotonic() < end:
        world.wait(3)
        checks = world.health.checks()
        alarms = {code: checks[code] for code in checks.keys() & {"OSD_SLOW_DEVICE", "OSD_SLOW_PING_TIME_BACK"}}
        expect(not alarms, f"a false alarm: {alarms}")
        expect((now := states()) == before, f"{keys} of the OSDs were {before}, and are {now}")
    world.expect_progress()


def overload(world: World) -> None:
    """Under full load, on busy CPUs or uniformly slow disks, nothing is named, held down or moved."""
    cluster = world.cluster
    with full_load(world):
        world.say("full load, beside four busy loops for each CPU")
        loops = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(4 * (os.cpu_count() or 1))]
        expect_no_alarm(world)
        kill([loop.pid for loop in loops])
    with cluster.faulty_disks(cluster.osd_hosts) as disks, full_load(world), contextlib.ExitStack() as faults:
        world.say("full load, and every disk takes 100 ms for a request")
        for disk in disks:
            faults.enter_context(disk.suffering(Fault(delay=0.1)))
        expect_no_alarm(world)
