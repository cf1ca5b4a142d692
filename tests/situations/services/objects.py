"""Objects, through Debian's python3-rados on librados."""

import contextlib
from typing import Any

from ..checks import expect
from ..client import Client, Failure
from ..hosts import Host
from ..model import LONE_SLOTS, SLOT_BYTES, SLOTS, locate
from . import Server, Service, Volume


class ObjectClient(Client):
    def __init__(self, pool: str, volume: str) -> None:
        import rados

        self._rados, self._volume = rados, volume
        self._cluster = rados.Rados(conffile="")
        self._cluster.connect()
        self._pool = self._cluster.open_ioctx(pool)
        self._header = f"{volume}.header"
        self._watch: Any = None
        self._watch_errors: list[int] = []

    def _place(self, slot: int) -> tuple[str, int]:
        extent, offset = locate(slot)
        return f"{self._volume}.{extent}", offset

    def write(self, slot: int, data: bytes) -> None:
        name, offset = self._place(slot)
        self._pool.write(name, data, offset)

    def read(self, slot: int, snapshot: str | None) -> bytes:
        name, offset = self._place(slot)
        self._pool.set_read(self._pool.lookup_snap(snapshot).snap_id if snapshot else self._rados.LIBRADOS_SNAP_HEAD)
        try:
            return self._pool.read(name, SLOT_BYTES, offset)
        except self._rados.ObjectNotFound:
            return bytes(SLOT_BYTES if slot in LONE_SLOTS else 0)
        finally:
            self._pool.set_read(self._rados.LIBRADOS_SNAP_HEAD)

    def delete(self, slot: int) -> None:
        with contextlib.suppress(self._rados.ObjectNotFound):
            self._pool.remove_object(self._place(slot)[0])

    def create_snapshot(self, name: str) -> None:
        self._pool.create_snap(name)

    def remove_snapshot(self, name: str) -> None:
        with contextlib.suppress(self._rados.ObjectNotFound):
            self._pool.remove_snap(name)

    def destroy(self) -> None:
        for slot in SLOTS:
            self.delete(slot)
        self._pool.remove_object(self._header)

    def take_over(self) -> None:
        """The header names the previous writer until that writer closes the volume."""
        with contextlib.suppress(self._rados.ObjectNotFound):
            if previous := self._pool.read(self._header).decode():
                self._cluster.blocklist_add(previous)
                self._cluster.wait_for_latest_osdmap()

    def hold(self) -> None:
        self._pool.write_full(self._header, f"client.{self._cluster.get_instance_id()}".encode())
        self._watch = self._pool.watch(self._header, lambda *_: None, lambda _, error: self._watch_errors.append(error))

    def check_held(self) -> None:
        self._watch.check()
        if self._watch_errors:
            raise Failure(f"the watch was lost: {self._watch_errors}")

    def close(self) -> None:
        if self._watch:
            self._watch.close()
            self._pool.trunc(self._header, 0)


class Objects(Service):
    name = "objects"
    client = ObjectClient
    application = "test"
    has_pool_snapshots = True

    def client_arguments(self, volume: Volume, server: Server) -> tuple[object, ...]:
        return self.pool(volume.is_erasure), volume.name

    def is_affected(self, volume: Volume, report: dict[str, Any]) -> bool:
        return any(cause.get("object") == f"{volume.name}.0" for cause in report["causes"])

    def _lock_lines(self, verb: str) -> list[str]:
        """One lock in each of several PGs, so that every OSD is the primary of some."""
        return [f"object -p {self.pool(number % 2 == 1)} lock {verb} leased.{number} lease" for number in range(6)]

    def create_deadlines(self) -> None:
        for line in self._lock_lines("get"):
            self.cluster.run(f"{line} --lock-duration 86400")

    def check_deadlines(self, host: Host) -> None:
        for line in self._lock_lines("get"):
            message = self.cluster.refusal(line, host)
            expect("locked" in message or "held" in message, f"objects: a held lock was refused with: {message}")
