//! `cluster export`: the description that the running cluster matches, with the hosts and pools that it awaits.

use std::collections::{BTreeMap, BTreeSet};

use crush::CrushMap;
use map::{COMPRESSION_OPTIONS, Pool};
use protection::Level;
use records::{
    CLUSTER_FILE, HOST_ENTRY,
    cluster_file::{Description, Host, HostEntry, Pool as Described, Roles, Scalar},
};
use types::Result;

use super::{
    Arguments, Awaited, CommandAnswer, View,
    hosts::{Member, buckets_of_type},
    pools::{code_of, is_internal, simple_rule},
};
use crate::{
    commands::{answer_value, pool::setting},
    model::{
        hierarchy::{ROOT, device_of},
        host_entries,
        location::{self, UNLOCATED},
    },
    planning::{
        autoscale, failure_domain::is_managed, planner::has_layout, pools::min_size_of, protection::Record, view::below,
    },
};

pub(in crate::commands) fn export(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let (crush, record) = (&view.map.crush, Record::of(view.state)?);
    let mut entries = BTreeMap::new();
    for (key, stored) in below(view, HOST_ENTRY.prefix()) {
        if let Some(host) = HOST_ENTRY.name_in(key) {
            entries.insert(host.to_owned(), host_entries::decode(host, stored)?);
        }
    }
    for (host, member) in Member::all(view, view.map) {
        observe(view, &host, &member, entries.entry(host.clone()).or_default());
    }
    let mut description = Description::default();
    description.goal = Some(if record.stated { record.goal.to_string() } else { "auto".to_owned() });
    description.locations = locations(crush);
    for (name, entry) in entries {
        let parent = crush.item_by_name(&name).and_then(|bucket| crush.parent_of(bucket));
        let parent = parent.filter(|parent| !matches!(crush.name(*parent), Some(ROOT | UNLOCATED)));
        let mut host = Host::default();
        (host.location, host.entry) = (parent.map(|parent| location::describe(crush, parent)), entry);
        description.hosts.insert(name, host);
    }
    description.pools = Awaited::decode(view.state.keys().get(CLUSTER_FILE.pattern))?.pools;
    let pools = view.map.pools.values().filter(|pool| !is_internal(&pool.name));
    description.pools.extend(pools.map(|pool| (pool.name.clone(), describe_pool(view, pool))));
    answer_value(&description)
}

/// The full paths of the lowest buckets above the hosts, and of the buckets without hosts.
fn locations(crush: &CrushMap) -> Vec<String> {
    let kinds = Level::ABOVE_HOST.into_iter().map(Level::name).chain(["root"]);
    let paths: Vec<Vec<i32>> =
        kinds.flat_map(|kind| buckets_of_type(crush, kind)).map(|it| location::path(crush, it)).collect();
    let upper: BTreeSet<i32> = paths.iter().flat_map(|path| path[1..].to_vec()).collect();
    // A declaration would move a bucket without a root below the default one.
    let is_rooted =
        |path: &&Vec<i32>| path.last().is_some_and(|top| crush.item_type(*top) == crush.type_by_name("root"));
    let describe = |path: &Vec<i32>| {
        let named = path.iter().rev().filter(|bucket| !matches!(crush.name(**bucket), Some(ROOT | UNLOCATED)));
        named.map(|bucket| location::describe(crush, *bucket)).collect::<Vec<_>>().join(",")
    };
    let lowest = paths.iter().filter(|path| !upper.contains(&path[0])).filter(is_rooted);
    lowest.map(describe).filter(|text| !text.is_empty()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Corrects an entry by what the host reports. The stored paths stay if they can be complete, because they may be the
/// stable names of the reported ones.
fn observe(view: &View<'_>, host: &str, member: &Member, entry: &mut HostEntry) {
    let class_of = |osd| view.map.crush.class_of(device_of(osd));
    let devices = || member.status.iter().flat_map(|status| &status.devices).filter(|device| device.osd.is_some());
    if let Some(status) = member.status.as_ref().filter(|status| status.roles.is_some() || entry.roles.is_some()) {
        entry.roles = Some(Roles(status.roles.clone()));
    }
    let paths: BTreeSet<_> = devices().map(|device| &device.path).filter(|path| path.starts_with("/dev")).collect();
    if paths.len() > entry.devices.len() {
        entry.devices = paths.into_iter().cloned().collect();
    }
    if member.osds.is_empty() {
        return;
    }
    entry.encrypt |= member.status.is_some() && member.unencrypted(view, host).is_empty();
    let classes: BTreeSet<Option<&str>> = member.osds.iter().copied().map(class_of).collect();
    let common = classes.first().copied().flatten().filter(|_| classes.len() == 1);
    let is_detected = devices().next().is_some() && devices().all(|device| device.class.as_deref() == common);
    entry.device_class = common.filter(|_| entry.device_class.is_some() || !is_detected).map(str::to_owned);
}

fn describe_pool(view: &View<'_>, pool: &Pool) -> Described {
    let (map, mut described) = (view.map.map(), Described::default());
    described.application = pool.applications.keys().next().cloned();
    described.erasure = code_of(pool);
    let follows_goal =
        has_layout(map, pool) || (is_managed(view, pool) && pool.size == view.settings.pool_default_size());
    described.size = (!follows_goal && pool.erasure().is_none()).then_some(pool.size);
    if !is_managed(view, pool) {
        match simple_rule(map, pool) {
            Some((domain, class)) => {
                (described.failure_domain, described.device_class) =
                    (Some(domain.to_owned()), class.map(str::to_owned));
            }
            None => described.crush_rule = map.crush.rule_name(pool.crush_rule).map(str::to_owned),
        }
    }
    let quota =
        |value: u64| (value > 0).then(|| i64::try_from(value).map_or(Scalar::Text(value.to_string()), Scalar::Integer));
    (described.max_bytes, described.max_objects) = (quota(pool.quota_bytes), quota(pool.quota_objects));
    for (key, value) in &pool.options {
        if key == autoscale::MODE && value == "off" {
            described.pg_num = Some(pool.pg_num_target());
        } else if autoscale::OPTIONS.contains(&key.as_str()) || COMPRESSION_OPTIONS.contains(&key.as_str()) {
            described.settings.insert(key.clone(), Scalar::Text(value.clone()));
        }
    }
    for flag in ["nodelete", "nopgchange", "nosizechange"] {
        if setting(map, pool, flag).is_some_and(|value| value == true) {
            described.settings.insert(flag.to_owned(), Scalar::Switch(true));
        }
    }
    let usual = if pool.erasure().is_some() { pool.data_shards() + 1 } else { min_size_of(pool.size) };
    if pool.write_min_size() != usual {
        described.settings.insert("min_size".to_owned(), Scalar::Integer(pool.write_min_size().into()));
    }
    described
}
