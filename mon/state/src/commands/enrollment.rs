//! Keys that belong to a host: a joining host creates them, and they are revoked together (decision 0126).
//!
//! Invariant: a join token gets only keys that it created itself, and a host's key only the keys of that host. A token
//! from `--rejoin HOST` also gets the key of that host. Neither gets a key for a role that it lacks (`host_roles.rs`).

use std::collections::BTreeSet;

use auth::{Capabilities, CommandAccess, KeyringEntry, Permissions, Service};
use serde_json::json;
use types::{EntityKind, EntityName, Epoch, Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, auth as entities, daemon_keys, host_roles};
use crate::{
    model::{
        credentials,
        daemon_keys::{Enrollment, GATEWAY_ON_OSDS, enrollment_state_key, pending_state_key},
        state::reserved,
    },
    planning::view,
};

/// The longest host name that an OSD may report.
const HOST_BYTES_MAX: usize = 255;
/// What a host reads to decide which daemons it runs.
pub(super) const READ_HOSTS: &str = r#"allow command "quorum_status", allow command "auth status", allow command "config-key ls", allow command "config-key exists", allow command "config-key get" with key prefix hosts/"#;
/// Not a command: the name under which a token is granted the key of an existing host.
const REJOIN: &str = "auth rejoin";
const GATEWAY_ON_MONITORS: &str = r#"profile simple-rados-client, allow service df r, allow command "osd pool create", allow command "osd pool application enable" with app=rgw, allow command "osd blocklist add", allow command "config-key get" with key prefix s3/, allow command "config-key set" with key prefix s3/, allow command "config-key rm" with key prefix s3/"#;

pub(super) type Enrolled = (EntityName, Enrollment);

pub(super) fn host_entity(host: &str) -> EntityName {
    EntityName::new(EntityKind::Client, format!("host.{host}"))
}

/// The inverse of [`host_entity`].
pub(super) fn host_of_key(name: &EntityName) -> Option<&str> {
    name.id.strip_prefix("host.").filter(|_| name.kind == EntityKind::Client)
}

pub(super) fn is_token(name: &EntityName) -> bool {
    name.kind == EntityKind::Client && name.id.starts_with("join-")
}

fn host_capabilities(host: &str) -> String {
    let services = ["mon", "osd", "pg", "mgr", "mds", "fs", "df", "status", "health", "node", "versions"];
    let mut grants = services.map(|service| format!("allow service {service} r")).to_vec();
    grants.push(format!(r#"{READ_HOSTS}, allow command "osd new", allow command "auth enroll" with host={host}"#));
    grants.push(format!(r#"allow command "config-key set" with key=hosts/status/{host}"#));
    let verbs = ["get", "set", "rm", "exists"];
    grants.extend(verbs.map(|verb| format!(r#"allow command "config-key {verb}" with key prefix host/{host}/"#)));
    grants.join(", ")
}

fn capabilities(name: &EntityName, host: &str) -> Result<Capabilities> {
    let mut capabilities = Capabilities::default();
    match name.kind {
        EntityKind::Osd | EntityKind::Mgr | EntityKind::Mds => {}
        EntityKind::Client if *name == host_entity(host) => capabilities.set(Service::Mon, &host_capabilities(host))?,
        EntityKind::Client if name.id.starts_with("s3.") => {
            capabilities.set(Service::Mon, GATEWAY_ON_MONITORS)?;
            capabilities.set(Service::Osd, GATEWAY_ON_OSDS)?;
        }
        EntityKind::Client | EntityKind::Mon => {
            return Err(Error::invalid(format!(
                "cannot enroll `{name}`: expected osd.N, mgr.ID, mds.ID, client.s3.ID or client.host.{host}"
            )));
        }
    }
    Ok(capabilities)
}

pub(super) fn host(arguments: &Arguments) -> Result<&str> {
    let host = arguments.text("host");
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if host.len() > HOST_BYTES_MAX || !host.bytes().all(is_allowed) {
        return Err(Error::invalid(format!("invalid host name `{host}`: expected letters, digits, `-`, `_` and `.`")));
    }
    Ok(host)
}

fn enrollment_of(view: &View<'_>, draft: &Draft, name: &EntityName) -> Result<Option<Enrollment>> {
    draft.key(view.state, &enrollment_state_key(name)).map(|stored| Enrollment::decode(stored)).transpose()
}

/// The entities of all hosts, including those that this entry enrolls.
pub(super) fn all_enrolled(view: &View<'_>, draft: &Draft) -> Result<Vec<Enrolled>> {
    enrolled_where(view, draft, |_| true)
}

/// Like [`all_enrolled`], without the stored enrollments that `is_wanted` rules out.
fn enrolled_where(view: &View<'_>, draft: &Draft, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Vec<Enrolled>> {
    let stored = view::below(view, reserved::ENROLLMENT_PREFIX).filter(|(_, stored)| is_wanted(stored));
    let keys = stored.map(|(key, _)| key).chain(draft.planned_keys().keys());
    let names: BTreeSet<EntityName> =
        keys.filter_map(|key| key.strip_prefix(reserved::ENROLLMENT_PREFIX)?.parse().ok()).collect();
    let mut found = Vec::new();
    for name in names {
        found.extend(enrollment_of(view, draft, &name)?.map(|stored| (name, stored)));
    }
    Ok(found)
}

pub(super) fn enrolled(view: &View<'_>, draft: &Draft, host: &str) -> Result<Vec<Enrolled>> {
    // Each host's first report asks for these, and a large cluster has thousands of others.
    let candidates = enrolled_where(view, draft, Enrollment::may_be_on(host))?;
    Ok(candidates.into_iter().filter(|(_, enrollment)| enrollment.host == host).collect())
}

/// Whether the key of this host would read the disk key of an OSD that exists.
fn has_disk_keys(view: &View<'_>, draft: &Draft, host: &str) -> bool {
    let prefix = records::DISK_KEYS.of(host).join("").to_string();
    let uuids: BTreeSet<&str> = view::below(view, &prefix).map(|(key, _)| &key[prefix.len()..]).collect();
    !uuids.is_empty() && draft.map().osds.values().any(|osd| uuids.contains(osd.uuid.to_string().as_str()))
}

/// The grant that lets a token fetch the key of a host that has lost its copy.
pub(super) fn rejoin_grant(view: &View<'_>, draft: &Draft, host: &str) -> Result<String> {
    if enrolled(view, draft, host)?.is_empty() && !has_disk_keys(view, draft, host) {
        return Err(Error::not_found(format!("host `{host}` has no keys; `ika host ls` lists the hosts")));
    }
    Ok(format!(r#"allow command "{REJOIN}" with host={host}"#))
}

/// Checks a request from a join token or a host's key.
fn check_newcomer(view: &View<'_>, draft: &Draft, name: &EntityName, host: &str, exists: bool) -> Result<()> {
    let is_own = |enrollment: &Enrollment| enrollment.creator == *view.asker || *view.asker == host_entity(host);
    let enrolled = enrolled(view, draft, host)?;
    let takes_host_key = *name == host_entity(host) && name != view.asker;
    if takes_host_key && has_disk_keys(view, draft, host) {
        return Err(Error::denied(format!(
            "{} may not get the key of {name}, because the host {host} is already in use and has encrypted OSDs; use \
             a token from `ika auth join-token --rejoin {host}`, or purge these OSDs if they are lost",
            view.asker
        )));
    }
    let is_allowed = if exists {
        // A token may repeat an interrupted join. Other hosts hold it too, so that ends once the host has used its key.
        let is_used = enrolled.iter().any(|(_, enrollment)| enrollment.creator == *name)
            || draft.key(view.state, &records::HOST_STATUS.of(host)).is_some();
        !(takes_host_key && is_used) && enrolled.iter().any(|(other, enrollment)| other == name && is_own(enrollment))
    } else if draft.key(view.state, &pending_state_key(name)).is_some() {
        false
    } else if let Some(osd) = name.osd_id() {
        let missing = || Error::not_found(format!("{name} does not exist; `osd new` allocates an id"));
        draft.map().osds.get(&osd).ok_or_else(missing)?.up_from == Epoch::ZERO
    } else {
        // A host's key can fetch all keys of that host.
        *name != host_entity(host) || enrolled.iter().all(|(_, enrollment)| is_own(enrollment))
    };
    if is_allowed {
        return Ok(());
    }
    Err(Error::denied(format!(
        "{} may not get the key of {name}, because that name or the host {host} is already in use; if the host was \
         reinstalled, use a token from `ika auth join-token --rejoin {host}`, or revoke its keys with \
         `ika auth rm-host {host}` if its OSDs are lost",
        view.asker
    )))
}

pub(super) fn enroll(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, host) = (arguments.entity("entity"), host(arguments)?);
    daemon_keys::check_gate(draft.map())?;
    let capabilities = capabilities(name, host)?;
    let known = entities::planned(view, draft, name)?;
    let needs = Permissions::READ | Permissions::WRITE | Permissions::EXECUTE;
    let any_key = CommandAccess { service: Service::Mon, family: "auth", prefix: "", argument: &|_| None, needs };
    let is_administrator = view.state.check_access(view.asker, &any_key).is_ok();
    let rejoin =
        CommandAccess { prefix: REJOIN, argument: &|name| arguments.given(name).map(str::to_owned), ..any_key };
    let rejoins =
        !is_administrator && *name == host_entity(host) && view.state.check_access(view.asker, &rejoin).is_ok();
    if !is_administrator && !rejoins {
        host_roles::check_enrollment(view, draft, name, host)?;
        check_newcomer(view, draft, name, host, known.is_some())?;
    }
    let roles = arguments.text_if("roles");
    if *name != host_entity(host) && roles.is_some() {
        return Err(Error::invalid(format!("invalid --roles for {name}: expected it only for client.host.{host}")));
    }
    if *name == host_entity(host) && (roles.is_some() || (!is_administrator && name != view.asker)) {
        host_roles::fix_at_join(view, draft, host, roles)?;
    }
    let entry = known.unwrap_or_else(|| KeyringEntry { key: draft.secrets.source.draw_key(), capabilities });
    entities::put(view, draft, name, &entry)?;
    // A token that rejoins is recorded as the creator, so that `auth rm-host` revokes it.
    if rejoins || enrollment_of(view, draft, name)?.is_none_or(|stored| stored.host != host) {
        let enrollment = Enrollment { host: host.to_owned(), creator: view.asker.clone() };
        let (key, value) = (enrollment_state_key(name), enrollment.encode());
        view::check_room(view, draft, &key, value.len())?;
        draft.set_key(key, Some(value));
    }
    let status = format!("enrolled {name} for host {host}");
    Ok(CommandAnswer { status, ..answer_json(&[entities::describe(name, &entry)]) })
}

pub(super) fn rm_host(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let host = host(arguments)?;
    let mut names = BTreeSet::new();
    for (name, enrollment) in enrolled(view, draft, host)? {
        // The host could enroll again with a token that has not expired yet.
        names.extend(Some(enrollment.creator).filter(is_token));
        names.insert(name);
    }
    names.extend(draft.map().osds.iter().filter(|(_, osd)| osd.host == host).map(|(id, _)| EntityName::osd(*id)));
    names.retain(|name| credentials::remove_entity(view.state, draft, name));
    names.extend(host_roles::revoke_published(view, draft, host, &BTreeSet::new()));
    entities::check_administrator(view, draft)?;
    // The host's daemons know the service keys, also those of OSDs that were purged before.
    daemon_keys::invalidate_tickets(view, draft)?;
    let mut status = format!("revoked {} key(s) of host {host}", names.len());
    if !view.state.requires_daemon_keys() {
        status += "; the host can still use the cluster key until you run `ika auth migrate`";
    }
    let removed: Vec<String> = names.iter().map(ToString::to_string).collect();
    Ok(CommandAnswer { status, ..answer_json(&json!({ "removed": removed })) })
}
