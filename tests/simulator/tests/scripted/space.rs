//! A full OSD and a pool over its quota: which writes run, and how far the deletion reserve reaches.

use bytes::Bytes;
use map::PoolFlags;
use osd_pg::{Event, Fullness};
use types::{ErrorCode, ErrorKind, Extent, limits};
use wire::{OpFlags, SubOp, SubOpResult};

use super::single::Single;

const RESERVE: OpFlags = OpFlags(OpFlags::USE_RESERVE.0 | OpFlags::FULL_TRY.0);

fn append(bytes: usize) -> SubOp {
    SubOp::Append(Bytes::from(vec![7; bytes]))
}

fn full() -> Single {
    let mut single = Single::new();
    single.one(1, SubOp::WriteFull("old".into())).expect("there is room");
    single.hear(Event::Fullness(Fullness::Full));
    single
}

#[test]
fn the_reserve_admits_small_flagged_writes_until_it_is_used_up() {
    let mut single = full();
    single.flags = OpFlags::FULL_TRY;
    assert_eq!(single.one(1, append(1)), Err(ErrorKind::Full));
    single.watch(1, 5, 30_000);
    single.flags = RESERVE;
    assert_eq!(single.one(1, append(limits::RESERVE_OPERATION_BYTES_MAX)), Ok(SubOpResult::Done));
    assert_eq!(single.one(1, append(limits::RESERVE_OPERATION_BYTES_MAX + 1)), Err(ErrorKind::Full));
    assert_eq!(single.one(1, SubOp::Rollback(types::SnapshotId(1))), Err(ErrorKind::Full));

    single.hear(Event::Fullness(Fullness::Exhausted));
    assert_eq!(single.one(1, append(1)), Err(ErrorKind::Full));
    single.flags = OpFlags::USE_RESERVE;
    let waiting = single.send(2, vec![append(1)]);
    assert!(single.outcome(waiting).is_none());
    assert_eq!(single.one(1, SubOp::Remove), Ok(SubOpResult::Done), "removals always run");
    single.hear(Event::Fullness(Fullness::Full));
    assert!(single.outcome(waiting).is_some_and(|outcome| outcome.is_ok()));
}

#[test]
fn reserve_writes_cannot_evade_a_quota() {
    let mut single = Single::new();
    single.monitor.change_pool(|pool| pool.flags = pool.flags.with(PoolFlags::FULL_QUOTA));
    single.take_map();
    single.flags = OpFlags::FULL_TRY;
    let refused = single.ask(1, vec![append(1)]).expect_err("over quota");
    assert_eq!(refused.error.code(), Some(ErrorCode::QuotaExceeded));

    single.flags = RESERVE;
    let admitted = (0..100).take_while(|_| single.one(1, append(256 << 10)).is_ok()).count();
    assert_eq!(admitted, 16, "4 MiB per PG");
    single.one(1, SubOp::Truncate(0)).expect("frees space");
    assert_eq!(single.one(1, append(1)), Ok(SubOpResult::Done));
}

#[test]
fn a_write_that_waits_for_space_delays_only_its_own_client() {
    let mut single = full();
    let read = || SubOp::Read(Extent { offset: 0, length: 16 });
    let write = single.send(1, vec![SubOp::Append("+late".into())]);
    let own_read = single.send(1, vec![read()]);
    assert_eq!(single.one(2, read()), Ok(SubOpResult::Data("old".into())));
    single.flags = RESERVE;
    assert_eq!(single.one(2, SubOp::WriteFull("new".into())), Ok(SubOpResult::Done));
    assert!(single.outcome(write).is_none() && single.outcome(own_read).is_none());

    single.hear(Event::Fullness(Fullness::Room));
    let results = single.outcome(own_read).expect("there is room").expect("it exists").results;
    assert_eq!(results, [SubOpResult::Data("new+late".into())]);
}
