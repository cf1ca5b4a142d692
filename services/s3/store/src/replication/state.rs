//! What a version records about its replication, and how that changes at the source. Nothing here does I/O.

use serde::{Deserialize, Serialize};

use super::{Configuration, Rule};
use crate::objects::Version;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub origin: Origin,
    /// When a client last changed the tags. It is later than every change that this site had seen.
    pub tags_ms: u64,
    /// When a client last changed the legal hold. It is later than every change that this site had seen.
    pub hold_ms: u64,
    /// Whether a client has changed the retention at this site.
    pub is_retention_changed: bool,
    /// Whether another site has sent this version although both had it, as after two migrations from one server.
    pub is_matched: bool,
    pub progress: Vec<Progress>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    #[default]
    Client,
    /// A delete marker of a lifecycle rule. As on AWS, it is not replicated.
    Lifecycle,
    /// With the position that the version has at the site that created it.
    Replica(u64),
}

/// What one destination has of a version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub destination: u64,
    pub phase: Phase,
    /// When the version last became pending. It never repeats.
    pub since_ms: u64,
    /// When the phase `Data` last began. 0 if it never has.
    pub queued_ms: u64,
    /// The id that a server other than ika has given to the version. Empty if its bucket has no versioning.
    pub remote_id: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Done,
    /// The destination may lack the version.
    Data,
    /// The destination may lack a change of the tags or the lock.
    Metadata,
    /// The version cannot be sent. Only a resync tries again.
    Failed,
}

impl Progress {
    pub fn is_pending(&self) -> bool {
        matches!(self.phase, Phase::Data | Phase::Metadata)
    }
}

impl State {
    /// Whether any site but this one may have the version, or will.
    pub fn is_shared(&self) -> bool {
        self.is_replica() || self.is_matched || !self.progress.is_empty()
    }

    pub fn is_replica(&self) -> bool {
        matches!(self.origin, Origin::Replica(_))
    }

    pub fn to(&self, destination: u64) -> Option<&Progress> {
        self.progress.iter().find(|progress| progress.destination == destination)
    }

    fn to_mut(&mut self, destination: u64) -> &mut Progress {
        let at = self.progress.iter().position(|progress| progress.destination == destination).unwrap_or_else(|| {
            self.progress.push(Progress { destination, ..Progress::default() });
            self.progress.len() - 1
        });
        &mut self.progress[at]
    }

    /// Begins the phase `Data` or `Metadata`.
    pub fn queue(&mut self, destination: u64, phase: Phase, now_ms: u64) {
        let progress = self.to_mut(destination);
        (progress.phase, progress.since_ms) = (phase, now_ms.max(progress.since_ms + 1));
        if phase == Phase::Data {
            progress.queued_ms = progress.since_ms;
        }
    }
}

/// How an attempt to send a version has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// With the new [`Progress::remote_id`], if there is one.
    Sent(Option<String>),
    Impossible,
    /// No rule covers the key any more.
    Withdrawn,
}

/// The position of a new version in a replicated bucket. Each version of a site takes the middle of a millisecond of its
/// own, which leaves room on both sides for the versions that other sites write in that millisecond.
pub fn next_position(current: Option<u64>, now_ms: u64) -> u64 {
    current.map_or(0, |current| (current >> 10) + 1).max(now_ms) << 10 | 512
}

impl Version {
    /// Queues a new version for every destination whose rules select it.
    pub fn track_creation(&mut self, key: &str, rules: &Configuration, now_ms: u64) {
        for destination in rules.destinations() {
            if self.replication.origin == Origin::Client && rules.selecting(key, self, destination).is_some() {
                self.replication.queue(destination, Phase::Data, now_ms);
            }
        }
    }

    pub fn has_metadata_of(&self, other: &Self) -> bool {
        (&self.attributes.extension.tags, self.lock) == (&other.attributes.extension.tags, other.lock)
    }

    /// Records a client's change of the tags or the lock.
    pub fn track_change(&mut self, old: &Self, key: &str, rules: Option<&Configuration>, now_ms: u64) {
        if !self.replication.is_shared() || self.has_metadata_of(old) {
            return;
        }
        let mut destinations: Vec<u64> = old.replication.progress.iter().map(|it| it.destination).collect();
        if let Some(rules) = rules.filter(|_| self.replication.is_replica()) {
            let sends = |to: &u64| rules.governing(key, self, *to).is_some_and(|rule| rule.sends_replica_changes);
            destinations = rules.destinations().into_iter().filter(sends).collect();
        }
        let state = &mut self.replication;
        if self.attributes.extension.tags != old.attributes.extension.tags {
            state.tags_ms = now_ms.max(state.tags_ms + 1);
        }
        if self.lock.legal_hold != old.lock.legal_hold {
            state.hold_ms = now_ms.max(state.hold_ms + 1);
        }
        state.is_retention_changed |= self.lock.retention != old.lock.retention;
        for destination in destinations {
            if state.to(destination).is_none_or(|progress| progress.phase == Phase::Done) {
                state.queue(destination, Phase::Metadata, now_ms);
            }
        }
    }

    /// Whether a scan of all versions queues this one. `resync_ms` is as in [`Configuration`].
    pub fn is_due_in_scan(&self, key: &str, rules: &Configuration, destination: u64, resync_ms: u64) -> bool {
        let (origin, progress) = (self.replication.origin, self.replication.to(destination));
        let is_due = |rule: &Rule| match origin {
            Origin::Lifecycle => false,
            _ if resync_ms > 0 => progress.is_none_or(|progress| progress.queued_ms < resync_ms),
            Origin::Client => rule.sends_existing && progress.is_none(),
            Origin::Replica(_) => false,
        };
        rules.selecting(key, self, destination).is_some_and(is_due)
    }

    /// Records an attempt that began when the version's record was `sent`. A later change stays pending.
    pub fn track_outcome(&mut self, sent: &Self, destination: u64, outcome: &Outcome) {
        let attempt = |state: &State| state.to(destination).map(|progress| (progress.phase, progress.since_ms));
        if !self.is_same_write(sent) || attempt(&self.replication) != attempt(&sent.replication) {
            return;
        }
        let stamps = |state: &State| (state.tags_ms, state.hold_ms, state.is_retention_changed);
        let is_current = self.has_metadata_of(sent) && stamps(&self.replication) == stamps(&sent.replication);
        let progress = self.replication.to_mut(destination);
        match outcome {
            Outcome::Sent(remote_id) => {
                progress.phase = if is_current { Phase::Done } else { Phase::Metadata };
                progress.remote_id = remote_id.clone().or(progress.remote_id.take());
            }
            Outcome::Impossible => progress.phase = Phase::Failed,
            Outcome::Withdrawn if progress.phase == Phase::Metadata => progress.phase = Phase::Done,
            Outcome::Withdrawn => self.replication.progress.retain(|other| other.destination != destination),
        }
    }

    /// Unlike other ids, `null` can name one write after another.
    pub fn is_same_write(&self, other: &Self) -> bool {
        (self.id, self.modified_ms, &self.etag) == (other.id, other.modified_ms, &other.etag)
    }

    /// Whether a destination that the rules still cover is in one of these phases.
    fn has_phase(&self, key: &str, rules: Option<&Configuration>, phases: &[Phase]) -> bool {
        let is_covered = |to| rules.is_some_and(|rules| rules.governing(key, self, to).is_some());
        self.replication.progress.iter().any(|it| phases.contains(&it.phase) && is_covered(it.destination))
    }

    /// Lifecycle rules spare such a version.
    pub fn awaits_replication(&self, key: &str, rules: Option<&Configuration>) -> bool {
        self.has_phase(key, rules, &[Phase::Data, Phase::Metadata, Phase::Failed])
    }

    /// The value of `x-amz-replication-status`.
    pub fn replication_status(&self, key: &str, rules: Option<&Configuration>) -> Option<&'static str> {
        if self.has_phase(key, rules, &[Phase::Failed]) {
            Some("FAILED")
        } else if self.awaits_replication(key, rules) {
            Some("PENDING")
        } else if self.replication.is_replica() {
            Some("REPLICA")
        } else {
            self.replication.progress.iter().any(|progress| progress.phase == Phase::Done).then_some("COMPLETED")
        }
    }
}
