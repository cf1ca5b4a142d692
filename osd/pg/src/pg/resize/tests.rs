//! What two copies become.

use types::{ClientId, ClusterId, Cursor, MonId, ObjectName, OsdId, PoolId, RequestId, Uuid};
use wire::{LogEntry, LogEntryKind, MissingObject, PgInfo, RequestOutcome, ScrubRecord};

use super::*;
use crate::{PgConfig, StoredPg, merge::scrubs_together, metadata::Metadata};

const POOL: PoolId = PoolId(1);

fn pg(seed: u32) -> PgId {
    PgId { pool: POOL, seed }
}

fn object(hash: u32) -> ObjectId {
    ObjectId::head(POOL, hash, ObjectName::new(format!("{hash}")))
}

fn at(epoch: u32, number: u64) -> LogVersion {
    LogVersion::new(Epoch(epoch), number)
}

fn request(sequence: u64) -> RequestId {
    RequestId { client: ClientId(1), sequence }
}

fn entry(version: LogVersion, hash: u32, sequence: u64) -> LogEntry {
    LogEntry {
        user_version: version.number,
        request: Some(request(sequence)),
        ..LogEntry::new(LogEntryKind::Modify, object(hash), version)
    }
}

/// A copy with these entries.
fn copy(seed: u32, entries: Vec<LogEntry>) -> Pg {
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], 3300));
    let monitors = [(MonId(0), map::MonitorEntry { name: "a".to_owned(), address })].into();
    let map = map::ClusterMap::first(ClusterId(Uuid([1; 16])), monitors, 0).and_then(PublishedMap::new);
    let map = map.expect("a first map is sound");
    let now = Time::from_milliseconds(1_000);
    let mut meta = Metadata::new(pg(seed), PgInfo { backfill: Cursor::End, ..PgInfo::empty(pg(seed)) });
    entries.into_iter().for_each(|entry| meta.append(&Arc::new(entry), 0));
    meta.take_all();
    Pg::bare(PgConfig::new(OsdId(0)), pg(seed).into(), map, meta, now, now)
}

/// What a restart would find.
fn stored(copy: &mut Pg) -> StoredPg {
    let (mut transaction, mut entries) = (Transaction::new(), std::collections::BTreeMap::new());
    copy.meta.changes().write_into(copy.view.pg, &mut transaction);
    for op in transaction.ops {
        if let StoreOp::OmapSet { entries: set, .. } = op {
            entries.extend(set);
        }
    }
    StoredPg::decode(entries).expect("what a copy writes can be read")
}

#[test]
fn a_merged_copy_remembers_the_answers_of_both_and_lacks_what_either_lacked() {
    let mut one = copy(0, vec![entry(at(3, 7), 0, 1)]);
    let mut other = copy(1, vec![entry(at(2, 9), 1, 2)]);
    let trimmed = RequestOutcome {
        request: request(3),
        version: at(2, 1),
        user_version: 1,
        failure: None,
        outputs: Vec::new(),
        failed_steps: Vec::new(),
    };
    other.meta.remember(&[trimmed], &other.view);
    let lacking = MissingObject { need: at(2, 9), have: None, deleted: false };
    other.meta.insert_missing(object(1), lacking);
    one.meta.absorb(&other.meta, &one.view);
    assert_eq!((one.meta.log().len(), one.meta.log().tail(), one.meta.log().head()), (0, at(3, 7), at(3, 7)));
    assert!((1..=3).all(|sequence| one.meta.remembered().get(request(sequence)).is_some()));
    assert_eq!(one.meta.missing().get(&object(1)), Some(&lacking));
    let stored = stored(&mut one);
    assert_eq!(
        (stored.requests.len(), stored.missing.len(), stored.log.bundles.len() + stored.log.slots.len()),
        (3, 1, 0)
    );
}

#[test]
fn a_copy_that_may_lack_something_counts_as_empty() {
    let mut one = copy(0, vec![entry(at(3, 7), 0, 1)]);
    let other = copy(1, vec![entry(at(2, 9), 1, 2)]);
    assert!(!one.fits(&other), "the map names no merge with these ends");
    one.meta.restart_backfill();
    assert_eq!(one.meta.info().backfill, Cursor::Start);
}

#[test]
fn scrubs_of_both_are_due_when_the_first_is() {
    let due = |due_ms| ScrubRecord { scrub_due_ms: due_ms, errors: 1, number: due_ms, ..ScrubRecord::default() };
    let (record, found) = scrubs_together((&due(7), &[]), (&due(5), &[]));
    assert_eq!((record.scrub_due_ms, record.errors, record.number, found.len()), (5, 2, 8, 0));
}
