"""POSIX semantics of the mounts in $FIRST and $SECOND, which show the same file system. Needs root."""

import contextlib
import ctypes
import errno
import fcntl
import mmap
import os
import signal
import socket
import sqlite3
import stat
import struct
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

LIBC = ctypes.CDLL(None, use_errno=True)
MIB = 1 << 20


def checked(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def rename2(old, new, flags):
    checked(LIBC.renameat2(-100, bytes(old), -100, bytes(new), flags))


def fallocate(fd, mode, offset, length):
    checked(LIBC.fallocate(fd, mode, ctypes.c_int64(offset), ctypes.c_int64(length)))


def acl(owner, user, group, mask, other):
    """An ACL with one named user, 1000."""
    entries = [(1, owner, -1), (2, user, 1000), (4, group, -1), (16, mask, -1), (32, other, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


@contextlib.contextmanager
def user(uid, groups=()):
    os.setgroups(groups)
    os.setegid(uid)
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
        os.setgroups([])


def together(*calls):
    """Runs each function with its arguments in a thread, and raises the first error."""
    with ThreadPoolExecutor(len(calls)) as pool:
        return [running.result() for running in [pool.submit(*call) for call in calls]]


def eventually(probe):
    """Returns the first true result of a function, or its last result after two minutes."""
    deadline = time.monotonic() + 120
    while not (result := probe()) and time.monotonic() < deadline:
        time.sleep(0.05)
    return result


def copy_with(transfer, fd, offset):
    """Copies from an offset to the end, without a call that makes the kernel request the size."""
    with tempfile.TemporaryFile() as copy:
        while length := transfer(fd, copy.fileno(), offset):
            offset += length
        return os.pread(copy.fileno(), MIB, 0)


def send(fd, target, offset):
    return os.sendfile(target, fd, offset, MIB)


def splice(fd, target, offset):
    reader, writer = os.pipe()
    with open(reader, "rb") as pipe:
        with open(writer, "wb"):
            os.splice(fd, writer, MIB, offset_src=offset)
        return os.write(target, pipe.read())


def read_mapped(fd, offset, length):
    """Returns the mapped bytes up to the first page that would raise SIGBUS. The module mmap would call fstat."""
    LIBC.mmap.restype = ctypes.c_void_p
    start = LIBC.mmap(None, ctypes.c_size_t(length), mmap.PROT_READ, mmap.MAP_SHARED, fd, ctypes.c_int64(offset))
    with tempfile.TemporaryFile() as copy:
        for page in range(start, start + length, mmap.PAGESIZE):
            if LIBC.write(copy.fileno(), ctypes.c_void_p(page), ctypes.c_size_t(mmap.PAGESIZE)) < 0:
                break
        checked(LIBC.munmap(ctypes.c_void_p(start), ctypes.c_size_t(length)))
        return os.pread(copy.fileno(), length, 0)


class Case(unittest.TestCase):
    def setUp(self):
        os.umask(0o022)
        self.a = Path(os.environ["FIRST"], self._testMethodName)
        self.b = Path(os.environ["SECOND"], self._testMethodName)
        self.a.mkdir()

    def open(self, path, flags=os.O_RDWR | os.O_CREAT):
        fd = os.open(path, flags, 0o644)
        self.addCleanup(os.close, fd)
        return fd

    def fails(self, code, call, *arguments):
        with self.assertRaises(OSError) as caught:
            call(*arguments)
        self.assertEqual(errno.errorcode[caught.exception.errno], errno.errorcode[code])


class OneMount(Case):
    def test_links_and_open_after_unlink(self):
        file, link = self.a / "file", self.a / "link"
        fd = self.open(file)
        os.link(file, link)
        self.assertEqual((link.stat().st_nlink, link.stat().st_ino), (2, file.stat().st_ino))
        file.unlink()
        link.unlink()
        os.write(fd, b"still here")
        os.fsync(fd)
        self.assertEqual((os.pread(fd, 99, 0), os.fstat(fd).st_nlink), (b"still here", 0))
        link.symlink_to("x" * 4000)
        self.assertEqual(os.readlink(link), "x" * 4000)

    def test_a_read_sees_a_completed_asynchronous_direct_write(self):
        path, size = self.a / "f", 256 << 10
        path.write_bytes(bytes(size))
        loop = f"import os\nfd = os.open({str(path)!r}, os.O_RDONLY)\nwhile True: os.pread(fd, {size}, 0)"
        reader = subprocess.Popen([sys.executable, "-c", loop])
        self.addCleanup(reader.wait)
        self.addCleanup(reader.kill)
        direct, cached = self.open(path, os.O_WRONLY | os.O_DIRECT), self.open(path, os.O_RDONLY)
        setup, submit, wait = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[os.uname().machine]
        block, context, one = mmap.mmap(-1, size), ctypes.c_ulong(), ctypes.c_long(1)
        address, event = ctypes.addressof(ctypes.c_char.from_buffer(block)), ctypes.create_string_buffer(32)
        request = ctypes.pointer(ctypes.create_string_buffer(struct.pack("<16xHhIQQ24x", 1, 0, direct, address, size)))
        self.assertEqual(LIBC.syscall(setup, one, ctypes.byref(context)), 0)
        for value in range(1, 200):
            block[:] = bytes([value]) * size
            self.assertEqual(LIBC.syscall(submit, context, one, ctypes.byref(request)), 1)
            self.assertEqual(LIBC.syscall(wait, context, one, one, event, None), 1)
            self.assertEqual(set(os.pread(cached, size, 0)), {value})

    def test_special_files(self):
        os.mkfifo(self.a / "fifo")
        os.mknod(self.a / "device", stat.S_IFCHR | 0o600, os.makedev(259, 70000))
        with socket.socket(socket.AF_UNIX) as server:
            server.bind(f"/proc/self/fd/{self.open(self.a, os.O_RDONLY)}/socket")
        self.assertTrue((self.b / "fifo").is_fifo() and (self.b / "socket").is_socket())
        self.assertEqual((self.b / "device").stat().st_rdev, os.makedev(259, 70000))

    def test_names(self):
        names = [b"\xff\xfe", b"with space\n", "é".encode() * 127, b"n" * 255]
        for name in names:
            os.mkdir(bytes(self.a) + b"/" + name)
        self.assertEqual(sorted(os.listdir(bytes(self.a))), sorted(names))
        self.assertEqual(self.a.stat().st_nlink, 6)
        self.fails(errno.ENAMETOOLONG, os.mkdir, self.a / ("n" * 256))
        self.fails(errno.ENOTEMPTY, os.rmdir, self.a)

    def test_rename(self):
        one, two, full = self.a / "one", self.a / "two", self.a / "full"
        one.write_text("1")
        two.mkdir()
        (full / "inner").mkdir(parents=True)
        self.fails(errno.EEXIST, rename2, one, two, 1)
        self.fails(errno.ENOTEMPTY, os.rename, two, full)
        self.fails(errno.EINVAL, os.rename, full, full / "inner" / "x")
        rename2(one, two, 2)
        self.assertTrue(one.is_dir() and two.read_text() == "1")
        os.rename(one, full / "inner")
        self.assertEqual((self.a.stat().st_nlink, full.stat().st_nlink), (3, 3))

    def test_times(self):
        file = self.a / "file"
        fd = self.open(file)
        for times in [(1_234_567_890_123_456_789, 2**33 * 10**9 + 1), (-1_200_000_001, -5 * 10**9)]:
            os.write(fd, b"buffered")
            os.utime(file, ns=times)
            os.fsync(fd)
            for seen in [file.stat(), (self.b / "file").stat()]:
                self.assertEqual((seen.st_atime_ns, seen.st_mtime_ns), times)
        os.write(fd, b"x")
        self.assertGreater(file.stat().st_mtime_ns, 0)

    def test_sparse_files_and_holes(self):
        fd = self.open(self.a / "file")
        os.pwrite(fd, b"end", 5 << 30)
        self.assertEqual(os.pread(fd, 9, (5 << 30) - 2), b"\0\0end")
        os.ftruncate(fd, 0)
        os.pwrite(fd, b"x" * 8192, 4 * MIB - 4096)
        fallocate(fd, 3, 4 * MIB - 1, 2)
        self.assertEqual(os.pread(fd, 4, 4 * MIB - 2), b"x\0\0x")
        fallocate(fd, 0, 0, 5 * MIB)
        self.assertEqual(os.fstat(fd).st_size, 5 * MIB)
        self.fails(errno.EFBIG, os.pwrite, fd, b"x", 1 << 60)

    def test_xattrs(self):
        file = self.a / "file"
        file.touch()
        os.setxattr(file, "user.a", b"\0" * 60000, os.XATTR_CREATE)
        os.setxattr(file, "trusted.b", b"")
        self.fails(errno.EEXIST, os.setxattr, file, "user.a", b"", os.XATTR_CREATE)
        self.fails(errno.ENODATA, os.setxattr, file, "user.c", b"", os.XATTR_REPLACE)
        self.assertEqual(sorted(os.listxattr(file)), ["trusted.b", "user.a"])
        with user(1000):
            self.assertEqual((os.listxattr(file), len(os.getxattr(file, "user.a"))), (["user.a"], 60000))
        os.removexattr(file, "user.a")
        self.fails(errno.ENODATA, os.getxattr, file, "user.a")

    def test_permissions(self):
        file = self.a / "file"
        file.write_text("x")
        os.chown(file, 0, 2000)
        file.chmod(0o640)
        self.a.chmod(0o1777)
        with user(1000):
            self.fails(errno.EACCES, file.read_text)
            self.fails(errno.EPERM, file.unlink)
            self.fails(errno.EPERM, file.chmod, 0o777)
        with user(1000, [2000]):
            self.assertEqual(file.read_text(), "x")
        for flags in [os.O_WRONLY, os.O_WRONLY | os.O_APPEND, os.O_WRONLY | os.O_TRUNC]:
            file.chmod(0o6777)
            with user(1000):
                os.write(self.open(file, flags), b"y")
            self.assertEqual(stat.S_IMODE(file.stat().st_mode), 0o777)

    def test_chown_without_ids_clears_the_set_id_bits_only_for_the_owner(self) -> None:
        for path, owners_mode in (self.a / "file", 0o755), (self.a, 0o6755):
            path.touch()
            os.chown(path, 1000, 1000)
            path.chmod(0o6755)
            for uid, mode in (2000, 0o6755), (1000, owners_mode):
                with user(uid), contextlib.suppress(PermissionError):
                    os.chown(path, -1, -1)
                self.assertEqual(stat.S_IMODE(path.stat().st_mode), mode)

    def test_set_gid_directory(self):
        os.chown(self.a, 0, 2000)
        self.a.chmod(0o2777)
        with user(1000):
            (self.a / "inner").mkdir()
        inner = (self.a / "inner").stat()
        self.assertEqual((inner.st_uid, inner.st_gid, stat.S_IMODE(inner.st_mode)), (1000, 2000, 0o2755))

    def test_acls(self):
        os.setxattr(self.a, "system.posix_acl_default", acl(7, 7, 0, 7, 0))
        file = self.a / "file"
        file.write_text("x")
        self.assertEqual(stat.S_IMODE(file.stat().st_mode), 0o660)
        with user(1000):
            file.write_text("y")
        with user(1001):
            self.fails(errno.EACCES, file.read_text)
        file.chmod(0o640)
        self.assertEqual(os.getxattr(file, "system.posix_acl_access"), acl(6, 7, 0, 4, 0))
        with user(1000):
            self.fails(errno.EACCES, file.write_text, "z")

    def test_a_listing_is_stable_while_entries_are_removed(self):
        names = {f"{'n' * 100}{number}" for number in range(280)}
        (self.a / "seed").touch()
        for name in names:
            os.link(self.a / "seed", self.a / name)
        seen = []
        for entry in os.scandir(self.a):
            seen.append(entry.name)
            os.unlink(entry)
        self.assertEqual(sorted(seen), sorted(names | {"seed"}))

    def shell(self, script):
        return subprocess.check_output(["unshare", "-m", "bash", "-ec", script], cwd=self.a, text=True)

    def test_holes_are_found_and_take_no_blocks(self):
        fd = self.open(self.a / "file")
        os.pwrite(fd, b"start", 0)
        os.pwrite(fd, b"end", 64 * MIB)
        os.ftruncate(fd, 99 * MIB)
        self.assertEqual((os.lseek(fd, 0, os.SEEK_HOLE), os.lseek(fd, 4 * MIB, os.SEEK_DATA)), (4 * MIB, 64 * MIB))
        self.fails(errno.ENXIO, os.lseek, fd, 65 * MIB, os.SEEK_DATA)
        self.assertLess(os.fstat(fd).st_blocks * 512, 5 * MIB)
        with mmap.mmap(fd, 1, offset=32 * MIB) as mapped:
            mapped[0] = 1
            self.assertEqual(os.lseek(fd, 4 * MIB, os.SEEK_DATA), 32 * MIB)

    def test_a_copy_into_an_unnamed_file_can_be_linked(self):
        (self.a / "source").write_text("content")
        fd = self.open(self.a, os.O_TMPFILE | os.O_RDWR)
        self.assertEqual(os.copy_file_range(self.open(self.a / "source"), fd, 99), 7)
        self.assertEqual((os.fstat(fd).st_nlink, os.listdir(self.b)), (0, ["source"]))
        checked(LIBC.linkat(fd, b"", -100, bytes(self.a / "copy"), 0x1000))
        self.assertEqual((os.fstat(fd).st_nlink, (self.b / "copy").read_text()), (1, "content"))

    def test_the_upper_directory_of_an_overlay(self):
        mount = "mkdir l u w m; echo x >l/f; mount -t overlay o -o lowerdir=l,upperdir=u,workdir=w m"
        self.assertEqual(self.shell(f"{mount}; mv m/f m/g; ls m; cat m/g; umount m"), "g\nx\n")

    def test_a_removed_fifo_stays_usable(self):
        os.mkfifo(self.a / "fifo")
        fd = self.open(self.a / "fifo")
        (self.b / "fifo").unlink()
        self.assertEqual(os.fstat(fd).st_nlink, 0)

    def test_each_path_into_a_snapshot_keeps_its_parents(self):
        (self.a / "inner").mkdir()
        snapshot = self.a.parent / ".snap/paths"
        snapshot.mkdir()
        self.addCleanup(snapshot.rmdir)
        fd = self.open(snapshot / self.a.name / "inner", os.O_RDONLY)
        os.listdir(self.a / ".snap/paths/inner")
        self.assertEqual(os.stat("../..", dir_fd=fd).st_ino, snapshot.stat().st_ino)

    def test_an_acl_from_outside_the_group_clears_set_gid(self):
        fd = self.open(self.a / "file")
        os.chown(fd, 1000, 77)
        os.chmod(fd, 0o2755)
        for groups, mode in [([77], 0o2755), ([], 0o755)]:
            with user(1000, groups):
                os.setxattr(fd, "system.posix_acl_access", acl(7, 5, 5, 5, 5))
            self.assertEqual(stat.S_IMODE(os.fstat(fd).st_mode), mode)

    def test_flock_and_fcntl_locks_are_independent(self):
        fd = self.open(self.a / "file")
        fcntl.flock(fd, fcntl.LOCK_EX)
        fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def test_statfs(self):
        space = os.statvfs(self.a)
        self.assertTrue(0 < space.f_bavail <= space.f_blocks and space.f_namemax == 255, space)


class TwoMounts(Case):
    def test_names_and_attributes(self):
        self.assertFalse((self.b / "file").exists())
        (self.a / "file").write_text("x")
        self.assertEqual(os.listdir(self.b), ["file"])
        with user(1000):
            self.assertEqual((self.b / "file").read_text(), "x")
        os.setxattr(self.a / "file", "system.posix_acl_access", acl(6, 0, 4, 4, 4))
        with user(1000):
            self.fails(errno.EACCES, (self.b / "file").read_text)
        (self.a / "file").rename(self.a / "moved")
        self.assertEqual((os.listdir(self.b), (self.b / "file").exists()), (["moved"], False))

    def test_open_files_see_each_write(self):
        one, two = self.open(self.a / "file"), self.open(self.b / "file")
        for number in range(40):
            writer, reader = (one, two) if number % 5 else (two, one)
            os.pwrite(writer, b"%04d" % number, 4094)
            self.assertEqual(os.pread(reader, 9, 4094), b"%04d" % number)
        os.ftruncate(one, 4095)
        self.assertEqual((os.fstat(two).st_size, os.pread(two, 9, 4094)), (4095, b"0"))

    def test_copies_and_mappings_follow_the_size_that_the_other_mount_has_set(self):
        def copy_range(fd, target, offset):
            length = os.copy_file_range(fd, spare, MIB, offset, 0)
            return os.write(target, os.pread(spare, length, 0))

        spare, page = self.open(self.b / "spare"), mmap.PAGESIZE
        readers = [lambda fd, transfer=transfer: copy_with(transfer, fd, 0) for transfer in (send, splice, copy_range)]
        for number, read in enumerate([*readers, lambda fd: read_mapped(fd, 0, 9 * page)]):
            with self.subTest(number):
                one = self.open(self.a / str(number))
                os.write(one, b"a" * page)
                two = self.open(self.b / str(number), os.O_RDONLY)
                self.assertEqual(read(two), b"a" * page)
                os.write(one, b"b" * 3 * page)
                self.assertEqual(read(two), b"a" * page + b"b" * 3 * page)
                os.ftruncate(one, 2 * page)
                self.assertEqual(read(two), b"a" * page + b"b" * page)
                os.ftruncate(one, 3 * page)
                self.assertEqual(read(two), b"a" * page + b"b" * page + bytes(page))

    def test_data_beyond_the_old_end_is_mapped_under_a_lock(self):
        one, two, page = self.open(self.a / "file"), self.open(self.b / "file"), mmap.PAGESIZE
        locks = [(fcntl.flock, fcntl.LOCK_EX), (fcntl.lockf, fcntl.LOCK_SH), (fcntl.lockf, fcntl.LOCK_EX)]
        for number, (lock, kind) in enumerate(locks):
            os.write(one, b"x" * page)
            lock(two, kind)
            self.assertEqual(read_mapped(two, number * page, page), b"x" * page)
            lock(two, fcntl.LOCK_UN)

    def test_data_beyond_the_old_end_is_sent_while_the_writer_has_the_file_open(self):
        reader = self.open(self.b / "file", os.O_RDONLY | os.O_CREAT)
        os.write(self.open(self.a / "file"), b"data")
        self.assertEqual(eventually(lambda: copy_with(send, reader, 0)), b"data")

    def test_a_working_directory_follows_its_move(self):
        def working_directory():
            with contextlib.suppress(FileNotFoundError):
                return os.getcwd()

        (self.a / "queue/job").mkdir(parents=True)
        (self.a / "done").mkdir()
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.b / "queue/job")
        (self.a / "queue/job").rename(self.a / "done/moved")
        self.assertFalse((self.b / "queue/job").exists())
        self.assertEqual((eventually(working_directory), os.listdir("..")), (str(self.b / "done/moved"), ["moved"]))

    def test_a_moved_directory_has_its_new_parent(self):
        (self.a / "old/moved").mkdir(parents=True)
        (self.a / "new").mkdir()
        fd = self.open(self.b / "old/moved", os.O_RDONLY)
        (self.a / "old/moved").rename(self.a / "new/moved")
        parent = (self.a / "new").stat().st_ino
        self.assertEqual((os.stat("..", dir_fd=fd).st_ino, (self.b / "new/moved/..").stat().st_ino), (parent, parent))

    def test_a_file_that_the_other_mount_unlinks_stays_readable(self):
        (self.a / "file").write_text("content")
        fd = self.open(self.b / "file")
        (self.a / "file").unlink()
        self.assertEqual((os.pread(fd, 99, 0), os.fstat(fd).st_nlink), (b"content", 0))

    def test_appends_are_atomic(self):
        def append(fd, letter):
            for _ in range(30):
                os.write(fd, letter * 2999 + b"\n")

        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
        writers = [(self.open(self.a / "log", flags), b"a"), (self.open(self.b / "log", flags), b"b")]
        threads = [threading.Thread(target=append, args=writer) for writer in writers]
        [thread.start() for thread in threads]
        [thread.join() for thread in threads]
        self.assertEqual(sorted((self.a / "log").read_bytes().split()), [b"a" * 2999] * 30 + [b"b" * 2999] * 30)

    def test_an_append_mode_that_is_set_after_the_open_holds(self):
        one, two = self.open(self.a / "log"), self.open(self.b / "log")
        for fd in one, two:
            fcntl.fcntl(fd, fcntl.F_SETFL, os.O_APPEND)
        for fd, line in [(one, b"a"), (two, b"bb"), (one, b"ccc"), (two, b"d")]:
            os.write(fd, line)
        self.assertEqual((os.pread(one, 99, 0), os.pread(two, 99, 0)), (b"abbcccd", b"abbcccd"))

    def test_mapped_writes_are_seen_after_msync(self):
        (self.a / "file").write_bytes(bytes(8192))
        reader = self.open(self.b / "file")
        self.assertEqual(os.pread(reader, 4, 4094), bytes(4))
        with mmap.mmap(self.open(self.a / "file"), 0) as mapped:
            mapped[4094:4098] = b"data"
            mapped.flush()
            self.assertEqual(os.pread(reader, 4, 4094), b"data")

    def test_both_mounts_store_into_the_same_mapped_pages(self) -> None:
        offsets = range(0, 3 * mmap.PAGESIZE, mmap.PAGESIZE)
        (self.a / "file").write_bytes(bytes(offsets.stop))
        files = [self.open(side / "file") for side in (self.a, self.b)]
        with mmap.mmap(files[0], 0) as one, mmap.mmap(files[1], 0) as two:
            for value in range(1, 13):
                for offset in offsets:
                    one[offset], two[offset + 1] = value, value
                if value % 3 == 0:
                    os.ftruncate(files[0], offsets.stop + value)
                if value % 2 == 0:
                    together((one.flush,), (two.flush,))
                one.flush()
                two.flush()
                for view in one, two:
                    self.assertEqual([view[offset : offset + 2] for offset in offsets], [bytes([value, value])] * 3)

    def test_a_write_back_of_mapped_pages_during_a_truncation_overwrites_no_store(self) -> None:
        def truncate(size: int) -> None:
            try:
                os.ftruncate(files[0], size)
            finally:
                done.set()

        def write_back() -> None:
            # SYNC_FILE_RANGE_WRITE starts the write-back as the kernel's flusher does, without the inode's lock.
            while not done.wait(0.002):
                checked(LIBC.sync_file_range(files[0], ctypes.c_int64(0), ctypes.c_int64(0), 2))

        (self.a / "file").write_bytes(bytes(mmap.PAGESIZE))
        files = [self.open(side / "file") for side in (self.a, self.b)]
        with mmap.mmap(files[0], 0) as one, mmap.mmap(files[1], 0) as two:
            for value in range(1, 5):
                done = threading.Event()
                one[0], two[1] = value, value
                together((truncate, mmap.PAGESIZE + value), (write_back,))
                one.flush()
                two.flush()
                self.assertEqual([one[:2], two[:2]], [bytes([value, value])] * 2)

    def test_files_that_bypass_the_page_cache_can_be_mapped(self) -> None:
        appender = self.open(self.a / "log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
        os.write(appender, b"first")
        for side in self.a, self.b:
            with mmap.mmap(self.open(side / "log", os.O_RDONLY), 0, prot=mmap.PROT_READ) as view:
                self.assertEqual(view[:], b"first")
        if tuple(map(int, os.uname().release.split(".")[:2])) < (6, 6):
            self.fails(errno.ENODEV, mmap.mmap, appender, 0)
            return
        with mmap.mmap(appender, 0) as view:
            view[0:1] = b"F"
            os.write(appender, b", second")
            view[1:2] = b"I"
            self.assertEqual(os.pread(appender, 99, 0), b"FIrst, second")
            view.flush()
        self.assertEqual((self.b / "log").read_bytes(), b"FIrst, second")

    def test_a_dirty_mapped_page_does_not_overwrite_a_later_write(self):
        (self.a / "file").write_bytes(bytes(8192))
        with mmap.mmap(self.open(self.a / "file"), 0) as one, mmap.mmap(fd := self.open(self.b / "file"), 0) as two:
            for number in range(1, 10):
                one[0], two[4096] = number, number
                os.pwrite(fd, bytes([number]), 1)
                self.assertEqual(one[1], number)
                one.flush()
                two.flush()
                self.assertEqual((two[0], two[1], one[4096]), (number,) * 3)

    def test_a_dirty_mapped_page_does_not_overwrite_a_write_during_a_truncation(self):
        one, two = self.open(self.a / "file"), self.open(self.b / "file")
        os.write(one, bytes(3 * mmap.PAGESIZE))
        with mmap.mmap(one, mmap.PAGESIZE) as view:
            for value in range(1, 9):
                view[0] = value
                together((os.ftruncate, one, 3 * mmap.PAGESIZE - value), (os.pwrite, two, bytes([value]), 1))
                view.flush()
                self.assertEqual(os.pread(two, 2, 0), bytes([value, value]))

    def test_writers_of_different_ranges(self):
        def write(fd, start, letter):
            for number in range(100):
                os.pwrite(fd, letter * 5000, start + number * 5000)

        one, two = self.open(self.a / "file"), self.open(self.b / "file")
        together((write, one, 0, b"a"), (write, two, 500_000, b"b"))
        together((write, one, 500_000, b"c"), (write, two, 0, b"d"))
        for fd in one, two:
            self.assertEqual(os.pread(fd, MIB, 0), b"d" * 500_000 + b"c" * 500_000)

    def test_a_writer_of_a_range_finds_the_end_of_the_file(self):
        files = self.open(self.a / "file"), self.open(self.b / "file")
        for number in range(20):
            fd = files[number % 2]
            os.pwrite(fd, bytes(mmap.PAGESIZE), 0)
            self.assertEqual(os.lseek(fd, 0, os.SEEK_END), mmap.PAGESIZE + number)
            os.write(fd, bytes([number]))
        self.assertEqual(os.pread(files[0], MIB, mmap.PAGESIZE), bytes(range(20)))

    def test_an_append_removes_file_capabilities(self):
        file = self.a / "file"
        file.touch()
        os.setxattr(file, "security.capability", struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0))
        with file.open("ab") as appended:
            appended.write(b"x")
        self.assertEqual(os.listxattr(file), [])

    def test_a_change_removes_a_capability_that_the_other_mount_has_set(self) -> None:
        fd = self.open(self.a / "file")
        for change in lambda: os.pwrite(fd, b"y", 0), lambda: os.ftruncate(fd, 9), lambda: fallocate(fd, 0, 0, 99):
            os.pwrite(fd, b"x", 0)
            os.setxattr(self.b / "file", "security.capability", struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0))
            change()
            self.assertEqual(os.listxattr(self.b / "file"), [])

    def test_a_truncation_removes_a_capability_while_both_mounts_have_dirty_pages(self) -> None:
        (self.a / "file").write_bytes(bytes(mmap.PAGESIZE))
        files = [self.open(side / "file") for side in (self.a, self.b)]
        with mmap.mmap(files[0], 0) as one, mmap.mmap(files[1], 0) as two:
            # After a write, the first kernel does not look for a capability again.
            os.pwrite(files[0], b"c", 2)
            os.setxattr(files[1], "security.capability", struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0))
            one[0:1], two[1:2] = b"a", b"b"
            os.ftruncate(files[0], 2 * mmap.PAGESIZE)
            together((one.flush,), (two.flush,))
            self.assertEqual((one[:3], two[:3], os.listxattr(files[1])), (b"abc", b"abc", []))

    def test_chattr_stops_earlier_descriptors_and_mapped_pages_and_keeps_what_they_wrote(self):
        for name, side in ("own", self.a), ("other", self.b):
            (self.a / name).write_bytes(bytes(mmap.PAGESIZE))
            fd = self.open(side / name)
            with mmap.mmap(fd, 0) as view:
                os.pwrite(fd, b"a", 0)
                view[1:2] = b"b"
                subprocess.run(["chattr", "+i", self.a / name], check=True)
                view.flush()
                self.fails(errno.EPERM, os.pwrite, fd, b"x", 0)
                self.fails(errno.EPERM, os.pwrite, fd, b"x", mmap.PAGESIZE)
                view[2:3] = b"x"
                self.fails(errno.EPERM, view.flush)
                self.assertTrue(eventually(lambda view=view: view[:3] == b"ab\0"))
            for reader in self.a, self.b:
                self.assertEqual((reader / name).read_bytes(), b"ab".ljust(mmap.PAGESIZE, b"\0"))
            self.fails(errno.EPERM, os.fsync, fd)
            subprocess.run(["chattr", "-i", self.a / name], check=True)

    def test_an_unchanged_file_stays_in_the_page_cache(self):
        (self.a / "file").write_bytes(b"data")
        (self.b / "file").read_bytes()
        resident = ctypes.c_ubyte()
        with mmap.mmap(self.open(self.b / "file"), 4) as view:
            checked(LIBC.mincore(ctypes.byref(ctypes.c_char.from_buffer(view)), 4, ctypes.byref(resident)))
        self.assertEqual(resident.value & 1, 1)

    def test_warm_caches_show_each_change_at_once(self):
        def rewrite(file):
            before = file.stat()
            os.pwrite(self.open(file), b"new", 0)
            os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))

        def look(directory):
            files = [directory / name for name in ("file", "other")]
            seen = [(file.stat().st_mode, file.stat().st_size, file.read_text()) for file in files if file.exists()]
            return seen, os.listdir(directory)

        changes = [rewrite, Path.unlink, lambda file: file.chmod(0o600), lambda file: os.truncate(file, 1)]
        changes.append(lambda file: file.rename(file.with_name("other")))
        for name, change in zip("abcde", changes, strict=True):
            (self.a / name).mkdir()
            (self.a / name / "first").write_text("old")
            (self.b / name / "first").rename(self.b / name / "file")
            before = look(self.b / name)
            change(self.a / name / "file")
            self.assertEqual(look(self.b / name), look(self.a / name), before)

    def test_a_file_that_is_replaced_or_removed_always_opens(self):
        def replace(name):
            for _ in range(20):
                (self.a / name).touch()
                (self.a / name).rename(self.a / "file")

        def create(side):
            for _ in range(20):
                os.close(os.open(side / "lock", os.O_RDWR | os.O_CREAT))
                (side / "lock").unlink(missing_ok=True)

        (self.a / "file").touch()
        readers = [(lambda: [(self.b / "file").read_bytes() for _ in range(100)],)] * 3
        together((replace, "one"), (replace, "two"), *readers)
        together((create, self.a), (create, self.b))

    def test_readers_of_a_log_see_no_zeros(self):
        def follow(fd):
            data = b""
            while len(data) < 20000:
                data += os.read(fd, 65536)
            self.assertEqual(data.count(0), 0)

        writer = self.open(self.a / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        readers = [(follow, self.open(side / "log", os.O_RDONLY)) for side in [self.a] * 3 + [self.b]]
        together(*readers, (lambda: [os.write(writer, b"x" * 100) for _ in range(200)],))

    def test_readers_of_a_file_that_is_rewritten_see_no_zeros(self):
        def rewrite():
            try:
                for _ in range(30):
                    (self.a / "file").write_bytes(b"x" * 2000)
            finally:
                done.set()

        def read(fd):
            while not done.is_set():
                self.assertNotIn(0, os.pread(fd, 4096, 0))

        done = threading.Event()
        together((rewrite,), *[(read, self.open(side / "file")) for side in (self.a, self.b)])

    def test_a_read_is_whole_after_a_failed_readahead_and_an_allocation(self) -> None:
        one, two = self.open(self.a / "file"), self.open(self.b / "file")
        page = mmap.PAGESIZE
        os.ftruncate(one, MIB)
        os.ftruncate(two, 0)
        os.pwrite(one, b"x" * (8 * page + 100), 0)
        # The write overtakes the readahead of this page fault, which reaches the end and therefore fails.
        os.fstat(one)
        self.assertEqual(read_mapped(one, 0, 1), b"x")
        fallocate(one, 0, 0, 1)
        self.assertEqual(os.pread(one, 200, 8 * page - 100), b"x" * 200)

    def test_parallel_readers_of_several_pages_see_no_zeros_after_a_truncation(self) -> None:
        def rewrite() -> None:
            try:
                for number in range(100):
                    (self.a / "file").write_bytes(b"x" * (number * 7919 % 30000 + 1))
            finally:
                done.set()

        def read(fd: int) -> None:
            while not done.is_set():
                self.assertEqual(os.pread(fd, 65536, 0).count(0), 0)

        done = threading.Event()
        together((rewrite,), *[(read, self.open(self.b / "file")) for _ in range(4)])

    def test_parallel_readers_see_no_zeros_while_a_file_is_cut_within_a_page_and_extended(self) -> None:
        def change() -> None:
            try:
                for number in range(30):
                    os.write(writer, b"x" * (number * 7919 % 9000 + 1000))
                    os.ftruncate(writer, number * 101 % 1000)
            finally:
                done.set()

        def read(fd: int) -> None:
            while not done.is_set():
                self.assertEqual(os.pread(fd, 65536, 0).count(0), 0)

        done = threading.Event()
        writer = self.open(self.a / "file", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        together((change,), *[(read, self.open(self.b / "file")) for _ in range(4)])

    def test_a_reader_gets_each_append_that_has_returned_while_the_next_ones_run(self) -> None:
        def append() -> None:
            try:
                for _ in range(40):
                    returned.append(os.write(writer, b"x" * 1000))
            finally:
                done.set()

        def read(fd: int) -> None:
            while not done.is_set():
                size = sum(returned)
                self.assertEqual(os.pread(fd, 1000, size - 1000), b"x" * 1000)

        done = threading.Event()
        writer = self.open(self.a / "file", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        readers = [(read, self.open(self.b / "file")) for _ in range(2)]
        returned = [os.write(writer, b"x" * 1000)]
        together((append,), *readers)

    def test_a_former_owner_cannot_change_a_file_through_its_descriptor(self) -> None:
        (self.a / "file").write_bytes(b"x")
        os.chown(self.a / "file", 1000, 0)
        fd = self.open(self.b / "file", os.O_RDONLY)
        os.chown(self.a / "file", 0, 0)
        with user(1000):
            self.fails(errno.EPERM, os.fchmod, fd, 0o666)
            self.fails(errno.EPERM, os.fchown, fd, 1000, 1000)
            self.fails(errno.EPERM, os.utime, fd, (1, 1))
            self.fails(errno.EPERM, os.setxattr, fd, "system.posix_acl_access", acl(6, 6, 4, 6, 4))

    def test_a_revoked_permission_holds_while_the_other_mount_keeps_appending(self) -> None:
        append = "import os\nwhile True: os.write(1, b'x' * 1000)"
        writer = self.open(self.a / "file", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self.open(self.b / "file", os.O_RDONLY)
        with subprocess.Popen([sys.executable, "-c", append], stdout=writer) as appender:
            try:
                eventually(lambda: os.fstat(writer).st_size > 0)
                for _ in range(5):
                    os.fchmod(writer, 0o644)
                    os.stat(self.b / "file")
                    os.fchmod(writer, 0o600)
                    with user(1000):
                        self.fails(errno.EACCES, self.open, self.b / "file", os.O_RDONLY)
            finally:
                appender.kill()

    def test_appends_of_a_mebibyte_stay_whole(self):
        def append(side, letter):
            fd = self.open(side / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
            for _ in range(4):
                os.write(fd, letter * MIB)

        together((append, self.a, b"a"), (append, self.b, b"b"))
        data = (self.a / "log").read_bytes()
        self.assertEqual(sorted(data.count(b"a", at, at + MIB) for at in range(0, len(data), MIB)), [0] * 4 + [MIB] * 4)

    def test_sqlite_with_a_rollback_journal(self):
        def run(side, *statements):
            with contextlib.closing(sqlite3.connect(side / "db", timeout=120, isolation_level=None)) as database:
                return [database.execute(statement).fetchone() for statement in statements]

        run(self.a, "create table t (n, data)")
        add = ["begin immediate", "insert into t select count(*), randomblob(9000) from t", "commit"] * 8
        together((run, self.a, *add), (run, self.b, "pragma mmap_size = 1000000", *add))
        self.assertEqual(run(self.b, "pragma integrity_check", "select count(distinct n) from t"), [("ok",), (16,)])

    def test_a_second_mount_cannot_use_a_database_in_wal_mode(self):
        def start_use(fd):
            """What SQLite does first with a WAL index. It would repeat this for ten seconds."""
            with contextlib.suppress(BlockingIOError):
                fcntl.lockf(fd, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 128)
                return True

        with contextlib.closing(sqlite3.connect(self.a / "db", isolation_level=None)) as database:
            database.executescript("pragma journal_mode = wal; create table t (n); insert into t values (1)")
            index = self.open(self.b / "db-shm")
            self.assertFalse(start_use(index))
        self.assertTrue(eventually(lambda: start_use(index)))
        with contextlib.closing(sqlite3.connect(self.b / "db")) as database:
            self.assertEqual(database.execute("select n from t").fetchall(), [(1,)])

    def test_each_kind_of_lock_passes_on_mapped_stores(self):
        def lock_open_file(fd, kind):
            kind = fcntl.F_WRLCK if kind == fcntl.LOCK_EX else fcntl.F_UNLCK
            fcntl.fcntl(fd, fcntl.F_OFD_SETLKW, struct.pack("hhqqi4x", kind, 0, 0, 1, 0))

        (self.a / "file").write_bytes(bytes(1))
        files = [self.open(side / "file") for side in (self.a, self.b)]
        with mmap.mmap(files[0], 1) as one, mmap.mmap(files[1], 1) as two:
            for lock in fcntl.lockf, fcntl.flock, lock_open_file:
                for fd, view in [(files[0], one), (files[1], two)] * 3:
                    lock(fd, fcntl.LOCK_EX)
                    view[0] += 1
                    lock(fd, fcntl.LOCK_UN)
        self.assertEqual(os.pread(files[0], 1, 0), bytes([18]))

    def test_a_close_releases_its_flock_although_the_kernel_reuses_the_owner(self):
        def lock_twice(path):
            for _ in range(2):
                with path.open("w") as file:
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)

        names = [str(number) for number in range(8)]
        together(*[(lock_twice, self.a / name) for name in names])
        for name in names:
            fcntl.flock(self.open(self.b / name), fcntl.LOCK_EX)

    def test_byte_range_locks(self):
        one, two = self.open(self.a / "file"), self.open(self.b / "file")
        fcntl.lockf(one, fcntl.LOCK_EX, 10, 5)
        self.fails(errno.EAGAIN, fcntl.lockf, two, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 14)
        fcntl.lockf(two, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 15)
        held = fcntl.fcntl(two, fcntl.F_GETLK, struct.pack("hhqqi4x", fcntl.F_RDLCK, 0, 0, 0, 0))
        self.assertEqual(struct.unpack("hhqqi4x", held)[:4], (fcntl.F_WRLCK, 0, 5, 10))
        # Closing any descriptor of the file releases the process's locks.
        threading.Timer(0.3, lambda: os.close(os.dup(one))).start()
        fcntl.lockf(two, fcntl.LOCK_EX)

    def test_flock_on_read_only_descriptors(self):
        (self.a / "file").touch()
        one, two = os.open(self.a / "file", os.O_RDONLY), self.open(self.b / "file", os.O_RDONLY)
        fcntl.flock(one, fcntl.LOCK_EX)
        os.close(os.dup(one))
        self.fails(errno.EAGAIN, fcntl.flock, two, fcntl.LOCK_SH | fcntl.LOCK_NB)
        os.close(one)
        fcntl.flock(two, fcntl.LOCK_EX)

    def test_a_signal_ends_the_wait_for_a_lock(self):
        holder = self.open(self.a / "file")
        fcntl.flock(holder, fcntl.LOCK_EX)
        wait = "import fcntl, signal, sys; f = open(sys.argv[1]); signal.alarm(1); fcntl.flock(f, fcntl.LOCK_EX)"
        waiter = subprocess.run([sys.executable, "-c", wait, self.b / "file"], timeout=60)
        self.assertEqual(waiter.returncode, -signal.SIGALRM)
        fcntl.flock(holder, fcntl.LOCK_UN)
        fcntl.flock(holder, fcntl.LOCK_EX)


class NoCache(Case):
    """Needs the mount option `nocache`."""

    def test_only_private_mappings_are_possible(self) -> None:
        (self.a / "file").write_bytes(b"data")
        for flags in os.O_RDONLY, os.O_RDWR:
            fd = self.open(self.a / "file", flags)
            self.fails(errno.ENODEV, mmap.mmap, fd, 0, mmap.MAP_SHARED, mmap.PROT_READ)
            with mmap.mmap(fd, 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as view:
                self.assertEqual(view[:], b"data")

    def test_no_read_fails_while_the_other_mount_keeps_truncating(self) -> None:
        def resize() -> None:
            try:
                for length in range(1, 31):
                    (self.a / "file").write_bytes(b"x" * 700 * length)
            finally:
                done.set()

        def read(fd: int) -> None:
            # Python would repeat a read that fails with EINTR.
            buffer = ctypes.create_string_buffer(MIB)
            while not done.is_set():
                length = LIBC.pread(fd, buffer, ctypes.c_size_t(MIB), ctypes.c_int64(0))
                self.assertGreaterEqual(length, 0, os.strerror(ctypes.get_errno()))
                self.assertEqual(buffer[:length], b"x" * length)

        done = threading.Event()
        together((resize,), *[(read, self.open(side / "file")) for side in (self.a, self.b)])


if __name__ == "__main__":
    unittest.main()
