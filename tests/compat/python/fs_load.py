"""Load for the tests that kill daemons.

write DIR                Write files until standard input ends. After each byte of input, print the number of synced
                         files once five more are synced.
verify DIR COUNT         Check that the first COUNT files are intact.
freeze DIR OTHER PID     Stop the mount process of DIR while it has buffered data and a lock.
crash DIR OTHER PID      Kill the mount process of DIR while it has open files.
"""

import contextlib
import errno
import fcntl
import itertools
import os
import random
import select
import signal
import sys
import time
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
    # The other threads run until the main thread has taken the signal. They would flush the file when the MDS asks, and
    # a client that can no longer write needs no fence.
    while "\nState:\tT" not in Path(f"/proc/{process}/status").read_text():
        time.sleep(0.01)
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


def crash(directory, other, process):
    """Kills the process of the first mount, and then its successor."""
    clean, dirty = (os.open(directory / name, os.O_RDWR | os.O_CREAT | os.O_APPEND) for name in ("clean", "dirty"))
    for name in "open", "closed":
        (directory / name).write_text("old")
        assert (directory / name).read_text() == "old"
    reader, before = os.open(directory / "open", os.O_RDONLY), (directory / "closed").stat()
    os.write(clean, b"synced")
    os.fsync(clean)
    os.write(dirty, b"buffered")

    def kill(process):
        """Returns the standby. Starts no program, because that would close the files and so flush them."""
        while True:
            for status in Path("/proc").glob("[0-9]*/status"):
                with contextlib.suppress(OSError):
                    if b"\nPPid:\t%d\n" % process in status.read_bytes():
                        os.kill(process, signal.SIGKILL)
                        return int(status.parent.name)

    def assert_lost(fd):
        try:
            os.fsync(fd)
        except OSError as error:
            assert error.errno == errno.EIO, error
        else:
            raise AssertionError("a file that has lost data or a lock reports no error")

    process = kill(process)
    for name in "open", "closed":
        (other / name).write_text("new")
        os.utime(other / name, ns=(before.st_atime_ns, before.st_mtime_ns))
    os.write(clean, b" and continued")
    assert (os.pread(reader, 9, 0), (directory / "closed").read_text()) == (b"new", "new")
    assert (other / "clean").read_text() == "synced and continued"
    assert_lost(dirty)
    assert_lost(os.open(directory / "dirty", os.O_RDONLY))

    fcntl.flock(reader, fcntl.LOCK_EX)
    kill(process)
    assert_lost(reader)
    assert_lost(dirty)
    fcntl.flock(os.open(other / "open", os.O_RDONLY), fcntl.LOCK_EX)
    assert (directory / "open").read_text() == "new"


command, directory = sys.argv[1], Path(sys.argv[2])
if command == "write":
    write(directory)
elif command == "verify":
    verify(directory, int(sys.argv[3]))
elif command == "crash":
    crash(directory, Path(sys.argv[3]), int(sys.argv[4]))
else:
    freeze(directory, Path(sys.argv[3]), int(sys.argv[4]))
