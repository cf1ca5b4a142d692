"""Block images, through `ika nbd run`. The client speaks the fixed newstyle protocol with simple replies."""

import os
import socket
import struct
import time

from ..client import ika
from ..model import EXTENT_BYTES, SLOT_BYTES, locate
from . import Server, Volume
from .images import ImageClient, ImageService, position

READ, WRITE, DISCONNECT, TRIM = 0, 1, 2, 4
FORCE_UNIT_ACCESS = 1
FIXED_NEWSTYLE_WITHOUT_PADDING = 3
OPTION_EXPORT_NAME = 1
REQUEST_MAGIC = 0x25609513
NEGOTIATION_SECONDS = 60


class Export:
    def __init__(self, path: str, name: str) -> None:
        # The server ends a negotiation that outlasts its limit, as one does while the image's PGs are inactive.
        while True:
            begun = time.monotonic()
            try:
                self._negotiate(path, name)
                return
            except ConnectionError:
                self._socket.close()
                if time.monotonic() - begun < NEGOTIATION_SECONDS:
                    raise

    def _negotiate(self, path: str, name: str) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.connect(path)
        self._receive(18)
        option = struct.pack(">I8sII", FIXED_NEWSTYLE_WITHOUT_PADDING, b"IHAVEOPT", OPTION_EXPORT_NAME, len(name))
        self._socket.sendall(option + name.encode())
        self._receive(10)

    def _receive(self, length: int) -> bytes:
        data = b""
        while len(data) < length:
            if not (part := self._socket.recv(length - len(data))):
                raise ConnectionError("the server has closed the connection")
            data += part
        return data

    def _send(self, command: int, offset: int = 0, length: int = 0, data: bytes = b"") -> None:
        flags = FORCE_UNIT_ACCESS if command in (WRITE, TRIM) else 0
        self._socket.sendall(struct.pack(">IHHQQI", REQUEST_MAGIC, flags, command, 0, offset, length) + data)

    def request(self, command: int, offset: int, length: int, data: bytes = b"") -> bytes:
        self._send(command, offset, length, data)
        _, error, _ = struct.unpack(">IIQ", self._receive(16))
        if error:
            raise OSError(error, os.strerror(error))
        return self._receive(length) if command == READ else b""

    def close(self) -> None:
        with self._socket:
            self._send(DISCONNECT)
            self._socket.recv(1)


class NbdClient(ImageClient):
    def __init__(self, path: str, pool: str, name: str, data_pool: str) -> None:
        self._socket_path = path
        super().__init__(pool, name, data_pool)

    def open(self) -> None:
        self._export = Export(self._socket_path, self.path)
        self._snapshots: dict[str, Export] = {}

    def write(self, slot: int, data: bytes) -> None:
        self._export.request(WRITE, position(slot), len(data), data)

    def read(self, slot: int, snapshot: str | None) -> bytes:
        if snapshot and snapshot not in self._snapshots:
            self._snapshots[snapshot] = Export(self._socket_path, f"{self.pool}/{self.image_with(snapshot)}@{snapshot}")
        return (self._snapshots[snapshot] if snapshot else self._export).request(READ, position(slot), SLOT_BYTES)

    def delete(self, slot: int) -> None:
        self._export.request(TRIM, locate(slot)[0] * EXTENT_BYTES, EXTENT_BYTES)

    def create_snapshot(self, name: str) -> None:
        ika("image", "snap", "create", f"{self.path}@{name}")

    def remove_snapshot(self, name: str) -> None:
        if name in self._snapshots:
            self._snapshots.pop(name).close()
        ika("image", "snap", "rm", f"{self.path}@{name}", absent_is_ok=True)

    def close(self) -> None:
        for export in *self._snapshots.values(), self._export:
            export.close()


class Nbd(ImageService):
    name = "nbd"
    client = NbdClient

    def _socket(self, server: Server) -> str:
        return f"/run/nbd-{server.value}"

    def server_command(self, server: Server) -> list[str]:
        return self.cluster.words(f"nbd run --id {server.value} --socket {self._socket(server)}")

    def client_arguments(self, volume: Volume, server: Server) -> tuple[object, ...]:
        return self._socket(server), *self.image_arguments(volume)
