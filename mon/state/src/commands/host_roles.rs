//! The roles for which a host's key may obtain keys (decision 0730). From release 7 on, each host has a record
//! `host/HOST/allowed-roles`, as JSON. A host without a record may take any role but `mon`.
//!
//! Invariants
//! 1. A record gains a role only from an administrator, or from a join token that has this role.
//! 2. The entry that removes a role from a record revokes the keys that the host has obtained for it.
//! 3. The role `mon` includes all roles, because it comes with the cluster key.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use auth::{CommandAccess, Permissions, Service};
use protection::records::hosts::HOST_PREFIX;
use records::{ALLOWED_ROLES, HOST_ASSIGNMENT, HOST_STATUS, Kind, MANAGED_CLUSTER};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use types::{EntityKind, EntityName, Error, Release, Result};

use super::{
    Arguments, CommandAnswer, Draft, View, answer_json, answer_status,
    enrollment::{self, Enrolled, host_entity, is_token},
};
use crate::{
    model::{credentials, entry::encode_json, state::State},
    planning::view::{self, below},
};

pub(crate) const SET: &str = "auth set-host-roles";
pub(crate) const OWN: &str = "auth own-roles";
/// Not a command: the name under which a narrowed token is granted each of its roles, and always `osd`.
const GRANT: &str = "auth enroll-role";

const ALL: [&str; 6] = ["mon", "mgr", "s3", "mds", "nbd", "nfs"];
/// The roles besides `mon` that the planner gives to a host without chosen roles.
const AUTOMATIC: [&str; 3] = ["mgr", "s3", "mds"];
/// The roles whose keys the planner leaves in `host/HOST/ROLE-key`.
const PUBLISHED: [&str; 2] = ["nbd", "nfs"];

/// Every host may run OSDs, so `osd` is never a member.
type Roles = BTreeSet<&'static str>;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    roles: BTreeSet<String>,
    /// The monitors that the host had when it lost the role `mon`. The planner believes no other claim of a monitor.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    monitors: BTreeSet<String>,
    /// How often keys were revoked. An agent that has missed the loss of a role then fetches its keys again.
    revocations: u64,
    /// The join named no roles, as programs before release 7 do. The host's first report then narrows the record.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    awaits_report: bool,
}

impl Record {
    /// An unreadable record allows no role.
    fn decode(stored: &bytes::Bytes) -> Self {
        serde_json::from_slice(stored).unwrap_or_default()
    }

    fn planned(view: &View<'_>, draft: &Draft, host: &str) -> Option<Self> {
        draft.key(view.state, &ALLOWED_ROLES.of(host)).map(Self::decode)
    }

    fn known_roles(&self) -> Roles {
        ALL.into_iter().filter(|role| self.roles.contains(*role)).collect()
    }
}

/// The fields of an agent's report, or of the planner's assignment, that concern roles.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Report {
    roles: Option<BTreeSet<String>>,
    has_cluster_key: bool,
    address: Option<SocketAddr>,
    monitor: Option<String>,
    daemons: BTreeMap<String, IgnoredAny>,
}

impl Report {
    fn planned(view: &View<'_>, draft: &Draft, host: &str, kind: Kind) -> Option<Self> {
        serde_json::from_slice(draft.key(view.state, &kind.of(host))?).ok()
    }

    fn monitors(&self, draft: &Draft) -> BTreeSet<String> {
        let own = draft.map().monitors.values().filter(|monitor| {
            self.address == Some(monitor.address)
                || self.monitor.as_ref() == Some(&monitor.name)
                || self.daemons.contains_key(&format!("mon.{}", monitor.name))
        });
        own.map(|monitor| monitor.name.clone()).collect()
    }
}

pub(super) fn record_key(host: &str, record: &str) -> String {
    format!("{HOST_PREFIX}{host}/{record}")
}

fn all_but_monitor() -> Roles {
    ALL.into_iter().filter(|role| *role != "mon").collect()
}

fn describe(roles: &Roles) -> String {
    ["osd"].into_iter().chain(ALL.into_iter().filter(|role| roles.contains(role))).collect::<Vec<_>>().join(",")
}

/// The role that an enrolled entity needs. OSDs and the host's own key need none.
fn role_of(name: &EntityName) -> Option<&'static str> {
    match name.kind {
        EntityKind::Mgr => Some("mgr"),
        EntityKind::Mds => Some("mds"),
        EntityKind::Client if name.id.starts_with("s3.") => Some("s3"),
        _ => None,
    }
}

/// Parses a comma-separated list. `auto` stands for the automatic roles among `available`.
fn parse(text: &str, available: &Roles) -> Result<Roles> {
    let mut roles = Roles::new();
    for word in text.split(',') {
        match word {
            "osd" => {}
            "auto" => roles.extend(AUTOMATIC.into_iter().filter(|role| available.contains(role))),
            _ => drop(roles.insert(ALL.into_iter().find(|role| *role == word).ok_or_else(|| {
                Error::invalid(format!("invalid role `{word}`: expected osd, auto or one of {}", ALL.join(", ")))
            })?)),
        }
    }
    Ok(roles)
}

fn check_gate(draft: &Draft) -> Result<()> {
    if draft.map().daemons_support(Release::SEVENTH) {
        return Ok(());
    }
    Err(Error::invalid("limiting the roles of a host needs `require_osd_release` 7; finish the upgrade first"))
}

pub(super) fn may(state: &State, asker: &EntityName, prefix: &str, (name, value): (&str, &str)) -> bool {
    let argument = |wanted: &str| (wanted == name).then(|| value.to_owned());
    let needs = Permissions::READ | Permissions::WRITE | Permissions::EXECUTE;
    let access = CommandAccess { service: Service::Mon, family: "auth", prefix, argument: &argument, needs };
    state.check_access(asker, &access).is_ok()
}

/// Whether a token or a host's key may send a command for a joining host. Their stored capabilities predate these commands.
pub(crate) fn is_for_enrolling_key(state: &State, asker: &EntityName, prefix: &str, arguments: &Arguments) -> bool {
    let host = arguments.given("host").or_else(|| enrollment::host_of_key(asker)).unwrap_or_default();
    [SET, OWN, super::location::ADD_HOST].contains(&prefix) && may(state, asker, "auth enroll", ("host", host))
}

/// Whether a host may run a role.
pub(super) fn allows(state: &State, host: &str, role: &str) -> bool {
    let stored = state.keys().get(&*ALLOWED_ROLES.of(host));
    stored.is_none_or(|stored| Record::decode(stored).roles.contains(role))
}

/// The roles of an administrator, a token or a host's key. `record` looks up the record of a host.
fn roles_of_sender(view: &View<'_>, record: impl Fn(&str) -> Option<Record>) -> Roles {
    let may = |prefix, role| may(view.state, view.asker, prefix, ("role", role));
    if may("auth monitor-key", "") || (!view.state.requires_daemon_keys() && may("auth cluster-key", "")) {
        ALL.into()
    } else if let Some(host) = enrollment::host_of_key(view.asker) {
        record(host).map_or_else(all_but_monitor, |record| record.known_roles())
    } else {
        let is_narrowed = may(GRANT, "osd");
        all_but_monitor().into_iter().filter(|role| !is_narrowed || may(GRANT, role)).collect()
    }
}

fn planned_roles_of_sender(view: &View<'_>, draft: &Draft) -> Roles {
    roles_of_sender(view, |host| Record::planned(view, draft, host))
}

fn check_available(view: &View<'_>, host: &str, wanted: &Roles, available: &Roles) -> Result<()> {
    let Some(role) = wanted.difference(available).next() else { return Ok(()) };
    let option = if *role == "mon" { " --monitor" } else { "" };
    Err(Error::denied(format!(
        "{} lacks the role {role}: it allows only {}; run `ika join --role` on host {host} with a token from \
         `ika auth join-token{option}`, or `ika auth set-host-roles` as an administrator",
        view.asker,
        describe(available)
    )))
}

/// Refuses the key of a daemon whose role the sender lacks.
pub(super) fn check_enrollment(view: &View<'_>, draft: &Draft, name: &EntityName, host: &str) -> Result<()> {
    let Some(role) = role_of(name) else { return Ok(()) };
    check_available(view, host, &[role].into(), &planned_roles_of_sender(view, draft))
}

/// The grants that narrow a token to a list of roles.
pub(super) fn token_grants(view: &View<'_>, draft: &Draft, list: &str, has_monitor: bool) -> Result<String> {
    check_gate(draft)?;
    let roles = parse(list, &all_but_monitor())?;
    if has_monitor || roles.contains("mon") {
        return Err(Error::invalid("a token for a monitor allows all roles; use --monitor without --role"));
    }
    if !view.state.requires_daemon_keys() {
        return Err(Error::invalid("every token of this cluster gets the cluster key; run `ika auth migrate` first"));
    }
    let grants = ["osd"].into_iter().chain(roles).map(|role| format!(r#"allow command "{GRANT}" with role={role}"#));
    Ok(grants.collect::<Vec<_>>().join(", "))
}

/// Revokes the keys of the NBD and NFS servers that are not among `kept`, and returns their names.
pub(super) fn revoke_published(view: &View<'_>, draft: &mut Draft, host: &str, kept: &Roles) -> Vec<EntityName> {
    let mut revoked = Vec::new();
    for role in PUBLISHED.into_iter().filter(|role| !kept.contains(role)) {
        let name = EntityName::new(EntityKind::Client, format!("{role}.{host}"));
        if credentials::remove_value(view.state, draft, record_key(host, &format!("{role}-key")))
            && credentials::remove_entity(view.state, draft, &name)
        {
            revoked.push(name);
        }
    }
    revoked
}

/// Replaces a host's record, and returns the entities that it has revoked. Keys that an administrator has enrolled stay.
fn store(
    view: &View<'_>,
    draft: &mut Draft,
    (host, enrolled): (&str, &[Enrolled]),
    before: Option<Record>,
    roles: &Roles,
    awaits_report: bool,
) -> Result<Vec<EntityName>> {
    let roles: Roles = if roles.contains("mon") { ALL.into() } else { roles.clone() };
    let mut revoked = revoke_published(view, draft, host, &roles);
    for (name, enrollment) in enrolled {
        if role_of(name).is_some_and(|role| !roles.contains(role))
            && (enrollment.creator == host_entity(host) || is_token(&enrollment.creator))
        {
            credentials::remove_entity(view.state, draft, name);
            revoked.push(name.clone());
        }
    }
    let revocations =
        before.as_ref().map_or(0, |before| before.revocations).saturating_add((!revoked.is_empty()).into());
    let monitors = match before.filter(|before| !before.roles.contains("mon")) {
        _ if roles.contains("mon") => BTreeSet::new(),
        Some(before) => before.monitors,
        None => Report::planned(view, draft, host, HOST_STATUS).unwrap_or_default().monitors(draft),
    };
    let record = Record { roles: roles.into_iter().map(str::to_owned).collect(), monitors, revocations, awaits_report };
    let (key, value) = (ALLOWED_ROLES.of(host).to_string(), encode_json(&record));
    view::check_room(view, draft, &key, value.len())?;
    draft.set_key(key, Some(value));
    Ok(revoked)
}

/// Fixes the roles of a host that gets its key: those of `list`, or else as many as the sender has.
pub(super) fn fix_at_join(view: &View<'_>, draft: &mut Draft, host: &str, list: Option<&str>) -> Result<()> {
    if list.is_none() && !draft.map().daemons_support(Release::SEVENTH) {
        return Ok(());
    }
    check_gate(draft)?;
    let (available, before) = (planned_roles_of_sender(view, draft), Record::planned(view, draft, host));
    let roles = match list {
        Some(list) => parse(list, &available)?,
        None => before.as_ref().map_or_else(|| available.clone(), |before| &before.known_roles() & &available),
    };
    check_available(view, host, &roles, &available)?;
    let awaits_report = list.is_none() && before.as_ref().is_none_or(|before| before.awaits_report);
    store(view, draft, (host, &enrollment::enrolled(view, draft, host)?), before, &roles, awaits_report).map(drop)
}

/// The roles that a managed host has chosen or is eligible for, and those that it still has to hand over.
fn reported_roles(view: &View<'_>, draft: &Draft, host: &str) -> Option<Roles> {
    let status = Report::planned(view, draft, host, HOST_STATUS)?;
    if status.has_cluster_key {
        return Some(ALL.into());
    }
    let mut names = status.roles.unwrap_or_else(|| AUTOMATIC.map(str::to_owned).into());
    names.extend(Report::planned(view, draft, host, HOST_ASSIGNMENT).into_iter().flat_map(|it| it.roles).flatten());
    Some(all_but_monitor().into_iter().filter(|role| names.contains(*role)).collect())
}

/// Fixes the roles of a host at its first report, if its join named none or an administrator has enrolled its key.
pub(super) fn fix_at_report(view: &View<'_>, draft: &mut Draft, key: &str) -> Result<()> {
    let Some(host) = enrollment::host_of_key(view.asker).filter(|host| *key == *HOST_STATUS.of(host)) else {
        return Ok(());
    };
    let before = Record::planned(view, draft, host);
    if draft.map().daemons_support(Release::SEVENTH)
        && before.as_ref().is_none_or(|before| before.awaits_report)
        && let Some(reported) = reported_roles(view, draft, host)
    {
        let roles = &reported & &before.as_ref().map_or_else(|| ALL.into(), Record::known_roles);
        store(view, draft, (host, &enrollment::enrolled(view, draft, host)?), before, &roles, false)?;
    }
    Ok(())
}

/// Fixes the roles of the existing hosts. Earlier monitors let a host write its own record, so none is believed.
pub(super) fn fix_at_gate(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let reporting = below(view, HOST_PREFIX).filter_map(|(key, _)| key[HOST_PREFIX.len()..].split_once('/'));
    let mut hosts: BTreeMap<String, Vec<Enrolled>> = reporting.map(|(host, _)| (host.to_owned(), Vec::new())).collect();
    for (name, enrollment) in enrollment::all_enrolled(view, draft)? {
        hosts.entry(enrollment.host.clone()).or_default().push((name, enrollment));
    }
    let is_managed = view.state.keys().contains_key(MANAGED_CLUSTER.pattern);
    for (host, enrolled) in &hosts {
        // A host that has joined a cluster of `ika up` sends no report, and starts only OSDs by itself.
        let has_joined = enrolled.iter().any(|(name, it)| *name == host_entity(host) && is_token(&it.creator));
        let present = || enrolled.iter().filter_map(|(name, _)| role_of(name)).collect();
        match reported_roles(view, draft, host).or_else(|| (has_joined && !is_managed).then(present)) {
            Some(roles) => drop(store(view, draft, (host, enrolled), None, &roles, false)?),
            None => drop(credentials::remove_value(view.state, draft, ALLOWED_ROLES.of(host).to_string())),
        }
    }
    Ok(())
}

/// `auth set-host-roles`. A token only adds roles, because it does not prove which host holds it.
pub(super) fn set(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let host = enrollment::host(arguments)?;
    check_gate(draft)?;
    let enrolled = enrollment::enrolled(view, draft, host)?;
    if enrolled.iter().all(|(name, _)| *name != host_entity(host)) {
        return Err(Error::not_found(format!("host `{host}` has no key; `ika host ls` lists the hosts")));
    }
    let may_set = may(view.state, view.asker, SET, ("host", host));
    let available = if may_set { ALL.into() } else { planned_roles_of_sender(view, draft) };
    let mut roles = parse(arguments.text("roles"), &available)?;
    check_available(view, host, &roles, &available)?;
    let before = Record::planned(view, draft, host);
    if !may_set && *view.asker != host_entity(host) {
        roles.extend(before.as_ref().map_or_else(all_but_monitor, Record::known_roles));
    }
    let revoked = store(view, draft, (host, &enrolled), before, &roles, false)?;
    let managers = &draft.map().managers;
    let is_revoked = |name: &String| revoked.contains(&EntityName::new(EntityKind::Mgr, name.clone()));
    if managers.active.as_ref().is_some_and(|active| is_revoked(&active.name))
        && managers.standbys.keys().all(is_revoked)
    {
        return Err(Error::exists(format!("host {host} runs the only manager; give another host the role mgr first")));
    }
    let mut status = match roles.contains("mon") {
        true => format!("host {host} may run all roles"),
        false => format!("host {host} may run {}", describe(&roles)),
    };
    if !revoked.is_empty() {
        let names: Vec<String> = revoked.iter().map(ToString::to_string).collect();
        status += &format!("; revoked the keys of {}", names.join(", "));
    }
    let has_cluster_key = Report::planned(view, draft, host, HOST_STATUS).is_some_and(|it| it.has_cluster_key);
    if has_cluster_key && !roles.contains("mon") {
        status += "; it stays an administrator until you rotate the cluster key and the key of client.admin";
    }
    Ok(answer_status(status))
}

/// `auth own-roles`.
pub(super) fn own(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let record = |host: &str| view.state.keys().get(&*ALLOWED_ROLES.of(host)).map(Record::decode);
    Ok(answer_json(&roles_of_sender(view, record)))
}
