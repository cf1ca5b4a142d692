//! The choice of relays, and the order of early writes. `tests/simulator/tests/scripted/relay.rs` tests the faults.

use std::net::SocketAddr;

use map::{ClusterMap, MonitorEntry};
use types::{ClusterId, Epoch, MonId, PgId, PgRange, PoolId, Transaction, Uuid};

use super::*;
use crate::interval::ShardQuorum;

/// osd.N is in the Nth bucket of this type.
fn map_of(bucket_type: &str, buckets: &[&str], gate: Release) -> Arc<PublishedMap> {
    let monitor = MonitorEntry { name: "a".to_owned(), address: SocketAddr::from(([127, 0, 0, 1], 3300)) };
    let mut map = ClusterMap::first(ClusterId(Uuid([1; 16])), [(MonId(0), monitor)].into(), 0).unwrap();
    map.require_osd_release = gate.0;
    for (osd, bucket) in (0..).zip(buckets) {
        let location = [("root", "default"), (bucket_type, bucket)];
        Arc::make_mut(&mut map.crush).add_osd(osd, 0, &location).unwrap();
        let id = OsdId(osd.cast_unsigned());
        let uuid = types::OsdUuid(Uuid([1 + u8::try_from(osd).unwrap(); 16]));
        map.apply_change(&map::Change::OsdCreate { osd: id, uuid }).unwrap();
    }
    PublishedMap::new(map).unwrap()
}

/// The first acting OSD is the primary.
fn interval_of(acting: &[u32]) -> Interval {
    let members: Vec<PeerId> = acting.iter().map(|osd| OsdId(*osd).into()).collect();
    let acting: Vec<_> = members.iter().map(|member| Some(member.osd)).collect();
    Interval {
        since: Epoch(1),
        up: acting.clone(),
        acting,
        primary: members.first().copied(),
        up_primary: members.first().copied(),
        members,
        size: 4,
        min_size: 2,
        shards: None,
        range: PgRange::of(PgId { pool: PoolId(1), seed: 0 }, 1),
        pg_num: 1,
        lives: BTreeMap::new(),
    }
}

fn pairs(map: &PublishedMap, interval: &Interval) -> Vec<(u32, u32)> {
    hops(map, interval).into_iter().map(|hop| (hop.relay.osd.0, hop.to.osd.0)).collect()
}

const ROOMS: [&str; 7] = ["a", "a", "b", "b", "b", "c", "c"];

#[test]
fn each_far_room_with_several_replicas_has_one_relay() {
    let map = map_of("room", &ROOMS, Release::SEVENTH);
    assert_eq!(pairs(&map, &interval_of(&[0, 1, 2, 3])), [(2, 3)]);
    assert_eq!(pairs(&map, &interval_of(&[3, 2, 1, 0])), [(1, 0)]);
    assert_eq!(pairs(&map, &interval_of(&[0, 4, 6, 2, 5, 3])), [(4, 2), (4, 3), (6, 5)]);
    assert_eq!(pairs(&map, &interval_of(&[2, 3, 4, 0, 5])), []);
}

#[test]
fn no_relay_is_used_between_racks_below_gate_7_or_for_shards() {
    let interval = interval_of(&[0, 1, 2, 3]);
    assert_eq!(pairs(&map_of("datacenter", &ROOMS, Release::SEVENTH), &interval), [(2, 3)]);
    assert_eq!(pairs(&map_of("rack", &ROOMS, Release::SEVENTH), &interval), []);
    assert_eq!(pairs(&map_of("room", &ROOMS, Release::SIXTH), &interval), []);
    let sharded = Interval { shards: Some(ShardQuorum { read: 2, write: 3 }), ..interval };
    assert_eq!(pairs(&map_of("room", &ROOMS, Release::SEVENTH), &sharded), []);
}

#[test]
fn a_backfill_target_is_neither_a_relay_nor_a_neighbour() {
    let (map, mut interval) = (map_of("room", &ROOMS, Release::SEVENTH), interval_of(&[0, 1, 2, 3]));
    let target = PeerId::from(OsdId(4));
    interval.up[3] = Some(target.osd);
    interval.members.push(target);
    assert_eq!(pairs(&map, &interval), [(2, 3)]);
    assert_eq!(neighbours(&map, &interval, target).next(), None);
}

#[test]
fn early_writes_leave_in_order_and_none_passes_a_gap() {
    let at = |number| LogVersion::new(Epoch(1), number);
    let mut relay = Relay::default();
    // The write 5 has a clone, and so two log entries.
    for (previous, version) in [(6, 7), (3, 5), (2, 3), (1, 2)] {
        let write = Replicate {
            version: at(version),
            previous: at(previous),
            entries: Vec::new(),
            transaction: Transaction::new(),
            trim_to: LogVersion::ZERO,
            committed_to: LogVersion::ZERO,
            lowest_open: 0,
            objects: 0,
            bytes: 0,
            undo: Vec::new(),
        };
        relay.early.insert(write.version, write);
    }
    let mut next = |head| relay.take_next(at(head)).map(|write| write.version.number);
    assert_eq!(next(0), None);
    assert_eq!(next(2), Some(3), "the write 2 has also arrived directly");
    assert_eq!([next(3), next(5), next(6)], [Some(5), None, Some(7)]);
    assert!(relay.early.is_empty());
}
