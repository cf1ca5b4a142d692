//! Adapts the pools' sizes and rules and the OSDs' weights to the goal, the hardware and the stored bytes
//! (decision 0650). Nothing else changes them unless the operator names the pool or the OSD.
//!
//! [`Planner::plan`] takes the steps that are due. Commands pass their requests to [`set_goal`], [`grow`], [`shrink`] and
//! [`drain`], whose step is part of the command's log entry.
//!
//! Invariants
//! 1. A step without a request needs a round that has changed nothing else, so its goal and its map are current.
//! 2. Each step is one log entry. An election loses only timers.
//! 3. No new replica or weight is planned that would make an OSD nearly full.

mod domains;
mod erasure;
mod goal;
mod reduction;
mod replicas;
mod rooms;
pub(crate) mod weights;

use std::{collections::BTreeMap, time::Duration};

use map::{ClusterMap, Mapping, copies_by_osd};
use types::{OsdId, Result, Time};

use crate::{
    commands::{dry_run, view::View},
    draft::{Draft, preview},
};
use domains::PossibleSince;
pub(crate) use erasure::moving_pools;
pub(crate) use goal::set_goal;
pub(crate) use reduction::{drain, is_default_size_reduced, shrink};
pub(crate) use replicas::grow;

/// The pause between two plans is a second, and this much for each PG that a plan may have to map.
const PAUSE_PER_PG: Duration = Duration::from_millis(2);

/// The leader's memory of this service.
#[derive(Debug, Clone, Default)]
pub(crate) struct Planner {
    wider_since: PossibleSince,
    next: Time,
    obstacle: Option<String>,
}

impl Planner {
    /// Why the pools get no further replica, although there is an OSD for it.
    pub fn obstacle(&self) -> Option<&str> {
        self.obstacle.as_deref()
    }

    /// Adds the next step to the draft, if one is due.
    pub fn plan(&mut self, view: &View<'_>, draft: &mut Draft) -> Result<()> {
        if draft.is_empty() {
            domains::plan_widening(view.now, &mut self.wider_since, view, draft)?;
        }
        if !draft.is_empty() || view.now < self.next || view.settled_digest().is_none() {
            return Ok(());
        }
        let pgs = u32::try_from(view.pg_count()).unwrap_or(u32::MAX);
        self.next = view.now + Duration::from_secs(1) + PAUSE_PER_PG * pgs;
        weights::plan(view, draft)?;
        if draft.is_empty() {
            self.obstacle = replicas::plan(view, draft)?;
        }
        if draft.is_empty() {
            rooms::plan_awaited_move(view, draft)?;
        }
        Ok(())
    }
}

/// Where a map puts the present data, once all moves have ended.
#[derive(Default)]
struct Projection {
    bytes: BTreeMap<OsdId, u64>,
    /// The replicas and shards of PGs that have an OSD.
    copies: u64,
}

impl Projection {
    fn of(view: &View<'_>, map: &ClusterMap) -> Result<Self> {
        let sizes = dry_run::bytes_per_group(view);
        let mut projection = Self::default();
        for (pool, counts) in copies_by_osd(&Mapping::of(&preview(map)?)) {
            for (osd, count) in counts {
                *projection.bytes.entry(osd).or_default() += count * sizes.get(&pool).copied().unwrap_or(0);
                projection.copies += count;
            }
        }
        Ok(projection)
    }

    /// The OSDs that hold more than in `before`, with all their bytes.
    fn receivers(&self, before: &Self) -> Vec<(OsdId, u64)> {
        let all = self.bytes.iter().map(|(osd, bytes)| (*osd, *bytes));
        all.filter(|(osd, bytes)| before.bytes.get(osd).is_none_or(|former| bytes > former)).collect()
    }
}

fn fits(bytes: u64, capacity: u64, permille: u32) -> bool {
    u128::from(bytes) * 1000 <= u128::from(capacity) * u128::from(permille)
}
