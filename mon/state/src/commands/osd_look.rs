//! Commands that show OSDs and the map.

use std::collections::{BTreeMap, BTreeSet};

use map::{ClusterMap, PgCondition, Pool, Weight, views};
use protection::{Copies, Verdict};
use replies::osd::{Latencies, OsdMetadata, OsdPerf, OsdStat, PerfInfo, PerfInfos};
use serde_json::json;
use types::{Error, OsdId, PgId, Result};

use super::{
    Arguments, CommandAnswer, View, answer_json, answer_value,
    output::{items, object},
    pg, reply,
};
use crate::{
    model::hierarchy,
    planning::{failure, topology, view::is_unreported},
};

pub(super) fn counts(map: &ClusterMap) -> OsdStat {
    OsdStat {
        epoch: map.epoch.0,
        num_osds: map.osds.len(),
        num_up_osds: map.osds.values().filter(|osd| osd.up).count(),
        num_in_osds: map.osds.values().filter(|osd| osd.is_in()).count(),
        num_remapped_pgs: map.pg_temp.len(),
        osd_up_since: 0,
        osd_in_since: 0,
    }
}

pub(super) fn stat(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let stat @ OsdStat { epoch, num_osds, num_up_osds, num_in_osds, .. } = counts(view.map.map());
    let status = format!("{num_osds} osds: {num_up_osds} up, {num_in_osds} in; epoch: e{epoch}");
    Ok(CommandAnswer { status, ..answer_json(&stat) })
}

pub(super) fn ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&view.map.map().osds.keys().collect::<Vec<_>>()))
}

pub(super) fn tree(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let mut tree = views::osd_tree(map);
    if let Some(wanted) = arguments.text_if("states") {
        let is_wanted = |osd: OsdId| {
            map.osds.get(&osd).is_some_and(|state| match wanted {
                "up" => state.up,
                "down" => !state.up,
                "in" => state.is_in(),
                _ => !state.is_in(),
            })
        };
        let shows = |node: &views::TreeNode| match hierarchy::osd_of(node.id) {
            Some(osd) => is_wanted(osd),
            None => hierarchy::osds_below(&map.crush, node.id).into_iter().any(is_wanted),
        };
        tree.nodes.retain(shows);
        tree.stray.retain(shows);
    }
    answer_value(&tree)
}

pub(super) fn dump(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let mut dump = json!(views::osd_dump(view.map.map()));
    dump["pools"] = json!(super::pool::details(view.map.map()));
    dump["erasure_code_profiles"] = json!(crate::planning::erasure_profiles::all(view.map.map())?);
    for (row, (osd, state)) in items(&mut dump["osd_xinfo"]).zip(&view.map.osds) {
        row["old_weight"] =
            json!(crate::planning::former_weights::of(view, *osd, state).map_or(0.0, Weight::as_fraction));
        // An OSD has none of the feature bits of Ceph's protocol.
        row["features"] = 0.into();
        row["laggy_probability"] = json!(failure::lagginess(view.now, view.memory, *osd));
    }
    Ok(answer_json(&dump))
}

pub(super) fn lspools(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let rows = view.map.pools.values().map(|pool| json!({ "poolnum": pool.id, "poolname": pool.name }));
    Ok(answer_json(&rows.collect::<Vec<_>>()))
}

/// The OSDs of a yes/no question. A mistyped ID is refused, because the answer for it would be yes.
fn osds_of(view: &View<'_>, arguments: &Arguments) -> Result<BTreeSet<OsdId>> {
    let osds = arguments.osds("ids");
    match osds.iter().find(|osd| !view.map.map().osds.contains_key(osd)) {
        Some(osd) => Err(Error::not_found(format!("osd.{osd} does not exist"))),
        None => Ok(osds.iter().copied().collect()),
    }
}

/// The known PG conditions, plus those PGs without current statistics for which the map alone answers no.
///
/// `is_no` sees the best condition that the map allows. Without this, every no would be "unknown" after a map change.
fn conditions(view: &View<'_>, is_no: impl Fn(&Pool, &PgCondition) -> bool) -> BTreeMap<PgId, PgCondition> {
    let mut conditions = pg::conditions(view);
    let mut placer = view.map.placer();
    for pool in view.map.map().pools.values() {
        let unknown: Vec<PgId> = pool.pgs().filter(|pg| !conditions.contains_key(pg)).collect();
        for pg in unknown {
            let placement = placer.place(pg);
            let (acting, up): (BTreeSet<OsdId>, _) = (placement.acting_osds().collect(), placement.up_osds().collect());
            let best = PgCondition { active: true, clean: false, whole: acting.clone(), acting, up };
            conditions.extend(is_no(pool, &best).then_some((pg, best)));
        }
    }
    conditions
}

/// Whether a running OSD may store a PG besides the active PGs that it serves.
fn may_store_other_pgs(view: &View<'_>, conditions: &BTreeMap<PgId, PgCondition>, osd: OsdId) -> bool {
    let served = conditions.values().filter(|pg| pg.active && pg.acting.contains(&osd)).count();
    let row = view.settled_digest().and_then(|digest| digest.osds.iter().find(|row| row.osd == osd));
    view.map.is_up(osd) && row.is_none_or(|row| row.pgs as usize > served)
}

pub(super) fn ok_to_stop(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let osds = osds_of(view, arguments)?;
    let hardware = topology::hardware(view)?;
    let topology = &hardware.topology;
    let keeps_serving = |copies: Copies| copies.verdict(topology, |osd| osds.contains(&osd)) == Verdict::KeepsServing;
    let is_no = |pool: &Pool, pg: &PgCondition| {
        !pg.acting.is_disjoint(&osds) && !keeps_serving(Copies::complete(pool, pg.acting.iter().copied()))
    };
    let mut reported = view.current_digest().map(|_| pg::reported(view)).unwrap_or_default();
    reported.retain(|pg, _| !view.is_outdated(*pg));
    let mut conditions = conditions(view, is_no);
    let may_store_others = osds.iter().any(|osd| may_store_other_pgs(view, &conditions, *osd));
    conditions.retain(|pg, condition| {
        let Some(pool) = view.map.pools.get(&pg.pool) else { return false };
        let row = reported.get(pg);
        // The data of an unreported PG may be outside its placement. A PG without a primary is inactive in any case.
        let awaits_report = row.is_some_and(|row| is_unreported(row.state)) && !condition.acting.is_empty();
        let is_involved = may_store_others || !condition.acting.is_disjoint(&osds);
        if awaits_report && is_involved && !is_no(pool, condition) {
            return false;
        }
        let complete = || Copies::complete(pool, condition.acting.iter().copied());
        if !keeps_serving(row.map_or_else(complete, |row| Copies::reported(pool, row))) {
            condition.whole.clear();
        }
        // A stale report can still call its PG active.
        let is_stale = condition.active && row.is_some_and(|row| !Copies::is_conclusive(row.state));
        !is_stale || condition.acting.is_disjoint(&osds)
    });
    let report = map::ok_to_stop(view.map.map(), &conditions, &osds);
    let shares_disks = |pg: &PgId| {
        let acting = &conditions[pg].acting;
        acting.iter().map(|osd| topology.disk_of(*osd)).collect::<BTreeSet<_>>().len() < acting.len()
    };
    let remark =
        if report.bad_become_inactive.iter().any(shares_disks) { "; copies on one disk count once" } else { "" };
    let inactive = report.num_not_ok_pgs - report.unknown.len();
    let osds = names(&osds);
    let status = if report.ok_to_stop {
        format!("OSD(s) {osds} are ok to stop without reducing availability")
    } else if inactive > 0 {
        format!("unsafe to stop OSD(s) {osds}: {inactive} PGs are or would become inactive{remark}")
    } else {
        format!("unsafe to stop OSD(s) {osds}: the state of {} PGs is unknown; try again later", report.unknown.len())
    };
    reply(status, &report)
}

/// Ceph: data of these OSDs is elsewhere, or they never had any.
pub(super) fn destroy_report(view: &View<'_>, osds: &BTreeSet<OsdId>) -> map::DestroyReport {
    let digest = view.settled_digest();
    let stored = digest.iter().flat_map(|digest| &digest.osds).map(|row| (row.osd, u64::from(row.pgs))).collect();
    let is_no = |_: &Pool, pg: &PgCondition| !pg.acting.is_disjoint(osds) || !pg.up.is_disjoint(osds);
    map::safe_to_destroy(view.map.map(), &conditions(view, is_no), &stored, osds)
}

/// Why a report says that OSDs are not safe to destroy.
pub(super) fn unsafe_reason(report: &map::DestroyReport) -> String {
    if !report.active.is_empty() {
        format!("PGs are mapped to OSD(s) {}", names(&report.active))
    } else if !report.missing_stats.is_empty() {
        let osds = names(&report.missing_stats);
        format!("not all PGs are known to be active+clean, and OSD(s) {osds} have no current statistics")
    } else {
        format!("not all PGs are active+clean, and OSD(s) {} still store PG data", names(&report.stored_pgs))
    }
}

pub(super) fn safe_to_destroy(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let osds = osds_of(view, arguments)?;
    let report = destroy_report(view, &osds);
    let status = if report.is_safe {
        format!("OSD(s) {} are safe to destroy without reducing data durability", names(&osds))
    } else {
        format!("OSD(s) {} are not safe to destroy: {}", names(&osds), unsafe_reason(&report))
    };
    reply(status, &report)
}

fn names(osds: &BTreeSet<OsdId>) -> String {
    let names: Vec<String> = osds.iter().map(OsdId::to_string).collect();
    names.join(",")
}

pub(super) fn find(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let osd = arguments.osd("id");
    let state = map.osds.get(&osd).ok_or_else(|| Error::not_found(format!("osd.{osd} does not exist")))?;
    let location = map.crush.location_of(hierarchy::device_of(osd));
    Ok(answer_json(&json!({
        "osd": osd,
        "addrs": { "addrvec": state.address.iter().map(|at| json!({ "type": "ika", "addr": at, "nonce": state.nonce })).collect::<Vec<_>>() },
        "osd_fsid": state.uuid,
        "host": state.host,
        "crush_location": object(location.into_iter().map(|(kind, name)| (kind, json!(name)))),
    })))
}

pub(super) fn perf(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let reported = view.fresh_digest().into_iter().flat_map(|digest| &digest.osds);
    // An OSD that is down commits nothing, and would look like the fastest.
    let rows = reported.filter(|osd| view.map.is_up(osd.osd)).map(|osd| {
        let microseconds = osd.commit_latency_microseconds;
        // As with BlueStore: what is committed is applied.
        PerfInfo {
            id: osd.osd.0,
            perf_stats: Latencies {
                commit_latency_ms: microseconds / 1000,
                apply_latency_ms: microseconds / 1000,
                commit_latency_ns: microseconds * 1000,
                apply_latency_ns: microseconds * 1000,
            },
        }
    });
    Ok(answer_json(&OsdPerf { osdstats: PerfInfos { osd_perf_infos: rows.collect() } }))
}

pub(super) fn metadata(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let row = |(osd, state): (&OsdId, &map::OsdState)| {
        let class = map.crush.class_of(hierarchy::device_of(*osd));
        let address = state.address.map(|address| address.to_string()).unwrap_or_default();
        let mut row = OsdMetadata::default();
        (row.id, row.osd_fsid, row.hostname) = (osd.0, state.uuid.to_string(), state.host.clone());
        let back = map.cluster_address(*osd).filter(|own| own.is_active);
        row.back_addr = back.map_or_else(|| address.clone(), |own| own.address.to_string());
        row.front_addr = address;
        (row.osd_objectstore, row.default_device_class) = ("ika".to_owned(), class.map(str::to_owned));
        row
    };
    match arguments.osds("id").first() {
        None => Ok(answer_json(&map.osds.iter().map(row).collect::<Vec<_>>())),
        Some(osd) => {
            let found = map.osds.get_key_value(osd);
            let found = found.ok_or_else(|| Error::not_found(format!("osd.{osd} does not exist")))?;
            Ok(answer_json(&row(found)))
        }
    }
}

pub(super) fn getmap(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(CommandAnswer {
        status: format!("got osdmap epoch {}", view.map.epoch()),
        output: map::encode_map(view.map.map()),
    })
}
