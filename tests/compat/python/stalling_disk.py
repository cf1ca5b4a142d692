"""Usage: stalling_disk.py FILE TRIGGER. Needs root.

Mounts a FUSE file over FILE, with the same content, and prints a line. While the file TRIGGER exists, its writes stand
still for the first half of each period.
"""

import ctypes
import errno
import os
import struct
import sys
import time

PERIOD_SECONDS = 5
WRITE_BYTES_MAX = 1 << 20
# From linux/fuse.h.
GETATTR, SETATTR, OPEN, READ, WRITE, STATFS, INIT = 3, 4, 14, 15, 16, 17, 26
RELEASE, FSYNC, FLUSH = 18, 20, 25
FORGET, INTERRUPT, BATCH_FORGET = 2, 36, 42
ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1, 1 << 5, 1 << 15, 1 << 22
DIRECT_IO = 1
HEADER_BYTES = 40


def execute(data: int, opcode: int, body: bytes) -> bytes | None:
    """Returns the body of the reply, or None if the request is not supported."""
    if opcode == INIT:
        flags = ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES
        return struct.pack("<4I2H2I2H32x", 7, 31, 0, flags, 64, 48, WRITE_BYTES_MAX, 1, 256, 0)
    if opcode in (GETATTR, SETATTR):
        size = os.fstat(data).st_size
        return struct.pack("<Q8x3Q36x7I", 3600, 1, size, size // 512, 0o100600, 1, 0, 0, 0, 4096, 0)
    if opcode == OPEN:
        return struct.pack("<QI4x", 0, DIRECT_IO)
    if opcode == STATFS:
        return struct.pack("<5Q3I28x", 1 << 22, 1 << 22, 1 << 22, 1, 0, 4096, 255, 4096)
    if opcode in (READ, WRITE):
        offset, length = struct.unpack_from("<8xQI", body)
        if opcode == READ:
            return os.pread(data, length, offset)
        return struct.pack("<I4x", os.pwrite(data, body[-length:], offset))
    return b"" if opcode in (RELEASE, FSYNC, FLUSH) else None


def main(path: str, trigger: str) -> None:
    data = os.open(path, os.O_RDWR)
    fuse = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0".encode()
    if ctypes.CDLL(None, use_errno=True).mount(b"disk", path.encode(), b"fuse", 0, options):
        sys.exit(f"cannot mount {path}: {os.strerror(ctypes.get_errno())}")
    print("mounted", flush=True)
    while True:
        try:
            request = os.read(fuse, WRITE_BYTES_MAX + 8192)
            opcode, unique = struct.unpack_from("<IQ", request, 4)
            if opcode in (FORGET, INTERRUPT, BATCH_FORGET):
                continue
            if opcode == WRITE and os.path.exists(trigger):
                time.sleep(max(0, PERIOD_SECONDS / 2 - time.monotonic() % PERIOD_SECONDS))
            reply = execute(data, opcode, request[HEADER_BYTES:])
            error = -errno.ENOSYS if reply is None else 0
            os.write(fuse, struct.pack("<IiQ", 16 + len(reply or b""), error, unique) + (reply or b""))
        except FileNotFoundError:
            # The kernel has withdrawn an interrupted request.
            continue


if __name__ == "__main__":
    main(*sys.argv[1:])
