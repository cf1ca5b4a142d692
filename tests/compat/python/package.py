"""Checks the installed package `ika` against the cluster in IKA_CONFIG."""

import array
import ast
import asyncio
import errno
import inspect
import json
import os
import pathlib
import signal
import stat
import unittest
from concurrent.futures import ThreadPoolExecutor

import ika
import ika.aio

MIB = 1 << 20


class Stubs(unittest.TestCase):
    def test_both_stubs_describe_the_module(self):
        for stub, module in (("_native.pyi", ika._native), ("aio.pyi", ika.aio)):
            tree = ast.parse(pathlib.Path(ika.__file__).with_name(stub).read_text())
            for node in (node for node in tree.body if isinstance(node, ast.ClassDef)):
                actual = getattr(module, node.name)
                declared = {getattr(member, "name", None) or member.target.id: member for member in node.body}
                self.assertEqual(*({name for name in names if name[0] != "_"} for names in (declared, vars(actual))))
                for name, member in declared.items():
                    if name[0] != "_" and callable(getattr(actual, name)):
                        arguments = [*member.args.args, *filter(None, [member.args.vararg]), *member.args.kwonlyargs]
                        parameters = inspect.signature(getattr(actual, name)).parameters
                        self.assertEqual([argument.arg for argument in arguments], list(parameters), name)


class Blocking(unittest.TestCase):
    def setUp(self):
        self.cluster = ika.connect()
        self.addCleanup(self.cluster.close)
        self.pool = self.cluster.pool("test", self._testMethodName)

    def test_objects(self):
        pool = self.pool
        self.assertIsNone(pool.write("ü", bytearray(b"hello")))
        pool.append("ü", memoryview(b" w o r")[1::2])
        pool.write_at("ü", 0, array.array("B", b"J"))
        self.assertEqual([pool.read("ü"), pool.read("ü", 5), pool.read("ü", 1, 2)], [b"Jellowor", b"wor", b"el"])
        pool.truncate("ü", 2)
        self.assertEqual(pool.stat("ü".encode()).size, 2)
        pool.set_xattr("ü", "k", b"v")
        self.assertEqual((pool.get_xattr("ü", "k"), pool.xattrs("ü")), (b"v", {"k": b"v"}))
        pool.remove_xattr("ü", "k")
        self.assertRaises(ika.NotFoundError, pool.get_xattr, "ü", "k")
        pool.write(b"\xff", b"")
        self.assertEqual(sorted(pool.objects()), ["ü", "\udcff"])
        pool.remove("\udcff")
        self.assertEqual(list(pool.objects()), ["ü"])

    def test_omap_pages(self):
        entries = {f"{index:04}": b"v" for index in range(1100)}
        for start in (0, 550):
            self.pool.set_omap("o", dict(list(entries.items())[start : start + 550]))
        self.assertEqual(self.pool.omap("o"), entries)
        self.pool.remove_omap("o", ["0102"])
        self.assertEqual(list(self.pool.omap("o", prefix="01", after="0100", limit=2)), ["0101", "0103"])

    def test_errors(self):
        with self.assertRaises(FileNotFoundError) as caught:
            self.cluster.pool("none")
        self.assertEqual((caught.exception.errno, caught.exception.code), (errno.ENOENT, "no_pool"))
        self.assertRaises(ika.NotFoundError, self.pool.read, "none")
        self.assertRaises(ika.InvalidError, self.pool.write, "big", bytes(32 * MIB + 1))
        self.assertRaises(ValueError, ika.connect, timeout=-1)
        self.assertRaises(ika.Error, ika.connect, "/no/such/file")
        for wrong in ("text", 5):
            self.assertRaises(TypeError, self.pool.write, "o", wrong)
        self.assertRaises(TypeError, self.pool.remove_omap, "o", "one key")
        self.assertIn("test", self.cluster.pools())
        self.assertEqual(json.loads(self.cluster.command("status"))["fsid"], self.cluster.id)
        self.cluster.close()
        self.assertRaises(ika.ClosedError, self.pool.read, "o")

    def test_images(self):
        images = self.cluster.images("test")
        images.create("a", 4 * MIB, object_size=MIB)
        self.assertRaises(FileExistsError, images.create, "a", MIB)
        with images.open("a") as image:
            image.write(MIB, b"1" * 4096)
            image.set_metadata("k", "v")
            image.create_snapshot("s")
            image.discard(0, 4 * MIB)
            self.assertEqual((image.extents(), image.read(MIB, 1)), ([], b"\0"))
            self.assertRaises(ika.InvalidError, image.resize, MIB)
            image.resize(MIB, allow_shrink=True)
            image.rollback("s")
            self.assertEqual((image.name, image.size, image.extents()), ("test/a", 4 * MIB, [(MIB, 4096, True)]))
            self.assertEqual([snapshot.name for snapshot in image.snapshots()], ["s"])
            images.clone("a@s", "b")
            with images.open("b") as clone:
                clone.flatten()
                self.assertEqual((clone.read(MIB, 1), clone.metadata()), (b"1", {"k": "v"}))
            image.remove_snapshot("s")
            self.assertRaises(ika.ConflictError, images.remove, "a")
        self.assertRaises(ika.ClosedError, image.read, 0, 1)
        images.remove("a")
        images.rename("b", "c")
        self.assertIn("c", images.names())

    def test_threads_and_fork(self):
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda _: self.pool.append("o", b"x"), range(32)))
        child = os.fork()
        if child == 0:
            try:
                self.assertRaises(ika.ClosedError, self.pool.read, "o")
                ika.connect().pool("test", self._testMethodName).append("o", b"!")
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        self.assertEqual(self.pool.read("o"), b"x" * 32 + b"!")

    def test_a_paused_cluster_can_be_waited_out(self):
        impatient = ika.connect(timeout=5).pool("test")
        self.cluster.command("osd", "set", "pause")
        self.addCleanup(self.cluster.command, "osd", "unset", "pause")
        self.cluster.pools()
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        signal.setitimer(signal.ITIMER_REAL, 0.2)
        self.assertRaises(KeyboardInterrupt, self.pool.write, "o", b"")

        async def cancel():
            async with await ika.aio.connect() as cluster:
                await asyncio.wait_for((await cluster.pool("test")).write("o", b""), 0.2)

        self.assertRaises(asyncio.TimeoutError, asyncio.run, cancel())
        self.assertEqual(ika._dispatch._dispatchers, {})
        self.assertRaises(ika.TimedOutError, impatient.write, "o", b"")


class Asynchronous(unittest.IsolatedAsyncioTestCase):
    async def test_objects(self):
        async with await ika.aio.connect() as cluster:
            pool, names = await cluster.pool("test", "asyncio"), [str(index) for index in range(100)]
            await asyncio.gather(*(asyncio.create_task(pool.write(name, name.encode())) for name in names))
            self.assertEqual(await asyncio.gather(*map(pool.read, names)), [name.encode() for name in names])
            self.assertCountEqual([name async for name in pool.objects()], names)
            with self.assertRaises(ika.NotFoundError):
                await pool.read("none")
            with self.assertRaisesRegex(TypeError, "async with"), cluster:
                pass


class Files(unittest.TestCase):
    """Needs the file system `home`."""

    def setUp(self):
        self.cluster = ika.connect()
        self.home = self.cluster.mount("home")
        self.addCleanup(self.home.close)

    def test_data(self):
        with self.home.open("data", "w+b") as file:
            self.assertEqual(file.write(b"hello world"), 11)
            self.assertEqual((file.seek(-5, os.SEEK_END), file.read(2), file.tell()), (6, b"wo", 8))
            file.truncate(5)
            file.fsync()
            self.assertRaises(ika.InvalidError, file.seek, -1)
        file.close()
        self.assertRaises(ika.ClosedError, file.read)
        with self.home.open("/data", "a") as file:
            file.write(b"!")
            self.assertEqual(file.tell(), 6)
            self.assertRaises(ika.InvalidError, file.read)
        self.assertRaises(FileExistsError, self.home.open, "data", "x")
        self.assertRaises(ValueError, self.home.open, "data", "rw")
        with self.home.open("data") as file:
            self.assertRaises(ika.InvalidError, file.truncate, 0)
            self.assertRaises(ika.InvalidError, file.write, b"x")
        for call, *paths in (self.home.remove, "data/"), (self.home.rename, "data", "missing/"):
            with self.assertRaisesRegex(ika.Error, "Not a directory"):
                call(*paths)

        async def read():
            async with await ika.aio.connect() as cluster, await cluster.mount("home", read_only=True) as home:
                async with await home.open("data") as file:
                    return await file.read()

        self.assertEqual(asyncio.run(read()), b"hello!")

    def test_names(self):
        home, directory = self.home, pathlib.PurePosixPath("/ü")
        home.mkdir("ü/")
        home.open(directory / "a", "w").close()
        home.rename(directory / "a", directory / "b")
        home.symlink("b", directory / "link")
        home.chmod(directory / "link", 0o600)
        self.assertEqual((sorted(home.listdir(directory)), home.readlink(directory / "link")), (["b", "link"], "b"))
        self.assertEqual(home.stat(directory / "link").mode, stat.S_IFREG | 0o600)
        self.assertTrue(stat.S_ISLNK(home.stat(directory / "link", follow_symlinks=False).mode))
        self.assertRaises(ika.ConflictError, home.rmdir, directory)
        for name in ("b", "link"):
            home.remove(directory / name)
        home.rmdir(directory)
        with self.assertRaises(ika.NotFoundError) as caught:
            home.stat(directory)
        self.assertEqual(caught.exception.filename, "/ü")


if __name__ == "__main__":
    unittest.main()
