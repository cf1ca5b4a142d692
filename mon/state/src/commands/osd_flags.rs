//! Flags of single OSDs: `osd set-group`, `osd add-noout` and their like, for whoever works on a host or a rack.
//!
//! Unlike Ceph, which keeps the flags of a place with the place: here the OSDs that are there now get them, so that one look
//! at an OSD says what holds for it.

use std::collections::BTreeSet;

use map::{Change, ClusterFlags, ClusterMap};
use types::{Error, OsdId, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_status, arguments::parse_osd};
use crate::model::hierarchy::osds_below;

/// The flags that an OSD can have for itself.
const OWN: [ClusterFlags; 4] = [ClusterFlags::NOUP, ClusterFlags::NODOWN, ClusterFlags::NOIN, ClusterFlags::NOOUT];

/// `noout,nodown`, or with blanks between.
fn flags(text: &str) -> Result<ClusterFlags> {
    let names = text.split([',', ' ']).filter(|name| !name.is_empty());
    names.map(flag).try_fold(ClusterFlags::default(), |all, flag| Ok(all.with(flag?)))
}

fn flag(name: &str) -> Result<ClusterFlags> {
    let found = OWN.into_iter().find(|flag| flag.names().next() == Some(name));
    found.ok_or_else(|| Error::invalid(format!("invalid OSD flag `{name}`: expected noup, nodown, noin or noout")))
}

/// OSDs by number, by a place of the tree, by a device class, or all.
fn osds(map: &ClusterMap, who: &str) -> Result<BTreeSet<OsdId>> {
    let exists = |osd: &OsdId| map.osds.contains_key(osd);
    if matches!(who, "all" | "any" | "*") {
        return Ok(map.osds.keys().copied().collect());
    }
    if let Some(osd) = parse_osd(who) {
        return match exists(&osd) {
            true => Ok([osd].into()),
            false => Err(Error::not_found(format!("osd.{osd} does not exist"))),
        };
    }
    if let Some(place) = map.crush.item_by_name(who) {
        return Ok(osds_below(&map.crush, place).into_iter().filter(exists).collect());
    }
    if map.crush.class_by_name(who).is_some() {
        let is_of = |osd: &OsdId| i32::try_from(osd.0).is_ok_and(|item| map.crush.class_of(item) == Some(who));
        return Ok(map.osds.keys().copied().filter(is_of).collect());
    }
    Err(Error::not_found(format!("`{who}` is not an OSD, a CRUSH bucket or a device class")))
}

fn apply(draft: &mut Draft, wanted: ClusterFlags, who: &[String], is_on: bool) -> Result<CommandAnswer> {
    let mut chosen = BTreeSet::new();
    for who in who {
        chosen.extend(osds(draft.map(), who)?);
    }
    for osd in &chosen {
        let present = draft.map().osds[osd].flags;
        let flags = if is_on { present.with(wanted) } else { present.without(wanted) };
        if flags != present {
            draft.change(Change::OsdFlags { osd: *osd, flags })?;
        }
    }
    let names: Vec<String> = chosen.iter().map(|osd| format!("osd.{osd}")).collect();
    let verb = if is_on { "set" } else { "unset" };
    Ok(answer_status(format!(
        "{wanted} is {verb} for {}",
        if names.is_empty() { "no OSDs".into() } else { names.join(", ") }
    )))
}

pub(super) fn set_group(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    apply(draft, flags(arguments.text("flags"))?, arguments.words("who"), true)
}

pub(super) fn unset_group(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    apply(draft, flags(arguments.text("flags"))?, arguments.words("who"), false)
}

/// `osd add-noout` and its variants.
pub(super) fn switch<const FLAG: u64, const IS_ON: bool>(
    _: &View<'_>,
    draft: &mut Draft,
    arguments: &Arguments,
) -> Result<CommandAnswer> {
    apply(draft, ClusterFlags(FLAG), arguments.words("ids"), IS_ON)
}
