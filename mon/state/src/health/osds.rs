//! Health checks of OSDs and their devices.

use std::collections::BTreeMap;

use map::ClusterFlags;
use types::{OsdId, PgId};
use wire::SlowOsd;

use super::{Problem, plural};
use crate::{
    model::state::reserved::ROLLBACK_PREFIX,
    planning::{
        planner::weights::{STEP, lowered},
        topology::down_domains,
        view::View,
    },
    reports::{
        rollbacks::{PGS_MAX, decode},
        very_slow::SLOW_AFTER,
    },
};

pub(super) fn osd_down(view: &View<'_>) -> Option<Problem> {
    let map = view.map.map();
    let mut down = map.osds.iter().filter(|(_, osd)| !osd.up && osd.is_in());
    let detail: Vec<String> = down
        .clone()
        .map(|(id, osd)| match super::symptoms::down_cause(view, *id) {
            Some(down) => format!("osd.{id} (host={}) is down: {}", osd.host, down.cause),
            None => format!("osd.{id} (host={}) is down", osd.host),
        })
        .collect();
    Some(Problem::counted("osds down", detail)?.with("N", down.next()?.0))
}

pub(super) fn osd_host_down(view: &View<'_>) -> Option<Problem> {
    let mut hosts: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for osd in view.map.map().osds.values().filter(|osd| osd.is_in()) {
        let (count, up) = hosts.entry(osd.host.as_str()).or_default();
        *count += 1;
        *up += usize::from(osd.up);
    }
    let domains = down_domains(view.map);
    let with = |host: &str| domains.get(host).map(|domain| format!(", with all of {domain}")).unwrap_or_default();
    let detail: Vec<String> = hosts
        .iter()
        .filter(|(_, (_, up))| *up == 0)
        .map(|(host, (count, _))| format!("host {host} ({}) is down{}", plural(*count, "osd", "osds"), with(host)))
        .collect();
    let summary = format!("{} down", plural(detail.len(), "host", "hosts"));
    let (first, _) = hosts.iter().find(|(_, (_, up))| *up == 0)?;
    let (osd, _) = view.map.map().osds.iter().find(|(_, osd)| osd.is_in() && osd.host.as_str() == *first)?;
    Some(Problem::new(summary, detail).with("N", osd))
}

pub(super) fn osdmap_flags(view: &View<'_>) -> Option<Problem> {
    let flags = view.map.map().flags;
    if flags == ClusterFlags::default() {
        return None;
    }
    let names = flags.to_string();
    let detail = names.split(',').map(|name| format!("flag {name} is set")).collect();
    Some(Problem::new(format!("{names} flag(s) set"), detail).with("FLAG", names.split(',').next()?))
}

pub(super) fn osd_flags(view: &View<'_>) -> Option<Problem> {
    let mut flagged = view.map.map().osds.iter().filter(|(_, osd)| osd.flags != ClusterFlags::default());
    let detail: Vec<String> = flagged.clone().map(|(id, osd)| format!("osd.{id} has flags {}", osd.flags)).collect();
    let summary = format!("{} per-OSD flags set", plural(detail.len(), "OSD has", "OSDs have"));
    let (id, osd) = flagged.next()?;
    Some(Problem::new(summary, detail).with("FLAG", osd.flags).with("ID", id))
}

pub(super) fn too_few_osds(view: &View<'_>) -> Option<Problem> {
    let map = view.map.map();
    let largest = map.pools.values().map(|pool| pool.size).max().unwrap_or(0);
    let wanted = usize::try_from(largest.max(view.settings.pool_default_size())).unwrap_or(usize::MAX);
    if map.osds.len() >= wanted {
        return None;
    }
    let summary = format!("OSD count {} < osd_pool_default_size {wanted}", map.osds.len());
    Some(Problem::new(summary.clone(), vec![summary]))
}

pub(super) fn slow_ops(view: &View<'_>) -> Option<Problem> {
    let digest = view.fresh_digest()?;
    let slow: Vec<_> = digest.osds.iter().filter(|osd| osd.slow_ops > 0).collect();
    let total: u64 = slow.iter().map(|osd| u64::from(osd.slow_ops)).sum();
    let detail: Vec<String> = slow.iter().map(|osd| format!("osd.{} has {} slow ops", osd.osd, osd.slow_ops)).collect();
    let summary = format!("{total} slow ops, {} affected", plural(detail.len(), "osd", "osds"));
    Some(Problem::new(summary, detail).with("N", slow.first()?.osd))
}

/// Ceph knows no such check: a device that is not dead but far slower than its like slows down everybody who writes to it.
pub(super) fn osd_slow_device(view: &View<'_>) -> Option<Problem> {
    let map = view.map.map();
    let line = |slow: &SlowOsd| super::symptoms::describe_slow_device(map, slow);
    let slow_osds = view.fresh_digest().into_iter().flat_map(|digest| &digest.slow_osds);
    let mut lines: BTreeMap<_, _> = slow_osds.map(|slow| (slow.osd, line(slow))).collect();
    lines.extend(crate::planning::symptoms::stalling_devices(view));
    let steps = crate::planning::drain::describe(view);
    for (osd, line) in &mut lines {
        if map.osds.get(osd).is_some_and(map::OsdState::is_in) {
            *line = format!("{line}; `ika osd out {osd}` moves its data to other OSDs");
        } else if !steps.contains_key(osd) {
            line.push_str("; it is already out");
        }
    }
    for (osd, step) in steps {
        lines.entry(osd).and_modify(|line| *line = format!("{line}; {step}")).or_insert(step);
    }
    let detail: Vec<String> = lines.into_values().collect();
    Problem::counted("osd(s) have a much slower device than their peers", detail)
}

/// Names the OSDs whose weight is lowered.
pub(super) fn capacity_lost(view: &View<'_>) -> Option<Problem> {
    let line = |(osd, weight): (OsdId, u32)| {
        format!("osd.{osd} has {}/8 of its weight, until its file system has more free space", weight / STEP)
    };
    let detail = lowered(view).map_or_else(|error| vec![error.message], |all| all.into_iter().map(line).collect());
    Problem::counted("OSD(s) have lost capacity, and ika moves data off them", detail)
}

pub(super) fn rolled_back(view: &View<'_>) -> Option<Problem> {
    let mut detail = Vec::new();
    for (key, stored) in view.state.keys().range(ROLLBACK_PREFIX.to_owned()..) {
        let Some(osd) = key.strip_prefix(ROLLBACK_PREFIX) else { break };
        match decode(key, stored) {
            Ok(record) if record.unaccepted.is_empty() => {}
            Ok(record) => {
                let pgs: Vec<String> = record.unaccepted.iter().map(PgId::to_string).collect();
                let note = if record.reported.len().max(pgs.len()) < PGS_MAX {
                    String::new()
                } else {
                    format!("; only {PGS_MAX} PGs are recorded, so check all PGs of that OSD")
                };
                detail.push(format!(
                    "the last writes of pg {} were discarded because osd.{osd} lacked them{note}",
                    pgs.join(", ")
                ));
            }
            Err(error) => detail.push(error.message),
        }
    }
    Problem::counted("OSD(s) returned from an older copy; acknowledged writes may be lost", detail)
}

/// Omits the devices that the manager has found slower than their peers, which `OSD_SLOW_DEVICE` names.
pub(super) fn very_slow(view: &View<'_>) -> Option<Problem> {
    let (digest, mut detail) = (view.fresh_digest()?, Vec::new());
    for (osd, episode) in &view.memory.symptoms.very_slow.0 {
        if episode.last_slow.since(episode.began) >= SLOW_AFTER && digest.slow_osds.iter().all(|slow| slow.osd != *osd)
        {
            detail.push(format!(
                "the device of osd.{osd} takes {} ms per operation",
                episode.latency_microseconds / 1000
            ));
        }
    }
    Problem::counted("osd(s) have a very slow device", detail)
}

pub(super) fn cluster_network(view: &View<'_>) -> Option<Problem> {
    let map = view.map.map();
    let subnets = map.cluster_network()?;
    let lines = map.up_osds().filter_map(|(osd, state)| match map.cluster_address(osd) {
        Some(entry) if entry.is_active => None,
        Some(entry) => {
            Some(format!("osd.{osd} on {} has no stable connectivity at {}", state.host, entry.address.ip()))
        }
        None => Some(format!("osd.{osd} on {} has reported no address in {subnets}", state.host)),
    });
    let detail: Vec<String> = lines.collect();
    Problem::counted("OSD(s) replicate over the public network instead of the cluster network", detail)
}
