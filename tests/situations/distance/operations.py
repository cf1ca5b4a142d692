"""The operations whose costs are counted. Each class runs in a client process on one of the hosts.

A method prepares one operation with a new number, and returns the part that counts.
"""

import io
import os
import subprocess
import tarfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from .s3 import Endpoint, S3Connection

Action = Callable[[], object]
SMALL, MEDIUM, LARGE = 4 << 10, 64 << 10, 4 << 20
# Each attempt has an object of the image to itself.
IMAGE_OBJECT_BYTES = 4 << 20
ATTEMPTS_MAX = 24
ARCHIVED_FILES = 8
PAUSE = 6
# A gateway caches a bucket for less time than this, and forwards the garbage of an index faster.
SETTLE_SECONDS = 1.2


class Operations:
    _action: Action

    def prepare(self, name: str, number: int) -> None:
        self._action = getattr(self, name)(number)

    def run(self) -> float:
        """The seconds that the prepared operation takes."""
        began = time.monotonic()
        self._action()
        return time.monotonic() - began


class Objects(Operations):
    def __init__(self, pool: str) -> None:
        import rados

        self._cluster = rados.Rados(conffile="")
        self._cluster.connect()
        self._pool = self._cluster.open_ioctx(pool)

    def write(self, number: int) -> Action:
        return lambda: self._pool.write_full(f"object{number}", os.urandom(SMALL))

    def write_large(self, number: int) -> Action:
        return lambda: self._pool.write_full(f"large{number % ATTEMPTS_MAX}", os.urandom(LARGE))

    def read(self, number: int) -> Action:
        self.write(number)()
        return lambda: self._pool.read(f"object{number}", SMALL)


class Images(Objects):
    def __init__(self, pool: str, parent_bytes: int = SMALL) -> None:
        """The parent has `parent_bytes` at the start of each object."""
        import rbd

        super().__init__(pool)
        rbd.RBD().create(self._pool, "parent", 1 << 30, old_format=False)
        with rbd.Image(self._pool, "parent") as parent:
            for number in range(ATTEMPTS_MAX):
                parent.write(os.urandom(parent_bytes), number * IMAGE_OBJECT_BYTES)
            parent.create_snap("base")
            parent.protect_snap("base")
        rbd.RBD().clone(self._pool, "parent", "base", self._pool, "clone")
        rbd.RBD().create(self._pool, "plain", 1 << 30, old_format=False)
        self._clone, self._plain = (rbd.Image(self._pool, name) for name in ("clone", "plain"))
        for image in self._clone, self._plain:
            # The first write takes the exclusive lock.
            self._write(image, ATTEMPTS_MAX)()

    @staticmethod
    def _write(image: Any, number: int) -> Action:
        return lambda: (image.write(os.urandom(SMALL), number * IMAGE_OBJECT_BYTES), image.flush())

    def first_write(self, number: int) -> Action:
        return self._write(self._plain, number)

    def write(self, number: int) -> Action:
        return self._write(self._plain, ATTEMPTS_MAX)

    def read(self, number: int) -> Action:
        return lambda: self._plain.read(ATTEMPTS_MAX * IMAGE_OBJECT_BYTES, SMALL)

    def read_hole(self, number: int) -> Action:
        return lambda: self._plain.read((ATTEMPTS_MAX + 1 + number) * IMAGE_OBJECT_BYTES, SMALL)

    def read_parent(self, number: int) -> Action:
        return lambda: self._clone.read(number * IMAGE_OBJECT_BYTES, SMALL)

    def _read_parent_in(self, size: int, number: int) -> Action:
        start = number * IMAGE_OBJECT_BYTES
        return lambda: [self._clone.read(offset, size) for offset in range(start, start + LARGE, size)]

    def read_parent_large(self, number: int) -> Action:
        return self._read_parent_in(1 << 20, number)

    def read_parent_medium(self, number: int) -> Action:
        return self._read_parent_in(MEDIUM, number)

    def first_write_of_clone(self, number: int) -> Action:
        return self._write(self._clone, number)


class Buckets(Operations):
    def __init__(self, endpoint: Endpoint, other: Endpoint | None = None) -> None:
        """The gateway `other` stores the keys that the measured one must not have seen."""
        self._s3, self._other = S3Connection(endpoint), other or endpoint
        self._s3.request("PUT", "/bucket")
        self._keys = 0
        self.overwrite(0)()

    def _new_key(self) -> str:
        self._keys += 1
        return f"/bucket/key{self._keys}"

    def _put(self, size: int, key: str) -> Action:
        body = os.urandom(size)
        return lambda: self._s3.request("PUT", key, body)

    def _stored(self, size: int) -> str:
        self._put(size, key := self._new_key())()
        return key

    def _on_stored(self, method: str, size: int) -> Action:
        key = self._stored(size)
        return lambda: self._s3.request(method, key)

    def _settle(self) -> None:
        """Keeps a long preparation from adding round trips: a read waits for the background writes to its leaf."""
        time.sleep(SETTLE_SECONDS)
        # This fills the caches of the bucket and the account again.
        self.overwrite(0)()

    def _stored_elsewhere(self) -> str:
        S3Connection(self._other).request("PUT", key := self._new_key(), os.urandom(SMALL))
        self._settle()
        return key

    def put_small(self, number: int) -> Action:
        return self._put(SMALL, self._new_key())

    def put_medium(self, number: int) -> Action:
        return self._put(MEDIUM, self._new_key())

    def put_large(self, number: int) -> Action:
        return self._put(LARGE, self._new_key())

    def overwrite_after_new_keys(self, number: int) -> Action:
        return self._put(SMALL, self._stored(SMALL))

    def overwrite(self, number: int) -> Action:
        return self._put(SMALL, "/bucket/overwritten")

    def overwrite_unseen(self, number: int) -> Action:
        """The cost must not depend on whether the gateway's previous PUTs were overwrites."""
        for _ in range(4):
            self.overwrite(number)()
        return self._put(SMALL, self._stored_elsewhere())

    def overwrite_unseen_among_new(self, number: int) -> Action:
        self._stored(SMALL)
        return self._put(SMALL, self._stored_elsewhere())

    def get_small(self, number: int) -> Action:
        return self._on_stored("GET", SMALL)

    def get_medium(self, number: int) -> Action:
        return self._on_stored("GET", MEDIUM)

    def get_large(self, number: int) -> Action:
        return self._on_stored("GET", LARGE)

    def get_after_pause(self, number: int) -> Action:
        action = self.get_small(number)
        time.sleep(PAUSE)
        return action

    def head(self, number: int) -> Action:
        return self._on_stored("HEAD", SMALL)

    def list_keys(self, number: int) -> Action:
        return lambda: self._s3.request("GET", "/bucket", **{"list-type": "2"})

    def delete(self, number: int) -> Action:
        return self._on_stored("DELETE", SMALL)

    def delete_unseen(self, number: int) -> Action:
        key = self._stored_elsewhere()
        return lambda: self._s3.request("DELETE", key)

    def delete_listed(self, number: int) -> Action:
        action = self.delete_unseen(number)
        self.list_keys(number)()
        return action

    def _copy(self, size: int) -> Action:
        source, target = self._stored(size), self._new_key()
        return lambda: self._s3.request("PUT", target, copy_of=source)

    def copy_medium(self, number: int) -> Action:
        return self._copy(MEDIUM)

    def copy_large(self, number: int) -> Action:
        return self._copy(LARGE)

    def create_upload(self, number: int) -> Action:
        self._upload_key = self._new_key()

        def create() -> None:
            reply = self._s3.request("POST", self._upload_key, uploads="")
            self._upload = ElementTree.fromstring(reply).findtext("{*}UploadId", "")

        return create

    def _part(self, part: int) -> Action:
        body = os.urandom(MEDIUM)
        self._settle()
        return lambda: self._s3.request("PUT", self._upload_key, body, partNumber=str(part), uploadId=self._upload)

    def first_part(self, number: int) -> Action:
        self.create_upload(number)()
        return self._part(1)

    def next_part(self, number: int) -> Action:
        self.first_part(number)()
        return self._part(2)

    def complete_upload(self, number: int) -> Action:
        self.first_part(number)()
        part = f"<Part><PartNumber>1</PartNumber><ETag>{self._s3.etag}</ETag></Part>"
        body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
        self._settle()
        return lambda: self._s3.request("POST", self._upload_key, body, uploadId=self._upload)


class Files(Operations):
    def __init__(self, directory: Path) -> None:
        self._directory, self._names = directory, 0
        self._database = os.open(directory / "database", os.O_WRONLY | os.O_CREAT)
        os.write(self._database, bytes(MEDIUM))
        os.fsync(self._database)

    def _new_path(self) -> Path:
        self._names += 1
        return self._directory / f"name{self._names}"

    def make_directory(self, number: int) -> Action:
        return self._new_path().mkdir

    def create(self, number: int) -> Action:
        return lambda: self._new_path().write_bytes(os.urandom(SMALL))

    def rename(self, number: int) -> Action:
        (old := self._new_path()).touch()
        return lambda: old.rename(self._new_path())

    def unlink(self, number: int) -> Action:
        (path := self._new_path()).touch()
        return path.unlink

    def append(self, number: int) -> Action:
        return lambda: (os.write(self._database, os.urandom(SMALL)), os.fsync(self._database))

    def overwrite(self, number: int) -> Action:
        return lambda: (os.pwrite(self._database, os.urandom(SMALL), 0), os.fdatasync(self._database))

    def untar(self, number: int) -> Action:
        (target := self._new_path()).mkdir()
        content = io.BytesIO()
        with tarfile.open(fileobj=content, mode="w") as archive:
            for name in range(ARCHIVED_FILES):
                member = tarfile.TarInfo(f"file{name}")
                member.size = SMALL
                archive.addfile(member, io.BytesIO(os.urandom(SMALL)))
        return lambda: subprocess.run(["tar", "-x", "-C", target], input=content.getvalue(), check=True)
