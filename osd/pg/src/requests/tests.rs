//! The bound of the table, and the gaps that dropped answers leave.

use types::{Epoch, PgId, PoolId, SnapshotId};
use wire::{OpFlags, OpTarget, encode_request_outcome};

use super::*;

fn outcome(client: u64, sequence: u64, number: u64) -> RequestOutcome {
    RequestOutcome {
        request: RequestId { client: ClientId(client), sequence },
        version: LogVersion::new(Epoch(1), number),
        user_version: number,
        failure: None,
        outputs: Vec::new(),
        failed_steps: Vec::new(),
    }
}

#[test]
fn the_oldest_answers_go_when_there_are_too_many() {
    let (mut table, mut changes) = (RememberedRequests::default(), Changes::default());
    for number in 1..=5 {
        table.insert(outcome(1, number, number), at_most(3), &mut changes);
        table.assert_invariants(3);
    }
    assert!(table.get(outcome(1, 2, 2).request).is_none());
    assert_eq!(table.get(outcome(1, 3, 3).request), Some(&outcome(1, 3, 3)));
}

#[test]
fn a_client_that_has_its_answers_frees_only_its_own() {
    let (mut table, mut changes) = (RememberedRequests::default(), Changes::default());
    for number in 1..=4 {
        table.insert(outcome(number % 2, number, number), at_most(10), &mut changes);
    }
    table.forget_below(ClientId(1), 3, &mut changes);
    let left: Vec<u64> = table.to_vec().iter().map(|outcome| outcome.version.number).collect();
    assert_eq!(left, [2, 4, 3]);
}

fn at_most(max: usize) -> Bound {
    Bound { max, records_gaps: true }
}

/// An attempt in epoch 5. `first` is the epoch of the first attempt, if this is a retry of a current client.
fn attempt(client: u64, sequence: u64, first: Option<u32>) -> ClientOp {
    ClientOp {
        request: RequestId { client: ClientId(client), sequence },
        lowest_open: 1,
        epoch: Epoch(5),
        pg: PgId { pool: PoolId(1), seed: 0 },
        target: OpTarget::Pg,
        snapshot: SnapshotId::HEAD,
        snapshot_context: wire::SnapshotContext::default(),
        flags: first.map_or_else(OpFlags::default, |first| OpFlags::for_retry(Epoch(first), Epoch(5))),
        modified_ms: 0,
        ops: Vec::new(),
        may_fail: wire::StepSet::default(),
    }
}

fn filled(requests: impl IntoIterator<Item = (u64, u64)>, bound: Bound) -> RememberedRequests {
    let mut table = RememberedRequests::default();
    for (number, (client, sequence)) in (1..).zip(requests) {
        table.insert(outcome(client, sequence, number), bound, &mut Changes::default());
        table.assert_invariants(bound.max);
    }
    table
}

#[test]
fn a_client_with_a_waiting_request_does_not_displace_the_answers_of_others() {
    let table =
        filled((1..=5).map(|sequence| (1, sequence)).chain((2..500).map(|sequence| (2, sequence))), at_most(30));
    assert!((1..=5).all(|sequence| table.get(outcome(1, sequence, 0).request).is_some()));
    assert!(!table.may_have_forgotten(&attempt(2, 1, Some(1))), "the waiting request lies below the gap");
}

#[test]
fn a_gap_covers_the_dropped_answers_until_their_client_confirms_them() {
    let mut table = filled((10..20).map(|sequence| (1, sequence)), at_most(3));
    let covered = |table: &RememberedRequests| {
        (0..30).filter(|sequence| table.may_have_forgotten(&attempt(1, *sequence, None))).collect::<Vec<_>>()
    };
    assert_eq!(covered(&table), [10, 11, 12, 13, 14, 15, 16]);
    assert_eq!(covered(&RememberedRequests::new(table.to_vec())), covered(&table), "after a restart");
    assert!(!table.may_have_forgotten(&attempt(2, 12, Some(1))));
    table.forget_below(ClientId(1), 15, &mut Changes::default());
    assert_eq!(covered(&table), [15, 16]);
    table.forget_below(ClientId(1), 20, &mut Changes::default());
    assert_eq!(table.to_vec(), []);
}

#[test]
fn a_dropped_gap_covers_the_retries_of_its_epoch_and_no_first_attempt() {
    let table = filled((1..=20).map(|client| (client, 1)), at_most(3));
    assert_eq!(table.to_vec().len(), 3 + 3 + 1);
    assert!((1..=17).all(|client| table.may_have_forgotten(&attempt(client, 1, Some(1)))));
    assert!(!table.may_have_forgotten(&attempt(1, 2, None)));
    assert!(!table.may_have_forgotten(&attempt(1, 2, Some(2))), "it was first sent after the dropped answers");
}

#[test]
fn a_peer_takes_the_gaps_with_the_answers() {
    let mut peer = RememberedRequests::default();
    for outcome in filled((1..=9).map(|sequence| (1, sequence)), at_most(3)).to_vec() {
        peer.insert(outcome, at_most(3), &mut Changes::default());
    }
    assert!((1..=6).all(|sequence| peer.may_have_forgotten(&attempt(1, sequence, None))));
}

#[test]
fn no_gap_is_stored_below_the_gate() {
    let table = filled((1..=9).map(|sequence| (1, sequence)), Bound { max: 3, records_gaps: false });
    assert_eq!(table.to_vec().len(), 3);
}

#[test]
fn a_gap_has_fixed_bytes() {
    let gap = filled((2..=6).map(|sequence| (7, sequence)), at_most(3)).to_vec().pop().unwrap();
    let bytes: String = encode_request_outcome(&gap).iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(bytes, "01010a0d080710ffffffffffffffffff011204080110021803a2060a12080000000000000002");
}
