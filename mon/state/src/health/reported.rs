//! How the reports of daemons are shown.

use std::collections::{BTreeMap, BTreeSet};

use types::OsdId;

use super::{Problem, old_routes, time::describe_skew};
use crate::{
    model::nfs_exports::{Export, exports},
    planning::view::View,
    reports::conditions::Report,
};

fn lines(reports: &[Report<'_>], line: impl Fn(&Report<'_>) -> String) -> Vec<String> {
    reports.iter().map(line).collect()
}

/// One line for each host, although several of its daemons report. A detail that is no number is ignored.
fn by_host<'r>(reports: &[Report<'r>], line: impl Fn(&Report<'_>, i64) -> String) -> (Vec<&'r str>, Vec<String>) {
    let lines = reports.iter().filter_map(|report| Some((report.subject, line(report, report.detail.parse().ok()?))));
    BTreeMap::from_iter(lines).into_iter().unzip()
}

/// The detail is the skew in milliseconds.
pub(super) fn clocks(_: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let (hosts, detail) = by_host(reports, |Report { sender, subject, .. }, skew_ms| {
        format!("the clock of host {subject} is {}, as {sender} reports", describe_skew(skew_ms))
    });
    Problem::of(format!("clock skew detected on host {}", hosts.join(", host ")), detail)
}

/// The detail is the number of free bytes.
pub(super) fn system_disks(_: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let (hosts, detail) = by_host(reports, |Report { subject, .. }, bytes| {
        format!("host {subject} has {} MiB free; it cannot run a monitor, and may lose its logs", bytes >> 20)
    });
    Problem::of(format!("the system disk is full on {}", hosts.join(", ")), detail)
}

/// The detail is the address.
pub(super) fn lost_addresses(_: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let line = |Report { subject, detail, .. }: &Report<'_>| {
        format!("host {subject} no longer has {detail}; restore it, or run `ika host set-address` on {subject}")
    };
    let detail = BTreeSet::from_iter(lines(reports, line));
    Problem::counted("host(s) have lost their address", detail.into_iter().collect())
}

/// The detail is the hosts that the subject cannot reach.
pub(super) fn cut_off_hosts(_: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let detail = lines(reports, |Report { subject, detail, .. }| format!("host {subject} cannot reach {detail}"));
    Problem::counted("host(s) are cut off from the OSDs that serve", detail)
}

/// The OSDs that are up and have reported, and a line for each, from its own report or else from the `older` route.
fn by_osd(
    view: &View<'_>,
    reports: &[Report<'_>],
    mut older: BTreeMap<OsdId, String>,
    line: impl Fn(OsdId, &str) -> String,
) -> (Vec<OsdId>, Vec<String>) {
    older.extend(reports.iter().filter_map(|report| Some((report.sender.osd_id()?, report.detail.to_owned()))));
    older.iter().filter(|(osd, _)| view.map.is_up(**osd)).map(|(osd, detail)| (*osd, line(*osd, detail))).unzip()
}

/// The detail is the number of objects.
pub(super) fn damaged_objects(view: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let (osds, detail) = by_osd(view, reports, old_routes::damaged_objects(view), |osd, count| {
        format!(
            "osd.{osd} had damaged blocks in {count} objects; replace its device, or reset the count with \
             `ika tell osd.{osd} clear_shards_repaired`"
        )
    });
    Some(Problem::new(format!("too many repaired reads on {} OSDs", detail.len()), detail).with("N", osds.first()?))
}

/// The detail is the damaged file.
pub(super) fn damaged_databases(view: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let remedy = "stop the OSD and run `ika store fsck DIR --repair` on its directory";
    let line = |osd, file: &str| format!("osd.{osd} cannot repair {file} of its database; {remedy}");
    let (_, detail) = by_osd(view, reports, old_routes::damaged_databases(view), line);
    Problem::counted("OSDs have damaged metadata", detail)
}

pub(super) fn s3_requests(_: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let detail = lines(reports, |Report { subject, detail, .. }| format!("{subject}: {detail}"));
    Problem::of(format!("requests fail or are overdue on {} S3 gateway(s)", detail.len()), detail)
}

pub(super) fn nbd_requests(_: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let detail =
        lines(reports, |Report { sender, subject, detail }| format!("{subject}, served by {sender}: {detail}"));
    Problem::of(format!("requests fail or are overdue on {} NBD export(s)", detail.len()), detail)
}

pub(super) fn tasks(_: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let detail = lines(reports, |Report { sender, subject, detail }| format!("{sender} {subject}: {detail}"));
    Problem::counted("background task(s) keep failing", detail)
}

pub(super) fn vault_tokens(view: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    let (mut problems, invalid) = old_routes::stored_token_reports(view);
    problems.extend(reports.iter().map(|report| (report.subject.to_owned(), report.detail.to_owned())));
    let line = |(gateway, problem)| format!("the token of {gateway} {problem}").replace(char::is_control, " ");
    let summary = "the Vault token of an S3 gateway is invalid or expires soon".to_owned();
    // An invalid record must not hide the problem of another gateway.
    Problem::of(summary, problems.into_iter().map(line).collect()).or(invalid)
}

/// The subject is the cluster id, followed by the pseudo path. Reports on removed exports are ignored.
pub(super) fn nfs_exports(view: &View<'_>, reports: &[Report<'_>]) -> Option<Problem> {
    reports.first()?;
    let failed: BTreeSet<&str> = reports.iter().map(|report| report.subject).collect();
    let describe = |Export { cluster_id, pseudo, file_system, path, .. }: Export| {
        failed.contains(&*format!("{cluster_id}{pseudo}")).then(|| {
            format!("the NFS export {pseudo} of {cluster_id} cannot mount {file_system}:{path}; check that it exists")
        })
    };
    let all = exports(view.state, None);
    let detail = all.map_or_else(|error| vec![error.message], |all| all.into_iter().filter_map(describe).collect());
    Problem::counted("NFS export(s) cannot be mounted", detail)
}
