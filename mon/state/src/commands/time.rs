//! The commands of cluster time.

use std::{collections::BTreeMap, time::Duration};

use map::views::timestamp;
use replies::Decimal;
use serde_json::{Value, json};
use types::{EntityName, Error, Result, Time};
use wire::CommandAnswer;

use super::{
    Arguments,
    output::{answer_status, reply},
    table::CONFIRM,
};
use crate::{
    health::time::{MON_SKEW_MS_MAX, unconfirmed_step},
    model::{
        daemon_keys::{Enrollment, enrollment_state_key, may_report_as_daemon},
        draft::Draft,
        state::State,
    },
    planning::view::{self, View},
};

/// How long a report of a wrong clock counts: two and a half intervals between readings.
pub(crate) const REPORT_LIFETIME: Duration = Duration::from_secs(25);
/// Hosts with a wrong clock that the leader remembers for the health report.
const HOSTS_MAX: usize = 256;

#[derive(Debug, Clone)]
pub(crate) struct SkewReport {
    pub at: Time,
    pub sender: EntityName,
    pub skew_ms: i64,
}

/// The hosts whose daemons or services have reported a wrong wall clock.
#[derive(Debug, Clone, Default)]
pub(crate) struct WrongClocks(pub BTreeMap<String, SkewReport>);

impl WrongClocks {
    /// Notes the report in the arguments of `mon time`. An ordinary client cannot affect the cluster's health.
    pub fn note(&mut self, now: Time, state: &State, sender: &EntityName, arguments: &Arguments) -> Result<()> {
        let (host, skew) = match (arguments.text_if("host"), arguments.text_if("skew_ms")) {
            (None, None) => return Ok(()),
            (Some(host), Some(skew)) => (host, skew),
            _ => return Err(Error::invalid("a report of a wrong clock needs both <host> and <skew_ms>")),
        };
        let skew_ms =
            skew.parse().map_err(|_| Error::invalid(format!("invalid <skew_ms> `{skew}`: expected an integer")))?;
        let host = match state.keys().get(&enrollment_state_key(sender)) {
            Some(stored) => Enrollment::decode(stored)?.host,
            None if !may_report_as_daemon(state, sender) => return Ok(()),
            None => host.replace(char::is_control, " "),
        };
        self.0.retain(|known, report| *known != host && now.since(report.at) < REPORT_LIFETIME);
        if self.0.len() < HOSTS_MAX {
            self.0.insert(host, SkewReport { at: now, sender: sender.clone(), skew_ms });
        }
        Ok(())
    }
}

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
