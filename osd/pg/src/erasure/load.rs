//! The primary's reads in an erasure-coded PG. Metadata and omap come from its own shard, and data from a [`Gather`].
//!
//! The object is not written while a load runs: the operation or the recovery that started the load holds it.

use std::collections::BTreeMap;

use osd_erasure::{Layout, ShardExtent};
use types::{
    Epoch, Error, Extent, ObjectId, Result, StoreRead, StoreReadResult, Time,
    simulation::{Bug, planted},
};
use wire::{PgBody, PushChunk, ShardReply};

use super::{
    gather::{Gather, Progress, Source, Version},
    write::{Needs, OldContent},
};
use crate::{
    CallOutcomes, ClassCalls, PeerId,
    backend::Backend,
    pg::{Pending, Pg},
    recovery::Arrival,
    snapshots::is_trim,
    turn::Turn,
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
    Pull(PeerId, Box<PushChunk>, ShardExtent),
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
    fn results(&mut self, data: Result<Option<&Gather>>) -> Vec<Result<StoreReadResult>> {
        let mut local = std::mem::take(&mut self.local).into_iter();
        let result = |read: &StoreRead| match read {
            StoreRead::Extents { extent, .. } => {
                Ok(StoreReadResult::Extents(data.clone()?.map(|gather| gather.allocation(*extent)).unwrap_or_default()))
            }
            StoreRead::Data { extent, .. } | StoreRead::Unchecked { extent, .. } => {
                Ok(StoreReadResult::Data(match (data.clone()?, self.shard) {
                    (None, _) => bytes::Bytes::new(),
                    (Some(gather), None) => gather.bytes(*extent)?,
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

    /// The object is about to change. Only loads of recovery that was abandoned can still be open for it.
    pub fn cancel(&mut self, object: &ObjectId) {
        self.open.retain(|_, load| {
            let is_recovery = match &load.purpose {
                Purpose::Reads(reads) => reads.shard.is_some(),
                Purpose::Write(..) => false,
                Purpose::Pull(..) => true,
            };
            !is_recovery || load.object != *object
        });
    }

    fn add(&mut self, object: &ObjectId, purpose: Purpose) -> u64 {
        self.next += 1;
        self.open.insert(self.next, Load { object: object.clone(), purpose, gather: None, is_settled: false });
        self.next
    }
}

impl Pg {
    /// Reads an object by logical offsets.
    pub(crate) fn load_from_shards(
        &mut self,
        object: &ObjectId,
        reads: Vec<StoreRead>,
        mut calls: Option<Box<ClassCalls>>,
        pending: Pending,
        turn: &mut Turn<'_>,
    ) {
        if calls.is_none() && !reads.iter().any(is_of_data) {
            return self.read(reads, pending, turn);
        }
        if let Some(calls) = &mut calls {
            calls.use_fetched_data();
        }
        let reads = Reads { reads, calls, pending, shard: None, local: Vec::new(), outcomes: CallOutcomes::new() };
        self.begin_reads(object, Box::new(reads), turn);
    }

    /// Reads an object by the offsets of one shard.
    pub(crate) fn load_shard(
        &mut self,
        object: &ObjectId,
        shard: usize,
        reads: Vec<StoreRead>,
        pending: Pending,
        turn: &mut Turn<'_>,
    ) {
        let (calls, shard) = (None, Some(shard));
        let reads = Reads { reads, calls, pending, shard, local: Vec::new(), outcomes: CallOutcomes::new() };
        self.begin_reads(object, Box::new(reads), turn);
    }

    fn begin_reads(&mut self, object: &ObjectId, reads: Box<Reads>, turn: &mut Turn<'_>) {
        let local = reads.reads.iter().filter(|read| !is_of_data(read)).cloned();
        let local = local.chain([StoreRead::Meta { object: object.clone() }]).collect();
        let calls = reads.calls.clone();
        let number = self.erasure.loads.add(object, Purpose::Reads(reads));
        self.read_and_call(local, calls, Pending::Load(number), turn);
    }

    /// Returns `loaded` if the first write in the object's queue needs no old content.
    pub(crate) fn load_old_content(
        &mut self,
        layout: Layout,
        object: &ObjectId,
        mut loaded: Loaded,
        turn: &mut Turn<'_>,
    ) -> Option<Loaded> {
        let open = self.writes.objects.get(object)?.waiting.front()?;
        if is_trim(&open.op.ops) || loaded.state.existing.is_none() && loaded.candidates.is_empty() {
            return Some(loaded);
        }
        // The plan is a pure function of `loaded`, so the real plan will make the same changes to data and omap.
        let numbers = Numbers { version: self.log.head(), user_version: 0 };
        let effect = plan(object, &open.op, &loaded, numbers).ok().and_then(|plan| plan.effect);
        let needs = effect.map(|effect| Needs::of(layout, object, &effect.transaction, &loaded));
        let Some(needs) = needs.filter(|needs| needs.base.is_some() || !needs.omap_keys.is_empty()) else {
            return Some(loaded);
        };
        self.writes.objects.get_mut(object)?.loading = true;
        loaded.old = Some(Box::default());
        let keys = needs.omap_keys.clone();
        let number = self.erasure.loads.add(object, Purpose::Write(Box::new(loaded), needs));
        // Even without keys the load begins with a store read, so that it never ends inside the caller.
        let reads = if keys.is_empty() {
            StoreRead::Meta { object: object.clone() }
        } else {
            StoreRead::OmapKeys { object: object.clone(), keys }
        };
        self.read(vec![reads], Pending::Load(number), turn);
        None
    }

    /// Decodes the primary's data for a part whose metadata and omap another shard sent.
    pub(crate) fn decode_pulled(
        &mut self,
        layout: Layout,
        shard: usize,
        from: PeerId,
        chunk: PushChunk,
        turn: &mut Turn<'_>,
    ) {
        let is_same =
            |load: &Load| matches!(&load.purpose, Purpose::Pull(source, open, _) if *source == from && **open == chunk);
        let Some(info) = &chunk.info else { return };
        if !self.awaits_part(from, &chunk) || self.erasure.loads.open.values().any(is_same) {
            return;
        }
        // The sender adds omap, or ends the object, once it counts the data as complete.
        let is_rest = chunk.last || !chunk.omap.is_empty();
        let length = if is_rest { info.size } else { self.config.recovery_chunk_bytes };
        let range = ShardExtent { shard, extent: Extent { offset: chunk.data_offset, length } };
        let of = Version { object: chunk.object.clone(), version: chunk.version, size: info.size };
        let number = self.erasure.loads.add(&of.object, Purpose::Pull(from, Box::new(chunk), range));
        let mut gather = Gather::new(layout, of, number << REQUEST_BITS);
        gather.want_shard(range);
        self.begin_gather(number, gather, turn);
    }

    /// The local store has replied.
    pub(crate) fn continue_load(
        &mut self,
        number: u64,
        mut results: Vec<Result<StoreReadResult>>,
        outcomes: CallOutcomes,
        turn: &mut Turn<'_>,
    ) {
        let Backend::Erasure(layout) = self.backend else { return };
        let Some(load) = self.erasure.loads.open.get_mut(&number) else { return };
        let last = results.pop().unwrap_or_else(|| Err(Error::internal("the store returned too few results")));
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
            Purpose::Write(loaded, needs) => needs.check().and(last).map(|result| {
                if let StoreReadResult::Omap(page) = result {
                    loaded.old = Some(Box::new(OldContent::with_omap(page.entries)));
                }
                let mut gather = new_gather(needs.base.clone()?);
                needs.data.iter().for_each(|extent| gather.want_bytes(*extent));
                needs.parity.iter().for_each(|range| gather.want_shard(*range));
                Some(gather)
            }),
            Purpose::Pull(..) => return,
        };
        match gather {
            Ok(Some(gather)) => self.begin_gather(number, gather, turn),
            Ok(None) => self.finish_load(number, Ok(()), turn),
            Err(error) => self.finish_load(number, Err(error), turn),
        }
    }

    fn begin_gather(&mut self, number: u64, gather: Gather, turn: &mut Turn<'_>) {
        let Some(load) = self.erasure.loads.open.get_mut(&number) else { return };
        load.is_settled = gather.of().version <= self.writes.committed_to;
        load.gather = Some(gather);
        self.advance_load(number, turn);
    }

    /// The peers that may have a version, in order of preference: this member, the acting set, all others.
    fn shard_sources(&self, of: &Version) -> Vec<Source> {
        let own = (!self.missing.contains(&of.object)).then_some(Source { peer: self.me, is_likely: true });
        let others = self.peers.keys().copied().filter(|peer| !self.interval.is_acting(*peer));
        let sources = self.others_acting().chain(others).filter_map(|id| {
            let peer = self.peers.get(&id)?;
            let lacks = peer.missing.get(&of.object).is_some_and(|missing| missing.have != Some(of.version));
            let is_current = self.interval.is_member(id) || peer.info.last_update >= of.version;
            let is_likely = is_current && peer.info.backfill.is_past(&of.object);
            let has_copy = peer.info.history.epoch_created > Epoch::ZERO;

            (has_copy && (!lacks || planted(Bug::ShardVersionIgnored))).then_some(Source { peer: id, is_likely })
        });
        own.into_iter().chain(sources).collect()
    }

    fn advance_load(&mut self, number: u64, turn: &mut Turn<'_>) {
        let Some(gather) = self.erasure.loads.open.get(&number).and_then(|load| load.gather.as_ref()) else { return };
        let sources = self.shard_sources(gather.of());
        let Some(Load { gather: Some(gather), is_settled, .. }) = self.erasure.loads.open.get_mut(&number) else {
            return;
        };
        match gather.advance(&sources, turn.now) {
            Progress::Waiting(requests) => {
                for (peer, read) in requests {
                    if !read.extents_only {
                        self.erasure.counters.shard_reads += 1;
                        self.erasure.counters.shard_read_bytes += read.extent.length;
                    }
                    if peer == self.me {
                        self.read_shard(peer, read, turn);
                    } else {
                        self.send(peer, PgBody::ShardRead(read), turn);
                    }
                }
            }
            Progress::Done => {
                self.erasure.counters.decoded_reads += u64::from(gather.decodes());
                self.finish_load(number, Ok(()), turn);
            }
            Progress::Exhausted if *is_settled => self.fail_load(number, turn),
            // A shard may still be waiting for the write. `repeat_loads` asks again.
            Progress::Exhausted => {}
        }
    }

    pub(crate) fn hear_shard_reply(&mut self, from: PeerId, request: u64, reply: ShardReply, turn: &mut Turn<'_>) {
        let number = request >> REQUEST_BITS;
        let Some(Load { gather: Some(gather), .. }) = self.erasure.loads.open.get_mut(&number) else { return };
        if reply == ShardReply::Damaged && self.interval.is_member(from) {
            self.scrub.note_damage(&gather.of().object);
        }
        gather.take(from, request, reply);
        self.advance_load(number, turn);
    }

    /// Turns from slow shards to others, and repeats requests that may be lost: to one peer, or to all.
    pub(crate) fn repeat_loads(&mut self, peer: Option<PeerId>, (slow, lost): (Time, Time), turn: &mut Turn<'_>) {
        let numbers: Vec<u64> = self.erasure.loads.open.keys().copied().collect();
        for number in numbers {
            let Some(Load { gather: Some(gather), is_settled, .. }) = self.erasure.loads.open.get_mut(&number) else {
                continue;
            };
            gather.expire(peer, slow, lost);
            if !*is_settled {
                *is_settled = gather.of().version <= self.writes.committed_to;
                gather.forgive();
            }
            self.advance_load(number, turn);
        }
    }

    fn finish_load(&mut self, number: u64, outcome: Result<()>, turn: &mut Turn<'_>) {
        let Some(Load { object, purpose, gather, .. }) = self.erasure.loads.open.remove(&number) else { return };
        match purpose {
            Purpose::Reads(mut reads) => {
                if let Some(extent) = reads.outcomes.needs.map(widened)
                    && let Some(calls) = &mut reads.calls
                {
                    let bytes = gather.ok_or_else(|| Error::internal("a class method read an absent object"));
                    calls.add_fetched(extent, outcome.and(bytes).and_then(|gather| gather.bytes(extent)));
                    return self.begin_reads(&object, reads, turn);
                }
                let results = reads.results(outcome.map(|()| gather.as_ref()));
                self.continue_pending(reads.pending, results, reads.outcomes, turn);
            }
            Purpose::Write(mut loaded, _) => {
                if let (Some(old), Some(gather)) = (&mut loaded.old, gather) {
                    old.set_data(gather.into_data());
                }
                self.resume_write(&object, outcome.map(|()| *loaded), turn);
            }
            Purpose::Pull(from, mut chunk, range) => {
                let Some(gather) = gather else { return };
                match gather.shard_bytes(range) {
                    Ok(data) => {
                        chunk.data = data;
                        self.receive_pulled(from, &Arrival::whole(*chunk), turn);
                    }
                    // The pull is repeated later.
                    Err(error) => tracing::warn!(pg = %self.pg, %object, %error, "cannot decode a shard"),
                }
            }
        }
    }

    /// The reachable shards do not suffice.
    fn fail_load(&mut self, number: u64, turn: &mut Turn<'_>) {
        let Some(Load { gather: Some(gather), purpose, .. }) = self.erasure.loads.open.get(&number) else { return };
        let Version { object, version, .. } = gather.of().clone();
        let is_clients = match purpose {
            Purpose::Reads(reads) => reads.shard.is_none(),
            Purpose::Write(..) => true,
            Purpose::Pull(..) => false,
        };
        if is_clients && gather.has_met_damage() && self.absent_witnesses().is_empty() {
            // No OSD can return with another shard, so waiting is useless. Other ranges of the object stay readable.
            self.give_damaged_up(object.clone(), version);
            let error = Error::damaged(format!("too few intact shards of object {} remain to decode it", object.name));
            return self.finish_load(number, Err(error), turn);
        }
        let Some(Load { object: head, purpose, .. }) = self.erasure.loads.open.remove(&number) else { return };
        let is_wanted = match &purpose {
            Purpose::Reads(reads) => match &reads.pending {
                Pending::PushLoad(_, target) => self.hold_push(&object, *target),
                _ => true,
            },
            Purpose::Write(..) => true,
            Purpose::Pull(..) => self.recovery.pulls.remove(&object).is_some(),
        };
        if !is_wanted {
            return;
        }
        tracing::warn!(pg = %self.pg, %object, %version, "too few shards are reachable to decode an object");
        self.erasure.undecodable.insert(object.clone(), version, is_clients);
        match purpose {
            Purpose::Reads(reads) => match reads.pending {
                Pending::ReadLoad(arrival) => self.read_later(arrival, turn),
                Pending::WriteLoad(_) => self.restart_write(&head, turn),
                _ => {}
            },
            Purpose::Write(..) => self.restart_write(&head, turn),
            Purpose::Pull(..) => self.note_source_failed(&object, turn),
        }
    }
}

/// The version that the primary's own shard has; `None` if the object does not exist.
fn version_of(object: &ObjectId, meta: Result<StoreReadResult>) -> Result<Option<Version>> {
    let StoreReadResult::Meta(meta) = meta? else {
        return Err(Error::internal("the store returned an unexpected result"));
    };
    Ok(ObjectState::new(meta)?.existing.map(|existing| Version::of(object, &existing)))
}
