"""What NBD and librbd share: thin block images that are clones."""

from abc import abstractmethod
from typing import Any

from ..checks import expect
from ..client import BASE, Client, ika
from ..hosts import Host
from ..model import EXTENT_BYTES, locate
from . import Service, Volume


def position(slot: int) -> int:
    extent, offset = locate(slot)
    return extent * EXTENT_BYTES + offset


class ImageClient(Client):
    def __init__(self, pool: str, name: str, data_pool: str) -> None:
        self.pool, self.name, self._data_pool = pool, name, data_pool
        self.path = f"{pool}/{name}"
        self.open()

    @abstractmethod
    def open(self) -> None: ...

    def image_with(self, snapshot: str | None) -> str:
        return f"{self.name}-parent" if snapshot == BASE else self.name

    def clone(self) -> None:
        self.close()
        ika("image", "rename", self.path, f"{self.path}-parent")
        ika("image", "snap", "create", f"{self.path}-parent@{BASE}")
        ika("image", "clone", f"{self.path}-parent@{BASE}", self.path, "--data-pool", self._data_pool)
        self.open()

    def destroy(self) -> None:
        self.close()
        ika("image", "rm", self.path)


class ImageService(Service):
    application = "rbd"
    # A copy-up skips zeroes in blocks of 64 KiB, and a slot spans two of them.
    copied_bytes = 128 << 10

    def image_arguments(self, volume: Volume) -> tuple[str, str, str]:
        return self.pool(False), volume.name, self.pool(volume.is_erasure)

    def create(self, volume: Volume) -> None:
        pool, name, data_pool = self.image_arguments(volume)
        self.cluster.run(f"image create {pool}/{name} --size 10G --data-pool {data_pool}")

    def is_affected(self, volume: Volume, report: dict[str, Any]) -> bool:
        named = [image for image in report["images"] if image["image"] == f"{self.pool(False)}/{volume.name}"]
        return any(image["ranges"] == [{"start": 0, "end": EXTENT_BYTES}] for image in named)

    def guarded_pools(self) -> dict[str, str]:
        return dict.fromkeys([self.pool(False), self.pool(True)], f"image '{self.pool(False)}/{self}-")

    def create_deadlines(self) -> None:
        self.cluster.run(f"image create {self.pool(False)}/trashed --size 1G")
        self.cluster.run(f"image trash mv {self.pool(False)}/trashed --expires-at 30d")

    def check_deadlines(self, host: Host) -> None:
        self.cluster.run(f"image trash purge {self.pool(False)}", host)
        trash = self.cluster.run(f"image trash ls {self.pool(False)}")
        expect("trashed" in trash, f"{self}: an image with 30 days left in the trash was purged")
