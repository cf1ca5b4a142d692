"""The scenarios of managed hosts."""

import sys

from . import applications, compose, disks, failover, manual
from .launch import launch

SCENARIOS = {
    "floating-address": failover.floating_address,
    "ipv6": failover.ipv6,
    "nfs-restart": failover.nfs_restart,
    "lost-host": failover.lost_host,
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
