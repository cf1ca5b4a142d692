"""The parts of a failover test that use one file: `hold`, `probe` or `verify`, and the file.

`hold` runs on the NFS client, and signals through files in its working directory. The others run on a FUSE mount.
"""

import errno
import fcntl
import os
import sys
import time
from pathlib import Path

RECORD_BYTES = 4096
RECORDS_PER_SYNC = 8


def record(number: int) -> bytes:
    return (b"%07d\n" % number) * (RECORD_BYTES // 8)


def hold(fd: int) -> None:
    """Writes under one lock until `stop` exists. The kernel fails each write with EIO once the lock is lost."""
    fcntl.lockf(fd, fcntl.LOCK_EX)
    count = 0
    while not Path("stop").exists():
        for _ in range(RECORDS_PER_SYNC):
            assert os.write(fd, record(count)) == RECORD_BYTES
            count += 1
            # Starts an unstable write, which the client has to repeat if the server loses it.
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
            time.sleep(0.05)
        os.fsync(fd)
        Path("synced.new").write_text(str(count))
        Path("synced.new").replace("synced")
    fcntl.lockf(fd, fcntl.LOCK_UN)


def probe(fd: int) -> None:
    try:
        fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        assert error.errno in (errno.EAGAIN, errno.EACCES), error
    else:
        sys.exit("the NFS client has lost its lock")


def verify(fd: int) -> None:
    """The lock is free, and the file has every record."""
    fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    count = int(Path("synced").read_text())
    assert os.fstat(fd).st_size == count * RECORD_BYTES
    for number in range(count):
        assert os.read(fd, RECORD_BYTES) == record(number), f"record {number} of {count}"


{"hold": hold, "probe": probe, "verify": verify}[sys.argv[1]](os.open(sys.argv[2], os.O_RDWR | os.O_CREAT))
