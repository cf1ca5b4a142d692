//! `mgr fail`, and the monitors' part in the commands that the active manager executes.

use std::{collections::BTreeMap, net::SocketAddr};

use map::Change;
use serde::{Deserialize, Serialize};
use types::{Error, Release, Result};
use wire::CommandRequest;

use super::{Arguments, CommandAnswer, Draft, View, answer_status, answer_value, families::mgr::RELAYED, parse};
use crate::model::entry::LogLevel;

/// The leader's reply to a manager command that it has authorized and validated.
#[derive(Serialize, Deserialize)]
struct Approval {
    manager: SocketAddr,
    arguments: BTreeMap<String, String>,
}

pub(super) fn relay(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    // An older monitor would hand the approval to its client as if it were the result.
    if !view.map.daemons_support(Release::THIRD) {
        return Err(Error::invalid(format!(
            "this command needs release {0} on all daemons; upgrade them and run `ika osd require-osd-release {0}`",
            Release::THIRD
        )));
    }
    let Some(active) = &view.map.managers.active else {
        return Err(Error::not_found("this command needs a manager, but none is active; start one with `ika mgr run`"));
    };
    answer_value(&Approval { manager: active.address, arguments: arguments.all_given() })
}

/// If `request` is a manager command, turns the leader's `reply` into the manager's address and the request to send it.
pub fn manager_request(request: &CommandRequest, reply: &CommandAnswer) -> Option<(SocketAddr, CommandRequest)> {
    let (spec, _) = parse(request).ok()?;
    RELAYED.iter().find(|relayed| relayed.prefix == spec.prefix)?;
    let Approval { manager, arguments } = serde_json::from_slice(&reply.output).ok()?;
    Some((manager, CommandRequest { prefix: spec.prefix.to_owned(), arguments, ..request.clone() }))
}

pub(super) fn fail(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut managers = draft.map().managers.clone();
    let active = managers.active.take().ok_or_else(|| Error::not_found("no manager is active"))?;
    match arguments.text_if("who").map(|who| who.strip_prefix("mgr.").unwrap_or(who)) {
        Some(name) if managers.standbys.contains_key(name) => {
            return Ok(answer_status(format!("mgr.{name} is already a standby")));
        }
        Some(name) if name != active.name => return Err(Error::not_found(format!("mgr.{name} does not exist"))),
        _ => {}
    }
    let Some((name, successor)) = managers.standbys.pop_first() else {
        return Err(Error::invalid(format!(
            "mgr.{} is the only manager; start a standby with `ika mgr run` first",
            active.name
        )));
    };
    let message = format!("mgr.{name} is active in place of mgr.{}", active.name);
    managers.active = Some(successor);
    managers.standbys.insert(active.name.clone(), active);
    draft.change(Change::Managers(managers))?;
    draft.log(LogLevel::Info, message.clone());
    Ok(answer_status(message))
}
