"""Checks Debian's python3-rbd against the cluster in CEPH_CONF, which has the pools `test` and `demo`."""

import datetime
import errno
import os
import subprocess
import unittest

import rados
import rbd

MIB = 1 << 20


class Images(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = rados.Rados(conffile="")
        cls.cluster.connect()
        cls.addClassCleanup(cls.cluster.shutdown)

    def setUp(self):
        """Gives each test a namespace with an open image `a` of four objects."""
        self.api, self.io = rbd.RBD(), self.cluster.open_ioctx("test")
        self.addCleanup(self.io.close)
        self.api.namespace_create(self.io, self._testMethodName)
        self.io.set_namespace(self._testMethodName)
        self.api.create(self.io, "a", 4 * MIB, order=20)
        self.image = self.open("a")

    def open(self, name, **options):
        image = rbd.Image(self.io, name, **options)
        self.addCleanup(image.close)
        return image

    def extents(self, image, since=None, **options):
        found = []
        image.diff_iterate(0, image.size(), since, lambda *extent: found.append(extent), **options)
        return found

    def test_properties(self):
        image = self.image
        self.assertEqual([image.stat()[key] for key in ("size", "obj_size", "num_objs")], [4 * MIB, MIB, 4])
        self.assertEqual(list(self.api.list2(self.io)), [{"id": image.id(), "name": "a"}])
        self.assertEqual(image.block_name_prefix(), "rbd_data." + image.id())
        self.assertEqual((image.get_name(), image.features(), image.stripe_count()), ("a", 61, 1))
        self.assertEqual(image.data_pool_id(), self.io.get_pool_id())
        self.assertEqual(image.group(), {"pool": -1, "name": ""})
        self.assertLess(abs(datetime.datetime.utcnow() - image.create_timestamp()), datetime.timedelta(hours=1))
        self.assertEqual(self.api.features_to_string(5), "exclusive-lock,layering")
        self.api.create(self.io, "b", MIB, data_pool="demo")
        self.assertEqual(self.open("b").data_pool_id(), self.cluster.pool_lookup("demo"))
        self.assertEqual(self.api.pool_stats_get(self.io)["image_provisioned_bytes"], 5 * MIB)
        self.assertIn(self._testMethodName, self.api.namespace_list(self.io))
        self.assertRaises(rbd.ImageBusy, self.api.namespace_remove, self.io, self._testMethodName)

    def test_refusals(self):
        self.assertRaises(rbd.ImageExists, self.api.create, self.io, "a", MIB)
        self.assertRaises(rbd.ArgumentOutOfRange, self.api.create, self.io, "b", MIB, order=40)
        for options in ({"features": 61 | 64}, {"stripe_unit": 4096, "stripe_count": 2}):
            self.assertRaises(rbd.OperationNotSupported, self.api.create, self.io, "b", MIB, **options)
        self.assertRaises(rbd.ImageNotFound, rbd.Image, self.io, "b")
        self.assertRaises(rbd.ImageNotFound, rbd.Image, self.io, "a", snapshot="none")
        self.assertRaises(rbd.ImageBusy, self.api.remove, self.io, "a")
        self.assertRaises(rbd.InvalidArgument, self.image.read, 4 * MIB, 1)
        self.assertRaises(rbd.InvalidArgument, self.image.resize, MIB, allow_shrink=False)
        self.assertRaises(rbd.ReadOnlyImage, self.open("a", read_only=True).write, b"x", 0)
        self.assertRaises(rbd.OperationNotSupported, self.image.mirror_image_get_info)
        self.assertRaises(rbd.OperationNotSupported, self.image.config_set, "rbd_move_to_trash_on_remove", "true")

    def connect(self, **options):
        cluster = rados.Rados(conffile="", conf=options)
        cluster.connect()
        self.addCleanup(cluster.shutdown)
        self.io = cluster.open_ioctx("test")
        self.addCleanup(self.io.close)
        self.io.set_namespace(self._testMethodName)

    def test_configured_defaults(self):
        self.connect(rbd_default_data_pool="demo", rbd_default_features="layering", rbd_qos_iops_limit="70")
        self.api.create(self.io, "b", MIB)
        image = self.open("b")
        self.assertEqual((image.data_pool_id(), image.features()), (self.cluster.pool_lookup("demo"), 129))
        image.update_features(rbd.RBD_FEATURE_EXCLUSIVE_LOCK, True)
        self.assertEqual(image.features(), 133)
        self.assertIn({"name": "rbd_qos_iops_limit", "value": "70", "source": 0}, list(image.config_list()))

    def test_cached_writes_merge_and_are_durable_after_a_flush(self) -> None:
        self.api.pool_init(self.io, True)
        self.api.config_set(self.io, "rbd_allow_cache", "true")
        self.addCleanup(self.api.config_remove, self.io, "rbd_allow_cache")
        fua = 1 << 7
        for byte, (rbd_cache, hints) in enumerate([("false", 0), ("true", fua), ("true", 0)], 1):
            self.connect(rbd_cache=rbd_cache)
            image, versions = self.open("a"), []
            for count in 1, 256:
                for offset in range(count):
                    image.write(bytes([byte]), offset, hints)
                image.aio_flush(lambda _: None).wait_for_complete_and_cb()
                self.assertEqual(self.io.read(f"{image.block_name_prefix()}.{0:016x}", count), bytes([byte]) * count)
                versions.append(self.io.get_last_version())
            self.assertEqual(versions[1] - versions[0] < 256, byte == 3, (rbd_cache, hints, versions))

    def test_a_throttled_image_blocks_neither_its_caller_nor_another_image(self):
        self.connect(objecter_inflight_ops="4")
        self.api.create(self.io, "b", MIB)
        slow, fast = self.open("a"), self.open("b")
        slow.config_set("rbd_qos_bps_limit", "1")
        writes = [slow.aio_write(b"x" * 4096, 0, lambda _: None) for _ in range(20)]
        fast.aio_write(b"x", 0, lambda _: None).wait_for_complete_and_cb()
        self.assertFalse(any(write.is_complete() for write in writes))
        slow.config_remove("rbd_qos_bps_limit")
        slow.flush()

    def test_open_images_share_their_connections(self):
        before = len(os.listdir("/proc/self/fd"))
        for _ in range(30):
            self.open("a").read(0, 4 * MIB)
        self.assertLess(len(os.listdir("/proc/self/fd")) - before, 10)

    def test_groups(self):
        self.api.group_create(self.io, "g")
        group = rbd.Group(self.io, "g")
        group.add_image(self.io, "a")
        group.create_snap("s")
        self.assertEqual([image["name"] for image in group.list_images()], ["a"])
        self.assertEqual(list(group.list_snaps()), [{"name": "s", "state": 1}])
        [part] = self.image.list_snaps()
        self.assertEqual((part["group"]["name"], part["group"]["snap_name"]), ("g", "s"))
        self.assertEqual(self.image.op_features(), rbd.RBD_OPERATION_FEATURE_GROUP)
        self.api.group_rename(self.io, "g", "h")
        self.assertEqual((self.image.group()["name"], self.api.group_list(self.io)), ("h", ["h"]))
        self.api.group_remove(self.io, "h")
        # As in Ceph, a retry of the removal succeeds.
        self.api.group_remove(self.io, "h")
        self.assertEqual(self.api.group_list(self.io), [])

    def test_rbd_takes_its_cluster_and_user_from_cephs_variables(self):
        def listed(*command, **variables):
            line = [*command, "ls", f"test/{self._testMethodName}"]
            return subprocess.run(line, env={**os.environ, **variables}, capture_output=True, text=True)

        conf, ika = os.environ["CEPH_CONF"], os.environ["IKA_COMMAND"]
        own = {"IKA_CONFIG": os.path.join(os.path.dirname(conf), "ika.toml")}
        self.assertEqual(listed("rbd", IKA_CONFIG="/another/ika.toml").stdout, "a\n")
        self.assertEqual(listed("rbd", CEPH_CONF="", CEPH_ARGS=f"-c {conf}", IKA_CONFIG="/another").stdout, "a\n")
        self.assertIn("/missing.conf", listed("rbd", CEPH_CONF="/missing.conf", **own).stderr)
        self.assertEqual(listed(ika, "image", CEPH_CONF="/missing.conf", **own).stdout, "a\n")
        for variables in [{}, {"CEPH_CONF": ""}]:
            self.assertIn("client.nobody", listed("rbd", CEPH_ARGS="--id nobody", **variables, **own).stderr)
            self.assertEqual(listed("rbd", "--id", "admin", CEPH_ARGS="--id nobody", **variables, **own).stdout, "a\n")

    def test_command_lines_of_proxmox_and_openstack(self):
        common = ["rbd", "-p", "test", "--namespace", self._testMethodName, "--conf", os.environ["CEPH_CONF"]]
        common += ["--cluster", "ceph", "--id", "admin", "--auth_supported", "cephx"]
        common += ["-m", self.cluster.conf_get("mon_host")]
        for line in (
            "import --order 22 --path - --dest b --new-format",
            "snap create --image b --snap s",
            "config image set b rbd_cache_policy writeback",
            "deep cp --image b --dest c --image-shared",
            "feature enable c exclusive-lock",
            "migration prepare c d",
            "migration abort c",
            "migration prepare c --data-pool demo",
            "migration execute c",
            "migration commit c",
            "lock add c host1",
            "group create g",
            "group image add --group g --image c",
            "group snap create g@s",
            "group snap rollback g@s",
            "lock ls c",
        ):
            done = subprocess.run(common + line.split(), input=b"data", stdout=subprocess.PIPE, check=True)
        self.assertIn(b"host1", done.stdout)
        self.assertEqual(self.open("c", snapshot="s").read(0, 4), b"data")

    def test_snapshots_and_diffs(self):
        image = self.image
        image.write(b"1" * 8192, MIB - 4096)
        image.create_snap("s")
        image.write(b"2" * 4096, 3 * MIB)
        image.discard(MIB, MIB)
        self.assertEqual(self.extents(image), [(MIB - 4096, 4096, True), (3 * MIB, 4096, True)])
        self.assertEqual(self.extents(image, "s", whole_object=True), [(MIB, MIB, False), (3 * MIB, MIB, True)])
        image.set_snap("s")
        self.assertFalse(image.is_exclusive_lock_owner())
        self.assertEqual(image.read(MIB - 1, 2), b"11")
        self.assertRaises(rbd.ReadOnlyImage, image.write, b"x", 0)
        image.set_snap(None)
        self.assertEqual(image.read(MIB - 1, 2), b"1\0")
        image.rename_snap("s", "t")
        [listed] = image.list_snaps()
        self.assertEqual((listed["name"], image.snap_get_name(listed["id"])), ("t", "t"))
        image.rollback_to_snap("t")
        self.assertEqual((image.read(MIB - 1, 2), image.read(3 * MIB, 1)), (b"11", b"\0"))
        image.close()
        self.assertRaises(rbd.ImageHasSnapshots, self.api.remove, self.io, "a")

    def test_clones(self):
        self.image.write(b"parent", 0)
        self.image.metadata_set("owner", "lab")
        self.image.create_snap("s")
        self.image.protect_snap("s")
        self.api.clone(self.io, "a", "s", self.io, "b")
        child = self.open("b")
        child.create_snap("t")
        self.api.clone(self.io, "b", "t", self.io, "c")
        self.assertEqual((child.parent_info(), child.overlap()), (("test", "a", "s"), 4 * MIB))
        self.assertEqual(list(child.metadata_list()), [("owner", "lab")])
        self.assertEqual([found["image"] for found in self.image.list_children2()], ["b"])
        self.assertEqual([found["image"] for found in self.image.list_descendants()], ["b", "c"])
        self.assertRaises(rbd.ImageBusy, self.image.unprotect_snap, "s")
        self.image.remove_snap2("s", rbd.RBD_SNAP_REMOVE_FORCE)
        self.assertRaises(rbd.ImageNotFound, child.parent_info)
        self.assertEqual(self.open("c").read(0, 6), b"parent")

    def test_a_removed_snapshot_is_listed_while_it_has_clones(self):
        self.image.create_snap("s")
        self.assertRaises(rbd.ReadOnlyImage, self.open("a", read_only=True).unprotect_snap, "s")
        self.api.clone(self.io, "a", "s", self.io, "b")
        self.image.remove_snap("s")
        self.image.create_snap("s")
        removed, new = self.image.list_snaps()
        self.assertEqual((removed["trash"], new["name"]), ({"original_name": "s"}, "s"))
        self.assertRaises(rbd.ImageBusy, self.image.remove_snap_by_id, removed["id"])

    def test_a_diff_includes_the_writes_in_flight(self):
        self.image.aio_write(b"x" * 4096, 0, lambda _: None)
        self.assertEqual(self.extents(self.image), [(0, 4096, True)])

    def test_options_of_the_connected_program_and_of_the_pool(self):
        self.cluster.conf_set("rbd_default_order", "16")
        self.addCleanup(self.cluster.conf_set, "rbd_default_order", "22")
        self.api.create(self.io, "b", MIB)
        self.api.pool_init(self.io, True)
        subprocess.run(["rbd", "config", "pool", "set", "test", "rbd_default_order", "17"], check=True)
        self.addCleanup(self.api.config_remove, self.io, "rbd_default_order")
        self.assertIn({"name": "rbd_default_order", "value": "17", "source": 1}, list(self.api.config_list(self.io)))
        self.api.create(self.io, "c", MIB)
        self.assertEqual([self.open(name).stat()["order"] for name in "bc"], [16, 17])
        self.api.pool_metadata_set(self.io, "site", "east")
        self.assertEqual(dict(self.api.pool_metadata_list(self.io)), {"conf_rbd_default_order": "17", "site": "east"})
        self.api.pool_metadata_remove(self.io, "site")
        self.assertRaises(KeyError, self.api.pool_metadata_get, self.io, "site")

    def test_the_copy_of_a_shared_disk_is_shared(self):
        self.api.create(self.io, "b", MIB, features=1)
        with rbd.Image(self.io, "b") as source:
            source.copy(self.io, "c")
        with rbd.Image(self.io, "c") as copy:
            self.assertEqual(copy.features(), 1)

    def test_a_shared_disk_migrates_to_another_pool(self):
        self.api.create(self.io, "b", MIB, features=1)
        with rbd.Image(self.io, "b") as source:
            source.write(b"old", 0)
        with self.cluster.open_ioctx("demo") as demo:
            self.api.migration_prepare(self.io, "b", demo, "moved")
            status = self.api.migration_status(self.io, "b")
            self.assertEqual((status["dest_image_name"], status["state"]), ("moved", 2))
            with rbd.Image(demo, "moved") as moved:
                moved.write(b"new", 3)
                self.api.migration_execute(demo, "moved")
                self.api.migration_commit(demo, "moved")
                self.assertEqual((moved.read(0, 6), moved.features()), (b"oldnew", 1))
        self.assertEqual((self.api.list(self.io), list(self.api.trash_list(self.io))), (["a"], []))

    def test_copies(self):
        self.image.metadata_set("owner", "lab")
        for name in ("s", "t"):
            self.image.write(name.encode(), 0)
            self.image.create_snap(name)
        self.image.write(b"live", 0)
        self.image.copy(self.io, "flat")
        self.image.deep_copy(self.io, "deep")
        self.open("a", snapshot="s").deep_copy(self.io, "early")
        for name, content, snapshots in (("flat", b"l", []), ("deep", b"l", ["s", "t"]), ("early", b"s", ["s"])):
            copy = self.open(name)
            self.assertEqual((copy.read(0, 1), copy.size(), copy.metadata_get("owner")), (content, 4 * MIB, "lab"))
            self.assertEqual([snapshot["name"] for snapshot in copy.list_snaps()], snapshots)
        self.assertEqual(self.open("deep", snapshot="t").read(0, 2), b"t\0")

    def test_the_exclusive_lock(self):
        other = rbd.Image(self.io, "a")
        other.lock_acquire(rbd.RBD_LOCK_MODE_EXCLUSIVE)
        self.assertRaises(rbd.ReadOnlyImage, self.image.write, b"x", 0)
        [owner] = self.image.lock_get_owners()
        self.assertIn(owner["owner"], [watcher["addr"] for watcher in self.image.watchers_list()])
        self.assertEqual(self.image.list_lockers()["lockers"][0][0], owner["owner"])
        self.image.lock_break(rbd.RBD_LOCK_MODE_EXCLUSIVE, owner["owner"])
        self.image.write(b"new", 0)
        self.assertRaises(rbd.ConnectionShutdown, other.write, b"old", 0)
        self.assertRaises(rbd.ConnectionShutdown, other.is_exclusive_lock_owner)
        self.assertRaises(rbd.ConnectionShutdown, other.close)
        self.assertEqual(self.image.read(0, 3), b"new")

    def test_advisory_locks(self):
        other = self.open("a")
        self.image.lock_exclusive("mine")
        self.image.write(b"x", 0)
        self.assertRaises(rbd.ImageBusy, other.lock_shared, "theirs", "tag")
        [(client, cookie, _)] = other.list_lockers()["lockers"]
        self.image.break_lock(client, cookie)
        other.lock_shared("theirs", "tag")
        other.unlock("theirs")

    def test_the_trash(self):
        image_id = self.image.id()
        self.image.close()
        self.api.trash_move(self.io, "a", 3600)
        self.assertEqual([entry["name"] for entry in self.api.trash_list(self.io)], ["a"])
        self.assertRaises(rbd.PermissionError, self.api.trash_remove, self.io, image_id)
        self.api.trash_restore(self.io, image_id, "b")
        self.api.trash_move(self.io, "b", 0)
        self.assertEqual(self.api.trash_get(self.io, image_id)["name"], "b")
        self.api.trash_purge(self.io)
        self.assertEqual((list(self.api.trash_list(self.io)), self.api.list(self.io)), ([], []))

    def test_progress_can_stop_an_operation(self):
        self.image.write(b"x", 0)
        self.image.close()
        with self.assertRaises(rbd.OSError) as stopped:
            self.api.remove(self.io, "a", on_progress=lambda done, total: -errno.ECANCELED)
        self.assertEqual(stopped.exception.errno, errno.ECANCELED)
        self.api.remove(self.io, "a")
        self.assertEqual(self.api.list(self.io), [])

    def test_progress_of_an_empty_image_has_a_total(self):
        self.image.close()
        totals = []
        self.api.remove(self.io, "a", on_progress=lambda _, total: totals.append(total) or 0)
        self.assertTrue(totals and all(totals), totals)

    def test_asynchronous_calls(self):
        opened, read = [], []
        self.api.aio_open_image(lambda _, image: opened.append(image), self.io, "a").wait_for_complete_and_cb()
        writes = [opened[0].aio_write(bytes([index]), index, lambda _: None) for index in range(32)]
        opened[0].aio_close(lambda _: None).wait_for_complete_and_cb()
        self.assertEqual([write.get_return_value() for write in writes], [0] * 32)
        self.image.aio_read(0, 32, lambda _, data: read.append(data)).wait_for_complete_and_cb()
        self.assertEqual(read, [bytes(range(32))])


if __name__ == "__main__":
    unittest.main()
