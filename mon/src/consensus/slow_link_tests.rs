//! Replication over a link on which one entry takes many heartbeat intervals.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use openraft::{
    BasicNode, CommittedLeaderId, EntryPayload, LogId, Vote,
    network::{RPCOption, RaftNetwork, RaftNetworkFactory},
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use tokio::time::{Instant, timeout};
use types::{MonGroup, Result, Uuid};
use wire::{ControlReply, ControlRequest};

use super::{
    encoding::{decode, encode},
    network::{Addressee, Network},
    raft::{LogEntry, Payload, Types},
};
use crate::{Timing, calls::Calls};

/// A follower behind a link of 200 kB/s. Records when each append arrived, and with how many entries.
#[derive(Default)]
struct SlowFollower(Mutex<Vec<(Instant, usize)>>);

#[async_trait::async_trait]
impl Calls for SlowFollower {
    async fn call(&self, _: ControlRequest, _: Duration) -> Result<ControlReply> {
        unreachable!("the consensus addresses one member at a time")
    }

    async fn call_at(&self, _: SocketAddr, request: ControlRequest, deadline: Duration) -> Result<ControlReply> {
        let ControlRequest::Consensus { body, .. } = request else { panic!("not a consensus call") };
        let travel = Duration::from_millis(1 + body.len() as u64 / 200);
        assert!(travel < deadline, "the call would time out");
        platform::pause(travel).await;
        let (_, append): (Addressee, AppendEntriesRequest<Types>) = decode(&body, "append")?;
        self.0.lock().unwrap().push((Instant::now(), append.entries.len()));
        Ok(ControlReply::Consensus(encode(&AppendEntriesResponse::<u64>::Success)?.into()))
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_entry_crosses_a_slow_link_once_while_heartbeats_continue() {
    let follower = Arc::new(SlowFollower::default());
    let client: Arc<dyn Calls> = Arc::<SlowFollower>::clone(&follower);
    let mut network = Network { group: MonGroup(Uuid([8; 16])), client, contacts: Arc::default() };
    let mut replicator = network.new_client(2, &BasicNode::new("127.0.0.1:1")).await;
    let position = |index| LogId::new(CommittedLeaderId::new(1, 1), index);
    let entry =
        |index, bytes| LogEntry { log_id: position(index), payload: EntryPayload::Normal(Payload(vec![1; bytes])) };
    let (heartbeat, began) = (Duration::from_millis(Timing::default().heartbeat_ms), Instant::now());

    // As the library does it: each call is cancelled after one heartbeat, and a retry may include newer entries.
    let mut entries = vec![entry(5, 512 << 10)];
    let matching = loop {
        let (vote, prev_log_id) = (Vote::new_committed(1, 1), Some(position(4)));
        let rpc = AppendEntriesRequest { vote, prev_log_id, entries: entries.clone(), leader_commit: None };
        let response = timeout(heartbeat, replicator.append_entries(rpc, RPCOption::new(heartbeat))).await;
        match response.unwrap().unwrap() {
            AppendEntriesResponse::PartialSuccess(matching) if matching == prev_log_id => {}
            AppendEntriesResponse::PartialSuccess(matching) => break matching,
            other => panic!("{other:?} although entry 6 was never sent"),
        }
        entries.resize(2, entry(6, 10));
        assert!(began.elapsed() < Duration::from_secs(60), "the entry never arrives");
    };
    assert_eq!(matching, Some(position(5)));
    let arrivals = follower.0.lock().unwrap();
    assert_eq!(arrivals.iter().map(|(_, entries)| entries).sum::<usize>(), 1);
    assert!(began.elapsed() > 8 * heartbeat && arrivals.windows(2).all(|pair| pair[1].0 - pair[0].0 <= heartbeat));
}
