//! Follows what the pools survive, raises the protection goal, and records whether the pools have reached it
//! (decision 0550).
//!
//! Invariants
//! 1. An assessment is made only from PG statistics that describe the present placement, and ends with that placement.
//! 2. A goal that is new, or that the pools have missed, counts as reached only after such an assessment.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use map::{ClusterMap, OsdState, Pool, PublishedMap};
use protection::{Copies, Goal, Level, Place, PoolSurvival, Topology, Verdict, assess_pool};
use serde::{Deserialize, Serialize};
use types::{Error, OsdId, PgId, PoolId, Release, Result, Time};

use super::failure_domain::{self, Domain};
use crate::{
    commands::{
        pg,
        view::{SETTLED_AFTER, View},
    },
    draft::Draft,
    entry::{LogLevel, encode_json},
    state::{State, reserved::PROTECTION_KEY},
    topology::hardware,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// Each second between two assessments allows this many PGs. Mapping them takes less than 1 % of that time.
const PGS_PER_SECOND: u64 = 1024;

/// The stored goal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub goal: Goal,
    /// Whether the operator has set the goal. It then covers all pools, and does not rise.
    pub stated: bool,
    /// Whether the last assessment found that the pools meet the goal.
    pub reached: bool,
}

impl Record {
    pub fn of(state: &State) -> Result<Self> {
        let stored = state.keys().get(PROTECTION_KEY).map(|stored| serde_json::from_slice(stored)).transpose();
        let stored = stored.map_err(|error| Error::damaged(format!("cannot read the protection goal: {error}")))?;
        Ok(stored.unwrap_or_default())
    }

    pub fn store(&self, draft: &mut Draft) {
        draft.set_key(PROTECTION_KEY.to_owned(), Some(encode_json(self)));
    }

    /// Whether the operator does not want pools to survive the loss of a host.
    pub fn declines_hosts(&self) -> bool {
        self.stated && self.goal < Goal::Host
    }

    /// Whether the goal applies to a pool.
    pub fn covers(&self, view: &View<'_>, pool: &Pool) -> bool {
        self.stated || failure_domain::is_managed(view, pool)
    }
}

#[derive(Debug)]
struct Assessment {
    at: Time,
    /// The inputs: where the OSDs are, and what is known of the PGs that are not healthy.
    places: BTreeMap<OsdId, Place>,
    unhealthy: Unhealthy,
    pools: BTreeMap<PoolId, PoolSurvival>,
}

#[derive(Debug, PartialEq, Eq)]
struct Unhealthy {
    /// `None` for a PG whose report is not conclusive.
    pgs: BTreeMap<PgId, Option<Copies>>,
    /// Whether all other PGs are healthy.
    is_complete: bool,
}

impl Unhealthy {
    fn of(view: &View<'_>) -> Self {
        let is_complete = pg::lists_all_unclean(view);
        let rows = view.digest().into_iter().flat_map(|digest| &digest.pgs_not_clean);
        let pgs = rows.filter(|row| !is_complete || !row.state.is_healthy()).map(|row| {
            let pool = view.map.pools.get(&row.pg.pool).filter(|_| Copies::is_conclusive(row.state));
            (row.pg, pool.map(|pool| Copies::reported(pool, row)))
        });
        Self { pgs: pgs.collect(), is_complete }
    }
}

/// The leader's memory of this service.
#[derive(Debug, Clone, Default)]
pub(crate) struct Assessor {
    /// The newest map, and since when its placement holds.
    placed: Option<(Arc<PublishedMap>, Time)>,
    assessment: Option<Arc<Assessment>>,
    next: Time,
}

impl Assessor {
    /// What each pool survives, if that is known for the present placement and topology.
    pub fn pools(&self, view: &View<'_>, topology: &Topology) -> Option<&BTreeMap<PoolId, PoolSurvival>> {
        let (placed, _) = self.placed.as_ref()?;
        let assessment = self.assessment.as_ref().filter(|known| known.places == topology.osds)?;
        (view.fresh_digest().is_some() && has_same_placement(placed, view.map)).then_some(&assessment.pools)
    }

    /// Notes each published map.
    pub fn follow(&mut self, now: Time, map: &Arc<PublishedMap>) {
        let since = self.placed.as_ref().filter(|(known, _)| has_same_placement(known, map)).map(|(_, since)| *since);
        if since.is_none() {
            self.assessment = None;
        }
        self.placed = Some((Arc::clone(map), since.unwrap_or(now)));
    }

    fn assess(&mut self, view: &View<'_>, topology: &Topology) {
        let times = self.placed.as_ref().zip(view.memory.digest.as_ref());
        if view.fresh_digest().is_none() || times.is_none_or(|((_, since), (at, _))| *at < *since + SETTLED_AFTER) {
            self.assessment = None;
            return;
        }
        let unhealthy = Unhealthy::of(view);
        let pause = Duration::from_secs(view.pg_count() / PGS_PER_SECOND);
        let is_current = |known: &Arc<Assessment>| {
            known.places == topology.osds && (known.unhealthy == unhealthy || view.now < known.at + pause)
        };
        if self.assessment.as_ref().is_some_and(is_current) {
            return;
        }
        let mut placer = view.map.placer();
        let mut pools = BTreeMap::new();
        for pool in view.map.pools.values() {
            let pgs = pool.pgs().map(|pg| {
                let placement = placer.place(pg);
                let healthy = || unhealthy.is_complete.then(|| Copies::complete(pool, placement.acting_osds()));
                (unhealthy.pgs.get(&pg).cloned().unwrap_or_else(healthy), Copies::complete(pool, placement.up_osds()))
            });
            pools.insert(pool.id, assess_pool(pool, pgs, topology));
        }
        self.assessment = Some(Arc::new(Assessment { at: view.now, places: topology.osds.clone(), unhealthy, pools }));
    }
}

/// Whether two maps give every PG the same OSDs and `min_size`, and no OSD has restarted in between.
fn has_same_placement(old: &ClusterMap, new: &ClusterMap) -> bool {
    let osd = |(id, state): (&OsdId, &OsdState)| (*id, state.up, state.up_from, state.weight);
    let pool =
        |pool: &Arc<Pool>| (pool.id, [pool.size, pool.write_min_size(), pool.pg_num, pool.pgp_num, pool.crush_rule]);
    old.epoch == new.epoch
        || (old.osds.iter().map(osd).eq(new.osds.iter().map(osd))
            && old.pools.values().map(pool).eq(new.pools.values().map(pool))
            && (&old.crush, &old.pg_temp) == (&new.crush, &new.pg_temp)
            && (&old.pg_upmap, &old.pg_upmap_items) == (&new.pg_upmap, &new.pg_upmap_items))
}

/// Why a pool's settings cannot meet a goal, wherever CRUSH puts its PGs.
fn unfit_settings(view: &View<'_>, pool: &Pool, level: Level) -> Option<String> {
    let name = &pool.name;
    if pool.size <= pool.data_shards() {
        return Some(format!("pool '{name}' has no redundancy: its size is {}", pool.size));
    }
    let may_share_hosts = failure_domain::of_rule(view.map, pool) == Some(Domain::Osd.name());
    (level > Level::Disk && may_share_hosts).then(|| {
        let remedy = failure_domain::obstacle(view, pool);
        format!("pool '{name}' can have several copies of an object on one host; {remedy}")
    })
}

/// Why the pools miss the goal, and whether that list is known to be complete.
pub(crate) fn pool_shortfalls(
    view: &View<'_>,
    record: &Record,
    assessed: Option<&BTreeMap<PoolId, PoolSurvival>>,
) -> (Vec<String>, bool) {
    let Some(level) = record.goal.level() else { return (Vec::new(), true) };
    let mut shortfalls = Vec::new();
    let mut is_known = true;
    for pool in view.map.pools.values().filter(|pool| record.covers(view, pool)) {
        let survival = assessed.and_then(|pools| pools.get(&pool.id));
        let found = survival.and_then(|survival| survival.levels.get(&level).zip(survival.pgs_moving.get(&level)));
        is_known &= found.is_some_and(|(finding, _)| finding.verdict != Verdict::Unknown);
        shortfalls.extend(unfit_settings(view, pool, level).or_else(|| match found? {
            (finding, _) if finding.verdict == Verdict::MayLoseData => {
                Some(format!("without {level} {}, {}", finding.domain.as_deref().unwrap_or("?"), finding.cause))
            }
            (_, 0) => None,
            (_, moving) => Some(format!("{moving} PGs of pool '{}' are still being copied", pool.name)),
        }));
    }
    (shortfalls, is_known)
}

/// Assesses the pools when that is due, and updates the stored goal.
pub(crate) fn plan_protection(assessor: &mut Assessor, view: &View<'_>, draft: &mut Draft) -> Result<()> {
    // A command of this round may have set the goal.
    if view.now < assessor.next || draft.planned_keys().contains_key(PROTECTION_KEY) {
        return Ok(());
    }
    assessor.next = view.now + INTERVAL;
    let hardware = hardware(view)?;
    assessor.assess(view, &hardware.topology);
    if !view.map.daemons_support(Release::FIFTH) {
        return Ok(());
    }
    let stored = Record::of(view.state)?;
    let mut record = stored;
    if !record.stated && hardware.allowed > record.goal {
        record = Record { goal: hardware.allowed, stated: false, reached: false };
        draft.log(LogLevel::Info, format!("the protection goal is now `{}`", record.goal));
    }
    if record.goal > Goal::None {
        let (shortfalls, is_known) = pool_shortfalls(view, &record, assessor.pools(view, &hardware.topology));
        record.reached = shortfalls.is_empty() && (is_known || record.reached);
    }
    if record != stored {
        record.store(draft);
    }
    Ok(())
}
