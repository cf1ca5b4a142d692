//! The commands of cluster time.

use map::views::timestamp;
use replies::Decimal;
use serde_json::{Value, json};
use types::{Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_status, reply, table::CONFIRM};
use crate::{
    health::time::{MON_SKEW_MS_MAX, unconfirmed_step},
    planning::view,
};

pub(super) fn show(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let time = view.memory.clock.at(view.now);
    reply(unconfirmed_step(view).unwrap_or_else(|| format!("the cluster time is {}", timestamp(time.now_ms()))), &time)
}

pub(super) fn sync_status(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let skews = view.memory.mon_skews_ms.iter().map(|(id, skew_ms)| {
        let health = if skew_ms.unsigned_abs() > MON_SKEW_MS_MAX { "HEALTH_WARN" } else { "HEALTH_OK" };
        let seconds = Decimal::ratio(skew_ms.unsigned_abs(), 1000).get();
        (
            view::monitor_name(view, *id),
            json!({ "skew": if *skew_ms < 0 { -seconds } else { seconds }, "health": health }),
        )
    });
    reply(
        "",
        &json!({ "time_skew_status": skews.collect::<Value>(), "timechecks": { "epoch": view.memory.quorum.term } }),
    )
}

pub(super) fn confirm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let Some(step) = unconfirmed_step(view) else { return Ok(answer_status("the cluster time is already confirmed")) };
    if !arguments.is_confirmed(CONFIRM.name) {
        return Err(Error::invalid(format!(
            "{step}; confirming a wrong clock can delete retained data, so check it and add --yes-i-really-mean-it"
        )));
    }
    draft.confirms_time = true;
    Ok(answer_status(format!("confirmed the cluster time {}", timestamp(draft.time.wall_ms()))))
}
