"""Disks of a server that fail, hang, have bad sectors or are filled, and a lost host under the erasure code 2+1."""

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

from ..checks import expect, in_parallel, until
from ..client import Cause
from ..disk_server import SECTOR_BYTES
from ..hosts import system
from ..sectors import FailingDisk, is_readable, last_page
from ..workload import Workload
from ..world import World
from .damage import find_slot, repair
from .identity import server_off, single_server, wait_for_assurance

# Less than a store leaves to its file system, so the OSD is full.
LEFT_BYTES = 400 << 20


def expect_service(world: World) -> None:
    world.expect_progress()
    with world.paused():
        in_parallel("verify the data", Workload.verify, world.workloads)
    world.expect_progress()


def failed_directory(world: World) -> None:
    """All services continue without a command, and health names the disk's daemons."""
    server = single_server(world)
    # The second directory has a monitor too.
    for directory in server.directories[: 2 if world.is_long else 1]:
        wait_for_assurance(world, "disk", "keeps_serving")
        with server.hanging(directory):
            world.say(f"{directory} hangs")
            world.health.wait_for("OSD_DOWN")
            expect_service(world)
        world.check_aftermath()

        wait_for_assurance(world, "disk", "keeps_serving")
        server.unplug(directory)
        world.say(f"{directory} has failed")
        world.health.wait_for("OSD_DOWN")
        world.health.wait_for("MON_DOWN")
        expect_service(world)
        with server_off(world):
            server.replace_disk(directory)
            server.power_on("--accept-loss")
        world.check_aftermath()


def filled_disk(world: World) -> None:
    """Health warns, and deletion works. Writes continue, because the other disks have room for all copies."""
    server = single_server(world)
    with server_off(world):
        # The erasure code 2+2 needs a fifth disk to do without one.
        server.add_disk()
        server.power_on()
    server.wait_until_clean()
    spares = world.create_spares(is_erasure=False)
    filler = world.random.choice(server.directories).with_name("filler")
    with world.tolerating(Cause.FULL, world.workloads):
        system("fallocate", "--length", shutil.disk_usage(filler.parent).free - LEFT_BYTES, filler)
        world.say(f"another program has filled {filler.parent}")
        until("health warns", lambda: {"OSD_FULL", "OSD_CAPACITY_LOST"} & set(world.health.checks()))
        in_parallel("delete", Workload.destroy, spares)
        world.health.wait_for("OSD_CAPACITY_LOST")
        server.wait_until_clean()
    expect_service(world)
    filler.unlink()


@contextlib.contextmanager
def on_failing_disk(world: World, directory: Path) -> Iterator[FailingDisk]:
    """Moves a directory of the server to a disk that can get bad sectors, and afterwards to a new ordinary disk."""
    server, saved = single_server(world), world.cluster.root / "images" / "saved"
    with server_off(world):
        system("cp", "--archive", "--sparse=always", directory, saved)
        system("umount", "--lazy", directory.parent)
        disk = FailingDisk(saved.with_name("failing"), directory.parent)
        system("mv", saved, directory)
        server.power_on()
    yield disk
    with server_off(world):
        disk.heal()
        system("cp", "--archive", "--sparse=always", directory, saved)
        server.replace_disk(directory)
        system("mv", saved, directory)
        server.power_on()


def wait_for_parity(world: World, store: Path, osd: str) -> None:
    """The workloads must be paused."""
    world.cluster.run(f"daemon {osd} flush journal", world.cluster.site)

    def is_covered(path: Path) -> bool:
        parity = path.with_name(f"{path.name}.parity")
        return parity.exists() and parity.stat().st_mtime >= path.stat().st_mtime

    until("the database has parity", lambda: all(map(is_covered, covered_files(store))))


def covered_files(store: Path) -> list[Path]:
    return [path for path in (*store.glob("db/*.sst"), *store.glob("db/MANIFEST-*")) if path.suffix != ".parity"]


def bad_sectors(world: World) -> None:
    """What parity or another copy covers is healed, and nothing reads as zeros or as absent."""
    server = single_server(world)
    directory = server.directories[1]
    (osd,) = [path.name for path in server.directories[0].glob("osd.*") if directory in path.resolve().parents]
    store, monitor = (server.directories[0] / osd).resolve(), next(directory.glob("mon.*"))
    with on_failing_disk(world, directory) as disk:
        server.wait_until_clean()
        with world.paused():
            wait_for_parity(world, store, osd)
            pages = [(store / "block", at // SECTOR_BYTES) for at in find_slot(store / "block", world.workloads)]
            pages = world.random.sample(pages, min(len(pages), 40))
            pages += [(table, world.random.randint(0, last_page(table))) for table in store.glob("db/*.sst")]
            world.say(f"the running {osd} gets {len(pages)} bad sectors in its data and its tables")
            expect(not is_readable(disk.damage(pages)[0]), "the damage has no effect")
            in_parallel("read damaged data", Workload.verify, world.workloads)
            repair(world)
            server.run(f"daemon {osd} flush journal", server.site)
        world.expect_progress()

        with world.paused():
            wait_for_parity(world, store, osd)
        with server_off(world):
            server.run(f"store fsck {store} --repair")
            files = [path for path in directory.rglob("*") if path.is_file() and path.stat().st_size]
            is_copy = lambda path: path.suffix == ".parity" or directory / "backups" in path.parents
            lacks_parity = lambda path: path in covered_files(store) and not Path(f"{path}.parity").exists()
            files = [path for path in files if not (is_copy(path) or lacks_parity(path) or path.name == "block")]
            world.say(f"the last sectors of {len(disk.damage((path, last_page(path)) for path in files))} files are bad")
            server.power_on()
        # The monitor's store has no parity. Its error says to move it aside, and the other monitors then fill a new one.
        world.health.wait_for("MON_DOWN", monitor.name)
        monitor.rename(monitor.with_name(f"damaged-{monitor.name}"))
        expect_service(world)
        until("the monitor has returned", lambda: "MON_DOWN" not in world.health.checks())
        shutil.rmtree(monitor.with_name(f"damaged-{monitor.name}"))

        with server_off(world):
            table = max(store.glob("db/*.sst"), key=lambda path: path.stat().st_size)
            world.say(f"{table} loses more sectors than its parity covers")
            disk.damage((table, page) for page in range(last_page(table) // 8, last_page(table) * 7 // 8))
            Path(f"{table}.parity").unlink(missing_ok=True)
            expect("--accept-loss" in server.refusal(f"store fsck {store} --repair"), "no remedy is named")
            expect("gave up" in server.attempt(f"store fsck {store} --repair --accept-loss").stdout, "no loss is named")
            server.power_on()
        server.wait_until_clean()
        with world.paused():
            repair(world)
        for kept in store.glob("db.salvage-*"):
            shutil.rmtree(kept)
    # If a compaction meets a bad sector first, the OSD repairs the table and restarts. Any other crash fails the row.
    for crash_id in (crash["crash_id"] for crash in server.json("crash ls") if crash["entity_name"] == osd):
        if "the file is repaired" in server.run(f"crash info {crash_id}"):
            world.say(f"{osd} has restarted after the repair of a table")
            server.run(f"crash archive {crash_id}")


def coded_host(world: World) -> None:
    """All services continue. The uploads of the outage move to the erasure-coded pool afterwards."""
    cluster, coded = world.cluster, ".s3.data.k2m1"

    def is_empty(pool: str) -> bool:
        cluster.run("s3 gc")
        return not cluster.json(f"object -p {pool} ls --all")

    # ika chooses 2+1 for three hosts.
    cluster.run("osd out 3")
    until("the S3 data is erasure-coded", lambda: cluster.run("protection set host --erasure"))
    cluster.run("osd in 3")
    cluster.wait_until_clean()
    until("the replicas are gone", lambda: is_empty(".s3.data"))
    wait_for_assurance(world, "host", "keeps_serving")
    # This host has no gateway.
    with cluster.powered_off([cluster.hosts["west2"]]):
        world.health.wait_for("PG_AVAILABILITY", coded)
        expect_service(world)
        until("uploads are stored as replicas", lambda: cluster.json("object -p .s3.data ls --all"))
    until("the host has returned", lambda: len(cluster.up_osds()) == len(cluster.osd_hosts))
    until("the uploads have moved", lambda: is_empty(".s3.data"))
    until("the S3 data is replicated", lambda: cluster.run("protection set auto"))
    until("the shards are gone", lambda: is_empty(coded))
    expect(cluster.json("job show s3-move-STANDARD")["state"] == "done", "the job has not ended")
