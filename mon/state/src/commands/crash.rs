//! Crashes of daemons: Ceph's `crash`.
//!
//! A daemon that crashed posts its report when it starts again. Reports stand in the key/value store until somebody removes
//! them, within a bound; those that nobody has archived show in health for two weeks.

use map::views::timestamp;
use serde_json::json;
use types::{EntityName, Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status};
use crate::{
    model::{
        crashes::{Crash, crashes, decode},
        entry::{LogLevel, encode_json},
        state::{KEY_BYTES_MAX, KEY_VALUE_BYTES_MAX, State, reserved::CRASH_PREFIX},
    },
    planning::view::check_room,
};

/// Reports that are kept; the oldest go first. More say nothing new.
const CRASHES_MAX: usize = 100;
const DAY_MS: u64 = 86_400_000;

pub(crate) fn key(id: &str) -> String {
    format!("{CRASH_PREFIX}{id}")
}

pub(super) fn post(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let text = types::decode_text(&arguments.input).map_err(|error| error.context("invalid crash report"))?;
    let mut crash: Crash =
        serde_json::from_str(&text).map_err(|error| Error::invalid(format!("invalid crash report: {error}")))?;
    crash.timestamp = timestamp(crash.timestamp_ms);
    crash.crash_id = format!("{}_{}", crash.timestamp, crash.entity_name);
    crash.archived = None;
    let (id, stored) = (crash.crash_id.clone(), encode_json(&crash));
    crash.entity_name.parse::<EntityName>()?;
    if key(&id).len() > KEY_BYTES_MAX || stored.len() > KEY_VALUE_BYTES_MAX {
        let bytes = stored.len();
        return Err(Error::invalid(format!("the report has {bytes} bytes; the limit is {KEY_VALUE_BYTES_MAX}")));
    }
    if draft.key(view.state, &key(&id)).is_some() {
        return Ok(answer_status(format!("crash {id} is already recorded")));
    }
    check_room(view, draft, &key(&id), stored.len())?;
    draft.set_key(key(&id), Some(stored));
    draft.log(LogLevel::Error, format!("{} crashed at {}", crash.entity_name, crash.timestamp));
    // Several reports may share an entry; the bound holds from the next one on.
    let kept: Vec<&String> = view.state.keys().keys().filter(|key| key.starts_with(CRASH_PREFIX)).collect();
    for oldest in kept.iter().take((kept.len() + 1).saturating_sub(CRASHES_MAX)) {
        draft.set_key((*oldest).clone(), None);
    }
    Ok(answer_status(format!("recorded crash {id}")))
}

fn list(view: &View<'_>, is_wanted: impl Fn(&Crash) -> bool) -> Result<CommandAnswer> {
    let mut rows = Vec::new();
    for crash in crashes(view.state) {
        let crash = crash?;
        if is_wanted(&crash) {
            let Crash { crash_id, entity_name, timestamp, archived, .. } = crash;
            rows.push(replies::cluster::Crash { crash_id, entity_name, timestamp, archived });
        }
    }
    Ok(answer_json(&rows))
}

pub(super) fn ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    list(view, |_| true)
}

pub(super) fn ls_new(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    list(view, |crash| crash.archived.is_none())
}

/// The report of this name, with its key.
fn find(state: &State, draft: Option<&Draft>, arguments: &Arguments) -> Result<(String, Crash)> {
    let id = arguments.text("id");
    let key = key(id);
    let stored = draft.map_or_else(|| state.keys().get(&key), |draft| draft.key(state, &key));
    let stored =
        stored.ok_or_else(|| Error::not_found(format!("crash `{id}` does not exist; `crash ls` lists the reports")))?;
    let crash = decode(&key, stored)?;
    Ok((key, crash))
}

pub(super) fn info(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&find(view.state, None, arguments)?.1))
}

fn archive_one(draft: &mut Draft, key: String, mut crash: Crash) {
    crash.archived = Some(timestamp(draft.time.now_ms()));
    draft.set_key(key, Some(encode_json(&crash)));
}

pub(super) fn archive(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (key, crash) = find(view.state, Some(draft), arguments)?;
    let status = format!("archived crash {}", crash.crash_id);
    if crash.archived.is_none() {
        archive_one(draft, key, crash);
    }
    Ok(answer_status(status))
}

pub(super) fn archive_all(view: &View<'_>, draft: &mut Draft, _: &Arguments) -> Result<CommandAnswer> {
    let all: Vec<Crash> = crashes(view.state).collect::<Result<_>>()?;
    let new: Vec<Crash> = all.into_iter().filter(|crash| crash.archived.is_none()).collect();
    let count = new.len();
    new.into_iter().for_each(|crash| archive_one(draft, key(&crash.crash_id), crash));
    Ok(answer_status(format!("archived {count} crash report(s)")))
}

pub(super) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (key, crash) = find(view.state, Some(draft), arguments)?;
    draft.set_key(key, None);
    Ok(answer_status(format!("removed crash {}", crash.crash_id)))
}

pub(super) fn prune(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let days = arguments.integer("keep");
    let before_ms = draft.time.earliest_ms().saturating_sub(days.saturating_mul(DAY_MS));
    let all: Vec<Crash> = crashes(view.state).collect::<Result<_>>()?;
    let old = all.iter().filter(|crash| crash.timestamp_ms < before_ms).map(|crash| key(&crash.crash_id));
    let count = old.map(|key| draft.set_key(key, None)).count();
    Ok(answer_status(format!("removed {count} crash report(s) older than {days} days")))
}

pub(super) fn stat(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let times: Vec<u64> = crashes(view.state).map(|crash| Ok(crash?.timestamp_ms)).collect::<Result<_>>()?;
    let older = |days: u64| {
        let before_ms = view.memory.clock.at(view.now).now_ms().saturating_sub(days * DAY_MS);
        times.iter().filter(|time| **time < before_ms).count()
    };
    let mut answer = answer_json(&json!({
        "crashes": times.len(),
        "older_than_days": { "1": older(1), "3": older(3), "7": older(7) },
    }));
    answer.status = format!(
        "{} crashes recorded, {} older than 1 day, {} older than 3 days, {} older than 7 days",
        times.len(),
        older(1),
        older(3),
        older(7)
    );
    Ok(answer)
}
