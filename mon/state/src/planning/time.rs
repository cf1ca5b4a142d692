//! Stores the cluster time for the next leader, and keeps deadlines from being prolonged when it steps back.

use bytes::Bytes;
use map::{Change, ClusterMap};
use types::{ClusterTime, Release, Result, Time};

use super::memory::Memory;
use crate::model::{
    clock::{Clock, PERMANENT_UNTIL_MS},
    credentials::{encode_end, entity_end_key},
    draft::Draft,
    entry::encode_json,
    mutes,
    state::{State, reserved::TIME_KEY},
};

/// How often the time is stored if no other entry carries it.
const STORE_INTERVAL_MS: u64 = 60_000;
/// The interval of a single host without writes, whose disks can then sleep. No stored data has a stamp from that time.
const IDLE_STORE_INTERVAL_MS: u64 = 3_600_000;
/// Smaller differences are jitter.
pub(crate) const STEP_MS_MIN: u64 = 1000;

/// The key and value that store the time; `None` below the upgrade gate.
pub(crate) fn record(map: &ClusterMap, time: ClusterTime) -> Option<(String, Option<Bytes>)> {
    map.daemons_support(Release::FOURTH).then(|| (TIME_KEY.to_owned(), Some(encode_json(&time))))
}

/// Moves stored deadlines back with the time. Runs before the commands of a round, whose deadlines are already right.
pub(crate) fn plan_deadlines(now: Time, clock: &Clock, state: &State, draft: &mut Draft) -> Result<()> {
    let Some((_, expected)) = clock.stored(now) else { return Ok(()) };
    let back_ms = expected.latest_ms().saturating_sub(draft.time.latest_ms());
    if back_ms >= STEP_MS_MIN {
        for (name, end_ms) in state.entity_ends()? {
            draft.set_key(entity_end_key(&name), Some(encode_end(end_ms.saturating_sub(back_ms))));
        }
    }
    let back_ms = expected.confirmed_ms().saturating_sub(draft.time.confirmed_ms());
    if back_ms >= STEP_MS_MIN {
        for (code, mut mute) in mutes::mutes(state)? {
            mute.until_ms = mute.until_ms.map(|until_ms| until_ms.saturating_sub(back_ms));
            draft.set_key(mutes::key(&code), Some(encode_json(&mute)));
        }
        let timed = draft.map().blocklist.iter().filter(|(_, until_ms)| **until_ms != PERMANENT_UNTIL_MS);
        let moved: Vec<_> = timed.map(|(entry, until_ms)| (*entry, until_ms.saturating_sub(back_ms))).collect();
        for (entry, until_ms) in moved {
            draft.change(Change::Blocklist(entry, Some(until_ms)))?;
        }
    }
    Ok(())
}

fn is_idle_host(now: Time, memory: &Memory, map: &ClusterMap) -> bool {
    let hosts = || map.monitors.values().map(|monitor| monitor.address.ip());
    let recent = memory.digest.as_ref().filter(|(at, _)| now.since(*at).as_millis() < u128::from(STORE_INTERVAL_MS));
    hosts().min() == hosts().max()
        && recent.is_some_and(|(_, digest)| digest.rates.write_ops == 0 && digest.rates.write_bytes == 0)
}

/// Adds the time to every entry, and causes an entry after a step or an idle interval. Runs last in a round.
pub(crate) fn plan_record(now: Time, memory: &Memory, draft: &mut Draft) {
    let interval_ms = if is_idle_host(now, memory, draft.map()) { IDLE_STORE_INTERVAL_MS } else { STORE_INTERVAL_MS };
    let time = draft.time;
    let step_ms = |time: ClusterTime| i128::from(time.wall_ms()) - i128::from(time.confirmed_ms());
    let is_due = memory.clock.stored(now).is_none_or(|(stored, expected)| {
        stored.confirmed_ms().abs_diff(time.confirmed_ms()) >= interval_ms
            || expected.confirmed_ms().abs_diff(time.confirmed_ms()) >= STORE_INTERVAL_MS
            || step_ms(stored).abs_diff(step_ms(time)) >= u128::from(STEP_MS_MIN)
    });
    if (is_due || !draft.is_empty())
        && let Some((key, value)) = record(draft.map(), time)
    {
        draft.set_key(key, value);
    }
}
