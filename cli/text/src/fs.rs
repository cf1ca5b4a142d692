//! File systems and metadata servers.

use replies::fs::{FileSystem, FsStatus, FsSummary};

use crate::figures::{self, Side, bytes};
use crate::reply::or_dash;

/// A table whose first `names` columns hold text and whose other columns hold numbers.
fn table(head: &[&str], names: usize, rows: impl Iterator<Item = Vec<String>>) -> String {
    let side = |column: usize| if column < names { Side::Left } else { Side::Right };
    figures::table(&head.iter().enumerate().map(|(column, title)| (*title, side(column))).collect::<Vec<_>>(), rows)
}

/// `fs ls`
pub(super) fn list(file_systems: &[FileSystem]) -> String {
    let line = |FileSystem { name, metadata_pool, data_pools, .. }: &FileSystem| {
        let data: String = data_pools.iter().map(|pool| format!("{pool} ")).collect();
        format!("name: {name}, metadata pool: {metadata_pool}, data pools: [{data}]\n")
    };
    if file_systems.is_empty() { "No filesystems enabled".to_owned() } else { file_systems.iter().map(line).collect() }
}

/// The `mds` line of `status`, or `None` if the cluster has neither a file system nor an MDS.
pub(super) fn summary(fsmap: &FsSummary) -> Option<String> {
    let standbys = fsmap.standbys;
    let Some((active_volumes, volumes)) = fsmap.num_active_volumes.zip(fsmap.num_volumes) else {
        return (standbys > 0).then(|| format!("{standbys} standby"));
    };
    let mut names: Vec<&str> = fsmap.by_rank.iter().map(|rank| rank.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    let active = if names.is_empty() { "no daemons active".to_owned() } else { format!("{}(active)", names.join(",")) };
    Some(format!("{active}, {standbys} standby; {active_volumes}/{volumes} volumes active"))
}

/// `fs status`
pub(super) fn status(status: FsStatus) -> String {
    let volumes = status.volumes.into_iter().map(|volume| {
        let mut row = vec![format!("{}:{}", volume.fs, volume.path), volume.state, or_dash(volume.mds)];
        row.extend([volume.clients, volume.inodes, volume.snapshots].map(or_dash));
        let quota = Some(volume.bytes_quota).filter(|quota| *quota > 0);
        row.extend([volume.bytes_used, quota].map(|size| or_dash(size.map(bytes))));
        row
    });
    let daemons = status.mdsmap.into_iter();
    let daemons =
        daemons.map(|mds| vec![mds.name, mds.state, or_dash(mds.fs), or_dash(mds.volumes), or_dash(mds.requests)]);
    let pools = status.pools.into_iter().map(|pool| vec![pool.name, pool.kind, bytes(pool.used), bytes(pool.avail)]);
    [
        table(&["VOLUME", "STATE", "MDS", "CLIENTS", "INODES", "SNAPSHOTS", "USED", "QUOTA"], 3, volumes),
        table(&["MDS", "STATE", "FS", "VOLUMES", "REQUESTS"], 3, daemons),
        table(&["POOL", "TYPE", "USED", "AVAIL"], 2, pools),
    ]
    .map(|table| table.trim_end().to_owned())
    .join("\n\n")
}
