"""Block images, through Debian's python3-rbd on librbd."""

import contextlib
from typing import Any

from ..client import Failure
from ..model import EXTENT_BYTES, SLOT_BYTES, locate
from . import Server, Volume
from .images import ImageClient, ImageService, position


class LibrbdClient(ImageClient):
    def __init__(self, pool: str, name: str, data_pool: str) -> None:
        import rados
        import rbd

        self._rbd = rbd
        self._cluster = rados.Rados(conffile="")
        self._cluster.connect()
        self._pool = self._cluster.open_ioctx(pool)
        super().__init__(pool, name, data_pool)

    def open(self) -> None:
        self._image = self._rbd.Image(self._pool, self.name)
        self._snapshots: dict[str, Any] = {}

    def write(self, slot: int, data: bytes) -> None:
        self._image.write(data, position(slot))

    def read(self, slot: int, snapshot: str | None) -> bytes:
        if snapshot and snapshot not in self._snapshots:
            self._snapshots[snapshot] = self._rbd.Image(self._pool, self.image_with(snapshot), snapshot, read_only=True)
        return (self._snapshots[snapshot] if snapshot else self._image).read(position(slot), SLOT_BYTES)

    def delete(self, slot: int) -> None:
        self._image.discard(locate(slot)[0] * EXTENT_BYTES, EXTENT_BYTES)

    def create_snapshot(self, name: str) -> None:
        self._image.create_snap(name)

    def remove_snapshot(self, name: str) -> None:
        if name in self._snapshots:
            self._snapshots.pop(name).close()
        with contextlib.suppress(self._rbd.ImageNotFound):
            self._image.remove_snap(name)

    def check_held(self) -> None:
        if not self._image.is_exclusive_lock_owner():
            raise Failure("the exclusive lock was lost")

    def close(self) -> None:
        for image in *self._snapshots.values(), self._image:
            image.close()


class Librbd(ImageService):
    name = "librbd"
    client = LibrbdClient

    def client_arguments(self, volume: Volume, server: Server) -> tuple[object, ...]:
        return self.image_arguments(volume)
