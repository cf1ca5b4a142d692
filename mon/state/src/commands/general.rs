//! Commands about the cluster as such: its id, its report, this table.

use std::collections::BTreeMap;

use map::ClusterMap;
use replies::cluster::Fsid;
use serde_json::{Value, json};
use types::{Error, Result};

use super::{Arguments, CommandAnswer, View, all, answer_json, cluster_log};

pub(super) fn fsid(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&Fsid { fsid: view.map.map().cluster.to_string() }))
}

/// What `ika report` gathers: the name in the answer, and the command that says it.
const REPORTED: [(&str, &str); 13] = [
    ("status", "status"),
    ("health", "health"),
    ("monmap", "mon dump"),
    ("osdmap", "osd dump"),
    ("osd_tree", "osd tree"),
    ("osd_df", "osd df"),
    ("osd_perf", "osd perf"),
    ("osd_metadata", "osd metadata"),
    ("df", "df"),
    ("pg_stuck", "pg dump_stuck"),
    ("config", "config dump"),
    ("crashes", "crash ls"),
    ("log", "log last"),
];

pub(super) fn report(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut report = serde_json::Map::new();
    report.insert("build".to_owned(), env!("IKA_BUILD").into());
    for (name, prefix) in REPORTED {
        let spec = all().find(|spec| spec.prefix == prefix);
        let Some(super::Handler::Query(query)) = spec.map(|spec| spec.handler) else {
            return Err(Error::internal(format!("`{prefix}` is not a read-only command")));
        };
        let output = if name == "log" { cluster_log::for_report(view) } else { query(view, arguments)? }.output;
        let value = serde_json::from_slice(&output)
            .map_err(|error| Error::internal(format!("cannot parse the output of `{prefix}`: {error}")))?;
        report.insert(name.to_owned(), value);
    }
    Ok(answer_json(&Value::Object(report)))
}

pub(super) fn descriptions(_: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&all().map(super::table::CommandSpec::describe).collect::<Vec<_>>()))
}

pub(super) fn node_ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let map: &ClusterMap = view.map.map();
    let mut osds: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for (id, osd) in &map.osds {
        osds.entry(osd.host.clone()).or_default().push(id.0);
    }
    let mut mons: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for monitor in map.monitors.values() {
        mons.entry(monitor.address.ip().to_string()).or_default().push(&monitor.name);
    }
    let mut managers: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for manager in map.managers.active.iter().chain(map.managers.standbys.values()) {
        managers.entry(manager.address.ip().to_string()).or_default().push(&manager.name);
    }
    Ok(answer_json(&json!({ "mon": mons, "osd": osds, "mgr": managers })))
}
