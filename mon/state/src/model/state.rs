//! What every monitor holds, byte for byte the same (docs/internals/invariants.md#replicated-results).
//!
//! Owns: the published map with the increments that led to it, the remembered answers, the key/value store, the
//! cluster log. Does not know: who leads, how an entry came to be, what time it is.
//!
//! Invariants
//! 1. It changes by [`State::apply`] alone, and what that does depends on the state and the entry alone.
//! 2. An entry that was planned on another state changes nothing: neither its sequence nor its base would fit.
//! 3. The kept increments have no gap and end at the published epoch; behind `history_base` they lead to it.
//! 4. Time never goes back.
//!
//! After a crash: the consensus library restores a snapshot and applies the entries behind it again.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use map::{Change, ClusterMap, MapFollower, MapHistory, PublishedMap};
use serde::{Deserialize, Serialize};
use types::{Epoch, Error, Result, limits};
use wire::{CommandAnswer, CommandId, MapShare};

use super::{
    answers::{Answers, Known, StoredAsker},
    entry::{Entry, LogLine, MapStep, decode_versioned, encode_versioned},
};

/// Increments kept even when nobody says that he needs them: subscribers that were away for some minutes catch up.
pub const INCREMENTS_KEPT_MIN: usize = 500;
/// Increments kept at most. OSDs that need older ones take a full map; at some changes a minute this is days.
pub const INCREMENTS_KEPT_MAX: usize = 20_000;
/// Bytes of increments kept at most. They are part of each snapshot, which must stay quick to send.
pub const INCREMENTS_BYTES_MAX: usize = 64 << 20;
/// Entries that the cluster log keeps.
pub const LOG_LINES_MAX: usize = 1000;
/// Bytes of one line of the cluster log.
pub const LOG_LINE_BYTES_MAX: usize = 1024;
/// Records of the monitors, which include the keys of daemons and clients. Each OSD up to the 25,000th adds four.
pub const KEYS_MAX: usize = 10_000;
/// Bytes of a key.
pub const KEY_BYTES_MAX: usize = 256;
/// Bytes of one value; Ceph's `mon_config_key_max_entry_size`.
pub const KEY_VALUE_BYTES_MAX: usize = 64 << 10;
/// Bytes of all records of the monitors, because each snapshot has them all. Each OSD up to the 25,000th adds 1 KiB.
pub const KEYS_SUM_BYTES_MAX: usize = 16 << 20;

/// Keys of the key/value store that belong to the monitors themselves; commands of their own change them.
pub(crate) mod reserved {
    /// The history of settings; the version follows in ten digits, so that keys are in order of time.
    pub(crate) const HISTORY_PREFIX: &str = "config-history/";
    /// Which folder each monitor's number belongs to.
    pub(crate) const ROSTER_KEY: &str = "monitors/roster";
    /// The cluster time of the newest entry, as JSON. Written from release 4 on.
    pub(crate) const TIME_KEY: &str = "monitors/time";
    /// The ids of the pools that S3 gateways have announced, as JSON. Written from release 4 on.
    pub(crate) const S3_POOLS_KEY: &str = "monitors/s3-pools";
    /// The protection goal, as JSON. Written from release 5 on.
    pub(crate) const PROTECTION_KEY: &str = "monitors/protection";
    /// The id of the bucket in which primaries are preferred, or `null`, as JSON.
    pub(crate) const PRIMARY_LOCATION_KEY: &str = "monitors/primaries/location";
    /// What was wrong when the leader looked last.
    pub(crate) const HEALTH_KEY: &str = "health/checks";
    /// OSDs that lead nobody because their device is slow, with the primary affinity that they had.
    pub(crate) const SLOW_KEY: &str = "health/slow-osds";
    /// The PGs that have followed a rolled-back disk, as JSON; the OSD's id follows. Written from release 6 on.
    pub(crate) const ROLLBACK_PREFIX: &str = "health/rollback/";
    /// Reports of crashes; their names follow, which begin with the time.
    pub(crate) const CRASH_PREFIX: &str = "crash/";
    /// Mutes; the check's code follows.
    pub(crate) const MUTE_PREFIX: &str = "health/mute/";
    /// NFS exports; the export id follows in five digits.
    pub(crate) const NFS_EXPORT_PREFIX: &str = "monitors/nfs/export/";
    /// The id of the newest NFS export.
    pub(crate) const NFS_LAST_ID_KEY: &str = "monitors/nfs/last-id";
    /// Subvolume groups; the id of the file system, a slash and the group's name follow.
    pub(crate) const SUBVOLUME_GROUP_PREFIX: &str = "monitors/subvolume-group/";

    /// Keys and capabilities; the entity's name follows.
    pub(crate) const ENTITY_PREFIX: &str = "auth/entity/";
    /// When entities end that do so by themselves; the entity's name follows.
    pub(crate) const ENTITY_END_PREFIX: &str = "auth/end/";
    /// The keys under which tickets are sealed.
    pub(crate) const SERVICE_KEYS_KEY: &str = "auth/service-keys";

    /// Keys that are about to replace an entity's key; the entity's name follows.
    pub(crate) const PENDING_KEY_PREFIX: &str = "auth/pending/";
    /// The hosts of enrolled entities; the entity's name follows.
    pub(crate) const ENROLLMENT_PREFIX: &str = "auth/host/";
    /// Present once only monitors may prove the cluster key.
    pub(crate) const DAEMON_KEYS_REQUIRED_KEY: &str = "auth/daemon-keys-required";
    /// The cluster key and, during a rotation, its successor. Absent until the first rotation.
    pub(crate) const CLUSTER_KEYS_KEY: &str = "auth/cluster-keys";
    /// The secret that binds client ids to entities. Absent while the configured cluster key is that secret.
    pub(crate) const BINDING_KEY: &str = "auth/binding-key";
}

/// What applying an entry did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The entry's number.
    pub sequence: u64,
    /// Whether it took effect.
    pub outcome: Outcome,
    /// The map's epoch afterwards.
    pub epoch: Epoch,
}

/// Whether an entry took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It did; its answers hold.
    Done,
    /// It was planned on another state and did nothing; whoever waits for it must ask again.
    Retry,
}

/// The replicated state of the monitors.
#[derive(Debug, Clone, Default)]
pub struct State {
    map: Option<Arc<PublishedMap>>,
    follower: MapFollower,
    sequence: u64,
    time_ms: u64,
    answers: Answers,
    /// Encoded increments by epoch.
    increments: VecDeque<(Epoch, Bytes)>,
    increments_bytes: usize,
    /// How many of the newest epochs are known to hold only routine changes. A snapshot does not store it.
    routine_epochs: u32,
    /// Replaces [`INCREMENTS_KEPT_MIN`] and [`INCREMENTS_KEPT_MAX`] in simulations.
    increments_kept: Option<(usize, usize)>,
    keys: BTreeMap<String, Bytes>,
    keys_bytes: usize,
    log: VecDeque<LogLine>,
}

/// Whether a change is one of the many that peering, the balancer and new clients cause.
fn is_routine(change: &Change) -> bool {
    matches!(
        change,
        Change::OsdUpThru { .. }
            | Change::PgUpmap(..)
            | Change::PgUpmapItems(..)
            | Change::PgUpmapPrimary(..)
            | Change::PgTemp(..)
            | Change::PrimaryTemp(..)
            | Change::PgCreated(_)
            | Change::ClientNext(_)
    )
}

#[derive(Serialize, Deserialize)]
struct StoredState {
    sequence: u64,
    time_ms: u64,
    map: Option<Vec<u8>>,
    increments: Vec<(Epoch, Vec<u8>)>,
    answers: Vec<StoredAsker>,
    keys: Vec<(String, Vec<u8>)>,
    log: Vec<LogLine>,
}

impl State {
    /// The state before the first entry.
    pub fn new() -> Self {
        Self::default()
    }

    /// The state before the first entry, which keeps between `min` and `max` increments. For simulations: all monitors
    /// need the same limits, and a snapshot does not store them.
    pub fn keeping_increments(min: usize, max: usize) -> Self {
        Self { increments_kept: Some((min, max)), ..Self::default() }
    }

    /// The published map; none before the cluster was founded.
    pub fn map(&self) -> Option<&Arc<PublishedMap>> {
        self.map.as_ref()
    }

    /// The published map's epoch; zero before the cluster was founded.
    pub fn epoch(&self) -> Epoch {
        self.map.as_ref().map_or(Epoch::ZERO, |map| map.epoch())
    }

    /// The newest epoch that may concern the hosts' agents. Later ones have only moved PGs or recorded their peering.
    pub(crate) fn notable_epoch(&self) -> Epoch {
        Epoch(self.epoch().0 - self.routine_epochs)
    }

    /// How many entries took effect.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The highest time of any entry, in milliseconds since 1970.
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// The oldest epoch from which increments lead to the published map.
    pub fn history_base(&self) -> Epoch {
        self.increments.front().map_or(self.epoch(), |(first, _)| first.previous())
    }

    /// The checksum of the map of an epoch, if that map or its increment is kept.
    pub fn checksum_at(&self, epoch: Epoch) -> Option<u32> {
        if epoch == self.epoch() {
            return self.map.as_ref().map(|map| map.checksum());
        }
        let index = epoch.0.checked_sub(self.history_base().next().0)?;
        let (_, bytes) = self.increments.get(usize::try_from(index).ok()?)?;
        map::decode_increment(bytes).ok().map(|increment| increment.result_checksum)
    }

    /// The key/value store.
    pub fn keys(&self) -> &BTreeMap<String, Bytes> {
        &self.keys
    }

    /// Bytes of all keys and values.
    pub fn keys_bytes(&self) -> usize {
        self.keys_bytes
    }

    /// The cluster log, oldest line first.
    pub fn log(&self) -> impl DoubleEndedIterator<Item = &LogLine> {
        self.log.iter()
    }

    pub(crate) fn known(&self, id: CommandId) -> Known {
        self.answers.get(id)
    }

    /// The first answer of a command that was executed, while it is remembered.
    pub fn answer(&self, id: CommandId) -> Option<CommandAnswer> {
        match self.answers.get(id) {
            Known::Answered(answer) => Some(answer),
            Known::New | Known::Forgotten => None,
        }
    }

    /// Takes an agreed entry.
    ///
    /// # Errors
    /// When the entry's increment does not lead to the map that it names: then this monitor differs from the leader,
    /// must stop, and must be looked at. The state is unchanged.
    pub fn apply(&mut self, entry: &Entry) -> Result<Applied> {
        let fits = entry.sequence == self.sequence + 1 && entry.base == self.epoch();
        if !fits {
            return Ok(Applied { sequence: entry.sequence, outcome: Outcome::Retry, epoch: self.epoch() });
        }
        match &entry.map {
            MapStep::Keep => {}
            MapStep::Found(first) => {
                if self.map.is_some() {
                    return Ok(Applied { sequence: entry.sequence, outcome: Outcome::Retry, epoch: self.epoch() });
                }
                self.map = Some(PublishedMap::new(ClusterMap::clone(first))?);
            }
            MapStep::Increment(increment) => {
                let Some(map) = &self.map else {
                    return Err(Error::internal(format!(
                        "apply entry {}: an increment to epoch {} before the first map",
                        entry.sequence, increment.epoch
                    )));
                };
                let next = self
                    .follower
                    .apply(map, increment.clone())
                    .map_err(|error| Error::internal(format!("apply entry {}: {}", entry.sequence, error.message)))?;
                self.map = Some(next);
                self.routine_epochs =
                    if increment.changes.iter().all(is_routine) { self.routine_epochs + 1 } else { 0 };
                let bytes = map::encode_increment(increment);
                self.increments_bytes += bytes.len();
                self.increments.push_back((increment.epoch, bytes));
            }
        }
        self.sequence = entry.sequence;
        self.time_ms = self.time_ms.max(entry.time_ms);
        for (id, answer) in &entry.answers {
            self.answers.insert(entry.sequence, *id, answer.clone());
        }
        for (key, value) in &entry.keys {
            self.set_key(key, value.clone());
        }
        for line in &entry.log {
            self.log.push_back(line.clone());
        }
        while self.log.len() > LOG_LINES_MAX {
            self.log.pop_front();
        }
        self.forget_increments(entry.forget_through);
        Ok(Applied { sequence: entry.sequence, outcome: Outcome::Done, epoch: self.epoch() })
    }

    fn set_key(&mut self, key: &str, value: Option<Bytes>) {
        if let Some(old) = self.keys.remove(key) {
            self.keys_bytes -= key.len() + old.len();
        }
        if let Some(value) = value {
            self.keys_bytes += key.len() + value.len();
            self.keys.insert(key.to_owned(), value);
        }
    }

    fn forget_increments(&mut self, through: Option<Epoch>) {
        let (min, max) = self.increments_kept.unwrap_or((INCREMENTS_KEPT_MIN, INCREMENTS_KEPT_MAX));
        while let Some((epoch, bytes)) = self.increments.front() {
            let unneeded = through.is_some_and(|through| *epoch <= through) && self.increments.len() > min;
            let too_many = self.increments.len() > max || self.increments_bytes > INCREMENTS_BYTES_MAX;
            if !unneeded && !too_many {
                break;
            }
            self.increments_bytes -= bytes.len();
            self.increments.pop_front();
        }
    }

    /// What somebody who has epoch `have` lacks: increments, or the full map when they do not reach back that far.
    /// Nothing when he lacks nothing. At most [`limits::MAP_INCREMENTS_PER_MESSAGE_MAX`] increments at a time.
    pub fn share(&self, have: Epoch) -> MapShare {
        let Some(map) = &self.map else { return MapShare::default() };
        let newest = map.epoch();
        if have >= newest {
            return MapShare { newest, ..MapShare::default() };
        }
        if have < self.history_base() || have == Epoch::ZERO {
            return MapShare { newest, full: Some((newest, map::encode_map(map.map()))), increments: Vec::new() };
        }
        let skipped = usize::try_from(have.0 - self.history_base().0).unwrap_or(usize::MAX);
        let increments =
            self.increments.iter().skip(skipped).take(limits::MAP_INCREMENTS_PER_MESSAGE_MAX).cloned().collect();
        MapShare { newest, full: None, increments }
    }

    /// The map and the increments that are kept.
    pub(crate) fn history(&self) -> Option<MapHistory> {
        Some(MapHistory { newest: Arc::clone(self.map()?), increments: self.increments.iter().cloned().collect() })
    }

    /// This state with only the newest increments that fit into `bytes_max`, and without remembered answers.
    pub(crate) fn with_recent_history(&self, bytes_max: usize) -> Self {
        let mut state = Self { answers: Answers::default(), ..self.clone() };
        while let Some((_, oldest)) = state.increments.pop_front_if(|_| state.increments_bytes > bytes_max) {
            state.increments_bytes -= oldest.len();
        }
        state
    }

    /// This state, gone on to another map by these steps, with one more key and line.
    pub(crate) fn continued(
        mut self,
        map: Arc<PublishedMap>,
        steps: Vec<(Epoch, Bytes)>,
        (key, value): (String, Option<Bytes>),
        line: LogLine,
    ) -> Self {
        (self.map, self.routine_epochs) = (Some(map), 0);
        self.sequence += 1;
        self.time_ms = self.time_ms.max(line.time_ms);
        self.increments_bytes = steps.iter().map(|(_, bytes)| bytes.len()).sum();
        self.increments = steps.into();
        self.set_key(&key, value);
        // The rebuilt monitors start with the cluster key of their configuration file.
        self.set_key(reserved::CLUSTER_KEYS_KEY, None);
        self.log.push_back(line);
        while self.log.len() > LOG_LINES_MAX {
            self.log.pop_front();
        }
        self.forget_increments(None);
        self
    }

    /// All of it as bytes; equal states have equal bytes.
    pub fn snapshot(&self) -> Bytes {
        let stored = StoredState {
            sequence: self.sequence,
            time_ms: self.time_ms,
            map: self.map.as_ref().map(|map| map::encode_map(map.map()).to_vec()),
            increments: self.increments.iter().map(|(epoch, bytes)| (*epoch, bytes.to_vec())).collect(),
            answers: self.answers.store(),
            keys: self.keys.iter().map(|(key, value)| (key.clone(), value.to_vec())).collect(),
            log: self.log.iter().cloned().collect(),
        };
        let mut bytes = encode_versioned(&stored);
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        bytes.into()
    }

    /// The state of a snapshot's bytes.
    ///
    /// # Errors
    /// `Damaged` when the bytes are not what [`State::snapshot`] made, `Invalid` when a later program made them.
    pub fn restore(bytes: &[u8]) -> Result<Self> {
        let Some((body, checksum)) = bytes.split_last_chunk::<4>() else {
            return Err(Error::damaged(format!(
                "cannot restore the snapshot: it is truncated at {} bytes",
                bytes.len()
            )));
        };
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return Err(Error::damaged("cannot restore the snapshot: checksum mismatch"));
        }
        let stored: StoredState = decode_versioned(body, "snapshot")?;
        let map = stored.map.map(|bytes| map::decode_map(&bytes).and_then(PublishedMap::new)).transpose()?;
        let mut state = Self {
            map,
            sequence: stored.sequence,
            time_ms: stored.time_ms,
            answers: Answers::restore(stored.answers),
            increments: stored.increments.into_iter().map(|(epoch, bytes)| (epoch, Bytes::from(bytes))).collect(),
            log: stored.log.into(),
            ..Self::default()
        };
        state.increments_bytes = state.increments.iter().map(|(_, bytes)| bytes.len()).sum();
        for (key, value) in stored.keys {
            state.set_key(&key, Some(value.into()));
        }
        Ok(state)
    }

    /// A short number that equal states share; two monitors with another one at the same entry have diverged.
    pub fn checksum(&self) -> u32 {
        crc32fast::hash(&self.snapshot())
    }

    /// Panics when an invariant does not hold.
    pub fn assert_invariants(&self) {
        self.answers.assert_invariants();
        let mut expected = self.history_base();
        for (epoch, _) in &self.increments {
            expected = expected.next();
            assert_eq!(*epoch, expected, "the kept increments have no gap");
        }
        assert_eq!(expected, self.epoch(), "the kept increments end at the published epoch");
        let bytes: usize = self.increments.iter().map(|(_, bytes)| bytes.len()).sum();
        assert_eq!(bytes, self.increments_bytes, "the bytes of the kept increments are counted right");
        let bytes: usize = self.keys.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert_eq!(bytes, self.keys_bytes, "the bytes of the keys are counted right");
        assert!(self.log.len() <= LOG_LINES_MAX, "the cluster log is bounded");
    }
}
