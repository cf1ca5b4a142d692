//! Release numbers, which the upgrade gate compares.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// A generation of stored formats and protocol behaviour. The number increases when a program can write or require
/// something that its predecessor does not understand. See `docs/operating/upgrading.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Release(pub u32);

impl Release {
    /// The first release. Its programs do not report a release number.
    pub const FIRST: Self = Self(1);
    /// Adds release reporting, map extensions and client ids that are bound to the session.
    ///
    /// Its gate enables:
    ///
    /// - The cluster network, the client gate, and the archive of removed snapshots.
    ///
    /// These limits last until the named program is upgraded, or the gate is raised:
    ///
    /// - **A gateway of release 1.** It does not know tags, CORS rules, bucket regions, display names, or `Expires`
    ///   values that are not dates. It drops the tags and such an `Expires` value when it copies an object or completes
    ///   an upload.
    /// - **An OSD of release 1.** A PG has no deletion reserve while its primary, or a full replica, is such an OSD.
    ///   Its errors have only their kind.
    /// - **A monitor of release 1.** `ika versions` and `ika features` need a later leader. They miss the old monitor's
    ///   clients, and lack the release of a daemon that has reported only through it. At its first start after the
    ///   upgrade, the monitor cannot detect a shortened store.
    pub const SECOND: Self = Self(2);
    /// Adds erasure-coded pools and the file system.
    ///
    /// Its gate enables:
    ///
    /// - Erasure-coded pools, file systems, daemon keys and the balancer.
    /// - In S3: versioning, object lock, lifecycle rules, storage classes, encryption, policies and ACLs.
    ///
    /// These limits last until the named program is upgraded, or the gate is raised:
    ///
    /// - **Buckets with 11 shards.** Requests that set versioning, object lock, lifecycle rules, encryption or another
    ///   bucket setting except CORS return `NotImplemented`. A download of a replaced object can fail after 5 minutes.
    /// - **A gateway of release 1 or 2.** Once a bucket has been created or converted above the gate, that gateway
    ///   cannot serve the bucket. Its bucket listings and its `ika s3 bucket ls` fail too. The error names a record of
    ///   version 2. No test runs them on a converted bucket.
    /// - **An OSD of release 1 or 2.** It ignores `cluster_network`, and stays on the public network.
    pub const THIRD: Self = Self(3);
    /// Adds cluster time, child client ids and recovery that omits holes.
    ///
    /// Its gate enables:
    ///
    /// - Backups, jobs, mirror jobs, two rooms, the floating address, NFS failover, growing files, several OSDs on one
    ///   device, and a stored cluster time.
    /// - In erasure-coded pools: direct reads, and several shards on a host.
    /// - In images: shared disks, groups, migration and pool options.
    /// - In file systems: `O_TMPFILE`, the order of mapped stores and later writes, `nowsync`, parallel writers and the
    ///   repair of lost objects.
    /// - In S3: replication, inline objects, `user suspend`, master keys in Vault, `BlockedEncryptionTypes`, and
    ///   policies that follow ids.
    /// - The count behind `OSD_TOO_MANY_REPAIRS`.
    ///
    /// These limits last until the named program is upgraded, or the gate is raised:
    ///
    /// - **A leading monitor before release 4.** Each program uses its own wall clock instead of the cluster time.
    /// - **A gate below 4.** The cluster time is not stored: a new leader starts from the wall clocks, and a step back
    ///   prolongs existing deadlines. An S3 request that got a 503 can overwrite a later change of a part or of bucket
    ///   settings. New images get all features. `ika df` and the planning commands estimate sizes from the logical
    ///   sizes and from how full the OSDs are.
    /// - **A gateway before release 4.** It does not report to the monitors, so `ika versions` and `S3_GATEWAY_DOWN` do
    ///   not count it, and the pools of its storage classes have no guard.
    /// - **An image client before release 4.** Its open images do not guard their pools. It ignores pool options,
    ///   cannot open shared disks, and blocks a rollback while it has the image open, even read-only. Its own rollback
    ///   is not refused for another open writer. Its mirror does not copy snapshots, and later syncs omit the snapshots
    ///   that precede its last sync.
    /// - **An `ika` before release 4.** It can remove an S3 master key while there is a second one, because its key
    ///   rotation does that.
    pub const FOURTH: Self = Self(4);
    /// Adds protection goals, reports of gray failures, backups of everything and delegated file locks.
    ///
    /// Its gate enables:
    ///
    /// - Protection goals.
    /// - More CRUSH tries for uneven weights.
    /// - Reports of stalling disks, slow links and the causes of `OSD_DOWN`.
    /// - The drain of a slow disk.
    /// - Backup jobs with `all`, `objects:` or `--verify-within`.
    /// - Remotes that use a role.
    /// - The metadata and groups of mirrored images, once both clusters have the gate.
    /// - Delegated file locks.
    /// - `nowsync` as a setting of a volume or StorageClass.
    /// - Deferred renames and xattrs.
    /// - A server's defaults for buckets.
    /// - Cluster-wide groups and policies for an administrator's IAM users.
    /// - `ika s3 trace`.
    /// - `S3_INLINE_LIMIT`.
    /// - More inline objects in erasure-coded storage classes.
    /// - More PGs for the pools of S3, which moves data on clusters of 11 or more OSDs.
    ///
    /// These limits last until the named program is upgraded, or the gate is raised:
    ///
    /// - **An OSD before release 5.** It follows a monitor from an older copy once that monitor has counted past its
    ///   map.
    /// - **A monitor before release 5.** It has no pre-vote and ignores keepalives, so it can depose a working leader
    ///   under load. It can give a client a map that is older than an acknowledged change.
    /// - **An MDS or a mount before release 5.** Stores of several hosts into one mapped page can be lost, because they
    ///   are not merged.
    /// - **An MDS before release 5.** A file lock does not pass on what its holder has stored into a mapping of that
    ///   file.
    /// - **A mount before release 5, or a gate below 5.** A file lock does not pass on what its holder has stored into
    ///   mappings of other files.
    /// - **A mount before release 5.** It does not keep other mounts from an SQLite database in WAL mode.
    /// - **A job worker or host agent before release 5.** `ika versions` does not count it.
    /// - **A leading monitor before release 5.** `ika versions` counts only monitors, managers and OSDs.
    /// - **An MDS before release 5, or a gate below 5.** On a `nowsync` mount, all renames and xattrs are durable on
    ///   return. A rename first stores the data of its file.
    ///
    /// Backups of release 4 can be restored, and new backups continue from them. Their objects get new version ids and
    /// times, and an object that was replaced during such a backup may have its successor's ACL and tags. They have no
    /// recorded sizes, so `verify` exits with 8 for one that restic has rewritten, and `restore` writes it only to a
    /// new or empty target. Of a repaired bucket, only the bytes of the current objects remain.
    ///
    /// Release 4 can list, verify and prune later backups, and add its own to their repository; no test runs that. It
    /// refuses to restore a later backup of a bucket or an incomplete one of a volume, and does not know `all` and
    /// `objects:`.
    pub const FIFTH: Self = Self(5);
    /// Adds the records by which lost, damaged and rolled-back data is recognized.
    ///
    /// Its gate enables:
    ///
    /// - Parity files and the allocation log of an OSD's database; commit floors, `PG_DIVERGED` and `OSD_ROLLED_BACK`;
    ///   pushes that omit the blocks of the previous clone; the records of formatted volumes and of recreated PGs;
    ///   lower weights for filled disks; `MDS_SLOW_REQUEST`, `OSD_METADATA_DAMAGED` and `S3_REQUESTS_FAILING`.
    /// - In backups: unfinished uploads, several repositories for one remote, erasure codes, goals and replica counts,
    ///   records of damage, and content-defined chunks.
    /// - Clones that share metadata; further files of a store; `--db-dir`; the change log of a volume; more than 2,048
    ///   holes in a file; `pg record-loss`; three monitors on a server; conversions as jobs; replicated uploads while
    ///   an erasure-coded pool is blocked; the usage records of buckets and the expiry of uploads; alerts; mirrors of
    ///   `fs:`; scrub hours; `idle_disk_sleep`; the activity of pools; the override weight that `osd in` restores.
    ///
    /// These limits last until the named program is upgraded, or the gate is raised:
    ///
    /// - **A client before release 6.** It reads zeros where file or image data was lost with a recreated PG.
    /// - **An MDS or a file client without packed holes.** A write through it makes a sparse file count its smaller
    ///   holes as data, for good. Upgrade the MDS before a repair of a lost journal: `SEEK_HOLE` and backups could
    ///   otherwise miss the last writes to a file with over 2,048 holes.
    /// - **An MDS before release 6.** It accepts the read-only state in a volume's spare copy, but does not update it.
    ///   A repair can then leave a secondary volume writable, or make a promoted one read-only again.
    /// - **A job worker before release 6.** Its prune can keep the damaged copy of healed data, if the healing backup
    ///   could not lock the repository, or its key cannot delete.
    /// - **A leading monitor before release 6.** Beside a current agent, it adds no replica to the pools of a growing
    ///   cluster. `host drain` cannot lower the replica count.
    /// - **An `ika` or a host agent before release 6.** It ignores the fields `marked_out` and `reweights` of the
    ///   config-key `host/HOST/request`, and drops them when it changes that key. `host undrain` then marks all OSDs of
    ///   the host in; below gate 6, with an override weight of 1.
    pub const SIXTH: Self = Self(6);
    /// Adds the records that tell a forgotten request from a new one, and a reverted machine from its original.
    ///
    /// Its gate enables:
    ///
    /// - The refusal of a retry whose result was dropped.
    /// - The search behind `S3_DATA_MISSING`.
    /// - The allowed roles of hosts and tokens.
    /// - The approval of jobs that use a remote.
    /// - The removal of pending snapshots by the managers.
    /// - The secret of a server's root key on the monitors.
    /// - The tokens of bucket replication.
    /// - Quotas on delete markers and uploads.
    /// - Reads from the nearest replica.
    /// - Large writes that cross between two rooms once.
    /// - Version 2 of multi-step rules.
    /// - Goals above the host.
    /// - The pool flags `nopgchange` and `nosizechange`.
    /// - `chattr`.
    /// - Subvolume groups.
    /// - The journal positions by which a mount notices a reverted volume.
    /// - Rarer reports of idle OSDs, in a cluster of 300 or more.
    ///
    /// These limits last until the named program is upgraded, or the gate is raised:
    ///
    /// - **A gate below 7.** A retry whose result its PG has dropped runs again. Current gateways and the striper
    ///   tolerate that.
    /// - **A client before release 7.** Above gate 7, such a retry fails with the kind `Internal`, which images and
    ///   mounts report as `EIO`. The client follows a cluster that has returned to a snapshot of its machine.
    /// - **A job worker before release 7.** After the server has returned to a snapshot of its machine, its backups can
    ///   have wrong bytes, and its mirrors erase newer data.
    /// - **A file client, job worker or `ika` before release 7.** It can overwrite the data of an append-only or
    ///   immutable file. Its restore or mirror of such a file fails with `EPERM`.
    /// - **A monitor before release 7.** It shows audit entries to every key that may read the log.
    /// - **An `ika` before release 7.** Above gate 7, a job with a remote that it creates lacks its approval and fails,
    ///   if a host has no cluster key or the client gate is 7.
    /// - **An `ika` or a gateway before release 7.** Once a server has started above gate 7, it does not know the
    ///   secret of that server's root key. `ika s3 env --user root` prints a placeholder, and the gateway refuses the
    ///   key.
    pub const SEVENTH: Self = Self(7);
    /// The release of this program.
    pub const CURRENT: Self = Self::SEVENTH;
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Release {
    type Err = Error;

    /// Accepts only the releases that this program knows.
    fn from_str(text: &str) -> Result<Self> {
        let known = text.parse().map(Self).ok().filter(|release| (Self::FIRST..=Self::CURRENT).contains(release));
        known.ok_or_else(|| {
            Error::invalid(format!(
                "invalid release `{text}`: expected a number from {} to {}",
                Self::FIRST,
                Self::CURRENT
            ))
        })
    }
}
