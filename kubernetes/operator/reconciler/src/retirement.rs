//! Drains and purges an OSD, and hands its device to the OSD that replaces it.
//!
//! The operator marks the OSD out, waits for `ika osd safe-to-destroy`, and purges it. A running OSD whose data cannot
//! move stays in.
//!
//! The new OSD that replaces a retired one erases the old store after the purge. An empty disk in the place of a failed
//! one is used at once.

use std::collections::BTreeSet;

use lifecycle::retirement::{self, Step};
use replies::osd::RuleStep;

use crate::{
    Action, Kind, Object, Plan, Storage,
    context::Context,
    keys,
    observed::{Osd, Pool},
    pods,
    record::{OsdRecord, Source},
    stores,
};

/// Why these OSDs cannot hold all replicas of a pool that uses the retired one.
fn too_few_domains(storage: &Storage, pool: &Pool, retired: &Osd, remaining: &[&Osd]) -> Option<String> {
    let steps = &storage.rules.iter().find(|rule| rule.rule_id == pool.crush_rule)?.steps;
    let kind = steps.iter().rev().find_map(|step| match step {
        RuleStep::Choose { kind, .. } => kind.as_deref(),
        _ => None,
    })?;
    let item = steps.iter().find_map(|step| match step {
        RuleStep::Take { item_name, .. } => item_name.as_deref(),
        _ => None,
    });
    // `ROOT` or `ROOT~CLASS`.
    let mut taken = item.into_iter().flat_map(|name| name.split('~'));
    let (root, class) = (taken.next(), taken.next());
    let is_taken = |osd: &&Osd| {
        let node = storage.tree.nodes.iter().find(|node| node.id == osd.id.cast_signed());
        root.is_none_or(|root| storage.ancestors(osd.id.cast_signed()).any(|bucket| bucket.name == root))
            && (class.is_none() || node.is_some_and(|node| node.device_class.as_deref() == class))
    };
    let domain = |osd: &Osd| if kind == "osd" { osd.uuid.clone() } else { storage.failure_domain(osd.id, kind) };
    let left = remaining.iter().copied().filter(is_taken).map(domain).collect::<BTreeSet<_>>().len();
    // The operator does not run CRUSH. It assumes that every PG reaches all failure domains.
    let placeable = std::iter::repeat_n(left, if is_taken(&retired) { pool.pg_num } else { 0 });
    let is_erasure = pool.ec_data_shard_count.is_some();
    let cause = retirement::check_placement(&pool.pool_name, pool.size, is_erasure, placeable, "that OSD").err()?;
    Some(format!("{cause}, because they span {left} {kind}s; add an OSD or swap the disk"))
}

fn too_little_space(storage: &Storage, remaining: &[&Osd]) -> Option<String> {
    let rows = || storage.usage.nodes.iter();
    let capacity = rows().filter(|row| remaining.iter().any(|osd| osd.id == row.id)).map(|row| row.kb).sum();
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the ratio is between 0 and 1")]
    let permille = (storage.map.backfillfull_ratio * 1000.0).round() as u64;
    retirement::check_capacity(rows().map(|row| row.kb_used).sum(), capacity, permille, "that OSD").err()
}

/// Marks an OSD in again, if a retirement has marked it out.
pub(crate) fn plan_return(context: &Context<'_>, plan: &mut Plan, entry: &OsdRecord, osd: &Osd) {
    if entry.is_draining {
        let mark_in = (!osd.is_in()).then(|| Action::run(&["osd", "in", &osd.id.to_string()]));
        plan.add(mark_in.into_iter().chain(context.save_osds(&[osd.id], |entry| entry.is_draining = false)));
    }
}

pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan, entry: &OsdRecord, osd: Option<&Osd>) {
    let id = osd.map(|osd| osd.id).or(entry.id).map(|id| id.to_string()).unwrap_or_default();
    // After a purge by hand, the ID and the StatefulSet may belong to another OSD.
    let is_own = |set: &&Object| {
        set.list("/spec/template/spec/initContainers/0/args").iter().any(|argument| *argument == entry.uuid)
    };
    let set = context.observed.get(Kind::StatefulSet, &pods::set_name(context, "osd", &id)).filter(is_own);
    let (delete, host) =
        (set.map(|set| Action::delete(Kind::StatefulSet, set)), stores::key_host(context.name(), entry));
    let stays = |osd: &&Osd| osd.is_in() && osd.has_run() && !context.is_retired(&osd.uuid);
    let remaining: Vec<&Osd> = storage.map.osds.iter().filter(stays).collect();
    let running: Vec<&Osd> = remaining.iter().copied().filter(|osd| osd.is_up()).collect();
    let used = osd.filter(|osd| osd.has_run());
    let lacks_domains = |others: &[&Osd]| {
        used.and_then(|osd| storage.map.pools.iter().find_map(|pool| too_few_domains(storage, pool, osd, others)))
    };
    // During a drain, the moved data counts twice.
    let lacks_space = || used.filter(|osd| osd.is_in()).and_then(|_| too_little_space(storage, &running));
    let shortage = lacks_domains(&running).or_else(lacks_space);
    match &shortage {
        Some(cause) => plan.wait("DataCannotMove", format!("the data of osd.{id} cannot move: {cause}")),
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
            let save = context.save_osds(&[osd.id], |entry| entry.is_draining = true);
            let actions = save.into_iter().chain([Action::run(&["osd", "out", &id])]).collect();
            plan.announce("OsdRetiring", format!("marked osd.{id} out"), actions);
        }
        // The OSD was marked out while it restarted.
        Step::Stop if state.needs_room() && lacks_domains(&remaining).is_some() => {
            plan_return(context, plan, entry, osd)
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
