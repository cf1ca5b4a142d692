"""The scenarios of managed hosts."""

import sys

from . import applications, bad_disks, compose, damaged_files, disks, failover, lost_data, manual, two_hosts
from .launch import launch

SCENARIOS = {
    "floating-address": failover.floating_address,
    "ipv6": failover.ipv6,
    "two-hosts-server": two_hosts.from_a_server,
    "two-hosts-file": two_hosts.from_a_file,
    "nfs-restart": failover.nfs_restart,
    "lost-host": failover.lost_host,
    "damaged-files-sample": damaged_files.sample,
    "damaged-files": lambda site: damaged_files.run(site, 1),
    "damaged-files-mirror": lambda site: damaged_files.run(site, 2),
    "covered-sectors": bad_disks.covered_sectors,
    "other-sectors": bad_disks.other_sectors,
    "full-disk": bad_disks.full_disk,
    "salvaged-services": lost_data.salvaged_services,
    "salvaged-disk": lost_data.salvaged_disk,
    "lost-store-files": lost_data.lost_store_files,
    "shard-without-log": lost_data.shard_without_log,
    "salvaged-mirror": lost_data.salvaged_mirror,
    "unfound-object": lost_data.unfound_object,
    "lost-root-user": lost_data.lost_root_user,
    "lost-keys": lost_data.lost_keys,
    "older-disk": lost_data.older_disk,
    "older-disk-after-stop": lost_data.older_disk_after_stop,
    "smart": disks.smart,
    "registry": applications.registry,
    "postgresql-nginx": lambda site: applications.postgresql(site, applications.start_nginx),
    "postgresql-caddy": lambda site: applications.postgresql(site, applications.start_caddy),
    "identity-provider": applications.identity_provider,
    "compose": compose.only_the_image_changes,
    "compose-migration": compose.the_data_moves,
    "manual-blocks": manual.every_block_has_a_test,
    "manual-hosts": manual.managed_hosts,
    "manual-monitors": manual.monitors_by_hand,
}

sys.exit(launch("hosts", SCENARIOS))
