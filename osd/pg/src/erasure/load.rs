//! The primary's reads in an erasure-coded PG. Metadata and omap come from its own shard, and data from a [`Gather`].
//!
//! The object is not written while a load runs: the operation or the recovery that started the load holds it.

use std::collections::BTreeMap;

use bytes::Bytes;
use osd_erasure::ShardExtent;
use types::{
    Epoch, Error, Extent, LogVersion, ObjectId, Result, StoreRead, StoreReadResult, Time,
    simulation::{Bug, planted},
};
use wire::{ChangedPart, ClientOp, MissingObject, PgBody, ShardReply};

use super::{
    Erasure, ErasureHandler,
    gather::{Gather, Progress, Source, Version},
    write::Needs,
};
use crate::{
    CallOutcomes, ClassCalls, PeerId,
    outbox::{FollowUp, Outbox, Pending},
    ranges::RangeServer,
    recovery::joined,
    snapshots::is_trim,
    write::{Loaded, Numbers, ObjectState, plan},
};

/// A request's number is its load's number, shifted by this, plus a count.
const REQUEST_BITS: u32 = 24;
/// A class method's read is widened to multiples of this, since the method runs again after each fetch.
const CALL_READ_BYTES: u64 = 64 << 10;

/// The loads of this interval.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    open: BTreeMap<u64, Load>,
    next: u64,
}

#[derive(Debug)]
struct Load {
    /// The object of the operation. A snapshot rollback gathers from a clone of it.
    object: ObjectId,
    purpose: Purpose,
    /// `None` while the local store is read.
    gather: Option<Gather>,
    /// Every member had committed the version when the gather began, so a shard that lacks it will not get it later.
    is_settled: bool,
}

#[derive(Debug)]
enum Purpose {
    Reads(Box<Reads>),
    /// The old content that a write needs.
    Write(Box<Loaded>, Needs),
    /// The primary's own data for a part that it pulled.
    Pull(PeerId, Box<ChangedPart>, Vec<ShardExtent>),
}

/// The work that waits for a load.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A client's read, by its arrival number.
    Read(u64),
    /// The first write in this object's queue.
    Write(ObjectId),
    Push(PeerId),
    Pull,
    /// A scrub, by its chunk's number.
    Probe(u64),
}

impl Waiter {
    pub fn is_client(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Write(_))
    }
}

/// Store reads whose results go to `pending` as if the store had the whole object.
#[derive(Debug)]
struct Reads {
    reads: Vec<StoreRead>,
    calls: Option<Box<ClassCalls>>,
    pending: Pending,
    /// For a push: the shard to which the offsets refer. Otherwise they are logical.
    shard: Option<usize>,
    /// The results of the reads that are not [`is_of_data`].
    local: Vec<Result<StoreReadResult>>,
    outcomes: CallOutcomes,
}

fn is_of_data(read: &StoreRead) -> bool {
    matches!(read, StoreRead::Data { .. } | StoreRead::Unchecked { .. } | StoreRead::Extents { .. })
}

fn widened(extent: Extent) -> Extent {
    let offset = extent.offset / CALL_READ_BYTES * CALL_READ_BYTES;
    Extent { offset, length: extent.end().next_multiple_of(CALL_READ_BYTES) - offset }
}

impl Reads {
    fn want(&self, gather: &mut Gather) {
        if let Some(extent) = self.outcomes.needs {
            return gather.want_bytes(widened(extent));
        }
        for read in &self.reads {
            match (read, self.shard) {
                (StoreRead::Data { extent, .. }, Some(shard)) => {
                    gather.want_shard(ShardExtent { shard, extent: *extent })
                }
                (StoreRead::Data { extent, .. } | StoreRead::Unchecked { extent, .. }, _) => gather.want_bytes(*extent),
                (StoreRead::Extents { extent, .. }, _) => gather.want_allocation(*extent),
                _ => {}
            }
        }
    }

    /// The results in the order of the reads. `data` is `Ok(None)` if the object does not exist.
    fn results(
        &mut self,
        data: Result<Option<&Gather>>,
        concatenate: fn(&[Bytes]) -> Bytes,
    ) -> Vec<Result<StoreReadResult>> {
        let mut local = std::mem::take(&mut self.local).into_iter();
        let result = |read: &StoreRead| match read {
            StoreRead::Extents { extent, .. } => {
                Ok(StoreReadResult::Extents(data.clone()?.map(|gather| gather.allocation(*extent)).unwrap_or_default()))
            }
            StoreRead::Data { extent, .. } | StoreRead::Unchecked { extent, .. } => {
                Ok(StoreReadResult::Data(match (data.clone()?, self.shard) {
                    (None, _) => Bytes::new(),
                    (Some(gather), None) => concatenate(&gather.chunks(*extent)?),
                    (Some(gather), Some(shard)) => gather.shard_bytes(ShardExtent { shard, extent: *extent })?,
                }))
            }
            _ => local.next().unwrap_or_else(|| Err(Error::internal("the store returned too few results"))),
        };
        self.reads.iter().map(result).collect()
    }
}

impl Loads {
    pub fn clear(&mut self) {
        self.open.clear();
    }

    fn add(&mut self, object: &ObjectId, purpose: Purpose) -> u64 {
        self.next += 1;
        self.open.insert(self.next, Load { object: object.clone(), purpose, gather: None, is_settled: false });
        self.next
    }
}

impl Erasure {
    /// Reads an object by logical offsets.
    pub(crate) fn load_from_shards(
        &mut self,
        object: &ObjectId,
        reads: Vec<StoreRead>,
        mut calls: Option<Box<ClassCalls>>,
        pending: Pending,
        out: &mut Outbox,
    ) {
        if calls.is_none() && !reads.iter().any(is_of_data) {
            return out.read(reads, pending);
        }
        if let Some(calls) = &mut calls {
            calls.use_fetched_data();
        }
        let reads = Reads { reads, calls, pending, shard: None, local: Vec::new(), outcomes: CallOutcomes::new() };
        self.begin_reads(object, Box::new(reads), out);
    }

    /// Reads an object by the offsets of one shard.
    pub(crate) fn load_shard(
        &mut self,
        object: &ObjectId,
        shard: usize,
        reads: Vec<StoreRead>,
        pending: Pending,
        out: &mut Outbox,
    ) {
        let (calls, shard) = (None, Some(shard));
        let reads = Reads { reads, calls, pending, shard, local: Vec::new(), outcomes: CallOutcomes::new() };
        self.begin_reads(object, Box::new(reads), out);
    }

    fn begin_reads(&mut self, object: &ObjectId, reads: Box<Reads>, out: &mut Outbox) {
        let local = reads.reads.iter().filter(|read| !is_of_data(read)).cloned();
        let local = local.chain([StoreRead::Meta { object: object.clone() }]).collect();
        let calls = reads.calls.clone();
        let number = self.loads.add(object, Purpose::Reads(reads));
        out.read_and_call(local, calls, Pending::Load(number));
    }

    /// Returns `loaded` if the write needs no old content. Otherwise starts to read that content.
    pub(crate) fn load_old_content(
        &mut self,

        object: &ObjectId,
        op: &ClientOp,
        mut loaded: Loaded,
        out: &mut Outbox,
    ) -> Option<Loaded> {
        if is_trim(&op.ops) || loaded.state.existing.is_none() && loaded.candidates.is_empty() {
            return Some(loaded);
        }
        // The plan is a pure function of `loaded`, so the real plan will make the same changes to data and omap.
        let numbers = Numbers { version: LogVersion::ZERO, user_version: 0 };
        let effect = plan(object, op, &loaded, numbers).ok().and_then(|plan| plan.effect);
        let needs = effect.map(|effect| Needs::of(self.layout, object, &effect.transaction, &loaded));
        let Some(needs) =
            needs.filter(|needs| needs.base.is_some() || !needs.omap_keys.is_empty() || !needs.omap_ranges.is_empty())
        else {
            return Some(loaded);
        };

        loaded.old = Some(Box::default());
        let keys = needs.omap_keys.clone();
        let number = self.loads.add(object, Purpose::Write(Box::new(loaded), needs));
        // Even without keys the load begins with a store read, so that it never ends inside the caller.
        let reads = if keys.is_empty() {
            StoreRead::Meta { object: object.clone() }
        } else {
            StoreRead::OmapKeys { object: object.clone(), keys }
        };
        out.read(vec![reads], Pending::Load(number));
        None
    }

    /// The numbers of the loads in progress.
    pub(crate) fn open_loads(&self) -> Vec<u64> {
        self.loads.open.keys().copied().collect()
    }

    /// The object is about to change. Only loads of abandoned recovery or scrubs can still be open for it.
    pub(crate) fn cancel_loads(&mut self, object: &ObjectId) {
        self.loads.open.retain(|_, load| {
            let is_recovery = match &load.purpose {
                Purpose::Reads(reads) => reads.shard.is_some() || matches!(reads.pending, Pending::ScrubProbe(_)),
                Purpose::Write(..) => false,
                Purpose::Pull(..) => true,
            };
            !is_recovery || load.object != *object
        });
    }
}

impl ErasureHandler<'_> {
    /// Decodes the primary's data for a part whose metadata and omap another shard sent.
    pub(crate) fn decode_pulled(&mut self, from: PeerId, chunk: ChangedPart) {
        let is_same =
            |load: &Load| matches!(&load.purpose, Purpose::Pull(source, open, _) if *source == from && **open == chunk);
        let (Some(info), Some(shard)) = (&chunk.part.info, self.view.me.shard.position()) else { return };
        if self.erasure.loads.open.values().any(is_same) {
            return;
        }
        let extents = chunk.extents.iter().filter(|extent| extent.length > 0);
        let ranges: Vec<ShardExtent> = extents.map(|&extent| ShardExtent { shard, extent }).collect();
        let of = Version { object: chunk.part.object.clone(), version: chunk.part.version, size: info.size };
        let number = self.erasure.loads.add(&of.object, Purpose::Pull(from, Box::new(chunk), ranges.clone()));
        let mut gather = Gather::new(self.erasure.layout, of, number << REQUEST_BITS);
        ranges.into_iter().for_each(|range| gather.want_shard(range));
        self.begin_gather(number, gather);
    }

    /// The local store has replied.
    pub(crate) fn continue_load(
        &mut self,
        number: u64,
        mut results: Vec<Result<StoreReadResult>>,
        outcomes: CallOutcomes,
    ) {
        let layout = self.erasure.layout;
        let Some(load) = self.erasure.loads.open.get_mut(&number) else { return };
        let last = results.pop().unwrap_or_else(|| Err(Error::internal("the store returned too few results")));
        if let (Purpose::Write(loaded, needs), Ok(result)) = (&mut load.purpose, &last)
            && let Some(read) = needs.read_omap(&load.object, result, loaded.old.get_or_insert_default())
        {
            return self.out.read(vec![read], Pending::Load(number));
        }
        let new_gather = |of| Gather::new(layout, of, number << REQUEST_BITS);
        let gather = match &mut load.purpose {
            Purpose::Reads(reads) => {
                (reads.local, reads.outcomes) = (results, outcomes);
                version_of(&load.object, last).map(|of| {
                    let mut gather = new_gather(of?);
                    reads.want(&mut gather);
                    Some(gather)
                })
            }
            Purpose::Write(_, needs) => needs.check().and(last).map(|_| {
                let mut gather = new_gather(needs.base.clone()?);
                needs.data.iter().for_each(|extent| gather.want_bytes(*extent));
                needs.parity.iter().for_each(|range| gather.want_shard(*range));
                Some(gather)
            }),
            Purpose::Pull(..) => return,
        };
        match gather {
            Ok(Some(gather)) => self.begin_gather(number, gather),
            Ok(None) => self.finish_load(number, Ok(())),
            Err(error) => self.finish_load(number, Err(error)),
        }
    }

    fn begin_gather(&mut self, number: u64, gather: Gather) {
        let Some(load) = self.erasure.loads.open.get_mut(&number) else { return };
        load.is_settled = gather.of().version <= self.committed_to;
        load.gather = Some(gather);
        self.advance_load(number);
    }

    /// The peers that may have a version, in order of preference: this member, the acting set, all others.
    fn shard_sources(&self, of: &Version) -> Vec<Source> {
        // A shard that is marked as damaged is missing without an older version. Its other blocks are intact.
        let is_stale = |missing: &MissingObject| missing.have.is_some_and(|have| have != of.version);
        let missing = self.meta.missing().get(&of.object);
        let own =
            (!missing.is_some_and(is_stale)).then_some(Source { peer: self.view.me, is_likely: missing.is_none() });
        let others = self.peers.keys().copied().filter(|peer| !self.view.interval.is_acting(*peer));
        let sources = self.view.others_acting().chain(others).filter_map(|id| {
            let peer = self.peers.get(&id)?;
            let missing = peer.missing.get(&of.object).filter(|_| !planted(Bug::ShardVersionIgnored));
            let is_current = self.view.interval.is_member(id) || peer.info.last_update >= of.version;
            let is_likely = is_current
                && missing.is_none_or(|missing| missing.have == Some(of.version))
                && peer.info.backfill.is_past(&of.object);
            let has_copy = peer.info.history.epoch_created > Epoch::ZERO;

            (has_copy && !missing.is_some_and(is_stale)).then_some(Source { peer: id, is_likely })
        });
        own.into_iter().chain(sources).collect()
    }

    fn advance_load(&mut self, number: u64) {
        let Some(gather) = self.erasure.loads.open.get(&number).and_then(|load| load.gather.as_ref()) else { return };
        let sources = self.shard_sources(gather.of());
        let Some(Load { gather: Some(gather), is_settled, .. }) = self.erasure.loads.open.get_mut(&number) else {
            return;
        };
        match gather.advance(&sources, self.out.now) {
            Progress::Waiting(requests) => {
                for (peer, read) in requests {
                    if !read.extents_only {
                        self.erasure.counters.shard_reads += 1;
                        self.erasure.counters.shard_read_bytes += read.extent.length;
                    }
                    if peer == self.view.me {
                        let mut server = RangeServer { view: self.view, out: self.out };
                        if self.meta.missing().contains(&read.object) {
                            server.handle_shard_read(peer, read)
                        } else {
                            server.read_shard(peer, read)
                        }
                    } else {
                        self.out.send(self.view, peer, PgBody::ShardRead(read));
                    }
                }
            }
            Progress::Done => {
                self.erasure.counters.decoded_reads += u64::from(gather.decodes());
                self.finish_load(number, Ok(()));
            }
            Progress::Exhausted if *is_settled => self.fail_load(number),
            // A shard may still be waiting for the write. `resend_loads` asks again.
            Progress::Exhausted => {}
        }
    }

    pub(crate) fn handle_shard_reply(&mut self, from: PeerId, request: u64, reply: ShardReply) {
        let number = request >> REQUEST_BITS;
        let Some(Load { gather: Some(gather), .. }) = self.erasure.loads.open.get_mut(&number) else { return };
        if reply == ShardReply::Damaged && self.view.interval.is_member(from) {
            self.out.follow_up(FollowUp::ShardDamaged(gather.of().object.clone()));
        }
        gather.take(from, request, reply);
        self.advance_load(number);
    }

    fn finish_load(&mut self, number: u64, outcome: Result<()>) {
        let Some(Load { object, purpose, gather, .. }) = self.erasure.loads.open.remove(&number) else { return };
        match purpose {
            Purpose::Reads(mut reads) => {
                if let Some(extent) = reads.outcomes.needs.map(widened)
                    && let Some(calls) = &mut reads.calls
                {
                    let bytes = gather.ok_or_else(|| Error::internal("a class method read an absent object"));
                    calls.add_fetched(extent, outcome.and(bytes).and_then(|gather| gather.bytes(extent)));
                    return self.erasure.begin_reads(&object, reads, self.out);
                }
                let results =
                    reads.results(outcome.map(|()| gather.as_ref()), self.view.config.shard_memory.concatenate);
                self.out.follow_up(FollowUp::ShardsRead(reads.pending, results, reads.outcomes));
            }
            Purpose::Write(mut loaded, _) => {
                if let (Some(old), Some(gather)) = (&mut loaded.old, gather) {
                    let base = gather.of();
                    let current = loaded.state.existing.as_ref().map(|existing| existing.info.version);
                    assert!(
                        base.object.is_clone() || current == Some(base.version),
                        "erasure.version: a write of {object} at {current:?} read shards of {}",
                        base.version
                    );
                    old.set_data(gather.into_data());
                }
                self.out.follow_up(FollowUp::OldContentRead(object, outcome.map(|()| loaded)));
            }
            Purpose::Pull(from, mut chunk, ranges) => {
                let Some(gather) = gather else { return };
                match ranges.into_iter().map(|range| gather.shard_bytes(range)).collect::<Result<_>>() {
                    Ok(data) => {
                        chunk.part.data = joined(data);
                        self.out.follow_up(FollowUp::Decoded(from, chunk));
                    }
                    // The pull is repeated later.
                    Err(error) => tracing::warn!(pg = %self.view.pg, %object, %error, "cannot decode a shard"),
                }
            }
        }
    }

    /// The reachable shards do not suffice.
    fn fail_load(&mut self, number: u64) {
        let Some(Load { object: head, gather: Some(gather), purpose, .. }) = self.erasure.loads.open.get(&number)
        else {
            return;
        };
        let Version { object, version, .. } = gather.of().clone();
        let waiter = match purpose {
            Purpose::Reads(reads) => match reads.pending {
                Pending::ReadLoad(arrival) => Waiter::Read(arrival),
                Pending::PushLoad(_, target, _) => Waiter::Push(target),
                Pending::ScrubProbe(number) => Waiter::Probe(number),
                _ => Waiter::Write(head.clone()),
            },
            Purpose::Write(..) => Waiter::Write(head.clone()),
            Purpose::Pull(..) => Waiter::Pull,
        };
        if waiter.is_client() && gather.has_met_damage() && self.meta.awaited_peers(self.view, self.peers).is_empty() {
            // No OSD can return with another shard, so waiting is useless. Other ranges of the object stay readable.
            let error = Error::damaged(format!("too few intact shards of object {} remain to decode it", object.name));
            self.out.follow_up(FollowUp::Unreadable(object, version));
            return self.finish_load(number, Err(error));
        }
        self.erasure.loads.open.remove(&number);
        self.out.follow_up(FollowUp::Undecodable(object, version, waiter));
    }

    /// Turns from slow shards to others, and repeats requests that may be lost: to one peer, or to all.
    pub(crate) fn resend_load(&mut self, number: u64, peer: Option<PeerId>, (slow, lost): (Time, Time)) {
        let Some(Load { gather: Some(gather), is_settled, .. }) = self.erasure.loads.open.get_mut(&number) else {
            return;
        };
        gather.expire(peer, slow, lost);
        if !*is_settled {
            *is_settled = gather.of().version <= self.committed_to;
            gather.forgive();
        }
        self.advance_load(number);
    }
}

/// The version that the primary's own shard has; `None` if the object does not exist.
fn version_of(object: &ObjectId, meta: Result<StoreReadResult>) -> Result<Option<Version>> {
    let StoreReadResult::Meta(meta) = meta? else {
        return Err(Error::internal("the store returned an unexpected result"));
    };
    Ok(ObjectState::new(meta)?.existing.map(|existing| Version::of(object, &existing)))
}
