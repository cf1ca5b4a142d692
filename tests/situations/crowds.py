"""Many clients of one service, as the threads of one process. Each writes data of its own and reads it back."""

import os
import resource
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .client import Failure
from .services.nbd import READ, WRITE, Export
from .services.s3 import Gateway

# A client's write and read, and what removes its data and closes it.
Member = tuple[Callable[[bytes], object], Callable[[int], bytes], Callable[[], object]]


def s3(number: int, gateway: Gateway, bucket: str, _: str) -> Member:
    def request(method: str, body: bytes = b"") -> bytes:
        while True:
            try:
                return gateway.request(method, f"/{bucket}/crowd-{number}", body)
            except Failure as failure:
                if "<Code>SlowDown<" not in str(failure):
                    raise
                time.sleep(1)

    return lambda data: request("PUT", data), lambda _: request("GET"), lambda: None


def objects(number: int, pool_name: str, volume: str) -> Member:
    """Each client has its own sessions with the OSDs."""
    import rados

    cluster = rados.Rados(conffile="")
    cluster.connect()
    pool, name = cluster.open_ioctx(pool_name), f"{volume}.crowd-{number}"
    leave = lambda: (pool.remove_object(name), pool.close(), cluster.shutdown())
    return lambda data: pool.write_full(name, data), lambda size: pool.read(name, size), leave


def nbd(number: int, path: str, pool: str, image: str, _: str) -> Member:
    export, offset = Export(path, f"{pool}/{image}"), number << 22
    write = lambda data: export.request(WRITE, offset, len(data), data)
    return write, lambda size: export.request(READ, offset, size), export.close


def fuse(number: int, _: str, volume: str, mount_point: str, other_mount_point: str) -> Member:
    """Reads through the other mount, which has cached nothing."""
    name = f"volumes/{volume}/crowd-{number}"

    def write(data: bytes) -> None:
        with open(f"{mount_point}/{name}", "wb", buffering=0) as file:
            file.write(data)
            os.fsync(file)

    def read(_: int) -> bytes:
        with open(f"{other_mount_point}/{name}", "rb") as file:
            return file.read()

    return write, read, lambda: os.unlink(f"{mount_point}/{name}")


class Crowd:
    def __init__(self, join: Callable[..., Member], count: int, *arguments: Any) -> None:
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        with ThreadPoolExecutor(16) as threads:
            self._members = list(threads.map(lambda number: join(number, *arguments), range(count)))

    def run(self, sizes: list[int]) -> None:
        start = threading.Barrier(len(self._members))

        def work(member: Member) -> None:
            write, read, leave = member
            start.wait()
            for size in sizes:
                data = os.urandom(64) * (size // 64)
                write(data)
                if read(size) != data:
                    raise Failure(f"a client of the crowd has not read back its {size} bytes")
            leave()

        with ThreadPoolExecutor(len(self._members)) as threads:
            list(threads.map(work, self._members))
