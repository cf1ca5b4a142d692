//! Few writes: whoever submits all there are makes them durable, and what waits does not wait for ever.

use std::{
    ops::Range,
    sync::{Arc, mpsc},
    thread::{self, ThreadId},
};

use bytes::Bytes;
use types::{StoreOp, Transaction};

use super::{
    super::{
        checkpoint::{NEW_UNITS_MAX, Scope},
        engine::Engine,
        replay::{self, EngineMemory},
        state::Change,
        store::{DiskStore, StoreOptions},
    },
    formatted, identity, open, small_memory,
    workload::object,
};
use crate::{
    device::MemoryDevice,
    key_value::MemoryKeyValue,
    object_store::{CommitCallback, ObjectStore},
    turn::Then,
};

fn write() -> Transaction {
    let data = Bytes::from_static(&[7; 4096]);
    Transaction::of(vec![StoreOp::Write { object: object(1), offset: 0, data }])
}

fn too_long() -> Transaction {
    Transaction::of(vec![StoreOp::Truncate { object: object(1), size: u64::MAX }])
}

fn committed() -> CommitCallback {
    Box::new(|result| assert_eq!(result, Ok(())))
}

/// Whether a turn of so many writes is durable when it has been submitted, where so many were in flight last.
fn is_committed_here(engine: &Engine, count: usize, in_flight: usize) -> bool {
    // On a busy machine the last group may have taken longer than a caller waits for.
    engine.state().pacing.commit_here_from(in_flight);
    engine.submit_together((0..count).map(|_| (write(), committed())).collect(), Then::Wait);
    let is_committed = engine.state().journal.queued().is_empty();
    while engine.step_journal() {}
    is_committed
}

#[test]
fn a_caller_commits_only_a_small_turn_that_is_all_there_is() {
    let (device, keys) = formatted(24 << 20);
    let engine = open(&Arc::new(device), &Arc::new(keys)).expect("open");
    assert!(is_committed_here(&engine, 1, 1));
    engine.submit(Change::Objects(write()), committed());
    assert!(!is_committed_here(&engine, 1, 1), "another one waits already, and comes first");
    assert!(is_committed_here(&engine, 8, 8));
    assert!(!is_committed_here(&engine, 7, 8), "one more is likely to come");
    assert!(!is_committed_here(&engine, 32, 8), "more than a group of this ring holds");
}

/// The journal's patience ran out while a turn of 32 was prepared, so each turn took two groups and two flushes.
#[test]
fn the_beginning_of_a_turn_is_no_reason_for_a_group() {
    let (device, keys) = formatted(24 << 20);
    let engine = Arc::new(open(&Arc::new(device), &Arc::new(keys)).expect("open"));
    let seen_during_a_turn = || {
        let (sender, seen) = mpsc::sync_channel(3);
        // A refusal is told in the middle of its turn, when others can have the state.
        let look = || -> CommitCallback {
            let (engine, sender) = (Arc::clone(&engine), sender.clone());
            Box::new(move |_| sender.send(engine.state().journal.ready_count()).expect("room"))
        };
        let turn = (0..3).flat_map(|_| [(too_long(), look()), (write(), committed())]);
        engine.submit_together(turn.collect(), Then::GoOn);
        seen.try_iter().collect::<Vec<_>>()
    };
    assert_eq!(seen_during_a_turn(), [0, 0, 0]);
    assert_eq!(seen_during_a_turn(), [3, 4, 5], "those of an earlier turn do not wait for this one");
}

#[test]
fn what_waits_goes_to_its_place_when_nobody_writes() {
    let (device, keys) = formatted(24 << 20);
    let engine = open(&Arc::new(device), &Arc::new(keys)).expect("open");
    assert!(is_committed_here(&engine, 1, 1));
    assert_eq!(engine.checkpoint_scope(&engine.state()), None);
    assert!(!engine.step_rest(), "a unit waits in memory");
    assert_eq!(engine.checkpoint_scope(&engine.state()), Some(Scope::WriteBack));
    engine.step_checkpoint(Scope::WriteBack);
    assert!(engine.step_rest());
    assert_eq!(engine.checkpoint_scope(&engine.state()), None);
}

#[test]
fn new_units_go_to_their_places_sooner_than_overwritten_ones() {
    let (device, keys) = (MemoryDevice::new(144 << 20), MemoryKeyValue::new());
    replay::format(&device, &keys, identity(), Some(64 << 20)).expect("format");
    let memory = EngineMemory { write_back_bytes: 64 << 20, ..small_memory() };
    let engine = replay::open(Arc::new(device), Arc::new(keys), memory).expect("open");
    let scope_after = |units: Range<usize>| {
        for offset in units.map(|unit| unit as u64 * 4096) {
            let write = StoreOp::Write { object: object(1), offset, data: Bytes::from_static(&[7; 4096]) };
            engine.submit(Change::Objects(Transaction::of(vec![write])), committed());
            assert!(engine.step_journal());
        }
        engine.checkpoint_scope(&engine.state())
    };
    assert_eq!(scope_after(0..NEW_UNITS_MAX), None);
    assert_eq!(scope_after(0..NEW_UNITS_MAX), None, "the same once more");
    assert_eq!(scope_after(NEW_UNITS_MAX..NEW_UNITS_MAX + 1), Some(Scope::WriteBack));
    engine.step_checkpoint(Scope::WriteBack);
    assert_eq!(scope_after(0..NEW_UNITS_MAX + 1), None);
}

/// Writes, and says which thread made it durable.
fn committer(store: &DiskStore) -> ThreadId {
    let (sender, committed) = mpsc::sync_channel(1);
    let done: CommitCallback = Box::new(move |result| {
        assert_eq!(result, Ok(()));
        sender.send(thread::current().id()).expect("room");
    });
    store.submit_together(vec![(write(), done)], Then::Wait);
    committed.recv().expect("each transaction ends")
}

#[test]
fn the_end_of_the_journal_becomes_certain_whoever_wrote_it() {
    let (device, keys) = formatted(24 << 20);
    let (store, _) = DiskStore::open_parts(Arc::new(device), Arc::new(keys), &StoreOptions::default()).expect("open");
    let groups_before = loop {
        let groups = store.counts().groups;
        if committer(&store) == thread::current().id() {
            break groups;
        }
    };
    // The write's own group, and the empty one that says that it was flushed.
    while store.counts().groups < groups_before + 2 {
        thread::yield_now();
    }
}

#[test]
fn what_is_submitted_together_ends_although_the_last_is_refused() {
    let (device, keys) = formatted(24 << 20);
    let (store, _) = DiskStore::open_parts(Arc::new(device), Arc::new(keys), &StoreOptions::default()).expect("open");
    let (sender, ended) = mpsc::sync_channel(3);
    let numbered = (0..).zip([write(), write(), too_long()]).map(move |(number, transaction)| {
        let sender = sender.clone();
        let done: CommitCallback = Box::new(move |result| sender.send(result.map(|()| number)).expect("room"));
        (transaction, done)
    });
    store.submit_together(numbered.collect(), Then::GoOn);
    assert_eq!(ended.iter().flatten().collect::<Vec<_>>(), [0, 1]);
}
