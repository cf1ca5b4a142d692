"""A host whose clock is wrong."""

import contextlib
from collections.abc import Iterator

from ..checks import expect, in_parallel, until
from ..hosts import Host
from ..world import World

YEAR = 365 * 86400
FENCED = "client.4000000000"


@contextlib.contextmanager
def shifted_clock(host: Host, seconds: int) -> Iterator[None]:
    host.shift_clock(seconds)
    yield
    host.shift_clock(0)


def check_token_expires(world: World) -> None:
    cluster = world.cluster
    place = f"--data {cluster.root / 'stranger'} --host stranger --role osd --osds 1 --osd-size 1G"
    tokens = [cluster.run(f"auth join-token {lifetime}").strip() for lifetime in ("1s", "1h")]
    brief, lasting = (f"join --mon {cluster.site.address} --token {token} {place} --dry-run" for token in tokens)
    cluster.run(lasting)
    until("a token for 1 s is refused", lambda: "token" in cluster.refusal(brief), world.deadline(10))


def wrong_clock(world: World) -> None:
    """Nothing is deleted or unlocked early, and no credential lives longer. Health names the host."""
    cluster = world.cluster
    # This host has a monitor, an OSD and a gateway. Stopping the tie-breaker's monitor makes such a host the leader.
    if cluster.leader() is cluster.site:
        with cluster.stopped("mon", [cluster.site]):
            until("another monitor leads", lambda: cluster.json("quorum_status --timeout 5"))
        until("all monitors vote", lambda: "MON_DOWN" not in world.health.checks())
    host = cluster.leader()
    in_parallel("store things that expire", lambda service: service.create_deadlines(), world.services)
    cluster.run(f"osd blocklist add {FENCED} 86400")
    for seconds, direction in (YEAR, "ahead"), (-YEAR, "behind"):
        world.say(f"the clock of {host} is a year {direction}")
        with shifted_clock(host, seconds):
            world.health.wait_for("MON_CLOCK_SKEW", host.address, direction)
            if world.is_long:
                # Every daemon has then read the cluster time again.
                world.health.wait_for("HOST_CLOCK_SKEW", host.name, direction)
                world.wait(20)
            in_parallel("keep the deadlines", lambda service: service.check_deadlines(host), world.services)
            expect(FENCED in cluster.run("osd blocklist ls"), "a blocklist entry for a day has expired")
            check_token_expires(world)
            world.expect_progress()
    check_token_expires(world)
    cluster.run(f"osd blocklist rm {FENCED}")
