//! The bytes of entries, snapshots and backups as the first release writes them.
//!
//! Monitors of different releases exchange these bytes and read them from disk. Never update the golden files: a new
//! format gets a new version, is written only above the upgrade gate, and gets files of its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use map::{Change, ClusterFlags, ClusterMap, Increment, MonitorEntry};
use types::{ClusterId, Epoch, MonGroup, MonId, OsdId, Uuid};
use wire::{CommandAnswer, CommandId};

use super::rig::{address, monitor_uuid, uuid};
use crate::{Entry, LogLevel, LogLine, MapStep, Outcome, Roster, State, decode_entry, encode_entry};

const GROUP: MonGroup = MonGroup(Uuid([8; 16]));

fn golden(name: &str) -> Vec<u8> {
    let line = include_str!("../../tests/golden/release-1.txt").lines().find_map(|line| line.strip_prefix(name));
    hex::decode(line.unwrap_or_default().trim()).unwrap()
}

/// One entry of each kind, with a value in every field.
fn entries() -> [(&'static str, Entry); 3] {
    let monitors = BTreeMap::from([(MonId(1), MonitorEntry { name: "a".to_owned(), address: address(3301) })]);
    let mut first = ClusterMap::first(ClusterId(Uuid([7; 16])), monitors, 1000).unwrap();
    first.require_osd_release = 1;
    let roster = Roster::new(GROUP, &first, BTreeMap::from([(MonId(1), monitor_uuid(1))]));
    let changes = vec![Change::Flags(ClusterFlags::NOOUT), Change::OsdCreate { osd: OsdId(3), uuid: uuid(3) }];
    let entry = |sequence, base, map, keys| Entry {
        sequence,
        base: Epoch(base),
        time_ms: 1000 * sequence,
        map,
        answers: Vec::new(),
        keys,
        log: Vec::new(),
        forget_through: None,
    };
    let key = |name: &str, value: Option<&'static [u8]>| (name.to_owned(), value.map(Bytes::from_static));
    let line = |level, text: &str| LogLine { time_ms: 2000, level, text: text.to_owned() };
    let answer = CommandAnswer { status: "done".to_owned(), output: Bytes::from_static(b"{}") };
    let increment = MapStep::Increment(Increment::new(&first, 2000, changes).unwrap());
    let changed = Entry {
        answers: vec![(CommandId { asker: u64::MAX, sequence: 300 }, answer)],
        log: vec![line(LogLevel::Info, "i"), line(LogLevel::Warning, "w"), line(LogLevel::Error, "é")],
        ..entry(2, 1, increment, vec![key("gone", Some(b"x")), key("kept", Some(b"\0\xff"))])
    };
    [
        ("entry_bootstrap", entry(1, 0, MapStep::Found(Box::new(first)), vec![roster.encode()])),
        ("entry_increment", changed),
        ("entry_keep", Entry { forget_through: Some(Epoch(1)), ..entry(3, 2, MapStep::Keep, vec![key("gone", None)]) }),
    ]
}

#[test]
fn entries_snapshots_and_backups_keep_the_bytes_of_the_first_release() {
    let mut state = State::new();
    let mut written = Vec::new();
    for (name, entry) in entries() {
        assert_eq!(state.apply(&entry).unwrap().outcome, Outcome::Done);
        written.push((name, encode_entry(&entry)));
    }
    // The first release kept no increments in a backup. It reads them like those of a snapshot.
    written.extend([("snapshot", state.snapshot()), ("backup", state.with_recent_history(0).backup())]);
    let differs = written.iter().filter(|(name, bytes)| golden(name) != *bytes);
    let differences: Vec<String> = differs.map(|(name, bytes)| format!("{name} {}", hex::encode(bytes))).collect();
    assert!(differences.is_empty(), "the encoding changed:\n{}", differences.join("\n"));
}

#[test]
fn the_bytes_of_the_first_release_decode_to_the_same_values() {
    for (name, entry) in entries() {
        assert_eq!(decode_entry(&golden(name)).unwrap(), entry, "{name}");
    }
    let snapshot = State::restore(&golden("snapshot")).unwrap();
    assert_eq!(snapshot.history_base(), Epoch(1));
    assert_eq!(snapshot.answer(CommandId { asker: u64::MAX, sequence: 300 }).unwrap().status, "done");
    for state in [snapshot, State::from_backup(&golden("backup")).unwrap()] {
        assert_eq!((state.sequence(), state.epoch(), state.time_ms()), (3, Epoch(2), 3000));
        assert_eq!(state.map().unwrap().flags, ClusterFlags::NOOUT);
        assert_eq!(state.keys()["kept"], &b"\0\xff"[..]);
        assert_eq!(state.monitor_group(), Some(GROUP));
        assert_eq!(state.log().map(|line| line.text.as_str()).collect::<Vec<_>>(), ["i", "w", "é"]);
    }
}
