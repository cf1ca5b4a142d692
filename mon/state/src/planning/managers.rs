//! Which manager works and which stand by.
//!
//! Owns: the succession. The first to send a beacon works; a silent one is replaced by the first standby in order of
//! names that is alive. So is a manager that reaches the monitors, but that no running primary reaches.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use map::{Change, ManagerEntry, PublishedMap};
use types::{BootNonce, EntityKind, EntityName, Error, OsdId, Result, Time};
use wire::{ClusterDigest, DigestUpdate, MessageReply, PgStateFlags};

use super::{
    memory::{MANAGERS_MAX, ManagerHeard, Memory},
    view::{fresh_digest, is_unreported},
};
use crate::model::{draft::Draft, entry::LogLevel, settings::Settings};

/// Bytes of a manager's name.
const NAME_BYTES_MAX: usize = 64;
/// How long the active manager may lack the reports of all primaries. OSDs report every 2 s.
const CUT_OFF_GRACE: Duration = Duration::from_secs(15);
/// An OSD counts as running for this long after its next beacon was due.
const RUNNING_FOR: Duration = Duration::from_secs(4);

/// The managers that no running primary reaches, as in the room that a network partition has put out of service.
#[derive(Debug, Clone, Default)]
pub(crate) struct CutOff {
    /// The active manager, and since when it has been cut off.
    active: Option<(String, Time)>,
    /// The managers that were replaced since a primary last reported. Each is tried once, so the role does not circle.
    replaced: BTreeSet<String>,
}

/// Notes a beacon; keeps its digest when it comes from the manager that works.
pub(crate) fn note_beacon(
    now: Time,
    memory: &mut Memory,
    active: Option<&ManagerEntry>,
    sender: (String, SocketAddr, BootNonce),
    digest: Option<Box<ClusterDigest>>,
) -> Result<()> {
    let (name, address, nonce) = sender;
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!("invalid manager name: expected 1 to {NAME_BYTES_MAX} bytes")));
    }
    if memory.managers.len() >= MANAGERS_MAX && !memory.managers.contains_key(&name) {
        return Err(Error::full(format!("the limit of {MANAGERS_MAX} managers is reached")));
    }
    let works = active.is_some_and(|active| active.name == name && active.nonce == nonce);
    if let (true, Some(digest)) = (works, digest) {
        (memory.digest, memory.digest_scope) = (Some((now, Arc::from(digest))), None);
    }
    let entry = ManagerEntry { name: name.clone(), address, nonce };
    memory.managers.insert(name, ManagerHeard { at: now, entry });
    Ok(())
}

/// Applies an update of the active manager, if it continues the updates that this leader has.
pub(crate) fn note_update(
    now: Time,
    memory: &mut Memory,
    map: &Arc<PublishedMap>,
    sender: &EntityName,
    mut update: DigestUpdate,
) -> Result<MessageReply> {
    let active = map.managers.active.as_ref().filter(|active| active.nonce == update.nonce);
    if active.is_none_or(|active| sender.kind != EntityKind::Mgr || sender.id != active.name) {
        return Err(Error::denied(format!("{sender} is not the active manager")));
    }
    let last = memory.digest_updates.as_ref().filter(|(nonce, ..)| *nonce == update.nonce).map(|(_, last, _)| *last);
    if last == Some(update.sequence) {
        return Ok(MessageReply::Done);
    }
    // A first update that was delayed must not replace later ones.
    if last > Some(update.sequence) || !(update.is_first || last.is_some_and(|last| last + 1 == update.sequence)) {
        return Ok(MessageReply::Differs);
    }
    let (nonce, sequence, scope) = (update.nonce, update.sequence, update.scope.take());
    let old = memory.digest_updates.take().map(|(.., digest)| digest);
    if scope.is_some() {
        // This saves a copy of the rows.
        memory.digest = None;
    }
    let digest = Arc::new(apply_in_place(update, old.map(Arc::unwrap_or_clone).unwrap_or_default()));
    if let Some(scope) = scope {
        memory.symptoms.note_work(now, &digest);
        memory.digest = Some((now, Arc::clone(&digest)));
        (memory.digest_scope, memory.digest_map) = (Some(Arc::new(scope)), Some(Arc::clone(map)));
    }
    memory.digest_updates = Some((nonce, sequence, digest));
    Ok(MessageReply::Done)
}

/// [`DigestUpdate::apply`], without copying the PG rows that stay. A large cluster that starts has 100 MB of them.
fn apply_in_place(mut update: DigestUpdate, mut old: ClusterDigest) -> ClusterDigest {
    let mut rows = if update.is_first { Vec::new() } else { std::mem::take(&mut old.pgs_not_clean) };
    let mut removed = update.removed_pgs.iter().peekable();
    rows.retain(|row| {
        while removed.next_if(|pg| **pg < row.pg).is_some() {}
        removed.peek() != Some(&&row.pg)
    });
    let known = rows.len();
    for row in std::mem::take(&mut update.digest.pgs_not_clean) {
        match rows[..known].binary_search_by_key(&row.pg, |row| row.pg) {
            Ok(index) => rows[index] = row,
            Err(_) => rows.push(row),
        }
    }
    if !rows[known.saturating_sub(1)..].is_sorted_by_key(|row| row.pg) {
        rows.sort_by_cached_key(|row| row.pg);
    }
    ClusterDigest { pgs_not_clean: rows, ..update.apply(old) }
}

/// Whether the manager has a current report of any PG. It shows the others as stale, unknown or creating.
fn has_reports(digest: &ClusterDigest) -> bool {
    let lacks_report = |state: PgStateFlags| {
        state.contains(PgStateFlags::STALE) || is_unreported(state.without(PgStateFlags::CREATING))
    };
    digest.pg_states.iter().any(|(state, _)| !lacks_report(*state))
}

/// Whether the primary of a listed PG sends beacons to the monitors.
fn has_running_primary(now: Time, memory: &Memory, map: &PublishedMap, digest: &ClusterDigest) -> bool {
    let running_for = RUNNING_FOR + map.idle_beacon_interval();
    let is_running = |osd: OsdId| memory.osds.get(&osd).is_some_and(|heard| now.since(heard.at) <= running_for);
    let mut placer = map.placer();
    // The first test saves placing the PGs in every round of an outage.
    map.up_osds().any(|(osd, _)| is_running(osd))
        && digest.pgs_not_clean.iter().any(|row| placer.place(row.pg).acting_primary.is_some_and(is_running))
}

/// The standby that replaces the manager `active`, if that has been cut off for too long.
fn replace_cut_off(
    now: Time,
    settings: &Settings,
    memory: &mut Memory,
    map: &PublishedMap,
    active: &str,
) -> Option<ManagerEntry> {
    let earlier = memory.cut_off.active.take().filter(|(name, _)| name == active);
    let digest = fresh_digest(now, memory, settings)?;
    if has_reports(digest) {
        memory.cut_off.replaced.clear();
        return None;
    }
    if !has_running_primary(now, memory, map, digest) {
        return None;
    }
    let Memory { cut_off, managers, .. } = memory;
    let (_, since) = cut_off.active.insert(earlier.unwrap_or_else(|| (active.to_owned(), now)));
    if now.since(*since) < CUT_OFF_GRACE {
        return None;
    }
    cut_off.replaced.retain(|name| managers.contains_key(name));
    cut_off.replaced.insert(active.to_owned());
    managers.values().find(|heard| !cut_off.replaced.contains(&heard.entry.name)).map(|heard| heard.entry.clone())
}

pub(crate) fn plan_managers(
    now: Time,
    settings: &Settings,
    memory: &mut Memory,
    map: &PublishedMap,
    draft: &mut Draft,
) -> Result<()> {
    let grace = settings.manager_beacon_grace();
    // Whoever the map names but nobody heard since this leader began gets a full grace.
    let named = draft.map().managers.active.iter().chain(draft.map().managers.standbys.values());
    for entry in named {
        let heard = ManagerHeard { at: now, entry: entry.clone() };
        memory.managers.entry(entry.name.clone()).or_insert(heard);
    }
    memory.managers.retain(|_, heard| now.since(heard.at) < grace);
    let mut managers = draft.map().managers.clone();
    managers.active = match managers.active.take() {
        Some(active) => memory.managers.get(&active.name).map(|heard| heard.entry.clone()),
        None => None,
    };
    if let Some(ManagerEntry { name, .. }) = &managers.active
        && let Some(standby) = replace_cut_off(now, settings, memory, map, name)
    {
        draft.log(LogLevel::Warning, format!("mgr.{name} receives no PG statistics from the running OSDs"));
        managers.active = Some(standby);
    }
    if managers.active.is_none() {
        managers.active = memory.managers.values().next().map(|heard| heard.entry.clone());
    }
    let active_name = managers.active.as_ref().map(|active| active.name.clone());
    managers.standbys = memory
        .managers
        .iter()
        .filter(|(name, _)| Some(*name) != active_name.as_ref())
        .map(|(name, heard)| (name.clone(), heard.entry.clone()))
        .collect();
    if managers == draft.map().managers {
        return Ok(());
    }
    let before = draft.map().managers.active.as_ref().map(|active| (active.name.clone(), active.nonce));
    let after = managers.active.as_ref().map(|active| (active.name.clone(), active.nonce));
    if before != after {
        memory.digest = None;
        memory.space = Arc::default();
        match &active_name {
            Some(name) => draft.log(LogLevel::Info, format!("mgr.{name} is active")),
            None => draft.log(LogLevel::Warning, "no manager is active"),
        }
    }
    draft.change(Change::Managers(managers))
}
