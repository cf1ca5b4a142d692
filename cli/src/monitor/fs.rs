//! File systems and metadata servers.

use serde_json::Value;

use super::{number, scalar};
use crate::figures::{self, Side, bytes};

/// A table whose first `names` columns hold text and whose other columns hold numbers.
fn table(head: &[&str], names: usize, rows: impl Iterator<Item = Vec<String>>) -> String {
    let side = |column: usize| if column < names { Side::Left } else { Side::Right };
    figures::table(&head.iter().enumerate().map(|(column, title)| (*title, side(column))).collect::<Vec<_>>(), rows)
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// `fs ls`
pub(super) fn list(value: &Value) -> String {
    let line = |entry: &Value| {
        let data: String = items(&entry["data_pools"]).map(|pool| scalar(pool) + " ").collect();
        let (name, metadata) = (scalar(&entry["name"]), scalar(&entry["metadata_pool"]));
        format!("name: {name}, metadata pool: {metadata}, data pools: [{data}]\n")
    };
    if items(value).next().is_none() { "No filesystems enabled".to_owned() } else { items(value).map(line).collect() }
}

/// The `mds` line of `status`, or `None` if the cluster has neither a file system nor an MDS.
pub(super) fn summary(fsmap: &Value) -> Option<String> {
    let (volumes, standbys) = (number(&fsmap["num_volumes"]), number(&fsmap["up:standby"]));
    if volumes == 0 {
        return (standbys > 0).then(|| format!("{standbys} standby"));
    }
    let mut names: Vec<String> = items(&fsmap["by_rank"]).map(|rank| scalar(&rank["name"])).collect();
    names.sort();
    names.dedup();
    let active = if names.is_empty() { "no daemons active".to_owned() } else { format!("{}(active)", names.join(",")) };
    Some(format!("{active}, {standbys} standby; {}/{volumes} volumes active", number(&fsmap["num_active_volumes"])))
}

/// `fs status`
pub(super) fn status(value: &Value) -> String {
    let text = |value: &Value| if value.is_null() { "-".to_owned() } else { scalar(value) };
    let size = |value: &Value| value.as_u64().map_or_else(|| "-".to_owned(), bytes);
    let volumes = items(&value["volumes"]).map(|volume| {
        let quota = if volume["bytes_quota"] == 0 { "-".to_owned() } else { size(&volume["bytes_quota"]) };
        let mut row = vec![format!("{}:{}", scalar(&volume["fs"]), scalar(&volume["path"]))];
        row.extend(["state", "mds", "clients", "inodes", "snapshots"].map(|key| text(&volume[key])));
        row.extend([size(&volume["bytes_used"]), quota]);
        row
    });
    let daemons = items(&value["mdsmap"])
        .map(|daemon| ["name", "state", "fs", "volumes", "requests"].map(|key| text(&daemon[key])).to_vec());
    let pools = items(&value["pools"])
        .map(|pool| vec![text(&pool["name"]), text(&pool["type"]), size(&pool["used"]), size(&pool["avail"])]);
    [
        table(&["VOLUME", "STATE", "MDS", "CLIENTS", "INODES", "SNAPSHOTS", "USED", "QUOTA"], 3, volumes),
        table(&["MDS", "STATE", "FS", "VOLUMES", "REQUESTS"], 3, daemons),
        table(&["POOL", "TYPE", "USED", "AVAIL"], 2, pools),
    ]
    .map(|table| table.trim_end().to_owned())
    .join("\n\n")
}
