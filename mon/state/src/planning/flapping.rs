//! The hold-down of OSDs that keep failing and returning (decision 0560).
//!
//! Owns: how often each process was marked down for silence, and for how long. A restart clears the history, and a
//! clean stop, a crash or `osd down` adds nothing to it. The history is lost with leadership.
//!
//! From the third failure on, the absences of an OSD also add up toward marking it out. No OSD is held down while a PG
//! is inactive, an object is unfound, or the `min_size` of a pool equals its `size`. Neither is one if more than half
//! of the OSDs have failed recently, which means that the cluster is overloaded.
//!
//! An OSD whose reads hang stays up while one of its placement groups (PGs) is not clean, or has fewer than `min_size`
//! other OSDs. If it is already down when a PG falls below `min_size`, it boots again. Only the requests that need the
//! hung reads then wait.
//!
//! Invariant: an OSD is held down only while the manager's statistics show that every PG can do without it.

use std::{collections::BTreeMap, time::Duration};

use map::ClusterMap;
use types::{BootNonce, OsdId, Time};
use wire::{ClusterDigest, PgStateFlags};

use super::{memory::Memory, view::fresh_digest};
use crate::model::settings::Settings;

/// The failures that earn no hold-down: an incident and its aftermath.
const FREE_FAILURES: u32 = 2;
/// The first hold-down. It doubles with each further failure.
const HOLD_FIRST: Duration = Duration::from_secs(15);
/// The longest time for which an OSD that keeps failing is held down.
const HOLD_MAX: Duration = Duration::from_secs(480);
/// The history of an OSD ends when it has stayed up for this long.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
/// The time in which PGs peer without a failed OSD, and the manager reports them as active again.
const PEERED_WITHIN: Duration = Duration::from_secs(10);

/// The recent failures of each OSD's current process.
#[derive(Debug, Clone, Default)]
pub(crate) struct Flapping(BTreeMap<OsdId, History>);

#[derive(Debug, Clone, Copy)]
struct History {
    nonce: BootNonce,
    failures: u32,
    is_down: bool,
    /// The time of the last failure or return.
    since: Time,
    /// The sum of the absences that have ended since the OSD was last marked out, without those of free failures.
    down_time: Duration,
}

impl Flapping {
    /// Records that the OSD was marked down although its process may be running.
    pub fn note_failure(&mut self, now: Time, osd: OsdId, nonce: BootNonce) {
        let before = self.0.get(&osd).filter(|history| history.nonce == nonce);
        let failures = before.map_or(1, |history| history.failures.saturating_add(1));
        let down_time = before.map_or(Duration::ZERO, |history| history.down_time);
        self.0.insert(osd, History { nonce, failures, is_down: true, since: now, down_time });
    }

    pub fn note_boot(&mut self, now: Time, osd: OsdId, was_in: bool) {
        if let Some(history) = self.0.get_mut(&osd).filter(|history| history.is_down) {
            let counts = was_in && history.failures > FREE_FAILURES;
            history.down_time = if counts { history.down_time + now.since(history.since) } else { Duration::ZERO };
            history.is_down = false;
            history.since = now;
        }
    }

    /// Forgets the processes that have ended or have stayed up.
    pub fn forget_old(&mut self, now: Time, map: &ClusterMap) {
        self.0.retain(|osd, history| {
            let runs = |state: &map::OsdState| state.nonce == history.nonce && state.dead_epoch == types::Epoch::ZERO;
            map.osds.get(osd).is_some_and(runs) && (history.is_down || now.since(history.since) < FORGOTTEN_AFTER)
        });
    }

    /// The earlier absences of a flapping OSD that has failed again. They count toward marking it out.
    pub fn earlier_down_time(&self, map: &ClusterMap, osd: OsdId) -> Duration {
        self.history_if_flapping(map, osd).map_or(Duration::ZERO, |history| history.down_time)
    }

    /// The history of an OSD that is down and has used up its free failures. If most OSDs fail, the cluster is
    /// overloaded, and fewer OSDs would make that worse.
    fn history_if_flapping(&self, map: &ClusterMap, osd: OsdId) -> Option<&History> {
        let is_overloaded = self.0.len() * 2 > map.osds.len();
        self.0.get(&osd).filter(|history| history.is_down && history.failures > FREE_FAILURES && !is_overloaded)
    }
}

/// Describes the hold-down of this process, if one is in force.
pub(crate) fn describe_hold(
    now: Time,
    settings: &Settings,
    memory: &Memory,
    map: &ClusterMap,
    osd: OsdId,
    nonce: BootNonce,
) -> Option<String> {
    let history = memory.flapping.history_if_flapping(map, osd).filter(|history| history.nonce == nonce)?;
    let doublings = history.failures - FREE_FAILURES - 1;
    let hold = HOLD_FIRST.saturating_mul(2_u32.saturating_pow(doublings)).min(HOLD_MAX);
    let down_for = now.since(history.since);
    let needs_all_replicas = map.pools.values().any(|pool| pool.size <= pool.write_min_size());
    if down_for >= hold || needs_all_replicas || may_be_needed(map, fresh_digest(now, memory, settings), down_for) {
        return None;
    }
    Some(format!(
        "it has failed {} times in a row, and is held down for {} more seconds unless it is restarted",
        history.failures,
        (hold - down_for).as_secs().max(1)
    ))
}

/// Whether a PG may be unavailable. The statistics do not say which OSD it lacks, so any such PG ends every hold-down.
pub(super) fn may_be_needed(map: &ClusterMap, digest: Option<&ClusterDigest>, down_for: Duration) -> bool {
    let Some(digest) = digest else { return true };
    let states = || digest.pg_states.iter().filter(|(_, count)| *count > 0);
    let lacks_osds = |state: PgStateFlags| {
        [PgStateFlags::PEERED, PgStateFlags::DOWN, PgStateFlags::INCOMPLETE].iter().any(|flag| state.contains(*flag))
    };
    let active =
        states().filter(|(state, _)| state.contains(PgStateFlags::ACTIVE) && !state.contains(PgStateFlags::STALE));
    let active: u64 = active.map(|(_, count)| u64::from(*count)).sum();
    let total: u64 = map.pools.values().map(|pool| u64::from(pool.pg_num)).sum();
    digest.unfound_objects > 0
        || states().any(|(state, _)| lacks_osds(*state))
        || (active < total && down_for >= PEERED_WITHIN)
}
