//! Random transactions and reads, compared with the model after every step, with reopening in between.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use types::{Extent, Result, Seed, SeededRandom, StoreRead, Transaction};

use super::{
    super::{fsck::FsckDepth, state::Change},
    cold::ColdKeys,
    formatted, open, runs,
    workload::{
        compare, family, family_transaction, image_transaction, random_step, read, scrub_read, settle, transaction,
    },
};
use crate::{
    memory::MemoryStore,
    object_store::{CommitCallback, ObjectStore, TryRead},
    turn::Then,
};

const STEPS: u64 = 500;

#[test]
fn answers_as_the_model_does() {
    tests_kit::for_each_seed(0..runs(100, 1000), |seed| {
        run(seed, transaction, read);
    });
}

#[test]
fn answers_as_the_model_does_while_scrubs_defragment() {
    tests_kit::for_each_seed(0..runs(15, 300), |seed| {
        run(seed, image_transaction, |random| scrub_read(random.below(2)));
    });
}

#[test]
fn answers_as_the_model_does_while_clones_share_segments_and_cached_blocks() {
    tests_kit::for_each_seed(0..runs(40, 600), |seed| {
        run(seed, family_transaction, |random| {
            let object = family()[random.below(7).min(4) as usize].clone();
            // The short range fits the clone cache.
            let extent = Extent { offset: 0, length: if random.chance(1, 2) { 24 << 10 } else { 4 << 20 } };
            if random.chance(1, 4) { StoreRead::Data { object, extent } } else { StoreRead::Stored { object, extent } }
        });
    });
}

fn run(seed: Seed, transaction: fn(&mut SeededRandom) -> Transaction, read: fn(&mut SeededRandom) -> StoreRead) {
    let mut random = SeededRandom::new(seed);
    let (device, keys) = formatted(24 << 20);
    let (device, keys) = (Arc::new(device), Arc::new(ColdKeys::new(keys)));
    let mut engine = Arc::new(open(&device, &keys).expect("open"));
    engine.state().space.set_discards(true);
    let model = MemoryStore::new();
    let committed = Arc::new(AtomicU64::new(0));
    let mut submitted = 0;
    for step in 0..STEPS {
        let context = format!("seed {seed} step {step}");
        if seed.0.is_multiple_of(2) && step % 100 == 30 {
            engine.begin_allocation_log().expect("create the allocation log");
        }
        // Clones of both forms meet, as they do after an upgrade and after each start.
        engine.state().shares_segments = !seed.0.is_multiple_of(5) && step % 200 >= 40;
        engine.state().pacing.set_slow(step % 70 >= 20);
        match random.below(40) {
            0..=11 => {
                let transaction = transaction(&mut random);
                submitted += 1;
                model.apply(&transaction).expect("the model is large enough");
                let (committed, context) = (Arc::clone(&committed), context.clone());
                let done = Box::new(move |result: Result<()>| {
                    result.unwrap_or_else(|error| panic!("{context}: {error}"));
                    committed.fetch_add(1, Ordering::Relaxed);
                });
                if random.chance(1, 3) {
                    engine.submit_together(vec![(transaction, done as CommitCallback)], Then::Wait);
                } else {
                    engine.submit(Change::Objects(transaction), done);
                }
            }
            12 => {
                let key = vec![b'k', random.below(4) as u8];
                let value = random.chance(2, 3).then(|| Bytes::from(random.draw().to_le_bytes().to_vec()));
                model.apply_config(&[(key.clone(), value.clone())]);
                engine.submit_config(vec![(key, value)], Box::new(|result| assert_eq!(result, Ok(()))));
            }
            13..=18 => {
                engine.state().defragmentation.is_enabled = true;
                engine.state().defragmentation.is_for_clients = true;
                let read = read(&mut random);
                let expected = model.read(&read);
                if let TryRead::Answer(found) = engine.try_read(&read) {
                    assert!(found == expected, "{context}: try_read {read:?}");
                }
                assert!(engine.read(&read) == expected, "{context}: {read:?}");
            }
            19 => {
                assert_eq!(engine.list_config(b"k"), model.list_config(b"k"), "{context}");
                assert_eq!(engine.read_config(&[b'k', 1]), model.read_config(&[b'k', 1]), "{context}");
            }
            20 if random.chance(1, 4) => {
                settle(&engine);
                if random.chance(1, 2) {
                    engine.step_checkpoint(super::super::checkpoint::Scope::Trim);
                    if random.chance(2, 3) {
                        engine.save_allocation().expect("an orderly end");
                    }
                }
                let opened = open(&device, &keys).unwrap_or_else(|error| panic!("{context}: reopen: {error}"));
                engine = Arc::new(opened);
                engine.state().space.set_discards(random.chance(1, 2));
                compare(&|read| engine.read(read), &model, &context);
            }
            21 => keys.is_cold.store(random.chance(1, 2), Ordering::Relaxed),
            _ => random_step(&engine, &mut random),
        }
    }
    settle(&engine);
    compare(&|read| engine.read(read), &model, &format!("seed {seed} at the end"));
    let report = engine.fsck(FsckDepth::Data).expect("fsck");
    assert_eq!(report.problems, [], "seed {seed}");
    assert_eq!(committed.load(Ordering::Relaxed), submitted, "seed {seed}: every callback is called once");
}
