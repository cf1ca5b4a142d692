//! Every health check, each in one row. `health`, `ika why` and docs/reference/health-checks.md follow from the rows.

use std::{cmp::Ordering, time::Duration};

use super::{
    Condition,
    Severity::{Error, Warning},
    Source::{Computed, Hosts, Manager, Reported, Volumes},
    fs, goal, hosts, jobs, monitors, osds, pgs, pools, reported, s3, senders, space, symptoms, time,
};

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

macro_rules! conditions {
    ($($code:literal ($severity:expr, $source:expr) { $($field:ident: $text:literal,)* })*) => {
        &[$(Condition { code: $code, severity: $severity, source: $source, $($field: $text),* }),*]
    };
}

/// In the order of the codes.
pub(crate) const CONDITIONS: &[Condition] = conditions! {
    "ALERT_DELIVERY_FAILING" (Warning, Computed(jobs::alerts_failing)) {
        cause: "The manager cannot deliver alerts or pings to a destination.",
        effect: "these destinations are not told about failures",
        remedy: "Repair the destination, or correct it with `ika alert add --replace`. Then run `ika alert test`.",
        next: "ika alert ls",
        guide: "docs/operating/alerts.md",
    }
    "BACKGROUND_TASK_FAILING" (Warning, Reported(senders::daemon_with_task, seconds(25), reported::tasks)) {
        cause: "Each attempt of a daemon's background task has failed for five minutes or more.",
        effect: "that work is not done, such as the removal of deleted data or the sending of alerts",
        remedy: "Resolve the other health checks, and the error in the detail. The daemon repeats the task by itself.",
        next: "ika health detail",
        guide: "docs/operating/daemons.md#background-tasks",
    }
    "BACKUP_DAMAGED" (Warning, Computed(jobs::backup_damaged)) {
        cause: "`ika backup verify` has found backups whose data is damaged or missing.",
        effect: "these backups cannot be restored completely",
        remedy: "Back up again, remove the backups that stay damaged, and run `ika backup verify REMOTE`.",
        next: "ika health detail",
        guide: "docs/operating/backups.md#verifying-and-pruning",
    }
    "BACKUP_MISSING" (Warning, Computed(jobs::backup_missing)) {
        cause: "The cluster has a backup schedule, and some buckets, images or volumes are in none.",
        effect: "no schedule backs up these sources; the source `all` covers everything",
        remedy: "Schedule the source `all`, or mute the check if you leave sources out on purpose.",
        next: "ika backup status",
        guide: "docs/operating/backups.md",
    }
    "DAEMON_OLD_VERSION" (Warning, Computed(monitors::old_daemons)) {
        cause: "A daemon tries to join with a release below `require_osd_release`.",
        effect: "these daemons cannot join until they are upgraded",
        remedy: "Install the current release on its host, and restart the daemon.",
        next: "ika health detail",
        guide: "docs/operating/upgrading.md#the-daemon-gate",
    }
    "DEVICE_HEALTH" (Warning, Computed(hosts::device_health)) {
        cause: "The SMART data of a disk shows a failed self-assessment, media errors or wear.",
        effect: "these disks may fail soon, and should be replaced",
        remedy: "Replace the disk while it still works.",
        next: "ika device ls",
        guide: "docs/operating/disks.md#smart-data",
    }
    "FLOATING_ADDRESS" (Warning, Hosts("the floating address is not fully available")) {
        cause: "The floating address is misplaced, or a host cannot take it.",
        effect: "clients of the floating address may fail, now or at a failover",
        remedy: "Install keepalived on the named hosts, and check that their network passes VRRP.",
        next: "ika host floating-address",
        guide: "docs/operating/hosts.md",
    }
    "FS_DEGRADED" (Warning, Volumes(fs::degraded)) {
        cause: "A metadata server has taken over a volume, and replays its journal or waits for its clients.",
        effect: "requests wait while a metadata server replays the journal and clients reconnect",
        remedy: "Wait. If the check stays, clear `PG_AVAILABILITY` first, and read the log of the metadata server.",
        next: "ika fs status",
        guide: "docs/using/file-system.md#failures",
    }
    "FS_VOLUME_FULL" (Warning, Volumes(fs::full)) {
        cause: "The sizes of a volume's files add up to its quota.",
        effect: "files in these volumes cannot grow",
        remedy: "Delete files, or raise the quota.",
        next: "ika fs subvolume resize FS SUBVOLUME SIZE",
        guide: "docs/using/file-system.md#subvolumes-quotas-and-snapshots",
    }
    "HOST_ADDRESS_LOST" (Warning, Reported(senders::osd_without_address, seconds(25), reported::lost_addresses)) {
        cause: "A host no longer has the IP address on which its daemons listen, for example after a DHCP change.",
        effect: "the OSDs of these hosts stay down; restore the address, or run `ika host set-address` there",
        remedy: "Give the host its address back. To keep the new address, run `ika host set-address` on that host.",
        next: "ika host set-address --help",
        guide: "docs/operating/network.md#a-changed-address",
    }
    "HOST_CLOCK_SKEW" (Warning, Reported(senders::daemon_of_host, seconds(25), reported::clocks)) {
        cause: "The clock of an OSD or a service differs from the cluster time by more than 5 s.",
        effect: "log timestamps of these hosts are wrong; expiry follows the cluster time",
        remedy: "Run NTP on the named hosts.",
        next: "ika mon time",
        guide: "docs/operating/time.md",
    }
    "HOST_CUT_OFF" (Warning, Reported(senders::daemon_of_host, seconds(15), reported::cut_off_hosts)) {
        cause: "A host reaches the monitors, but not the OSDs that serve. Its own OSDs, or those of its rack or room, \
                are down.",
        effect: "these hosts have stopped their S3 gateways and metadata servers, and given up the floating address",
        remedy: "Repair the network between the named hosts, and compare their MTUs. The services then start \
                 again by themselves.",
        next: "ika osd tree down",
        guide: "docs/operating/two-hosts.md#when-something-fails",
    }
    "HOST_DISK_FULL" (Warning, Reported(senders::osd_of_host, seconds(8), reported::system_disks)) {
        cause: "The system disk of a host with a running OSD has less than 128 MiB, and less than a tenth, free.",
        effect: "monitors on these hosts are suspended; free space on their system disks",
        remedy: "Free space on that disk. A suspended monitor resumes at 192 MiB.",
        next: "ika health detail",
        guide: "docs/operating/monitors.md#a-full-disk",
    }
    "HOST_ROLES_UNPLACED" (Warning, Hosts("too few hosts may run some roles")) {
        cause: "A host may not run a role that it has chosen, or that automatic placement would give it.",
        effect: "the cluster has fewer managers, gateways or other servers than it should",
        remedy: "Allow the role with `ika auth set-host-roles`, or choose the host's roles with `ika join --role`.",
        next: "ika host ls",
        guide: "docs/operating/install.md#roles",
    }
    "HOST_UNLOCATED" (Warning, Computed(hosts::unlocated)) {
        cause: "A host has joined without a location, while a pool is placed by rack or by another level.",
        effect: "the OSDs of these hosts get no data",
        remedy: "Give each host its location with `ika osd crush move-hosts`.",
        next: "ika osd tree",
        guide: "docs/operating/racks.md#adding-hosts",
    }
    "JOB_OVERDUE" (Warning, Computed(jobs::overdue)) {
        cause: "A job fails, waits for a worker or still runs, and is late by twice its interval or by 10 minutes.",
        effect: "scheduled backups or snapshots are not being made; check the job workers",
        remedy: "Fix the error that `ika job show NAME` has, or start `ika job worker`.",
        next: "ika job ls",
        guide: "docs/operating/jobs.md#monitoring",
    }
    "MDS_ALL_DOWN" (Error, Volumes(fs::offline)) {
        cause: "A volume has no running metadata server.",
        effect: "access to these volumes blocks until a metadata server runs",
        remedy: "Start one, or give a managed host the role `mds`.",
        next: "ika mds run",
        guide: "docs/using/file-system.md#failures",
    }
    "MDS_CLIENT_LATE_RELEASE" (Warning, Volumes(fs::late_release)) {
        cause: "A client has kept a recalled lease for longer than the session timeout.",
        effect: "files wait for a client, which usually waits for the OSDs",
        remedy: "Clear `PG_AVAILABILITY` and `OSD_FULL` first. `ika fs client evict` ends the session, and loses its \
                 unsynced data.",
        next: "ika fs client ls FS",
        guide: "docs/using/file-system.md#failures",
    }
    "MDS_DAMAGE" (Error, Computed(fs::damaged)) {
        cause: "A volume's journal or index is lost or damaged, or the file system map cannot be read.",
        effect: "a metadata server cannot read the metadata of these volumes",
        remedy: "Start the OSDs that are down. If objects are lost for good, run `ika fs check --repair`.",
        next: "ika health detail",
        guide: "docs/using/file-system.md#failures",
    }
    "MDS_INSUFFICIENT_STANDBY" (Warning, Volumes(fs::too_few_standbys)) {
        cause: "There are fewer standby metadata servers than `standby_count_wanted`.",
        effect: "the failure of a metadata server may take volumes offline",
        remedy: "Start another metadata server, or lower that number with `ika fs set`.",
        next: "ika mds run",
        guide: "docs/using/file-system.md#metadata-servers",
    }
    "MDS_SLOW_REQUEST" (Warning, Volumes(fs::slow_requests)) {
        cause: "A write of a volume's metadata or a client's request has not finished within 30 s.",
        effect: "changes of these volumes wait",
        remedy: "Clear `PG_AVAILABILITY`, `OSD_FULL` and `MDS_CLIENT_LATE_RELEASE` first. If the OSDs refuse the \
                 writes, the detail has their error.",
        next: "ika health detail",
        guide: "docs/using/file-system.md#failures",
    }
    "MGR_DIGEST_STALE" (Warning, Computed(pgs::pg_statistics_stale)) {
        cause: "The leading monitor has no recent statistics from a manager. This is normal just after an election.",
        effect: "PG statistics are stale because no manager is reporting; the cluster map is not affected",
        remedy: "If the check stays, start or restart a manager.",
        next: "ika mgr stat",
        guide: "docs/operating/daemons.md#starting-and-stopping",
    }
    "MGR_DOWN" (Warning, Computed(monitors::mgr_down)) {
        cause: "The cluster has OSDs, and no manager sends beacons.",
        effect: "statistics are not being collected; clients are not affected",
        remedy: "Read the manager's log, and start it.",
        next: "ika mgr stat",
        guide: "docs/operating/daemons.md#starting-and-stopping",
    }
    "MON_BACKUP_BEHIND" (Warning, Hosts("a directory lacks a current backup of the monitor")) {
        cause: "The monitor of a server cannot write its backup to a further directory, which fails or hangs.",
        effect: "that directory lacks the newest keys, so it cannot replace a lost first directory",
        remedy: "Check the disk of the named directory. If it has failed, start the server without the directory.",
        next: "ika health detail",
        guide: "docs/operating/server.md#a-directory-that-hangs",
    }
    "MON_BEHIND" (Error, Computed(monitors::behind)) {
        cause: "An OSD has maps that the monitors lack, as after a lone monitor has returned from an older copy.",
        effect: "the monitors have lost history and accept no changes; the OSDs keep their data",
        remedy: "Stop the monitor and the OSDs, and rebuild the monitor with `--from-osds`.",
        next: "ika mon rebuild --help",
        guide: "docs/operating/monitors.md#a-monitor-from-an-older-copy",
    }
    "MON_CLOCK_SKEW" (Warning, Computed(time::mon_clock_skew)) {
        cause: "A monitor's clock differs from the cluster time by more than 50 ms.",
        effect: "log timestamps of different monitors will disagree; data consistency is not affected",
        remedy: "Run NTP on the hosts of the monitors.",
        next: "ika health detail",
        guide: "docs/operating/time.md",
    }
    "MON_DISK_CRIT" (Error, Computed(space::mon_disk_critical)) {
        cause: "A monitor has less than 192 MiB of free disk space.",
        effect: "a monitor is about to leave the quorum; free space on its disk",
        remedy: "Free space on its disk before less than 128 MiB is left.",
        next: "ika mon stat",
        guide: "docs/operating/monitors.md#a-full-disk",
    }
    "MON_DISK_LOW" (Warning, Computed(space::mon_disk_low)) {
        cause: "A monitor has less than 512 MiB of free disk space.",
        effect: "a monitor leaves the quorum when its disk is full",
        remedy: "Free space on its disk.",
        next: "ika mon stat",
        guide: "docs/operating/monitors.md#a-full-disk",
    }
    "MON_DOWN" (Warning, Computed(monitors::mon_down)) {
        cause: "A monitor is stopped, cut off, or suspended on a full disk.",
        effect: "the remaining monitors still have a quorum; without a majority, the cluster map cannot change",
        remedy: "Read its log and start it. Replace it if its store is lost.",
        next: "ika quorum_status",
        guide: "docs/operating/monitors.md#replacing-a-monitor",
    }
    "MON_NO_QUORUM" (Error, Manager) {
        cause: "A manager has had no reply from a monitor quorum for 15 s. Only its dashboard, its metrics and \
                its alerts show this check.",
        effect: "new clients wait, and the dashboard and the metrics show an outdated state",
        remedy: "Start the missing monitors, and check the network between them and the manager.",
        next: "ika daemon mon.NAME status",
        guide: "docs/operating/monitors.md#a-lost-quorum",
    }
    "MON_TIME_UNCONFIRMED" (Warning, Computed(time::unconfirmed)) {
        cause: "A clock has jumped, or the cluster was off for more than a week, and no second host confirms the time.",
        effect: "expired data is deleted late until the clock is corrected or confirmed",
        remedy: "Correct the clock, or run `ika mon confirm-time` if it is right.",
        next: "ika mon time",
        guide: "docs/operating/time.md#unconfirmed-steps",
    }
    "MON_TOO_FEW" (Warning, Computed(monitors::mon_too_few)) {
        cause: "The cluster has exactly two monitors.",
        effect: "the quorum survives no failure until a third monitor is added",
        remedy: "Join a third host with a token from `ika auth join-token --monitor`.",
        next: "ika mon stat",
        guide: "docs/operating/install.md#roles",
    }
    "NBD_REQUESTS_FAILING" (Warning, Reported(senders::user_of_pool, seconds(15), reported::nbd_requests)) {
        cause: "Within 30 s, a request to an NBD export or a mapped device got an I/O error, or one request has waited \
                for the cluster all that time.",
        effect: "block devices return errors or hang",
        remedy: "Resolve the other health checks, and read the log of the NBD server or of `ika image map`.",
        next: "ika health detail",
        guide: "docs/operating/troubleshooting.md#io-is-blocked",
    }
    "NFS_EXPORT_DOWN" (Warning, Reported(senders::service, seconds(25), reported::nfs_exports)) {
        cause: "An NFS server has failed to mount an export in the last 25 s, usually because its directory is gone.",
        effect: "NFS clients cannot mount these exports; see the log of the server",
        remedy: "Create the directory again, or remove the export.",
        next: "ika health detail",
        guide: "docs/using/nfs.md#exports",
    }
    "NFS_SERVER_DOWN" (Warning, Hosts("no NFS server is active")) {
        cause: "A host has the role `nfs`, and none has reported an active server for 25 s.",
        effect: "NFS clients wait; see the logs of the daemons nfs.HOST",
        remedy: "Check that these hosts have nfs-ganesha and ika's libraries, and read the logs of their servers.",
        next: "ika host ls",
        guide: "docs/using/nfs.md#failover",
    }
    "OBJECT_UNFOUND" (Error, Computed(pgs::object_unfound)) {
        cause: "Only OSDs that are down or lost have the latest version of some objects.",
        effect: "no running OSD has the latest version of some objects",
        remedy: "Start those OSDs. If they are lost, list the data with `ika affected`, give the objects up, and \
                 restore them.",
        next: "ika pg dump_stuck unclean",
        guide: "docs/operating/damage.md",
    }
    "OSDMAP_FLAGS" (Warning, Computed(osds::osdmap_flags)) {
        cause: "A flag such as `noout`, `norecover` or `pause` is set for the whole cluster.",
        effect: "an operator has set cluster-wide flags that disable normal behavior",
        remedy: "Unset the flag when the work that needed it is done.",
        next: "ika osd unset FLAG",
        guide: "docs/operating/troubleshooting.md#recovery-does-not-finish",
    }
    "OSD_BACKFILLFULL" (Warning, Computed(space::osd_backfillfull)) {
        cause: "An OSD is above the backfillfull ratio, which is 90 % by default.",
        effect: "these OSDs are too full to accept backfill",
        remedy: "Delete data or add a disk.",
        next: "ika osd df",
        guide: "docs/operating/full-cluster.md#freeing-space",
    }
    "OSD_CAPACITY_LOST" (Warning, Computed(osds::capacity_lost)) {
        cause: "Other files have filled the file system of an OSD, and ika has lowered the OSD's weight.",
        effect: "the other OSDs take their data, and fill sooner",
        remedy: "Free space on that file system; the weight then returns. Or retire the disk.",
        next: "ika osd df",
        guide: "docs/operating/full-cluster.md#a-disk-that-another-program-fills",
    }
    "OSD_CLUSTER_NETWORK" (Warning, Computed(osds::cluster_network)) {
        cause: "An OSD has no address in `cluster_network`, or cannot reach its peers there. This is normal just after \
                a start.",
        effect: "replication competes with clients for the public network; check the cluster network of these hosts",
        remedy: "Repair the host's link to that network, or remove the option.",
        next: "ika health detail",
        guide: "docs/operating/network.md#when-one-network-fails",
    }
    "OSD_DOWN" (Warning, Computed(osds::osd_down)) {
        cause: "An OSD that is marked in has exited, does not respond, or is held down because its disk or link hangs.",
        effect: "their replicas are unavailable until the OSDs restart, or are marked out and recovered elsewhere",
        remedy: "Run `ika why osd N`. Start the OSD, or replace its disk.",
        next: "ika why osd N",
        guide: "docs/operating/troubleshooting.md#an-osd-is-down",
    }
    "OSD_FLAGS" (Warning, Computed(osds::osd_flags)) {
        cause: "A flag such as `noout` is set for single OSDs, as during the maintenance of their host.",
        effect: "an operator has set flags that disable normal behavior for these OSDs",
        remedy: "End the maintenance, or unset the flag.",
        next: "ika osd unset-group FLAG ID",
        guide: "docs/operating/troubleshooting.md#recovery-does-not-finish",
    }
    "OSD_FULL" (Error, Computed(space::osd_full)) {
        cause: "An OSD is above the full ratio, which is 95 % by default.",
        effect: "writes block or fail until space is freed or added",
        remedy: "Delete data or add a disk. Waiting writes then resume by themselves.",
        next: "ika osd df",
        guide: "docs/operating/full-cluster.md#freeing-space",
    }
    "OSD_HOST_DOWN" (Warning, Computed(osds::osd_host_down)) {
        cause: "All OSDs of a host that are marked in are down.",
        effect: "all OSDs of a host are down; unless `ika why osd N` names a cause, check its power and network, and \
                 replace a host that is gone for good",
        remedy: "Start the host. If it is gone for good, join a replacement, and run `ika host rm HOST --drain`.",
        next: "ika osd tree down",
        guide: "docs/operating/troubleshooting.md#an-osd-is-down",
    }
    "OSD_METADATA_DAMAGED" (Error, Reported(senders::osd, seconds(15), reported::damaged_databases)) {
        cause: "A file of an OSD's database has damage that its parity cannot repair.",
        effect: "some objects are unreadable on this OSD, and its next compaction may stop it",
        remedy: "Replace the OSD if its data has other replicas. Otherwise stop it and repair its store.",
        next: "ika store fsck DIR --repair",
        guide: "docs/operating/damage.md#damaged-metadata",
    }
    "OSD_NEARFULL" (Warning, Computed(space::osd_nearfull)) {
        cause: "An OSD is above the nearfull ratio, which is 85 % by default.",
        effect: "these OSDs will soon be full; add capacity or delete data",
        remedy: "Delete data or add a disk.",
        next: "ika osd df",
        guide: "docs/operating/full-cluster.md#freeing-space",
    }
    "OSD_OTHER_HISTORY" (Error, Computed(monitors::other_history)) {
        cause: "Most OSDs confirm the history of the monitors, and the named OSDs have another one.",
        effect: "these OSDs have maps that the monitors never published",
        remedy: "Replace those OSDs, or rebuild the monitor with them to keep their pools.",
        next: "ika health detail",
        guide: "docs/operating/monitors.md#a-monitor-from-an-older-copy",
    }
    "OSD_ROLLED_BACK" (Warning, Computed(osds::rolled_back)) {
        cause: "A disk has returned from an older copy, and PGs have followed its log.",
        effect: "these PGs may have lost the writes of the last second before their OSDs stopped",
        remedy: "Check or repeat those writes. Then run `ika osd accept-rollback ID`.",
        next: "ika health detail",
        guide: "docs/operating/damage.md#a-disk-from-an-older-copy",
    }
    "OSD_SCRUB_ERRORS" (Error, Computed(pgs::osd_scrub_errors)) {
        cause: "A scrub has found objects whose replicas differ or cannot be read, and has not repaired them.",
        effect: "the replicas of some objects differ",
        remedy: "Run `ika pg repair PGID`, and check the disks of that PG.",
        next: "ika pg ls inconsistent",
        guide: "docs/operating/damage.md",
    }
    "OSD_SLOW_DEVICE" (Warning, Computed(osds::osd_slow_device)) {
        cause: "A disk has taken eight times as long as the median of its class for 40 s, or stalls repeatedly.",
        effect: "a device is much slower than the other devices of its class",
        remedy: "Replace the disk. ika drains it if it can; `ika osd out N` keeps it out.",
        next: "ika osd perf",
        guide: "docs/operating/gray-failures.md#thresholds",
    }
    "OSD_SLOW_PING_TIME_BACK" (Warning, Computed(symptoms::check_links)) {
        cause: "Heartbeats on one link, or on the links of one host, often take 200 ms or more, unlike most others.",
        effect: "a link loses packets or a host is overloaded, which delays writes",
        remedy: "Check the cables, the switch ports and the load of the named hosts.",
        next: "ika why osd N",
        guide: "docs/operating/gray-failures.md#thresholds",
    }
    "OSD_TOO_MANY_REPAIRS" (Warning, Reported(senders::osd, seconds(15), reported::damaged_objects)) {
        cause: "An OSD's device has returned damaged blocks in more than 10 objects.",
        effect: "the device keeps returning damaged data and may fail",
        remedy: "Replace the disk, or reset the count with `ika tell osd.N clear_shards_repaired`.",
        next: "ika osd out N",
        guide: "docs/operating/damage.md#failing-devices",
    }
    "OSD_UPGRADE_FINISHED" (Warning, Computed(monitors::upgrade_finished)) {
        cause: "All daemons run a newer release than `require_osd_release`.",
        effect: "new formats stay disabled until the upgrade gate is raised",
        remedy: "Raise the gate with `ika osd require-osd-release`. That cannot be undone.",
        next: "ika versions",
        guide: "docs/operating/upgrading.md#4-raise-the-gate",
    }
    "OSD_VERY_SLOW" (Warning, Computed(osds::very_slow)) {
        cause: "For a minute, a disk has taken 150 ms or more per operation, which its load does not explain.",
        effect: "all requests that need the disk are slow",
        remedy: "Check the disk's SMART data, its cable and controller, and other programs that use it.",
        next: "ika osd perf",
        guide: "docs/operating/gray-failures.md#thresholds",
    }
    "PG_AVAILABILITY" (Warning, Computed(pgs::pg_availability)) {
        cause: "PGs have fewer OSDs than `min_size`, are peering, or have not been reported. New pools cause this for \
                some seconds.",
        effect: "client I/O to these PGs is blocked",
        remedy: "Run `ika why pg PGID`, and start the OSDs that are down.",
        next: "ika pg dump_stuck inactive",
        guide: "docs/operating/troubleshooting.md#io-is-blocked",
    }
    "PG_BACKFILL_FULL" (Warning, Computed(space::pg_backfill_full)) {
        cause: "The target of a backfill is too full to accept it.",
        effect: "backfill waits for space on its targets; add capacity or delete data",
        remedy: "Delete data or add a disk.",
        next: "ika osd df",
        guide: "docs/operating/full-cluster.md#freeing-space",
    }
    "PG_DAMAGED" (Error, Computed(pgs::pg_damaged)) {
        cause: "PGs have objects whose replicas differ or cannot be read.",
        effect: "replicas differ or contain unreadable data",
        remedy: "Run `ika pg repair PGID`. `ika affected` lists what to restore if damage remains.",
        next: "ika pg ls inconsistent",
        guide: "docs/operating/damage.md",
    }
    "PG_DATA_LOST" (Warning, Computed(pgs::data_lost)) {
        cause: "A PG was recreated without its objects, or its unfound or unreadable objects were given up.",
        effect: "access to the lost parts of files, images and buckets fails",
        remedy: "Restore or delete what `ika affected` lists. Then run `ika affected --forget-lost`.",
        next: "ika affected",
        guide: "docs/operating/damage.md#recreated-pgs",
    }
    "PG_DEGRADED" (Warning, Computed(pgs::pg_degraded)) {
        cause: "An OSD is down or has missed writes, or the cluster has too few hosts or disks for all replicas.",
        effect: "some objects have too few replicas; recovery restores them if enough OSDs are available",
        remedy: "Wait for the recovery. If it shows no progress, start or replace the missing OSDs.",
        next: "ika progress",
        guide: "docs/operating/troubleshooting.md#recovery-does-not-finish",
    }
    "PG_DIVERGED" (Error, Computed(pgs::pg_diverged)) {
        cause: "A disk has returned from an older copy, and has served while the OSDs with newer data were down.",
        effect: "both sides keep their data; client I/O is blocked if both are assigned to the PG",
        remedy: "Run `ika pg query PGID`. Stop the OSDs of one side, and give it up with `ika osd lost ID`.",
        next: "ika pg ls diverged",
        guide: "docs/operating/damage.md#a-disk-from-an-older-copy",
    }
    "PG_NOT_DEEP_SCRUBBED" (Warning, Computed(space::not_deep_scrubbed)) {
        cause: "A deep scrub is late by half its interval, and by at least an hour.",
        effect: "damaged data in these PGs would go unnoticed",
        remedy: "Unset `noscrub` and `nodeep-scrub`, let the recovery finish, or start the scrub yourself.",
        next: "ika pg deep-scrub PGID",
        guide: "docs/internals/scrub.md#schedule-and-commands",
    }
    "PG_NOT_SCRUBBED" (Warning, Computed(space::not_scrubbed)) {
        cause: "A scrub is late by half its interval, and by at least an hour.",
        effect: "differences between replicas of these PGs would go unnoticed",
        remedy: "Unset `noscrub`, let the recovery finish, or start the scrub yourself.",
        next: "ika pg scrub PGID",
        guide: "docs/internals/scrub.md#schedule-and-commands",
    }
    "PG_RECOVERY_FULL" (Error, Computed(space::pg_recovery_full)) {
        cause: "PGs need recovery on an OSD that is above the full ratio.",
        effect: "recovery needs space on full OSDs; add capacity or delete data",
        remedy: "Delete data or add a disk.",
        next: "ika osd df",
        guide: "docs/operating/full-cluster.md#freeing-space",
    }
    "PG_SHARED_DEVICE" (Warning, Computed(pgs::shared_device)) {
        cause: "While its data moves, a PG has two copies on a disk with several OSDs.",
        effect: "one failed disk costs these PGs two copies until their data has moved",
        remedy: "Wait until the data has moved.",
        next: "ika pg ls remapped",
        guide: "docs/operating/growing.md",
    }
    "POOL_APP_NOT_ENABLED" (Warning, Computed(pools::pool_app_not_enabled)) {
        cause: "A pool has objects, and no application.",
        effect: "the pool is in use but is not tagged with an application",
        remedy: "Name its use, such as `rbd`. For images, `ika image pool init POOL` does that.",
        next: "ika osd pool application enable POOL APP",
        guide: "docs/using/block.md",
    }
    "POOL_BACKFILLFULL" (Warning, Computed(space::pool_backfillfull)) {
        cause: "An OSD of the pool is above the backfillfull ratio.",
        effect: "these pools cannot move data to some of their OSDs",
        remedy: "Delete data or add a disk.",
        next: "ika osd df",
        guide: "docs/operating/full-cluster.md#freeing-space",
    }
    "POOL_FAILURE_DOMAIN" (Warning, Computed(pools::pool_failure_domain)) {
        cause: "The cluster has enough hosts to separate a pool's replicas, but the pool still separates them only by \
                OSD.",
        effect: "replicas can share a host, so the loss of one host can lose all replicas of an object",
        remedy: "Wait ten minutes, or run `ika protection set host`. Add space if the detail says that the hosts are \
                 too small.",
        next: "ika protection set host --dry-run",
        guide: "docs/operating/growing.md",
    }
    "POOL_FULL" (Warning, Computed(pools::pool_full)) {
        cause: "A pool has as many bytes or objects as its quota allows.",
        effect: "the pool has reached its quota, so writes to it block or fail",
        remedy: "Delete data, or raise the quota with `ika osd pool set-quota`.",
        next: "ika osd pool get-quota POOL",
        guide: "docs/operating/full-cluster.md#pool-quotas",
    }
    "POOL_LOW_REDUNDANCY" (Warning, Computed(pools::pool_low_redundancy)) {
        cause: "`osd_pool_default_size` is below three, and pools have fewer than three replicas.",
        effect: "one or two failed disks lose data of these pools",
        remedy: "Add disks or raise the size, or accept the risk with `ika protection set none`.",
        next: "ika health detail",
        guide: "docs/operating/growing.md",
    }
    "POOL_NEAR_FULL" (Warning, Computed(space::pool_near_full)) {
        cause: "A pool's quota, or one of its OSDs, is used up to the nearfull ratio.",
        effect: "these pools will soon stop accepting writes",
        remedy: "Delete data, raise the quota or add a disk.",
        next: "ika forecast",
        guide: "docs/operating/full-cluster.md#freeing-space",
    }
    "POOL_TOO_FEW_PGS" (Warning, Computed(|view| pools::pool_pg_num(view, Ordering::Less))) {
        cause: "A pool has at most a third of the PGs that it should have, and the monitors do not raise the number.",
        effect: "the pool's data is distributed unevenly across OSDs",
        remedy: "Set the `pg_num` that the detail names, or set `pg_autoscale_mode` to `on`.",
        next: "ika osd pool autoscale-status",
        guide: "docs/internals/split-and-merge.md",
    }
    "POOL_TOO_MANY_PGS" (Warning, Computed(|view| pools::pool_pg_num(view, Ordering::Greater))) {
        cause: "A pool's `pg_autoscale_mode` is `warn`, and the autoscaler would lower its number of PGs.",
        effect: "the pool uses more memory and network traffic than necessary",
        remedy: "Set the `pg_num` that the detail names, or set `pg_autoscale_mode` to `on`.",
        next: "ika osd pool autoscale-status",
        guide: "docs/internals/split-and-merge.md",
    }
    "POOL_UNPLACEABLE" (Warning, Computed(pools::pool_unplaceable)) {
        cause: "A pool's CRUSH rule finds fewer OSDs than its `min_size`.",
        effect: "client I/O blocks until the CRUSH rule, the hierarchy or the pool size is corrected",
        remedy: "Add the hosts or disks that `ika why pool POOL` names, or choose another rule.",
        next: "ika osd tree",
        guide: "docs/operating/troubleshooting.md#io-is-blocked",
    }
    "PROTECTION_UNMET" (Warning, Computed(goal::check)) {
        cause: "The data or the monitors are not spread as the protection goal requires, or data is still moving \
                there.",
        effect: "a failure that the goal includes would lose data or stop service",
        remedy: "Wait for the data to move, add the disks or hosts that the detail names, or lower the goal.",
        next: "ika protection",
        guide: "docs/operating/protection.md",
    }
    "RECENT_CRASH" (Warning, Computed(monitors::recent_crash)) {
        cause: "A daemon has reported a crash in the last 14 days, and the report is not archived.",
        effect: "a daemon crashed; its crash report shows where",
        remedy: "Read the report with `ika crash info ID`, then run `ika crash archive ID`.",
        next: "ika crash ls-new",
        guide: "docs/operating/daemons.md#crashes",
    }
    "RESTORE_PENDING" (Warning, Computed(jobs::restore_pending)) {
        cause: "A restore of everything is unfinished, or has left the jobs paused.",
        effect: "the cluster makes no backups until it is restored and resumed",
        remedy: "Repeat an unfinished restore. If the old cluster is gone for good, run `ika backup resume`.",
        next: "ika health detail",
        guide: "docs/operating/disaster-recovery.md",
    }
    "S3_DATA_MISSING" (Error, Computed(s3::missing_data)) {
        cause: "A bucket lists object versions whose data does not exist or is too short. A gateway checks all buckets \
                once a week.",
        effect: "downloads of these versions fail",
        remedy: "List the versions, and upload them again or restore them from a backup. `--remove-damaged` removes \
                 the remaining ones. Run the check again to clear the warning.",
        next: "ika s3 bucket check --all",
        guide: "docs/operating/damage.md#s3-objects-without-data",
    }
    "S3_GATEWAY_DOWN" (Warning, Computed(s3::gateway_down)) {
        cause: "The cluster has had an S3 gateway, and none has reported for 25 s.",
        effect: "S3 requests fail until a gateway runs",
        remedy: "Read the gateway's log and start it. If S3 is no longer needed, mute the check with `--sticky`.",
        next: "ika health detail",
        guide: "docs/operating/troubleshooting.md#s3-requests-fail",
    }
    "S3_INLINE_LIMIT" (Warning, Computed(s3::inline_limit)) {
        cause: "The pool `.s3.index` has reached the option `inline_pool_bytes`.",
        effect: "new small objects need a second operation, and more space on erasure-coded pools",
        remedy: "Raise the option if the OSDs' metadata devices have room, or set `inline_object_bytes` to 0.",
        next: "ika s3 option ls",
        guide: "docs/using/s3.md#small-objects",
    }
    "S3_REPLICATION_BEHIND" (Warning, Computed(jobs::replication_behind)) {
        cause: "A bucket replication rule fails or is late.",
        effect: "the destinations of these buckets lack changes",
        remedy: "Check the link to the destination, its key and its bucket.",
        next: "ika s3 replication status",
        guide: "docs/using/s3-replication.md",
    }
    "S3_REQUESTS_FAILING" (Warning, Reported(senders::gateway, seconds(15), reported::s3_requests)) {
        cause: "Within 30 s, three requests to a gateway got a server error or waited in vain for their turn, or one \
                request has waited for the OSDs all that time.",
        effect: "S3 clients get errors or time out",
        remedy: "Resolve the other health checks, and read the gateway's log. If the OSDs are only busy, reduce the load.",
        next: "ika health detail",
        guide: "docs/operating/troubleshooting.md#s3-requests-fail",
    }
    "S3_VAULT_TOKEN" (Warning, Reported(senders::trusted_gateway, seconds(60), reported::vault_tokens)) {
        cause: "The Vault token of a gateway is refused, cannot be checked, or ends within 14 days or a tenth of its \
                lifetime, whichever is shorter.",
        effect: "after its next start, that gateway cannot read or write encrypted objects",
        remedy: "Renew the token, or write a new one into the token file. The check clears within five minutes.",
        next: "ika health detail",
        guide: "docs/using/s3-encryption.md#vault",
    }
    "SLOW_OPS" (Warning, Computed(osds::slow_ops)) {
        cause: "An OSD has operations that are older than 30 s.",
        effect: "client operations have been blocked for more than 30 seconds",
        remedy: "See what they wait for with `ika tell osd.N ops`, and clear the checks about that disk, link or PG.",
        next: "ika why slow",
        guide: "docs/operating/troubleshooting.md#the-cluster-is-slow",
    }
    "TLS_CERTIFICATE" (Warning, Hosts("TLS certificates are invalid or expire soon")) {
        cause: "A certificate on a managed host does not load with its key, is not valid, or ends within 14 days or a \
                sixth of its lifetime, whichever is shorter.",
        effect: "clients refuse an expired certificate, and a daemon does not start with files that do not load",
        remedy: "Renew or correct the files that the detail names.",
        next: "ika health detail",
        guide: "docs/operating/https.md",
    }
    "TOO_FEW_OSDS" (Warning, Computed(osds::too_few_osds)) {
        cause: "The cluster has fewer OSDs than `osd_pool_default_size`, or than the size of a pool.",
        effect: "the cluster has fewer OSDs than a pool has replicas",
        remedy: "Add disks, or lower the size.",
        next: "ika osd tree",
        guide: "docs/operating/growing.md",
    }
    "TOO_MANY_PGS" (Warning, Computed(space::too_many_pgs)) {
        cause: "The mean number of PGs per OSD exceeds `mon_max_pg_per_osd`, because OSDs were removed or the limit \
                was lowered.",
        effect: "each PG costs its OSDs memory and peering time",
        remedy: "Add OSDs, lower `pg_num` of large pools, or raise the limit.",
        next: "ika osd pool autoscale-status",
        guide: "docs/internals/split-and-merge.md",
    }
};

#[cfg(test)]
mod tests;
