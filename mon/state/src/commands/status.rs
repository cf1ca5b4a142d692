//! `status`: the cluster at a glance, in the fields of Ceph's.

use protection::Summary;
use replies::{
    Decimal,
    status::{MgrSummary, MonSummary, PgSummary, ServiceMap, StateCount, Status},
};
use serde::Serialize;
use serde_json::json;
use types::Result;
use wire::CommandAnswer;

use super::{
    Arguments, df, health_mute, mon, osd_look,
    output::{add_keys, answer_json},
    pg, progress,
};
use crate::planning::view::{self, View};

/// Ceph's fields, and ika's own.
#[derive(Serialize)]
struct Reply {
    #[serde(flatten)]
    status: Status,
    /// Absent if it cannot be computed; `protection` then says why.
    #[serde(skip_serializing_if = "Option::is_none")]
    protection: Option<Summary>,
}

pub(super) fn status(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let managers = &map.managers;
    let status = Status {
        fsid: map.cluster.to_string(),
        health: health_mute::report(view)?,
        election_epoch: view.memory.quorum.term,
        quorum: mon::quorum_ranks(view),
        quorum_names: view::quorum_names(view),
        quorum_leader_name: view.memory.quorum.leader.map(|id| view::monitor_name(view, id)),
        monmap: MonSummary { epoch: map.epoch.0, num_mons: map.monitors.len(), mons: mon::monmap(view).mons },
        osdmap: osd_look::counts(map),
        pgmap: pgmap(view),
        fsmap: super::fs::status::summary(view)?,
        mgrmap: MgrSummary {
            available: managers.active.is_some(),
            active_name: managers.active.as_ref().map(|active| active.name.clone()),
            num_standbys: managers.standbys.len(),
            ..MgrSummary::default()
        },
        servicemap: ServiceMap { services: super::service_map::summaries(view), ..ServiceMap::default() },
        progress_events: progress::events(view),
        digest_age_ms: view.digest_age_ms(),
    };
    let (ranks, has_volumes) = (status.fsmap.by_rank.len(), status.fsmap.num_volumes.is_some());
    let mut reply = json!(Reply { status, protection: super::protection::summary(view).ok() });
    reply["mgrmap"]["services"] = mon::service_urls(view);
    df::add_usable_space(view, &mut reply);
    if has_volumes {
        add_keys(&mut reply["fsmap"], json!({ "up": ranks, "in": ranks }));
    }
    Ok(answer_json(&reply))
}

fn pgmap(view: &View<'_>) -> PgSummary {
    let usage = df::Usage::of(view);
    let totals = PgSummary {
        pgs_by_state: pg::states(view)
            .into_iter()
            .map(|(state_name, count)| StateCount { state_name, count })
            .collect(),
        num_pgs: view.pg_count(),
        num_pools: view.map.map().pools.len(),
        num_objects: usage.objects,
        data_bytes: usage.stored_bytes,
        bytes_used: usage.used_bytes,
        bytes_avail: usage.available_bytes(),
        bytes_total: usage.total_bytes,
        ..PgSummary::default()
    };
    // Rates and counts of a stale digest would be wrong rather than old.
    let Some(digest) = view.fresh_digest() else { return totals };
    let [degraded, misplaced, unfound] = [digest.degraded_copies, digest.misplaced_copies, digest.unfound_objects]
        .map(|count| (count > 0).then_some(count));
    PgSummary {
        degraded_objects: degraded,
        degraded_total: degraded.and(Some(digest.copies)),
        degraded_ratio: degraded.map(|count| Decimal::ratio(count, digest.copies)),
        misplaced_objects: misplaced,
        misplaced_total: misplaced.and(Some(digest.copies)),
        misplaced_ratio: misplaced.map(|count| Decimal::ratio(count, digest.copies)),
        unfound_objects: unfound,
        read_bytes_sec: Some(digest.rates.read_bytes),
        write_bytes_sec: Some(digest.rates.write_bytes),
        read_op_per_sec: Some(digest.rates.read_ops),
        write_op_per_sec: Some(digest.rates.write_ops),
        recovering_objects_per_sec: Some(digest.rates.recovered_objects),
        recovering_bytes_per_sec: Some(digest.rates.recovered_bytes),
        ..totals
    }
}
