//! Commands of the upgrade gate.
//!
//! A daemon that has not reported its release blocks the daemon gate, and so does a monitor that does not reply, unless
//! the operator insists. The client gate needs a daemon gate of 2, and can be lowered again.

use std::collections::BTreeMap;

use map::Change;
use serde::Serialize;
use types::{EntityKind, Error, Release, Result};
use wire::CommandRequest;

use super::{Arguments, CommandAnswer, Draft, View, answer_status, output::short_list, parse, reply, table::CONFIRM};
use crate::reports::releases::{RunningDaemon, ServiceKind};

/// Maximum number of daemons that an error message names.
const NAMED_MAX: usize = 8;

/// Whether the leader needs a current census of the monitors to execute this command.
pub fn needs_census(request: &CommandRequest) -> bool {
    let prefixes =
        || super::families::releases::COMMANDS.iter().map(|own| own.prefix).chain(["auth commit-cluster-key"]);
    // Parsing a manager's command would search all commands for a similar name.
    let first = request.prefix.split_whitespace().next().unwrap_or_default();
    prefixes().any(|prefix| prefix.starts_with(first))
        && parse(request).is_ok_and(|(spec, _)| prefixes().any(|prefix| prefix == spec.prefix))
}

fn version_name(release: Option<Release>) -> String {
    match release {
        Some(Release::CURRENT) => format!("ika {} (release {})", env!("CARGO_PKG_VERSION"), Release::CURRENT),
        Some(release) => format!("ika (release {release})"),
        None => "unknown".to_owned(),
    }
}

/// Counts the daemons of one kind by release.
fn count(daemons: &[RunningDaemon], kind: EntityKind) -> BTreeMap<Option<Release>, u64> {
    let mut counts = BTreeMap::new();
    for daemon in daemons.iter().filter(|daemon| daemon.name.kind == kind) {
        *counts.entry(daemon.release).or_default() += 1;
    }
    counts
}

#[derive(Serialize)]
struct Versions {
    mon: BTreeMap<String, u64>,
    mgr: BTreeMap<String, u64>,
    osd: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    mds: BTreeMap<String, u64>,
    /// The S3 gateways, under Ceph's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    rgw: BTreeMap<String, u64>,
    /// The job workers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    job: BTreeMap<String, u64>,
    /// The host agents.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    agent: BTreeMap<String, u64>,
    overall: BTreeMap<String, u64>,
}

fn count_versions(releases: impl Iterator<Item = Option<Release>>) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    releases.for_each(|release| *counts.entry(version_name(release)).or_default() += 1);
    counts
}

/// Tools choose their JSON keys by the third word, so the text begins with the version of Ceph that ika follows.
pub(super) fn version(_: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let name = format!("ceph version 20.2.0 compatible, {}", version_name(Some(Release::CURRENT)));
    reply(&name, &BTreeMap::from([("version", &name)]))
}

pub(super) fn versions(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let daemons = view.memory.releases.running(view.map);
    let of =
        |kind| count_versions(daemons.iter().filter(|daemon| daemon.name.kind == kind).map(|daemon| daemon.release));
    let services = |kind| view.memory.releases.services(view.now, kind);
    let all = daemons.iter().map(|daemon| daemon.release);
    let kinds = [ServiceKind::Mds, ServiceKind::Gateway, ServiceKind::JobWorker, ServiceKind::Agent];
    let versions = Versions {
        mon: of(EntityKind::Mon),
        mgr: of(EntityKind::Mgr),
        osd: of(EntityKind::Osd),
        mds: count_versions(services(ServiceKind::Mds)),
        rgw: count_versions(services(ServiceKind::Gateway)),
        job: count_versions(services(ServiceKind::JobWorker)),
        agent: count_versions(services(ServiceKind::Agent)),
        overall: count_versions(all.chain(kinds.into_iter().flat_map(services))),
    };
    reply("", &versions)
}

#[derive(Serialize)]
struct ReleaseGroup {
    /// `null` for daemons that have not reported.
    release: Option<Release>,
    num: u64,
}

#[derive(Serialize)]
struct Features {
    protocol_min: u32,
    require_osd_release: u32,
    require_min_compat_client: Release,
    mon: Vec<ReleaseGroup>,
    mgr: Vec<ReleaseGroup>,
    osd: Vec<ReleaseGroup>,
    client: Vec<ReleaseGroup>,
}

pub(super) fn features(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let daemons = view.memory.releases.running(view.map);
    let of = |kind| count(&daemons, kind).into_iter().map(|(release, num)| ReleaseGroup { release, num }).collect();
    let clients = view.memory.releases.clients().into_iter();
    let features = Features {
        protocol_min: view.map.protocol_min,
        require_osd_release: view.map.require_osd_release,
        require_min_compat_client: view.map.require_min_compat_client(),
        mon: of(EntityKind::Mon),
        mgr: of(EntityKind::Mgr),
        osd: of(EntityKind::Osd),
        client: clients.map(|(release, num)| ReleaseGroup { release: Some(release), num }).collect(),
    };
    reply("", &features)
}

/// The names of the selected daemons; `None` if there are none.
fn names(daemons: &[RunningDaemon], select: impl Fn(&RunningDaemon) -> bool) -> Option<String> {
    let names: Vec<String> =
        daemons.iter().filter(|daemon| select(daemon)).map(|daemon| daemon.name.to_string()).collect();
    short_list(&names, NAMED_MAX)
}

pub(super) fn require_osd_release(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let wanted: Release = arguments.text("release").parse()?;
    let present = Release(draft.map().require_osd_release);
    if wanted == present {
        return Ok(answer_status(format!("require_osd_release is already {wanted}")));
    }
    if wanted < present {
        return Err(Error::invalid(format!("require_osd_release is {present} and cannot be lowered")));
    }
    let daemons = view.memory.releases.running(draft.map());
    let refusal = |why: String| Error::invalid(format!("cannot require release {wanted}: {why}"));
    if let Some(older) = names(&daemons, |daemon| daemon.release.is_some_and(|release| release < wanted)) {
        return Err(refusal(format!("these daemons run an older release: {older}; upgrade them first")));
    }
    if let Some(silent) = names(&daemons, |daemon| daemon.release.is_none() && daemon.name.kind != EntityKind::Mon) {
        return Err(refusal(format!("the release of {silent} is not known yet; try again in a few seconds")));
    }
    if let Some(down) = names(&daemons, |daemon| daemon.release.is_none())
        && !arguments.is_confirmed(CONFIRM.name)
    {
        return Err(refusal(format!(
            "no reply from {down}; start or remove these monitors, or pass --yes-i-really-mean-it and upgrade them \
             before they start again"
        )));
    }
    draft.change(Change::Gates { protocol_min: draft.map().protocol_min, require_osd_release: wanted.0 })?;
    if present < Release::SEVENTH && wanted >= Release::SEVENTH {
        super::host_roles::fix_at_gate(view, draft)?;
    }
    let note = match draft.map().osds.values().filter(|osd| !osd.up).count() {
        0 => String::new(),
        down => format!("; OSDs that are down ({down}) can boot only with this release or later"),
    };
    Ok(answer_status(format!("set require_osd_release to {wanted}{note}")))
}

pub(super) fn set_min_compat_client(
    view: &View<'_>,
    draft: &mut Draft,
    arguments: &Arguments,
) -> Result<CommandAnswer> {
    let wanted: Release = arguments.text("version").parse()?;
    if wanted == draft.map().require_min_compat_client() {
        return Ok(answer_status(format!("require_min_compat_client is already {wanted}")));
    }
    draft.change(Change::require_min_compat_client(wanted))?;
    let older: u64 = view.memory.releases.clients().range(..wanted).map(|(_, count)| count).sum();
    if older > 0 && !arguments.is_confirmed(CONFIRM.name) {
        return Err(Error::invalid(format!(
            "cannot set require_min_compat_client to {wanted}: {older} connected client(s) run an older release; \
             upgrade them, or pass --yes-i-really-mean-it to lock them out"
        )));
    }
    Ok(answer_status(format!("set require_min_compat_client to {wanted}")))
}

pub(super) fn get_min_compat_client(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    reply("", &view.map.require_min_compat_client())
}
