//! Health checks of file systems.

use std::collections::BTreeSet;

use map::fs::Volume;

use super::{Check, Severity};
use crate::{
    model::nfs_exports::{Export, exports},
    planning::{fs_overview::Overview, view::View},
    reports::service_map,
};

pub(crate) fn checks(view: &View<'_>) -> Vec<Check> {
    let overview = match Overview::of(view) {
        Ok(overview) => overview,
        Err(error) => {
            let summary = "the file system map cannot be read".to_owned();
            return vec![Check::new("MDS_DAMAGE", Severity::Error, summary, vec![error.message])];
        }
    };
    let volumes = || overview.fs_map.volumes.values().filter(|volume| !volume.is_removed);
    let in_state = |states: &[&str]| -> Vec<String> {
        let describe = |volume: &Volume| {
            let name = format!("{}:{}", volume.file_system, volume.path());
            let cause = overview.reports.get(&volume.id).filter(|report| !report.message.is_empty());
            let cause = cause.map(|report| format!(": {}", report.message)).unwrap_or_default();
            match &volume.owner {
                Some(owner) => format!("{name} is in state {} on mds.{owner}{cause}", overview.state(volume)),
                None => format!("{name} has no metadata server"),
            }
        };
        volumes().filter(|volume| states.contains(&overview.state(volume))).map(describe).collect()
    };
    let full = volumes().filter_map(|volume| {
        let (used, quota) = (overview.reports.get(&volume.id)?.used_bytes, volume.quota_bytes);
        (quota > 0 && used >= quota)
            .then(|| format!("{}:{} uses {used} of {quota} bytes", volume.file_system, volume.path()))
    });
    let reported = |line: usize| -> Vec<String> {
        let describe = |volume: &Volume| {
            let text = overview.reports.get(&volume.id)?.message.lines().nth(line).filter(|text| !text.is_empty())?;
            Some(format!("{}:{}: {text}", volume.file_system, volume.path()))
        };
        volumes().filter(|volume| overview.state(volume) == "active").filter_map(describe).collect()
    };
    let (late, slow) = (reported(0), reported(1));
    let standbys = overview.standbys.len();
    let short = overview.fs_map.file_systems.values().filter(|entry| standbys < entry.standby_count_wanted as usize);
    let short = short.map(|entry| format!("{} wants {} and has {standbys}", entry.name, entry.standby_count_wanted));
    [
        ("FS_DEGRADED", Severity::Warning, "volume(s) recovering", in_state(&["replay", "reconnect"])),
        ("FS_VOLUME_FULL", Severity::Warning, "volume(s) at their quota", full.collect()),
        ("MDS_ALL_DOWN", Severity::Error, "volume(s) offline", in_state(&["failed", "laggy"])),
        ("MDS_CLIENT_LATE_RELEASE", Severity::Warning, "volume(s) waiting for a client", late),
        ("MDS_DAMAGE", Severity::Error, "volume(s) with damaged metadata", in_state(&["damaged"])),
        ("MDS_INSUFFICIENT_STANDBY", Severity::Warning, "file system(s) with too few standby MDS", short.collect()),
        ("MDS_SLOW_REQUEST", Severity::Warning, "volume(s) with blocked writes or requests", slow),
        ("NFS_EXPORT_DOWN", Severity::Warning, "NFS export(s) cannot be mounted", failed_exports(view)),
    ]
    .into_iter()
    .filter(|(.., detail)| !detail.is_empty())
    .map(|(code, severity, what, detail)| Check::new(code, severity, format!("{} {what}", detail.len()), detail))
    .collect()
}

/// Describes the exports that a server has recently failed to mount.
pub(crate) fn failed_exports(view: &View<'_>) -> Vec<String> {
    let failed: BTreeSet<_> = service_map::export_failures(view).collect();
    if failed.is_empty() {
        return Vec::new();
    }
    let describe = |Export { cluster_id, pseudo, file_system, path, .. }: Export| {
        failed.contains(&(&*cluster_id, &*pseudo)).then(|| {
            format!("the NFS export {pseudo} of {cluster_id} cannot mount {file_system}:{path}; check that it exists")
        })
    };
    exports(view.state, None).map_or_else(|error| vec![error.message], |all| all.into_iter().filter_map(describe).collect())
}
