//! Samples of the messages between the members of a PG.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use types::{
    Compression, CompressionAlgorithm, Cursor, Epoch, Extent, LogVersion, ObjectId, ShardId, StoreOp, Transaction,
};
use wire::{
    ActivatePg, BackfillPage, ChangedPart, Fullness, Message, PastInterval, PgBody, PgInfo, PgLogSlice, PgMessage,
    PushChunk, PushSource, Replicate, ScrubDepth, Urgency,
};

use super::{
    bulk, digest, info, log_entry, log_slice, missing, object_id, object_info, omap, past_intervals, pg, scrub_record,
    shard_id, small, version, xattrs,
};

fn compression() -> Compression {
    Compression { algorithm: CompressionAlgorithm::Zstd, required_permille: 875 }
}

fn store_ops() -> Vec<StoreOp> {
    let object = object_id();
    let extent = Extent { offset: 4096, length: 8192 };
    vec![
        StoreOp::Touch { object: object.clone() },
        StoreOp::Write { object: object.clone(), offset: 4096, data: bulk(6) },
        StoreOp::Zero { object: object.clone(), extent },
        StoreOp::Truncate { object: object.clone(), size: 9 },
        StoreOp::Remove { object: shard_id() },
        StoreOp::Clone { source: object.clone(), target: shard_id() },
        StoreOp::SetXattrs { object: object.clone(), xattrs: xattrs() },
        StoreOp::RemoveXattr { object: object.clone(), name: b"x".to_vec() },
        StoreOp::OmapSet { object: ObjectId::pg_meta(pg()), entries: omap() },
        StoreOp::OmapRemove { object: object.clone(), keys: vec![b"k".to_vec()] },
        StoreOp::OmapRemoveRange { object: object.clone(), begin: b"a".to_vec(), end: b"b".to_vec() },
        StoreOp::OmapClear { object: object.clone() },
        StoreOp::OmapSetHeader { object, header: small("header") },
    ]
}

pub fn push_chunk() -> PushChunk {
    PushChunk {
        object: object_id(),
        version: version(10),
        source: PushSource::Recovery,
        info: Some(object_info()),
        data_offset: 4096,
        data: bulk(8),
        xattrs: xattrs(),
        omap_header: small("header"),
        omap_after: b"after".to_vec(),
        omap: omap(),
        last: true,
    }
}

fn changed_part() -> ChangedPart {
    let extents = vec![Extent { offset: 4096, length: 1000 }, Extent { offset: 8192, length: 24 }];
    ChangedPart {
        base: version(9),
        extents,
        part: PushChunk { data_offset: 0, omap_header: small(""), omap: Default::default(), ..push_chunk() },
    }
}

/// A part of a whole object without its holes: the base is zero, and the part's last byte is always sent.
fn sparse_part() -> ChangedPart {
    ChangedPart {
        base: LogVersion::ZERO,
        extents: vec![Extent { offset: 4096, length: 1023 }, Extent { offset: 16_383, length: 1 }],
        part: PushChunk { data_offset: 0, omap_after: Vec::new(), omap: BTreeMap::new(), ..push_chunk() },
    }
}

pub fn pg_message(body: PgBody) -> Message {
    Message::Pg(Box::new(PgMessage {
        pg: pg(),
        epoch: Epoch(17),
        interval: Epoch(15),
        body,
        from_shard: ShardId::WHOLE,
        to_shard: ShardId::WHOLE,
    }))
}

pub(super) fn pg_bodies() -> Vec<(&'static str, PgBody)> {
    let lease = Duration::from_millis(3600);
    vec![
        ("query_info", PgBody::QueryInfo),
        ("info", PgBody::Info { info: info(), past_intervals: past_intervals(), lease_remaining: lease }),
        ("query_log", PgBody::QueryLog { since: version(4) }),
        ("log", PgBody::Log { info: info(), log: log_slice(), missing: missing() }),
        (
            "activate",
            PgBody::Activate(Box::new(ActivatePg {
                info: info(),
                log: log_slice(),
                past_intervals: past_intervals(),
                backfill: Some(Cursor::Start),
            })),
        ),
        ("activated", PgBody::Activated { info: info(), missing: missing() }),
        (
            "replicate",
            PgBody::Replicate(Arc::new(Replicate {
                version: version(10),
                previous: version(9),
                entries: vec![Arc::new(log_entry())],
                transaction: Transaction { ops: store_ops(), compression: Some(compression()) },
                trim_to: version(1),
                committed_to: version(8),
                lowest_open: 90,
                objects: 3,
                bytes: 70_000,
                undo: Vec::new(),
            })),
        ),
        (
            "replicate a range",
            PgBody::Replicate(Arc::new(Replicate {
                version: version(10),
                previous: version(9),
                entries: vec![Arc::new(log_entry())],
                transaction: Transaction::of(vec![StoreOp::CloneRange {
                    source: object_id(),
                    target: shard_id(),
                    extent: Extent { offset: 4096, length: 8192 },
                }]),
                trim_to: version(1),
                committed_to: version(8),
                lowest_open: 90,
                objects: 3,
                bytes: 70_000,
                undo: Vec::new(),
            })),
        ),
        ("replicated", PgBody::Replicated { version: version(10) }),
        ("replicate_gap", PgBody::ReplicateGap { have: version(7) }),
        ("lease_request", PgBody::LeaseRequest { sent_nanoseconds: 12345, duration: lease, committed_to: version(8) }),
        ("lease_grant", PgBody::LeaseGrant { sent_nanoseconds: 12345, duration: lease }),
        (
            "pull",
            PgBody::Pull {
                object: object_id(),
                version: version(10),
                data_offset: 4096,
                omap_after: b"after".to_vec(),
                have: None,
            },
        ),
        (
            "pull of changes",
            PgBody::Pull {
                object: object_id(),
                version: version(10),
                data_offset: 0,
                omap_after: Vec::new(),
                have: Some(version(9)),
            },
        ),
        ("push_changes", PgBody::PushChanges(Box::new(changed_part()))),
        ("push_without_holes", PgBody::PushChanges(Box::new(sparse_part()))),
        ("changes_unusable", PgBody::ChangesUnusable { object: object_id(), version: version(10) }),
        ("push", PgBody::Push(Box::new(push_chunk()))),
        (
            "pushed",
            PgBody::Pushed {
                object: object_id(),
                version: version(10),
                data_offset: 4096,
                omap_after: b"after".to_vec(),
                complete: true,
            },
        ),
        ("pull_failed", PgBody::PullFailed { object: object_id(), version: version(10) }),
        ("backfill_scan", PgBody::BackfillScan { begin: Cursor::Before(object_id()), objects_max: 256 }),
        (
            "backfill_scanned",
            PgBody::BackfillScanned(BackfillPage {
                begin: Cursor::Start,
                end: Cursor::End,
                objects: vec![(object_id(), version(10))],
            }),
        ),
        ("backfill_progress", PgBody::BackfillProgress { cursor: Cursor::End, objects: 5, bytes: 6 }),
        ("backfill_progressed", PgBody::BackfillProgressed { cursor: Cursor::End }),
        ("reservation_request", PgBody::ReservationRequest { source: PushSource::Backfill, urgency: Urgency(5) }),
        ("reservation_grant", PgBody::ReservationGrant),
        ("reservation_release", PgBody::ReservationRelease),
        ("clean", PgBody::Clean { info: info() }),
        ("remove_stray", PgBody::RemoveStray),
        ("space_with_reserve", PgBody::Space { fullness: Fullness::Full, has_reserve: true }),
        ("space", PgBody::Space { fullness: Fullness::Full, has_reserve: false }),
        ("scrub_reserve", PgBody::ScrubReserve),
        ("scrub_reserved", PgBody::ScrubReserved { granted: true }),
        ("scrub_release", PgBody::ScrubRelease),
        (
            "scrub_chunk",
            PgBody::ScrubChunk { number: 7, begin: Cursor::Start, end: Cursor::End, depth: ScrubDepth::Metadata },
        ),
        (
            "scrub_digests",
            PgBody::ScrubDigests { number: 7, end: Cursor::End, objects: vec![digest()], parity_digests: Vec::new() },
        ),
        ("scrub_mark", PgBody::ScrubMark { object: object_id(), version: version(10), deleted: true }),
        ("scrub_marked", PgBody::ScrubMarked { object: object_id(), version: version(10), taken: true }),
        ("scrub_note", PgBody::ScrubNote(scrub_record())),
    ]
}

pub fn undo() -> wire::Undo {
    let restore = Transaction::of(vec![StoreOp::Truncate { object: object_id(), size: 5000 }]);
    wire::Undo { version: version(10), object: object_id(), restore, stash: Some(ObjectId::pg_meta(pg())) }
}

/// The messages that only erasure-coded PGs send.
pub(super) fn shard_bodies() -> Vec<(&'static str, PgBody)> {
    use wire::{ShardRead, ShardReply};
    let extent = Extent { offset: 4096, length: 8192 };
    let reply = |reply| PgBody::ShardReply { number: 7, reply };
    let write = Replicate {
        version: version(10),
        previous: version(9),
        entries: vec![Arc::new(log_entry())],
        transaction: Transaction::new(),
        trim_to: version(1),
        committed_to: version(8),
        lowest_open: 90,
        objects: 3,
        bytes: 70_000,
        undo: vec![undo()],
    };
    let info = PgInfo { commit_floor: Some(version(8)), ..info() };
    let past_intervals = past_intervals().into_iter().map(|past| PastInterval { read_only: true, ..past }).collect();
    vec![
        ("info", PgBody::Info { info, past_intervals, lease_remaining: Duration::ZERO }),
        ("replicate", PgBody::Replicate(Arc::new(write))),
        (
            "read",
            PgBody::ShardRead(ShardRead {
                number: 7,
                object: object_id(),
                version: version(10),
                extent,
                extents_only: true,
            }),
        ),
        ("data", reply(ShardReply::Data(small("data")))),
        ("extents", reply(ShardReply::Extents(vec![extent]))),
        ("absent", reply(ShardReply::Absent)),
        ("damaged", reply(ShardReply::Damaged)),
        ("rewind", PgBody::Rewind(PgLogSlice { tail: version(9), entries: Vec::new(), requests: Vec::new() })),
        (
            "digests",
            PgBody::ScrubDigests {
                number: 7,
                end: Cursor::End,
                objects: vec![digest()],
                parity_digests: vec![vec![7; 16]],
            },
        ),
    ]
}
