"""Daemons that die, freeze or stay away."""

import contextlib
import json
import re
import time
import urllib.request
from collections.abc import Iterator

from ..checks import PATIENCE, expect, in_parallel, until
from ..client import Cause, Failure
from ..cluster import Cluster
from ..hosts import Host, frozen, kill
from ..services import Server
from ..world import World


def one_of_each_role(world: World) -> list[int]:
    """The leading monitor, and one OSD, manager and metadata server."""
    cluster = world.cluster
    hosts = {"mon": cluster.leader(), "osd": world.random.choice(cluster.osd_hosts)}
    hosts["mgr"] = cluster.hosts[cluster.json("mgr stat")["active_name"]]
    active = next(server["name"] for server in cluster.json("fs status fuse")["mdsmap"] if server["state"] == "active")
    hosts["mds"] = cluster.hosts[active]
    world.say(", ".join(f"the {role} of {host}" for role, host in hosts.items()))
    return [cluster.pid(host, role) for role, host in hosts.items()]


def crash(world: World) -> None:
    """Nothing acknowledged is lost, and clients continue."""
    cluster = world.cluster
    world.say("freezing daemons")
    with frozen(one_of_each_role(world)):
        world.expect_progress()
        world.health.wait_for("OSD_DOWN")
    world.health.wait_until_ok()

    world.say("killing daemons")
    kill(one_of_each_role(world))
    world.expect_progress()

    world.say("killing the servers of the services")
    served = [workload for workload in world.workloads if workload.service.server_processes(Server.MAIN)]
    with world.tolerating(Cause.OTHER, served):
        in_parallel("restart a server", lambda service: service.crash_server(Server.MAIN), world.services)
        # A file that was open in the dead mount fails at its next use, which may be much later.
        mounted = [workload for workload in served if workload.service.name == "fuse"]
        with world.paused(mounted):
            for workload in mounted:
                with contextlib.suppress(Failure):
                    workload.disconnect()

    if world.is_long:
        world.say("stopping all gateways")
        with cluster.stopped("s3", cluster.with_role("s3")):
            world.health.wait_for("S3_GATEWAY_DOWN")
        world.health.wait_until_ok()
        world.say("killing every process of every host")
        with cluster.powered_off(list(cluster.hosts.values())):
            world.wait(5)


@contextlib.contextmanager
def erasure_pools_need_all_shards(world: World) -> Iterator[None]:
    pools = [service.pool(True) for service in world.services]
    for pool in pools:
        world.cluster.run(f"osd pool set {pool} min_size 4")
    yield
    for pool in pools:
        world.cluster.run(f"osd pool set {pool} min_size 3")


def inactive(world: World) -> None:
    """No healthy client loses a lock, lease, watch or write. Work that does not need those PGs continues."""
    cluster = world.cluster
    # The longest time-out is 30 s. The short form outlasts those of watches and of its MDS sessions, which are 10 s.
    seconds = 70 if world.is_long else 12
    first, *others = world.random.sample(cluster.osd_hosts, len(cluster.osd_hosts))
    fenced = cluster.json("osd blocklist ls")
    with erasure_pools_need_all_shards(world), cluster.stopped("osd", [first]):
        world.say("the PGs of the erasure-coded pools are inactive")
        world.health.wait_for("PG_AVAILABILITY")
        world.expect_no_writes(world.of_kind(is_erasure=True), seconds if world.is_long else 2)
        world.expect_progress(world.of_kind(is_erasure=False))
        with cluster.stopped("osd", others):
            world.say("all PGs are inactive")
            world.expect_no_writes(world.workloads, seconds)
            world.health.wait_for("OSD_DOWN")
    world.expect_progress()
    newly_fenced = [entry for entry in cluster.json("osd blocklist ls") if entry not in fenced]
    # An overloaded machine can make an MDS miss its beacons. A fenced client fails the short form through its errors.
    expect(not (newly_fenced and world.is_long), f"healthy clients or daemons were blocklisted: {newly_fenced}")


class Dashboard:
    """The active manager's web server, as a browser and Prometheus see it."""

    def __init__(self, cluster: Cluster) -> None:
        self._url = cluster.run("dashboard url").strip()
        self._browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor)
        password = (cluster.directory(cluster.site) / "dashboard-password").read_text().strip()
        headers = {"Content-Type": "application/json", "X-Requested-With": "situations"}
        login = json.dumps({"user": "admin", "password": password}).encode()
        self._browser.open(urllib.request.Request(f"{self._url}api/login", login, headers), timeout=PATIENCE).close()
        # What an open page receives.
        self.events = self._browser.open(f"{self._url}api/events", timeout=PATIENCE)

    def metric(self, name: str) -> list[float]:
        with self._browser.open(f"{self._url}metrics", timeout=PATIENCE) as reply:
            return [float(value) for value in re.findall(rf"^{name} (\S+)$", reply.read().decode(), re.M)]


def two_monitor_hosts(world: World) -> list[Host]:
    return world.random.sample(world.cluster.with_role("mon"), 2)


def quorum(world: World) -> None:
    """Metrics, dashboard and alerts say so within 30 s. Commands end with that cause."""
    cluster = world.cluster
    dashboard = Dashboard(cluster)
    metric = dashboard.metric
    # The alert IkaQuorumLost is this metric.
    expect(metric("ika_mgr_reaches_quorum") == [1], "the metrics show no quorum before it is lost")
    with cluster.stopped("mon", two_monitor_hosts(world)):
        end = time.monotonic() + world.deadline(30)
        message = cluster.refusal("status --timeout 10")
        expect("quorum" in message, f"a command does not name the cause: {message}")
        signs = {
            "the alert's metric": lambda: metric("ika_mgr_reaches_quorum") == [0],
            "the health metric": lambda: metric("ceph_health_status") == [2],
        }
        for name, shows in signs.items():
            until(f"{name} shows the lost quorum", shows, end - time.monotonic())
        shows_loss = lambda events: any(b"MON_NO_QUORUM" in line for line in events)
        (shown,) = in_parallel("see the loss in the dashboard", shows_loss, [dashboard.events], end - time.monotonic())
        expect(shown, "the dashboard's updates have ended")
        dashboard.events.close()
        world.say("the loss is reported")
        if world.is_long:
            message = cluster.refusal("df")
            expect("quorum" in message, f"a command without --timeout does not name the cause: {message}")
            world.wait(10)
    until("the metrics show the quorum", lambda: metric("ika_mgr_reaches_quorum") == [1])
