//! Direct reads: the primary names an object's version, and the client reads that version from the data shards
//! (decision 0490; `wire` describes the messages), or from a replica that is nearer than the primary (decision 0820).
//!
//! Owns: which reads may be referred, their requests to shards, and the OSDs to avoid. Does not know: how the table
//! repeats an operation.
//!
//! Invariants
//! 1. Only the first sending of an operation allows a referral. Every repeat is an ordinary read through the primary.
//! 2. A direct read completes only if every part has the version and the size that the referral names.
//! 3. Each request to a shard has a request id of its own, so its reply is never taken for the primary's.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    time::Duration,
};

use bytes::Bytes;
use map::{ErasureLayout, PublishedMap, ROOM_DETOUR_BYTES_MIN};
use types::{Extent, OsdId, Release, Time, simulation::SituationBug};
use wire::{OpFailure, OpSuccess, SubOpResult, direct_read_of};

use crate::{Submission, nearness::Nearness, operation::Lane, target::Interval};

/// How long the shards may take. A primary waits as long before it decodes from other shards.
const SHARD_TIMEOUT: Duration = Duration::from_secs(1);
/// How long reads go through the primary after a shard's OSD timed out or lost its session. The monitors mark a dead
/// OSD down within this time.
const AVOID_FOR: Duration = Duration::from_secs(10);

/// A replica is read like the only data shard of a code.
const REPLICA_LAYOUT: ErasureLayout = ErasureLayout { data_shards: 1, parity_shards: 0, stripe_unit: u32::MAX };

/// An operation's lane and sequence.
pub(crate) type Key = (Lane, u64);

/// How a client's direct reads have ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DirectReadCounts {
    /// Reads whose data came from the shards.
    pub completed: u64,
    /// Reads that were referred to the shards, and then repeated through the primary.
    pub fallbacks: u64,
}

/// A direct read and the parts that have arrived. [`crate::Table::next_direct_read`] returns only complete ones.
#[derive(Debug)]
pub struct DirectRead {
    referral: OpSuccess,
    /// The index of the `Read` among the sub-operations.
    step: usize,
    layout: ErasureLayout,
    size: u64,
    /// The logical range, up to the end of the object.
    range: Extent,
    /// By shard position. Empty for a shard that holds nothing of the range.
    parts: Vec<Bytes>,
}

impl DirectRead {
    /// The operation's result. `concatenate` copies the data, so a shell calls this without holding a lock.
    pub fn finish(mut self, concatenate: impl FnOnce(&[Bytes]) -> Bytes) -> OpSuccess {
        let unit = u64::from(self.layout.stripe_unit);
        let (mut chunks, mut at) = (Vec::new(), self.range.offset);
        while at < self.range.end() {
            let length = (unit - at % unit).min(self.range.end() - at);
            let position = index(at / unit % u64::from(self.layout.data_shards));
            chunks.push(self.parts[position].split_to(index(length)));
            at += length;
        }
        let data =
            if self.layout == REPLICA_LAYOUT && chunks.len() == 1 { chunks.remove(0) } else { concatenate(&chunks) };
        self.referral.results[self.step] = SubOpResult::Data(data);
        self.referral
    }

    /// The range of a data shard that holds bytes of the read. It may be empty.
    fn extent_on(&self, position: u8) -> Extent {
        let unit = u64::from(self.layout.stripe_unit);
        let width = unit * u64::from(self.layout.data_shards);
        let bytes_before =
            |at: u64| at / width * unit + (at % width).saturating_sub(u64::from(position) * unit).min(unit);
        let offset = bytes_before(self.range.offset);
        Extent { offset, length: bytes_before(self.range.end()) - offset }
    }

    /// Keeps a shard's reply if it is exactly the wanted part. Returns whether it was.
    fn accept(&mut self, position: u8, outcome: Result<OpSuccess, OpFailure>) -> bool {
        let Ok(OpSuccess { version, results, .. }) = outcome else { return false };
        let Ok([SubOpResult::Stat { size, .. }, SubOpResult::Data(data)]) = <[_; 2]>::try_from(results) else {
            return false;
        };
        let is_current = (version, size) == (self.referral.version, self.size);
        let bug =
            if self.layout == REPLICA_LAYOUT { SituationBug::StaleReplicaRead } else { SituationBug::StaleShardRead };
        let is_right = (is_current || bug.is_planted()) && data.len() as u64 == self.extent_on(position).length;
        if is_right {
            self.parts[usize::from(position)] = data;
        }
        is_right
    }
}

fn index(value: u64) -> usize {
    usize::try_from(value).expect("a stripe unit and a shard's position fit in usize")
}

/// The index, the range and the object's size, if a reply is a referral.
pub(crate) fn referral_of(submission: &Submission, success: &OpSuccess) -> Option<(usize, Extent, u64)> {
    let (step, extent) = direct_read_of(&submission.ops, submission.may_fail)?;
    let SubOpResult::Stat { size, .. } = success.results.get(step)? else { return None };
    Some((step, extent, *size))
}

/// A request to one shard.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ShardRequest {
    pub sequence: u64,
    pub to: OsdId,
    pub position: u8,
    pub extent: Extent,
}

#[derive(Debug)]
enum Phase {
    /// The primary may still send a referral.
    Offered,
    Fetching {
        read: Box<DirectRead>,
        awaited: Vec<ShardRequest>,
        deadline: Time,
    },
    /// The operation waits to be repeated.
    Failed,
}

/// What a shard's reply has led to.
pub(crate) enum Progress {
    Waiting,
    Complete(Box<DirectRead>),
    Failed,
}

/// The direct reads of one table.
#[derive(Debug, Default)]
pub(crate) struct DirectReads {
    /// `None` while direct reads are off.
    bytes_min: Option<u64>,
    open: BTreeMap<Key, Phase>,
    /// The operation of each awaited request, by the request's sequence.
    requests: BTreeMap<u64, Key>,
    /// Until when each OSD is avoided. Bounded by the map's OSDs.
    avoided: BTreeMap<OsdId, Time>,
    /// Complete reads with their callers' handles, until the shell takes them.
    complete: VecDeque<(u64, Box<DirectRead>)>,
    counts: DirectReadCounts,
    nearness: Nearness,
}

impl DirectReads {
    pub fn set_bytes_min(&mut self, bytes_min: Option<u64>) {
        self.bytes_min = bytes_min;
    }

    pub fn set_own_address(&mut self, address: IpAddr) {
        self.nearness = Nearness::of(address);
    }

    pub fn counts(&self) -> DirectReadCounts {
        self.counts
    }

    /// Whether a direct read is possible and worth its second request. A smaller read is worth it if its data then stays
    /// in the client's room.
    pub fn suits(&mut self, now: Time, map: &PublishedMap, interval: &Interval, submission: &Submission) -> bool {
        let Some(bytes_min) = self.bytes_min else { return false };
        let Some((_, extent)) = direct_read_of(&submission.ops, submission.may_fail) else { return false };
        if extent.length >= bytes_min {
            return self.sources(now, map, interval).is_some();
        }
        if extent.length < ROOM_DETOUR_BYTES_MIN || !map.has_rooms() {
            return false;
        }
        match (self.sources(now, map, interval), interval.primary) {
            (Some((REPLICA_LAYOUT, replicas)), Some((primary, _))) => map.far_room(primary, replicas[0]).is_some(),
            _ => false,
        }
    }

    /// The layout and the OSDs from which a PG can be read directly now: all data shards, or the nearest replica.
    pub fn sources(
        &mut self,
        now: Time,
        map: &PublishedMap,
        interval: &Interval,
    ) -> Option<(ErasureLayout, Vec<OsdId>)> {
        let pool = map.pools.get(&interval.pg.pool)?;
        let is_usable = |osd: &OsdId| map.is_up(*osd) && self.avoided.get(osd).is_none_or(|until| *until <= now);
        let usable_at = |position: u32| interval.osd_at(index(position.into())).filter(is_usable);
        match pool.erasure() {
            Some(layout) if map.daemons_support(Release::FOURTH) => {
                Some((layout, (0..layout.data_shards).map(usable_at).collect::<Option<_>>()?))
            }
            None if map.daemons_support(Release::SEVENTH) => {
                self.nearness.follow(map);
                let replica =
                    self.nearness.nearer_than(map, interval.primary?.0, (0..pool.size).filter_map(usable_at))?;
                Some((REPLICA_LAYOUT, vec![replica]))
            }
            _ => None,
        }
    }

    pub fn offer(&mut self, key: Key) {
        self.open.insert(key, Phase::Offered);
    }

    pub fn is_offered(&self, key: Key) -> bool {
        matches!(self.open.get(&key), Some(Phase::Offered))
    }

    /// Whether an earlier operation of the lane is, or may become, a direct read.
    pub fn has_earlier(&self, (lane, sequence): Key) -> bool {
        self.open.range((lane, 0)..(lane, sequence)).next().is_some()
    }

    /// Follows a referral. Returns the requests to send, numbered by `next_sequence`.
    pub fn fetch(
        &mut self,
        now: Time,
        key: Key,
        (referral, submission): (OpSuccess, &Submission),
        (layout, sources): (ErasureLayout, Vec<OsdId>),
        mut next_sequence: impl FnMut() -> u64,
    ) -> Vec<ShardRequest> {
        let (step, extent, size) = referral_of(submission, &referral).expect("the table recognized the referral");
        let range = Extent { length: extent.end().min(size).saturating_sub(extent.offset), ..extent };
        let parts = vec![Bytes::new(); sources.len()];
        let read = Box::new(DirectRead { referral, step, layout, size, range, parts });
        let request = |(position, to)| {
            let extent = read.extent_on(position);
            (extent.length > 0).then(|| ShardRequest { sequence: next_sequence(), to, position, extent })
        };
        let awaited: Vec<ShardRequest> = (0..).zip(sources).filter_map(request).collect();
        self.requests.extend(awaited.iter().map(|request| (request.sequence, key)));
        self.open.insert(key, Phase::Fetching { read, awaited: awaited.clone(), deadline: now + SHARD_TIMEOUT });
        awaited
    }

    /// Takes the reply to a request. `None` if no direct read awaits it.
    pub fn receive(&mut self, sequence: u64, outcome: Result<OpSuccess, OpFailure>) -> Option<(Key, Progress)> {
        let key = self.requests.remove(&sequence)?;
        let Some(Phase::Fetching { read, awaited, .. }) = self.open.get_mut(&key) else { return None };
        let request = awaited.swap_remove(awaited.iter().position(|request| request.sequence == sequence)?);
        if !read.accept(request.position, outcome) {
            return Some((key, Progress::Failed));
        }
        if !awaited.is_empty() {
            return Some((key, Progress::Waiting));
        }
        let Some(Phase::Fetching { read, .. }) = self.open.remove(&key) else { return None };
        Some((key, Progress::Complete(read)))
    }

    pub fn complete(&mut self, handle: u64, read: Box<DirectRead>) {
        self.counts.completed += 1;
        self.complete.push_back((handle, read));
    }

    pub fn next_complete(&mut self) -> Option<(u64, Box<DirectRead>)> {
        self.complete.pop_front()
    }

    /// When the operation's shards time out.
    pub fn deadline(&self, key: Key) -> Option<Time> {
        let Phase::Fetching { deadline, .. } = self.open.get(&key)? else { return None };
        Some(*deadline)
    }

    /// Restarts the timeout at `moved` if the operation awaits a part from this OSD. Returns whether it does.
    pub fn note_slow_link(&mut self, key: Key, osd: OsdId, moved: Time) -> bool {
        let Some(Phase::Fetching { awaited, deadline, .. }) = self.open.get_mut(&key) else { return false };
        let is_awaited = awaited.iter().any(|request| request.to == osd);
        if is_awaited {
            *deadline = (moved + SHARD_TIMEOUT).max(*deadline);
        }
        is_awaited
    }

    /// Whether the operation's shards have timed out. If so, their OSDs are avoided from now on.
    pub fn expire(&mut self, now: Time, key: Key) -> bool {
        let Some(Phase::Fetching { awaited, deadline, .. }) = self.open.get(&key) else { return false };
        if *deadline <= now {
            self.avoided.extend(awaited.iter().map(|request| (request.to, now + AVOID_FOR)));
        }
        *deadline <= now
    }

    /// The operations that await a part from an OSD whose session has ended. If there are any, the OSD is avoided.
    pub fn lose_session(&mut self, now: Time, osd: OsdId) -> Vec<Key> {
        let awaits_osd = |phase: &Phase| match phase {
            Phase::Fetching { awaited, .. } => awaited.iter().any(|request| request.to == osd),
            Phase::Offered | Phase::Failed => false,
        };
        let keys: Vec<Key> = self.open.iter().filter(|(_, phase)| awaits_osd(phase)).map(|(key, _)| *key).collect();
        if !keys.is_empty() {
            self.avoided.insert(osd, now + AVOID_FOR);
        }
        keys
    }

    /// Drops the parts of a referred read. Later writes wait until the operation is repeated.
    pub fn fail(&mut self, key: Key) {
        self.forget(key);
        self.open.insert(key, Phase::Failed);
    }

    /// The operation is sent again. Returns whether it had been referred.
    pub fn repeat(&mut self, key: Key) -> bool {
        let was_referred = matches!(self.open.get(&key), Some(Phase::Fetching { .. } | Phase::Failed));
        self.counts.fallbacks += u64::from(was_referred);
        self.forget(key);
        was_referred
    }

    pub fn forget(&mut self, key: Key) {
        if let Some(Phase::Fetching { awaited, .. }) = self.open.remove(&key) {
            for request in awaited {
                self.requests.remove(&request.sequence);
            }
        }
    }

    /// Panics if anything is kept for an operation that is not open, or for a request that is not awaited.
    pub fn assert_invariants(&self, is_open: impl Fn(Key) -> bool) {
        let mut requests = BTreeMap::new();
        for (key, phase) in &self.open {
            assert!(is_open(*key), "a direct read belongs to an open operation");
            if let Phase::Fetching { awaited, .. } = phase {
                requests.extend(awaited.iter().map(|request| (request.sequence, *key)));
            }
        }
        assert_eq!(self.requests, requests, "exactly the awaited requests are known");
    }
}
