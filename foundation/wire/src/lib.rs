//! What actors say to each other, and what a placement group keeps on disk, as domain types with their encodings.
//!
//! Owns: the messages, their versions, and their bytes. The encoding is private to this crate. Does not know:
//! sockets, sessions, who answers what.
//!
//! Invariants
//! 1. Decoding never panics and never allocates more than the input justifies; a refusal says why.
//! 2. What arrives is within the limits of `types::limits`; nobody inside checks them again.
//! 3. Every message body and every persisted value carries a version and the oldest version of a reader that
//!    understands it; unknown optional fields are skipped, unknown required ones refuse.

mod client_op;
mod control;
mod control_message;
mod digest_update;
mod direct_read;
mod encoding;
mod faults;
mod heartbeat;
mod map_share;
mod mds;
mod message;
mod pg_message;
mod pg_state;
mod retry;
mod scrub;
mod space;
mod statistics;
mod unchecked;
mod verify;

pub use client_op::{
    AllocationHint, ChecksumKind, ClientOp, ClientReply, CloneRecord, Comparison, LOST_OMAP_XATTR, Notification,
    NotifyAnswer, OpFailure, OpFlags, OpSuccess, OpTarget, RecoveryOrder, SnapshotContext, StepSet, SubOp, SubOpResult,
    Watcher,
};
pub use control::{
    ClientClaim, ClusterListener, CommandAnswer, CommandId, CommandRequest, ControlReply, ControlRequest,
    FailureEvidence, OsdBoot, OsdFailure, Secret,
};
#[doc(hidden)]
pub use control_message::{
    ConditionReport, ControlCall, ControlMessage, MessageReply, RecordRequest, is_unknown_message, unknown_message,
};
#[doc(hidden)]
pub use digest_update::{DigestScope, DigestUpdate};
pub use direct_read::{DIRECT_READ_BYTES_MIN, direct_read_of};
pub use encoding::{
    EncodedMessage, LogBundle, decode_control_reply, decode_control_request, decode_fault_report, decode_history,
    decode_inconsistent_object, decode_log_bundle, decode_log_entry, decode_map_share, decode_message,
    decode_missing_object, decode_object_info, decode_past_intervals, decode_pg_info, decode_request_outcome,
    decode_scrub_record, decode_space_report, decode_undo, encode_control_reply, encode_control_request,
    encode_fault_report, encode_history, encode_inconsistent_object, encode_log_entry, encode_map_share,
    encode_message, encode_missing_object, encode_object_info, encode_padded_message, encode_past_intervals,
    encode_pg_info, encode_request_outcome, encode_scrub_record, encode_space_report, encode_undo,
};
#[doc(hidden)]
pub use encoding::{decode_control_message, decode_message_reply, encode_control_message, encode_message_reply};
pub use faults::{FaultReport, SlowLink};
pub use heartbeat::{NetworkStack, Ping, Pong};
pub use map_share::MapShare;
pub use mds::{MdsBeacon, VolumeReport, VolumeState};
pub use message::Message;
pub use pg_message::{
    ActivatePg, BackfillPage, ChangedPart, Fullness, PgBody, PgLogSlice, PgMessage, PushChunk, PushSource, Replicate,
    ShardRead, ShardReply, Urgency,
};
pub use pg_state::{
    LogEntry, LogEntryKind, MissingObject, MissingSet, ObjectInfo, Overlap, PastInterval, PgHistory, PgInfo,
    RequestOutcome, Undo,
};
pub use scrub::{
    InconsistencyFlags, InconsistentCopy, InconsistentObject, ScrubDepth, ScrubOrder, ScrubRecord, UnfoundFate,
};
pub use space::{PgSpace, PoolActivity, SpaceReport};
pub use statistics::{
    ClusterDigest, CopyProgress, IoCounters, OsdStatistics, OverduePgs, PgStateFlags, PgStatistics, SlowOsd,
    StatisticsReport,
};
pub use verify::{ObjectDigest, VerifyPage, VerifyRequest};
