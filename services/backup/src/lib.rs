//! Backups of images, volumes, buckets, objects and the cluster's state, and the schedules of backups and snapshots.
//! The job of an S3 migration is here too, because it keeps its key in a remote.
//!
//! Each backup is one manifest of a repository, with the tag `ika:SOURCE` and the cluster's id as its host name:
//!
//! ```text
//! image     image.raw, image.json
//! volume    files/…, sizes.jsonl, volume.json
//! bucket    objects/…, versions/…, records.jsonl, bucket.json
//! objects   objects/…, pool.json
//! cluster   monitors.backup, s3.json, and exports for the operator
//! all       all.json, which names the other backups of the run
//! each      contents.json
//! ```
//!
//! Owns: how each source maps to files, and what has changed. Does not know: the repository's format, or leases.
//!
//! Besides the index, a backup needs an estimated 300 bytes of memory for each entry of the largest directory or
//! prefix, and up to 192 MiB for a volume's metadata. A restore holds a directory uncompressed.
//!
//! Invariants
//! 1. A backup has every file or object whole, or else names it and is tagged as incomplete. A manifest is written only
//!    if the snapshots that were read still exist.
//! 2. A chunk of an earlier backup is reused only if the repository still has it, and does not record it as damaged.
//!    A number or a time shows that data is unchanged only if a token shows that the source descends from that backup.
//! 3. A restore needs only the repository, and changes nothing that exists unless it is forced. The exception is
//!    an unused S3 user of another cluster, which takes over the keys of the backup's user with its name.
//! 4. A restore never writes a file that is known to have been cut, and succeeds only if it is known to be complete.
//!
//! A crash leaves a snapshot named `ika-backup-…`, which the next backup of that source removes.

mod all;
mod backup_schedule;
mod base_snapshots;
mod bucket;
mod catalog;
mod cluster_state;
mod contents;
mod coverage;
mod damage_report;
mod findings;
mod image;
mod last_sync;
mod lines;
mod listing;
mod local_file;
mod migration_job;
mod move_job;
mod objects;
mod own_storage;
mod remote;
mod restore;
mod sandbox;
mod saver;
mod snapshot_schedule;
mod source;
mod status;
mod streaming;
#[cfg(test)]
mod tests;
mod verification;
mod volume;

pub use all::{Plan, Restored, Saved, Survey, has_mds, is_restored, restore_all, restored_from, resume};
pub use backup_schedule::{BackupJob, BackupSpec};
pub use base_snapshots::remove_base_snapshots;
pub use catalog::{Backup, Catalog, Summary};
pub use contents::check_rewritten;
pub use coverage::{Schedule, publish_coverage};
pub use damage_report::DamageReport;
pub use last_sync::limit_to_last_syncs;
pub use listing::list_files;
pub use local_file::restore_local_file;
pub use migration_job::{MigrationJob, migration_throttle};
pub use move_job::{MoveJob, MoveReport, MoveSpec};
pub use own_storage::own_storage_warning;
pub use remote::{Remote, Remotes};
pub use restore::{RestoreOptions, restore, restore_state_files};
pub use saver::Session;
pub use snapshot_schedule::{SnapshotJob, SnapshotSpec};
pub use source::Source;
pub use status::{Status, content_times, record_newest};
pub use volume::omitted_subvolumes;
