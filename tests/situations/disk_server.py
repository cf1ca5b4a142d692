"""Usage: disk_server.py FILE CONTROL. Needs root.

Mounts a FUSE file over FILE, with the same content, and prints a line. It ends when the file is unmounted. The file
CONTROL, if it exists, has the fields of a `Fault` as JSON, and may change at any time.
"""

import contextlib
import ctypes
import errno
import json
import os
import select
import struct
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

WRITE_BYTES_MAX = 1 << 20
# From linux/fuse.h.
GETATTR, SETATTR, OPEN, READ, WRITE, STATFS, INIT = 3, 4, 14, 15, 16, 17, 26
RELEASE, FSYNC, FLUSH = 18, 20, 25
FORGET, INTERRUPT, BATCH_FORGET = 2, 36, 42
ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1, 1 << 5, 1 << 15, 1 << 22
DIRECT_IO, PARALLEL_DIRECT_WRITES = 1, 1 << 6
HEADER_BYTES = 40
SECTOR_BYTES = 4096
CONTROL_POLL_SECONDS = 0.2


@dataclass(frozen=True)
class Fault:
    """Times are in seconds."""

    # Added to each read and write.
    delay: float = 0
    # The disk stands still for this long at the start of each period.
    stall: float = 0
    period: float = 10
    hangs_reads: bool = False
    hangs_writes: bool = False
    # The offsets of sectors that fail each read until a write covers them. An offset that is listed again fails again.
    bad_sectors: Sequence[int] = ()

    @staticmethod
    def load(control: Path) -> "Fault":
        try:
            return Fault(**json.loads(control.read_bytes() or "{}"))
        except FileNotFoundError:
            return Fault()

    def due(self, opcode: int, arrival: float) -> float:
        """The time of a request's reply."""
        if opcode not in (READ, WRITE):
            return arrival
        if self.hangs_reads if opcode == READ else self.hangs_writes:
            return float("inf")
        return max(arrival + self.delay, arrival - arrival % self.period + self.stall)


def execute(data: int, opcode: int, body: bytes) -> bytes | None:
    """Returns the body of the reply, or None if the request is not supported."""
    if opcode == INIT:
        flags = ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES
        return struct.pack("<4I2H2I2H32x", 7, 31, 0, flags, 64, 48, WRITE_BYTES_MAX, 1, 256, 0)
    if opcode in (GETATTR, SETATTR):
        size = os.fstat(data).st_size
        return struct.pack("<Q8x3Q36x7I", 3600, 1, size, size // 512, 0o100600, 1, 0, 0, 0, 4096, 0)
    if opcode == OPEN:
        return struct.pack("<QI4x", 0, DIRECT_IO | PARALLEL_DIRECT_WRITES)
    if opcode == STATFS:
        return struct.pack("<5Q3I28x", 1 << 22, 1 << 22, 1 << 22, 1, 0, 4096, 255, 4096)
    if opcode in (READ, WRITE):
        offset, length = struct.unpack_from("<8xQI", body)
        if opcode == READ:
            return os.pread(data, length, offset)
        return struct.pack("<I4x", os.pwrite(data, body[-length:], offset))
    return b"" if opcode in (RELEASE, FSYNC, FLUSH) else None


def meets_bad_sector(bad: set[int], opcode: int, body: bytes) -> bool:
    """Removes the sectors that a write covers. A write of a part of one fails, because the disk must read it first."""
    if opcode not in (READ, WRITE) or not bad:
        return False
    offset, length = struct.unpack_from("<8xQI", body)
    if opcode == WRITE:
        bad -= {sector for sector in bad if offset <= sector <= offset + length - SECTOR_BYTES}
    return any(offset - SECTOR_BYTES < sector < offset + length for sector in bad)


def reply_to(fuse: int, data: int, request: bytes, bad: set[int]) -> None:
    opcode, unique = struct.unpack_from("<IQ", request, 4)
    if opcode not in (FORGET, INTERRUPT, BATCH_FORGET):
        fails = meets_bad_sector(bad, opcode, request[HEADER_BYTES:])
        reply = None if fails else execute(data, opcode, request[HEADER_BYTES:])
        error = -errno.EIO if fails else -errno.ENOSYS if reply is None else 0
        os.write(fuse, struct.pack("<IiQ", 16 + len(reply or b""), error, unique) + (reply or b""))


def serve(fuse: int, data: int, control: Path) -> None:
    # The requests without a reply, each with the time of its arrival.
    waiting: list[tuple[float, bytes]] = []
    timeout = None
    bad: set[int] = set()
    listed = 0
    while True:
        # ENOENT means that the kernel has withdrawn an interrupted request.
        with contextlib.suppress(FileNotFoundError, BlockingIOError):
            if select.select([fuse], [], [], timeout)[0]:
                waiting.append((time.monotonic(), os.read(fuse, WRITE_BYTES_MAX + 8192)))
        fault = Fault.load(control)
        bad, listed = bad.union(fault.bad_sectors[listed:]) & set(fault.bad_sectors), len(fault.bad_sectors)
        requests, waiting, timeout = waiting, [], None
        for arrival, request in requests:
            left = fault.due(struct.unpack_from("<I", request, 4)[0], arrival) - time.monotonic()
            if left > 0:
                waiting.append((arrival, request))
                timeout = min(left, timeout or CONTROL_POLL_SECONDS)
            else:
                with contextlib.suppress(FileNotFoundError):
                    reply_to(fuse, data, request, bad)


def main(path: str, control: str) -> None:
    data = os.open(path, os.O_RDWR)
    fuse = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
    options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0".encode()
    if ctypes.CDLL(None, use_errno=True).mount(b"disk", path.encode(), b"fuse", 0, options):
        sys.exit(f"cannot mount {path}: {os.strerror(ctypes.get_errno())}")
    print("mounted", flush=True)
    try:
        serve(fuse, data, Path(control))
    except OSError as error:
        if error.errno != errno.ENODEV:
            raise


if __name__ == "__main__":
    main(*sys.argv[1:])
