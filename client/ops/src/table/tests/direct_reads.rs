//! Direct reads on a 2+1 pool whose shard i is on osd.i.

use map::ErasureLayout;
use types::Extent;

use super::*;

const UNIT: usize = 4096;
const SIZE: usize = 5 * UNIT + 7;
const WHOLE: Extent = Extent { offset: 0, length: 1 << 20 };

fn erasure_map(epoch: u32) -> ClusterMap {
    let mut map = map_of(epoch, |_| vec![0, 1, 2]);
    let layout = ErasureLayout { data_shards: 2, parity_shards: 1, stripe_unit: 4096 };
    let pool = Pool::clone(&map.pools[&POOL]).with_erasure(layout, "default");
    map.pools.insert(POOL, Arc::new(pool));
    map
}

fn bench_with(map: ClusterMap) -> Bench {
    let mut bench = Bench::with_map(map);
    bench.table.set_direct_reads(Some(100));
    bench
}

fn content() -> Vec<u8> {
    (0..SIZE).map(|at| (at % 251).to_le_bytes()[0]).collect()
}

fn read_of(handle: u64, extent: Extent) -> Submission {
    Submission { ops: vec![SubOp::Read(extent)], ..write_of(handle, "a") }
}

fn referral() -> OpSuccess {
    let results = vec![SubOpResult::Stat { size: SIZE as u64, modified_ms: 0 }];
    OpSuccess { version: LogVersion::new(Epoch(2), 9), user_version: 9, results }
}

/// The correct reply to a request to a shard.
fn part_for(op: &ClientOp) -> OpSuccess {
    let ([SubOp::Read(extent)], Some(position)) = (&op.ops[..], op.flags.shard()) else { panic!("{op:?}") };
    let shard: Vec<u8> = content().chunks(UNIT).skip(position).step_by(2).flatten().copied().collect();
    let range = usize::try_from(extent.offset).unwrap()..usize::try_from(extent.end()).unwrap();
    let mut part = referral();
    part.results.push(SubOpResult::Data(Bytes::copy_from_slice(&shard[range])));
    part
}

fn sent(actions: Vec<Action>) -> Vec<(u32, ClientOp)> {
    let send = |action| if let Action::Send { to, op } = action { (to.0, *op) } else { panic!("{action:?}") };
    actions.into_iter().map(send).collect()
}

/// (OSD, sequence, flags) of each action, all of which must be sends.
fn flags(actions: Vec<Action>) -> Vec<(u32, u64, OpFlags)> {
    sent(actions).into_iter().map(|(to, op)| (to, op.request.sequence, op.flags)).collect()
}

/// A table whose first read has been referred, with the requests to the shards.
fn referred(extent: Extent) -> (Bench, Vec<(u32, ClientOp)>) {
    let mut bench = bench_with(erasure_map(2));
    assert_eq!(flags(bench.submit(read_of(1, extent))), [(0, 1, OpFlags::MAY_REFER)]);
    let requests = sent(bench.answer(0, 1, 2, Ok(referral())));
    (bench, requests)
}

#[test]
fn any_range_is_assembled_from_the_shards_that_hold_it() {
    let places = [0, 1, 200, UNIT - 1, UNIT, 2 * UNIT, 3 * UNIT + 5, 5 * UNIT, SIZE, SIZE + 9 * UNIT];
    let ranges = places.into_iter().flat_map(|begin| places.map(|end| begin..end));
    for range in ranges.filter(|range| range.len() >= 100 && range.start < SIZE) {
        let (mut bench, requests) = referred(Extent { offset: range.start as u64, length: range.len() as u64 });
        for (osd, op) in requests.iter().rev() {
            assert!(bench.table.next_direct_read().is_none());
            assert_eq!(bench.answer(*osd, op.request.sequence, 2, Ok(part_for(op))), []);
        }
        let (handle, read) = bench.table.next_direct_read().unwrap();
        let results = vec![SubOpResult::Data(content()[range.start..range.end.min(SIZE)].to_vec().into())];
        assert!((handle, read.finish(|chunks| chunks.concat().into())) == (1, OpSuccess { results, ..referral() }));
        assert!(bench.table.is_empty());
    }
}

#[test]
fn a_wrong_part_makes_the_read_fall_back_and_late_parts_are_ignored() {
    let wrongs: [fn(OpSuccess) -> Result<OpSuccess, Error>; 6] = [
        |part| Ok(OpSuccess { version: LogVersion::new(Epoch(2), 8), ..part }),
        |part| Ok(OpSuccess { version: LogVersion::new(Epoch(3), 9), ..part }),
        |part| Ok(OpSuccess { results: vec![part.results[0].clone(), SubOpResult::Data(Bytes::new())], ..part }),
        |part| Ok(OpSuccess { results: part.results[1..].to_vec(), ..part }),
        |_| Err(Error::not_found("absent")),
        |_| Err(Error::damaged("rotten")),
    ];
    for wrong in wrongs {
        let (mut bench, requests) = referred(WHOLE);
        assert_eq!(flags(bench.answer(1, 3, 2, wrong(part_for(&requests[1].1)))), [(0, 1, OpFlags::FALLBACK)]);
        assert_eq!(bench.answer(0, 2, 2, Ok(part_for(&requests[0].1))), []);
        assert_eq!(completions(&bench.answer(0, 1, 2, Ok(success()))), [(1, None)]);
        let counts = bench.table.direct_read_counts();
        assert_eq!((counts.completed, counts.fallbacks), (0, 1));
    }
}

#[test]
fn a_slow_or_disconnected_shard_is_avoided_for_a_while() {
    let troubles: [fn(&mut Bench) -> Vec<Action>; 2] =
        [|bench| bench.pass(Duration::from_secs(1)), |bench| bench.hear(Event::SessionReset(OsdId(1)))];
    for trouble in troubles {
        let (mut bench, requests) = referred(WHOLE);
        bench.answer(0, 2, 2, Ok(part_for(&requests[0].1)));
        assert_eq!(flags(trouble(&mut bench)), [(0, 1, OpFlags::FALLBACK)]);
        assert_eq!(flags(bench.submit(read_of(2, WHOLE))), [(0, 4, OpFlags::default())]);
        bench.answer(0, 1, 2, Ok(success()));
        bench.answer(0, 4, 2, Ok(success()));
        bench.pass(Duration::from_secs(10));
        assert_eq!(flags(bench.submit(read_of(3, WHOLE))), [(0, 5, OpFlags::MAY_REFER)]);
    }
}

#[test]
fn a_write_leaves_only_after_an_earlier_direct_read_has_completed_or_fallen_back() {
    let (mut bench, requests) = referred(WHOLE);
    assert_eq!(bench.submit(write_of(2, "a")), []);
    assert_eq!(bench.answer(0, 2, 2, Ok(part_for(&requests[0].1))), []);
    assert_eq!(flags(bench.answer(1, 3, 2, Ok(part_for(&requests[1].1)))), [(0, 4, OpFlags::default())]);
    assert_eq!(flags(bench.submit(read_of(3, WHOLE))), [(0, 5, OpFlags::default())], "a read behind a write");

    let (mut bench, _) = referred(WHOLE);
    assert_eq!(bench.submit(write_of(2, "a")), []);
    let repeated = flags(bench.answer(1, 3, 2, Err(Error::retry("changed"))));
    assert_eq!(repeated, [(0, 1, OpFlags::FALLBACK), (0, 4, OpFlags::default())]);

    let mut bench = bench_with(erasure_map(2));
    bench.submit(read_of(1, WHOLE));
    assert_eq!(bench.submit(write_of(2, "a")), [], "the referral may still come");
    assert_eq!(flags(bench.hear(Event::Cancel { handle: 1 })), [(0, 2, OpFlags::default())]);
}

#[test]
fn a_referral_that_arrives_after_a_repeat_is_not_followed() {
    let mut bench = bench_with(erasure_map(2));
    bench.submit(read_of(1, WHOLE));
    assert_eq!(flags(bench.hear(Event::NewMap(publish(erasure_map(4))))), [(0, 1, OpFlags::default())]);
    assert_eq!(flags(bench.answer(0, 1, 2, Ok(referral()))), [(0, 1, OpFlags::FALLBACK)]);
}

#[test]
fn only_large_plain_reads_of_erasure_coded_pools_behind_the_gate_are_offered() {
    let (large, old) = (read_of(1, WHOLE), ClusterMap { require_osd_release: 3, ..erasure_map(2) });
    let with = |op| Submission { ops: vec![op, SubOp::Read(WHOLE)], ..large.clone() };
    for (mut bench, submission, is_offered) in [
        (bench_with(erasure_map(2)), read_of(1, Extent { offset: 0, length: 100 }), true),
        (bench_with(erasure_map(2)), read_of(1, Extent { offset: 0, length: 99 }), false),
        (bench_with(erasure_map(2)), with(SubOp::AssertVersion(9)), true),
        (bench_with(erasure_map(2)), with(SubOp::Read(WHOLE)), false),
        (bench_with(erasure_map(2)), with(SubOp::Remove), false),
        (bench_with(erasure_map(2)), Submission { may_fail: StepSet(1), ..large.clone() }, false),
        (bench_with(map_of(2, |_| vec![0, 1, 2])), large.clone(), false),
        (bench_with(old), large.clone(), false),
        (Bench::with_map(erasure_map(2)), large.clone(), false),
    ] {
        let sent = flags(bench.submit(submission.clone()));
        assert_eq!(sent[0].2 == OpFlags::MAY_REFER, is_offered, "{submission:?}");
    }
}

/// Three replicas at gate 7. osd.0 is the primary, and is alone in its room.
fn two_rooms() -> ClusterMap {
    let mut map = map_of(2, |_| vec![0, 1, 2]);
    map.require_osd_release = types::Release::SEVENTH.0;
    for (osd, room, address) in [(0, "east", "10.0.1.1"), (1, "west", "10.0.2.1"), (2, "west", "10.0.2.2")] {
        place_osd(&mut map, osd, room, address);
    }
    place_osd(&mut map, 3, "west", "10.0.3.1");
    map
}

fn place_osd(map: &mut ClusterMap, osd: u32, room: &str, address: &str) {
    let state = OsdState { address: Some(format!("{address}:7000").parse().unwrap()), ..osd_state(osd, 1) };
    let location = [("root", "default"), ("room", room), ("host", &state.host)];
    Arc::make_mut(&mut map.crush).add_osd(osd.cast_signed(), 0, &location).unwrap();
    map.osds.insert(OsdId(osd), state);
}

/// The OSD that a client with this address asks for the data.
fn source_of(map: ClusterMap, address: &str) -> u32 {
    let mut bench = bench_with(map);
    bench.table.set_own_address(address.parse().unwrap());
    if flags(bench.submit(read_of(1, WHOLE))) == [(0, 1, OpFlags::default())] {
        return 0;
    }
    let [(osd, op)] = &sent(bench.answer(0, 1, 2, Ok(referral())))[..] else { panic!("one replica is read") };
    assert_eq!(op.ops, [SubOp::Read(Extent { offset: 0, length: SIZE as u64 })]);
    let mut reply = referral();
    reply.results.push(SubOpResult::Data(content().into()));
    assert_eq!(bench.answer(*osd, op.request.sequence, 2, Ok(reply)), []);
    let (_, read) = bench.table.next_direct_read().unwrap();
    assert_eq!(read.finish(|_| panic!("one part needs no copy")).results, [SubOpResult::Data(content().into())]);
    *osd
}

#[test]
fn a_large_read_uses_the_nearest_replica() {
    assert_eq!(source_of(two_rooms(), "10.0.2.2"), 2, "the client's own host");
    assert_eq!(source_of(two_rooms(), "10.0.3.1"), 1, "the room of the client's host");
    assert_eq!(source_of(two_rooms(), "10.0.2.9"), 1, "the subnet of a client without an OSD");
    assert_eq!(source_of(two_rooms(), "10.0.1.1"), 0, "the primary is the nearest");
    assert_eq!(source_of(two_rooms(), "192.0.2.1"), 0, "all are equally far");
}

#[test]
fn a_replica_that_is_not_wanted_as_a_primary_is_not_read() {
    let mut map = two_rooms();
    let slow = OsdState { primary_affinity: Weight::ZERO, ..map.osds[&OsdId(2)].clone() };
    map.osds.insert(OsdId(2), slow);
    assert_eq!(source_of(map, "10.0.2.2"), 1);
}

#[test]
fn replicas_are_not_read_below_gate_7() {
    let mut map = two_rooms();
    map.require_osd_release = types::Release::SIXTH.0;
    assert_eq!(source_of(map, "10.0.2.2"), 0);
}

#[test]
fn a_replica_with_another_version_sends_the_read_back_to_the_primary() {
    let mut bench = bench_with(two_rooms());
    bench.table.set_own_address("10.0.2.2".parse().unwrap());
    bench.submit(read_of(1, WHOLE));
    let [(osd, op)] = &sent(bench.answer(0, 1, 2, Ok(referral())))[..] else { panic!("one replica is read") };
    let mut stale = OpSuccess { version: LogVersion::new(Epoch(2), 8), ..referral() };
    stale.results.push(SubOpResult::Data(content().into()));
    assert_eq!(flags(bench.answer(*osd, op.request.sequence, 2, Ok(stale))), [(0, 1, OpFlags::FALLBACK)]);
}

#[test]
fn a_medium_read_is_referred_only_if_that_keeps_its_data_in_the_room() {
    let is_offered = |mut map: ClusterMap, primary_room: &str, length: u64| {
        let location = [("root", "default"), ("room", primary_room), ("host", "moved")];
        Arc::make_mut(&mut map.crush).create_or_move(0, 0, &location).unwrap();
        let mut bench = Bench::with_map(map);
        bench.table.set_direct_reads(Some(wire::DIRECT_READ_BYTES_MIN));
        bench.table.set_own_address("10.0.2.2".parse().unwrap());
        flags(bench.submit(read_of(1, Extent { offset: 0, length }))) == [(0, 1, OpFlags::MAY_REFER)]
    };
    assert!(is_offered(two_rooms(), "east", map::ROOM_DETOUR_BYTES_MIN));
    assert!(!is_offered(two_rooms(), "east", map::ROOM_DETOUR_BYTES_MIN - 1));
    assert!(!is_offered(two_rooms(), "west", wire::DIRECT_READ_BYTES_MIN - 1));
    assert!(is_offered(two_rooms(), "west", wire::DIRECT_READ_BYTES_MIN));
}
