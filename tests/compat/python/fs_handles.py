"""File handles on mounts of the file system `home`, which $IKA makes in the working directory. Needs root."""

import contextlib
import ctypes
import errno
import os
import struct
import subprocess
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path

from fs_posix import LIBC, checked

AT_FDCWD = -100
MS_REMOUNT = 32
# `struct file_handle` of FUSE: the length, the type, the halves of the node id, and the generation.
HANDLE = struct.Struct("IiIII")


def ika(line: str) -> None:
    subprocess.run([os.environ["IKA"], *line.split()], check=True)


@contextlib.contextmanager
def mounted(path: object) -> Iterator[Path]:
    point = Path(tempfile.mkdtemp(dir=".")).resolve()
    subprocess.run([os.environ["IKA"], "mount", f"home:/{path}", point], check=True)
    try:
        yield point
    finally:
        subprocess.run(["umount", point], check=True)


def evict(point: Path) -> None:
    """A remount makes the kernel drop the unused inodes of one mount."""
    checked(LIBC.mount(None, bytes(point), None, ctypes.c_ulong(MS_REMOUNT), None))


def handle_of(path: Path) -> bytes:
    handle = ctypes.create_string_buffer(struct.pack("I", 12), HANDLE.size)
    checked(LIBC.name_to_handle_at(AT_FDCWD, bytes(path), handle, ctypes.byref(ctypes.c_int()), 0))
    return handle.raw


@contextlib.contextmanager
def opened(point: Path, handle: bytes, flags: int = os.O_RDONLY) -> Iterator[int]:
    with contextlib.ExitStack() as stack:
        root = os.open(point, os.O_DIRECTORY)
        stack.callback(os.close, root)
        fd = LIBC.open_by_handle_at(root, handle, flags)
        checked(min(fd, 0))
        stack.callback(os.close, fd)
        yield fd


def read(point: Path, handle: bytes) -> bytes:
    with opened(point, handle) as fd:
        return os.read(fd, 99)


def path_of(point: Path, handle: bytes) -> str:
    with opened(point, handle) as fd:
        return str(Path(f"/proc/self/fd/{fd}").readlink().relative_to(point))


def is_stale(point: Path, handle: bytes) -> bool:
    try:
        with opened(point, handle):
            return False
    except OSError as error:
        if error.errno != errno.ESTALE:
            raise
        return True


def write(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)


class Handles(unittest.TestCase):
    def test_a_handle_follows_its_inode_into_another_mount(self) -> None:
        ika("fs subvolume create home followed")
        for source, below in ("", "plain"), ("", "volumes/followed"), ("volumes/followed", "own"), ("plain", "own"):
            with self.subTest(source=source, below=below):
                with mounted(source) as first:
                    base = first / below
                    write(base / "a/b/file", b"old")
                    (base / "a/link").symlink_to("target")
                    file, directory, link = (handle_of(base / name) for name in ("a/b/file", "a/b", "a/link"))
                    (base / "a").rename(base / "c")
                with mounted(source) as second, mounted(source) as other:
                    with opened(second, file, os.O_RDWR) as fd:
                        self.assertEqual(os.pread(fd, 99, 0), b"old")
                        write(other / below / "c/b/file", b"new")
                        self.assertEqual(os.pread(fd, 99, 0), b"new")
                        os.pwrite(fd, b"er", 3)
                    self.assertEqual(read(other, file), b"newer")
                    self.assertEqual(path_of(second, directory), f"{below}/c/b")
                    with opened(second, link, os.O_PATH) as fd:
                        self.assertEqual(os.readlink("", dir_fd=fd), "target")

    def test_the_handle_of_a_removed_inode_is_stale(self) -> None:
        ika("fs subvolume create home removed")
        with mounted("") as first, mounted("") as second:
            names = "gone/closed", "gone/open", "gone", "volumes/removed/file"
            for name in names[:2] + names[3:]:
                write(first / name, b"data")
            handles = [handle_of(first / name) for name in names]
            with (first / "gone/open").open():
                subprocess.run(["rm", "-r", first / "gone"], check=True)
                write(first / "gone/closed", b"successor")
                self.assertEqual([is_stale(second, handle) for handle in handles], [True, True, True, False])
        ika("fs subvolume rm home removed")
        with mounted("") as later:
            self.assertTrue(is_stale(later, handles[3]))

    def test_no_handle_reaches_outside_the_mount(self) -> None:
        ika("fs subvolume create home neighbour")
        with mounted("") as whole:
            for base in "confined", "volumes/neighbour":
                write(whole / base / "outside/file", b"secret")
                write(whole / base / "inside/leaving/file", b"data")
            for base in "confined", "volumes/neighbour":
                with self.subTest(base=base), mounted(f"{base}/inside") as inside:
                    own, leaving = handle_of(inside / "leaving/file"), handle_of(inside / "leaving")
                    names = "confined/outside/file", "volumes/neighbour/outside/file", "volumes", f"{base}/inside", base
                    for name in names:
                        foreign = handle_of(whole / name)
                        for generation in foreign[-4:], own[-4:], bytes(4):
                            self.assertTrue(is_stale(inside, foreign[:-4] + generation), name)
                    for upper in 0, 1 << 20, 1 << 31, (1 << 32) - 1:
                        self.assertTrue(is_stale(inside, HANDLE.pack(12, 0x81, upper, (1 << 32) - 1, 0)))
                    (whole / base / "inside/leaving").rename(whole / base / "outside/left")
                    evict(inside)
                    self.assertTrue(is_stale(inside, leaving))

    def test_a_handle_in_a_snapshot_never_opens_another_snapshot(self) -> None:
        ika("fs subvolume create home history")
        with mounted("volumes/history") as first:
            for name in "one", "two":
                write(first / "a/b/file", name.encode())
                (first / ".snap" / name).mkdir()
            files = {name: handle_of(first / ".snap" / name / "a/b/file") for name in ("one", "two")}
            directories = {name: handle_of(first / name) for name in (".snap", ".snap/one/a/b", "a/.snap/two/b")}
            for name, handle in directories.items():
                evict(first)
                self.assertEqual(path_of(first, handle), name)
            self.assertEqual(os.listdir(first), ["a"])
            evict(first)
            self.assertEqual([read(first, handle) for handle in files.values()], [b"one", b"two"])
        with mounted("volumes/history") as second:
            # The opposite order gives each snapshot the node ids that the other one had.
            swapped = [handle_of(second / ".snap" / name / "a/b/file") for name in ("two", "one")]
            self.assertEqual([handle[:-4] for handle in swapped], [handle[:-4] for handle in files.values()])
            evict(second)
            self.assertEqual([is_stale(second, handle) for handle in files.values()], [True, True])


if __name__ == "__main__":
    unittest.main()
