//! Drains and purges an OSD, and hands its device to the OSD that replaces it.

use std::collections::BTreeSet;

use lifecycle::retirement::{self, Step};

use crate::{
    Action, Kind, Object, Plan, Storage,
    context::Context,
    keys,
    observed::{Osd, Pool},
    pods,
    record::{OsdRecord, Source},
    stores,
};

/// Why the remaining OSDs cannot hold all replicas of a pool that uses this OSD.
fn shortage(context: &Context<'_>, storage: &Storage, pool: &Pool, retired: &Osd) -> Option<String> {
    let steps = &storage.rules.iter().find(|rule| rule.rule_id == pool.crush_rule)?.steps;
    let kind = steps.iter().rev().find_map(|step| step.kind.as_deref())?;
    let class = steps.iter().find_map(|step| Some(step.item_name.as_ref()?.split_once('~')?.1));
    let has_class = |osd: &Osd| {
        class.is_none()
            || storage
                .tree
                .nodes
                .iter()
                .any(|node| node.id == i64::from(osd.id) && node.device_class.as_deref() == class)
    };
    let remains = |osd: &&Osd| osd.is_up() && osd.is_in() && !context.is_retired(&osd.uuid) && has_class(osd);
    let domain = |osd: &Osd| if kind == "osd" { osd.uuid.clone() } else { storage.failure_domain(osd.id, kind) };
    let left = storage.map.osds.iter().filter(remains).map(domain).collect::<BTreeSet<_>>().len();
    (has_class(retired) && left < pool.size as usize).then(|| format!(
        "the data of osd.{} cannot move: pool {} needs {} {kind}s, and {left} would remain; add an OSD or swap the disk", retired.id, pool.pool_name, pool.size))
}

pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan, entry: &OsdRecord, osd: Option<&Osd>) {
    let id = osd.map(|osd| osd.id).or(entry.id).map(|id| id.to_string()).unwrap_or_default();
    // After a purge by hand, the ID and the StatefulSet may belong to another OSD.
    let is_own = |set: &&Object| {
        set.list("/spec/template/spec/initContainers/0/args").iter().any(|argument| *argument == entry.uuid)
    };
    let set = context.observed.get(Kind::StatefulSet, &pods::set_name(context, "osd", &id)).filter(is_own);
    let (delete, host) = (set.map(|set| Action::delete(Kind::StatefulSet, set)), stores::name(context, entry));
    let shortage = osd
        .filter(|osd| osd.has_run())
        .and_then(|osd| storage.map.pools.iter().find_map(|pool| shortage(context, storage, pool, osd)));
    match &shortage {
        Some(message) => plan.wait("DataCannotMove", message),
        None => plan.wait("RetiringOsd", format!("retiring OSD {}", entry.uuid)),
    }
    let Some(osd) = osd else {
        let forget = context.save(|record| record.osds.retain(|other| other != entry));
        return plan.add(delete.into_iter().chain(keys::removal(context, storage, &host)).chain(forget));
    };
    let state = retirement::Osd { is_in: osd.is_in(), is_up: osd.is_up(), has_process: delete.is_some() };
    let is_safe = [Action::require("osd safe-to-destroy", [&id])].into_iter();
    match state.next_step() {
        Step::MarkOut if state.needs_room() && shortage.is_some() => {}
        Step::MarkOut => {
            plan.announce("OsdRetiring", format!("marked osd.{id} out"), vec![Action::run(&["osd", "out", &id])])
        }
        Step::Stop => plan.add(is_safe.chain(delete)),
        Step::AwaitDown => {}
        Step::Purge => {
            let hand_over = context.save(|record| {
                let is_new = |other: &OsdRecord| !storage.osd(&other.uuid).is_some_and(Osd::has_run);
                for successor in record.osds.iter_mut().filter(|other| share_device(entry, other) && is_new(other)) {
                    successor.replaces = Some(entry.uuid.clone());
                }
            });
            let purge = Action::run(&["osd", "purge", &id, "--yes-i-really-mean-it"]);
            let key = format!("host/{host}/dm-crypt/{}", entry.uuid);
            let remove_key = entry.is_encrypted.then(|| Action::run(&["config-key", "rm", &key]));
            plan.announce(
                "OsdRetired",
                format!("purged osd.{id}"),
                is_safe.chain(hand_over).chain([purge]).chain(remove_key).collect(),
            );
        }
    }
}

pub(crate) fn share_device(one: &OsdRecord, other: &OsdRecord) -> bool {
    one.uuid != other.uuid && one.source == other.source && matches!(one.source, Source::Device { .. })
}
