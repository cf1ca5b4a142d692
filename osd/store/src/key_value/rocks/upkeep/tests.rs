//! Damage to RocksDB's files, and the cost of deletions.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use bytes::Bytes;
use rocksdb::WaitForCompactOptions;
use types::{Seed, SeededRandom};

use super::*;
use crate::key_value::{KeyChange, Lookup, MemoryKeyValue, MetadataDamage, batch_of, scan_readable};

const MEMORY_BYTES: usize = 256 << 20;
const HOUR: Duration = Duration::from_secs(3600);

type Content = Vec<(Bytes, Bytes)>;

fn key(number: u64) -> Bytes {
    format!("{number:06}").into()
}

fn put(number: u64, words: usize, random: &mut SeededRandom) -> KeyChange {
    KeyChange::Put { key: key(number), value: (0..words).flat_map(|_| random.draw().to_le_bytes()).collect() }
}

fn write(keys: &RocksKeyValue, changes: impl IntoIterator<Item = KeyChange>) {
    keys.write(&batch_of(&changes.into_iter().collect::<Vec<_>>())).unwrap();
}

fn content(keys: &RocksKeyValue) -> Result<Content> {
    let mut found = Vec::new();
    let scanned = keys.view().scan(b"", b"z", ReadTier::Disk, &mut |key, value| {
        found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        true
    });
    scanned.map(|_| found)
}

fn below(random: &mut SeededRandom, bound: usize) -> usize {
    usize::try_from(random.below(bound as u64)).unwrap()
}

/// A closed database whose newer tables replace and delete the entries of older ones.
struct Sample {
    files: BTreeMap<String, Vec<u8>>,
    content: Content,
}

impl Sample {
    fn new() -> Self {
        let (directory, model) = (tempfile::tempdir().unwrap(), MemoryKeyValue::new());
        let (keys, random) =
            (RocksKeyValue::create(directory.path(), MEMORY_BYTES).unwrap(), &mut SeededRandom::new(Seed(1)));
        keys.enable_parity();
        for step in 1..4 {
            let change = |number| {
                if random.chance(1, 5) { KeyChange::Delete { key: key(number) } } else { put(number, 12, random) }
            };
            let mut changes: Vec<_> = (0..6000).step_by(step).map(change).collect();
            changes.extend((step == 3).then(|| KeyChange::DeleteRange { begin: key(1000), end: key(2500) }));
            model.apply(&changes);
            write(&keys, changes);
            keys.flush().unwrap();
            if step == 1 {
                keys.compact(&[]).unwrap();
            }
        }
        assert_eq!(keys.deleted_ranges().tombstones, 1);
        keys.shut_down();
        drop(keys);
        let entries = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap());
        let files = entries.map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap()));
        Self { files: files.collect(), content: model.content() }
    }

    /// A copy in which one file is changed. A file that becomes empty is removed.
    fn damaged(&self, name: &str, damage: impl FnOnce(&mut Vec<u8>)) -> (tempfile::TempDir, PathBuf) {
        let (directory, mut files) = (tempfile::tempdir().unwrap(), self.files.clone());
        damage(files.get_mut(name).unwrap());
        for (name, bytes) in files.iter().filter(|(_, bytes)| !bytes.is_empty()) {
            fs::write(directory.path().join(name), bytes).unwrap();
        }
        let path = directory.path().to_owned();
        (directory, path)
    }

    fn tables(&self) -> impl Iterator<Item = &String> {
        self.files.keys().filter(|name| name.ends_with(".sst"))
    }
}

/// Half of the damage is near the end, where a table has its index, filter, range tombstones and footer.
fn damage(bytes: &mut Vec<u8>, seed: u64) {
    let (random, length) = (&mut SeededRandom::new(Seed(seed)), bytes.len());
    let reach = [length, length, length.min(10_000), length.min(1500)][below(random, 4)];
    let at = length - 1 - below(random, reach);
    match seed % 6 {
        0 => bytes.truncate(length.saturating_sub(60 << 10)),
        1 => bytes.truncate(at.max(length.saturating_sub(60 << 10))),
        2 => bytes[at..length.min(at + (16 << 10))].fill(0),
        _ => bytes[at] ^= 1 << random.below(8),
    }
}

#[test]
fn a_flipped_bit_a_lost_sector_or_a_cut_in_any_file_loses_nothing() {
    let sample = Sample::new();
    let is_essential = |name: &str| name.ends_with(".sst") || name.starts_with("MANIFEST") && !name.contains('.');
    let usual_count = tests_kit::count(24, 600);
    tests_kit::for_each_seed(0..usual_count, |Seed(seed)| {
        let damages_all = !(4..usual_count).contains(&seed);
        for (name, _) in
            sample.files.iter().filter(|(name, bytes)| !bytes.is_empty() && (damages_all || is_essential(name)))
        {
            let (_directory, path) = sample.damaged(name, |bytes| damage(bytes, seed));
            let keys =
                RocksKeyValue::open(&path, MEMORY_BYTES).unwrap_or_else(|error| panic!("{name}, seed {seed}: {error}"));
            for (key, value) in sample.content.iter().step_by(if seed % 2 == 0 { 20 } else { 5000 }) {
                assert_eq!(keys.get(key, ReadTier::Disk), Ok(Lookup::Found(value.clone())), "{name}, seed {seed}");
            }
            assert_eq!(content(&keys).map(|found| found == sample.content), Ok(true), "{name}, seed {seed}");
            assert_eq!(keys.take_damage().unrepaired, [""; 0], "{name}, seed {seed}");
        }
    });
}

#[test]
fn damage_that_no_read_meets_is_repaired_by_the_scrub_or_after_a_compaction() {
    let sample = Sample::new();
    let name = sample.tables().next().unwrap();
    let (_directory, path) = sample.damaged(name, |bytes| bytes[50_000] ^= 1);
    let keys = RocksKeyValue::open(&path, MEMORY_BYTES).unwrap();
    [HOUR, HOUR + FIRST_SCRUB_AFTER].into_iter().try_for_each(|now| keys.maintain_at(now, 1)).unwrap();
    assert_eq!(keys.take_damage().repaired, std::slice::from_ref(name));
    assert!(fs::read(path.join(name)).unwrap() == sample.files[name]);

    let (_directory, path) = sample.damaged(name, |bytes| bytes[50_000] ^= 1);
    let keys = RocksKeyValue::open(&path, MEMORY_BYTES).unwrap();
    keys.compact(&[]).unwrap();
    let error = keys.write(&[KeyChange::Delete { key: b"x" }]).unwrap_err();
    assert!(error.message.contains("the file is repaired"), "{error}");
    drop(keys);
    let keys = RocksKeyValue::open(&path, MEMORY_BYTES).unwrap();
    keys.compact(&[]).unwrap();
    keys.write(&[KeyChange::Delete { key: b"x" }]).unwrap();
    keys.maintain_at(HOUR, 1).unwrap();
    assert!(content(&keys).unwrap() == sample.content && !path.join(format!("{name}.parity")).exists());
}

#[test]
fn damage_beyond_the_parity_is_reported_with_its_remedy() {
    let sample = Sample::new();
    let name = sample.tables().next().unwrap();
    let (_directory, path) = sample.damaged(name, |bytes| bytes[20_000..200_000].fill(0));
    let keys = RocksKeyValue::open(&path, MEMORY_BYTES).unwrap();
    assert!(content(&keys).unwrap_err().message.contains("ika store fsck"));
    assert_eq!(keys.take_damage(), MetadataDamage { repaired: Vec::new(), unrepaired: vec![name.clone()] });
}

#[test]
fn a_scan_around_damage_returns_everything_outside_the_gaps_and_nothing_stale() {
    let sample = Sample::new();
    let lost_by = |name: &str, context: &str, damage: &dyn Fn(&mut Vec<u8>)| {
        let (_directory, path) = sample.damaged(name, damage);
        let keys = RocksKeyValue::open_damaged(&path, MEMORY_BYTES).unwrap();
        assert_eq!(keys.unreadable_tables().unwrap().is_empty(), path.join(name).exists());
        let mut found = Vec::new();
        let gaps = scan_readable(&*keys.view(), |key, value| {
            found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            Ok(())
        });
        let gaps = gaps.unwrap();
        let outside = sample.content.iter().filter(|(key, _)| !gaps.iter().any(|gap| gap.contains(&key.to_vec())));
        assert!(outside.eq(&found), "{name}, {context}");
        sample.content.len() - found.len()
    };
    for name in sample.tables() {
        let lost =
            lost_by(name, "two bits", &|bytes| [100, bytes.len() * 3 / 4].into_iter().for_each(|at| bytes[at] ^= 1));
        assert!((1..600).contains(&lost), "{name}: {lost} entries");
        assert!(lost_by(name, "removed", &Vec::clear) > 0);
    }
    tests_kit::for_each_seed(0..tests_kit::count(12, 300), |Seed(seed)| {
        for name in sample.tables() {
            lost_by(name, &format!("seed {seed}"), &|bytes| damage(bytes, seed));
        }
    });
}

fn created() -> (tempfile::TempDir, RocksKeyValue, SeededRandom) {
    let directory = tempfile::tempdir().unwrap();
    let keys = RocksKeyValue::create(directory.path(), MEMORY_BYTES).unwrap();
    (directory, keys, SeededRandom::new(Seed(1)))
}

#[test]
fn batches_with_overlapping_ranges_have_the_effect_of_the_model() {
    let ((_directory, keys, mut random), model) = (created(), MemoryKeyValue::new());
    for batch in 0..300 {
        let change = |_| match (random.below(8), random.below(40)) {
            (0, number) => KeyChange::DeleteRange { begin: key(number), end: key(number + 1 + random.below(9)) },
            (1, number) => KeyChange::Delete { key: key(number) },
            (_, number) => put(number, 1, &mut random),
        };
        let changes: Vec<_> = (0..30).map(change).collect();
        model.apply(&changes);
        write(&keys, changes);
        assert_eq!(content(&keys), Ok(model.content()), "batch {batch}");
    }
}

#[test]
fn only_a_large_range_gets_a_range_tombstone_and_trimming_a_log_makes_few() {
    let ((_directory, keys, mut random), limit) = (created(), RANGE_KEYS_MAX as u64);
    for (first, count, tombstones) in [(10_000, limit, 0), (20_000, limit + 1, 1)] {
        write(&keys, (first..first + count).map(|number| put(number, 1, &mut random)));
        write(&keys, [KeyChange::DeleteRange { begin: key(first), end: key(first + count) }]);
        assert_eq!(keys.deleted_ranges().tombstones, tombstones);
    }
    for number in 1..=2000 {
        write(&keys, [put(number, 1, &mut random), KeyChange::DeleteRange { begin: key(0), end: key(number) }]);
    }
    assert_eq!(content(&keys).unwrap().len(), 1);
    assert!(keys.deleted_ranges().tombstones < 10);
}

#[test]
fn polling_an_emptied_queue_soon_skips_nothing() {
    for count in [5000, 50_000] {
        let (_directory, keys, mut random) = created();
        write(&keys, (0..count / 2).chain([count]).map(|number| put(number, 1, &mut random)));
        keys.compact(&[]).unwrap();
        write(&keys, (count / 2..count).map(|number| put(number, 1, &mut random)));
        write(&keys, (0..count).map(|number| KeyChange::Delete { key: key(number) }));
        let poll = |_| {
            let before = keys.options.get_ticker_count(Ticker::NumberIterSkip);
            assert_eq!(content(&keys).unwrap().len(), 1);
            keys.maintain_at(HOUR, 1).unwrap();
            keys.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            keys.options.get_ticker_count(Ticker::NumberIterSkip) - before
        };
        let skipped: Vec<u64> = (0..15).map(poll).collect();
        assert!(skipped[0] >= count && skipped[14] == 0, "{skipped:?}");
    }
}

#[test]
fn a_queue_that_never_reached_a_table_is_compacted_and_counts_once_in_a_nested_scan() {
    let (_directory, keys, mut random) = created();
    write(&keys, (0..=5000).map(|number| put(number, 1, &mut random)));
    write(&keys, (0..5000).map(|number| KeyChange::Delete { key: key(number) }));
    keys.view().scan(&key(5000), b"z", ReadTier::Disk, &mut |_, _| content(&keys).is_ok()).unwrap();
    assert_eq!(keys.slow_scans().tombstones, 5000);
    for _ in 0..15 {
        assert_eq!(content(&keys).unwrap().len(), 1);
        keys.maintain_at(HOUR, 1).unwrap();
    }
    assert_eq!(keys.slow_scans().tombstones, 0);
}

/// The bytes that compactions write for each flushed byte, while `count` entries are written and while they are deleted.
/// Each round changes scattered entries, trims a log, reads that log, and ends with a checkpoint.
fn write_amplification(keys: &RocksKeyValue, count: u64) -> [u64; 2] {
    const ROUND_ENTRIES: u64 = 1000;
    let (mut random, mut round) = (SeededRandom::new(Seed(1)), 0);
    let written = || [Ticker::FlushWriteBytes, Ticker::CompactWriteBytes].map(|of| keys.options.get_ticker_count(of));
    let log = |round: u64| (0..ROUND_ENTRIES).map(move |entry| key(round * ROUND_ENTRIES + entry));
    [false, true].map(|deletes| {
        let before = written();
        for first in (0..count / ROUND_ENTRIES).map(|index| index * ROUND_ENTRIES) {
            let numbers = (first..first + ROUND_ENTRIES).map(|index| 500_000 + index * 7919 % count);
            let change =
                |number| if deletes { KeyChange::Delete { key: key(number) } } else { put(number, 8, &mut random) };
            write(keys, numbers.map(change));
            write(keys, log(round).map(|key| KeyChange::Delete { key }));
            round += 1;
            write(keys, log(round).map(|key| KeyChange::Put { key, value: Bytes::new() }));
            keys.view().scan(b"", b"z", ReadTier::Disk, &mut |_, _| false).unwrap();
            keys.flush().unwrap();
            keys.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            keys.maintain_at(crate::clock::now() + Duration::from_secs(60 * round), 1).unwrap();
        }
        let after = written();
        (after[1] - before[1]) / (after[0] - before[0])
    })
}

#[test]
fn compactions_follow_the_flushed_bytes_during_churn_and_mass_deletion() {
    for count in [25_000, 100_000] {
        let directory = tempfile::tempdir().unwrap();
        let keys = RocksKeyValue::create(directory.path(), 4 << 20).unwrap();
        let [churn, deletion] = write_amplification(&keys, count);
        assert!(churn <= 10 && deletion <= 25, "{count} entries: {churn} and {deletion} times the flushed bytes");
    }
}

#[test]
fn the_space_of_deleted_entries_returns_without_further_writes() {
    let by_key: Vec<_> = (0..200).map(|number| KeyChange::Delete { key: key(number) }).collect();
    for deletions in [by_key, vec![KeyChange::DeleteRange { begin: key(0), end: key(200) }]] {
        let (_directory, keys, mut random) = created();
        write(&keys, (0..300).map(|number| put(number, 4096, &mut random)));
        keys.flush().unwrap();
        write(&keys, deletions);
        keys.maintain_at(HOUR, 1).unwrap();
        assert!(keys.usage().unwrap().used_bytes < 4 << 20);
    }
}
