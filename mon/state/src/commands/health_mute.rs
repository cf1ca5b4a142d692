//! `health`, and mutes: checks that are known and shall not colour the cluster's health for a while.
//!
//! Ceph: a mute ends with its time, when an operator lifts it, when the check holds again (unless it is sticky), and when
//! things get worse than they were when it was muted. Mutes stand in the key/value store, so that every leader knows them.

use replies::health::{Detail, Health, Summary};
use types::{Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status};
use crate::{
    health::{self, Severity, checks},
    model::{
        entry::encode_json,
        mutes::{Mute, key, mutes},
        suggest::nearest,
    },
};

pub(crate) fn mute(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let code = code(arguments.text("code"))?;
    let sticky = arguments.is_confirmed("sticky");
    let check = checks(view).into_iter().find(|(check, _)| check.code == code);
    if check.is_none() && !sticky {
        return Err(Error::not_found(format!(
            "health check {code} is not currently raised; add --sticky to mute it in advance"
        )));
    }
    let until_ms = arguments.text_if("ttl").map(|text| end(draft.time.confirmed_ms(), text)).transpose()?;
    let (count, summary) = check.map_or((0, String::new()), |(_, problem)| (problem.count, problem.summary));
    let mute = Mute { until_ms, sticky, count, summary };
    draft.set_key(key(code), Some(encode_json(&mute)));
    Ok(answer_status(match arguments.text_if("ttl") {
        Some(time) => format!("{code} is muted for {time}"),
        None => format!("{code} is muted"),
    }))
}

pub(super) fn unmute(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let muted = mutes(view.state)?;
    let ended: Vec<String> = match arguments.text_if("code") {
        Some(text) => vec![code(text)?.to_owned()],
        None => muted.keys().cloned().collect(),
    };
    let ended: Vec<String> = ended.into_iter().filter(|code| muted.contains_key(code)).collect();
    for code in &ended {
        draft.set_key(key(code), None);
    }
    Ok(answer_status(if ended.is_empty() {
        "no health check was muted".to_owned()
    } else {
        format!("{} {} no longer muted", ended.join(", "), if ended.len() == 1 { "is" } else { "are" })
    }))
}

/// A mute as `health` shows it.
pub(crate) fn describe((code, Mute { until_ms, sticky, count, summary }): (String, Mute)) -> replies::health::Mute {
    replies::health::Mute { code, sticky, summary, count, until_ms }
}

pub(crate) fn code(text: &str) -> Result<&'static str> {
    let (wanted, codes) = (text.to_uppercase(), health::codes());
    codes.iter().find(|code| **code == wanted).copied().ok_or_else(|| match nearest(&wanted, codes.iter().copied()) {
        Some(other) => Error::invalid(format!("unknown health check `{text}`; did you mean `{other}`?")),
        None => Error::invalid(format!("unknown health check `{text}`: expected one of {}", codes.join(", "))),
    })
}

/// The wall time at which a duration from one second to one year ends, if it starts now.
pub(super) fn end(now_ms: u64, text: &str) -> Result<u64> {
    const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;
    Ok(now_ms.saturating_add(map::Unit::Duration { min: 1000, max: YEAR_MS }.parse(text)?))
}

/// Ceph's `health` object.
pub(crate) fn report(view: &View<'_>) -> Result<Health> {
    let mutes = mutes(view.state)?;
    let checks = checks(view);
    let counting = checks.iter().filter(|(check, _)| !mutes.contains_key(check.code));
    let worst = counting.map(|(check, _)| check.severity).max();
    let checks = checks.into_iter().map(|(check, problem)| {
        let shown = replies::health::Check {
            severity: check.severity.name().to_owned(),
            summary: Summary { message: problem.summary, count: problem.count },
            detail: problem.detail.into_iter().map(|message| Detail { message }).collect(),
            muted: mutes.contains_key(check.code),
        };
        (check.code.to_owned(), shown)
    });
    let (status, checks) = (worst.map_or("HEALTH_OK", Severity::name).to_owned(), checks.collect());
    Ok(Health { status, checks, mutes: mutes.into_iter().map(describe).collect() })
}

pub(crate) fn health(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&report(view)?))
}
