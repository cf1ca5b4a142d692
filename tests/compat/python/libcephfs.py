"""Ceph's Python binding on our libcephfs. The cluster has the file system `home`."""

import errno
import fcntl
import json
import os
import stat
import unittest

import cephfs
import rados


def mount(root=None):
    fs = cephfs.LibCephFS(conffile="")
    fs.mount(root, b"home")
    return fs


class Binding(unittest.TestCase):
    def setUp(self):
        self.fs = mount()
        self.addCleanup(self.fs.shutdown)
        self.fs.mkdir(self._testMethodName, 0o755)
        self.fs.chdir(self._testMethodName)

    def names(self, path):
        with self.fs.opendir(path) as directory:
            return sorted(entry.d_name for entry in iter(directory.readdir, None))

    def test_files(self):
        fs = self.fs
        fd = fs.open("file", "w+", 0o640)
        self.assertEqual(fs.write(fd, b"hello", -1), 5)
        self.assertEqual(fs.pwritev(fd, [b" ", b"", b"world"], -1), 6)
        self.assertEqual((fs.read(fd, 0, 99), fs.lseek(fd, 0, os.SEEK_CUR)), (b"hello world", 11))
        buffers = [bytearray(2), bytearray(0), bytearray(20)]
        self.assertEqual((fs.preadv(fd, buffers, 3), buffers[0], buffers[2][:6]), (8, b"lo", b" world"))
        fs.ftruncate(fd, 4)
        fs.fsync(fd, 0)
        self.assertEqual((fs.fstat(fd).st_size, fs.fstat(fd).st_mode), (4, stat.S_IFREG | 0o640))
        self.assertEqual(fs.get_layout(fd)["pool_name"], "cephfs.home.data")
        fs.close(fd)
        self.assertRaises(cephfs.OSError, fs.close, fd)
        self.assertRaises(cephfs.ObjectExists, fs.open, "file", os.O_CREAT | os.O_EXCL, 0o600)
        self.assertRaises(cephfs.ObjectNotFound, fs.open, "missing", "r")

    def test_names(self):
        fs = self.fs
        fs.mkdirs("a/b//c/", 0o755)
        self.assertRaises(cephfs.ObjectExists, fs.mkdirs, "a/b", 0o755)
        fs.symlink("a/b", "short")
        fs.mknod("a/b/fifo", stat.S_IFIFO | 0o600)
        fs.link("short/fifo", "hard")
        fs.rename("hard", "a/moved")
        self.assertEqual((fs.readlink("short", 99)[:3], fs.stat("a/moved").st_nlink), (b"a/b", 2))
        self.assertTrue(stat.S_ISLNK(fs.lstat("short").st_mode))
        self.assertEqual(self.names("short"), [b".", b"..", b"c", b"fifo"])
        self.assertRaises(cephfs.ObjectNotEmpty, fs.rmdir, "a")
        fs.chdir("short/c/..")
        self.assertEqual(fs.getcwd(), b"/test_names/a/b")
        fs.unlink("fifo")
        fs.rmdir("c")
        self.assertEqual(self.names("."), [b".", b".."])

    def test_attributes(self):
        fs = self.fs
        fs.chmod(".", 0o700)
        fs.chown(".", 5, 6)
        fs.utimes(".", (1000, 2000))
        seen = fs.statx(".", cephfs.CEPH_STATX_BASIC_STATS, 0)
        self.assertEqual((seen["mode"], seen["uid"], seen["gid"]), (stat.S_IFDIR | 0o700, 5, 6))
        self.assertEqual(seen["mtime"].timestamp(), 2000)
        fs.setxattr(".", "user.key", b"value", 0)
        self.assertEqual((fs.getxattr(".", "user.key"), fs.listxattr(".")), (b"value", (9, b"user.key\0")))
        fs.removexattr(".", "user.key")
        self.assertRaises(cephfs.NoData, fs.getxattr, ".", "user.key")
        self.assertGreater(fs.statfs("/")["f_blocks"], 0)

    def test_totals_of_a_tree(self) -> None:
        fs = self.fs
        fs.mkdirs("a/b", 0o755)
        for path, size in [("one", 3), ("a/b/two", 40)]:
            fs.mknod(path, stat.S_IFREG | 0o600)
            fs.truncate(path, size)
        fs.link("a/b/two", "a/again")
        totals = [int(fs.getxattr(".", f"ceph.dir.r{name}")) for name in ("bytes", "files", "subdirs", "entries")]
        self.assertEqual((totals, fs.getxattr("a", "ceph.dir.rbytes")), ([43, 2, 3, 5], b"40"))
        self.assertRaises(cephfs.NoData, fs.getxattr, "one", "ceph.dir.rbytes")

    def test_quota_of_a_subvolume(self) -> None:
        command = {"prefix": "fs subvolume create", "vol_name": "home", "sub_name": "limited", "size": 1 << 30}
        with rados.Rados(conffile="") as cluster:
            self.assertEqual(cluster.mgr_command(json.dumps(command), b""), (0, b"", ""))
        fs, name = mount(b"/volumes/limited"), "ceph.quota.max_bytes"
        self.addCleanup(fs.shutdown)
        fs.mkdir("below", 0o755)
        self.assertEqual(int(fs.getxattr("/", name)), 1 << 30)
        self.assertRaises(cephfs.NoData, fs.getxattr, "below", name)
        self.assertRaises(cephfs.NoData, self.fs.getxattr, "/", name)
        self.assertRaises(cephfs.OperationNotSupported, fs.setxattr, "/", name, b"1", 0)

    def test_groups_and_snapshots_through_the_manager_commands(self) -> None:
        with rados.Rados(conffile="") as cluster:

            def run(prefix: str, code: int = 0, **arguments: object) -> object:
                command = {"prefix": prefix, "vol_name": "home", "group_name": "csi", "format": "json", **arguments}
                result, output, status = cluster.mgr_command(json.dumps(command), b"")
                self.assertEqual((result, bool(status)), (code, code != 0), status)
                return json.loads(output or "null")

            run("fs subvolumegroup create")
            run("fs subvolume create", sub_name="db")
            snapshot = {"sub_name": "db", "snap_name": "first"}
            run("fs subvolume snapshot create", **snapshot)
            self.assertEqual(run("fs subvolume snapshot ls", sub_name="db"), [{"name": "first"}])
            for info in run("fs subvolume info", sub_name="db"), run("fs subvolume snapshot info", **snapshot):
                self.assertRegex(info["created_at"], r"^[\d-]{10} [\d:.]+$")
            run("fs subvolume rm", -errno.ENOTEMPTY, sub_name="db")
            run("fs subvolume snapshot rm", **snapshot)
            run("fs subvolume snapshot rm", -errno.ENOENT, **snapshot)
            run("fs subvolume snapshot rm", force=True, **snapshot)
            run("fs subvolume rm", sub_name="db")
            run("fs subvolumegroup rm")

    def test_another_mount(self):
        other = mount(b"/test_another_mount")
        self.addCleanup(other.shutdown)
        fd = self.fs.open("file", "w", 0o644)
        self.fs.write(fd, b"unsynced", 0)
        self.fs.flock(fd, fcntl.LOCK_EX, 1)
        theirs = other.open("/../file", "r")
        self.assertEqual(other.read(theirs, 0, 99), b"unsynced")
        self.assertRaises(cephfs.WouldBlock, other.flock, theirs, fcntl.LOCK_SH | fcntl.LOCK_NB, 2)
        self.fs.close(fd)
        other.flock(theirs, fcntl.LOCK_SH, 2)

    def test_snapshots(self):
        fs = self.fs
        fs.mksnap("/", "first", 0o755)
        fs.mkdir("later", 0o755)
        self.assertEqual(self.names("/.snap/first/test_snapshots"), [b".", b".."])
        self.assertGreater(fs.snap_info("/.snap/first")["id"], 0)
        fs.rmsnap("/", "first")

    def test_the_option_that_samba_reads_has_a_default(self):
        self.assertEqual(self.fs.conf_get("log file"), "")

    def test_refusals(self):
        self.assertRaises(cephfs.OperationNotSupported, self.fs.debug_get_file_caps, ".")
        other = cephfs.LibCephFS(conffile="")
        self.addCleanup(other.shutdown)
        self.assertRaises(cephfs.ObjectNotFound, other.mount, None, b"missing")
        self.assertRaises(cephfs.ObjectNotFound, other.mount, b"/missing", b"home")


unittest.main()
