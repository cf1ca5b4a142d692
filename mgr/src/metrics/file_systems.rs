//! Metrics of file systems, their volumes and their metadata servers (MDS).

use std::collections::BTreeMap;

use map::{ClusterMap, fs::FsMap};
use replies::fs::{FsStatus, VolumeStatus};

use super::{
    exposition::{Exposition, Kind, Label},
    version,
};

/// A statistic, unless the volume is not served. An MDS reports zeros while it replays the journal.
fn current(volume: &VolumeStatus, value: Option<u64>) -> Option<u64> {
    value.filter(|_| volume.state == "active")
}

type Statistic = fn(&VolumeStatus) -> Option<u64>;

pub(super) fn write(text: &mut Exposition, map: &ClusterMap, status: &FsStatus) {
    // The monitors raise MDS_DAMAGE for a file system map that cannot be read.
    let Ok(fs_map) = FsMap::of(map) else { return };
    let mut family = text.family("ceph_fs_metadata", Kind::Gauge, "File systems");
    for entry in fs_map.file_systems.values() {
        let data_pools = entry.data_pools.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let labels: [Label<'_>; 4] = [
            ("data_pools", &data_pools),
            ("fs_id", &entry.root),
            ("metadata_pool", &entry.metadata_pool),
            ("name", &entry.name),
        ];
        family.sample(&labels, 1);
    }
    let mut family = text.family("ceph_mds_metadata", Kind::Gauge, "Metadata servers; a standby has the rank -1");
    for daemon in &status.mdsmap {
        let entry = daemon.fs.as_ref().and_then(|name| fs_map.file_systems.get(name));
        let fs_id = entry.map_or_else(|| "-1".to_owned(), |entry| entry.root.to_string());
        let address = daemon.addr.map(|address| address.ip().to_string()).unwrap_or_default();
        let (name, rank) =
            (format!("mds.{}", daemon.name), daemon.rank.map_or_else(|| "-1".to_owned(), |rank| rank.to_string()));
        let labels: [Label<'_>; 6] = [
            ("ceph_daemon", &name),
            ("fs_id", &fs_id),
            ("hostname", &address),
            ("public_addr", &address),
            ("rank", &rank),
            ("ceph_version", &version(map)),
        ];
        family.sample(&labels, 1);
    }
    write_sums(text, status);
    write_volumes(text, status);
}

fn write_sums(text: &mut Exposition, status: &FsStatus) {
    let rows: [(&str, Kind, &str, Statistic); 2] = [
        ("ceph_mds_request", Kind::Counter, "Requests for the volumes that the MDS serves", |volume| volume.requests),
        ("ceph_mds_sessions_session_count", Kind::Gauge, "Client sessions of the MDS", |volume| volume.clients),
    ];
    for (name, kind, help, of) in rows {
        let mut sums = BTreeMap::<&str, u64>::new();
        for (owner, value) in status.volumes.iter().filter_map(|volume| volume.mds.as_deref().zip(of(volume))) {
            *sums.entry(owner).or_default() += value;
        }
        let mut family = text.family(name, kind, help);
        for (owner, sum) in sums {
            family.sample(&[("ceph_daemon", &format_args!("mds.{owner}"))], sum);
        }
    }
}

fn write_volumes(text: &mut Exposition, status: &FsStatus) {
    let rows: [(&str, Kind, &str, Statistic); 7] = [
        ("active", Kind::Gauge, "Whether an MDS serves the volume", |volume| Some((volume.state == "active").into())),
        ("quota_bytes", Kind::Gauge, "Quota in bytes; 0 means no quota", |volume| Some(volume.bytes_quota)),
        ("used_bytes", Kind::Gauge, "Sum of the file sizes", |volume| current(volume, volume.bytes_used)),
        ("inodes", Kind::Gauge, "Inodes that have a name", |volume| current(volume, volume.inodes)),
        ("sessions", Kind::Gauge, "Client sessions", |volume| current(volume, volume.clients)),
        ("snapshots", Kind::Gauge, "Snapshots", |volume| current(volume, volume.snapshots)),
        ("requests_total", Kind::Counter, "Requests since the last failover", |volume| {
            current(volume, volume.requests)
        }),
    ];
    for (name, kind, help, of) in rows {
        let mut family = text.family(&format!("ika_fs_volume_{name}"), kind, help);
        // A subvolume that is being purged may have a successor with the same path.
        for volume in status.volumes.iter().filter(|volume| !volume.removed) {
            if let Some(value) = of(volume) {
                family.sample(&[("fs", &volume.fs), ("path", &volume.path)], value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::sample;

    #[test]
    fn only_volumes_that_are_served_have_statistics() {
        let volume = |path: &str, state: &str, removed: bool| {
            json!({
                "fs": "home", "path": path, "removed": removed, "state": state, "mds": "a", "bytes_quota": 9,
                "bytes_used": 5, "inodes": 2, "clients": 1, "snapshots": 0, "requests": 10, "id": 1,
            })
        };
        let status = json!({
            "clients": [], "pools": [],
            "mdsmap": [{ "name": "b", "state": "standby" }],
            "volumes": [volume("/", "active", false), volume("/volumes/x", "purging", true), volume("/volumes/x", "replay", false)],
        });
        let mut text = Exposition::default();
        write(&mut text, &sample::map(), &serde_json::from_value(status).unwrap());
        let text = text.finish();
        let series = |name: &str| text.lines().filter_map(|line| line.strip_prefix(name)).collect::<Vec<_>>();
        assert_eq!(series("ika_fs_volume_active"), [r#"{fs="home",path="/"} 1"#, r#"{fs="home",path="/volumes/x"} 0"#]);
        assert_eq!(series("ika_fs_volume_used_bytes"), [r#"{fs="home",path="/"} 5"#]);
        assert_eq!(series("ceph_mds_request"), [r#"{ceph_daemon="mds.a"} 30"#]);
        assert!(series("ceph_mds_metadata")[0].starts_with(r#"{ceph_daemon="mds.b",fs_id="-1""#), "{text}");
    }
}
