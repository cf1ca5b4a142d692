//! The commands and health checks of cluster time.

use std::{collections::BTreeMap, time::Duration};

use map::views::timestamp;
use replies::Decimal;
use serde_json::{Value, json};
use types::{EntityName, Error, Result, Time};
use wire::CommandAnswer;

use super::{
    Arguments,
    health::{Check, Severity},
    mon,
    table::CONFIRM,
    view::{View, answer_status, reply},
};
use crate::{
    daemon_keys::{Enrollment, enrollment_state_key, may_report_as_daemon},
    draft::Draft,
    state::State,
};

/// Ceph's `mon_clock_drift_allowed`.
const MON_SKEW_MS_MAX: u64 = 50;
/// How long a report of a wrong clock counts: two and a half intervals between readings.
const REPORT_LIFETIME: Duration = Duration::from_secs(25);
/// Hosts with a wrong clock that the leader remembers for the health report.
const HOSTS_MAX: usize = 256;

#[derive(Debug, Clone)]
struct SkewReport {
    at: Time,
    sender: EntityName,
    skew_ms: i64,
}

/// The hosts whose daemons or services have reported a wrong wall clock.
#[derive(Debug, Clone, Default)]
pub(crate) struct WrongClocks(BTreeMap<String, SkewReport>);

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
        (mon::name_of(view, *id), json!({ "skew": if *skew_ms < 0 { -seconds } else { seconds }, "health": health }))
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

fn unconfirmed_step(view: &View<'_>) -> Option<String> {
    let time = view.memory.clock.at(view.now);
    if time.wall_ms() == time.confirmed_ms() {
        return None;
    }
    let vitals = view.memory.vitals.iter();
    let nearest = vitals.min_by_key(|(_, vitals)| vitals.clock.skew_ms(view.now, time.wall_ms()).unsigned_abs());
    let monitor = nearest.map(|(id, _)| *id).or(view.memory.quorum.leader).and_then(|id| view.map.monitors.get(&id));
    let name = monitor
        .map_or_else(|| "the leader".to_owned(), |entry| format!("mon.{} on {}", entry.name, entry.address.ip()));
    let (shown, confirmed) = (timestamp(time.wall_ms()), timestamp(time.confirmed_ms()));
    Some(format!("the clock of {name} shows {shown}, but the confirmed cluster time is {confirmed}"))
}

pub(super) fn checks(view: &View<'_>) -> [Option<Check>; 3] {
    let unconfirmed = unconfirmed_step(view).map(|step| {
        let summary = "a clock step or a long downtime is unconfirmed and does not count toward deletions".to_owned();
        let detail = format!("{step}; correct the clock, or run `ika mon confirm-time` if it is right");
        Check::new("MON_TIME_UNCONFIRMED", Severity::Warning, summary, vec![detail])
    });
    [unconfirmed, mon_clock_skew(view), host_clock_skew(view)]
}

fn describe_skew(skew_ms: i64) -> String {
    let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
    format!("{:?} {direction} the cluster time", Duration::from_millis(skew_ms.unsigned_abs()))
}

fn skew_check(code: &'static str, skewed: impl Iterator<Item = (String, String)>) -> Option<Check> {
    let (names, detail): (Vec<String>, Vec<String>) = skewed.unzip();
    let summary = format!("clock skew detected on {}", names.join(", "));
    (!names.is_empty()).then(|| Check::new(code, Severity::Warning, summary, detail))
}

fn mon_clock_skew(view: &View<'_>) -> Option<Check> {
    let skewed = view.memory.mon_skews_ms.iter().filter(|(_, skew_ms)| skew_ms.unsigned_abs() > MON_SKEW_MS_MAX);
    let lines = skewed.filter_map(|(id, skew_ms)| {
        let (name, host) = (format!("mon.{}", mon::name_of(view, *id)), view.map.monitors.get(id)?.address.ip());
        let line =
            format!("{name} clock on {host} is {}; the allowed skew is {MON_SKEW_MS_MAX}ms", describe_skew(*skew_ms));
        Some((name, line))
    });
    skew_check("MON_CLOCK_SKEW", lines)
}

fn host_clock_skew(view: &View<'_>) -> Option<Check> {
    let recent = view.memory.wrong_clocks.0.iter().filter(|(_, report)| view.now.since(report.at) < REPORT_LIFETIME);
    let lines = recent.map(|(host, SkewReport { sender, skew_ms, .. })| {
        (
            format!("host {host}"),
            format!("the clock of host {host} is {}, as {sender} reports", describe_skew(*skew_ms)),
        )
    });
    skew_check("HOST_CLOCK_SKEW", lines)
}
