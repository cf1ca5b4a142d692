//! Commands that change which monitors there are, and those that say whether one may.

use std::{collections::BTreeSet, net::SocketAddr};

use map::{Change, ClusterMap, MonitorEntry};
use replies::mon::Joined;
use types::{EntityKind, EntityName, Error, MonId, MonUuid, Result, Uuid};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status};
use crate::{model::roster::Roster, planning::view::monitor_name};

/// Monitors of a cluster. More would only make each change slower.
pub const MONITORS_MAX: usize = 15;

fn by_name<'m>(map: &'m ClusterMap, name: &str) -> Option<(MonId, &'m MonitorEntry)> {
    map.monitors.iter().find(|(_, monitor)| monitor.name == name).map(|(id, monitor)| (*id, monitor))
}

fn check_exists(view: &View<'_>, name: &str) -> Result<MonId> {
    let map = view.map.map();
    by_name(map, name).map(|(id, _)| id).ok_or_else(|| {
        let names: Vec<&str> = map.monitors.values().map(|monitor| monitor.name.as_str()).collect();
        Error::not_found(format!("mon.{name} does not exist; the monitors are {}", names.join(", ")))
    })
}

/// The roster as it would be after what is planned already.
fn planned_roster(view: &View<'_>, draft: &Draft) -> Result<Roster> {
    let planned = draft.planned_keys().get(crate::model::state::reserved::ROSTER_KEY).and_then(Option::as_ref);
    planned.map_or_else(|| Roster::of(view.state), Roster::decode)
}

fn set_roster(draft: &mut Draft, roster: &Roster) {
    let (key, value) = roster.encode();
    draft.set_key(key, value);
}

fn parse_address(text: &str) -> Result<SocketAddr> {
    text.parse().map_err(|_| {
        Error::invalid(format!("invalid address `{text}`: expected IP:PORT, such as 192.0.2.7:3300 or [::1]:3300"))
    })
}

/// Ceph: "add new monitor named <name> at <addr>".
pub(super) fn add(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, address) = (arguments.text("name"), parse_address(arguments.text("addr"))?);
    check_name(name)?;
    let monitors = &draft.map().monitors;
    if let Some((_, known)) = by_name(draft.map(), name) {
        if known.address == address {
            return Ok(answer_status(format!("mon.{name} at {address} already exists")));
        }
        return Err(Error::exists(format!(
            "mon.{name} already exists at {}; run `mon rm {name}` first",
            known.address
        )));
    }
    if let Some(other) = monitors.values().find(|monitor| monitor.address == address) {
        return Err(Error::exists(format!("mon.{} already uses the address {address}", other.name)));
    }
    if monitors.len() >= MONITORS_MAX {
        return Err(Error::invalid(format!("the limit of {MONITORS_MAX} monitors is reached; 3 or 5 are recommended")));
    }
    let mut roster = planned_roster(view, draft)?;
    let entry = MonitorEntry { name: name.to_owned(), address };
    draft.change(Change::Monitor(roster.take_number(), Some(entry)))?;
    set_roster(draft, &roster);
    Ok(answer_status(format!(
        "adding mon.{name} at {address}; it joins the quorum once it is created with `ika mon create --join` and started"
    )))
}

fn check_name(name: &str) -> Result<()> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if !name.is_empty() && name.len() <= 64 && name.bytes().all(fits) {
        return Ok(());
    }
    Err(Error::invalid(format!("invalid monitor name `{name}`: expected 1 to 64 letters, digits, `-` or `_`")))
}

/// Who would be left to agree when these go, and how many must agree then.
struct Remainder {
    answering: Vec<String>,
    needed: usize,
}

impl Remainder {
    fn is_quorum(&self) -> bool {
        self.answering.len() >= self.needed
    }
}

/// What is left without these: they leave the map, or they only stop.
fn without(view: &View<'_>, gone: &BTreeSet<MonId>, are_removed: bool) -> Result<Remainder> {
    let roster = Roster::of(view.state)?;
    let monitors = view.map.map().monitors.keys();
    // Who never came has no vote yet.
    let voters: Vec<MonId> =
        monitors.copied().filter(|id| roster.folder(*id).is_some() && !(are_removed && gone.contains(id))).collect();
    let answers = |id: &&MonId| view.memory.quorum.members.contains(id) && !gone.contains(id);
    let answering = voters.iter().filter(answers).map(|id| monitor_name(view, *id)).collect();
    Ok(Remainder { answering, needed: voters.len() / 2 + 1 })
}

/// Ceph: "remove monitor named <name>". Unlike Ceph, a removal that would leave no quorum is refused.
pub(super) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    let Some((id, _)) = by_name(draft.map(), name) else {
        return Ok(answer_status(format!("mon.{name} does not exist or has already been removed")));
    };
    let mut roster = planned_roster(view, draft)?;
    if roster.folder(id).is_some() {
        // What this entry removes already is gone as well.
        let still = &draft.map().monitors;
        let removed =
            view.map.map().monitors.keys().copied().filter(|other| *other == id || !still.contains_key(other));
        check_removable(&without(view, &removed.collect(), true)?, name)?;
    }
    draft.change(Change::Monitor(id, None))?;
    roster.leave(id);
    set_roster(draft, &roster);
    let left = draft.map().monitors.len();
    Ok(answer_status(format!("removing mon.{name}, there will be {left} monitors")))
}

fn check_removable(left: &Remainder, name: &str) -> Result<()> {
    if left.is_quorum() {
        return Ok(());
    }
    Err(Error::exists(format!(
        "without mon.{name}, only {} of the {} monitors that a quorum needs would be available{}; start or add a monitor first",
        left.answering.len(),
        left.needed,
        if left.answering.is_empty() { String::new() } else { format!(" ({})", left.answering.join(",")) }
    )))
}

/// Ceph: "check whether mon(s) can be safely stopped without reducing immediate availability".
pub(super) fn ok_to_stop(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let names = arguments.words("ids");
    let gone = names.iter().map(|name| check_exists(view, name)).collect::<Result<BTreeSet<_>>>()?;
    let left = without(view, &gone, false)?;
    answer_safety(&left, &format!("stopping [{}]", names.join(",")))
}

/// Ceph: "check whether the specified mon can be removed".
pub(super) fn ok_to_rm(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("id");
    let left = without(view, &BTreeSet::from([check_exists(view, name)?]), true)?;
    answer_safety(&left, &format!("removing mon.{name}"))
}

fn answer_safety(left: &Remainder, what: &str) -> Result<CommandAnswer> {
    let (names, needed) = (left.answering.join(","), left.needed);
    if left.is_quorum() {
        return Ok(answer_status(format!("quorum should be preserved ({names}) after {what}")));
    }
    Err(Error::exists(format!(
        "not enough monitors would be available ({names}) after {what}; a quorum needs {needed}"
    )))
}

/// Gives a rank to a monitor with a new data directory. A repeated request returns the same rank, and updates the
/// address.
pub(super) fn join(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, address) = (arguments.text("name"), parse_address(arguments.text("addr"))?);
    let folder = MonUuid(arguments.text("uuid").parse::<Uuid>()?);
    if *view.asker != EntityName::new(EntityKind::Mon, name) {
        return Err(Error::denied(format!(
            "{} may not join as mon.{name}; only that monitor may send this command",
            view.asker
        )));
    }
    let Some((id, known)) = by_name(draft.map(), name).map(|(id, known)| (id, known.clone())) else {
        return Err(Error::not_found(format!(
            "mon.{name} is not in the monitor map; run `ika mon add {name} {address}` first"
        )));
    };
    let mut roster = planned_roster(view, draft)?;
    let has_joined = roster.folder(id) == Some(folder);
    let id = match roster.folder(id) {
        _ if has_joined => id,
        Some(_) if view.memory.quorum.members.contains(&id) => {
            return Err(Error::exists(format!(
                "mon.{name} is already running at {} with another data directory",
                known.address
            )));
        }
        Some(_) => {
            // Its folder was lost, and with it what it had promised: it comes back as another one.
            draft.change(Change::Monitor(id, None))?;
            roster.leave(id);
            roster.take_number()
        }
        None => id,
    };
    let entry = MonitorEntry { name: name.to_owned(), address };
    if draft.map().monitors.get(&id) != Some(&entry) {
        draft.change(Change::Monitor(id, Some(entry)))?;
    }
    roster.arrive(id, folder);
    set_roster(draft, &roster);
    let mut answer = answer_json(&Joined::new(id.0, roster.group.to_string()));
    answer.status = if has_joined {
        format!("mon.{name} keeps its rank {id}, and listens on {address}")
    } else {
        format!("mon.{name} joins with rank {id}")
    };
    Ok(answer)
}
