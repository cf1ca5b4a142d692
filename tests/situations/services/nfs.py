"""Files, through `ika nfs run`.

The client speaks NFS 3 (RFC 1813) itself. The kernel may have no NFS client, and libnfs 4.0 hides why a write failed.
"""

import errno
import io
import itertools
import os
import random
import socket
import struct
from pathlib import Path

from ..client import Cause, Failure
from ..cluster import Cluster
from ..hosts import ROUTER
from . import Server, Volume
from .files import FileClient, FileService

# Runs a server in a mount namespace in which the packages in $0 appear to be installed, with an rpcbind of its own.
SERVER_SCRIPT = """
    mount -t tmpfs run /run
    mkdir /run/rpcbind
    mount -t overlay -o "lowerdir=/usr:$0/usr" packages /usr
    mount -t overlay -o "lowerdir=/etc:$0/etc" packages /etc
    { cat /etc/passwd; echo _rpc:x:65533:65534::/run/rpcbind:/usr/sbin/nologin; } >/run/passwd
    mount --bind /run/passwd /etc/passwd
    rpcbind -f &
    until rpcinfo 127.0.0.1 >/dev/null 2>&1; do sleep 0.1; done
    IKA_EXIT_AFTER_FREEZE=1 exec "$@"
"""
MOUNT_PORT, NFS_PORT = 20048, 2049
MOUNT_PROGRAM, NFS_PROGRAM = 100005, 100003
MOUNT, LOOKUP, READ, WRITE, CREATE, REMOVE, RENAME, COMMIT = 1, 3, 6, 7, 8, 12, 14, 21
ATTRIBUTES_BYTES = 84
# The other statuses that matter here are equal to Linux's error numbers.
NFS3ERR_DQUOT, NFS3ERR_STALE, NFS3ERR_JUKEBOX = 69, 70, 10008
LAST_FRAGMENT = 1 << 31


def numbers(*values: int) -> bytes:
    return struct.pack(f">{len(values)}I", *values)


def opaque(data: bytes) -> bytes:
    return numbers(len(data)) + data + bytes(-len(data) % 4)


class Reply(io.BytesIO):
    def number(self) -> int:
        return int.from_bytes(self.read(4), "big")

    def opaque(self) -> bytes:
        length = self.number()
        return self.read(length + -length % 4)[:length]

    def skip_optional(self, length: int) -> None:
        self.read(length * self.number())


class Rpc:
    """Calls version 3 of a program as root, and waits for the reply without a limit, like a hard mount."""

    def __init__(self, address: str, port: int, program: int) -> None:
        self._stream, self._program = socket.create_connection((address, port)).makefile("rwb"), program
        # The server takes a call with an earlier id for a retransmission.
        self._ids = itertools.count(random.getrandbits(31))

    def _receive(self, length: int) -> bytes:
        if len(data := self._stream.read(length)) < length:
            raise ConnectionError("the server has closed the connection")
        return data

    def call(self, procedure: int, arguments: bytes) -> Reply:
        credential = numbers(1) + opaque(numbers(0) + opaque(b"situations") + numbers(0, 0, 0))
        call = numbers(next(self._ids), 0, 2, self._program, 3, procedure) + credential + numbers(0, 0) + arguments
        self._stream.write(numbers(LAST_FRAGMENT | len(call)) + call)
        self._stream.flush()
        record, mark = b"", 0
        while not mark & LAST_FRAGMENT:
            mark = int.from_bytes(self._receive(4), "big")
            record += self._receive(mark & ~LAST_FRAGMENT)
        # The id, a reply, accepted, an empty verifier, success.
        if record[:24] != call[:4] + numbers(1, 0, 0, 0, 0):
            raise Failure(f"procedure {procedure} was not executed: {record[:32].hex()}")
        reply = Reply(record[24:])
        status = reply.number()
        if status == NFS3ERR_JUKEBOX:
            raise Failure("the server asks for a retry", Cause.RETRY)
        if status:
            number = {NFS3ERR_DQUOT: errno.EDQUOT, NFS3ERR_STALE: errno.ESTALE}.get(status, status)
            raise OSError(number, f"procedure {procedure}: {os.strerror(number)}")
        return reply


class NfsClient(FileClient):
    """An open file is its file handle."""

    def __init__(self, file_system: str, volume: str, address: str) -> None:
        super().__init__(file_system, volume)
        root = Rpc(address, MOUNT_PORT, MOUNT_PROGRAM).call(MOUNT, opaque(b"/all")).opaque()
        self._call = Rpc(address, NFS_PORT, NFS_PROGRAM).call
        self._directory = self._look_up(root, f"volumes/{volume}")

    def _look_up(self, handle: bytes, path: str) -> bytes:
        for name in path.split("/"):
            handle = self._call(LOOKUP, opaque(handle) + opaque(name.encode())).opaque()
        return handle

    def _entry(self, name: str) -> bytes:
        return opaque(self._directory) + opaque(name.encode())

    def open_file(self, path: str, flags: int) -> bytes:
        if flags & os.O_CREAT:
            # UNCHECKED, with a mode as the only attribute.
            self._call(CREATE, self._entry(path) + numbers(0, 1, 0o644, 0, 0, 0, 0, 0))
        return self._look_up(self._directory, path)

    def close_file(self, file: bytes) -> None:
        """NFS 3 has no open files."""

    def write_file(self, file: bytes, offset: int, data: bytes) -> None:
        """An UNSTABLE write. Its reply ends with a verifier, which changes if the server restarts."""
        reply = self._call(WRITE, opaque(file) + struct.pack(">QII", offset, len(data), 0) + opaque(data))
        count, _, self._verifier = struct.unpack(">II8s", reply.read()[-16:])
        if count != len(data):
            raise Failure(f"only {count} of {len(data)} bytes were written")

    def sync_file(self, file: bytes) -> None:
        if self._call(COMMIT, opaque(file) + struct.pack(">QI", 0, 0)).read()[-8:] != self._verifier:
            raise Failure("the server has restarted since the write", Cause.RETRY)

    def read_file(self, file: bytes, offset: int, length: int) -> bytes:
        reply = self._call(READ, opaque(file) + struct.pack(">QI", offset, length))
        reply.skip_optional(ATTRIBUTES_BYTES)
        _count, _is_at_end = reply.number(), reply.number()
        return reply.opaque()

    def rename(self, old: str, new: str) -> None:
        self._call(RENAME, self._entry(old) + self._entry(new))

    def unlink(self, path: str) -> None:
        self._call(REMOVE, self._entry(path))


class Nfs(FileService):
    name = "nfs"
    client = NfsClient

    def __init__(self, cluster: Cluster, environment: dict[str, str], packages: Path, libraries: Path) -> None:
        super().__init__(cluster, environment)
        self._packages, self._libraries = packages, libraries
        self._hosts = {server: cluster.network.add_host(f"nfs-{server.value}") for server in Server}

    def prepare(self) -> None:
        super().prepare()
        self.cluster.run(f"nfs export create cephfs test /all {self} --client_addr {ROUTER} --squash no_root_squash")

    def server_command(self, server: Server) -> list[str]:
        host = self._hosts[server]
        run = self.cluster.words(f"nfs run test --data {self.cluster.root / host.name} --lib-dir {self._libraries}")
        return [*host.prefix, "unshare", "--mount", "sh", "-ec", SERVER_SCRIPT, str(self._packages), *run]

    def client_arguments(self, volume: Volume, server: Server) -> tuple[object, ...]:
        return self.name, volume.name, self._hosts[server].address
