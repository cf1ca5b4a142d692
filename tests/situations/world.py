"""The cluster with its services and workloads, and the checks that all rows share."""

import contextlib
import random
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .checks import PATIENCE, expect, in_parallel, until
from .client import Cause
from .cluster import Cluster
from .health import Health
from .services import Server, Service, Volume
from .services.fuse import Fuse
from .services.librbd import Librbd
from .services.nbd import Nbd
from .services.nfs import Nfs
from .services.objects import Objects
from .services.s3 import S3
from .workload import Workload

# Headers, indexes and journals of a volume that lie in its data pool, for each replica.
METADATA_BYTES = 128 << 10
POOL_KINDS = "replicated", "erasure"


@dataclass(frozen=True)
class Options:
    program: Path
    libraries: Path
    nfs_packages: Path | None
    is_long: bool
    seed: int
    pools: tuple[str, ...]


class World:
    def __init__(self, options: Options, cluster: Cluster) -> None:
        self.options, self.is_long = options, options.is_long
        self.random = random.Random(options.seed)
        self.cluster = cluster
        self.health = Health(self.cluster)
        self.services: list[Service] = []
        self.workloads: list[Workload] = []
        self._began = time.monotonic()
        self._spares = 0

    def say(self, message: str) -> None:
        """Prints the time of the daemons' logs, the name of the cluster, and the seconds since the start."""
        clock, seconds = time.strftime("%T", time.gmtime()), time.monotonic() - self._began
        print(f"{clock} [{self.cluster.root.name}] {seconds:6.1f} s  {message}", flush=True)

    def deadline(self, seconds: float) -> float:
        """The time that a rule allows. The short form shares its machine with other tests, and allows more."""
        return seconds if self.is_long else 3 * seconds

    def start(self) -> None:
        cluster, options = self.cluster, self.options
        cluster.start(mds_session_timeout=20 if self.is_long else 10)
        self.say("the cluster runs")
        environment = cluster.json(f"compat env --lib-dir {options.libraries}")
        self.services = [kind(cluster, environment) for kind in (Objects, S3, Nbd, Librbd, Fuse)]
        if options.nfs_packages:
            self.services.append(Nfs(cluster, environment, options.nfs_packages, options.libraries))

        def start_service(service: Service) -> None:
            service.prepare()
            in_parallel(f"start {service}", service.start_server, Server)

        in_parallel("start the services", start_service, self.services)
        self.say("the services run")
        for service in self.services:
            for kind in options.pools:
                self.workloads.append(Workload(service, Volume(f"{service}-{kind}", kind == "erasure"), options.seed))
        in_parallel("create the volumes", Workload.create, self.workloads)
        in_parallel("create snapshots and clones", Workload.add_history, self.workloads)
        self.say("the volumes exist")
        for workload in self.workloads:
            workload.start()
        self.health.watch(self.workloads, grace=self.deadline(30))
        self.health.wait_until_ok()
        self.say("the workloads run")

    def of_kind(self, is_erasure: bool) -> list[Workload]:
        return [workload for workload in self.workloads if workload.volume.is_erasure == is_erasure]

    def create_spares(self, is_erasure: bool) -> list[Workload]:
        """One further volume of each service, with data and without a running workload. The caller destroys them."""
        self._spares += 1
        # A snapshot of a whole pool would keep the spare's data after its removal.
        sharers = [workload for workload in self.workloads if workload.service.has_pool_snapshots]
        with self.paused(sharers):
            for workload in sharers:
                workload.takes_snapshots = False
        volumes = {service: Volume(f"{service}-spare{self._spares}", is_erasure) for service in self.services}
        spares = [Workload(service, volume, self.options.seed) for service, volume in volumes.items()]
        in_parallel("create spare volumes", Workload.create, spares)
        return spares

    def check_workloads(self) -> None:
        for workload in self.workloads:
            if workload.violations:
                raise workload.violations[0]

    def wait(self, seconds: float) -> None:
        """Stays in a situation for a time that its rule names."""
        time.sleep(max(0.0, seconds))
        self.check_workloads()

    def expect_progress(self, workloads: list[Workload] | None = None, seconds: float = PATIENCE) -> None:
        """Each workload begins a write, and gets it acknowledged."""
        since = time.monotonic()

        def has_progressed() -> bool:
            waiting = [str(each) for each in workloads or self.workloads if each.write_began < since]
            if any(workload.violations for workload in self.workloads):
                return True
            expect(not waiting, f"{', '.join(waiting)} cannot write")
            return True

        until("the clients continue", has_progressed, seconds, interval=0.1)
        self.check_workloads()

    def expect_settled_map(self, seconds: float) -> None:
        before = self.cluster.boots()
        self.wait(seconds)
        after = self.cluster.boots()
        expect(after == before, f"OSDs still go up or down: their epochs {before} have become {after}")

    def expect_no_writes(self, workloads: list[Workload], seconds: float) -> None:
        """No write that begins from now on is acknowledged within the time."""
        since = time.monotonic()
        self.wait(seconds)
        writers = [str(workload) for workload in workloads if workload.write_began > since]
        expect(not writers, f"{', '.join(writers)}: a write was acknowledged that the cluster must not accept")

    @contextlib.contextmanager
    def paused(self, workloads: list[Workload] | None = None) -> Iterator[None]:
        workloads = workloads or self.workloads
        in_parallel("finish the requests in flight", Workload.pause, workloads)
        self.check_workloads()
        yield
        for workload in workloads:
            workload.resume()

    @contextlib.contextmanager
    def keeping_size(self, workloads: list[Workload]) -> Iterator[None]:
        """The workloads overwrite a few slots that they have written before, and take no snapshots."""
        with self.paused(workloads):
            in_parallel("write", lambda workload: workload.keep_size(True), workloads)
        yield
        with self.paused(workloads):
            for workload in workloads:
                workload.keep_size(False)

    @contextlib.contextmanager
    def tolerating(self, cause: Cause, workloads: list[Workload]) -> Iterator[None]:
        """Allows errors until the workloads have recovered from the situation in the block."""
        # A workload that tolerates the cause already must still do so in the later rows.
        strict = [workload for workload in workloads if cause not in workload.tolerated]
        for workload in strict:
            workload.tolerated.add(cause)
        yield
        self.expect_progress(workloads)
        if cause is Cause.FULL:
            # An MDS refuses creations for 2 s after the last write that the OSDs have refused.
            self.wait(3)
        with self.paused(workloads):
            for workload in strict:
                workload.tolerated.remove(cause)

    def check_aftermath(self) -> None:
        """What must hold after every situation."""
        for workload in self.workloads:
            workload.takes_snapshots = True
        self.expect_progress()
        self.health.wait_until_ok()
        self.say("health is HEALTH_OK")
        with self.paused():
            in_parallel("keep locks and watches", lambda each: each.connection.call("check_held"), self.workloads)
            in_parallel("verify the data", Workload.verify, self.workloads)
            until("the pools take no more space than their data", self._check_space, interval=1.5)

    def _check_space(self) -> bool:
        for service in self.services:
            service.collect_garbage()
        pools = {pool["name"]: pool["stats"]["bytes_used"] for pool in self.cluster.json("df")["pools"]}
        for workload in self.workloads:
            used, needed = pools[workload.service.pool(workload.volume.is_erasure)], workload.stored_bytes()
            expect(used <= 1.1 * needed + 3 * METADATA_BYTES, f"{workload} takes {used} bytes and needs {needed}")
        return True
