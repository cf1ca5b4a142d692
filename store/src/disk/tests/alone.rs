//! Few writes: whoever submits a single one makes it durable, and what waits does not wait for ever.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread::{self, ThreadId},
};

use bytes::Bytes;
use types::{StoreOp, Transaction};

use super::{
    super::{
        checkpoint::Scope,
        engine::Engine,
        state::Change,
        store::{DiskStore, StoreOptions},
    },
    formatted, open,
    workload::object,
};
use crate::object_store::{CommitCallback, ObjectStore};

fn write() -> Transaction {
    let data = Bytes::from_static(&[7; 4096]);
    Transaction::of(vec![StoreOp::Write { object: object(1), offset: 0, data }])
}

/// Whether the next write is durable when it has been submitted.
fn is_committed_here(engine: &Engine) -> bool {
    // On a busy machine the last group may have taken longer than a caller waits for.
    engine.state().commits_here = true;
    let committed = Arc::new(AtomicBool::new(false));
    let done = {
        let committed = Arc::clone(&committed);
        Box::new(move |result| {
            assert_eq!(result, Ok(()));
            committed.store(true, Ordering::Relaxed);
        })
    };
    engine.submit_last(Change::Objects(write()), done);
    committed.load(Ordering::Relaxed)
}

#[test]
fn a_caller_commits_only_what_nothing_waits_before() {
    let (device, keys) = formatted(24 << 20);
    let engine = open(&Arc::new(device), &Arc::new(keys)).expect("open");
    assert!(is_committed_here(&engine));
    engine.submit(Change::Objects(write()), Box::new(|result| assert_eq!(result, Ok(()))));
    assert!(!is_committed_here(&engine), "another one waits already, and comes first");
    assert!(engine.step_journal());
    assert!(is_committed_here(&engine));
}

#[test]
fn what_waits_goes_to_its_place_when_nobody_writes() {
    let (device, keys) = formatted(24 << 20);
    let engine = open(&Arc::new(device), &Arc::new(keys)).expect("open");
    assert!(is_committed_here(&engine));
    assert_eq!(engine.checkpoint_scope(&engine.state()), None);
    assert!(!engine.step_rest(), "a unit waits in memory");
    assert_eq!(engine.checkpoint_scope(&engine.state()), Some(Scope::WriteBack));
    engine.step_checkpoint(Scope::WriteBack);
    assert!(engine.step_rest());
    assert_eq!(engine.checkpoint_scope(&engine.state()), None);
}

/// Writes, and says which thread made it durable.
fn committer(store: &DiskStore) -> ThreadId {
    let (sender, committed) = mpsc::sync_channel(1);
    let done: CommitCallback = Box::new(move |result| {
        assert_eq!(result, Ok(()));
        sender.send(thread::current().id()).expect("room");
    });
    store.submit_last(write(), done);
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
    let too_long = Transaction::of(vec![StoreOp::Truncate { object: object(1), size: u64::MAX }]);
    let (sender, ended) = mpsc::sync_channel(3);
    let numbered = (0..).zip([write(), write(), too_long]).map(move |(number, transaction)| {
        let sender = sender.clone();
        let done: CommitCallback = Box::new(move |result| sender.send(result.map(|()| number)).expect("room"));
        (transaction, done)
    });
    store.submit_together(numbered.collect());
    assert_eq!(ended.iter().flatten().collect::<Vec<_>>(), [0, 1]);
}
