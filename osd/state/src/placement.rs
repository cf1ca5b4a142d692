//! Which PGs each map assigns to this OSD.
//!
//! The answer needs CRUSH for every PG of the cluster, which takes a second at 10,000 OSDs. In a large cluster, new maps
//! therefore wait until a [`PlacementJob`] has computed it on another thread. To the rest of the OSD they arrive late.
//!
//! Owns: the table of all PGs, and the maps that wait. Does not know: which PGs exist here, and whether a map is valid.
//!
//! Invariants
//! 1. At most one job runs, and maps leave in the order of their arrival.
//! 2. A job's result is used only for a map with the same epoch and checksum. Any other map is computed inline.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use map::{Mapping, Placement, PublishedMap, decode_increment, decode_map};
use types::{Epoch, OsdId, PgId, Result, ShardId, ShardedPgId};
use wire::MapShare;

/// The shares that wait behind a job. Beyond this the oldest is dropped, first of those from peers.
const WAITING_SHARES_MAX: usize = 64;

/// The origin of a share. It decides whether a full map is taken, and what a map that does not apply means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MapSource {
    Subscription,
    /// The monitors' reply to a request for the maps after `have`.
    Reply {
        have: Epoch,
    },
    Peer,
}

type MapId = (Epoch, u32);

fn id_of(map: &PublishedMap) -> MapId {
    (map.epoch(), map.checksum())
}

/// CPU work for another thread: the placement of all PGs under the maps of one share.
#[derive(Debug, Clone)]
pub struct PlacementJob {
    whoami: OsdId,
    table: Option<Mapping>,
    base: Arc<PublishedMap>,
    source: MapSource,
    share: MapShare,
}

/// The result of a [`PlacementJob`].
#[derive(Debug, Clone)]
pub struct Placed {
    table: Option<Mapping>,
    assigned: BTreeMap<MapId, BTreeSet<ShardedPgId>>,
    source: MapSource,
    share: MapShare,
}

impl PlacementJob {
    /// Does the work, which can take seconds.
    pub fn run(self) -> Placed {
        let Self { whoami, mut table, base, source, share } = self;
        let mut assigned = BTreeMap::new();
        let place = |map: &Arc<PublishedMap>| {
            assigned.insert(id_of(map), assign(&mut table, map, whoami));
        };
        if let Err(error) = for_each_new_map(base, &share, place) {
            tracing::debug!(%error, "cannot place the PGs of a map; the OSD handles the error when it applies that map");
        }
        Placed { table, assigned, source, share }
    }
}

/// Visits the maps that `MapGate::take` would take.
fn for_each_new_map(
    mut map: Arc<PublishedMap>,
    share: &MapShare,
    mut visit: impl FnMut(&Arc<PublishedMap>),
) -> Result<()> {
    if let Some((epoch, bytes)) = &share.full
        && *epoch > map.epoch()
        && !continues(share, map.epoch())
    {
        map = PublishedMap::new(decode_map(bytes)?)?;
        visit(&map);
    }
    for (epoch, bytes) in &share.increments {
        if *epoch == map.epoch().next() {
            map = map.apply(&decode_increment(bytes)?)?;
            visit(&map);
        }
    }
    Ok(())
}

/// Whether the share has the increment that follows this epoch.
pub(crate) fn continues(share: &MapShare, epoch: Epoch) -> bool {
    share.increments.iter().any(|(next, _)| *next == epoch.next())
}

/// Brings the table to a map. Returns the replicas and shards that the up and acting sets assign to the OSD.
fn assign(table: &mut Option<Mapping>, map: &Arc<PublishedMap>, osd: OsdId) -> BTreeSet<ShardedPgId> {
    let table = match table {
        Some(table) => {
            table.follow(map);
            table
        }
        none => none.insert(Mapping::of(map)),
    };
    let mut assigned = BTreeSet::new();
    for pg in table.candidate_pgs(osd) {
        let Some(pool) = map.pools.get(&pg.pool) else { continue };
        let placement = table.place(pg);
        let positions = placement.up.iter().enumerate().chain(placement.acting.iter().enumerate());
        for (position, _) in positions.filter(|(_, named)| **named == Some(osd)) {
            let shard = if pool.kind.shifts() { ShardId::WHOLE } else { ShardId::at(position) };
            assigned.insert(ShardedPgId { pg, shard });
        }
    }
    assigned
}

/// What the OSD does next with its maps.
#[derive(Debug)]
pub(crate) enum Next {
    Take(MapSource, MapShare),
    Run(Box<PlacementJob>),
}

/// The placement of this OSD's PGs.
#[derive(Debug)]
pub(crate) struct Placements {
    whoami: OsdId,
    inline_pgs_max: u64,
    /// Absent before the first map, and while a job has it.
    table: Option<Mapping>,
    /// The results of jobs, and that for the map which was queried last.
    assigned: BTreeMap<MapId, BTreeSet<ShardedPgId>>,
    queried: Epoch,
    waiting: VecDeque<(MapSource, MapShare)>,
    is_running: bool,
}

impl Placements {
    pub fn new(whoami: OsdId, inline_pgs_max: u64) -> Self {
        Self {
            whoami,
            inline_pgs_max,
            table: None,
            assigned: BTreeMap::new(),
            queried: Epoch::ZERO,
            waiting: VecDeque::new(),
            is_running: false,
        }
    }

    /// Queues a share for [`Self::next_step`]. Returns whether a share was dropped.
    pub fn push(&mut self, source: MapSource, share: MapShare) -> bool {
        self.waiting.push_back((source, share));
        if self.waiting.len() <= WAITING_SHARES_MAX {
            return false;
        }
        // Many peers send the same maps, but the subscription sends each only once.
        let of_peer = self.waiting.iter().position(|(source, _)| *source == MapSource::Peer);
        self.waiting.remove(of_peer.unwrap_or(0)).is_some()
    }

    /// Takes the oldest share, unless a job runs. An OSD without a map serves nothing, so it computes its first inline.
    pub fn next_step(&mut self, newest: Option<&Arc<PublishedMap>>) -> Option<Next> {
        if self.is_running {
            return None;
        }
        let (source, share) = self.waiting.pop_front()?;
        let needs_job = |map: &&Arc<PublishedMap>| {
            let is_new = continues(&share, map.epoch()) || share.full.as_ref().is_some_and(|(at, _)| *at > map.epoch());
            is_new && map.pools.values().map(|pool| u64::from(pool.pg_num)).sum::<u64>() > self.inline_pgs_max
        };
        let Some(base) = newest.filter(needs_job).cloned() else { return Some(Next::Take(source, share)) };
        self.is_running = true;
        Some(Next::Run(Box::new(PlacementJob { whoami: self.whoami, table: self.table.take(), base, source, share })))
    }

    /// Keeps a job's result, and returns the share that can now be taken.
    pub fn finish_job(&mut self, placed: Placed) -> (MapSource, MapShare) {
        self.is_running = false;
        self.table = placed.table;
        self.assigned.retain(|(epoch, _), _| *epoch <= self.queried);
        self.assigned.extend(placed.assigned);
        (placed.source, placed.share)
    }

    /// The epoch of the last call of [`Self::assigned`].
    pub fn queried(&self) -> Epoch {
        self.queried
    }

    /// The replicas and shards that a map assigns to this OSD.
    pub fn assigned(&mut self, map: &Arc<PublishedMap>) -> &BTreeSet<ShardedPgId> {
        self.queried = map.epoch();
        self.assigned.retain(|(epoch, _), _| *epoch >= map.epoch());
        self.assigned.entry(id_of(map)).or_insert_with(|| assign(&mut self.table, map, self.whoami))
    }

    /// Where a PG lives, from the table if that belongs to this map.
    pub fn place(&self, map: &PublishedMap, pg: PgId) -> Placement {
        let table = self.table.as_ref().filter(|table| id_of(table.map()) == id_of(map));
        table.map_or_else(|| map.place(pg), |table| table.place(pg))
    }

    /// Whether the table was last brought to this very map, which only an inline computation does.
    #[cfg(test)]
    pub fn was_computed_inline(&self, map: &Arc<PublishedMap>) -> bool {
        self.table.as_ref().is_some_and(|table| Arc::ptr_eq(table.map(), map))
    }
}
