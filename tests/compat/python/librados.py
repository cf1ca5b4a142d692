"""Checks Debian's python3-rados, running on ika's library, against the cluster in CEPH_CONF."""

import errno
import json
import os
import queue
import threading
import unittest

import rados

WAIT_SECONDS = 120


def connect(**options):
    cluster = rados.Rados(conffile="", **options)
    cluster.connect()
    return cluster


class Librados(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = connect()
        cls.addClassCleanup(cls.cluster.shutdown)

    def setUp(self):
        self.io = self.cluster.open_ioctx("test")
        self.io.set_namespace(self.id())
        self.addCleanup(self.io.close)

    def command(self, prefix, **arguments):
        result, output, status = self.cluster.mon_command(json.dumps({"prefix": prefix, **arguments}), b"")
        self.assertEqual(result, 0, status)
        return output

    def assert_errno(self, expected, call, *arguments):
        with self.assertRaises(rados.Error) as caught:
            call(*arguments)
        self.assertEqual(caught.exception.errno, expected)

    def test_cluster(self):
        self.assertEqual(json.loads(self.command("fsid", format="json"))["fsid"], self.cluster.get_fsid())
        self.assertIn("test", self.cluster.list_pools())
        self.assertEqual(self.cluster.pool_reverse_lookup(self.cluster.pool_lookup("test")), "test")
        self.assertGreater(self.cluster.get_cluster_stats()["kb"], 0)
        self.assertEqual(self.io.get_stats()["num_objects_unfound"], 0)
        self.assertRaises(rados.ObjectNotFound, self.cluster.open_ioctx, "none")

    def test_monitors_and_a_key_are_enough(self):
        key = self.command("auth get-or-create-key", entity="client.reader", caps=["mon", "allow r", "osd", "allow r"])
        options = {"mon_host": self.cluster.conf_get("mon_host"), "key": key.decode().strip()}
        self.io.write_full("a", b"data")
        with rados.Rados(rados_id="reader", conf=options) as reader, reader.open_ioctx("test") as io:
            io.set_namespace(self.id())
            self.assertEqual(reader.get_fsid(), self.cluster.get_fsid())
            self.assertEqual(io.read("a"), b"data")
            self.assert_errno(errno.EPERM, io.write_full, "a", b"other")
            self.assert_errno(errno.EACCES, reader.create_pool, "denied")

    def test_objects(self):
        self.io.write_full("é ✓", b"\0hello")
        self.io.set_xattr("é ✓", "empty", b"")
        self.io.set_xattr("é ✓", "large", b"x" * 20000)
        self.assertEqual(self.io.read("é ✓"), b"\0hello")
        self.assertEqual(self.io.get_xattr("é ✓", "large"), b"x" * 20000)
        self.assertEqual(dict(self.io.get_xattrs("é ✓")), {"empty": b"", "large": b"x" * 20000})
        self.assertEqual([entry.key for entry in self.io.list_objects()], ["é ✓"])
        self.io.remove_object("é ✓")
        self.assertRaises(rados.ObjectNotFound, self.io.stat, "é ✓")

    def test_a_read_may_exceed_the_payload_limit(self):
        tail, offset = os.urandom(100), (48 << 20) - 50
        self.io.write("large", tail, offset)
        self.assertTrue(self.io.read("large", 1 << 30, 1) == bytes(offset - 1) + tail)

    def test_running_an_operation_empties_it(self):
        with rados.WriteOpCtx() as op:
            for part in (b"a", b"b", b"c"):
                op.append(part)
                self.io.operate_write_op(op, "reused")
        self.assertEqual(self.io.read("reused"), b"abc")

    def test_monitor_addresses_end_with_a_nonce(self):
        _, dump, _ = self.cluster.mon_command('{"prefix": "mon dump", "format": "json"}', b"")
        self.assertRegex(json.loads(dump)["mons"][0]["addr"], r":\d+/0$")

    def test_omap_pages(self):
        keys = [f"{number:04}" for number in range(1500)]
        for part in (keys[:1000], keys[1000:]):
            with rados.WriteOpCtx() as op:
                self.io.set_omap(op, tuple(part), tuple(key.encode() for key in part))
                self.io.operate_write_op(op, "index")
        found = []
        while True:
            with rados.ReadOpCtx() as op:
                entries, _ = self.io.get_omap_vals(op, found[-1][0] if found else "", "", 5000)
                self.io.operate_read_op(op, "index")
                page = list(entries)
            if not page:
                break
            found += page
        self.assertEqual(found, [(key, key.encode()) for key in keys])

    def test_asynchronous_calls_keep_their_order(self):
        done = queue.Queue()
        for number in range(100):
            self.io.aio_append("log", bytes([number]), lambda _, number=number: done.put(number))
        self.io.aio_read("log", 100, 0, lambda _, data: done.put(data)).wait_for_complete_and_cb()
        self.assertEqual(list(done.queue), [*range(100), bytes(range(100))])

    def test_pool_snapshots(self):
        self.io.write_full("a", b"old")
        self.io.create_snap("before")
        self.io.write_full("a", b"new")
        self.assertEqual([snapshot.name for snapshot in self.io.list_snaps()], ["before"])
        self.io.snap_rollback("a", "before")
        self.assertEqual(self.io.read("a"), b"old")
        self.io.remove_snap("before")

    def test_applications(self):
        self.io.application_enable("app", force=True)
        self.io.application_metadata_set("app", "key", "two words")
        self.assertIn("app", self.io.application_list())
        self.assertEqual(self.io.application_metadata_list("app"), [("key", "two words")])
        self.assertEqual(self.io.application_metadata_get("app", "key"), "two words")

    def test_watch(self):
        received = queue.Queue()
        self.io.write_full("a", b"")
        with self.io.watch("a", lambda _id, _notifier, _watch, data: received.put(data)):
            self.assertTrue(self.io.notify("a", "ping", WAIT_SECONDS * 1000))
        self.assertEqual(received.get_nowait(), b"ping")

    def test_a_blocklisted_client_cannot_write(self):
        other = connect()
        self.addCleanup(other.shutdown)
        with other.open_ioctx("test") as io:
            self.cluster.blocklist_add(other.get_addrs(), 600)
            other.wait_for_latest_osdmap()
            self.assert_errno(errno.ESHUTDOWN, io.write_full, "fenced", b"x")

    def test_an_operation_times_out(self):
        self.command("osd pause")
        self.addCleanup(self.command, "osd unpause")
        other = connect(conf={"rados_osd_op_timeout": "0.2"})
        self.addCleanup(other.shutdown)
        with other.open_ioctx("test") as io:
            self.assertRaises(rados.TimedOut, io.write_full, "late", b"x")

    def test_the_service_map(self):
        self.cluster.service_daemon_register("iscsi", "a", {"daemon_type": "portal"})
        self.assert_errno(errno.EEXIST, self.cluster.service_daemon_register, "iscsi", "b", {})
        self.cluster.service_daemon_update({"luns": "2"})
        self.assertTrue(any(b"luns" in self.command("service dump") for _ in range(10000)))
        self.assertIn(b"iscsi: 1 portal active (1 hosts)", self.command("status"))

    def test_a_snapshot_has_a_creation_time(self):
        self.command("osd pool create", pool="stamped", pg_num=1)
        with self.cluster.open_ioctx("stamped") as io:
            io.create_snap("s")
            self.assertGreater(io.lookup_snap("s").get_timestamp().year, 2020)

    def test_cluster_log(self):
        lines = queue.Queue()
        self.cluster.monitor_log("info", lambda *fields: lines.put(fields[-1]), None)
        self.addCleanup(self.cluster.monitor_log, "info", None, None)
        self.command("log", logtext=["from", "python"])
        while lines.get(timeout=WAIT_SECONDS) != b"from python":
            pass

    def check_that_a_log_callback_ends_before(self, successor):
        started, replaced, outlived = threading.Event(), threading.Event(), queue.Queue()

        def callback(*_):
            started.set()
            outlived.put(replaced.wait(0.5))

        self.cluster.monitor_log("info", callback, None)
        self.command("log", logtext=["slow"])
        self.assertTrue(started.wait(WAIT_SECONDS))
        self.cluster.monitor_log("info", successor, None)
        replaced.set()
        self.assertFalse(outlived.get(timeout=WAIT_SECONDS))

    def test_no_log_callback_outlives_its_subscription(self):
        self.check_that_a_log_callback_ends_before(lambda *_: None)
        self.check_that_a_log_callback_ends_before(None)


if __name__ == "__main__":
    unittest.main()
