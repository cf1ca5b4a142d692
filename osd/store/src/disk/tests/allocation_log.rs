//! The start after a crash. `model.rs` and `crash.rs` also run with the allocation log.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use types::{Seed, SeededRandom, StoreOp, Transaction};

use super::{
    super::{
        checkpoint::Scope,
        fsck::{FsckDepth, RepairMode, repair},
        keys::{BITMAP, header_key, segment_key},
        state::Change,
    },
    cold::ColdKeys,
    device_full::{outcome, write},
    formatted, open, runs,
    workload::{compare, family_transaction, object, random_step, settle, transaction},
};
use crate::{
    key_value::{KeyChange, MemoryKeyValue},
    memory::MemoryStore,
    tape::{CrashStyle, Tape},
};

#[test]
fn a_new_allocation_log_survives_a_crash_before_the_next_trim() {
    let (device, keys) = formatted(4 << 20);
    let tape = Tape::new(device.content(), keys.content());
    let keys = Arc::new(MemoryKeyValue::recorded(keys.content(), Arc::clone(&tape)));
    let engine = open(&Arc::new(device), &keys).unwrap();
    outcome(&engine, write(0, 0, 8192)).unwrap();
    engine.settle().unwrap();
    let without_log = keys.content();
    engine.begin_allocation_log().unwrap();
    let (_, crashed) = tape.crash_image(tape.length(), CrashStyle::LoseUnflushed, &mut SeededRandom::new(Seed(1)));
    assert_ne!(crashed.content(), without_log);
    assert_eq!(crashed.content(), keys.content());
}

#[test]
fn a_start_after_a_crash_reads_only_the_segments_of_the_journal() {
    tests_kit::for_each_seed(0..runs(10, 200), |Seed(seed)| {
        let (mut random, model) = (SeededRandom::new(Seed(seed)), MemoryStore::new());
        let (device, keys) = formatted(24 << 20);
        let (device, mut keys) = (Arc::new(device), Arc::new(keys));
        let mut engine = open(&device, &keys).unwrap();
        for round in 0..6 {
            let mut flushed = keys.content();
            for step in 0..30 {
                // In every third round, all records have summaries. The other rounds have some or none.
                engine.state().shares_segments = true;
                engine.state().pacing.set_slow(random.chance(round % 3, 2));
                let transaction =
                    if seed % 3 == 2 { family_transaction(&mut random) } else { transaction(&mut random) };
                model.apply(&transaction).unwrap();
                let tail = engine.state().journal.tail().sequence;
                engine.submit(Change::Objects(transaction), Box::new(|result| assert_eq!(result, Ok(()))));
                if step == 29 {
                    settle(&engine)
                } else {
                    random_step(&engine, &mut random)
                }
                let begins = (round, step) == (0, 10);
                if begins {
                    engine.begin_allocation_log().unwrap();
                }
                if begins || engine.state().journal.tail().sequence != tail || random.chance(1, 20) {
                    flushed = keys.content();
                }
            }
            // A start that reads all segments fails on this one.
            let key = segment_key(1 << 40, 0);
            keys = Arc::new(MemoryKeyValue::with_content(flushed));
            keys.apply(&[KeyChange::Put { key: key.clone(), value: Bytes::from_static(b"nonsense") }]);
            let counted = Arc::new(ColdKeys::on(Arc::clone(&keys)));
            engine = open(&device, &counted).unwrap_or_else(|error| panic!("seed {seed}, round {round}: {error}"));
            // The identity, the applied sequence and the log's header.
            assert!(round % 3 < 2 || counted.lookups.load(Ordering::Relaxed) == 3, "seed {seed}, round {round}");
            keys.apply(&[KeyChange::Delete { key }]);
            compare(&|read| engine.read(read), &model, &format!("seed {seed}, round {round}"));
            assert_eq!(engine.fsck(FsckDepth::Data).unwrap().problems, [], "seed {seed}, round {round}");
        }
    });
}

#[test]
fn the_size_of_the_log_follows_neither_the_objects_nor_their_history() {
    for count in [100, 1000] {
        let (device, keys) = formatted(24 << 20);
        let keys = Arc::new(keys);
        let engine = open(&Arc::new(device), &keys).unwrap();
        engine.begin_allocation_log().unwrap();
        (0..count).for_each(|number| outcome(&engine, write(number, 0, 8192)).unwrap());
        for number in 0..count / 2 {
            outcome(&engine, Transaction::of(vec![StoreOp::Remove { object: object(number) }])).unwrap();
        }
        engine.step_checkpoint(Scope::Trim);
        let log = keys.content().into_iter().filter(|(key, _)| key.starts_with(BITMAP));
        let bytes: usize = log.map(|(key, value)| key.len() + value.len()).sum();
        assert!(bytes < 1024, "{bytes} bytes for {count} objects");
    }
}

#[test]
fn fsck_discards_a_log_that_disagrees_with_the_segments() {
    let (device, keys) = formatted(8 << 20);
    let (device, keys) = (Arc::new(device), Arc::new(keys));
    let engine = open(&device, &keys).unwrap();
    engine.begin_allocation_log().unwrap();
    outcome(&engine, write(1, 0, 4096)).unwrap();
    engine.step_checkpoint(Scope::Trim);
    let problems = |mode| repair(&*device, &*keys, FsckDepth::Metadata, mode, &mut |_| {}).unwrap().problem_count;
    assert_eq!(problems(RepairMode::Never), 0);
    keys.apply(&[header_key(&object(1)), segment_key(1 << 16, 0)].map(|key| KeyChange::Delete { key }));
    assert_eq!([RepairMode::Never, RepairMode::Apply].map(problems), [1, 0]);
    assert_eq!(open(&device, &keys).unwrap().usage().unwrap().used_bytes, 0);
}

/// The counters behind tests/BENCHMARKS.md#start-after-a-crash. Run with `--no-capture` to see them.
mod cost_laws {
    use super::*;
    use crate::{device::BlockDevice, disk::tests::RING_BYTES};

    /// Small overwrites that fill nearly half of the ring, after which a checkpoint is due.
    const OVERWRITES: u64 = 60;

    #[test]
    fn a_start_after_a_crash_costs_the_journal_and_the_free_extents() {
        let [few, many] = [200, 2000].map(|objects| {
            let (device, keys) = formatted(24 << 20);
            let (device, keys) = (Arc::new(device), Arc::new(keys));
            let engine = open(&device, &keys).unwrap();
            engine.begin_allocation_log().unwrap();
            (0..objects).for_each(|number| outcome(&engine, write(number, 0, 8192)).unwrap());
            for number in (1..objects).step_by(2) {
                outcome(&engine, Transaction::of(vec![StoreOp::Remove { object: object(number) }])).unwrap();
            }
            engine.step_checkpoint(Scope::Trim);
            let flushed = keys.content();
            let log = flushed.iter().filter(|(key, _)| key.starts_with(BITMAP));
            let log_bytes = log.map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
            assert!(log_bytes <= 1024 + 8 * objects / 2, "{log_bytes} bytes for {objects} objects");
            (0..OVERWRITES).for_each(|number| outcome(&engine, write(2 * number, 0, 4096)).unwrap());

            let before = device.counts();
            open(&device, &Arc::new(MemoryKeyValue::with_content(flushed))).unwrap();
            let after = device.counts();
            let cost =
                (after.read_bytes - before.read_bytes, after.writes - before.writes, after.flushes - before.flushes);
            println!("{objects} objects: {log_bytes} bytes of log, {} reads, {cost:?}", after.reads - before.reads);
            // Four reads of superblocks, and three windows that may each wrap around the ring.
            assert!(after.reads - before.reads <= 10);
            cost
        });
        assert_eq!(few, many);
        let (read_bytes, writes, flushes) = many;
        // One pass finds the records, and another loads their blocks.
        let superblocks = 2 * 4096;
        assert!(read_bytes <= superblocks + RING_BYTES * 3 / 2 && writes <= OVERWRITES + 3 && flushes <= 4, "{many:?}");
    }
}
