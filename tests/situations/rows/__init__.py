"""The rows. Each enters a situation, checks its rule and leaves it. The runner then checks the aftermath."""

from collections.abc import Callable

from ..world import World
from . import checker, clients, clock, combined, daemons, damage, disaster, guards, network, space

# Several clusters take these in turn.
ROWS: dict[str, Callable[[World], None]] = {
    "checker": checker.checker,
    "crash": daemons.crash,
    "full": space.full,
    "inactive": daemons.inactive,
    "quorum": daemons.quorum,
    "partition": network.partition,
    "clock": clock.wrong_clock,
    "client": clients.client,
    "damage": damage.damage,
    "guards": guards.guards,
    "system-disk": space.system_disk,
    "lost": disaster.lost,
    "combined": combined.combined,
    # Last, because its short form leaves a further OSD in the cluster.
    "move": space.move,
}
LONG_ONLY = {"combined"}
