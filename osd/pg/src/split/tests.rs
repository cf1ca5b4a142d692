//! What a part of a copy is.

use types::{Epoch, LogVersion, ObjectId, ObjectName, PoolId};
use wire::{InconsistencyFlags, LogEntry, LogEntryKind, RequestOutcome};

use super::*;
use crate::{log::PgLog, stored::Changes};

const POOL: PoolId = PoolId(1);

fn pg(seed: u32) -> PgId {
    PgId { pool: POOL, seed }
}

fn object(hash: u32) -> ObjectId {
    ObjectId::head(POOL, hash, ObjectName::new(format!("{hash}")))
}

fn version(number: u64) -> LogVersion {
    LogVersion::new(Epoch(1), number)
}

fn entry(number: u64, hash: u32) -> LogEntry {
    LogEntry {
        user_version: number,
        request: Some(types::RequestId { client: types::ClientId(1), sequence: number }),
        ..LogEntry::new(LogEntryKind::Modify, object(hash), version(number))
    }
}

/// Two members whose logs share only an entry of the other part still find where they part, and one that was behind gets
/// what it lacks.
#[test]
fn divided_logs_join_where_they_did_before() {
    let whole = PgLog::new(LogVersion::ZERO, (1..=6).map(|number| entry(number, u32::from(number % 2 == 0))).collect());
    let mut behind = whole.clone();
    let mut changes = Changes::default();
    behind.cut(version(3), &mut changes);
    behind.trim(version(2), &mut changes);
    let range = PgRange::of(pg(1), 2);
    let (mut whole, mut behind) = (whole, behind);
    for log in [&mut whole, &mut behind] {
        log.narrow(pg(1), &range, &mut changes);
        log.assert_whole();
    }
    assert_eq!((behind.tail(), behind.head()), (version(2), version(3)));
    assert!(whole.knows(behind.head()), "the common entry was of the other part, and its place is there");
    let missed = whole.slice_after(behind.head(), Vec::<RequestOutcome>::new());
    let kinds: Vec<LogEntryKind> = missed.entries.iter().map(|entry| entry.kind).collect();
    assert_eq!(kinds, [LogEntryKind::Modify, LogEntryKind::Elsewhere, LogEntryKind::Modify]);
    assert!(whole.newest_of(&object(0)).is_none());
    assert_eq!(whole.newest_of(&object(1)).map(|entry| entry.version), Some(version(6)));
    assert!(whole.entries().filter(|entry| !range.contains(&entry.object)).count() == 0);
}

#[test]
fn a_copy_that_is_being_filled_is_whole_before_its_cursor_and_empty_behind_it() {
    let [first, second] = [PgRange::of(pg(0), 2), PgRange::of(pg(1), 2)];
    let within_first = Cursor::Before(object(2));
    for (cursor, parts) in [
        (Cursor::Start, [Cursor::Start, Cursor::Start]),
        (within_first.clone(), [within_first, Cursor::Start]),
        (second.begin(), [Cursor::End, Cursor::Start]),
        (Cursor::End, [Cursor::End, Cursor::End]),
    ] {
        assert_eq!([cursor_within(&cursor, &first), cursor_within(&cursor, &second)], parts);
    }
}

#[test]
fn what_scrubs_found_is_divided_and_what_they_only_counted_may_be_anywhere() {
    let found: Vec<_> = [0, 1, 2]
        .map(|hash| InconsistentObject {
            object: object(hash),
            errors: InconsistencyFlags::default(),
            proven: None,
            version: version(1),
            copies: Vec::new(),
        })
        .into();
    let record = ScrubRecord { errors: 5, cursor: Some(Cursor::Start), number: 7, ..ScrubRecord::default() };
    let (even, within) = scrubs_within(&record, &found, &PgRange::of(pg(0), 2));
    assert_eq!((even.errors, even.cursor, even.number, within.len()), (4, None, 7, 2));
    let (odd, within) = scrubs_within(&record, &found, &PgRange::of(pg(1), 2));
    assert_eq!((odd.errors, within.len()), (3, 1));
}
