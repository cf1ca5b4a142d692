//! Follows what the pools survive, raises the protection goal, and records whether the pools have reached it
//! (decision 0550).
//!
//! Invariants
//! 1. An assessment is made only from PG statistics that describe the present placement, and ends with that placement.
//! 2. In an assessment, a PG whose report is from an earlier interval is unknown.
//! 3. A goal that is new, or that the pools have missed, counts as reached only after such an assessment.
//! 4. A pool is removed only if it is recorded as retired, and all its PGs have reported no objects for [`EMPTY_FOR`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use map::{ClusterMap, Pool, PoolFlags, PublishedMap};
use protection::{Copies, Goal, Level, PoolSurvival, Stage, Tally, Topology, Verdict};
use serde::{Deserialize, Serialize};
use types::{Epoch, Error, MonId, PoolId, Release, Result, Time};
use wire::ClusterDigest;

use super::{
    failure_domain::{self, Domain},
    pg_count::{PgCount, Reported, has_same_layout, remapped},
    pools,
    topology::{Hardware, survey},
    usage,
    view::View,
};
use crate::model::{
    draft::Draft,
    entry::{LogLevel, encode_json},
    state::{State, reserved::PROTECTION_KEY},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a retired pool must be empty. An upload that began before the move has ended or failed by then.
const EMPTY_FOR: Duration = Duration::from_mins(5);

/// The stored goal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub goal: Goal,
    /// Whether the operator has set the goal. It then covers all pools, and does not rise.
    pub stated: bool,
    /// Whether the last assessment found that the pools meet the goal.
    pub reached: bool,
    /// Whether a goal above the host has left the move of the pools to the monitors.
    #[serde(rename = "awaits_rooms", default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_move: bool,
}

impl Record {
    pub fn of(state: &State) -> Result<Self> {
        Self::decode(state.keys().get(PROTECTION_KEY))
    }

    /// The goal with the draft's changes.
    pub fn planned(state: &State, draft: &Draft) -> Result<Self> {
        Self::decode(draft.key(state, PROTECTION_KEY))
    }

    fn decode(stored: Option<&bytes::Bytes>) -> Result<Self> {
        let stored = stored.map(|stored| serde_json::from_slice(stored)).transpose();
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
        (self.stated && Stage::of(pool) != Some(Stage::Retired)) || failure_domain::is_managed(view, pool)
    }
}

#[derive(Debug)]
struct Assessment {
    /// Whether the digest has listed all unhealthy PGs.
    is_complete: bool,
    pools: BTreeMap<PoolId, PoolSurvival>,
}

struct Unhealthy {
    pgs: Reported,
    /// Whether all other PGs are healthy.
    is_complete: bool,
}

impl Unhealthy {
    fn of(view: &View<'_>, digest: &ClusterDigest) -> Self {
        let rows = digest.pgs_not_clean.iter().filter(|row| !row.state.is_healthy());
        let pgs: Reported = rows
            .map(|row| {
                let pool = view.map.pools.get(&row.pg.pool).filter(|_| Copies::is_conclusive(row.state));
                (row.pg, pool.map(|pool| Copies::reported(pool, row)))
            })
            .collect();
        let healthy = digest.pg_states.iter().filter(|(state, _)| state.is_healthy());
        let healthy: u64 = healthy.map(|(_, count)| u64::from(*count)).sum();
        Self { is_complete: healthy + pgs.len() as u64 == view.pg_count(), pgs }
    }
}

/// What the clients of a pool survive.
pub(crate) fn conclude(map: &PublishedMap, pool: &Pool, tally: &Tally, levels: &[Level]) -> PoolSurvival {
    let mut survival = tally.finish(pool, levels);
    if map.has_s3_fallback(pool) {
        survival.allow_blocked_writes();
    }
    survival
}

/// The last survey, and what it describes.
#[derive(Debug, Clone)]
struct Surveyed {
    at: Time,
    sequence: u64,
    epoch: Epoch,
    quorum: BTreeSet<MonId>,
    hardware: Arc<Hardware>,
}

impl Surveyed {
    /// In a large cluster the hosts' reports arrive all the time, so for some seconds only a new map or quorum counts.
    fn is_recent(&self, view: &View<'_>) -> bool {
        self.epoch == view.map.epoch()
            && self.quorum == view.memory.quorum.members
            && view.now.since(self.at) < view.map.idle_scan_interval()
    }
}

/// The leader's memory of this service.
#[derive(Debug, Clone, Default)]
pub(crate) struct Assessor {
    /// The newest map, and since which time and epoch its placement holds.
    placed: Option<(Arc<PublishedMap>, (Time, Epoch))>,
    /// Since when that map's layout holds.
    layout_since: Time,
    surveyed: Option<Surveyed>,
    count: Option<Arc<PgCount>>,
    /// The digest and the epoch that the count has last followed, and whether that digest lists all unhealthy PGs.
    followed: Option<(Weak<ClusterDigest>, Epoch, bool)>,
    /// Whether the last round has left PGs to be counted.
    is_counting: bool,
    assessment: Option<Arc<Assessment>>,
    /// Since when each retired pool has been empty.
    empty_since: BTreeMap<PoolId, Time>,
    next: Time,
}

impl Assessor {
    /// The hardware, from the last survey if nothing has changed since.
    pub fn hardware(&self, view: &View<'_>) -> Result<Arc<Hardware>> {
        match &self.surveyed {
            Some(last)
                if last.is_recent(view)
                    || (last.sequence == view.state.sequence() && last.quorum == view.memory.quorum.members) =>
            {
                Ok(Arc::clone(&last.hardware))
            }
            _ => survey(view).map(Arc::new),
        }
    }

    /// What each pool survives, if that is known for the present placement and topology.
    pub fn pools(&self, view: &View<'_>, topology: &Topology) -> Option<&BTreeMap<PoolId, PoolSurvival>> {
        let (placed, _) = self.placed.as_ref()?;
        let is_current = self.count.as_ref()?.fits(topology) && has_same_placement(placed, view.map);
        Some(&self.assessment.as_ref().filter(|_| is_current && view.fresh_digest().is_some())?.pools)
    }

    /// The newest digest, if all of it describes the present layout. Single PGs may have been remapped since, which takes
    /// no complete copy away.
    pub fn digest_of_layout<'v>(&self, view: &'v View<'_>) -> Option<&'v ClusterDigest> {
        view.digest_settled_since(self.layout_since).filter(|_| self.knows_layout(view.map))
    }

    fn knows_layout(&self, map: &ClusterMap) -> bool {
        self.placed.as_ref().is_some_and(|(known, _)| has_same_layout(known, map))
    }

    /// Whether current statistics show that no PG of the pool lacks a replica or an object.
    pub fn has_all_copies(&self, view: &View<'_>, pool: &Pool) -> bool {
        self.digest_of_layout(view).is_some_and(|digest| {
            let unhealthy = Unhealthy::of(view, digest);
            let mut own = unhealthy.pgs.iter().filter(|(pg, _)| pg.pool == pool.id).map(|(_, copies)| copies.as_ref());
            unhealthy.is_complete
                && own.all(|pg| pg.is_some_and(|copies| copies.complete_count() >= pool.size as usize))
        })
    }

    /// Notes each published map.
    pub fn follow(&mut self, now: Time, map: &Arc<PublishedMap>) {
        let fallbacks =
            |map: &PublishedMap| map.pools.values().map(|pool| map.has_s3_fallback(pool)).collect::<Vec<_>>();
        if self.placed.as_ref().is_some_and(|(known, _)| known.epoch != map.epoch && fallbacks(known) != fallbacks(map))
        {
            self.assessment = None;
        }
        if !self.knows_layout(map) {
            self.layout_since = now;
        }
        let since = self.placed_as(map);
        if since.is_none() {
            self.assessment = None;
        }
        self.placed = Some((Arc::clone(map), since.unwrap_or((now, map.epoch))));
    }

    fn placed_as(&self, map: &ClusterMap) -> Option<(Time, Epoch)> {
        self.placed.as_ref().filter(|(known, _)| has_same_placement(known, map)).map(|(_, since)| *since)
    }

    /// Since when the PGs have been placed as in `map`. `None` until a map with that placement has been noted.
    pub fn placed_since(&self, map: &ClusterMap) -> Option<Time> {
        Some(self.placed_as(map)?.0)
    }

    /// See [`View::current_digest`]. A digest without a scope is trusted only some time after a change.
    pub fn current_digest<'v>(&self, view: &'v View<'_>) -> Option<&'v ClusterDigest> {
        let (time, epoch) = self.placed_as(view.map)?;
        match &view.memory.digest_scope {
            Some(scope) => view.fresh_digest().filter(|_| scope.epoch >= epoch),
            None => view.digest_settled_since(time),
        }
    }

    /// Whether there is no assessment, so that a digest deserves a round.
    pub fn is_waiting(&self) -> bool {
        self.assessment.is_none()
    }

    pub fn is_counting(&self) -> bool {
        self.is_counting
    }

    fn assess(&mut self, view: &View<'_>, topology: &Topology) {
        let known = self.assessment.take();
        let was_counting = std::mem::take(&mut self.is_counting);
        let Some((digest, (map, _))) = self.current_digest(view).zip(self.placed.as_ref()) else { return };
        let is_new_count = self.count.take_if(|count| !count.fits(topology)).is_some();
        let count = Arc::make_mut(self.count.get_or_insert_with(|| Arc::new(PgCount::new(map, topology))));
        // A long count takes many rounds, which need not compare the same rows again.
        let source = view.memory.digest.as_ref().map(|(_, digest)| Arc::downgrade(digest)).unwrap_or_default();
        let continued = self.followed.take().filter(|(digest, epoch, _)| {
            was_counting && !is_new_count && digest.ptr_eq(&source) && *epoch == map.epoch
        });
        let (has_pending, is_complete) = continued.map_or_else(
            || {
                let Unhealthy { mut pgs, is_complete } = Unhealthy::of(view, digest);
                pgs.extend(view.memory.digest_scope.iter().flat_map(|scope| &scope.outdated_pgs).map(|pg| (*pg, None)));
                (count.follow(map, pgs), is_complete)
            },
            |(.., is_complete)| (true, is_complete),
        );
        self.followed = Some((source, map.epoch, is_complete));
        if !has_pending && known.as_ref().is_some_and(|known| known.is_complete == is_complete) {
            self.assessment = known;
        } else if count.step(topology) {
            let levels = topology.levels();
            let survival = |pool: &Arc<Pool>| (pool.id, conclude(map, pool, &count.tally(pool, is_complete), &levels));
            self.assessment =
                Some(Arc::new(Assessment { is_complete, pools: map.pools.values().map(survival).collect() }));
        } else {
            self.is_counting = true;
        }
    }
}

/// Removes the erasure-coded pools that the S3 data has left. Even when empty, they would keep hosts from stopping.
fn remove_retired_pools(assessor: &mut Assessor, view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let is_reported = |id: PoolId| {
        assessor.assessment.as_ref().is_some_and(|assessment| assessment.is_complete)
            && assessor.count.as_ref().is_some_and(|count| !count.has_unhealthy(id))
    };
    let is_unused = |pool: &&Arc<Pool>| {
        Stage::of(pool) == Some(Stage::Retired)
            && pool.applications.len() == 1
            && !pool.flags.contains(PoolFlags::NO_DELETE)
            && view.settings.is_pool_removal_allowed()
            && is_reported(pool.id)
            && usage::pool_sums(view).get(&pool.id).is_none_or(|sums| *sums == (0, 0))
    };
    let unused: Vec<Arc<Pool>> = draft.map().pools.values().filter(is_unused).cloned().collect();
    assessor.empty_since.retain(|id, _| unused.iter().any(|pool| pool.id == *id));
    for retired in unused {
        if view.now.since(*assessor.empty_since.entry(retired.id).or_insert(view.now)) >= EMPTY_FOR {
            draft.log(LogLevel::Info, format!("removed pool '{}', which the S3 data has left", retired.name));
            pools::remove(view, draft, &retired)?;
        }
    }
    Ok(())
}

/// Whether two maps have the same layout, and give every PG the same OSDs.
fn has_same_placement(old: &ClusterMap, new: &ClusterMap) -> bool {
    old.epoch == new.epoch || remapped(old, new).is_some_and(|mut pgs| pgs.next().is_none())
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
                Some(format!("without {}, {}", finding.describe_loss(level), finding.cause))
            }
            (_, 0) => None,
            (_, moving) => Some(format!("{moving} PGs of pool '{}' are still being copied", pool.name)),
        }));
    }
    (shortfalls, is_known)
}

/// Assesses the pools when that is due, and updates the stored goal.
pub(crate) fn plan_protection(assessor: &mut Assessor, view: &View<'_>, draft: &mut Draft) -> Result<()> {
    if view.now < assessor.next {
        if let Some(Surveyed { hardware, .. }) = assessor.surveyed.clone().filter(|_| assessor.is_waiting()) {
            assessor.assess(view, &hardware.topology);
        }
        return Ok(());
    }
    assessor.next = view.now + INTERVAL;
    let surveyed = match assessor.surveyed.take().filter(|last| last.is_recent(view)) {
        Some(last) => last,
        None => Surveyed {
            at: view.now,
            sequence: view.state.sequence(),
            epoch: view.map.epoch(),
            quorum: view.memory.quorum.members.clone(),
            hardware: Arc::new(survey(view)?),
        },
    };
    let hardware = Arc::clone(&assessor.surveyed.insert(surveyed).hardware);
    assessor.assess(view, &hardware.topology);
    // A command of this round may have set the goal.
    if !view.map.daemons_support(Release::FIFTH) || draft.planned_keys().contains_key(PROTECTION_KEY) {
        return Ok(());
    }
    remove_retired_pools(assessor, view, draft)?;
    let stored = Record::of(view.state)?;
    let mut record = stored;
    if !record.stated && hardware.allowed > record.goal {
        record = Record { goal: hardware.allowed, ..Record::default() };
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
