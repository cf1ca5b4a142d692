//! Entities with keys of their own: Ceph's `auth`.
//!
//! Keys are in outputs alone, never in an answer's sentence: that one goes into the cluster log.
//!
//! `auth import` keeps the capabilities of an entity that has no `caps` line, and accepts keys in Ceph's format.

use auth::{Capabilities, CommandAccess, CommandCapabilities, Keyring, KeyringEntry, Permissions, Service};
use replies::auth::{Entities, Entity, Key};
use types::{EntityKind, EntityName, Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status, daemon_keys};
use crate::{
    model::{
        credentials::{decode_entity, encode_entity, entity_state_key, remove_entity, remove_value},
        daemon_keys::pending_state_key,
        state::reserved,
    },
    planning::view,
};

/// Bytes of a keyring that is taken in.
const KEYRING_BYTES_MAX: usize = 1 << 20;

pub(super) fn describe(name: &EntityName, entry: &KeyringEntry) -> Entity {
    let caps = entry.capabilities.iter().map(|(service, text)| (service.to_string(), text.to_owned()));
    Entity { entity: name.to_string(), key: entry.key.to_base64().to_string(), caps: caps.collect() }
}

/// The entity as it would be with what this entry has planned already.
pub(super) fn planned(view: &View<'_>, draft: &Draft, name: &EntityName) -> Result<Option<KeyringEntry>> {
    draft.key(view.state, &entity_state_key(name)).map(|stored| decode_entity(stored)).transpose()
}

pub(super) fn unknown(name: &EntityName) -> Error {
    Error::not_found(format!("entity {name} does not exist; `auth ls` lists the entities"))
}

fn existing(view: &View<'_>, name: &EntityName) -> Result<KeyringEntry> {
    view.state.entity(name)?.ok_or_else(|| unknown(name))
}

/// Only clients have capabilities.
pub(super) fn check_is_client(name: &EntityName) -> Result<()> {
    if name.kind == EntityKind::Client {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "{name} is a daemon and has the fixed rights of its role; only clients such as client.{} have capabilities",
        name.id
    )))
}

/// `mon 'allow r' osd 'allow rw pool=data'`
fn capabilities(arguments: &Arguments) -> Result<Option<Capabilities>> {
    let words = arguments.words("caps");
    let mut capabilities = Capabilities::default();
    for pair in words.chunks(2) {
        let [service, text] = pair else {
            return Err(Error::invalid(format!(
                "missing capabilities after `{}`: expected pairs such as osd 'allow r'",
                pair[0]
            )));
        };
        capabilities.set(service.parse::<Service>()?, text)?;
    }
    Ok((!words.is_empty()).then_some(capabilities))
}

/// The keyring that came as input, if any did.
fn input(arguments: &Arguments) -> Result<Option<Keyring>> {
    if arguments.input.is_empty() {
        return Ok(None);
    }
    if arguments.input.len() > KEYRING_BYTES_MAX {
        return Err(Error::invalid(format!("the keyring exceeds the limit of {KEYRING_BYTES_MAX} bytes")));
    }
    let text = types::decode_text(&arguments.input).map_err(|error| error.context("invalid keyring"))?;
    Keyring::parse(&text).map(Some)
}

pub(super) fn put(view: &View<'_>, draft: &mut Draft, name: &EntityName, entry: &KeyringEntry) -> Result<()> {
    if name.kind != EntityKind::Client {
        if entry.capabilities != Capabilities::default() {
            check_is_client(name)?;
        }
        daemon_keys::prepare(view, draft, name)?;
    }
    if !entry.capabilities.text(Service::Mds).is_empty() {
        super::fs::check_gate(draft.map())?;
    }
    let (key, value) = (entity_state_key(name), encode_entity(entry));
    view::check_room(view, draft, &key, value.len())?;
    draft.set_key(key, Some(value));
    check_administrator(view, draft)
}

/// Somebody must be able to give rights back.
pub(super) fn check_administrator(view: &View<'_>, draft: &Draft) -> Result<()> {
    let access = CommandAccess {
        service: Service::Mon,
        family: "auth",
        prefix: "auth caps",
        argument: &|_| None,
        needs: Permissions::ALL,
    };
    let is_administrator = |entry: &KeyringEntry| {
        let capabilities = entry.capabilities.text(Service::Mon).parse::<CommandCapabilities>();
        capabilities.is_ok_and(|capabilities| capabilities.may(&access).is_ok())
    };
    let kept = view.state.entities().any(|(name, _)| {
        let entry = planned(view, draft, &name);
        matches!(entry, Ok(Some(entry)) if is_administrator(&entry))
    });
    let made = draft.planned_keys().iter().any(|(key, value)| {
        let value = value.as_ref().filter(|_| key.starts_with(reserved::ENTITY_PREFIX));
        value.is_some_and(|value| decode_entity(value).is_ok_and(|entry| is_administrator(&entry)))
    });
    if kept || made {
        return Ok(());
    }
    Err(Error::invalid("this would leave no entity with mon 'allow *', so the capability could never be restored"))
}

pub(super) fn ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let entities = view.state.entities().map(|(name, entry)| Ok(describe(&name, &entry?)));
    Ok(answer_json(&Entities { auth_dump: entities.collect::<Result<_>>()? }))
}

pub(super) fn get(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.entity("entity");
    let described = describe(name, &existing(view, name)?);
    Ok(CommandAnswer { status: format!("exported keyring for {name}"), ..answer_json(&[described]) })
}

pub(super) fn get_key(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let entry = existing(view, arguments.entity("entity"))?;
    Ok(answer_json(&Key { key: entry.key.to_base64().to_string() }))
}

pub(super) fn export(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    if let Some(name) = arguments.entity_if("entity") {
        return Ok(answer_json(&[describe(name, &existing(view, name)?)]));
    }
    let entities = view.state.entities().map(|(name, entry)| Ok(describe(&name, &entry?)));
    Ok(answer_json(&entities.collect::<Result<Vec<_>>>()?))
}

pub(super) fn add(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.entity("entity");
    let given = input(arguments)?.map(|mut keyring| {
        let entry = keyring.entities.remove(name);
        entry.ok_or_else(|| Error::invalid(format!("the given keyring has no key for {name}")))
    });
    let given = given.transpose()?;
    let capabilities = capabilities(arguments)?;
    if let (Some(_), Some(given)) = (&capabilities, &given)
        && given.capabilities != Capabilities::default()
    {
        return Err(Error::invalid("capabilities are given twice: by the keyring and by the command"));
    }
    let wanted = capabilities.or(given.as_ref().map(|given| given.capabilities.clone())).unwrap_or_default();
    if let Some(known) = planned(view, draft, name)? {
        let is_same = known.capabilities == wanted && given.is_none_or(|given| given.key == known.key);
        if is_same {
            return Ok(answer_status(format!("{name} already exists with the same key and capabilities")));
        }
        return Err(Error::exists(format!("{name} exists with another key or other capabilities; see `auth caps`")));
    }
    let key = given.map_or_else(|| draft.secrets.source.draw_key(), |given| given.key);
    put(view, draft, name, &KeyringEntry { key, capabilities: wanted })?;
    Ok(answer_status(format!("added key for {name}")))
}

fn found_or_made(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<(EntityName, KeyringEntry)> {
    let name = arguments.entity("entity").clone();
    let wanted = capabilities(arguments)?;
    if let Some(known) = planned(view, draft, &name)? {
        if wanted.is_some_and(|wanted| wanted != known.capabilities) {
            return Err(Error::exists(format!("{name} exists with other capabilities; `auth caps` changes them")));
        }
        return Ok((name, known));
    }
    let entry = KeyringEntry { key: draft.secrets.source.draw_key(), capabilities: wanted.unwrap_or_default() };
    put(view, draft, &name, &entry)?;
    Ok((name, entry))
}

pub(super) fn get_or_create(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, entry) = found_or_made(view, draft, arguments)?;
    Ok(answer_json(&[describe(&name, &entry)]))
}

pub(super) fn get_or_create_key(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (_, entry) = found_or_made(view, draft, arguments)?;
    Ok(answer_json(&Key { key: entry.key.to_base64().to_string() }))
}

pub(super) fn caps(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.entity("entity");
    let known = planned(view, draft, name)?.ok_or_else(|| unknown(name))?;
    let capabilities = capabilities(arguments)?.unwrap_or_default();
    put(view, draft, name, &KeyringEntry { key: known.key, capabilities })?;
    Ok(answer_status(format!("updated caps for {name}")))
}

pub(super) fn rotate(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.entity("entity");
    let known = planned(view, draft, name)?.ok_or_else(|| unknown(name))?;
    let entry = KeyringEntry { key: draft.secrets.source.draw_key(), ..known };
    put(view, draft, name, &entry)?;
    remove_value(view.state, draft, pending_state_key(name));
    Ok(CommandAnswer { status: format!("{name} has a new key"), ..answer_json(&[describe(name, &entry)]) })
}

pub(super) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.entity("entity");
    if !remove_entity(view.state, draft, name) {
        return Ok(answer_status(format!("entity {name} does not exist")));
    }
    check_administrator(view, draft)?;
    Ok(answer_status(format!("removed {name}")))
}

pub(super) fn import(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let keyring = input(arguments)?.ok_or_else(|| Error::invalid("missing input: give a keyring with -i FILE"))?;
    for (name, entry) in &keyring.entities {
        // Unlike Ceph, which refuses it: a keyring without capabilities, as `get-or-create` prints it, sets only the key.
        let known = if entry.capabilities == Capabilities::default() { planned(view, draft, name)? } else { None };
        let capabilities = known.map_or_else(|| entry.capabilities.clone(), |known| known.capabilities);
        put(view, draft, name, &KeyringEntry { key: entry.key.clone(), capabilities })?;
    }
    Ok(answer_status(format!("imported keyring with {} entities", keyring.entities.len())))
}

pub(super) fn wipe(view: &View<'_>, draft: &mut Draft, _: &Arguments) -> Result<CommandAnswer> {
    daemon_keys::invalidate_tickets(view, draft)?;
    Ok(answer_status("all tickets are invalidated; clients request new ones automatically"))
}
