"""OpenStack's own drivers take an image from upload to deletion. Only Cinder's database is replaced.

The working directory has the keyrings that the commands of docs/using/openstack.md create.
"""

import eventlet

# Cinder's services do this before any other import. It makes the pipes between their `rbd` commands non-blocking.
eventlet.monkey_patch()
# ruff: noqa: E402

import contextlib
import io
import os
import re
import unittest
import uuid
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import glance_store
import rados
import rbd
from cinder import objects

objects.register_all()

from cinder import context
from cinder.backup.drivers.ceph import CephBackupDriver
from cinder.volume.configuration import Configuration
from cinder.volume.drivers.rbd import RBD_OPTS, RBDDriver
from glance_store._drivers.rbd import Store
from os_brick.initiator.connectors.rbd import RBDConnector
from oslo_config import cfg

GIB = 1 << 30
DATA = os.urandom(9 << 20)
check = unittest.TestCase()

# The drivers see only their own keys.
admin_conf = os.environ.pop("CEPH_CONF")
settings = re.findall(r"^\s*((?:fsid|mon.host)\s*=.*)$", Path(admin_conf).read_text(), re.MULTILINE)
conf = Path("ceph.conf").absolute()
conf.write_text("\n".join(["[global]", *settings, f"keyring = {Path.cwd()}/ceph.$name.keyring", ""]))
Path("openstack.conf").write_text(f"""
[DEFAULT]
state_path = {Path.cwd()}
backup_ceph_conf = {conf}
backup_ceph_user = cinder-backup
backup_ceph_pool = backups
[ika]
rbd_ceph_conf = {conf}
rbd_user = cinder
rbd_pool = volumes
rbd_exclusive_cinder_pool = false
[glance_store]
rbd_store_ceph_conf = {conf}
rbd_store_user = glance
rbd_store_pool = images
""")
cfg.CONF(["--config-file", "openstack.conf"])
admin = context.RequestContext(is_admin=True)
volumes = {}


def new_volume(size):
    key = str(uuid.uuid4())
    volumes[key] = objects.Volume(
        id=key, _name_id=None, size=size, volume_type=None, encryption_key_id=None, use_quota=True
    )
    return volumes[key]


@contextlib.contextmanager
def attached(volume):
    """Attaches a volume as cinder-backup does."""
    properties = cinder.initialize_connection(volume, {})["data"]
    properties["keyring"] = Path("ceph.client.cinder.keyring").read_text()
    connector = RBDConnector(root_helper=None)
    device = connector.connect_volume(properties)
    yield device["path"]
    connector.disconnect_volume(properties, device)


def write(volume, data):
    with attached(volume) as file:
        file.write(data)


def expect(volume, start):
    with attached(volume) as file:
        assert file.rbd_image.size() == volume.size * GIB
        assert file.read(len(DATA)) == start + DATA[len(start) :]


def back_up(volume, parent):
    backup = SimpleNamespace(id=str(uuid.uuid4()), volume_id=volume.id, container="backups", snapshot_id=None)
    vars(backup).update(parent=parent, parent_id=parent and parent.id, service_metadata=None)
    with attached(volume) as file:
        vars(backup).update(backups.backup(backup, file))
    return backup


glance = Store(cfg.CONF)
glance.configure(re_raise_bsc=True)
# With a size of 0, Glance grows the image while it uploads.
url, size, *_ = glance.add(str(uuid.uuid4()), io.BytesIO(DATA), 0, "sha256")
location = SimpleNamespace(store_location=glance.get_store_location_class()({}, cfg.CONF))
location.store_location.parse_uri(url)
assert size == len(DATA)
assert b"".join(glance.get(location)[0]) == DATA

cinder = RBDDriver(configuration=Configuration(RBD_OPTS, config_group="ika"))
cinder.do_setup(admin)
cinder.check_for_setup_error()
disk = new_volume(1)
assert cinder.clone_image(admin, disk, (url, None), {"disk_format": "raw"}, None)[1], "Cinder would copy the image"
expect(disk, b"")
check.assertRaises(glance_store.exceptions.InUseByStore, glance.delete, location)
stats = cinder.get_volume_stats(refresh=True)
assert stats["free_capacity_gb"] > 0 and stats["provisioned_capacity_gb"] == 1, stats

write(disk, b"first")
snapshot = SimpleNamespace(name="snapshot-1", volume_name=disk.name, volume_size=1, volume=disk)
cinder.create_snapshot(snapshot)
write(disk, b"second")
from_snapshot, clone = new_volume(2), new_volume(1)
cinder.create_volume_from_snapshot(from_snapshot, snapshot)
cinder.create_cloned_volume(clone, disk)
cinder.revert_to_snapshot(admin, disk, snapshot)
cinder.extend_volume(disk, 2)
disk.size = 2
expect(disk, b"first")
expect(from_snapshot, b"first")
expect(clone, b"second")

backups = CephBackupDriver(admin)
backups.db = SimpleNamespace(volume_get=lambda _, key: volumes[key])
backups.get_metadata, backups.put_metadata = mock.Mock(return_value='{"version": 2}'), mock.Mock()
# The driver would hide a failure of `rbd import-diff` by copying every byte.
backups._full_restore = mock.Mock(side_effect=AssertionError("the differential restore failed"))
backups.check_for_setup_error()
full = back_up(disk, None)
write(disk, b"third")
incremental = back_up(disk, full)
for backup, start in [(full, b"first"), (incremental, b"third")]:
    restored = new_volume(2)
    cinder.create_volume(restored)
    with attached(restored) as file:
        backups.restore(backup, restored.id, file)
    backups.put_metadata.assert_called_with(restored.id, '{"version": 2}')
    expect(restored, start)
    cinder.delete_volume(restored)

backups.delete_backup(incremental)
backups.delete_backup(full)
cinder.delete_volume(from_snapshot)
cinder.delete_snapshot(snapshot)
cinder.delete_volume(disk)
expect(clone, b"second")
cinder.delete_volume(clone)
glance.delete(location)
with rados.Rados(conffile=admin_conf) as cluster:
    for pool in ["images", "volumes", "backups"]:
        with cluster.open_ioctx(pool) as ioctx:
            check.assertEqual(rbd.RBD().list(ioctx) + list(rbd.RBD().trash_list(ioctx)), [], pool)
