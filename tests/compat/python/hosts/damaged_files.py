"""Damages, cuts or removes each kind of file of a server in turn.

`IKA_SEED` repeats a run, and `IKA_TRIALS` selects trials by a regular expression.
After at most one command, which its error names, the server must serve the right bytes or name what is lost.
"""

import json
import os
import random
import re

from situations.checks import expect, until
from situations.client import Failure

from .single_server import SingleServer, flip
from .site import say

OSD = r"osd[.-][^/]+"
# A file is of the first kind that matches its path. A fault hits every file of its kind in one directory.
KINDS = {
    "configuration": r"ika\.toml|ika-directory\.toml",
    "keyrings": r".*keyring",
    "backups": r"backups/.*|mon\.a/monitors",
    "monitor identity": r"mon\.a/monitor\.json",
    "monitor tables": r"mon\.a/store/.*\.sst",
    "monitor log": r"mon\.a/store/.*\.log",
    "monitor manifest": r"mon\.a/store/MANIFEST.*",
    "monitor CURRENT": r"mon\.a/store/CURRENT",
    "device": rf"{OSD}/block",
    "parity": rf"{OSD}/db/.*\.parity",
    "tables": rf"{OSD}/db/.*\.sst",
    "manifest": rf"{OSD}/db/MANIFEST.*",
    "CURRENT": rf"{OSD}/db/CURRENT",
    "others": r".*",
}
MARKER = b"the newest version "
SAMPLED_TRIALS = 3


def damage(path, chance):
    content = path.read_bytes()
    if content:
        # Most of a device is free.
        data = content.rfind(MARKER) if path.name == "block" else -1
        flip(path, data if data >= 0 else chance.randrange(len(content)), chance.randrange(8))


def cut(path, chance):
    before = path.stat()
    if before.st_size:
        os.truncate(path, chance.randrange(before.st_size))
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def truncate_data(path, _):
    """A random cut of a small device mostly hits its journal."""
    os.truncate(path, path.read_bytes().rfind(MARKER))


def remove(path, _):
    path.unlink()


def files_by_kind(directory):
    found = {}
    for path in sorted(path for path in directory.rglob("*") if path.is_file() or path.is_symlink()):
        name = str(path.relative_to(directory))
        found.setdefault(next(kind for kind, pattern in KINDS.items() if re.fullmatch(pattern, name)), []).append(path)
    return found


def fill(server, chance):
    """Leaves older versions in older tables. Returns the content of each key, or `None` for a deleted one."""
    keys = [f"key{number}" for number in range(8)]
    server.start()
    server.s3.request("PUT", "/bucket")
    for key in keys:
        server.s3.request("PUT", f"/bucket/{key}", b"stale" * 20000)
    server.run("config-key set newest stale")
    server.stop()
    server.start()
    contents = {key: MARKER + chance.randbytes(200_000) for key in keys[2:]} | dict.fromkeys(keys[:2])
    for key, content in contents.items():
        server.s3.request("PUT" if content else "DELETE", f"/bucket/{key}", content or b"")

    def is_protected(directory):
        copies = directory / "backups/small-files"
        has_copies = copies.exists() and '"modified":null' not in copies.read_text()
        return has_copies and any(directory.glob("osd*/db/*.parity"))

    until("all files have a copy or parity", lambda: all(map(is_protected, server.directories)))
    server.run("config-key set newest right")
    server.stop()
    server.save()
    return contents


def start_as_advised(server, is_redundant):
    """Returns the one command that was needed, if any."""
    if server.try_start():
        return ""
    error = server.said()
    if "`ika store fsck" in error:
        store = server.first / re.search(r"(osd\.\d+): ", error).group(1)
        done = server.attempt(f"store fsck {store} --repair --accept-loss")
        expect(done.returncode in (0, 8) and b"repaired: " in done.stdout, f"{error}{done}")
        server.start()
        return "fsck"
    option = next((option for option in ("--accept-loss", "--degraded") if option in error), None)
    expect(option, f"no remedy is named in: {error}")
    # Without its only OSD, a server names the PGs, and cannot start its gateway.
    server.start(
        option, "is ready" if is_redundant or option != "--degraded" else "some data is not available yet: pg "
    )
    return option


def unreadable_keys(server, contents):
    failed = set()
    for key, content in contents.items():
        try:
            status, reply = server.s3.send("GET", f"/bucket/{key}")
        except Failure:
            status = 500
        if status >= 500:
            failed.add(key)
        else:
            expect((status, reply) == (200, content) if content else status == 404, f"{key}: {status} {reply[:200]}")
    return failed


def check(server, contents, may_lose):
    expect(server.run("config-key get newest").strip() == b"right", "the monitor has lost its newest key")
    if "is ready" not in server.said():
        expect(may_lose, server.said())
        return "the PGs are named"
    failed = unreadable_keys(server, contents)
    expect(may_lose or not failed, f"{failed} cannot be read")
    named = lambda: {
        key["key"] for key in json.loads(server.attempt("affected -f json").stdout or "{}").get("keys", [])
    }
    until(f"`ika affected` names {failed}", lambda: not failed or failed <= named())
    server.s3.request("PUT", "/bucket/new", b"new")
    return f"{len(failed)} keys are named" if failed else "all data is served"


def run(site, directories, trials_max=None):
    """Damages the last directory."""
    seed = int(os.environ.get("IKA_SEED", 0 if trials_max else random.randrange(1 << 32)))
    say(f"the seed is {seed}")
    chance, server = random.Random(seed), SingleServer(site, directories)
    contents = fill(server, chance)
    files = files_by_kind(server.directories[-1])
    expect(directories > 1 or set(files) == set(KINDS), f"the server has no {set(KINDS) - set(files)}")
    trials = [(kind, fault) for kind in KINDS if kind in files for fault in (damage, cut, remove)]
    trials.append(("device", truncate_data))
    selected = re.compile(os.environ.get("IKA_TRIALS", ""))
    trials = [(kind, fault) for kind, fault in trials if selected.search(f"{fault.__name__}: {kind}")]
    for kind, fault in chance.sample(trials, trials_max) if trials_max else trials:
        say(f"{fault.__name__}: {kind}")
        server.restore()
        for path in files[kind]:
            fault(path, chance)
        remedy = start_as_advised(server, is_redundant=directories > 1)
        say(f"    {check(server, contents, may_lose=kind == 'device' and directories == 1)} {remedy}")
        server.power_off()


def sample(site):
    run(site, 1, SAMPLED_TRIALS)
