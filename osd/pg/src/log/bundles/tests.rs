//! Whatever happens to a log, a restart finds the same one, and the store has little else.

use std::sync::Arc;

use bytes::Bytes;
use types::{Epoch, ErrorKind, ObjectId, ObjectName, PgId, PgRange, PoolId, Seed, SeededRandom, StoreOp, Transaction};
use wire::{LogEntryKind, PgLogSlice};

use super::*;
use crate::{StoredPg, log::PgLog};

const PG: PgId = PgId { pool: PoolId(1), seed: 0 };

/// The omap of a group's metadata object.
#[derive(Default)]
struct Omap {
    entries: BTreeMap<Vec<u8>, Bytes>,
    /// The keys that were set or removed.
    touched: Vec<Vec<u8>>,
}

impl Omap {
    fn commit(&mut self, changes: &mut Changes) {
        let mut transaction = Transaction::new();
        changes.write_into(PG, &mut transaction);
        for op in transaction.ops {
            match op {
                StoreOp::OmapRemove { keys, .. } => {
                    keys.iter().for_each(|key| drop(self.entries.remove(key)));
                    self.touched.extend(keys);
                }
                StoreOp::OmapSet { entries, .. } => {
                    self.touched.extend(entries.keys().cloned());
                    self.entries.extend(entries);
                }
                other => panic!("a log is kept in the omap: {other:?}"),
            }
        }
    }

    fn open(&self, tail: LogVersion) -> Result<PgLog> {
        PgLog::open(tail, StoredPg::decode(self.entries.clone())?.log)
    }

    /// As logs were stored before there were bundles.
    fn with_a_key_for_each(entries: &[LogEntry]) -> Self {
        let key = |LogVersion { epoch, number }| [&b"log/"[..], &epoch.0.to_be_bytes(), &number.to_be_bytes()].concat();
        Self {
            entries: entries.iter().map(|entry| (key(entry.version), encode_log_entry(entry))).collect(),
            ..Self::default()
        }
    }
}

fn entry(version: LogVersion, name_bytes: usize) -> LogEntry {
    let object =
        ObjectId::head(PoolId(1), u32::from(version.number.is_multiple_of(3)), ObjectName::new("a".repeat(name_bytes)));
    LogEntry::new(LogEntryKind::Modify, object, version)
}

fn entries_after(version: LogVersion, epoch: Epoch, count: u64) -> impl Iterator<Item = LogEntry> {
    (1..=count).map(move |step| entry(LogVersion::new(epoch, version.number + step), 8))
}

/// Makes a log change that is valid in this epoch. `history` has the entries that were trimmed last.
fn change(log: &mut PgLog, history: &mut PgLogSlice, epoch: Epoch, random: &mut SeededRandom, changes: &mut Changes) {
    let back = usize::try_from(random.below(40)).expect("small");
    let recent = log.entries().nth_back(back).map_or(log.tail(), |entry| entry.version);
    match random.below(60) {
        0..4 => {
            *history = log.slice_after(LogVersion::ZERO, Vec::new());
            log.trim(recent, changes);
        }
        4..6 => drop(log.cut(recent, changes)),
        6..8 => log.extend_back(history, changes),
        8 => {
            let entries = entries_after(recent, epoch, random.below(40)).map(Arc::new).collect();
            log.replace(&PgLogSlice { tail: recent, entries, requests: Vec::new() }, changes);
        }
        9 => log.narrow(PG, &PgRange::of(PG, 2), changes),
        10 => log.begin_after(log.head().next_in(epoch), changes),
        _ => {
            log.append(Arc::new(entry(log.head().next_in(epoch), if random.chance(1, 2) { 2000 } else { 8 })), changes)
        }
    }
}

#[test]
fn a_restart_finds_the_log_whatever_has_happened_to_it() {
    tests_kit::for_each_seed(0..200, |Seed(seed)| {
        let (mut random, mut changes) = (SeededRandom::new(Seed(seed)), Changes::default());
        let first: Vec<LogEntry> = entries_after(LogVersion::ZERO, Epoch(1), seed % 30).collect();
        let mut omap = Omap::with_a_key_for_each(&first);
        let mut log = omap.open(LogVersion::ZERO).expect("open");
        assert!(log.entries().eq(&first));
        let mut history = log.slice_after(LogVersion::ZERO, Vec::new());
        for step in 1..300 {
            change(&mut log, &mut history, Epoch(step), &mut random, &mut changes);
            if random.chance(1, 3) {
                continue;
            }
            if random.chance(1, 50) {
                (omap, changes) = (Omap::default(), Changes::default());
                log.put_all(&mut changes);
            }
            omap.commit(&mut changes);
            let found = omap.open(log.tail()).expect("open");
            assert!(found.entries().eq(log.entries()), "seed {seed}, step {step}");
            let keys_max = log.len() + usize::from(BUNDLE_ENTRIES_MAX);
            assert!(omap.entries.len() <= keys_max, "seed {seed}, step {step}: keys are left behind");
            if random.chance(1, 20) {
                log = found;
            }
        }
    });
}

#[test]
fn a_thousand_writes_change_few_keys() {
    let (mut log, mut omap, mut changes) = (PgLog::default(), Omap::default(), Changes::default());
    for entry in entries_after(LogVersion::ZERO, Epoch(1), 1024) {
        log.append(Arc::new(entry), &mut changes);
        log.trim(log.trim_target(110, 100, usize::MAX, log.head()), &mut changes);
        omap.commit(&mut changes);
    }
    omap.touched.sort();
    omap.touched.dedup();
    assert_eq!(omap.touched.len(), 15 + 1024 / 16);
    assert!(omap.entries.len() <= 15 + 110 / 16 + 1);
}

#[test]
fn long_entries_make_short_bundles() {
    let (mut log, mut omap, mut changes) = (PgLog::default(), Omap::default(), Changes::default());
    (1..50).for_each(|number| log.append(Arc::new(entry(LogVersion::new(Epoch(1), number), 2000)), &mut changes));
    omap.commit(&mut changes);
    assert!(omap.entries.values().all(|value| value.len() < BUNDLE_BYTES_FULL + 2100));
}

#[test]
fn entries_out_of_order_and_a_bundle_under_another_version_are_damage() {
    let [one, two] = [1, 2].map(|number| entry(LogVersion::new(Epoch(1), number), 8));
    let refused = |changes: &mut Changes| {
        let mut omap = Omap::default();
        omap.commit(changes);
        omap.open(LogVersion::ZERO).expect_err("must refuse").kind
    };
    let mut changes = Changes::default();
    changes.put_log_slot(0, encode_log_entry(&two));
    changes.put_log_slot(1, encode_log_entry(&one));
    assert_eq!(refused(&mut changes), ErrorKind::Damaged);
    changes.put_log_bundle(two.version, encode_log_entry(&one));
    assert_eq!(refused(&mut changes), ErrorKind::Damaged);
}
