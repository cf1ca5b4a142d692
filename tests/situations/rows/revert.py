"""A whole server returns to a snapshot of its machine, and goes on working."""

import contextlib
import errno
import os
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from ..checks import expect, in_parallel, until
from ..client import Cause
from ..hosts import Host, kill, system
from ..services import Server
from ..workload import Workload
from ..world import World
from .identity import copies, put_back, single_server

NAME = "reverted"
MIB = 1 << 20
# A backup of a file skips whole objects of 4 MiB, except the last one.
SIZE = 12 * MIB
SOURCES = f"image:{NAME}/disk", f"volume:{NAME}"
MIRRORS = f"pool:{NAME}", f"fs:{NAME}"


@dataclass
class Site:
    """An image and a file with the same bytes. `host` is `None` for the server that returns."""

    world: World
    host: Host | None = None

    def run(self, line: str) -> str:
        return self.world.cluster.run(line, self.host)

    def prepare(self) -> None:
        self.run(f"osd pool create {NAME} 4 --autoscale_mode off")
        self.run(f"osd pool application enable {NAME} rbd")
        self.run(f"fs volume create {NAME}")

    @contextlib.contextmanager
    def mounted(self, name: str = "mount") -> Iterator[Path]:
        point = self.world.cluster.root / f"{NAME}-{name}"
        point.mkdir(exist_ok=True)
        self.run(f"mount {NAME} {point}")
        try:
            yield point
        finally:
            system("umount", point)

    def write(self, offset: int, data: bytes) -> None:
        diff = self.world.cluster.root / f"{NAME}.diff"
        diff.write_bytes(b"rbd diff v1\nw" + struct.pack("<QQ", offset, len(data)) + data + b"e")
        self.run(f"image import-diff --force {diff} {NAME}/disk")
        with self.mounted() as point:
            (point / "file").touch()
            with (point / "file").open("r+b") as file:
                file.seek(offset)
                file.write(data)

    def expect_content(self, content: bytes, what: str, image: str = "disk", file: str = "file") -> None:
        path = self.world.cluster.root / f"{NAME}.raw"
        path.unlink(missing_ok=True)
        self.run(f"image export {NAME}/{image} {path}")
        expect(path.read_bytes() == content, f"{what}: the image has other bytes")
        with self.mounted() as point:
            expect((point / file).read_bytes() == content, f"{what}: the file has other bytes")


def is_stale(file: int) -> bool:
    try:
        os.pread(file, 1, 0)
    except OSError as error:
        return error.errno == errno.ESTALE
    return False


def sync(world: World, state: str, count: int = 2) -> None:
    """Lets each mirror's job run once, and expects this state of all images and volumes."""
    cluster = world.cluster
    for job in (f"mirror-{resource.replace(':', '-')}" for resource in MIRRORS):
        is_idle = lambda job=job: cluster.json(f"job show {job}")["state"] != "running"
        until(f"{job} is idle", is_idle)
        began = cluster.json(f"job show {job}")
        until(f"{job} is due", lambda job=job: cluster.attempt(f"job run {job}").returncode == 0)
        counts = lambda shown: (shown["successes"], shown["failures"])
        until(f"{job} has run", lambda job=job, began=began: counts(cluster.json(f"job show {job}")) != counts(began))
    rows = cluster.json(f"mirror status {' '.join(MIRRORS)}")
    expect([row["state"] for row in rows] == [state] * count, f"the mirrors are not {state}: {rows}")


@contextlib.contextmanager
def undone(world: World) -> Iterator[None]:
    """The server returns to its state at the start of the block. The servers of the services are on its machine."""
    server = single_server(world)
    with world.tolerating(Cause.OTHER, world.workloads), world.paused():
        in_parallel("disconnect the clients", Workload.disconnect, world.workloads)
        with copies(world, server.site, server.directories) as copied:
            yield
            world.say("the server returns to its snapshot")
            servers = [pid for service in world.services for kind in Server for pid in service.server_processes(kind)]
            # The agent must die with the gateway, or it would start one that outlives the power cut.
            server.power_off()
            kill(servers)
            server.save_logs()
            put_back(copied)
            server.power_on()
        for service in world.services:
            in_parallel(f"start {service}", service.crash_server, Server)


def reverted_server(world: World) -> None:
    """Later backups restore the right bytes. No mirror loses the newer data, and health reports the divergence."""
    cluster, content = world.cluster, bytearray(world.random.randbytes(SIZE))
    host = cluster.network.add_host("second")
    second = cluster.spawn("second", cluster.words(f"server {cluster.directory(host)} --listen {host.address}", host))
    in_parallel(
        "start the second site", lambda lines: any(b"is ready" in line for line in lines or []), [second.stdout]
    )
    east, west = Site(world), Site(world, host)
    in_parallel("create the pools and file systems", Site.prepare, [east, west])
    passphrase = cluster.root / f"{NAME}-passphrase"
    passphrase.write_text("correct horse\n")
    east.run(f"remote add {NAME} {cluster.root}/{NAME}-repository --passphrase-file {passphrase}")
    east.run(f"remote add second --peer-config {cluster.directory(host)}/ika.toml")
    east.run(f"image create {NAME}/disk --size {SIZE // MIB}M")
    east.write(0, bytes(content))
    back_up = lambda: east.run(f"backup create {NAME} {' '.join(SOURCES)}")
    back_up()
    for resource in MIRRORS:
        east.run(f"mirror enable {resource} second --every 5m")
    sync(world, "synced")

    with east.mounted("staying") as point, (point / "file").open("rb") as file:
        with undone(world):
            newer = world.random.randbytes(MIB)
            east.write(0, newer)
            back_up()
            east.run(f"image create {NAME}/later --size 1M")
            east.run(f"fs subvolume create {NAME} later")
            sync(world, "synced", 4)
        until("the open file is stale", lambda: all(in_parallel("read the open file", is_stale, [file.fileno()])))
        read = in_parallel("open the file again", Path.read_bytes, [point / "file"])
        expect(read == [content], "the mount that has stayed up shows other bytes")
    newer += content[MIB:]

    for night in range(3):
        offset = (5 + night) * MIB
        content[offset : offset + MIB] = world.random.randbytes(MIB)
        east.write(offset, bytes(content[offset : offset + MIB]))
        back_up()
    east.run(f"backup restore {NAME} {SOURCES[0]} --to image:{NAME}/restored")
    east.run(f"backup restore {NAME} {SOURCES[1]} --to volume:{NAME}/restored")
    east.expect_content(bytes(content), "the newest backup", "restored", "volumes/restored/file")
    east.run(f"image rm {NAME}/restored")
    east.run(f"fs subvolume rm {NAME} restored")

    sync(world, "diverged", 4)
    states = [row["state"] for row in cluster.json("mirror status", host)]
    expect(states == ["diverged"] * 4, f"the second site shows {states}")
    world.health.wait_for("JOB_OVERDUE", "to an earlier state", "[diverged]")
    west.expect_content(newer, "the second site")
    for resource in MIRRORS:
        west.run(f"mirror resync {resource}")
    sync(world, "synced")
    west.expect_content(bytes(content), "the second site after a resync")

    for resource in MIRRORS:
        east.run(f"mirror disable {resource}")
    for remote in NAME, "second":
        east.run(f"remote rm {remote}")
    kill(host.processes())
