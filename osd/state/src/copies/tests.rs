//! Copies whose questions a test answers by hand.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use map::{Change, ClusterMap, Increment, Pool, PoolFlags, PoolKind, Weight};
use types::{BootNonce, ClusterId, Epoch, LogVersion, ObjectName, OmapPage, OsdUuid, PoolId, SnapshotId, Uuid};

use super::*;

const POOL: PoolId = PoolId(1);
const PG: PgId = PgId { pool: POOL, seed: 0 };

/// One OSD, in its first life, leads all groups of a pool.
pub(crate) fn map() -> Arc<PublishedMap> {
    let mut map = ClusterMap::first(ClusterId(Uuid([7; 16])), BTreeMap::new(), 0).unwrap();
    let mut crush = crush::CrushMap::clone(&map.crush);
    crush.add_osd(0, 0x10000, &[("host", "a"), ("root", "default")]).unwrap();
    let osd = OsdId(0);
    let address = SocketAddr::from(([127, 0, 0, 1], 6800));
    let (uuid, nonce) = (OsdUuid(Uuid([1; 16])), BootNonce(1));
    let pool = Pool {
        id: POOL,
        name: "pool".to_owned(),
        kind: PoolKind::Replicated,
        size: 1,
        min_size: 1,
        crush_rule: 0,
        object_hash: 2,
        pg_num: 8,
        pgp_num: 8,
        flags: PoolFlags::HASHPSPOOL,
        quota_bytes: 0,
        quota_objects: 0,
        applications: BTreeMap::new(),
        snapshot_sequence: 0,
        snapshots: BTreeMap::new(),
        removed_snapshots: types::SnapshotRanges::default(),
        resizing: map::Resizing::default(),
        options: BTreeMap::new(),
        created: Epoch::ZERO,
        changed: Epoch::ZERO,
    };
    let steps = [
        vec![Change::OsdCreate { osd, uuid }, Change::Crush(Arc::new(crush))],
        vec![
            Change::OsdUp { osd, uuid, address, nonce, host: "a".to_owned() },
            Change::OsdWeight { osd, weight: Weight::ONE, weight_before_out: None },
        ],
        vec![Change::PoolSet(Arc::new(pool))],
    ];
    for changes in steps {
        let increment = Increment::new(&map, 1, changes).unwrap();
        map = map.apply(&increment).unwrap();
    }
    PublishedMap::new(map).unwrap()
}

struct Bench {
    map: Arc<PublishedMap>,
    copies: Copies,
    now: Time,
}

impl Bench {
    fn new() -> Self {
        let client = ClientId::of_osd(OsdId(3), BootNonce(9));
        Self { map: map(), copies: Copies::new(client), now: Time::from_milliseconds(1_000) }
    }

    fn begin(&mut self, ticket: u64, version: Option<u64>) {
        let source = CopySource { name: ObjectName::new("source"), snapshot: SnapshotId::HEAD, version };
        self.copies.begin(self.now, PG.into(), Ticket(ticket), source);
    }

    /// What is asked now.
    fn asked(&mut self) -> Vec<ClientOp> {
        let (questions, finished) = self.copies.round(self.now, &self.map);
        assert!(finished.is_empty(), "nothing fails by the map alone");
        questions.into_iter().map(|(_, question)| question).collect()
    }

    fn one_asked(&mut self) -> ClientOp {
        let mut asked = self.asked();
        assert_eq!(asked.len(), 1, "one question at a time");
        asked.remove(0)
    }

    fn answer(&mut self, op: &ClientOp, outcome: Result<(u64, Vec<SubOpResult>), OpFailure>) -> Option<Finished> {
        let success = |(user_version, results)| OpSuccess { version: LogVersion::ZERO, user_version, results };
        let reply = ClientReply { request: op.request, epoch: Epoch(1), outcome: outcome.map(success) };
        self.copies.hear(self.now, reply)
    }

    fn look(&mut self, version: u64, size: u64) -> Option<Finished> {
        let question = self.one_asked();
        assert_eq!(question.ops, [SubOp::Stat]);
        self.answer(&question, Ok((version, vec![SubOpResult::Stat { size, modified_ms: 0 }])))
    }
}

fn page(key: &'static str, more: bool) -> SubOpResult {
    let entries = vec![(key.as_bytes().to_vec(), Bytes::from_static(b"value"))];
    SubOpResult::Omap(OmapPage { entries, more })
}

fn first_part(more: bool) -> Vec<SubOpResult> {
    let extents = vec![Extent { offset: 0, length: 2 }, Extent { offset: 4, length: 1 }];
    let sparse = SubOpResult::Sparse { extents, data: Bytes::from_static(b"abc") };
    let header = SubOpResult::Data(Bytes::from_static(b"header"));
    vec![SubOpResult::Done, sparse, SubOpResult::Xattrs(BTreeMap::new()), header, page("a", more)]
}

fn error_of(finished: Option<Finished>) -> ErrorKind {
    finished.expect("is over").copied.expect_err("fails").kind
}

#[test]
fn all_parts_are_of_one_version() {
    let mut bench = Bench::new();
    bench.begin(5, None);
    assert!(bench.look(3, 5).is_none());
    let first = bench.one_asked();
    assert_eq!(first.ops[0], SubOp::AssertVersion(3));
    assert!(bench.answer(&first, Ok((3, first_part(true)))).is_none());
    let second = bench.one_asked();
    let after = SubOp::OmapGet { after: b"a".to_vec(), prefix: Vec::new(), keys_max: 1000 };
    assert_eq!(second.ops, [SubOp::AssertVersion(3), after]);
    // Written in between: everything anew.
    let changed = OpFailure { error: Error::exists("has version 4"), step: Some(0) };
    assert!(bench.answer(&second, Err(changed)).is_none());
    assert!(bench.look(4, 5).is_none());
    let first = bench.one_asked();
    assert!(bench.answer(&first, Ok((4, first_part(true)))).is_none());
    let second = bench.one_asked();
    let finished = bench.answer(&second, Ok((4, vec![SubOpResult::Done, page("b", false)]))).expect("is over");
    assert_eq!((finished.pg, finished.ticket), (PG.into(), Ticket(5)));
    let copied = finished.copied.expect("is whole");
    assert_eq!(copied.data, [(0, Bytes::from_static(b"ab")), (4, Bytes::from_static(b"c"))]);
    assert_eq!((copied.size, copied.omap.len()), (5, 2));
    assert!(bench.copies.open.is_empty());
}

#[test]
fn a_version_that_is_asked_for_is_not_waited_for() {
    let mut bench = Bench::new();
    bench.begin(1, Some(3));
    assert_eq!(error_of(bench.look(4, 5)), ErrorKind::Exists);
    bench.begin(2, Some(4));
    assert!(bench.look(4, 5).is_none());
    let first = bench.one_asked();
    let changed = OpFailure { error: Error::exists("has version 5"), step: Some(0) };
    assert_eq!(error_of(bench.answer(&first, Err(changed))), ErrorKind::Exists);
}

#[test]
fn both_sides_of_the_largest_source() {
    let mut bench = Bench::new();
    let largest = limits::OPERATION_PAYLOAD_BYTES_MAX as u64;
    bench.begin(1, None);
    assert!(bench.look(1, largest).is_none());
    bench.copies.forget_pg(PG.into());
    bench.begin(2, None);
    assert_eq!(error_of(bench.look(1, largest + 1)), ErrorKind::Invalid);
}

/// The source's primary keeps a question that it cannot answer yet; a new number each time would fill its memory.
#[test]
fn a_silent_source_is_asked_the_same_again_and_holds_no_place() {
    let mut bench = Bench::new();
    bench.begin(1, None);
    let first = bench.one_asked();
    assert!(bench.asked().is_empty(), "the answer is awaited");
    bench.now = bench.now + SILENCE;
    assert_eq!(bench.copies.deadline(), bench.now);
    assert_eq!(bench.one_asked(), first);
    bench.now = bench.now + SILENCE;
    assert!(bench.look(1, 5).is_none());
    let reading = bench.one_asked();
    assert!(bench.copies.open.values().all(|copy| copy.has_place));
    bench.now = bench.now + SILENCE;
    let again = bench.one_asked();
    assert_eq!(again.ops, [SubOp::Stat], "it begins anew");
    assert!(bench.copies.open.values().all(|copy| !copy.has_place));
    assert!(bench.answer(&reading, Ok((1, first_part(false)))).is_none(), "what comes late is of no use");
    let refused = OpFailure { error: Error::retry("not now"), step: None };
    assert!(bench.answer(&again, Err(refused)).is_none());
    assert!(bench.asked().is_empty(), "there is a pause");
    bench.now = bench.now + PAUSE;
    bench.one_asked();
}

#[test]
fn only_so_many_read_bytes_at_once() {
    let mut bench = Bench::new();
    let copies = PLACES_MAX + 1;
    (0..copies).for_each(|copy| bench.begin(copy as u64, None));
    let looks = bench.asked();
    assert_eq!(looks.len(), copies);
    for look in &looks {
        assert!(bench.answer(look, Ok((1, vec![SubOpResult::Stat { size: 5, modified_ms: 0 }]))).is_none());
    }
    let reading = bench.asked();
    assert_eq!(reading.len(), PLACES_MAX);
    assert!(bench.copies.deadline() > bench.now, "who waits for a place wakes nobody");
    assert!(bench.answer(&reading[0], Ok((1, first_part(false)))).is_some());
    assert_eq!(bench.copies.deadline(), bench.now);
    bench.one_asked();
}
