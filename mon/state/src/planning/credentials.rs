//! The keys of services are replaced in turn, so that every ticket ends (decision 0120); entities that have an end go when it
//! has come.

use types::Result;

use super::time::STEP_MS_MIN;
use crate::model::{
    credentials::{RotatingKeys, first_credentials},
    draft::Draft,
    entry::LogLevel,
    settings::Settings,
    state::{State, reserved},
};

/// Makes the first credentials where there are none (in a cluster that is older than they are, or whose monitors were
/// rebuilt), and replaces the oldest keys when it is time.
pub(crate) fn plan_credentials(settings: &Settings, state: &State, draft: &mut Draft) -> Result<()> {
    let now_ms = draft.time.latest_ms();
    let Some(mut keys) = RotatingKeys::of(state)? else {
        for (key, value) in first_credentials(&mut draft.secrets, now_ms) {
            draft.set_key(key, value);
        }
        return Ok(());
    };
    let interval_ms = u64::try_from(settings.ticket_interval().as_millis()).unwrap_or(u64::MAX);
    // A command of this very entry may have replaced them already.
    let is_planned = draft.planned_keys().contains_key(reserved::SERVICE_KEYS_KEY);
    // Keys from the future are replaced too: the time has stepped back, so their age is unknown.
    let lifetime = keys.changed_ms.saturating_sub(STEP_MS_MIN)..keys.changed_ms.saturating_add(interval_ms);
    if is_planned || lifetime.contains(&now_ms) {
        return Ok(());
    }
    keys.changed_ms = now_ms;
    keys.services.values_mut().for_each(|keys| keys.rotate(&mut draft.secrets.source));
    let (key, value) = keys.encode();
    draft.set_key(key, value);
    Ok(())
}

/// Removes entities whose time is over: join tokens.
pub(crate) fn plan_ends(state: &State, draft: &mut Draft) -> Result<()> {
    let now_ms = draft.time.latest_ms();
    for (name, _) in state.entity_ends()?.into_iter().filter(|(_, end_ms)| *end_ms <= now_ms) {
        crate::model::credentials::remove_entity(state, draft, &name);
        draft.log(LogLevel::Info, format!("{name} has expired"));
    }
    Ok(())
}
