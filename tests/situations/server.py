"""A cluster of one `ika server` with several directories, each on a file system of its own."""

import contextlib
import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

from .checks import expect, in_parallel, until
from .cluster import Cluster
from .hosts import kill, system

# The erasure code 2+2 needs four.
DIRECTORIES = 4
# FS_IOC_SHUTDOWN with the flag NOLOGFLUSH.
SHUTDOWN = 0x8004587D, struct.pack("I", 2)


class SingleServer(Cluster):
    roles = {"site": "mon,mgr,s3,mds"}

    def __init__(self, program: Path, root: Path) -> None:
        super().__init__(program, root)
        others = [root / f"disk{number}" / "ika" for number in range(1, DIRECTORIES)]
        self.directories = [self.directory(self.site), *others]

    def start(self, mds_session_timeout: int) -> None:
        system("mount", "--mkdir", "-t", "tmpfs", "images", self.root / "images")
        for directory in self.directories:
            self._mount_disk(directory)
        self.power_on(f"--listen {self.site.address}")
        # Clients have their own copy of the configuration, which outlasts the first disk.
        clients = self.root / "client-configuration"
        clients.mkdir()
        for name in "ika.toml", "client.admin.keyring":
            shutil.copy(self.directories[0] / name, clients)
        os.environ["IKA_CONFIG"] = str(clients / "ika.toml")
        self.set_up_recovery()
        timeout = f"--session-timeout {mds_session_timeout}s"
        self.run(f"host options set mds --data {self.directory(self.site)} -- {timeout}", self.site)
        self.join(self.site, f"--role {self.roles['site']}")
        until("the balancer is off", lambda: self.attempt("balancer off").returncode == 0)
        self.run("osd erasure-code-profile set two-and-two k=2 m=2 crush-failure-domain=osd")

    def _mount_disk(self, directory: Path) -> None:
        """A loop device whose file is deleted counts as a disk of its own."""
        image = self.root / "images" / "disk"
        system("truncate", "--size=4G", image)
        system("mkfs.ext4", "-q", "-m0", image)
        system("mount", "--mkdir", "-o", "loop", image, directory.parent)
        image.unlink()

    def add_disk(self) -> None:
        self.directories.append(self.root / f"disk{len(self.directories)}" / "ika")
        self._mount_disk(self.directories[-1])

    def replace_disk(self, directory: Path) -> None:
        system("umount", "--lazy", directory.parent)
        self._mount_disk(directory)

    def unplug(self, directory: Path) -> None:
        """All further reads and writes of the directory's disk fail."""
        self.save_logs()
        expect(directory.parent.is_mount(), f"{directory.parent} is not a disk of the harness")
        handle = os.open(directory.parent, os.O_RDONLY)
        fcntl.ioctl(handle, *SHUTDOWN)
        os.close(handle)

    @contextlib.contextmanager
    def hanging(self, directory: Path) -> Iterator[None]:
        """All writes to the directory's disk wait. Their processes cannot end until the block has."""
        expect(directory.parent.is_mount(), f"{directory.parent} is not a disk of the harness")
        system("fsfreeze", "--freeze", directory.parent)
        try:
            yield
        finally:
            system("fsfreeze", "--unfreeze", directory.parent)

    def command(self, options: str = "") -> str:
        return f"server {' '.join(map(str, self.directories))} {options}"

    def power_on(self, options: str = "", wrapper: tuple[str, ...] = ()) -> None:
        def wait_until_ready(server: subprocess.Popen[bytes]) -> None:
            assert server.stdout
            is_ready = any(b"is ready" in line for line in server.stdout)
            expect(is_ready, f"the server has ended: {(self.logs / 'server.log').read_text()[-600:]}")

        words = self.words(self.command(options), self.site)
        program = words.index(str(self.program))
        server = self.spawn("server", [*words[:program], *wrapper, *words[program:]])
        # The server's output has no other reader, and must stay open.
        self._server = server
        in_parallel("start the server", wait_until_ready, [server])

    def power_off(self) -> None:
        kill(self.site.processes())

    def empty(self, directory: Path) -> None:
        self.save_logs()
        shutil.rmtree(directory)
        directory.mkdir()
