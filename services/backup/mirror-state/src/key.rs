//! The keys in which a replica stores its state.

/// A random id that both replicas have.
pub const ID: &str = "ika_mirror_id";
/// A [`Checkpoint`](crate::Checkpoint) on a secondary, while a copy is unfinished.
pub const PROGRESS: &str = "ika_mirror_progress";
/// Present from the start of a demotion until its snapshot exists.
pub const DEMOTING: &str = "ika_mirror_demoting";
/// Present during a promotion, so that no sync hands the replica's role over meanwhile.
pub const PROMOTING: &str = "ika_mirror_promoting";
/// `SNAPSHOT REPLICA_ID` on a demoted primary: that peer may have received the demotion, and may have been promoted.
pub const HANDOVER: &str = "ika_mirror_handover";
/// The generations from which the replica descends, as JSON. Since release 4.
pub const HISTORY: &str = "ika_mirror_history";
/// The snapshot with which the last complete sync ended. Since release 4.
pub const SYNCED: &str = "ika_mirror_synced";
/// The snapshots that the replica last took for its peers. Since release 7.
pub const SENT: &str = "ika_mirror_sent";
/// A sync has found that the primary has returned to an earlier state. Only the status reads it. Since release 7.
pub const DIVERGED: &str = "ika_mirror_diverged";
/// The [`FailedSyncs`](crate::FailedSyncs) of a secondary. Since release 7.
pub const FAILED_SYNCS: &str = "ika_mirror_failed_syncs";
/// The operator lets the next sync discard the replica's changes, if this is still its newest snapshot. Since release 4.
pub const RESYNC: &str = "ika_mirror_resync";
/// A client has changed a replica that is not the primary. Since release 4.
pub const CHANGED: &str = "ika_mirror_changed";
/// Begins the name of every key.
pub const PREFIX: &str = "ika_mirror_";
