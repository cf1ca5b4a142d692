"""One `ika server` with known data, whose directories a scenario saves, damages and restores."""

import json
import os
import shlex
import shutil
import subprocess
from pathlib import Path

from situations.checks import PATIENCE, expect, until
from situations.hosts import descendants, frozen, kill, system
from situations.services.s3 import Gateway

USER, PASSWORD = "operator", "a first secret"


class SingleServer:
    def __init__(self, site, count, is_mounted=False):
        """The directories are on one file system, so the server has one monitor."""
        self.root = site.root / "server"
        self.root.mkdir(exist_ok=True)
        if not is_mounted:
            system("mount", "-t", "tmpfs", "-o", "size=8g", "disk", self.root)
        self.directories = [self.root / f"disk{number}" for number in range(count)]
        self.first, self.s3 = self.directories[0], Gateway("127.0.0.1", USER, PASSWORD)
        self._process = None
        os.environ.update(IKA_CONFIG=str(self.first / "ika.toml"), IKA_ROOT_USER=USER, IKA_ROOT_PASSWORD=PASSWORD)

    def attempt(self, line, data=b""):
        return subprocess.run(["ika", *shlex.split(line)], input=data, capture_output=True, timeout=PATIENCE)

    def run(self, line, data=b""):
        done = self.attempt(line, data)
        expect(done.returncode == 0, f"`ika {line}` failed: {done.stdout[-600:]} {done.stderr[-600:]}")
        return done.stdout

    def json(self, line):
        return json.loads(self.run(f"{line} --format json"))

    def said(self):
        return (self.root / "output").read_text()

    def try_start(self, option="", awaited="is ready"):
        """Returns whether the server runs."""
        words = ["ika", "server", *self.directories, "--listen", "127.0.0.1", *option.split()]
        with (self.root / "output").open("w") as output:
            self._process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        return self.wait_until_it_says(awaited)

    def wait_until_it_says(self, text):
        is_over = lambda: expect(text in self.said() or self._process.poll() is not None, self.said()) or True
        until(f"the server says `{text}` or exits", is_over, interval=0.1)
        return self._process.poll() is None

    def start(self, option="", awaited="is ready"):
        expect(self.try_start(option, awaited), f"the server has exited: {self.said()}")

    def stop(self):
        self._process.terminate()
        expect(self._process.wait(PATIENCE) == 0, self.said())

    def processes(self):
        return [self._process.pid, *descendants(self._process.pid)]

    def power_off(self):
        # A running server could start a daemon after the listing.
        with frozen([self._process.pid]):
            kill(self.processes())
        self._process.wait()

    def save(self, directories=None):
        for directory in directories or self.directories:
            copy(directory, Path(f"{directory}.saved"))

    def restore(self, directories=None):
        for directory in directories or self.directories:
            copy(Path(f"{directory}.saved"), directory)

    def create_pool(self, name, kind="replicated"):
        self.run(f"osd pool create {name} 1 1 {kind} --autoscale_mode off")
        self.run(f"osd pool application enable {name} test")

    def pg_of(self, pool):
        return self.json(f"osd map {pool} any")["pgid"]

    def wait_for_state(self, pg, flag):
        has_flag = lambda: expect(flag in (state := self.json(f"pg query {pg}")["state"]).split("+"), state) or True
        until(f"pg {pg} is {flag}", has_flag)

    def checks(self):
        return self.json("health detail")["checks"]


def copy(source, target):
    shutil.rmtree(target, ignore_errors=True)
    system("cp", "--archive", "--sparse=always", source, target)


def flip(path, offset, bit=0):
    """Like a disk, this leaves the modification time alone."""
    before = path.stat()
    with path.open("r+b", buffering=0) as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, offset)[0] ^ 1 << bit]), offset)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
