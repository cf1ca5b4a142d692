"""The rows. Each enters a situation, checks its rule and leaves it. The runner then checks the aftermath."""

from collections.abc import Callable

from ..world import World
from . import (
    checker,
    clients,
    clock,
    combined,
    daemons,
    damage,
    disaster,
    disks,
    domains,
    gray,
    guards,
    identity,
    links,
    lost_writes,
    network,
    outage,
    revert,
    space,
)
from .ageing import recreated_pg, returning_osds, rotten_database
from .crowd import crowd

# These run on a server with several directories, and all others on a cluster of hosts.
SERVER_ROWS: dict[str, Callable[[World], None]] = {
    "crowd": crowd,
    "clone-directory": identity.clone_directory,
    "assured-directory": identity.assured_directory,
    "older-monitor": identity.older_monitor,
    "older-directory": identity.older_directory,
    "reverted-server": revert.reverted_server,
    "failed-directory": disks.failed_directory,
    "bad-sectors": disks.bad_sectors,
    "filled-disk": disks.filled_disk,
}
# Each of these has a cluster of its own shape.
SHAPE_ROWS: dict[str, Callable[[World], None]] = {"two-hosts": domains.two_hosts, "rack": domains.rack}
# These also run on one kind of pool alone.
GRAY_ROWS: dict[str, Callable[[World], None]] = {
    "slow-leader": gray.slow_leader,
    "link": gray.link,
    "slow-disk": gray.slow_disk,
    "stalling-disk": gray.stalling_disk,
    "hung-disk": gray.hung_disk,
    "overload": gray.overload,
}
LONG_ONLY: dict[str, Callable[[World], None]] = {
    "frozen-server": clients.frozen_server,
    "cut-host": outage.cut_host,
    "full-links": links.full_links,
    "near-reads": links.near_reads,
    "changed-address": links.changed_address,
    "clone-host": identity.clone_host,
    "assured-host": identity.assured_host,
    "older-host": identity.older_host,
    "rotten-database": rotten_database,
    "rotten-journal": lost_writes.rotten_journal,
    "lost-flushes": lost_writes.lost_flushes,
    "returning-osds": returning_osds,
    "recreated-pg": recreated_pg,
    **GRAY_ROWS,
    "combined": combined.combined,
    "coded-host": disks.coded_host,
    **SERVER_ROWS,
    **SHAPE_ROWS,
}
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
    **LONG_ONLY,
    # Last, because its short form leaves a further OSD in the cluster.
    "move": space.move,
}
# This row ends half of the workloads, so it moves to the end.
ROWS["recreated-pg"] = ROWS.pop("recreated-pg")
# The long form of each group takes about 30 minutes, and is a test in tests/compat/tests/clients/situations.rs.
GROUPS = ("general", "gray", "identity", "shapes")


def group_of(name: str) -> str:
    if name in GRAY_ROWS:
        return "gray"
    if name in SHAPE_ROWS:
        return "shapes"
    is_identity = ROWS[name].__module__ in (identity.__name__, revert.__name__, disaster.__name__, disks.__name__)
    return "identity" if is_identity else "general"
