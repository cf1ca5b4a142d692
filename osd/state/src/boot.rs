//! When an OSD may ask to be marked up (decisions 0066 and 0560).
//!
//! Owns: whether this process is up, and what it has proven since it was marked down. Does not know: how often it was
//! marked down. The monitors count that, and add a hold-down.
//!
//! Invariants
//! 1. An OSD that was marked down while it ran boots only after its device has completed the commits from that time,
//!    and after each watched peer has replied to a padded heartbeat. If it went down for a hung read, the same holds for
//!    its reads, unless a PG needs it.
//! 2. An OSD waits only for peers that are up, so two OSDs never wait for each other.
//!
//! After a crash the stored map shows whether the previous process was marked down while it ran. The new process then
//! repeats the proof. Any other new process boots at once: opening the store has read, written and flushed the device.

use std::{collections::BTreeSet, time::Duration};

use map::{ClusterFlags, ClusterMap, OsdState, PublishedMap};
use types::{Epoch, OsdId, PgId, Release, Time, simulation::SituationBug};

use crate::{OsdConfig, heartbeat::Heartbeats, monitor_requests::is_booted};

/// More than the largest jumbo frame (9,216 bytes), so that a padded heartbeat fills a packet of the local MTU.
const PADDING_BYTES: usize = 10 << 10;

/// The padding of a heartbeat that tests a link.
pub fn heartbeat_padding_bytes() -> usize {
    if SituationBug::HeartbeatsNotPadded.is_planted() { 0 } else { PADDING_BYTES }
}

/// The boot state of one process.
#[derive(Debug)]
pub(crate) struct Boot {
    started: Time,
    is_up: bool,
    /// Whether the OSD asks to be replaced because a read hangs. This keeps its value while the OSD is down.
    fails_over: bool,
    proof: Option<Proof>,
}

#[derive(Debug)]
struct Proof {
    /// The epoch that marked the OSD down.
    down_at: Epoch,
    since: Time,
    /// The peers that have replied to a heartbeat sent since then.
    reached: BTreeSet<OsdId>,
    is_logged: bool,
}

/// What keeps an OSD down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The device has not completed a request of this age.
    Device(Duration),
    /// These peers do not reply.
    Links(Vec<OsdId>),
}

impl Boot {
    /// The state of a new process, with the newest map of its store.
    pub fn new(now: Time, config: &OsdConfig, stored: Option<&ClusterMap>) -> Self {
        let own = stored.and_then(|map| map.osds.get(&config.whoami));
        let failed = own.filter(|own| !own.up && own.dead_epoch != own.down_at);
        Self { started: now, is_up: false, fails_over: false, proof: failed.map(|own| Proof::new(now, own.down_at)) }
    }

    pub fn uptime(&self, now: Time) -> Duration {
        now.since(self.started)
    }

    /// Follows the newest map. Returns whether the OSD went up or down.
    pub fn note_map(&mut self, now: Time, config: &OsdConfig, map: &ClusterMap) -> bool {
        let was_up = std::mem::replace(&mut self.is_up, is_booted(config, Some(map)));
        let marked_down = map.osds.get(&config.whoami).filter(|own| !own.up && own.nonce == config.nonce);
        if self.is_up {
            if self.proof.take().is_some() {
                self.fails_over = false;
            }
        } else if let Some(own) = marked_down
            && self.proof.as_ref().is_none_or(|proof| proof.down_at != own.down_at)
        {
            self.proof = Some(Proof::new(now, own.down_at));
        }
        was_up != self.is_up
    }

    pub fn fails_over(&self) -> bool {
        self.fails_over
    }

    /// Has no effect while the OSD is down, because its PGs then learn nothing about their other replicas.
    pub fn set_fails_over(&mut self, fails_over: bool) {
        if self.is_up {
            self.fails_over = fails_over;
        }
    }

    /// Records a peer's reply to the heartbeat that left at `sent`.
    pub fn note_pong(&mut self, peer: OsdId, sent: Time) {
        if let Some(proof) = self.proof.as_mut().filter(|proof| sent >= proof.since) {
            proof.reached.insert(peer);
        }
    }

    /// For how long the OSD has known that it was marked down.
    pub fn down_time(&self, now: Time) -> Option<Duration> {
        self.proof.as_ref().map(|proof| now.since(proof.since))
    }

    /// What the OSD has yet to prove. `oldest_request` is the start of the device's oldest incomplete request.
    pub fn obstacle(
        &self,
        now: Time,
        map: &ClusterMap,
        heartbeats: &Heartbeats,
        oldest_request: Option<Time>,
    ) -> Option<Obstacle> {
        let proof = self.proof.as_ref()?;
        if let Some(began) = oldest_request.filter(|began| *began <= proof.since)
            && !SituationBug::HungOsdBoots.is_planted()
        {
            return Some(Obstacle::Device(now.since(began)));
        }
        // Before release 4, peers do not reply to an OSD that is down.
        if !map.daemons_support(Release::FOURTH) || SituationBug::CutOffOsdBoots.is_planted() {
            return None;
        }
        // With `nodown`, a dead peer stays up in the map.
        let can_go_down = |peer: &OsdState| !map.flags.with(peer.flags).contains(ClusterFlags::NODOWN);
        let is_unproven = |peer: &OsdId| !proof.reached.contains(peer) || heartbeats.is_reported(*peer);
        let peers = heartbeats.peers().filter(is_unproven).filter(|peer| map.osds.get(peer).is_some_and(can_go_down));
        let peers: Vec<OsdId> = peers.collect();
        (!peers.is_empty()).then_some(Obstacle::Links(peers))
    }

    /// Logs the obstacle, once for each time that the OSD is marked down.
    pub fn log(&mut self, obstacle: &Obstacle) {
        let Some(proof) = self.proof.as_mut().filter(|proof| !proof.is_logged) else { return };
        proof.is_logged = true;
        match obstacle {
            Obstacle::Device(wait) => {
                tracing::warn!(?wait, "staying down until the device completes its requests; check the device");
            }
            Obstacle::Links(peers) => {
                tracing::warn!(?peers, "staying down until these peers reply to heartbeats; check the network and MTU");
            }
        }
    }
}

impl Proof {
    fn new(now: Time, down_at: Epoch) -> Self {
        Self { down_at, since: now, reached: BTreeSet::new(), is_logged: false }
    }
}

/// Whether one of these PGs has fewer than `min_size` acting OSDs besides `osd`.
pub(crate) fn is_needed(map: &PublishedMap, osd: OsdId, mut pgs: impl Iterator<Item = PgId>) -> bool {
    let mut placer = map.placer();
    pgs.any(|pg| {
        let Some(pool) = map.pools.get(&pg.pool).filter(|pool| pg.seed < pool.pg_num) else { return false };
        let others = placer.place(pg).acting_osds().filter(|acting| *acting != osd).count();
        others < pool.write_min_size() as usize
    })
}
