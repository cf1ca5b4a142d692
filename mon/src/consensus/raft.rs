//! Agreement by the Raft library, over the durable log store and the control plane.
//!
//! Owns: the library's configuration and its start, and who leads by its word. This is the only module, with its
//! siblings, that knows the library.

mod addresses;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use mon_state::{Applied, Learner, Members, MembershipStep, Outcome, Vitals};
use openraft::{
    BasicNode, ChangeMembers, Config, EntryPayload, RaftLogReader, ReadPolicy, SnapshotPolicy,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, ForwardReason, RaftError},
    raft::{AppendEntriesRequest, VoteRequest},
    storage::{RaftLogStorage, RaftStateMachine},
    type_config::alias,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
    time,
};
use types::{ClusterTime, Epoch, Error, ErrorKind, MonId, Result, TimeReading};

use super::{
    Consensus, Standing, Voters,
    elections::{Elections, KEEPALIVE, Keepalive, is_majority},
    encoding::encode,
    first_election::{Claim, FirstElection, Prospect},
    handover::{Handover, SYNC_TIME, SyncTimes},
    log_store::LogStore,
    messages::{AppendReply, SnapshotReply, VoteCall},
    network::{
        APPEND, Addressee, Connection, Contacts, DISMISSED, HOST, HostReport, LOST, Network, PROSPECT, SNAPSHOT, VOTE,
    },
    snapshot_transfer::SnapshotReceiver,
    stall::Stall,
    state_machine::{SharedState, StateMachine},
};
use crate::{calls::Calls, data_folder::Seat, host::Host, settings::Timing};

/// Of the entries between two snapshots, one in so many stays behind the newest one, so that a follower that was away for
/// a moment needs no snapshot.
const ENTRIES_KEPT_DIVISOR: u64 = 5;
/// Entries in one call to a follower.
const ENTRIES_PER_CALL_MAX: u64 = 32;
/// How often the standing is looked at even when nothing was told.
const STANDING_INTERVAL: Duration = Duration::from_millis(500);
/// A leader that no quorum acknowledged for so long may be cut off. Two least patiences of an election.
pub(super) const QUORUM_LOST_AFTER: Duration = Duration::from_secs(3);
/// A leader that did not speak to this monitor for so long is none of its own any more.
const LEADER_LOST_AFTER: Duration = QUORUM_LOST_AFTER;
/// A member that did not answer for so long counts as down: eight heartbeats.
const CONTACT_LOST_AFTER: Duration = Duration::from_millis(2000);
/// A candidate calls the other voters once per election, so it needs longer to call one of them silent.
const VOTER_SILENT_AFTER: Duration = Duration::from_secs(6);

/// Longer than the time between two heartbeats and a round trip, unless a slow disk holds the heartbeats back.
const HEARTBEAT_WAIT_MAX: Duration = Duration::from_millis(750);

/// For another member to answer a question that its disk has no part in.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a store may stay locked when a monitor takes part again after its disk was full.
const OPEN_WITHIN: Duration = Duration::from_secs(10);
/// A newcomer that lacks at most so many entries votes from then on; it takes them in one call.
const CAUGHT_UP_ENTRIES: u64 = ENTRIES_PER_CALL_MAX;

/// An entry of `mon-state`, encoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Payload(pub Vec<u8>);

impl fmt::Display for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.0.len())
    }
}

/// What applying an entry came to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Response {
    pub sequence: u64,
    pub is_done: bool,
    pub epoch: Epoch,
}

openraft::declare_raft_types!(
    /// What the library works on.
    pub(crate) Types:
        D = Payload,
        R = Response,
        NodeId = u64,
        Node = BasicNode,
        // Stored votes and log IDs have this layout, and monitors of every release order them by term, then by node.
        LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>,
);

pub(super) type Raft = openraft::Raft<Types, StateMachine>;
pub(super) type Metrics = openraft::RaftMetrics<Types>;
pub(super) type Vote = alias::VoteOf<Types>;
pub(crate) type LogId = alias::LogIdOf<Types>;
pub(super) type LogEntry = alias::EntryOf<Types>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(super) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(super) type Snapshot = alias::SnapshotOf<Types, Bytes>;

/// What a consensus is started with.
pub(crate) struct RaftSettings {
    pub seat: Seat,
    /// Where this monitor listens, when it founds the cluster; the others are told by the leader.
    pub founds_at: Option<SocketAddr>,
    pub timing: Timing,
    pub entries_per_snapshot: u64,
    pub store: LogStore,
    pub host: Arc<dyn Host>,
    pub client: Arc<dyn Calls>,
}

/// Agreement by Raft.
pub(crate) struct RaftConsensus {
    own: Addressee,
    id: MonId,
    pub(super) raft: Raft,
    contacts: Arc<Contacts>,
    client: Arc<dyn Calls>,
    host: Arc<dyn Host>,
    standing: watch::Sender<Standing>,
    watcher: JoinHandle<()>,
    handover: JoinHandle<()>,
    elections: JoinHandle<()>,
    sync_times: Arc<SyncTimes>,
    stall: Arc<Stall>,
    first_election: Arc<FirstElection>,
    lost_entries: Notify,
    snapshots: SnapshotReceiver,
}

impl RaftConsensus {
    /// Takes part. The founder begins alone; everybody else listens until a leader admits him.
    ///
    /// The future is boxed so that the Raft library is compiled here, and not again in each crate that runs a monitor.
    #[inline(never)]
    pub fn start(settings: RaftSettings) -> futures::future::BoxFuture<'static, Result<(Self, Arc<SharedState>)>> {
        Box::pin(async {
            let machine = StateMachine::load(settings.store.clone())?;
            let shared = machine.shared();
            Ok((Self::start_with(settings, machine).await?, shared))
        })
    }

    /// The same with what is agreed on going to this state machine.
    pub async fn start_with(settings: RaftSettings, mut machine: StateMachine) -> Result<Self> {
        let config = Config {
            cluster_name: "ika".to_owned(),
            // Monitors of every release send heartbeats at this rate. It is also the timeout of a small append.
            heartbeat_interval: settings.timing.heartbeat_ms * 3 / 2,
            election_timeout_min: settings.timing.election_min_ms,
            election_timeout_max: settings.timing.election_max_ms,
            max_payload_entries: ENTRIES_PER_CALL_MAX,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.entries_per_snapshot),
            max_in_snapshot_log_to_keep: settings.entries_per_snapshot / ENTRIES_KEPT_DIVISOR,
            // `Elections` enables them after a pre-vote.
            enable_elect: false,
            // Monitors of earlier releases do not know the library's own pre-vote.
            enable_pre_vote: Some(false),
            ..Config::default()
        };
        let config =
            config.validate().map_err(|error| Error::invalid(format!("invalid consensus settings: {error}")))?;
        let contacts = Arc::new(Contacts::default());
        let Seat { id, group } = settings.seat;
        let network = Network { group, client: Arc::clone(&settings.client), contacts: Arc::clone(&contacts) };
        let mut store = settings.store;
        forget_leader(&mut store).await.map_err(not_started)?;
        forget_departure(&mut store, &mut machine, id).await.map_err(not_started)?;
        let last = store.get_log_state().await.map_err(not_started)?.last_log_id;
        let first_election = Arc::new(FirstElection::new(Claim { last, member: id.0 }));
        let sync_times = store.sync_times();
        let raft = Raft::new(id.0, Arc::new(config), network.clone(), store, machine).await.map_err(not_started)?;
        let founded = raft.is_initialized().await.map_err(not_started)?;
        if let Some(address) = settings.founds_at.filter(|_| !founded) {
            let alone = BTreeMap::from([(id.0, BasicNode { addr: address.to_string() })]);
            raft.initialize(alone)
                .await
                .map_err(|error| Error::internal(format!("cannot bootstrap the monitor cluster: {error}")))?;
        }
        let standing = watch::Sender::new(Standing::default());
        let stall = Arc::new(Stall::default());
        let watcher =
            tokio::spawn(watch_standing(id, raft.clone(), Arc::clone(&contacts), Arc::clone(&stall), standing.clone()));
        let abstains = watch::Sender::new(false);
        let elections = Elections {
            id,
            raft: raft.clone(),
            network: network.clone(),
            first_election: Arc::clone(&first_election),
            standing: standing.subscribe(),
            abstains: abstains.subscribe(),
        };
        let handover = Handover {
            id,
            raft: raft.clone(),
            network,
            sync_times: Arc::clone(&sync_times),
            standing: standing.subscribe(),
            abstains,
        };
        let own = Addressee { group, member: id.0 };
        let (client, host) = (settings.client, settings.host);
        let consensus = Self {
            own,
            id,
            raft,
            contacts,
            client,
            host,
            standing,
            watcher,
            handover: tokio::spawn(handover.run()),
            elections: tokio::spawn(elections.run()),
            sync_times,
            stall,
            first_election,
            lost_entries: Notify::new(),
            snapshots: SnapshotReceiver::default(),
        };
        if founded {
            consensus.begin_first_election(settings.timing);
        } else {
            consensus.first_election.end();
        }
        Ok(consensus)
    }
}

impl RaftConsensus {
    /// Stands for election at once if nobody leads, and not at all while the others say that somebody does.
    fn begin_first_election(&self, timing: Timing) {
        let membership = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let voters = membership.membership().get_joint_config().clone();
        if !membership.voter_ids().any(|voter| voter == self.id.0) {
            return self.first_election.end();
        }
        let others = self.connections(&self.others());
        let others: BTreeMap<_, _> =
            others.into_iter().filter(|(id, _)| membership.voter_ids().any(|voter| voter == *id)).collect();
        // As long as a follower waits for a leader whom it knows.
        let patience = Duration::from_millis(timing.election_min_ms + timing.election_max_ms);
        let (raft, election) = (self.raft.clone(), Arc::clone(&self.first_election));
        tokio::spawn(async move {
            // An error means that the consensus has ended, which its watcher tells.
            if election.shall_stand(&others, &voters, patience).await && raft.trigger().elect(false).await.is_ok() {
                tracing::info!("no leader found; starting an election");
            }
            election.end();
        });
    }

    /// All other members that this one knows.
    fn others(&self) -> BTreeMap<u64, BasicNode> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.filter(|(id, _)| **id != self.own.member).map(|(id, node)| (*id, node.clone())).collect()
    }

    fn connections(&self, members: &BTreeMap<u64, BasicNode>) -> Vec<(u64, Connection)> {
        let contacts = Arc::clone(&self.contacts);
        let network = Network { group: self.own.group, client: Arc::clone(&self.client), contacts };
        members.iter().map(|(id, node)| (*id, network.connect(*id, node))).collect()
    }

    /// A leader spoke to this monitor. Whoever waits for one hears of it at once.
    fn note_leader(&self) {
        self.contacts.note_leader();
        if self.standing.borrow().leader.is_none() && !self.stall.is_stalled(time::Instant::now()) {
            let next = standing_of(self.id, &self.raft.metrics().borrow_watched(), &self.contacts);
            tell_standing(&self.standing, next);
        }
    }

    /// Refuses voters of whom no majority answers now. That one answered a moment ago is not enough: a step that needs him
    /// cannot be taken back without him, and his disk may be gone for ever.
    async fn check_majority(&self, voters: &BTreeSet<MonId>) -> Result<()> {
        let mut answering = usize::from(voters.contains(&self.id));
        for (id, connection) in self.connections(&self.others()) {
            if answering * 2 > voters.len() {
                break;
            }
            if voters.contains(&MonId(id)) && connection.host(QUESTION_TIMEOUT).await.is_ok() {
                answering += 1;
            }
        }
        if answering * 2 > voters.len() {
            return Ok(());
        }
        Err(Error::retry(format!("only {answering} of the {} future voters are reachable", voters.len())))
    }
}

/// Makes a starting monitor forget its leader, so that `FirstElection` decides who stands. A former leader would
/// otherwise start an election at once, and a follower would refuse every vote for the length of a lease. The vote
/// itself stays given.
async fn forget_leader(store: &mut LogStore) -> io::Result<()> {
    match store.read_vote().await? {
        Some(vote) if vote.committed => store.save_vote(&Vote { committed: false, ..vote }).await,
        _ => Ok(()),
    }
}

/// Has a monitor that was about to leave when it ended take part until that is certain. Its log may be the only one with the entry
/// that leaves it out. With that it would not stand for election, and it would vote for nobody, since all others
/// know less: nobody could lead any more (Ongaro's thesis, 4.2.2). Who stays decides on that entry and on all behind it, so
/// this copy of them counts for nothing and may go.
pub(super) async fn forget_departure(store: &mut LogStore, machine: &mut StateMachine, id: MonId) -> io::Result<()> {
    let (applied, membership) = machine.applied_state().await?;
    let mut votes = membership.membership().voter_ids().any(|voter| voter == id.0);
    let certain = store.read_committed().await?.max(applied);
    let Some(last) = store.get_log_state().await?.last_log_id else { return Ok(()) };
    let mut next = applied.map_or(0, |position| position.index + 1);
    while next <= last.index {
        let entries = store.limited_get_log_entries(next, last.index + 1).await?;
        let Some(newest) = entries.last() else { return Ok(()) };
        next = newest.log_id.index + 1;
        for entry in &entries {
            let EntryPayload::Membership(membership) = &entry.payload else { continue };
            let voted = std::mem::replace(&mut votes, membership.voter_ids().any(|voter| voter == id.0));
            if voted && !votes && Some(entry.log_id) > certain {
                tracing::info!(position = %entry.log_id, "remaining a voter until the removal of this monitor is committed");
                return store.truncate_from(entry.log_id.index).await.map_err(io::Error::other);
            }
        }
    }
    Ok(())
}

/// Opens the store. A former part of this process may still be closing it.
pub(crate) async fn open_store(path: &Path) -> Result<LogStore> {
    let deadline = time::Instant::now() + OPEN_WITHIN;
    loop {
        match LogStore::open(path) {
            Err(error) if time::Instant::now() < deadline && error.kind == ErrorKind::Retry => {
                platform::pause(STANDING_INTERVAL).await;
            }
            outcome => return outcome,
        }
    }
}

/// Who leads, by the library's metrics. The library names whoever was elected last: also to a leader that was taken out and
/// leads no more, and, however long that one has been silent, to somebody who may not vote and never stands for election.
fn standing_of(id: MonId, metrics: &Metrics, contacts: &Contacts) -> Standing {
    let cut_off = if metrics.current_leader == Some(id.0) {
        // The library's own age of the last acknowledgement stands still while a sync hangs.
        !metrics.state.is_leader() || contacts.is_majority_lost_in(metrics.current_term)
    } else {
        !contacts.is_led_within(LEADER_LOST_AFTER)
    };
    let has_stopped = metrics.running_state.is_err();
    let leader = metrics.current_leader.filter(|_| !cut_off && !has_stopped).map(MonId);
    Standing { leader, term: metrics.current_term, has_stopped }
}

fn tell_standing(standing: &watch::Sender<Standing>, next: Standing) {
    standing.send_if_modified(|known| {
        let changed = *known != next;
        if changed {
            tracing::info!(leader = next.leader.map(|leader| leader.0), term = next.term, "the leader changed");
        }
        *known = next;
        changed
    });
}

/// Whether this monitor leads and is the only member. No timeout can change that.
pub(super) fn leads_alone(metrics: &Metrics) -> bool {
    // A leader that has removed itself also sees one member, until it steps down.
    metrics.state.is_leader() && metrics.membership_config.nodes().map(|(id, _)| *id).eq([metrics.id])
}

/// Suspends a periodic task that only concerns other members while there is none. Returns whether it has waited.
pub(super) async fn wait_while_alone(raft: &Raft) -> bool {
    let mut metrics = raft.metrics();
    if !leads_alone(&metrics.borrow_watched()) {
        return false;
    }
    metrics.wait_until(|metrics| !leads_alone(metrics)).await.is_ok()
}

async fn watch_standing(
    id: MonId,
    raft: Raft,
    contacts: Arc<Contacts>,
    stall: Arc<Stall>,
    standing: watch::Sender<Standing>,
) {
    let (mut metrics, mut ticks) = (raft.metrics(), time::interval(STANDING_INTERVAL));
    ticks.set_missed_tick_behavior(time::MissedTickBehavior::Skip);
    loop {
        let mut next = standing_of(id, &metrics.borrow_and_update(), &contacts);
        // Without a leader, this monitor sends its clients and subscribers to the others.
        next.leader.take_if(|leader| *leader != id && stall.is_stalled(time::Instant::now()));
        tell_standing(&standing, next);
        let is_settled = next.leader == Some(id) && leads_alone(&metrics.borrow_watched());
        // A tick only sends heartbeats. Setting the switch makes the library publish metrics, which wakes this loop.
        if raft.runtime_config().is_tick_enabled() == is_settled {
            raft.runtime_config().tick(!is_settled);
        }
        tokio::select! {
            changed = metrics.changed() => {
                if changed.is_err() {
                    standing.send_replace(Standing { leader: None, has_stopped: true, ..next });
                    return;
                }
            }
            _ = ticks.tick(), if !is_settled => {}
        }
    }
}

fn not_started(error: impl fmt::Display) -> Error {
    Error::damaged(format!("cannot start the consensus: {error}"))
}

/// Whether the newest membership here is agreed on. One that is not applied may yet be undone.
fn is_membership_certain(metrics: &Metrics) -> bool {
    metrics.last_applied >= *metrics.membership_config.log_id()
}

fn not_leading(error: &impl fmt::Display) -> Error {
    Error::retry(format!("the quorum did not confirm the request: {error}"))
}

#[async_trait::async_trait]
impl Consensus for RaftConsensus {
    async fn propose(&self, entry: Bytes) -> Result<Applied> {
        let response = loop {
            match self.raft.client_write(Payload(entry.to_vec())).await {
                // Nothing was appended. A slow sync holds heartbeats back, and the next round renews the lease.
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))
                    if refusal.reason == ForwardReason::LeaseExpired =>
                {
                    self.read_index().await?
                }
                written => break written.map_err(|error| not_leading(&error))?.data,
            }
        };
        let outcome = if response.is_done { Outcome::Done } else { Outcome::Retry };
        Ok(Applied { sequence: response.sequence, outcome, epoch: response.epoch })
    }

    async fn read_index(&self) -> Result<()> {
        self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map(drop).map_err(|error| not_leading(&error))
    }

    async fn await_heartbeat(&self, term: u64) -> Result<()> {
        let (since, metrics) = (time::Instant::now(), self.raft.metrics());
        let is_quorum = |mut members: BTreeSet<u64>| {
            members.insert(self.id.0);
            is_majority(&metrics.borrow_watched().membership_config, &members)
        };
        // The only voter needs no reply, but the library must say that it still leads.
        let followed = self.contacts.wait_for_followers(term, since, is_quorum);
        if is_quorum(BTreeSet::new()) || time::timeout(HEARTBEAT_WAIT_MAX, followed).await.is_err() {
            self.read_index().await?;
        }
        let is_same_term = metrics.borrow_watched().current_term == term;
        if is_same_term { Ok(()) } else { Err(not_leading(&"its term has ended")) }
    }

    fn voters(&self) -> Voters {
        let metrics = self.raft.metrics();
        let all: BTreeSet<MonId> = metrics.borrow_watched().membership_config.voter_ids().map(MonId).collect();
        let heard = self.contacts.within(VOTER_SILENT_AFTER);
        let silent = all.iter().copied().filter(|id| *id != self.id && !heard.contains(id)).collect();
        Voters { all, silent }
    }

    async fn lost_entries(&self) {
        self.lost_entries.notified().await;
    }

    fn standing(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    fn members(&self) -> Members {
        if self.standing.borrow().leader != Some(self.id) {
            return Members::default();
        }
        let mut answering = self.contacts.within(CONTACT_LOST_AFTER);
        answering.insert(self.id);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(replication) = &metrics.replication else {
            return Members::default();
        };
        let membership = metrics.membership_config.membership();
        let last = metrics.last_log_index.unwrap_or(0);
        let learner = |id: u64| {
            let has = replication.get(&id).copied().flatten().map_or(0, |matched| matched.index);
            match (answering.contains(&MonId(id)), last.saturating_sub(has) <= CAUGHT_UP_ENTRIES) {
                (false, _) => Learner::Silent,
                (true, false) => Learner::Behind,
                (true, true) => Learner::CaughtUp,
            }
        };
        Members {
            voters: membership.voter_ids().map(MonId).collect(),
            learners: membership.non_write_voter_ids().map(|id| (MonId(id), learner(id))).collect(),
            is_changing: membership.get_joint_config().len() > 1,
            answering,
        }
    }

    async fn change_members(&self, step: MembershipStep) -> Result<()> {
        let changes: ChangeMembers<u64, BasicNode> = match step {
            MembershipStep::Admit(id, address) => {
                ChangeMembers::AddNodes(BTreeMap::from([(id.0, BasicNode { addr: address.to_string() })]))
            }
            MembershipStep::Vote(voters) => {
                self.check_majority(&voters).await?;
                ChangeMembers::ReplaceAllVoters(voters.iter().map(|id| id.0).collect())
            }
            MembershipStep::Dismiss(id) => ChangeMembers::RemoveNodes(BTreeSet::from([id.0])),
        };
        // Voters that are replaced leave at once: their numbers never come back.
        self.raft.change_membership(changes, false).await.map(drop).map_err(|error| not_leading(&error))
    }

    async fn vitals(&self, grace: Duration) -> BTreeMap<MonId, Vitals> {
        let (sent, mut vitals) = (self.host.now(), BTreeMap::new());
        let reading = |wall_ms| TimeReading::new(ClusterTime::exact(wall_ms), sent, self.host.now());
        let clock = reading(self.host.wall_ms());
        vitals.extend(self.host.free_bytes().map(|free_bytes| (self.id, Vitals { clock, free_bytes })));
        let mut pending = tokio::task::JoinSet::new();
        for (id, connection) in self.connections(&self.others()) {
            pending.spawn(async move { (MonId(id), connection.host(QUESTION_TIMEOUT).await) });
        }
        let (members, mut deadline) = (pending.len() + 1, time::Instant::now() + QUESTION_TIMEOUT);
        while let Ok(Some(joined)) = time::timeout_at(deadline, pending.join_next()).await {
            if let Ok((id, Ok(HostReport { wall_ms, free_bytes }))) = joined {
                vitals.insert(id, Vitals { clock: reading(wall_ms), free_bytes });
            }
            if vitals.len() * 2 > members {
                deadline = deadline.min(time::Instant::now() + grace);
            }
        }
        vitals
    }

    async fn is_dismissed(&self, also: &BTreeMap<MonId, SocketAddr>) -> bool {
        let mut others = self.others();
        others.extend(also.iter().map(|(id, address)| (id.0, BasicNode { addr: address.to_string() })));
        for (_, connection) in self.connections(&others) {
            if let Ok(true) = connection.is_dismissed(self.own.member, QUESTION_TIMEOUT).await {
                return true;
            }
        }
        false
    }

    fn knows_members(&self) -> bool {
        self.raft.metrics().borrow_watched().membership_config.membership().nodes().next().is_some()
    }

    fn has_left(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_member = metrics.membership_config.membership().get_node(&self.own.member).is_some();
        !is_member && !is_membership_certain(&metrics)
    }

    fn address_of(&self, member: MonId) -> Option<SocketAddr> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let node = metrics.membership_config.membership().get_node(&member.0)?;
        self.contacts.address_of(member.0).or_else(|| node.addr.parse().ok())
    }

    async fn hear(&self, method: &str, body: Bytes) -> Result<Bytes> {
        let refused = |error: &dyn fmt::Display| Error::retry(format!("this monitor cannot handle the call: {error}"));
        let reply = match method {
            // A reply would make the leader count this monitor in the quorum.
            KEEPALIVE | HOST if self.stall.is_hung(time::Instant::now()) => {
                return Err(refused(&"its disk does not respond"));
            }
            APPEND => {
                let request: AppendEntriesRequest<Types> = self.own.open(&body, "append call")?;
                self.first_election.end();
                // On a slow disk the leader cancels the call before it ends. Requests can be forwarded all the same.
                if request.vote == self.raft.metrics().borrow_watched().vote {
                    self.note_leader();
                }
                let raft = self.raft.clone();
                let appended = self.stall.watch(async move { raft.append_entries(request).await }).await;
                let response =
                    AppendReply::from(appended.map_err(|error| refused(&error))?.map_err(|error| refused(&error))?);
                if !matches!(response, AppendReply::HigherVote(_)) {
                    self.note_leader();
                }
                encode(&response)?
            }
            VOTE => {
                let VoteCall { vote, last_log_id } = self.own.open(&body, "vote call")?;
                self.first_election.end();
                encode(&self.raft.vote(VoteRequest::new(vote, last_log_id)).await.map_err(|error| refused(&error))?)?
            }
            SNAPSHOT => {
                let chunk = self.own.open(&body, "snapshot call")?;
                let reply = self.snapshots.receive(&self.raft, chunk).await.map_err(|error| refused(&error))?;
                if matches!(reply, SnapshotReply::Taken(_)) {
                    self.note_leader();
                }
                encode(&reply)?
            }
            DISMISSED => {
                let member: u64 = self.own.open(&body, "membership query")?;
                // Who hears yes ends for good. A follower may know members of long ago, or none yet.
                let leads = self.read_index().await.is_ok();
                let metrics = self.raft.metrics();
                let metrics = metrics.borrow_watched();
                let is_member = metrics.membership_config.membership().get_node(&member).is_some();
                encode(&(leads && !is_member && is_membership_certain(&metrics)))?
            }
            PROSPECT => {
                let asker: Claim = self.own.open(&body, "leader query")?;
                // Who asks leads no more, whatever was heard of him before.
                let standing = standing_of(self.id, &self.raft.metrics().borrow_watched(), &self.contacts);
                let is_led = standing.leader.is_some_and(|leader| leader.0 != asker.member);
                encode(&if is_led { Prospect::Led } else { self.first_election.answer(asker) })?
            }
            KEEPALIVE => {
                let Keepalive { vote, renews } = self.own.open(&body, "keepalive")?;
                let follows = vote == self.raft.metrics().borrow_watched().vote;
                if follows && renews {
                    self.note_leader();
                }
                encode(&(follows && self.contacts.is_led_within(LEADER_LOST_AFTER)))?
            }
            HOST => {
                let () = self.own.open(&body, "host query")?;
                encode(&HostReport { wall_ms: self.host.wall_ms(), free_bytes: self.host.free_bytes()? })?
            }
            SYNC_TIME => {
                let () = self.own.open(&body, "sync time query")?;
                encode(&self.sync_times.longest_ms())?
            }
            LOST => {
                let () = self.own.open(&body, "report of lost entries")?;
                self.lost_entries.notify_one();
                encode(&())?
            }
            addresses::LOCATE => return self.handle_locate(&body),
            other => return Err(Error::invalid(format!("unknown monitor method `{other}`"))),
        };
        Ok(reply.into())
    }

    async fn stop(&self) {
        self.contacts.stop();
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(%error, "the consensus task did not shut down cleanly");
        }
        self.watcher.abort();
        self.handover.abort();
        self.elections.abort();
        self.first_election.end();
    }
}
