//! The bytes of Raft values as the first release stores and sends them.
//!
//! Many are the library's own types in a format without field names, so a library upgrade can change them unnoticed.
//! Never update the golden file: monitors of different releases exchange these bytes and read them from disk.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{
    BasicNode, EntryPayload, Membership,
    raft::{AppendEntriesRequest, VoteResponse},
    testing::log_id,
};
use serde::{Serialize, de::DeserializeOwned};
use types::{MonGroup, Uuid};

use super::{
    encoding::{decode, encode},
    first_election::{Claim, Prospect},
    messages::{AppendReply, SnapshotChunk, SnapshotOffset, SnapshotReply, VoteCall},
    network::{Addressee, HostReport},
    raft::{LogEntry, Payload, StoredMembership, Types, Vote},
    state_machine::Meta,
};

fn line<T: Serialize + DeserializeOwned>(name: &str, value: &T) -> String {
    let bytes = encode(value).unwrap();
    assert_eq!(encode(&decode::<T>(&bytes, name).unwrap()).unwrap(), bytes, "{name}");
    format!("{name} {}\n", hex::encode(bytes))
}

#[test]
fn raft_values_keep_the_bytes_of_the_first_release() {
    let (vote, position) = (Vote::new_committed(7, 2), log_id::<Types>(6, 3, 300));
    let nodes: BTreeMap<u64, BasicNode> = (1..=4).map(|id| (id, BasicNode::new(format!("[::1]:330{id}")))).collect();
    let membership = Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])], nodes).unwrap();
    let entry = |payload| LogEntry { log_id: position, payload };
    let normal = entry(EntryPayload::Normal(Payload(vec![1, 1, 200])));
    let meta = Meta {
        last_log_id: Some(position),
        last_membership: StoredMembership::new(Some(position), membership.clone()),
        snapshot_id: "id".to_owned(),
    };
    let to = Addressee { group: MonGroup(Uuid([8; 16])), member: 4 };
    let entries = vec![normal.clone()];
    let append = AppendEntriesRequest::<Types> { vote, prev_log_id: Some(position), entries, leader_commit: None };
    let chunk = SnapshotChunk { vote, meta: meta.clone(), offset: 9, data: vec![5], is_last: true };
    let segment = |offset| SnapshotOffset { id: "id".to_owned(), offset };
    let claim = Claim { last: Some(position), member: 2 };
    let written = [
        line("vote", &vote),
        line("vote_uncommitted", &Vote::new(7, 2)),
        line("committed", &Some(position)),
        line("purged", &position),
        line("entry_blank", &entry(EntryPayload::Blank)),
        line("entry_normal", &normal),
        line("entry_membership", &entry(EntryPayload::Membership(membership))),
        line("snapshot_meta", &meta),
        line("append_call", &(to, append)),
        line("append_success", &AppendReply::Success),
        line("append_conflict", &AppendReply::Conflict),
        line("append_higher_vote", &AppendReply::HigherVote(vote)),
        line("vote_call", &(to, VoteCall { vote, last_log_id: Some(position) })),
        line("vote_reply", &VoteResponse::<Types> { vote, vote_granted: true, last_log_id: Some(position) }),
        line("snapshot_call", &(to, chunk)),
        line("snapshot_taken", &SnapshotReply::Taken(vote)),
        line("snapshot_mismatch", &SnapshotReply::Mismatch { expected: segment(0), received: segment(9) }),
        line("prospect_call", &(to, claim)),
        line("prospect_replies", &[Prospect::Led, Prospect::Unsettled, Prospect::Waiting(claim)]),
        line("host_reply", &HostReport { wall_ms: 1000, free_bytes: 1 << 30 }),
    ]
    .concat();
    assert!(written == include_str!("../../tests/golden/raft-release-1.txt"), "the encoding changed:\n{written}");
}
