//! Collects ranges of shards of one object version, from whichever peers can give them. Pure: it does no I/O.
//!
//! A range comes from the shard that holds it. If that shard is absent, damaged or slow, the same columns come from k
//! other shards instead. If damage leaves too few shards, the gather bisects the columns and decodes one window after
//! the other. It fails only if the same block is unavailable on more than m shards.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use osd_erasure::{Layout, ShardData, ShardExtent, ShardSet};
use types::{Extent, LogVersion, ObjectId, Result, Time};
use wire::{ShardRead, ShardReply};

use crate::{
    PeerId,
    blocks::{middle, span},
};

/// The largest range in one request. It keeps a reply far below the frame limit.
const REQUEST_BYTES_MAX: u64 = 4 << 20;

/// One version of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Version {
    pub object: ObjectId,
    pub version: LogVersion,
    /// The logical size.
    pub size: u64,
}

/// A peer that may have the version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub peer: PeerId,
    /// By its PG info the peer has the version. Other sources are asked only if these do not suffice.
    pub is_likely: bool,
}

/// What a gather needs next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Send these requests, which may be none, and wait.
    Waiting(Vec<(PeerId, ShardRead)>),
    Done,
    /// The sources that are left do not suffice.
    Exhausted,
}

#[derive(Debug)]
struct Request {
    peer: PeerId,
    extent: Extent,
    extents_only: bool,
    sent_at: Time,
    /// The request may be lost. A reply is still accepted.
    is_abandoned: bool,
}

#[derive(Debug)]
pub(super) struct Gather {
    layout: Layout,
    of: Version,
    wanted: Vec<ShardExtent>,
    data: ShardData,
    /// The ranges whose allocation is wanted, with the result once it is known.
    allocations: Vec<(ShardExtent, Option<Vec<Extent>>)>,
    requests: BTreeMap<u64, Request>,
    next_number: u64,
    slow: BTreeSet<PeerId>,
    failed: BTreeSet<PeerId>,
    has_met_damage: bool,
    /// The columns before this offset are complete.
    window_start: u64,
    /// The ends of the windows that bisection has made, the current one last. The final window has no end.
    window_ends: Vec<u64>,
    /// The peers that have a damaged block in the current window.
    damaged: BTreeSet<PeerId>,
}

fn covers(outer: Extent, inner: Extent) -> bool {
    outer.offset <= inner.offset && inner.end() <= outer.end()
}

fn pieces(extent: Extent) -> impl Iterator<Item = Extent> {
    (0..extent.length.div_ceil(REQUEST_BYTES_MAX)).map(move |index| {
        let offset = extent.offset + index * REQUEST_BYTES_MAX;
        Extent { offset, length: (extent.end() - offset).min(REQUEST_BYTES_MAX) }
    })
}

impl Gather {
    /// Requests are numbered from `first_number` on.
    pub fn new(layout: Layout, of: Version, first_number: u64) -> Self {
        Self {
            layout,
            of,
            wanted: Vec::new(),
            data: ShardData::default(),
            allocations: Vec::new(),
            requests: BTreeMap::new(),
            next_number: first_number,
            slow: BTreeSet::new(),
            failed: BTreeSet::new(),
            has_met_damage: false,
            window_start: 0,
            window_ends: Vec::new(),
            damaged: BTreeSet::new(),
        }
    }

    pub fn of(&self) -> &Version {
        &self.of
    }

    /// The parts of the data shards that hold a logical range.
    fn parts(&self, logical: Extent) -> impl Iterator<Item = ShardExtent> + use<> {
        let length = logical.end().min(self.of.size).saturating_sub(logical.offset);
        let (layout, logical) = (self.layout, Extent { length, ..logical });
        let shards = if length == 0 { 0 } else { layout.data_shards() };
        (0..shards).filter_map(move |shard| Some(ShardExtent { shard, extent: layout.shard_extent(logical, shard)? }))
    }

    pub fn want_shard(&mut self, range: ShardExtent) {
        self.wanted.push(range);
    }

    pub fn want_bytes(&mut self, logical: Extent) {
        self.wanted.extend(self.parts(logical));
    }

    pub fn want_allocation(&mut self, logical: Extent) {
        self.allocations.extend(self.parts(logical).map(|part| (part, None)));
    }

    /// Plans with the sources, which are in order of preference.
    pub fn advance(&mut self, sources: &[Source], now: Time) -> Progress {
        loop {
            match self.advance_window(sources, now) {
                Progress::Exhausted if !self.damaged.is_empty() => {
                    let hull = self
                        .wanted_in_window()
                        .map(|range| range.extent)
                        .reduce(|all, one| span(all.offset.min(one.offset), all.end().max(one.end())));
                    let Some(middle) = hull.and_then(middle) else { return Progress::Exhausted };
                    self.window_ends.push(middle);
                }
                Progress::Done if self.window_start > 0 || !self.window_ends.is_empty() => {
                    for range in self.wanted_in_window().collect::<Vec<_>>() {
                        let bytes = self.shard_bytes(range).expect("every range of the window's plan was fetched");
                        self.data.insert(range.shard, range.extent.offset, bytes);
                    }
                    let Some(end) = self.window_ends.pop() else { return Progress::Done };
                    self.window_start = end;
                }
                progress => return progress,
            }
            self.damaged.clear();
            self.requests.retain(|_, request| request.extents_only);
        }
    }

    fn wanted_in_window(&self) -> impl Iterator<Item = ShardExtent> {
        self.wanted.iter().filter_map(|ShardExtent { shard, extent }| {
            let end = self.window_ends.last().map_or(extent.end(), |end| extent.end().min(*end));
            let extent =
                span(extent.offset.max(self.window_start), end.min(self.layout.shard_size(self.of.size, *shard)));
            (extent.length > 0).then_some(ShardExtent { shard: *shard, extent })
        })
    }

    fn advance_window(&mut self, sources: &[Source], now: Time) -> Progress {
        let usable = || {
            sources.iter().filter(|source| !self.failed.contains(&source.peer) && !self.damaged.contains(&source.peer))
        };
        let preferred = || usable().filter(|source| source.is_likely && !self.slow.contains(&source.peer));
        let first = by_position(preferred());
        let (peers, plan) = match self.plan(&first) {
            Ok(plan) => (first.clone(), plan),
            Err(_) => {
                let likely = usable().filter(|source| source.is_likely);
                let all = by_position(preferred().chain(likely).chain(usable()));
                let Ok(plan) = self.plan(&all) else { return Progress::Exhausted };
                (all, plan)
            }
        };
        let mut needed = Vec::new();
        for ShardExtent { shard, extent } in plan {
            let lacking = pieces(extent).filter(|piece| self.data.get(shard, *piece).is_none());
            needed.extend(lacking.map(|piece| (peers[&shard], piece, false)));
        }
        for (range, result) in self.allocations.iter_mut().filter(|(_, result)| result.is_none()) {
            match first.get(&range.shard) {
                Some(peer) => needed.push((*peer, range.extent, true)),
                // Only the shard itself knows its holes. Reporting a hole as data is always allowed.
                None => *result = Some(vec![range.extent]),
            }
        }
        if needed.is_empty() {
            return Progress::Done;
        }
        Progress::Waiting(needed.into_iter().filter_map(|need| self.request(need, now)).collect())
    }

    fn plan(&self, peers: &BTreeMap<usize, PeerId>) -> Result<Vec<ShardExtent>> {
        let available: ShardSet = peers.keys().copied().collect();
        let mut plan = Vec::new();
        for wanted in self.wanted_in_window() {
            plan.extend(self.layout.plan_rebuild(self.of.size, wanted, available)?);
        }
        // Long ranges first, so that they cover the short ones.
        plan.sort_by_key(|range| std::cmp::Reverse(range.extent.length));
        Ok(plan)
    }

    /// A new request, unless an open one covers the range.
    fn request(&mut self, need: (PeerId, Extent, bool), now: Time) -> Option<(PeerId, ShardRead)> {
        let (peer, extent, extents_only) = need;
        let serves = |open: &Request| {
            let fits = if extents_only { open.extent == extent } else { covers(open.extent, extent) };
            open.peer == peer && open.extents_only == extents_only && !open.is_abandoned && fits
        };
        if self.requests.values().any(serves) {
            return None;
        }
        let number = self.next_number;
        self.next_number += 1;
        self.requests.insert(number, Request { peer, extent, extents_only, sent_at: now, is_abandoned: false });
        let (object, version) = (self.of.object.clone(), self.of.version);
        Some((peer, ShardRead { number, object, version, extent, extents_only }))
    }

    /// Takes a reply. Duplicates and replies to nothing are ignored.
    pub fn take(&mut self, from: PeerId, number: u64, reply: ShardReply) {
        let is_asked = self.requests.get(&number).is_some_and(|request| request.peer == from);
        let (true, Some(shard)) = (is_asked, from.shard.position()) else { return };
        let Some(Request { extent, extents_only, .. }) = self.requests.remove(&number) else { return };
        self.slow.remove(&from);
        match reply {
            ShardReply::Data(data) if !extents_only && data.len() as u64 == extent.length => {
                self.data.insert(shard, extent.offset, data);
            }
            ShardReply::Extents(extents) if extents_only && extents.iter().all(|part| covers(extent, *part)) => {
                let asked =
                    self.allocations.iter_mut().filter(|(range, _)| (range.shard, range.extent) == (shard, extent));
                asked.for_each(|(_, result)| *result = Some(extents.clone()));
            }
            ShardReply::Damaged if !extents_only => {
                self.has_met_damage = true;
                self.damaged.insert(from);
            }
            other => {
                self.has_met_damage |= other == ShardReply::Damaged;
                self.failed.insert(from);
            }
        }
    }

    /// Avoids peers that have not replied since `slow`, and repeats requests that were sent at or before `lost`.
    pub fn expire(&mut self, peer: Option<PeerId>, slow: Time, lost: Time) {
        for request in self.requests.values_mut().filter(|request| peer.is_none_or(|peer| peer == request.peer)) {
            if request.sent_at <= slow && !request.is_abandoned {
                self.slow.insert(request.peer);
            }
            request.is_abandoned |= request.sent_at <= lost;
        }
    }

    /// Lets the peers that failed be asked again.
    pub fn forgive(&mut self) {
        self.failed.clear();
        self.damaged.clear();
        self.has_met_damage = false;
    }

    pub fn has_met_damage(&self) -> bool {
        self.has_met_damage
    }

    /// Whether a wanted range must be decoded from other shards.
    pub fn decodes(&self) -> bool {
        let is_absent = |range: &ShardExtent| {
            let end = range.extent.end().min(self.layout.shard_size(self.of.size, range.shard));
            let extent = Extent { length: end.saturating_sub(range.extent.offset), ..range.extent };
            pieces(extent).any(|piece| self.data.get(range.shard, piece).is_none())
        };
        self.window_start > 0 || self.wanted.iter().any(is_absent)
    }

    /// The bytes of a range given to [`Self::want_bytes`], up to the end of the object.
    pub fn bytes(&self, logical: Extent) -> Result<Bytes> {
        self.layout.assemble(self.of.size, logical, &self.data)
    }

    /// [`Self::bytes`] in pieces, without a copy.
    pub fn chunks(&self, logical: Extent) -> Result<Vec<Bytes>> {
        self.layout.assemble_chunks(self.of.size, logical, &self.data)
    }

    /// The bytes of a range given to [`Self::want_shard`], up to the end of the shard.
    pub fn shard_bytes(&self, range: ShardExtent) -> Result<Bytes> {
        self.layout.rebuild(self.of.size, range, &self.data)
    }

    /// The allocated parts of a range given to [`Self::want_allocation`], sorted and merged.
    pub fn allocation(&self, logical: Extent) -> Vec<Extent> {
        let mut all = Vec::new();
        for part in self.parts(logical) {
            let result =
                self.allocations.iter().find(|(range, _)| *range == part).and_then(|(_, result)| result.as_ref());
            all.extend(
                result.into_iter().flatten().flat_map(|extent| self.layout.logical_extents(part.shard, *extent)),
            );
        }
        crate::recovery::union(all)
    }

    pub fn into_data(self) -> ShardData {
        self.data
    }
}

/// The first source for each position.
fn by_position<'s>(sources: impl Iterator<Item = &'s Source>) -> BTreeMap<usize, PeerId> {
    let mut peers = BTreeMap::new();
    for source in sources {
        if let Some(position) = source.peer.shard.position() {
            peers.entry(position).or_insert(source.peer);
        }
    }
    peers
}
