"""What FUSE and NFS share: subvolumes with sparse files. Lone slots are replaced by a rename."""

import contextlib
import os
from abc import abstractmethod
from typing import Any

from ..client import Client, ika
from ..model import LONE_SLOTS, SLOT_BYTES, SLOTS, locate
from . import Service, Volume


class FileClient(Client):
    """A subclass has the calls of the protocol. Their paths are relative to the volume, and they raise `OSError`."""

    def __init__(self, file_system: str, volume: str) -> None:
        self._subvolume = file_system, volume
        self._open_files: dict[str, Any] = {}

    @abstractmethod
    def open_file(self, path: str, flags: int) -> Any: ...

    @abstractmethod
    def close_file(self, file: Any) -> None: ...

    @abstractmethod
    def write_file(self, file: Any, offset: int, data: bytes) -> None: ...

    @abstractmethod
    def sync_file(self, file: Any) -> None: ...

    @abstractmethod
    def read_file(self, file: Any, offset: int, length: int) -> bytes: ...

    @abstractmethod
    def rename(self, old: str, new: str) -> None: ...

    @abstractmethod
    def unlink(self, path: str) -> None: ...

    def kept_open(self, path: str) -> Any:
        if path not in self._open_files:
            self._open_files[path] = self.open_file(path, os.O_RDWR | os.O_CREAT)
        return self._open_files[path]

    def begin_write(self, slot: int, data: bytes) -> None:
        extent, offset = locate(slot)
        self._dirty = self.kept_open(f"file{extent}")
        self.write_file(self._dirty, offset, data)

    def finish_write(self) -> None:
        self.sync_file(self._dirty)

    def write(self, slot: int, data: bytes) -> None:
        extent, offset = locate(slot)
        if slot not in LONE_SLOTS:
            self.begin_write(slot, data)
            return self.finish_write()
        file = self.open_file("new", os.O_RDWR | os.O_CREAT)
        try:
            self.write_file(file, offset, data)
            self.sync_file(file)
        finally:
            self.close_file(file)
        self.rename("new", f"file{extent}")

    def read(self, slot: int, snapshot: str | None) -> bytes:
        extent, offset = locate(slot)
        try:
            file = self.open_file(f".snap/{snapshot}/file{extent}" if snapshot else f"file{extent}", os.O_RDONLY)
        except FileNotFoundError:
            return bytes(SLOT_BYTES if slot in LONE_SLOTS else 0)
        try:
            return self.read_file(file, offset, SLOT_BYTES)
        finally:
            self.close_file(file)

    def delete(self, slot: int) -> None:
        with contextlib.suppress(FileNotFoundError):
            self.unlink(f"file{locate(slot)[0]}")

    def create_snapshot(self, name: str) -> None:
        ika("fs", "subvolume", "snapshot", "create", *self._subvolume, name)

    def remove_snapshot(self, name: str) -> None:
        ika("fs", "subvolume", "snapshot", "rm", *self._subvolume, name, "--force")

    def destroy(self) -> None:
        self.close()
        for slot in SLOTS:
            self.delete(slot)
        ika("fs", "subvolume", "rm", *self._subvolume)

    def close(self) -> None:
        while self._open_files:
            self.close_file(self._open_files.popitem()[1])


class FileService(Service):
    """Each file service has a file system of its own name."""

    def prepare(self) -> None:
        super().prepare()
        self.cluster.create_pool(f"{self}-metadata", None)
        self.cluster.run(f"fs new {self} {self}-metadata {self.pool(False)}")
        self.cluster.run(f"fs add_data_pool {self} {self.pool(True)}")

    def create(self, volume: Volume) -> None:
        self.cluster.run(f"fs subvolume create {self} {volume.name} --pool_layout {self.pool(volume.is_erasure)}")

    def is_affected(self, volume: Volume, report: dict[str, Any]) -> bool:
        return any(file["path"] == f"/volumes/{volume.name}/file0" for file in report["files"])

    def guarded_pools(self) -> dict[str, str]:
        return dict.fromkeys([f"{self}-metadata", self.pool(False), self.pool(True)], "file system")
