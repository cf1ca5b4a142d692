//! The door of a monitor: what arrives on the control plane, and where it goes.
//!
//! Owns: the way to the leader, from whichever monitor was asked, and patience during an election. Does not know: what
//! a request means.
//!
//! Invariants
//! 1. What another monitor passed on is never passed on again.
//! 2. Every request is such that a repeat does no harm (commands carry numbers), so it may be asked of one leader after
//!    the other.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use auth::EntityKey;
use bytes::Bytes;
use mon_state::{Census, RecordWatch, awaited_sequence, manager_request, needs_census};
use net::{
    EntityKeys, KeyFile,
    control::{ControlHandler, ControlPeer},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, timeout_at},
};
use types::{EntityKind, EntityName, Epoch, Error, ErrorKind, MonId, Release, Result};
use wire::{ControlCall, ControlMessage, ControlReply, ControlRequest, MapShare, MessageReply, RecordRequest};

use crate::{
    backups::Backups,
    calls::Calls,
    census::{CENSUS, Clients, take_census},
    consensus::{Consensus, SharedState, Standing, Voters},
    desk::Inquiry,
    generation::{GENERATION, Generation, GenerationFence, is_of_later_generation},
    subscription,
};

/// How long a request may wait for a known leader to reply.
const PATIENCE: Duration = Duration::from_secs(8);
/// How long a request waits while there is no leader. The caller then learns why, and tries the next monitor.
const NO_LEADER_PATIENCE: Duration = Duration::from_secs(1);
/// How long one call to another monitor may take. A synced write on a busy disk, and some more.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a request for maps waits for the leader's epoch.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a watch waits for a change. A client gives each monitor five seconds to reply.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);
/// In a large cluster, each write would wake the watches of all hosts. They look at the writes of this time together.
const LARGE_WATCH_PAUSE: Duration = Duration::from_secs(1);
/// Pause before the same leader is asked again.
const PAUSE: Duration = Duration::from_millis(100);
/// Minimum interval of the census that lets health report a finished upgrade.
const UPGRADE_CENSUS_INTERVAL: Duration = Duration::from_secs(2);

/// The service of one monitor.
pub(crate) struct Service {
    id: MonId,
    consensus: Arc<dyn Consensus>,
    shared: Arc<SharedState>,
    desk: mpsc::Sender<Inquiry>,
    client: Arc<dyn Calls>,
    /// For calls to the active manager.
    managers: Arc<dyn Calls>,
    keys: Option<Arc<KeyFile>>,
    clients: Clients,
    next_upgrade_census: Mutex<Instant>,
    fence: GenerationFence,
    backups: Backups,
}

/// The original sender of a request.
struct Asker {
    entity: EntityName,
    /// `None` if a monitor of the first release forwarded the request.
    release: Option<Release>,
}

/// Why a leader gave no answer.
enum Unanswered {
    /// It does not lead; wait for another standing, or a moment.
    NotLeading,
}

impl Service {
    pub fn new(
        id: MonId,
        consensus: Arc<dyn Consensus>,
        shared: Arc<SharedState>,
        desk: mpsc::Sender<Inquiry>,
        client: Arc<dyn Calls>,
    ) -> Self {
        let (clients, fence, backups) = Default::default();
        let (managers, next_upgrade_census) = (Arc::clone(&client), Mutex::new(Instant::now()));
        Self { id, consensus, shared, desk, client, managers, keys: None, clients, next_upgrade_census, fence, backups }
    }

    /// Adds the monitor's keyring, and a client that presents tickets to managers.
    pub fn with_keys(self, keys: Option<Arc<KeyFile>>, managers: Arc<dyn Calls>) -> Self {
        Self { keys, managers, ..self }
    }

    /// Makes the replies to commands wait until these backups have all keys.
    pub fn with_backups(self, backups: Backups) -> Self {
        Self { backups, ..self }
    }

    /// Takes a census for a command that needs one. During an upgrade, OSD beacons trigger one periodically.
    async fn census_for(&self, call: &ControlCall) -> Option<Census> {
        let ControlCall::Request(request) = call else { return None };
        let is_due = match request {
            ControlRequest::Command(command) => needs_census(command),
            ControlRequest::Beacon { .. } => self.is_upgrade_census_due(),
            _ => false,
        };
        if is_due {
            Some(take_census(self.id, self.clients.report(self.keys.as_deref()), &self.shared, &self.client).await)
        } else {
            None
        }
    }

    fn is_upgrade_census_due(&self) -> bool {
        let is_upgrading = self.shared.read().map().is_some_and(|map| !map.daemons_support(Release::CURRENT));
        let mut next = self.next_upgrade_census.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = is_upgrading && *next <= Instant::now();
        if is_due {
            *next = Instant::now() + UPGRADE_CENSUS_INTERVAL;
        }
        is_due
    }

    /// Explains why there is no leader. The kind `Closed` sends the caller to the next monitor, which may have one.
    fn no_quorum(&self) -> Error {
        let Voters { all, silent } = self.consensus.voters();
        let map = self.shared.read().map().cloned();
        let name = |id: &MonId| match map.as_ref().and_then(|map| map.monitors.get(id)) {
            Some(monitor) => format!("mon.{}", monitor.name),
            None => format!("monitor {id}"),
        };
        let (own, needed) = (name(&self.id), all.len() / 2 + 1);
        Error::closed(if all.is_empty() {
            format!("{own} has not joined the quorum yet")
        } else if all.len() - silent.len() >= needed {
            format!("the monitors have no quorum yet: {own} is waiting for an election")
        } else {
            format!(
                "the monitors have no quorum: {own} cannot reach {}, and a majority ({needed} of {}) is required; start \
                 them, or see `ika mon rebuild --help` if they are lost for good",
                silent.iter().map(name).collect::<Vec<_>>().join(", "),
                all.len()
            )
        })
    }

    /// Whether this peer may read maps.
    fn check_reader(&self, peer: &ControlPeer, have: Epoch) -> Result<()> {
        let state = self.shared.read();
        state.check_map_access(&peer.entity)?;
        state.check_release(&peer.entity, peer.release)?;
        if is_of_later_generation(have, state.epoch()) {
            return Err(Error::closed(format!(
                "this monitor is out of date: it has epoch {}, not {have}",
                state.epoch()
            )));
        }
        Ok(())
    }

    /// The maps after `have`. OSDs and monitors learn from their peers which epoch they need, so they do not wait. Nor
    /// does a first request, which may only test whether a monitor runs.
    async fn share_maps(&self, peer: &ControlPeer, have: Epoch) -> Result<MapShare> {
        self.check_reader(peer, have)?;
        if have > Epoch::ZERO && !matches!(peer.entity.kind, EntityKind::Osd | EntityKind::Mon) {
            self.catch_up(peer).await?;
        }
        Ok(self.shared.read().share_for(have, peer.release))
    }

    /// Waits for the leader's current map, because a follower applies a change after the leader has acknowledged it.
    ///
    /// Without a leader that replies, this monitor's map must do: clients need a map to reach the OSDs.
    async fn catch_up(&self, peer: &ControlPeer) -> Result<()> {
        if self.consensus.standing().borrow().leader.is_none() {
            return Ok(());
        }
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let asker = Asker { entity: peer.entity.clone(), release: Some(peer.release) };
        let request = ControlRequest::GetMaps { have: self.shared.read().epoch() }.into();
        let Ok(ControlReply::Maps(share)) = timeout_at(deadline, self.ask(asker, &request)).await else {
            return Ok(());
        };
        let mut applied = self.shared.epoch();
        match timeout_at(deadline, applied.wait_for(|epoch| *epoch >= share.newest)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::closed(format!("this monitor is out of date: it lacks epoch {}", share.newest))),
        }
    }

    /// Waits for an entry after `after`, and returns whether one came before the deadline and with the same leader.
    async fn wait_for_entry(&self, after: u64, deadline: Instant) -> bool {
        let (mut sequence, mut standing) = (self.shared.sequence(), self.consensus.standing());
        let Some(leader) = standing.borrow().leader else { return false };
        tokio::select! {
            applied = timeout_at(deadline, sequence.wait_for(|sequence| *sequence > after)) => {
                matches!(applied, Ok(Ok(_))) && Instant::now() < deadline
            }
            _ = standing.wait_for(|known| known.leader != Some(leader)) => false,
        }
    }

    /// Returns the digest of some records as soon as it is not `seen`, or when the leader changes or the time is up.
    async fn watch_records(&self, peer: &ControlPeer, patterns: &[String], seen: u64, wait: Duration) -> Result<u64> {
        self.check_reader(peer, Epoch::ZERO)?;
        let (mut watch, deadline) = (RecordWatch::default(), Instant::now() + wait.min(WATCH_TIMEOUT));
        loop {
            let sequence = self.shared.read().sequence();
            let digest = watch.digest(&self.shared.read(), &peer.entity, patterns)?;
            if digest != seen || !self.wait_for_entry(sequence, deadline).await {
                return Ok(digest);
            }
            if self.shared.read().map().is_some_and(|map| map.paces_reports()) {
                platform::pause(LARGE_WATCH_PAUSE.min(deadline.saturating_duration_since(Instant::now()))).await;
            }
        }
    }

    /// Serves a call from another monitor.
    async fn answer_monitor(&self, peer: &ControlPeer, method: &str, body: Bytes) -> Result<Bytes> {
        self.check_monitor(peer)?;
        let json = match method {
            CENSUS => serde_json::to_vec(&self.clients.report(self.keys.as_deref())),
            GENERATION => serde_json::to_vec(&Generation::of(&self.shared)),
            _ => return self.consensus.hear(method, body).await,
        };
        json.map(Bytes::from)
            .map_err(|error| Error::internal(format!("cannot encode the reply to `{method}`: {error}")))
    }

    /// A monitor below the upgrade gate gets no votes, so it cannot become the leader.
    fn check_monitor(&self, peer: &ControlPeer) -> Result<()> {
        if peer.entity.kind != EntityKind::Mon {
            return Err(Error::denied(format!("{} is not a monitor", peer.entity)));
        }
        self.shared.read().check_release(&peer.entity, peer.release)
    }

    fn address_of(&self, id: MonId) -> Option<SocketAddr> {
        self.consensus.address_of(id).or_else(|| self.shared.monitor_addresses().remove(&id))
    }

    /// Asks this monitor's own desk.
    async fn ask_desk(
        &self,
        asker: &Asker,
        request: &ControlCall,
        deadline: Instant,
    ) -> Result<ControlReply, Unanswered> {
        let epoch = self.shared.read().epoch();
        if let Err(error) = self.fence.check(&asker.entity, request, epoch) {
            return Ok(ControlReply::Failed(error));
        }
        let census = self.census_for(request).await;
        let (answer, answered) = oneshot::channel();
        let inquiry =
            Inquiry { asker: asker.entity.clone(), release: asker.release, census, request: request.clone(), answer };
        let sent = timeout_at(deadline, self.desk.send(inquiry)).await;
        if !matches!(sent, Ok(Ok(()))) {
            return Err(Unanswered::NotLeading);
        }
        let Ok(Ok(reply)) = timeout_at(deadline, answered).await else { return Err(Unanswered::NotLeading) };
        // A follower that forwards the reply may not have the change yet, so the leader waits for the backups. It also
        // waits after a read, which may reveal a key that another command has just stored.
        if matches!(
            request,
            ControlCall::Request(ControlRequest::Command(_))
                | ControlCall::Message(ControlMessage::Record {
                    request: RecordRequest::List { .. } | RecordRequest::Swap { .. },
                    ..
                })
        ) {
            self.backups.flush(&self.shared).await;
        }
        Ok(reply)
    }

    /// Passes the request on to the monitor that leads.
    async fn ask_leader(
        &self,
        leader: MonId,
        asker: &Asker,
        request: &ControlCall,
        deadline: Instant,
    ) -> Result<ControlReply, Unanswered> {
        let Some(address) = self.address_of(leader) else { return Err(Unanswered::NotLeading) };
        let forwarded = request.clone().forwarded(asker.entity.clone(), asker.release.map(|release| release.0));
        let timeout = FORWARD_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()));
        match self.client.send_at(address, forwarded, timeout).await {
            Ok(ControlReply::Failed(error)) if error.kind == ErrorKind::Closed => Err(Unanswered::NotLeading),
            Ok(reply) => Ok(reply),
            Err(error) if error.kind == ErrorKind::Retry => {
                tracing::debug!(%error, leader = leader.0, "the leader did not answer");
                Err(Unanswered::NotLeading)
            }
            Err(error) => Ok(ControlReply::Failed(error)),
        }
    }

    /// Finds the leader and asks it, until it answers or patience ends.
    async fn ask(&self, asker: Asker, request: &ControlCall) -> ControlReply {
        let deadline = Instant::now() + PATIENCE;
        let no_leader_deadline = Instant::now() + NO_LEADER_PATIENCE;
        let mut standing = self.consensus.standing();
        loop {
            let known = *standing.borrow_and_update();
            let outcome = match known.leader {
                Some(leader) if leader == self.id => self.ask_desk(&asker, request, deadline).await,
                Some(leader) => self.ask_leader(leader, &asker, request, deadline).await,
                None => Err(Unanswered::NotLeading),
            };
            match outcome {
                Ok(reply) => return reply,
                Err(Unanswered::NotLeading) => {
                    let until = if known.leader.is_some() { deadline } else { no_leader_deadline };
                    if self.wait_for_leader(known, &mut standing, until).await {
                        continue;
                    }
                    return ControlReply::Failed(match known.leader {
                        Some(_) => Error::retry("the leader of the monitors did not reply in time"),
                        None => self.no_quorum(),
                    });
                }
            }
        }
    }

    /// Passes a manager command that the leader approved to the active manager. Other replies are returned unchanged.
    async fn relay_to_manager(&self, request: &ControlCall, reply: ControlReply) -> ControlReply {
        let (ControlCall::Request(ControlRequest::Command(command)), ControlReply::Answer(approval)) =
            (request, &reply)
        else {
            return reply;
        };
        let Some((address, command)) = manager_request(command, approval) else { return reply };
        let reply = self.managers.call_at(address, ControlRequest::Command(command), PATIENCE).await;
        reply.unwrap_or_else(|error| ControlReply::Failed(error.context("ask the active manager")))
    }

    /// Waits for another standing, or for a moment when there is a leader that did not answer. Says whether there is
    /// time left.
    async fn wait_for_leader(
        &self,
        known: Standing,
        standing: &mut watch::Receiver<Standing>,
        deadline: Instant,
    ) -> bool {
        let until = if known.leader.is_some() { deadline.min(Instant::now() + PAUSE) } else { deadline };
        let changed = timeout_at(until, standing.changed()).await;
        let stopped = matches!(changed, Ok(Err(_)));
        !stopped && !known.has_stopped && Instant::now() < deadline
    }

    /// Answers what another monitor passed on, if this one leads.
    async fn answer_forwarded(&self, peer: &ControlPeer, asker: &Asker, request: &ControlCall) -> ControlReply {
        if let Err(error) = self.check_monitor(peer) {
            // An outdated monitor must not relay a final refusal to a caller that can use another monitor.
            let is_outdated = peer.entity.kind == EntityKind::Mon;
            return ControlReply::Failed(if is_outdated { Error::closed(error.message) } else { error });
        }
        let deadline = Instant::now() + FORWARD_TIMEOUT;
        match self.ask_desk(asker, request, deadline).await {
            Ok(reply) => reply,
            Err(Unanswered::NotLeading) => ControlReply::Failed(Error::closed("this monitor is not the leader")),
        }
    }
}

/// The monitors know the keys of clients, each as far as it has heard.
impl EntityKeys for SharedState {
    fn key_of(&self, entity: &EntityName) -> Result<Option<EntityKey>> {
        let state = self.read();
        if state.map().is_none() {
            return Err(Error::retry("this monitor has no cluster map yet; it may be waiting for a quorum"));
        }
        Ok(state.entity(entity)?.map(|entry| entry.key))
    }

    fn pending_key_of(&self, entity: &EntityName) -> Result<Option<EntityKey>> {
        self.read().pending_key(entity)
    }

    fn requires_daemon_keys(&self) -> bool {
        self.read().requires_daemon_keys()
    }
}

#[async_trait::async_trait]
impl ControlHandler for Service {
    async fn handle(&self, peer: ControlPeer, request: ControlRequest) -> ControlReply {
        match request {
            ControlRequest::GetMaps { have } => {
                self.share_maps(&peer, have).await.map_or_else(ControlReply::Failed, ControlReply::Maps)
            }
            ControlRequest::Consensus { method, body } => self
                .answer_monitor(&peer, &method, body)
                .await
                .map_or_else(ControlReply::Failed, ControlReply::Consensus),
            ControlRequest::Forwarded { asker, request, release } => {
                let asker = Asker { entity: asker, release: release.map(Release) };
                self.answer_forwarded(&peer, &asker, &(*request).into()).await
            }
            request => {
                if let ControlRequest::Command(command) = &request
                    && let Some(after) = awaited_sequence(command)
                {
                    self.wait_for_entry(after, Instant::now() + WATCH_TIMEOUT).await;
                }
                let request = request.into();
                let reply = self.ask(Asker { entity: peer.entity, release: Some(peer.release) }, &request).await;
                self.relay_to_manager(&request, reply).await
            }
        }
    }

    async fn handle_message(&self, peer: ControlPeer, message: ControlMessage) -> ControlReply {
        match message {
            ControlMessage::Forwarded { asker, release, message } => {
                let asker = Asker { entity: asker, release: release.map(Release) };
                self.answer_forwarded(&peer, &asker, &(*message).into()).await
            }
            ControlMessage::Record { request: RecordRequest::Watch { patterns, seen, wait }, .. } => {
                let digest = self.watch_records(&peer, &patterns, seen, wait).await;
                digest.map_or_else(ControlReply::Failed, |digest| MessageReply::Digest(digest).into())
            }
            message => self.ask(Asker { entity: peer.entity, release: Some(peer.release) }, &message.into()).await,
        }
    }

    async fn subscribe(&self, peer: ControlPeer, have: Epoch) -> mpsc::Receiver<MapShare> {
        if let Err(error) = self.check_reader(&peer, have) {
            // Refused peers retry several times a second.
            tracing::debug!(%error, "refused a map subscription");
            return mpsc::channel(1).1;
        }
        let counted = (peer.entity.kind == EntityKind::Client).then(|| self.clients.count(peer.release));
        subscription::subscribe(Arc::clone(&self.shared), self.consensus.standing(), peer, counted, have)
    }
}
