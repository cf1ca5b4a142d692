"""Databases that rot, OSDs that return after a long time, and PGs that are given up."""

import contextlib
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from ..checks import expect, in_parallel, until
from ..client import Failure
from ..model import SLOTS
from ..services import Server
from ..workload import Workload
from ..world import World
from .damage import repair

MAPS = 2000
# One connection, because a process for each command would take most of the row's time.
PUBLISH_MAPS = f"""
import json, rados
with rados.Rados(conffile="") as cluster:
    for prefix in ["osd set", "osd unset"] * {MAPS // 2}:
        status, _, message = cluster.mon_command(json.dumps(dict(prefix=prefix, key="noscrub")), b"")
        assert status == 0, message
"""


def rot_largest(directory: Path, pattern: str) -> tuple[Path, bytes]:
    """Flips a bit in the middle of the largest such file. Returns the file and its original content."""
    path = max(directory.glob(pattern), key=lambda path: path.stat().st_size)
    content = path.read_bytes()
    with path.open("r+b") as file:
        file.seek(len(content) // 2)
        file.write(bytes([content[len(content) // 2] ^ 1]))
    return path, content


def rotten_database(world: World) -> None:
    """Health names the daemon, clients continue, and the remedy in the daemon's error heals it from its peers."""
    cluster = world.cluster
    host = world.random.choice(cluster.osd_hosts)
    osd = cluster.daemon(host, "osd")
    store = cluster.directory(host) / osd
    with cluster.stopped("osd", [host]):
        world.say(f"a table of {osd} rots within its parity")
        table, content = rot_largest(store, "db/*.sst")
        cluster.run(f"store fsck {store} --repair", host)
        expect(not table.exists() or table.read_bytes() == content, f"{table} is not restored")
        world.say(f"a table of {osd} rots beyond its parity")
        for parity in store.glob("db/*.parity"):
            parity.unlink()
        rot_largest(store, "db/*.sst")
        world.health.wait_for("OSD_DOWN", osd)
        expect("--accept-loss" in cluster.refusal(f"store fsck {store} --repair", host), "no remedy is named")
        salvage = cluster.attempt(f"store fsck {store} --repair --accept-loss", host)
        expect("gave up" in salvage.stdout, f"the losses are not named: {salvage}")
        world.expect_progress()
    cluster.wait_until_clean()
    with world.paused():
        repair(world)

    host = next(host for host in cluster.with_role("mon") if host in cluster.osd_hosts)
    name = cluster.daemon(host, "mon")
    monitor = cluster.directory(host) / name
    cluster.run(f"down --data {cluster.directory(host)} --only {name}", host)
    world.say(f"the store of {name} rots")
    rot_largest(monitor, "store/[0-9]*")
    message = cluster.refusal(f"join --data {cluster.directory(host)}", host)
    expect(f"Move {monitor} aside" in message, f"no remedy is named in: {message}")
    world.health.wait_for("MON_DOWN", name)
    world.expect_progress()
    shutil.rmtree(monitor)
    cluster.join(host)


def returning_osds(world: World) -> None:
    """Every PG serves all its data, after all OSDs were down and out for thousands of maps."""
    cluster = world.cluster
    osds = " ".join(map(str, cluster.osds()))
    with world.paused():
        with cluster.stopped("osd", cluster.osd_hosts):
            cluster.run(f"osd out {osds}")
            before = cluster.json("osd dump")["epoch"]
            subprocess.run([sys.executable, "-c", PUBLISH_MAPS], env=world.services[0].environment, check=True)
            expect(cluster.json("osd dump")["epoch"] >= before + MAPS, "the commands have made too few maps")
            world.say(f"the OSDs return after {MAPS} maps")
        cluster.run(f"osd in {osds}")
        cluster.wait_until_clean()


def unreadable_slots(workload: Workload) -> list[int]:
    """All other slots must have the right data."""
    failed = []
    with contextlib.closing(workload.service.connect(workload.volume, Server.OTHER)) as reader:
        for slot in SLOTS:
            try:
                workload.model.check(slot, None, reader.call("read", slot, None))
            except Failure:
                failed.append(slot)
    return failed


def confirm(world: World, line: str) -> None:
    """The monitors refuse until the reports show that the OSDs are down."""
    until(f"`ika {line}` succeeds", lambda: world.cluster.run(f"{line} --yes-i-really-mean-it") or True)


def recreated_pg(world: World) -> None:
    """Every service names what it has lost, serves the rest, and returns no zeros for lost data.

    The erasure-coded pools of the services lose all PGs. They hold data and no metadata. Their workloads end, so no
    other row can follow. A program that uses objects directly gets `ENOENT`, and is left out.
    """
    cluster = world.cluster
    spares = [spare for spare in world.create_spares(is_erasure=True) if spare.service.name != "objects"]
    ended = world.of_kind(is_erasure=True)
    in_parallel("finish the requests in flight", Workload.pause, ended)
    in_parallel("close the volumes", Workload.disconnect, ended + spares)
    world.workloads[:] = world.of_kind(is_erasure=False)
    pgs = [
        pg["pgid"] for spare in spares for pg in cluster.json(f"pg ls-by-pool {spare.service.pool(True)}")["pg_stats"]
    ]
    with world.paused(), cluster.stopped("osd", cluster.osd_hosts):
        for osd in cluster.osds():
            confirm(world, f"osd lost {osd}")
        for pg in pgs:
            confirm(world, f"osd force-create-pg {pg}")
        world.say(f"{len(pgs)} PGs are recreated")
    world.health.wait_for("PG_DATA_LOST", *pgs)
    cluster.wait_until_clean()
    world.expect_progress()
    # Any pool of images may have had a directory of its own.
    for remedy in re.findall(r"run `ika (image pool repair [^`]+)`", cluster.attempt("affected --format json").stdout):
        cluster.run(remedy)
    report = json.loads(cluster.run("affected --format json"))
    named = json.dumps([report[kind] for kind in ("keys", "images", "files")])
    for spare, failed in zip(spares, in_parallel("read the volumes", unreadable_slots, spares)):
        expect(failed and spare.volume.name in named, f"{spare}: the slots {failed} fail, and the report is {report}")
    for workload in world.workloads:
        expect(not workload.service.is_affected(workload.volume, report), f"{workload}: intact, but in {report}")
    in_parallel("remove a volume with lost data", Workload.destroy, spares)
    cluster.run("affected --forget-lost --yes-i-really-mean-it")
