"""The whole cluster is lost after a backup under load."""

import contextlib
import os
from collections.abc import Callable
from pathlib import Path

from ..checks import PATIENCE, expect, in_parallel, until
from ..hosts import Host, kill, system
from ..model import LONE_SLOTS, SLOT_BYTES, SLOTS, locate
from ..services.files import FileService
from ..services.images import ImageService, position
from ..services.objects import Objects
from ..services.s3 import S3, S3Client
from ..workload import Workload
from ..world import World

REPOSITORY_SECONDS = 4 * PATIENCE


def read_slot(path: Path, offset: int) -> bytes:
    with path.open("rb") as file:
        return os.pread(file.fileno(), SLOT_BYTES, offset)


def open_restored(world: World, host: Host, workload: Workload) -> Callable[[int], bytes]:
    """Returns a function that reads a slot of the workload's volume from the server on `host`."""
    cluster, service, name = world.cluster, workload.service, workload.volume.name
    path = cluster.root / f"restored-{name}"
    if isinstance(service, S3):
        client = S3Client(service.gateway(host), name, "STANDARD")
        return lambda slot: client.read(slot, None)
    if isinstance(service, ImageService):
        cluster.run(f"image export {service.pool(False)}/{name} {path}", host)
        return lambda slot: read_slot(path, position(slot))
    if isinstance(service, Objects):
        objects = f"object -p {service.pool(workload.volume.is_erasure)}"
        existing = cluster.run(f"{objects} ls", host).split()

        def read_object(slot: int) -> bytes:
            extent, offset = locate(slot)
            if slot in LONE_SLOTS and f"{name}.{extent}" not in existing:
                return bytes(SLOT_BYTES)
            cluster.run(f"{objects} get {name}.{extent} {path}", host)
            return read_slot(path, offset)

        return read_object
    assert isinstance(service, FileService)

    def read_file(slot: int) -> bytes:
        extent, offset = locate(slot)
        file = cluster.root / f"restored-{service}/volumes/{name}/file{extent}"
        return bytes(SLOT_BYTES) if slot in LONE_SLOTS and not file.exists() else read_slot(file, offset)

    return read_file


def lost(world: World) -> None:
    """A new server gets only the repository and its passphrase. The cluster stays, for the rows that follow."""
    cluster = world.cluster
    repository, passphrase = cluster.root / "repository", cluster.root / "passphrase"
    passphrase.write_text("correct horse\n")
    workloads = list(world.workloads)
    file_systems = [service for service in world.services if isinstance(service, FileService)]
    cluster.run(f"remote add safe {repository} --passphrase-file {passphrase}")
    key = cluster.run("auth get-or-create-key client.application mon 'allow r'")
    with world.paused():
        for workload in workloads:
            workload.model.begin_history()
    cluster.run("backup schedule nightly safe all")

    def has_backup() -> bool:
        job = cluster.json("job show nightly")
        expect(job["successes"], f"the job is {job['state']}: {job['last_result']}")
        return bool(cluster.json("status").get("backup", {}).get("is_whole"))

    until("status shows a backup of every source", has_backup, REPOSITORY_SECONDS, interval=2)
    with world.paused():
        histories = {workload: workload.model.end_history() for workload in workloads}
        host = cluster.network.add_host("fresh")
        options = f"--listen {host.address} --restore {repository} --passphrase-file {passphrase}"
        server = cluster.spawn("fresh", cluster.words(f"server {cluster.directory(host)} {options}", host))

        def wait_until_ready(_: Host) -> None:
            assert server.stdout
            expect(any(b"is ready" in line for line in server.stdout), "the new server has ended; see fresh.log")

        in_parallel("restore everything", wait_until_ready, [host], REPOSITORY_SECONDS)
        detail = cluster.json("health detail", host)["checks"]["RESTORE_PENDING"]["detail"]
        expect(len(detail) == 1, f"the restore has problems: {detail}")
        expect(cluster.run("auth get-key client.application", host) == key, "a client's key has changed")
        expect(cluster.json("job show nightly", host)["state"] == "paused", "the restored schedule is not paused")
        setting = "config get osd osd_max_backfills"
        expect(cluster.run(setting, host) == cluster.run(setting), "an option has another value")
        with contextlib.ExitStack() as mounts:
            for service in file_systems:
                point = cluster.root / f"restored-{service}"
                point.mkdir()
                cluster.run(f"mount {service} {point}", host)
                mounts.callback(system, "umount", "--lazy", point)
            for workload in workloads:
                read = open_restored(world, host, workload)
                for slot in SLOTS:
                    histories[workload].check(slot, None, read(slot))
        kill(host.processes())

    # The backup's snapshots would hold on to overwritten data.
    cluster.run("job cancel nightly")
    for workload in workloads:
        remove_backup_snapshots(world, workload)


def remove_backup_snapshots(world: World, workload: Workload) -> None:
    cluster, service, name = world.cluster, workload.service, workload.volume.name
    if isinstance(service, ImageService):
        images = [f"{service.pool(False)}/{name}{suffix}" for suffix in ("", "-parent")]
        commands = [(f"image snap ls {image}", f"image snap rm {image}@") for image in images]
    elif isinstance(service, FileService):
        commands = [(f"fs subvolume snapshot ls {service} {name}", f"fs subvolume snapshot rm {service} {name} ")]
    else:
        return
    for listing, removal in commands:
        for snapshot in cluster.json(listing):
            if snapshot["name"].startswith("ika-backup-"):
                cluster.run(removal + snapshot["name"])
