//! Commands that give daemons their own keys and rotate keys online (decision 0121).
//!
//! Invariant: a rotation retires a key only after its holders have stored the successor.

use std::collections::BTreeSet;

use auth::{EntityKey, KeyringEntry, Service, ServiceKeys};
use map::ClusterMap;
use replies::auth::{Key, KeyStatus, PendingKey};
use types::{EntityKind, EntityName, Error, Release, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status, auth as entities};
use crate::{
    model::{
        credentials::{self, RotatingKeys},
        daemon_keys::{decode_keys, encode_keys, pending_state_key},
        entry::encode_versioned,
        state::reserved,
    },
    planning::view,
};

/// Names that a refusal lists.
const LISTED_MAX: usize = 10;

pub(super) fn check_gate(map: &ClusterMap) -> Result<()> {
    if map.daemons_support(Release::THIRD) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "daemon keys and pending keys need release 3 on all daemons, but require_osd_release is {}; upgrade them and run \
         `ika osd require-osd-release 3`",
        map.require_osd_release
    )))
}

fn change_service_keys(view: &View<'_>, draft: &mut Draft, change: fn(&mut RotatingKeys, &mut Draft)) -> Result<()> {
    let missing = || Error::retry("the rotating service keys have not been generated yet; try again in a moment");
    let before = RotatingKeys::decode(draft.key(view.state, reserved::SERVICE_KEYS_KEY).ok_or_else(missing)?)?;
    let mut keys = before.clone();
    change(&mut keys, draft);
    if keys != before {
        let (key, value) = keys.encode();
        draft.set_key(key, value);
    }
    Ok(())
}

pub(super) fn invalidate_tickets(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    change_service_keys(view, draft, |keys, draft| {
        keys.changed_ms = draft.time.latest_ms();
        keys.services.values_mut().for_each(|keys| keys.replace(&mut draft.secrets.source));
    })
}

/// Gives managers and metadata servers their own service keys, so that no role can seal tickets for another.
fn separate_service_keys(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    change_service_keys(view, draft, |keys, draft| {
        keys.services.entry(Service::Mgr).or_insert_with(|| ServiceKeys::first(&mut draft.secrets.source));
        // Tickets for metadata servers stay valid; the two sets diverge as they rotate.
        if let Some(shared) = keys.services.get(&Service::Osd).cloned() {
            keys.services.entry(Service::Mds).or_insert(shared);
        }
    })
}

/// Checks that this daemon can have a key, and creates what its tickets need.
pub(super) fn prepare(view: &View<'_>, draft: &mut Draft, name: &EntityName) -> Result<()> {
    if name.kind == EntityKind::Mon {
        return Err(Error::invalid(format!("{name} uses the cluster key; `ika auth rotate-cluster-key` replaces it")));
    }
    if let Some(usual) = name.osd_id().map(EntityName::osd).filter(|usual| usual != name) {
        return Err(Error::invalid(format!("invalid entity `{name}`: expected {usual}")));
    }
    check_gate(draft.map())?;
    separate_service_keys(view, draft)
}

fn planned_pending(view: &View<'_>, draft: &Draft, name: &EntityName) -> Result<Option<EntityKey>> {
    Ok(decode_keys(draft.key(view.state, &pending_state_key(name)))?.pop())
}

/// Ceph: `auth get-or-create-pending`. Unlike Ceph, a daemon without a key gets its first key this way, too.
pub(super) fn create_pending(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.entity("entity");
    check_gate(draft.map())?;
    let known = entities::planned(view, draft, name)?;
    match name.kind {
        EntityKind::Client if known.is_none() => return Err(entities::unknown(name)),
        EntityKind::Client => {}
        _ => prepare(view, draft, name)?,
    }
    let key = planned_pending(view, draft, name)?.unwrap_or_else(|| draft.secrets.source.draw_key());
    let (state_key, value) = (pending_state_key(name), encode_keys(std::slice::from_ref(&key)));
    view::check_room(view, draft, &state_key, value.len())?;
    draft.set_key(state_key, Some(value));
    let entry = KeyringEntry { key, capabilities: known.map(|known| known.capabilities).unwrap_or_default() };
    let status = format!("{name} has a pending key");
    Ok(CommandAnswer { status, ..answer_json(&[entities::describe(name, &entry)]) })
}

pub(super) fn own_pending(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let key = view.state.pending_key(view.asker)?;
    let mut reply = PendingKey::new(key.map(|key| key.to_base64().to_string()));
    // The migration to daemon keys waits only half a minute for each OSD.
    let may_wait = view.asker.kind == EntityKind::Osd && view.state.requires_daemon_keys();
    reply.poll_seconds = Some(view.map.idle_interval().as_secs()).filter(|seconds| may_wait && *seconds > 0);
    Ok(answer_json(&reply))
}

pub(super) fn commit_pending(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.entity("entity");
    if !matches!(view.asker.kind, EntityKind::Client | EntityKind::Mon) && view.asker != name {
        return Err(Error::denied(format!("{} may not commit the key of {name}", view.asker)));
    }
    let key =
        planned_pending(view, draft, name)?.ok_or_else(|| Error::not_found(format!("{name} has no pending key")))?;
    if arguments.text_if("fingerprint").is_some_and(|given| given != key.fingerprint()) {
        return Err(Error::exists(format!("{name} has another pending key")));
    }
    let capabilities = entities::planned(view, draft, name)?.map(|known| known.capabilities).unwrap_or_default();
    entities::put(view, draft, name, &KeyringEntry { key, capabilities })?;
    draft.set_key(pending_state_key(name), None);
    Ok(answer_status(format!("{name} has a new key")))
}

pub(super) fn clear_pending(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.entity("entity");
    credentials::remove_value(view.state, draft, pending_state_key(name));
    Ok(answer_status(format!("{name} has no pending key")))
}

/// The known daemons that still depend on the cluster key.
fn without_key(view: &View<'_>) -> Result<Vec<String>> {
    let map = view.map.map();
    let managers = map.managers.active.iter().chain(map.managers.standbys.values());
    let mut daemons: BTreeSet<EntityName> = map.osds.keys().copied().map(EntityName::osd).collect();
    daemons.extend(managers.map(|manager| EntityName::new(EntityKind::Mgr, manager.name.clone())));
    daemons.extend(view.memory.mds.names().map(|name| EntityName::new(EntityKind::Mds, name.clone())));
    let mut names = Vec::new();
    for daemon in daemons {
        if view.state.entity(&daemon)?.is_none() {
            names.push(daemon.to_string());
        }
    }
    Ok(names)
}

pub(super) fn status(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let pending = view.state.by_entity(reserved::PENDING_KEY_PREFIX).map(|(name, _)| name.to_string());
    Ok(answer_json(&KeyStatus {
        daemon_keys_required: view.state.requires_daemon_keys(),
        without_key: without_key(view)?,
        pending: pending.collect(),
        cluster_key_staged: view.state.cluster_keys()?.len() > 1,
    }))
}

pub(super) fn require(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    check_gate(draft.map())?;
    if draft.key(view.state, reserved::DAEMON_KEYS_REQUIRED_KEY).is_some() {
        return Ok(answer_status("daemon keys are already required"));
    }
    let without = without_key(view)?;
    if !without.is_empty() && !arguments.is_confirmed("force") {
        return Err(Error::exists(format!(
            "{} daemon(s) have no key and would be locked out, including {}; run `ika auth migrate`, or add --force",
            without.len(),
            without[..without.len().min(LISTED_MAX)].join(", ")
        )));
    }
    separate_service_keys(view, draft)?;
    // Every holder of the cluster key could fetch the service keys.
    invalidate_tickets(view, draft)?;
    draft.set_key(reserved::DAEMON_KEYS_REQUIRED_KEY.to_owned(), Some(encode_versioned(&true).into()));
    Ok(answer_status("daemon keys are required; only monitors may use the cluster key"))
}

pub(super) fn stage_cluster_key(view: &View<'_>, draft: &mut Draft, _: &Arguments) -> Result<CommandAnswer> {
    if !view.state.requires_daemon_keys() {
        return Err(Error::invalid("daemons may still use the cluster key; run `ika auth migrate` first"));
    }
    let mut keys = decode_keys(draft.key(view.state, reserved::CLUSTER_KEYS_KEY))?;
    if keys.is_empty() {
        keys.push(draft.secrets.cluster.clone());
    }
    // The client ids that were issued so far must stay valid.
    if draft.key(view.state, reserved::BINDING_KEY).is_none() {
        draft.set_key(reserved::BINDING_KEY.to_owned(), Some(encode_keys(&keys[..1])));
    }
    if keys.len() == 1 {
        keys.push(draft.secrets.source.draw_key());
        draft.set_key(reserved::CLUSTER_KEYS_KEY.to_owned(), Some(encode_keys(&keys)));
    }
    Ok(answer_status("a new cluster key is staged; the monitors accept both keys"))
}

pub(super) fn commit_cluster_key(view: &View<'_>, draft: &mut Draft, _: &Arguments) -> Result<CommandAnswer> {
    let keys = decode_keys(draft.key(view.state, reserved::CLUSTER_KEYS_KEY))?;
    let [_, next] = &keys[..] else { return Err(Error::not_found("no cluster key is staged")) };
    let fingerprint = Some(next.fingerprint());
    let has_key = |id| view.memory.releases.census.get(id).is_some_and(|report| report.cluster_key == fingerprint);
    let lacking = draft.map().monitors.iter().filter(|(id, _)| !has_key(*id));
    let lacking: Vec<String> = lacking.map(|(_, monitor)| format!("mon.{}", monitor.name)).collect();
    if !lacking.is_empty() {
        return Err(Error::exists(format!("the new cluster key has not been stored by {}", lacking.join(", "))));
    }
    draft.set_key(reserved::CLUSTER_KEYS_KEY.to_owned(), Some(encode_keys(std::slice::from_ref(next))));
    Ok(answer_status("the monitors have a new cluster key"))
}

/// The secret from which all managers derive the signatures of dashboard sessions.
pub(super) fn dashboard_key(view: &View<'_>, draft: &mut Draft, _: &Arguments) -> Result<CommandAnswer> {
    let cluster = view.state.cluster_keys()?.into_iter().next().unwrap_or_else(|| draft.secrets.cluster.clone());
    let key = EntityKey::derived(cluster.expose(), "dashboard sessions");
    Ok(CommandAnswer {
        status: "issued the key for dashboard sessions".to_owned(),
        ..answer_json(&Key { key: key.to_base64().to_string() })
    })
}
