//! A blocklist entry that arrives while the client has writes queued and watches registered.

use std::time::Duration;

use map::{BlocklistEntry, Change, ClusterFlags};
use osd_pg::{Event, Fullness};
use types::{ClientId, ErrorCode, Extent};
use wire::{SubOp, SubOpResult};

use super::single::Single;

fn set_blocklisted(single: &mut Single, client: u64, until_ms: Option<u64>) {
    single.monitor.publish(vec![Change::Blocklist(BlocklistEntry::Client(ClientId(client)), until_ms)]);
    single.take_map();
}

fn created() -> Single {
    let mut single = Single::new();
    single.one(1, SubOp::WriteFull("old".into())).expect("there is room");
    single
}

fn content(single: &mut Single) -> SubOpResult {
    single.one(2, SubOp::Read(Extent { offset: 0, length: 16 })).expect("it exists")
}

#[test]
fn a_queued_write_of_a_fenced_client_is_refused() {
    let mut single = created();
    single.hear(Event::Fullness(Fullness::Full));
    let queued = single.send(1, vec![SubOp::WriteFull("stale".into())]);
    set_blocklisted(&mut single, 1, Some(u64::MAX));
    single.hear(Event::Fullness(Fullness::Room));
    let failure = single.outcome(queued).expect("it has a reply").expect_err("it is fenced");
    assert_eq!(failure.error.code(), Some(ErrorCode::Blocklisted));
    assert_eq!(content(&mut single), SubOpResult::Data("old".into()));
}

#[test]
fn a_write_that_waited_through_a_pause_is_refused() {
    let mut single = created();
    let flags = single.monitor.newest().flags;
    single.monitor.publish(vec![Change::Flags(flags.with(ClusterFlags::PAUSE))]);
    single.take_map();
    let queued = single.send(1, vec![SubOp::Remove]);
    set_blocklisted(&mut single, 1, Some(u64::MAX));
    single.monitor.publish(vec![Change::Flags(flags)]);
    single.take_map();
    let failure = single.outcome(queued).expect("it has a reply").expect_err("it is fenced");
    assert_eq!(failure.error.code(), Some(ErrorCode::Blocklisted));
    assert_eq!(content(&mut single), SubOpResult::Data("old".into()));
}

#[test]
fn the_watches_of_a_fenced_client_are_dropped_at_once() {
    let mut single = created();
    single.watch(1, 5, 3_600_000);
    let notify = || vec![SubOp::Notify { timeout_ms: 60_000, payload: "news".into() }];
    let pending = single.send(2, notify());
    single.notifications.clear();
    set_blocklisted(&mut single, 1, Some(u64::MAX));
    assert!(single.watchers().is_empty(), "hidden before the removal commits");
    single.ask(2, notify()).expect("nobody is waited for");
    assert!(single.notifications.is_empty());

    single.advance(Duration::from_millis(1));
    let results = single.outcome(pending).expect("the watch is gone").expect("it was sent").results;
    assert_eq!(results, [SubOpResult::Notified { answers: Vec::new(), missed: vec![(ClientId(1), 5)] }]);
    set_blocklisted(&mut single, 1, None);
    assert!(single.watchers().is_empty(), "removed from the object");
}

#[test]
fn a_pause_and_a_stall_do_not_count_against_a_watcher() {
    let (mut single, minute) = (created(), Duration::from_secs(60));
    single.watch(1, 5, 10_000);
    for (flags, time) in [(ClusterFlags::PAUSE, minute), (ClusterFlags::default(), Duration::from_secs(8))] {
        single.monitor.publish(vec![Change::Flags(flags)]);
        single.take_map();
        single.advance(time);
    }
    assert_eq!(single.watchers().len(), 1);
    single.now = single.now + minute;
    single.advance(Duration::from_secs(8));
    assert_eq!(single.watchers().len(), 1);
    single.advance(Duration::from_secs(3));
    assert!(single.watchers().is_empty());
}
