//! One value of everything that has bytes, with no field at its default where that is possible.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use types::{
    ClientId, Cursor, Epoch, Error, ErrorKind, Extent, LogVersion, ObjectId, ObjectName, OmapPage, OsdId, PgId, PoolId,
    RequestId, ShardId, SnapshotId, XattrMap,
};
use wire::{
    ClientOp, ClientReply, Comparison, InconsistencyFlags, InconsistentCopy, InconsistentObject, LogEntry,
    LogEntryKind, MapShare, Message, MissingObject, MissingSet, NetworkStack, ObjectDigest, ObjectInfo, OpFailure,
    OpFlags, OpSuccess, OpTarget, PastInterval, PgHistory, PgInfo, PgLogSlice, PgMessage, Ping, Pong, RecoveryOrder,
    RequestOutcome, ScrubDepth, ScrubOrder, ScrubRecord, SnapshotContext, StepSet, SubOp, SubOpResult, UnfoundFate,
    VerifyPage, VerifyRequest,
};

mod control;
mod object_operations;
mod pg_messages;

pub use control::{command, control_replies, control_requests};
pub use object_operations::{
    clone_info, hinted_object_info, log_entry_with_outputs, request_outcome_with_outputs, watched_object_info,
};
use pg_messages::pg_bodies;
use pg_messages::shard_bodies;
pub use pg_messages::{pg_message, push_chunk, undo};

/// Bytes that ride in the payload.
pub fn bulk(byte: u8) -> Bytes {
    Bytes::from(vec![byte; 1024])
}

pub fn small(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

pub fn object_name() -> ObjectName {
    ObjectName { namespace: b"space".to_vec(), key: b"locator".to_vec(), name: b"an object".to_vec() }
}

pub fn object_id() -> ObjectId {
    ObjectId::head(PoolId(3), 0x89ab_cdef, ObjectName::new("thing"))
}

fn shard_id() -> ObjectId {
    ObjectId {
        pool: PoolId(300),
        hash: 0,
        name: object_name().into(),
        snapshot: SnapshotId(0),
        generation: 0,
        shard: ShardId(-128),
    }
}

fn version(number: u64) -> LogVersion {
    LogVersion::new(Epoch(17), number)
}

fn pg() -> PgId {
    PgId { pool: PoolId(3), seed: 0x1f }
}

fn request() -> RequestId {
    RequestId { client: ClientId(4711), sequence: 99 }
}

fn failure() -> OpFailure {
    OpFailure { error: Error::exists("the object exists"), step: Some(0) }
}

fn snapshots() -> SnapshotContext {
    SnapshotContext { sequence: 5, snapshots: vec![SnapshotId(5), SnapshotId(0)] }
}

fn xattrs() -> XattrMap {
    BTreeMap::from([(b"empty".to_vec(), Bytes::new()), (b"user.color".to_vec(), small("blue"))])
}

fn omap() -> BTreeMap<Vec<u8>, Bytes> {
    BTreeMap::from([(Vec::new(), small("of the empty key")), (b"large".to_vec(), bulk(7))])
}

pub fn object_info() -> ObjectInfo {
    ObjectInfo {
        overlap: None,
        cloned_at: None,
        version: version(9),
        user_version: 8,
        modified_ms: 1_700_000_000_000,
        size: 4096,
        snapshot_context: snapshots(),
        allocation_hint: None,
        watchers: Vec::new(),
    }
}

pub fn log_entry() -> LogEntry {
    LogEntry {
        kind: LogEntryKind::Modify,
        object: object_id(),
        version: version(10),
        prior_version: version(9),
        user_version: 8,
        request: Some(request()),
        failure: None,
        modified_ms: 1_700_000_000_000,
        changed: Some(vec![Extent { offset: 0, length: 4096 }, Extent { offset: 8192, length: 1 }]),
        rollback: small("rollback"),
        outputs: Vec::new(),
        failed_steps: Vec::new(),
    }
}

pub fn failed_entry() -> LogEntry {
    LogEntry {
        kind: LogEntryKind::Failed,
        object: shard_id(),
        failure: Some(failure()),
        changed: Some(Vec::new()),
        rollback: Bytes::new(),
        request: None,
        ..log_entry()
    }
}

fn delete_entry() -> LogEntry {
    LogEntry { kind: LogEntryKind::Delete, changed: None, ..log_entry() }
}

pub fn history() -> PgHistory {
    PgHistory {
        epoch_created: Epoch(1),
        last_epoch_started: Epoch(2),
        last_interval_started: Epoch(3),
        last_epoch_clean: Epoch(4),
        last_interval_clean: Epoch(5),
        same_interval_since: Epoch(6),
        same_up_since: Epoch(7),
        same_primary_since: Epoch(8),
    }
}

pub fn info() -> PgInfo {
    PgInfo {
        pg: pg(),
        last_update: version(10),
        last_complete: version(9),
        log_tail: version(1),
        last_user_version: 8,
        backfill: Cursor::Before(object_id()),
        last_epoch_started: Epoch(16),
        last_interval_started: Epoch(15),
        objects: 1000,
        bytes: 4_096_000,
        history: history(),
        commit_floor: None,
    }
}

pub fn request_outcome() -> RequestOutcome {
    RequestOutcome {
        request: request(),
        version: version(4),
        user_version: 3,
        failure: Some(failure()),
        outputs: Vec::new(),
        failed_steps: Vec::new(),
    }
}

pub fn past_intervals() -> Vec<PastInterval> {
    vec![
        PastInterval {
            first: Epoch(3),
            last: Epoch(9),
            up: vec![Some(OsdId(0)), None, Some(OsdId(u32::MAX))],
            acting: vec![None],
            primary: Some(OsdId(0)),
            maybe_wrote: true,
            read_only: false,
        },
        PastInterval {
            first: Epoch(10),
            last: Epoch(10),
            up: Vec::new(),
            acting: Vec::new(),
            primary: None,
            maybe_wrote: false,
            read_only: false,
        },
    ]
}

pub fn missing_object() -> MissingObject {
    MissingObject { need: version(10), have: Some(version(2)), deleted: true }
}

fn missing() -> MissingSet {
    BTreeMap::from([
        (object_id(), missing_object()),
        (shard_id(), MissingObject { need: version(3), have: None, deleted: false }),
    ])
}

fn log_slice() -> PgLogSlice {
    PgLogSlice {
        tail: version(9),
        entries: [log_entry(), failed_entry(), delete_entry()].map(Arc::new).to_vec(),
        requests: vec![request_outcome()],
    }
}

pub fn map_share() -> MapShare {
    MapShare {
        newest: Epoch(20),
        full: Some((Epoch(17), small("a map"))),
        increments: vec![(Epoch(18), small("first")), (Epoch(19), small("second"))],
    }
}

/// All steps that may stand in one operation on an object.
pub fn sub_ops() -> Vec<SubOp> {
    let extent = Extent { offset: 4096, length: 8192 };
    vec![
        SubOp::Read(extent),
        SubOp::Stat,
        SubOp::GetXattr(b"name".to_vec()),
        SubOp::GetXattrs,
        SubOp::OmapGet { after: b"a".to_vec(), prefix: b"p".to_vec(), keys_max: 1000 },
        SubOp::OmapGetKeys(vec![b"one".to_vec(), Vec::new()]),
        SubOp::OmapGetHeader,
        SubOp::AssertExists,
        SubOp::AssertVersion(7),
        SubOp::CompareExtent { offset: 1, data: small("compare") },
        SubOp::CompareXattr { name: b"x".to_vec(), comparison: Comparison::Equal, value: small("1") },
        SubOp::CompareXattr { name: b"x".to_vec(), comparison: Comparison::NotEqual, value: small("2") },
        SubOp::CompareXattr { name: b"x".to_vec(), comparison: Comparison::Greater, value: small("3") },
        SubOp::CompareOmap { key: b"k".to_vec(), comparison: Comparison::GreaterOrEqual, value: small("4") },
        SubOp::CompareOmap { key: b"k".to_vec(), comparison: Comparison::Less, value: small("5") },
        SubOp::CompareOmap { key: b"k".to_vec(), comparison: Comparison::LessOrEqual, value: small("6") },
        SubOp::Create { exclusive: true },
        SubOp::Write { offset: 4096, data: bulk(1) },
        SubOp::WriteFull(bulk(2)),
        SubOp::Append(small("short")),
        SubOp::Zero(extent),
        SubOp::Truncate(12),
        SubOp::Remove,
        SubOp::SetXattr { name: b"x".to_vec(), value: bulk(3) },
        SubOp::RemoveXattr(b"x".to_vec()),
        SubOp::OmapSet(omap()),
        SubOp::OmapRemoveKeys(vec![b"one".to_vec()]),
        SubOp::OmapRemoveRange(b"a".to_vec(), b"b".to_vec()),
        SubOp::OmapClear,
        SubOp::OmapSetHeader(small("header")),
    ]
}

pub fn client_op(ops: Vec<SubOp>) -> ClientOp {
    ClientOp {
        request: request(),
        lowest_open: 90,
        epoch: Epoch(17),
        pg: pg(),
        target: OpTarget::Object { name: object_name().into(), hash: 0x1234_5678 },
        snapshot: SnapshotId::HEAD,
        snapshot_context: snapshots(),
        flags: OpFlags::FULL_TRY,
        may_fail: StepSet::default(),
        modified_ms: 1_700_000_000_000,
        ops,
    }
}

pub fn listing(objects_max: u32, namespace: Option<Vec<u8>>) -> ClientOp {
    let ops = vec![SubOp::ListObjects { begin: Cursor::Start, namespace, objects_max }];
    ClientOp { target: OpTarget::Pg, ..client_op(ops) }
}

pub fn client_reply(results: Vec<SubOpResult>) -> ClientReply {
    let outcome = Ok(OpSuccess { version: version(10), user_version: 8, results });
    ClientReply { request: request(), epoch: Epoch(17), outcome }
}

fn results() -> Vec<SubOpResult> {
    vec![
        SubOpResult::Done,
        SubOpResult::Data(bulk(4)),
        SubOpResult::Data(small("short")),
        SubOpResult::Stat { size: 4096, modified_ms: 1_700_000_000_000 },
        SubOpResult::Xattrs(xattrs()),
        SubOpResult::Omap(OmapPage { entries: vec![(b"k".to_vec(), bulk(5))], more: true }),
        SubOpResult::List { names: vec![object_name(), ObjectName::new("b")], next: Some(Cursor::End) },
    ]
}

fn digest() -> ObjectDigest {
    ObjectDigest {
        object: object_id(),
        version: version(10),
        size: 4096,
        data_crc: 0xffff_ffff,
        xattrs_crc: 1,
        omap_crc: 2,
        damage: Some("bytes 0 to 4095 fail their checksum".into()),
    }
}

pub fn scrub_record() -> ScrubRecord {
    ScrubRecord {
        number: 3,
        scrub_version: version(10),
        scrub_stamp_ms: 1_700_000_000_000,
        deep_version: version(9),
        deep_stamp_ms: 1_700_000_000_001,
        scrub_due_ms: 1_700_000_000_002,
        deep_due_ms: 1_700_000_000_003,
        errors: 4,
        repaired: 5,
        cursor: Some(Cursor::Before(object_id())),
        cursor_depth: Some(ScrubDepth::Data),
        cursor_stamp_ms: 1_700_000_000_004,
    }
}

pub fn inconsistent_object() -> InconsistentObject {
    let errors = InconsistencyFlags::READ_ERROR;
    let broken = InconsistentCopy { osd: OsdId(1), errors, digest: Some(digest()) };
    let lacking = InconsistentCopy { osd: OsdId(2), errors: InconsistencyFlags::MISSING, digest: None };
    InconsistentObject {
        object: object_id(),
        version: version(10),
        errors: InconsistencyFlags::SIZE_MISMATCH.with(InconsistencyFlags::INFO_MISMATCH),
        proven: Some(OsdId(0)),
        copies: vec![broken, lacking],
    }
}

/// Steps that are asked of a placement group.
fn pg_ops() -> Vec<(&'static str, SubOp)> {
    vec![
        ("scrub", SubOp::ScrubPg(ScrubOrder::DeepScrub)),
        ("list inconsistent", SubOp::ListInconsistent { skip: 50, objects_max: 50 }),
        ("query", SubOp::QueryPg),
        ("mark unfound lost", SubOp::MarkUnfoundLost(UnfoundFate::Revert)),
        ("order recovery", SubOp::OrderRecovery(RecoveryOrder::CancelForceBackfill)),
    ]
}

/// Every message of the data plane.
pub fn messages() -> Vec<(String, Message)> {
    let mut all: Vec<(String, Message)> = vec![
        ("client_op".into(), Message::ClientOp(Box::new(client_op(sub_ops())))),
        ("client_op listing".into(), Message::ClientOp(Box::new(listing(1000, Some(b"space".to_vec()))))),
        ("client_reply".into(), Message::ClientReply(Box::new(client_reply(results())))),
    ];
    all.extend(pg_ops().into_iter().map(|(name, step)| {
        let op = ClientOp { target: OpTarget::Pg, ..client_op(vec![step]) };
        (format!("client_op {name}"), Message::ClientOp(Box::new(op)))
    }));
    let found =
        SubOpResult::Inconsistents { stamp_ms: 1_700_000_000_000, total: 9, objects: vec![inconsistent_object()] };
    all.push(("client_reply inconsistents".into(), Message::ClientReply(Box::new(client_reply(vec![found])))));
    for kind in [
        ErrorKind::Retry,
        ErrorKind::RefreshMap,
        ErrorKind::Invalid,
        ErrorKind::Denied,
        ErrorKind::NotFound,
        ErrorKind::Exists,
        ErrorKind::Full,
        ErrorKind::Damaged,
        ErrorKind::Closed,
        ErrorKind::Internal,
    ] {
        let outcome = Err(OpFailure { error: Error { kind, message: format!("it is {kind}") }, step: None });
        let reply = ClientReply { outcome, ..client_reply(Vec::new()) };
        all.push((format!("client_reply {kind}"), Message::ClientReply(Box::new(reply))));
    }
    all.extend(object_operations::messages());
    all.extend(pg_bodies().into_iter().map(|(name, body)| (format!("pg {name}"), pg_message(body))));
    all.extend([
        ("ping".into(), Message::Ping(Ping { epoch: Epoch(17), sent_nanoseconds: 1 << 40 })),
        ("ping of zeroes".into(), Message::Ping(Ping { epoch: Epoch(0), sent_nanoseconds: 0 })),
        (
            "pong".into(),
            Message::Pong(Pong {
                epoch: Epoch(17),
                sent_nanoseconds: 1 << 40,
                progress_age: Duration::from_millis(3),
                network_stack: NetworkStack::default(),
                background_share: 0,
            }),
        ),
        (
            "pong with network stack".into(),
            Message::Pong(Pong {
                epoch: Epoch(17),
                sent_nanoseconds: 1 << 40,
                progress_age: Duration::ZERO,
                network_stack: NetworkStack(0xfeed_beef),
                background_share: 1000,
            }),
        ),
        ("map_share".into(), Message::MapShare(map_share())),
        ("map_request".into(), Message::MapRequest { have: Epoch(12) }),
        (
            "verify_request".into(),
            Message::VerifyRequest(Box::new(VerifyRequest {
                sequence: 3,
                epoch: Epoch(17),
                pg: pg(),
                begin: Cursor::Start,
                objects_max: 256,
                shard: ShardId::WHOLE,
            })),
        ),
        (
            "verify_page".into(),
            Message::VerifyPage(Box::new(VerifyPage {
                sequence: 3,
                last_update: version(10),
                present: true,
                objects: vec![digest()],
                next: Some(Cursor::Before(shard_id())),
                refusal: None,
                parity_digests: Vec::new(),
            })),
        ),
    ]);
    all.extend(shard_bodies().into_iter().map(|(name, body)| {
        let (from_shard, to_shard) = (ShardId(0), ShardId(3));
        let message = PgMessage { pg: pg(), epoch: Epoch(17), interval: Epoch(15), body, from_shard, to_shard };
        (format!("shard {name}"), Message::Pg(Box::new(message)))
    }));
    let relayed = pg_bodies().into_iter().filter(|(name, _)| ["replicate a range", "replicate_gap"].contains(name));
    all.extend(relayed.map(|(name, body)| {
        let (from_shard, to_shard) = (PgMessage::RELAY, ShardId::WHOLE);
        let message = PgMessage { pg: pg(), epoch: Epoch(17), interval: Epoch(15), body, from_shard, to_shard };
        (format!("relay {name}"), Message::Pg(Box::new(message)))
    }));
    all
}
