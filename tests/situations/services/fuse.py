"""Files, through `ika mount`."""

import fcntl
import os

from ..client import Failure
from ..hosts import kill, system
from . import Server, Volume
from .files import FileClient, FileService


class FuseClient(FileClient):
    def __init__(self, file_system: str, volume: str, mount_point: str, other_mount_point: str) -> None:
        super().__init__(file_system, volume)
        self._directory = f"{mount_point}/volumes/{volume}"
        self._other_directory = f"{other_mount_point}/volumes/{volume}"

    def open_file(self, path: str, flags: int) -> int:
        return os.open(f"{self._directory}/{path}", flags, 0o644)

    def close_file(self, file: int) -> None:
        os.close(file)

    def write_file(self, file: int, offset: int, data: bytes) -> None:
        if (written := os.pwrite(file, data, offset)) != len(data):
            raise Failure(f"only {written} of {len(data)} bytes were written")

    def sync_file(self, file: int) -> None:
        os.fsync(file)

    def read_file(self, file: int, offset: int, length: int) -> bytes:
        # The mount keeps what it has written, so only a direct read shows what the OSDs have.
        fcntl.fcntl(file, fcntl.F_SETFL, fcntl.fcntl(file, fcntl.F_GETFL) | os.O_DIRECT)
        return os.pread(file, length, offset)

    def rename(self, old: str, new: str) -> None:
        os.rename(f"{self._directory}/{old}", f"{self._directory}/{new}")

    def unlink(self, path: str) -> None:
        os.unlink(f"{self._directory}/{path}")

    def hold(self) -> None:
        fcntl.flock(self.kept_open("lock"), fcntl.LOCK_EX)

    def check_held(self) -> None:
        with open(f"{self._other_directory}/lock", "r+b") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return
        raise Failure("another mount could take the lock")


class Fuse(FileService):
    name = "fuse"
    client = FuseClient

    def _mount_point(self, server: Server) -> str:
        return f"/run/fuse-{server.value}"

    def server_command(self, server: Server) -> list[str]:
        os.makedirs(self._mount_point(server), exist_ok=True)
        log = self.cluster.logs / f"fuse-{server.value}.log"
        return self.cluster.words(f"mount {self} {self._mount_point(server)} --foreground --log {log}")

    def crash_server(self, server: Server) -> None:
        """Also kills the standby process, as the crash of a host does."""
        kill(self.server_processes(server))
        system("umount", "--lazy", self._mount_point(server))
        self.start_server(server)

    def client_arguments(self, volume: Volume, server: Server) -> tuple[object, ...]:
        (other,) = set(Server) - {server}
        return self.name, volume.name, self._mount_point(server), self._mount_point(other)
