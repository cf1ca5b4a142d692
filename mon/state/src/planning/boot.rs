//! An OSD introduces itself (docs/internals/invariants.md#device-identity).
//!
//! Owns: who may come up under which number. What a reboot looks like and what a cloned device looks like is the
//! same at first: another process under a number that is up. The new one wins and the old one is marked down; when
//! the *replaced* process introduces itself again, both run, and it is refused.

use std::{sync::Arc, time::Duration};

use map::{Change, ClusterFlags, ClusterMap, Death, Weight};
use types::{BootNonce, Epoch, Error, OsdId, Result, Time, limits};
use wire::OsdBoot;

use super::{
    failure, flapping,
    memory::{Heard, Memory},
    planner::weights,
    separation,
    view::View,
};
use crate::model::{draft::Draft, entry::LogLevel, hierarchy, host_entries, settings::Settings, state::State};

/// An OSD that is refused asks again every second.
const ASKS_WITHIN: Duration = Duration::from_secs(5);

/// What became of an introduction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BootOutcome {
    /// It is up, or will be with this entry.
    Up,
    /// Its predecessor goes down first; plan it again on the next map.
    Again,
}

/// Why an OSD stays down although its process runs.
pub(crate) struct DownCause {
    pub cause: String,
    /// The operator's next step.
    pub advice: String,
}

pub(crate) fn plan_boot(
    now: Time,
    state: &State,
    settings: &Settings,
    memory: &mut Memory,
    draft: &mut Draft,
    boot: &OsdBoot,
) -> Result<BootOutcome> {
    check_boot(memory, draft, boot)?;
    let known = draft.map().osds.get(&boot.osd).cloned();
    if let Some(osd) = &known
        && osd.up
    {
        if osd.nonce == boot.nonce && osd.uuid == boot.uuid && osd.address == Some(boot.address) {
            memory.osds.insert(boot.osd, Heard { at: now, nonce: boot.nonce, said: None });
            return Ok(BootOutcome::Up);
        }
        // Its address is in other hands on the same host: the old process cannot hold it any more.
        let gone = osd.host == boot.host && osd.address == Some(boot.address) && osd.nonce != boot.nonce;
        let dead = if gone { Death::Proven } else { Death::Possible };
        memory.remember_replaced(boot.osd, osd.nonce);
        draft.change(Change::OsdDown { osd: boot.osd, dead })?;
        draft.log(LogLevel::Info, format!("osd.{} restarted; marking its previous instance down", boot.osd));
        return Ok(BootOutcome::Again);
    }
    if let Some(hold) = hold_of(now, settings, memory, draft.map(), boot.osd, boot.nonce) {
        memory.refused_boots.extend(known.is_some().then_some((boot.osd, (now, boot.nonce))));
        return Err(Error::retry(format!("osd.{} stays down: {}", boot.osd, hold.cause)));
    }
    if known.as_ref().is_some_and(|osd| osd.nonce == boot.nonce && osd.dead_epoch == Epoch::ZERO) {
        failure::note_return(now, memory, boot.osd);
    }
    plan_address_takeover(memory, draft, boot)?;
    if known.is_none() {
        draft.change(Change::OsdCreate { osd: boot.osd, uuid: boot.uuid })?;
    }
    draft.change(Change::OsdUp {
        osd: boot.osd,
        uuid: boot.uuid,
        address: boot.address,
        nonce: boot.nonce,
        host: boot.host.clone(),
    })?;
    // A restart does not repair a slow device, so its drain continues. Another device takes the ID over without it.
    // A restored primary affinity ends the drain, and the draft has it before the leader's memory follows.
    let is_still_suspect = |osd: &map::OsdState| osd.uuid == boot.uuid && osd.primary_affinity == Weight::ZERO;
    let is_slow = memory.drains.is_drained(boot.osd) && known.as_ref().is_some_and(is_still_suspect);
    let lacks_room = weights::keeps_out(state, boot.osd) && known.as_ref().is_some_and(|osd| osd.uuid == boot.uuid);
    if !is_slow && !lacks_room {
        plan_weight(draft, boot, known.as_ref())?;
    }
    plan_location(state, draft, boot)?;
    draft.log(LogLevel::Info, format!("osd.{} [{}] on {} boot", boot.osd, boot.address, boot.host));
    memory.osds.insert(boot.osd, Heard { at: now, nonce: boot.nonce, said: None });
    memory.flapping.note_boot(now, boot.osd, known.as_ref().is_some_and(map::OsdState::is_in));
    memory.rejoined.extend(known.filter(|osd| osd.up_from > Epoch::ZERO).map(|_| (boot.osd, now)));
    memory.down_since.remove(&boot.osd);
    memory.refused_boots.remove(&boot.osd);
    // Reports that arrived while the OSD was being marked down concern the time before this boot.
    memory.failures.remove(&boot.osd);
    Ok(BootOutcome::Up)
}

/// Why the monitors refuse a process that still asks to boot. A process that has stopped asking may be dead.
pub(crate) fn current_hold(view: &View<'_>, osd: OsdId) -> Option<DownCause> {
    let (_, nonce) = view.memory.refused_boots.get(&osd).filter(|(at, _)| view.now.since(*at) < ASKS_WITHIN)?;
    hold_of(view.now, view.settings, view.memory, view.map.map(), osd, *nonce)
}

fn hold_of(
    now: Time,
    settings: &Settings,
    memory: &Memory,
    map: &ClusterMap,
    osd: OsdId,
    nonce: BootNonce,
) -> Option<DownCause> {
    const ENDS: &str = "the OSD boots when the hold-down ends";
    let state = map.osds.get(&osd);
    let (cause, advice) = if map.flags.contains(ClusterFlags::NOUP) {
        ("the flag noup is set".to_owned(), "ika osd unset noup".to_owned())
    } else if state.is_some_and(|state| state.flags.contains(ClusterFlags::NOUP)) {
        // `ika why osd` lists the flags of an OSD, with the command that clears them.
        ("it has the flag noup".to_owned(), String::new())
    } else if let Some(cause) = separation::describe_hold(now, settings, memory, map, osd, nonce) {
        (cause, format!("check the links of host {}; {ENDS}", state?.host))
    } else {
        let cause = flapping::describe_hold(now, settings, memory, map, osd, nonce)?;
        (cause, format!("check the OSD's log on host {}; {ENDS}", state?.host))
    };
    Some(DownCause { cause, advice })
}

fn check_boot(memory: &Memory, draft: &Draft, boot: &OsdBoot) -> Result<()> {
    if boot.osd.0 >= limits::OSD_COUNT_MAX {
        return Err(Error::invalid(format!(
            "osd.{} is out of range: expected an ID below {}",
            boot.osd,
            limits::OSD_COUNT_MAX
        )));
    }
    hierarchy::check_bucket_name(&boot.host)?;
    let base = draft.base().epoch();
    if boot.newest_map > base {
        return Err(Error::internal(format!(
            "osd.{} has epoch {}, but the monitors only have epoch {base}: they lost history or belong to another cluster",
            boot.osd, boot.newest_map
        )));
    }
    if let Some((other, _)) = draft.map().osds.iter().find(|(id, osd)| **id != boot.osd && osd.uuid == boot.uuid) {
        return Err(Error::denied(format!(
            "uuid {} belongs to osd.{other}; this device is a clone of that OSD's device or was relabeled",
            boot.uuid
        )));
    }
    let Some(osd) = draft.map().osds.get(&boot.osd) else { return Ok(()) };
    if osd.up && osd.uuid != boot.uuid {
        return Err(Error::denied(format!(
            "osd.{} is up with uuid {}; a device with another uuid can take over the ID only while the OSD is down",
            boot.osd, osd.uuid
        )));
    }
    if osd.up && osd.nonce != boot.nonce && memory.is_replaced(boot.osd, boot.nonce) {
        return Err(Error::denied(format!(
            "osd.{} is up as another instance, which replaced this one; the device was cloned or is in use twice",
            boot.osd
        )));
    }
    Ok(())
}

/// Whoever was up at this address on this host is gone: the address has a new owner.
fn plan_address_takeover(memory: &mut Memory, draft: &mut Draft, boot: &OsdBoot) -> Result<()> {
    let previous: Vec<_> = draft
        .map()
        .osds
        .iter()
        .filter(|(id, osd)| **id != boot.osd && osd.up && osd.address == Some(boot.address) && osd.host == boot.host)
        .map(|(id, osd)| (*id, osd.nonce))
        .collect();
    for (osd, nonce) in previous {
        memory.remember_replaced(osd, nonce);
        draft.change(Change::OsdDown { osd, dead: Death::Proven })?;
        draft.log(LogLevel::Warning, format!("osd.{osd} is down: osd.{} is now listening on its address", boot.osd));
    }
    Ok(())
}

/// In at the first boot, and in again after an automatic out; what an operator took out stays out.
fn plan_weight(draft: &mut Draft, boot: &OsdBoot, known: Option<&map::OsdState>) -> Result<()> {
    let own_flags = known.map_or(ClusterFlags::default(), |osd| osd.flags);
    if draft.map().flags.contains(ClusterFlags::NOIN) || own_flags.contains(ClusterFlags::NOIN) {
        return Ok(());
    }
    let weight = match known {
        None => Weight::ONE,
        Some(osd) => match osd.weight_before_out {
            Some(before) if !osd.is_in() => before,
            // Made by hand (`osd new`) and never up so far.
            _ if !osd.is_in() && osd.up_from == Epoch::ZERO => Weight::ONE,
            _ => return Ok(()),
        },
    };
    draft.change(Change::OsdWeight { osd: boot.osd, weight, weight_before_out: None })
}

/// A place in the tree under its host, for an OSD that has none. The host's entry may give it a device class.
fn plan_location(state: &State, draft: &mut Draft, boot: &OsdBoot) -> Result<()> {
    if hierarchy::contains_osd(&draft.map().crush, boot.osd) {
        return Ok(());
    }
    let weight = hierarchy::weight_of_bytes(boot.total_bytes);
    let root = crate::model::location::default_root(draft.map());
    let mut crush = hierarchy::with_osd(&draft.map().crush, boot.osd, weight, &boot.host, root)?;
    let device = hierarchy::device_of(boot.osd);
    if let Some(class) = host_entries::get(state, draft, &boot.host)?.and_then(|entry| entry.device_class)
        && crush.class_of(device).is_none()
    {
        crush.set_device_class(device, Some(&class)).map_err(hierarchy::from_crush)?;
    }
    draft.change(Change::Crush(Arc::new(crush)))
}
