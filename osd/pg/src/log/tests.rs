//! The log keeps its indexes, never trims too much, and joins only what fits.

use types::{ClientId, Epoch, ObjectName, PoolId, Seed, SeededRandom};

use super::*;

fn entry(epoch: u32, number: u64, name: &str) -> LogEntry {
    LogEntry {
        user_version: number,
        request: Some(RequestId { client: ClientId(1), sequence: number }),
        ..LogEntry::new(
            LogEntryKind::Modify,
            ObjectId::head(PoolId(1), 7, ObjectName::new(name)),
            LogVersion::new(Epoch(epoch), number),
        )
    }
}

fn log(names: &[&str]) -> PgLog {
    let entries = names.iter().zip(1..).map(|(name, number)| entry(1, number, name)).collect();
    PgLog::new(LogVersion::ZERO, entries)
}

fn version(number: u64) -> LogVersion {
    LogVersion::new(Epoch(1), number)
}

#[test]
fn the_indexes_follow_what_is_appended_trimmed_and_cut() {
    let (mut log, mut changes) = (log(&["a", "b", "a"]), Changes::default());
    let a = entry(1, 1, "a").object;
    assert_eq!(log.newest_of(&a).map(|entry| entry.version), Some(version(3)));
    log.cut(version(2), &mut changes);
    assert_eq!(log.newest_of(&a).map(|entry| entry.version), Some(version(1)));
    let outcomes = log.trim(version(1), &mut changes);
    assert_eq!(outcomes.len(), 1);
    assert!(log.newest_of(&a).is_none());
    assert!(log.entry_of_request(outcomes[0].request).is_none());
    assert_eq!((log.tail(), log.head()), (version(1), version(2)));
    log.append(Arc::new(entry(2, 3, "c")), &mut changes);
    log.assert_invariants();
    assert_eq!(log.slice_after(version(2), Vec::new()).entries, [Arc::new(entry(2, 3, "c"))]);
    assert_eq!(log.slice_after(version(9), Vec::new()).entries.len(), 2, "an unknown version gets all");
}

/// Questions come so rarely that tables are made, kept up and given up at every stage of the log's life.
#[test]
fn whenever_the_log_is_asked_it_finds_what_a_search_of_its_entries_finds() {
    tests_kit::for_each_seed(0..50, |Seed(seed)| {
        let mut random = SeededRandom::new(Seed(seed));
        let (mut log, mut changes) = (PgLog::default(), Changes::default());
        for number in 1..2000 {
            // Requests overtake each other a little, and some come twice.
            let request = RequestId { client: ClientId(number / 3 + random.below(3)), sequence: random.below(8) };
            let kind = if random.chance(1, 5) { LogEntryKind::Failed } else { LogEntryKind::Modify };
            let next = LogEntry { request: Some(request), kind, ..entry(1, number, &random.below(99).to_string()) };
            let newest = |is: &dyn Fn(&LogEntry) -> bool| log.entries().rfind(|entry| is(entry));
            match random.below(8 + seed % 50) {
                0 => assert_eq!(log.entry_of_request(request), newest(&|entry| entry.request == Some(request))),
                1 => assert_eq!(
                    log.newest_of(&next.object),
                    newest(&|entry| entry.object == next.object && entry.kind.changes_object())
                ),
                2 => drop(log.trim(version(number.saturating_sub(random.below(40))), &mut changes)),
                3 if random.chance(1, 9) => drop(log.cut(version(number.saturating_sub(3)), &mut changes)),
                _ => log.append(Arc::new(next), &mut changes),
            }
            log.assert_invariants();
        }
    });
}

#[test]
fn requests_that_come_in_order_are_told_from_repeats_without_a_table() {
    let (mut log, mut changes) = (PgLog::default(), Changes::default());
    for number in 1..100 {
        let next = entry(1, number, "a");
        assert!(log.entry_of_request(next.request.expect("it has one")).is_none());
        log.append(Arc::new(next), &mut changes);
    }
    assert_eq!(log.index.len(), 1, "the client");
}

#[test]
fn trimming_never_takes_what_is_not_committed_everywhere() {
    let log = log(&["a", "b", "c", "d", "e"]);
    let all = usize::MAX;
    assert_eq!(log.trim_target(5, 2, all, version(5)), LogVersion::ZERO, "five of five are not too many");
    assert_eq!(log.trim_target(4, 2, all, version(5)), version(3));
    assert_eq!(log.trim_target(4, 2, all, version(1)), version(1));
    assert_eq!(log.trim_target(9, 9, 2 * (ENTRY_BYTES_FIXED + 1), version(5)), version(3), "by bytes");
}

#[test]
fn a_log_is_extended_back_only_by_one_that_joins_it() {
    let mut changes = Changes::default();
    let mut short = log(&["a", "b", "c"]);
    short.trim(version(2), &mut changes);
    let mut stranger = log(&["a"]).slice_after(LogVersion::ZERO, Vec::new());
    short.extend_back(&stranger, &mut changes);
    assert_eq!(short.tail(), version(2));
    stranger = log(&["a", "b"]).slice_after(LogVersion::ZERO, Vec::new());
    short.extend_back(&stranger, &mut changes);
    assert_eq!((short.tail(), short.len()), (LogVersion::ZERO, 3));
    short.assert_invariants();
}
