"""A server whose disk has bad sectors, or is completely full."""

import contextlib
import itertools
import os
import random
import shutil

from situations.checks import expect, until
from situations.disk_server import SECTOR_BYTES
from situations.hosts import system
from situations.sectors import FailingDisk, is_readable, last_page

from .damaged_files import MARKER, check, files_by_kind, fill, start_as_advised
from .single_server import SingleServer
from .site import Site, say

# The files with which the others are repaired.
COPIES = {"parity", "backups"}
MONITOR_STORE = {"monitor tables", "monitor log", "monitor manifest", "monitor CURRENT"}


def server_on_failing_disk(site: Site):
    system("mount", "--mkdir", "-t", "tmpfs", "image", site.root / "image")
    disk = FailingDisk(site.root / "image/disk", site.root / "server", "8G")
    server = SingleServer(site, 1, is_mounted=True)
    return disk, server, fill(server, random.Random(1))


def damage(disk, server, kinds, page_of):
    """Returns the damaged files."""
    files = [path for kind, paths in files_by_kind(server.first).items() if kinds(kind) for path in paths]
    damaged = disk.damage((path, page_of(path)) for path in files if path.is_file())
    expect(damaged and not any(map(is_readable, damaged)), f"the damage of {damaged} has no effect")
    say(f"bad sectors in {' '.join(str(path.relative_to(server.first)) for path in damaged)}")
    return damaged


def covered_sectors(site: Site) -> None:
    """Parity and the copies of the small files repair a bad sector in every other file at once, without a command."""
    disk, server, contents = server_on_failing_disk(site)
    damaged = damage(disk, server, lambda kind: kind not in COPIES | MONITOR_STORE | {"device"}, last_page)
    server.start()
    check(server, contents, may_lose=False)
    server.stop()
    server.run(f"store fsck {server.first}/osd.0 --repair")
    essential = [path for path in damaged if path.suffix in (".sst", ".toml", ".json") or "MANIFEST" in path.name]
    expect(all(map(is_readable, essential)), f"{[path for path in essential if not is_readable(path)]} are not healed")


def other_sectors(site: Site) -> None:
    """After at most one command, which its error names, the server serves the right bytes or names what is lost."""
    disk, server, contents = server_on_failing_disk(site)
    data_page = (server.first / "osd.0/block").read_bytes().rfind(MARKER) // SECTOR_BYTES
    trials = [(COPIES.__contains__, lambda _, page=page: page, "") for page in (0, 1)]
    trials += [(lambda kind: kind == "tables", lambda path: last_page(path) // 2, "")]
    trials += [(kind.__eq__, last_page, "--accept-loss") for kind in sorted(MONITOR_STORE)]
    trials += [("device".__eq__, lambda _, page=page: page, "") for page in (0, data_page)]
    for kinds, page_of, needed in trials:
        disk.heal()
        server.restore()
        damaged = damage(disk, server, kinds, page_of)
        remedy = start_as_advised(server, is_redundant=False)
        expect(remedy == needed, f"the start has needed `{remedy}`")
        say(f"    {check(server, contents, may_lose=kinds('device'))} {remedy}")
        server.stop()
        if kinds("parity"):
            server.run(f"store fsck {server.first}/osd.0 --repair")
            expect(all(is_readable(path) for path in damaged if path.suffix == ".parity"), "bad parity has stayed")


def fill_completely(directory):
    """Returns a directory whose files take the last block."""
    filler = directory / "filler"
    filler.mkdir()
    system("fallocate", "--length", shutil.disk_usage(directory).free - (8 << 20), filler / "large")
    for number in range(8):
        with contextlib.suppress(OSError), (filler / str(number)).open("wb", buffering=0) as file:
            while file.write(bytes(SECTOR_BYTES)):
                pass
        system("sync", "--file-system", directory)
    return filler


def full_disk(site: Site) -> None:
    """A server starts and serves without a command while any one of its three disks is full, and then heals."""
    server = SingleServer(site, 3)
    for directory in server.directories:
        # A loop device whose file is deleted counts as a disk of its own.
        image = server.root / "image"
        system("truncate", "--size=4G", image)
        system("mkfs.ext4", "-q", "-m0", image)
        system("mount", "--mkdir", "-o", "loop", image, directory)
        image.unlink()
    server.directories = [directory / "ika" for directory in server.directories]
    server.first = server.directories[0]
    os.environ["IKA_CONFIG"] = str(server.first / "ika.toml")
    server.start()
    server.s3.request("PUT", "/bucket")
    server.s3.request("PUT", "/bucket/key", b"data" * 100_000)
    for directory, end in itertools.product([server.directories[2], server.first], [server.stop, server.power_off]):
        until("health is OK", lambda: expect(not (checks := server.checks()), str(checks)) or True, 120, 1)
        end()
        say(f"{directory} is full after {end.__name__}")
        filler = fill_completely(directory.parent)
        server.start()
        expect(" is full" in server.said(), server.said())
        expect(server.s3.request("GET", "/bucket/key") == b"data" * 100_000, "the object has changed")
        server.s3.request("PUT", "/bucket/new", b"data" * 100_000)
        shutil.rmtree(filler)
    until("health is OK", lambda: expect(not (checks := server.checks()), str(checks)) or True, 120, 1)
