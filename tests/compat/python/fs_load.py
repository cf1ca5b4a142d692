"""Load for the tests that kill daemons.

write DIR                Write files until standard input ends. After each byte of input, print the number of synced
                         files once five more are synced.
verify DIR COUNT         Check that the first COUNT files are intact.
freeze DIR OTHER PID     Stop the mount process of DIR while it has buffered data and a lock.
"""

import fcntl
import itertools
import os
import random
import select
import signal
import sys
from pathlib import Path


def content(number):
    draw = random.Random(number)
    return draw.randbytes(draw.choice([10, 5000, 200_000]))


def write(directory):
    log = os.open(directory / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    fcntl.lockf(log, fcntl.LOCK_EX)
    unlinked = os.open(directory / "unlinked", os.O_RDWR | os.O_CREAT)
    os.unlink(directory / "unlinked")
    report_at = None
    for number in itertools.count():
        with open(directory / "new", "xb") as file:
            file.write(content(number))
            file.flush()
            os.fsync(file.fileno())
        os.rename(directory / "new", directory / str(number))
        os.write(log, b"%d\n" % number)
        os.fsync(log)
        os.pwrite(unlinked, b"%9d" % number, 0)
        assert os.pread(unlinked, 99, 0) == b"%9d" % number
        if number == report_at:
            print(number + 1, flush=True)
        if select.select([0], [], [], 0)[0]:
            if not os.read(0, 1):
                return
            report_at = number + 5


def verify(directory, count):
    for number in range(count):
        assert (directory / str(number)).read_bytes() == content(number), number
    lines = (directory / "log").read_bytes().split()
    assert len(lines) >= count and lines == [b"%d" % number for number in range(len(lines))], lines


def freeze(directory, other, process):
    fd = os.open(directory / "file", os.O_RDWR | os.O_CREAT)
    fcntl.lockf(fd, fcntl.LOCK_EX)
    os.pwrite(fd, b"synced", 0)
    os.fsync(fd)
    os.pwrite(fd, b"buffered", 6)
    os.kill(process, signal.SIGSTOP)
    try:
        with open(other / "file", "r+b", buffering=0) as file:
            fcntl.lockf(file, fcntl.LOCK_EX)
            assert file.read(6) == b"synced"
            file.write(b" by the other mount")
    finally:
        os.kill(process, signal.SIGCONT)
    try:
        os.pwrite(fd, b"stale", 0)
        os.fsync(fd)
    except OSError:
        pass
    else:
        raise AssertionError("the fenced client could still write")
    assert (other / "file").read_bytes() == b"synced by the other mount"


command, directory = sys.argv[1], Path(sys.argv[2])
if command == "write":
    write(directory)
elif command == "verify":
    verify(directory, int(sys.argv[3]))
else:
    freeze(directory, Path(sys.argv[3]), int(sys.argv[4]))
