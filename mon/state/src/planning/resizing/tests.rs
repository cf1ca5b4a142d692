//! How large each step is.

use std::collections::BTreeMap;

use map::{PoolFlags, PoolKind};
use types::Epoch;

use super::*;

fn pool(pg_num: u32, pgp_num: u32, target: u32) -> Pool {
    Pool {
        id: PoolId(1),
        name: "p".to_owned(),
        kind: PoolKind::Replicated,
        size: 3,
        min_size: 2,
        crush_rule: 0,
        object_hash: 2,
        pg_num,
        pgp_num,
        resizing: Resizing { pg_num_target: Some(target), pgp_num_target: Some(target), ..Resizing::default() },
        flags: PoolFlags::HASHPSPOOL,
        quota_bytes: 0,
        quota_objects: 0,
        applications: BTreeMap::new(),
        snapshot_sequence: 0,
        snapshots: BTreeMap::new(),
        removed_snapshots: types::SnapshotRanges::default(),
        options: BTreeMap::new(),
        created: Epoch(1),
        changed: Epoch(1),
    }
}

fn digest(objects: u64, misplaced_copies: u64) -> ClusterDigest {
    let pools = vec![(PoolId(1), objects, 0)];
    ClusterDigest { pools, misplaced_copies, copies: 1000, ..ClusterDigest::default() }
}

#[test]
fn groups_double_at_most() {
    assert_eq!(next_pg_num(&pool(8, 8, 12)), 12);
    assert_eq!(next_pg_num(&pool(8, 8, 16)), 16);
    assert_eq!(next_pg_num(&pool(8, 8, 17)), 16);
}

#[test]
fn placement_follows_as_far_as_little_is_misplaced() {
    let next = |pgp_num, misplaced| next_pgp_num(&pool(100, pgp_num, 100), &digest(7, misplaced), 50);
    assert_eq!(next(40, 0), 45, "five per cent of a hundred groups");
    assert_eq!(next(40, 30), 42);
    assert_eq!(next(40, 49), 41, "one at least");
    assert_eq!(next(40, 50), 40);
    assert_eq!(next(98, 0), 100);
    let down = next_pgp_num(&pool(100, 40, 10), &digest(7, 0), 50);
    assert_eq!(down, 35);
}

#[test]
fn an_empty_pool_follows_at_once_but_never_beyond_its_groups() {
    assert_eq!(next_pgp_num(&pool(16, 8, 32), &digest(0, 0), 50), 16);
}

#[test]
fn a_pool_with_an_unreported_pg_is_not_taken_for_empty() {
    let unreported = wire::PgStatistics { state: PgStateFlags::default(), ..crate::tests::lost_pg(pg(0)) };
    let digest = ClusterDigest { pgs_not_clean: vec![unreported], ..digest(0, 0) };
    assert_eq!(next_pgp_num(&pool(16, 8, 16), &digest, 50), 8);
}

/// A pool of eight groups that is to have seven, whose last two halves hold still since the map of epoch 5.
fn merging() -> Pool {
    let mut pool = pool(8, 4, 7);
    pool.resizing.is_merging = true;
    pool
}

fn at(number: u64) -> LogVersion {
    LogVersion::new(Epoch(3), number)
}

fn pg(seed: u32) -> PgId {
    PgId { pool: PoolId(1), seed }
}

#[test]
fn groups_are_merged_by_what_both_said_of_the_newest_map() {
    let now = Time::from_milliseconds(1_000);
    let mut memory = Memory { merge_ready: [(pg(7), (Epoch(5), at(10)))].into(), ..Memory::default() };
    let mut next = merging();
    end_merge(now, &mut memory, Epoch(5), &mut next);
    assert_eq!(next, merging(), "the one that takes it in has not said anything");

    memory.merge_ready.insert(pg(3), (Epoch(5), at(20)));
    end_merge(now, &mut memory, Epoch(6), &mut next);
    assert_eq!(next, merging(), "by a newer map they may be elsewhere");

    end_merge(now, &mut memory, Epoch(5), &mut next);
    assert_eq!((next.pg_num, next.resizing.is_merging), (7, false));
    assert_eq!(next.resizing.last_merge, Some(Merge { source: at(10), target: at(20) }));
}

#[test]
fn writes_go_on_when_groups_do_not_come_to_rest() {
    let (begun, mut memory, mut next) = (Time::from_milliseconds(1_000), Memory::default(), merging());
    end_merge(begun, &mut memory, Epoch(5), &mut next);
    assert!(next.resizing.is_merging);
    end_merge(begun + MERGE_PATIENCE, &mut memory, Epoch(5), &mut next);
    assert_eq!((next.pg_num, next.resizing.is_merging), (8, false));
    assert!(memory.resized[&next.id] > begun + MERGE_PATIENCE, "the next attempt is not made at once");
}

#[test]
fn a_merge_that_nobody_wants_any_more_is_given_up() {
    let mut next = Pool { resizing: Resizing { pg_num_target: None, ..merging().resizing }, ..merging() };
    end_merge(Time::from_milliseconds(1_000), &mut Memory::default(), Epoch(5), &mut next);
    assert_eq!((next.pg_num, next.resizing.is_merging), (8, false));
}
