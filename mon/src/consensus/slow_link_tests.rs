//! Replication over a link on which one entry takes many heartbeat intervals.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mon_state::MembershipStep;
use openraft::{async_runtime::WatchReceiver, raft::AppendEntriesRequest};
use tokio::time::{Instant, timeout};
use types::{Error, MonGroup, MonId, Result, Uuid};
use wire::{ControlReply, ControlRequest};

use super::{
    Consensus, LogStore, RaftConsensus, RaftSettings, create_store,
    encoding::{decode, encode},
    messages::AppendReply,
    network::{Addressee, HOST, HostReport},
    raft::Types,
};
use crate::{Timing, calls::Calls, data_folder::Seat, host::ThisHost, space::free_bytes};

/// A follower behind a link of 200 kB/s. Records when each append arrived, and with how many entries.
#[derive(Default)]
struct SlowFollower {
    arrivals: Mutex<Vec<(Instant, usize)>>,
    is_down: AtomicBool,
}

#[async_trait::async_trait]
impl Calls for SlowFollower {
    async fn call(&self, _: ControlRequest, _: Duration) -> Result<ControlReply> {
        unreachable!("the consensus addresses one member at a time")
    }

    async fn call_at(&self, _: SocketAddr, request: ControlRequest, deadline: Duration) -> Result<ControlReply> {
        let ControlRequest::Consensus { method, body } = request else { panic!("not a consensus call") };
        if self.is_down.load(Ordering::Relaxed) {
            return Err(Error::retry("the follower is down"));
        }
        if method == HOST {
            return Ok(ControlReply::Consensus(encode(&HostReport { wall_ms: 0, free_bytes: 0 })?.into()));
        }
        let travel = Duration::from_millis(1 + body.len() as u64 / 200);
        assert!(travel < deadline, "the call would time out");
        platform::pause(travel).await;
        let (_, append): (Addressee, AppendEntriesRequest<Types>) = decode(&body, "append")?;
        self.arrivals.lock().unwrap().push((Instant::now(), append.entries.len()));
        Ok(ControlReply::Consensus(encode(&AppendReply::Success)?.into()))
    }
}

/// A leader that commits nothing without one [`SlowFollower`].
struct Pair {
    leader: Arc<RaftConsensus>,
    follower: Arc<SlowFollower>,
    folder: tempfile::TempDir,
}

impl Pair {
    async fn start(timing: Timing) -> Self {
        let (folder, follower) = (tempfile::tempdir().unwrap(), Arc::new(SlowFollower::default()));
        create_store(&folder.path().join("store")).unwrap();
        let settings = RaftSettings {
            seat: Seat { id: MonId(1), group: MonGroup(Uuid([8; 16])) },
            founds_at: Some(([127, 0, 0, 1], 1).into()),
            timing,
            entries_per_snapshot: 100,
            store: LogStore::open(&folder.path().join("store")).unwrap(),
            host: Arc::new(ThisHost { store: folder.path().to_owned(), free: Arc::new(free_bytes) }),
            client: Arc::<SlowFollower>::clone(&follower),
        };
        let leader = Arc::new(RaftConsensus::start(settings).await.unwrap().0);
        leader.raft.metrics().wait_until(|metrics| metrics.last_applied.is_some_and(|id| id.index == 1)).await.unwrap();
        leader.change_members(MembershipStep::Admit(MonId(2), ([127, 0, 0, 1], 2).into())).await.unwrap();
        leader.change_members(MembershipStep::Vote([MonId(1), MonId(2)].into())).await.unwrap();
        platform::pause(Duration::from_secs(1)).await;
        follower.arrivals.lock().unwrap().clear();
        Self { leader, follower, folder }
    }

    /// The bytes are not a valid entry, so the leader stops when it applies them.
    fn propose(&self, bytes: usize) {
        let leader = Arc::clone(&self.leader);
        tokio::spawn(async move { leader.propose(Bytes::from(vec![0xff; bytes])).await });
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_entry_crosses_a_slow_link_once_while_heartbeats_continue() {
    let pair = Pair::start(Timing { heartbeat_ms: 160, ..Timing::default() }).await;
    let (gap_max, began) = (Duration::from_millis(250), Instant::now());
    let mut metrics = pair.leader.raft.metrics();
    let large = metrics.borrow_watched().last_log_index.unwrap() + 1;
    pair.propose(512 << 10);
    platform::pause(gap_max).await;
    pair.propose(10);
    let committed = metrics.wait_until(|metrics| metrics.local_committed.is_some_and(|id| id.index >= large));
    let committed = timeout(Duration::from_secs(60), committed).await.expect("the entry never arrives").unwrap();
    assert_eq!(committed.local_committed.unwrap().index, large, "the small entry has not arrived");
    let arrivals = pair.follower.arrivals.lock().unwrap();
    assert_eq!(arrivals.iter().map(|(_, entries)| entries).sum::<usize>(), 1);
    assert!(began.elapsed() > 8 * gap_max && arrivals[0].0 - began <= gap_max);
    assert!(arrivals.windows(2).all(|pair| pair[1].0 - pair[0].0 <= gap_max));
}

#[tokio::test(start_paused = true)]
async fn a_large_append_does_not_keep_the_store_of_a_stopped_monitor_open() {
    let pair = Pair::start(Timing::default()).await;
    pair.propose(512 << 10);
    platform::pause(Duration::from_millis(100)).await;
    pair.leader.stop().await;
    drop(pair.leader);
    platform::pause(Duration::from_millis(100)).await;
    LogStore::open(&pair.folder.path().join("store")).unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_sends_one_append_every_375_ms() {
    let pair = Pair::start(Timing::default()).await;
    platform::pause(Duration::from_secs(60)).await;
    let appends = pair.follower.arrivals.lock().unwrap().len();
    assert!((159..=160).contains(&appends), "{appends} appends in a minute");
}

#[tokio::test(start_paused = true)]
async fn a_proposal_renews_an_expired_lease() {
    let pair = Pair::start(Timing::default()).await;
    let mut metrics = pair.leader.raft.metrics();
    let before = metrics.borrow_watched().local_committed;
    pair.follower.is_down.store(true, Ordering::Relaxed);
    platform::pause(Duration::from_millis(Timing::default().election_max_ms + 100)).await;
    pair.follower.is_down.store(false, Ordering::Relaxed);
    pair.propose(10);
    let committed = metrics.wait_until(|metrics| metrics.local_committed > before);
    timeout(Duration::from_millis(100), committed).await.expect("the proposal was refused").unwrap();
}
