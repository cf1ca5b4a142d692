//! The library's own suite against our store and state machine, and what a restart finds.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, stream};
use openraft::{
    EntryPayload, Membership, RaftLogReader, RaftMetrics, RaftSnapshotBuilder, StorageError, Vote,
    async_runtime::WatchReceiver,
    raft::AppendEntriesRequest,
    storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine},
    testing::{
        blank_ent,
        log::{StoreBuilder, Suite},
    },
};
use types::{Error, MonGroup, MonId, Result, Uuid};
use wire::{ControlReply, ControlRequest};

use super::{
    Consensus, RaftConsensus, RaftSettings,
    encoding::{decode, encode},
    log_store::{LogStore, create_store},
    network::{APPEND, Addressee, DISMISSED},
    raft::{Types, forget_departure, leads_alone},
    state_machine::{StateMachine, plant},
};
use crate::{Timing, calls::Calls, data_folder::Seat, host::ThisHost, space::free_bytes};

/// Opens the store in this directory, creating it at the first call.
fn open(folder: &tempfile::TempDir) -> LogStore {
    let path = folder.path().join("store");
    if !path.exists() {
        create_store(&path).unwrap();
    }
    LogStore::open(&path).unwrap()
}

struct Folders;

impl StoreBuilder<Types, LogStore, StateMachine, tempfile::TempDir> for Folders {
    async fn build(&self) -> std::result::Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<Types>> {
        let folder = tempfile::tempdir().unwrap();
        let store = open(&folder);
        let machine = StateMachine::load(store.clone()).unwrap();
        // The suite purges without ever having made a snapshot.
        store.cover(Ok(Some(u64::MAX)));
        Ok((folder, store, machine))
    }
}

#[tokio::test]
async fn the_librarys_suite_passes() {
    Suite::<Types, LogStore, StateMachine, Folders, tempfile::TempDir>::test_all(Folders).await.unwrap();
}

#[tokio::test]
async fn vote_log_and_snapshot_are_there_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let vote = Vote::new(7, 2);
    {
        let mut store = open(&folder);
        let mut machine = StateMachine::load(store.clone()).unwrap();
        store.save_vote(&vote).await.unwrap();
        let entries: Vec<_> = (0..10).map(|index| blank_ent::<Types>(1, 1, index)).collect();
        store.blocking_append(entries.clone()).await.unwrap();
        machine.apply(stream::iter(entries[..6].to_vec()).map(|entry| Ok((entry, None)))).await.unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        store.purge(entries[3].log_id).await.unwrap();
        store.truncate_after(Some(entries[7].log_id)).await.unwrap();
    }
    let mut store = open(&folder);
    let mut machine = StateMachine::load(store.clone()).unwrap();
    assert_eq!(store.read_vote().await.unwrap(), Some(vote));
    let state = store.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id.map(|id| id.index), Some(3));
    assert_eq!(state.last_log_id.map(|id| id.index), Some(7));
    let left = store.try_get_log_entries(0..100).await.unwrap();
    assert_eq!(left.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>(), [4, 5, 6, 7]);
    let (applied, _) = machine.applied_state().await.unwrap();
    assert_eq!(applied.map(|id| id.index), Some(5));
}

/// Found by seeds 112 and 540 of the simulation: a monitor that came back with the only entry by which it leaves kept all others
/// from being elected.
#[tokio::test]
async fn who_ended_while_it_left_comes_back_as_a_voter_until_that_is_agreed_on() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(&folder);
    let mut machine = StateMachine::load(store.clone()).unwrap();
    let voters = |groups: &[&[u64]]| {
        let groups = groups.iter().map(|group| group.iter().copied().collect()).collect();
        EntryPayload::Membership(Membership::new_with_defaults(groups, []))
    };
    let mut entries: Vec<_> = (0..6).map(|index| blank_ent::<Types>(1, 1, index)).collect();
    entries[1].payload = voters(&[&[1, 2]]);
    entries[3].payload = voters(&[&[1, 2], &[1]]);
    entries[4].payload = voters(&[&[1]]);
    store.blocking_append(entries.clone()).await.unwrap();
    let last = async |store: &mut LogStore| store.get_log_state().await.unwrap().last_log_id.map(|id| id.index);

    forget_departure(&mut store, &mut machine, MonId(1)).await.unwrap();
    assert_eq!(last(&mut store).await, Some(5), "who stays keeps everything");
    store.save_committed(Some(entries[4].log_id)).await.unwrap();
    forget_departure(&mut store, &mut machine, MonId(2)).await.unwrap();
    assert_eq!(last(&mut store).await, Some(5), "what was agreed on stays");
    store.save_committed(Some(entries[3].log_id)).await.unwrap();
    forget_departure(&mut store, &mut machine, MonId(2)).await.unwrap();
    assert_eq!(last(&mut store).await, Some(3));
}

/// A monitor that reaches nobody.
struct Nobody;

#[async_trait::async_trait]
impl Calls for Nobody {
    async fn call(&self, _: ControlRequest, _: Duration) -> Result<ControlReply> {
        Err(Error::retry("nobody answers"))
    }

    async fn call_at(&self, _: SocketAddr, _: ControlRequest, _: Duration) -> Result<ControlReply> {
        Err(Error::retry("nobody answers"))
    }
}

async fn start(folder: &tempfile::TempDir, seat: Seat, founds_at: Option<SocketAddr>) -> RaftConsensus {
    let settings = RaftSettings {
        seat,
        founds_at,
        timing: Timing::default(),
        entries_per_snapshot: 100,
        store: open(folder),
        host: Arc::new(ThisHost { store: folder.path().to_owned(), free: Arc::new(free_bytes) }),
        client: Arc::new(Nobody),
    };
    RaftConsensus::start(settings).await.unwrap().0
}

#[tokio::test(start_paused = true)]
async fn the_raft_task_of_an_idle_single_monitor_does_not_run() {
    let folder = tempfile::tempdir().unwrap();
    let seat = Seat { id: MonId(1), group: MonGroup(Uuid::from_random([8; 16])) };
    let consensus = start(&folder, seat, Some(([127, 0, 0, 1], 1).into())).await;
    // The task publishes its metrics after each event.
    let mut metrics = consensus.raft.metrics();
    metrics.wait_until(|metrics| metrics.last_applied.is_some_and(|id| id.index == 1)).await.unwrap();
    platform::pause(Duration::from_secs(1)).await;
    let alone = metrics.borrow_and_update().clone();
    platform::pause(Duration::from_secs(60)).await;
    assert!(metrics.changed().now_or_never().is_none());
    assert!(!leads_alone(&RaftMetrics { id: 2, ..alone }), "a removed leader is not the only member");
    consensus.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_monitor_with_a_rebuilt_store_leads() {
    let folder = tempfile::tempdir().unwrap();
    let seat = Seat { id: MonId(3), group: MonGroup(Uuid::from_random([8; 16])) };
    plant(&folder.path().join("store"), &mon_state::State::new(), seat.id, ([127, 0, 0, 1], 1).into()).unwrap();
    let consensus = start(&folder, seat, None).await;
    consensus.standing().wait_for(|known| known.leader == Some(seat.id)).await.unwrap();
    consensus.read_index().await.unwrap();
    consensus.stop().await;
}

/// Found by seed 4940 of the simulation: a newcomer that heard the leader, and did not know a single member yet, told the last two
/// voters that they were taken out. Both ended for good.
#[tokio::test]
async fn who_does_not_lead_calls_nobody_dismissed() {
    let folder = tempfile::tempdir().unwrap();
    let seat = Seat { id: MonId(10), group: MonGroup(Uuid::from_random([8; 16])) };
    let consensus = start(&folder, seat, None).await;
    let to = Addressee { group: seat.group, member: seat.id.0 };
    let leader = Vote::new_committed(15, 4);
    let heartbeat =
        AppendEntriesRequest::<Types> { vote: leader, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    consensus.hear(APPEND, encode(&(to, heartbeat)).unwrap().into()).await.unwrap();
    assert_eq!(consensus.standing().borrow().leader, Some(MonId(4)));
    let answer = consensus.hear(DISMISSED, encode(&(to, 4_u64)).unwrap().into()).await.unwrap();
    assert!(!decode::<bool>(&answer, "answer").unwrap());
    consensus.stop().await;
}
