//! What a shell observes of one image or volume, and what follows from it.

use std::{collections::BTreeMap, fmt};

use types::{Error, Result};

use crate::{
    history::{DEMOTED_SUFFIX, Generation, History},
    key,
    sent::Sent,
};

/// The value of [`key::PROGRESS`]: `OFFSET STEP`. Its meaning depends on the kind of replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// Names what is being copied. Empty if the replica's content is unknown.
    pub step: String,
    /// Where the copy continues.
    pub offset: u64,
}

impl Checkpoint {
    /// A copy that has reached `offset`.
    pub fn new(step: String, offset: u64) -> Self {
        Self { step, offset }
    }

    /// Parses the stored form.
    pub fn decode(text: &str) -> Result<Self> {
        let parse = |(offset, step): (&str, &str)| Some(Self::new(step.to_owned(), offset.parse().ok()?));
        let invalid = || Error::damaged(format!("invalid {} `{text}`: expected OFFSET STEP", key::PROGRESS));
        text.split_once(' ').and_then(parse).ok_or_else(invalid)
    }

    /// The stored form.
    pub fn encode(&self) -> String {
        format!("{} {}", self.offset, self.step)
    }
}

/// What a replica is to its mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Clients may write to it.
    Primary,
    /// A former primary whose last writes have not reached the peer.
    Demoted,
    /// The peer has all its content.
    Secondary,
}

impl Role {
    /// The name in output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Demoted => "demoted",
            Self::Secondary => "secondary",
        }
    }
}

/// One image or volume of a mirror. A shell must read the keys before the other fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replica {
    /// Names the replica in errors, such as ``image `vms/db` ``.
    pub label: String,
    /// Differs between the replicas, and has no spaces.
    pub id: String,
    /// The stored [`key`]s.
    pub keys: BTreeMap<String, String>,
    /// Whether clients may write.
    pub is_writable: bool,
    /// The names of the mirror snapshots, oldest first.
    pub snapshots: Vec<String>,
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label)
    }
}

impl Replica {
    /// A replica without snapshots. Keys that do not belong to mirrors are dropped.
    pub fn new(label: String, id: String, mut keys: BTreeMap<String, String>, is_writable: bool) -> Self {
        keys.retain(|name, _| name.starts_with(key::PREFIX));
        Self { label, id, keys, is_writable, snapshots: Vec::new() }
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.keys.get(key).map(String::as_str)
    }

    /// Whether a key is set.
    pub fn has(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    /// The id that both replicas have. Fails with `NotFound` if there is none.
    pub fn mirror_id(&self) -> Result<&str> {
        self.get(key::ID).ok_or_else(|| Error::not_found(format!("{self} is not mirrored")))
    }

    /// The newest mirror snapshot. On a secondary, this is the content that a promotion keeps.
    pub fn newest(&self) -> Option<&str> {
        self.snapshots.last().map(String::as_str)
    }

    /// Whether the replica has this mirror snapshot.
    pub fn holds(&self, snapshot: &str) -> bool {
        self.snapshots.iter().any(|own| own == snapshot)
    }

    /// The unfinished copy, if there is one.
    pub fn checkpoint(&self) -> Result<Option<Checkpoint>> {
        self.get(key::PROGRESS).map(Checkpoint::decode).transpose()
    }

    /// The number of the newest generation. `None` until release 4 has synced or promoted the replica.
    pub fn generation(&self) -> Result<Option<u64>> {
        Ok(self.history()?.last().map(|generation| generation.number))
    }

    /// The role. It is also right if the shell has not listed the snapshots.
    pub fn role(&self) -> Result<Role> {
        if self.is_writable {
            return Ok(Role::Primary);
        }
        let synced = self.get(key::SYNCED).filter(|synced| synced.ends_with(DEMOTED_SUFFIX));
        let is_undelivered = match (self.own_generation()?, self.demotion()) {
            (Some(_), Some(demotion)) => synced != Some(demotion),
            (Some(own), None) => !synced.is_some_and(|synced| own.has(synced)),
            // Release 3 has demoted the replica, or has sent it a demotion. A sync in either direction is harmless.
            (None, demotion) => demotion.is_some() && !self.has(key::HISTORY) && synced != demotion,
        };
        Ok(if is_undelivered || self.has(key::DEMOTING) { Role::Demoted } else { Role::Secondary })
    }

    /// Whether the last sync brought this replica a demotion, so that it can be promoted without a loss.
    pub fn has_received_demotion(&self) -> bool {
        let demotion = self.get(key::SYNCED).filter(|synced| synced.ends_with(DEMOTED_SUFFIX));
        demotion.is_some_and(|demotion| self.successor(demotion).is_none())
            && self.role() == Ok(Role::Secondary)
            && !self.has(key::PROGRESS)
    }

    /// Whether this replica and the peer are primaries of one mirror, as after a forced promotion.
    pub(crate) fn is_split_from(&self, peer: &Self) -> bool {
        self.is_writable && peer.is_writable && self.has(key::ID) && self.get(key::ID) == peer.get(key::ID)
    }

    /// For a demoted primary that has diverged from the new primary: their last common snapshot, and the demotion's.
    ///
    /// If both have the same content, a resync loses nothing, and the shell may request it by setting [`key::RESYNC`] to
    /// the demotion's name.
    pub fn divergence_from(&self, primary: &Self) -> Result<Option<(&str, &str)>> {
        let is_busy = [key::DEMOTING, key::PROGRESS, key::CHANGED, key::RESYNC].iter().any(|key| self.has(key));
        let is_pair = primary.is_writable && self.has(key::ID) && self.get(key::ID) == primary.get(key::ID);
        let Some(demotion) = self.demotion().filter(|_| is_pair && !is_busy) else { return Ok(None) };
        for snapshot in self.snapshots.iter().rev() {
            if primary.descends_from(self, snapshot)? {
                return Ok((snapshot != demotion).then_some((snapshot, demotion)));
            }
        }
        Ok(None)
    }

    pub(crate) fn history(&self) -> Result<History> {
        let history = History::decode(self.get(key::HISTORY)).map_err(|error| error.context(self))?;
        Ok(history.leading_to(self.newest()))
    }

    /// The newest generation, if this replica began it.
    pub(crate) fn own_generation(&self) -> Result<Option<Generation>> {
        Ok(self.history()?.last().filter(|generation| generation.owner == self.id).cloned())
    }

    /// The newest snapshot, if a demotion took it and the replica is not writable.
    pub(crate) fn demotion(&self) -> Option<&str> {
        self.newest().filter(|newest| newest.ends_with(DEMOTED_SUFFIX) && !self.is_writable)
    }

    /// The id of the replica to which this one has handed the demotion over.
    pub(crate) fn successor(&self, demotion: &str) -> Option<&str> {
        self.get(key::HANDOVER)?.split_once(' ').filter(|(name, _)| *name == demotion).map(|(_, id)| id)
    }

    pub(crate) fn sent(&self) -> Sent<'_> {
        Sent(self.get(key::SENT).unwrap_or_default())
    }

    /// Whether the replica's content is that of a snapshot of the peer, or results from later writes to it.
    pub(crate) fn descends_from(&self, peer: &Self, snapshot: &str) -> Result<bool> {
        let history = self.history()?;
        let is_recorded = self.get(key::SYNCED) == Some(snapshot) || self.sent().covers(&peer.id, snapshot);
        Ok(self.holds(snapshot)
            || history.has_base(snapshot)
            || (is_recorded && history.ends_with_generation_of(&self.id, snapshot)))
    }

    /// Whether the peer's newest snapshot came from this replica, and is not in its past. The replica has then
    /// returned to an earlier state.
    pub fn is_reverted_for(&self, peer: &Self) -> Result<bool> {
        let Some(newest) = peer.newest() else { return Ok(false) };
        let is_own = |history: &History| history.ends_with_generation_of(&self.id, newest);
        Ok([self.history()?, peer.history()?].iter().any(is_own) && !self.descends_from(peer, newest)?)
    }
}
