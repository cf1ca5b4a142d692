//! Adapts the pools' sizes and rules and the OSDs' weights to the goal, the hardware and the stored bytes
//! (decision 0650). Nothing else changes them unless the operator names the pool or the OSD.
//!
//! [`plan`] is the only entry point. The leader calls it in each round, and commands pass their [`Request`] to it.
//!
//! Invariants
//! 1. Each step sees the current goal and sizes. A step without a command needs a round that has changed nothing else,
//!    except for the one that goes with an OSD's first boot.
//! 2. Each step is one log entry. An election loses only timers.
//! 3. No new replica or weight is planned that would make an OSD nearly full.
//! 4. The balancer and a change of `pg_num` delay no replica and no weight.

mod domains;
mod erasure;
mod first_osds;
mod goal;
mod layout;
mod reduction;
mod replicas;
pub(crate) mod two_hosts;
pub(crate) mod weights;

use std::{collections::BTreeMap, time::Duration};

use map::{ClusterMap, Mapping, copies_by_osd};
use protection::{Goal, Growth, REDUCED_SIZE_KEY, Reduction};
use types::{Error, OsdId, Result, Time};

use self::domains::PossibleSince;
use super::{movement, pins, view::View};
use crate::model::{
    draft::{Draft, preview},
    state::reserved::PROTECTION_KEY,
};

pub(crate) use self::reduction::is_default_size_reduced;
pub(crate) use erasure::moving_pools;
pub(crate) use layout::{advise_location, has_layout, obstacle_to_layout, place_new_pool};

/// The pause between two plans is a second, and this much for each PG that a plan may have to map.
const PAUSE_PER_PG: Duration = Duration::from_millis(2);

/// What the planner is asked for.
pub(crate) enum Request<'r> {
    /// The step that is due by the leader's timers, if there is one.
    Round(&'r mut Planner),
    /// A new goal. Without `stated`, the goal follows the hardware.
    Goal { stated: Option<Goal>, is_erasure: bool },
    /// One more replica for the pools that have `size`.
    Grow { size: u32 },
    /// At most `size` replicas.
    Shrink { size: u32 },
    /// No more replicas than the OSDs that remain without these.
    Drain(&'r [OsdId]),
}

/// Describes a step for the reply to a command.
#[derive(Default)]
pub(crate) struct Step {
    pub lines: Vec<String>,
    pub growth: Option<Growth>,
    pub reduction: Option<Reduction>,
}

/// Adds the next change of sizes, rules or weights to the draft. The caller must discard it after an error.
pub(crate) fn plan(view: &View<'_>, draft: &mut Draft, request: Request<'_>) -> Result<Step> {
    let is_outdated = [PROTECTION_KEY, REDUCED_SIZE_KEY].iter().any(|key| draft.planned_keys().contains_key(*key));
    let mut step = Step::default();
    match request {
        Request::Round(planner) if draft.is_empty() => planner.take_due_step(view, draft)?,
        Request::Round(_) => first_osds::fit_pools(view, draft)?,
        _ if is_outdated => return Err(Error::retry("the protection is being changed; repeat the command")),
        Request::Goal { stated, is_erasure } => step.lines = goal::set_goal(view, draft, stated, is_erasure)?,
        Request::Grow { size } => step.growth = Some(replicas::grow(view, draft, size)?),
        Request::Shrink { size } => step.reduction = reduction::shrink(view, draft, size)?,
        Request::Drain(osds) => step.reduction = reduction::drain(view, draft, osds)?,
    }
    Ok(step)
}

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

    fn take_due_step(&mut self, view: &View<'_>, draft: &mut Draft) -> Result<()> {
        domains::plan_widening(view.now, &mut self.wider_since, view, draft)?;
        if !draft.is_empty() || view.now < self.next || view.memory.assessor.digest_of_layout(view).is_none() {
            return Ok(());
        }
        let pgs = u32::try_from(view.pg_count()).unwrap_or(u32::MAX);
        self.next = view.now + Duration::from_secs(1) + PAUSE_PER_PG * pgs;
        weights::plan(view, draft)?;
        if draft.is_empty() {
            two_hosts::plan(view, draft)?;
        }
        if draft.is_empty() {
            self.obstacle = replicas::plan(view, draft)?;
        }
        if draft.is_empty() {
            layout::plan_awaited_move(view, draft)?;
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
        let sizes = movement::bytes_per_group(view);
        let mut projection = Self::default();
        for (pool, counts) in copies_by_osd(&Mapping::of(&preview(map)?)) {
            for (osd, count) in counts {
                *projection.bytes.entry(osd).or_default() += count * sizes.get(&pool).copied().unwrap_or(0);
                projection.copies += count;
            }
        }
        Ok(projection)
    }

    /// Removes the pins that the changes since `before` break, and projects the result.
    fn of_draft(view: &View<'_>, draft: &mut Draft, before: &ClusterMap) -> Result<Self> {
        pins::plan_broken_upmaps(draft, before)?;
        Self::of(view, draft.map())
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
