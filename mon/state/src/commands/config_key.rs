//! The key/value store of small settings: Ceph's `config-key`.

use auth::{CommandAccess, Permissions, Service};
use bytes::Bytes;
use records::{Access, S3_MASTER_KEY, kind_of};
use serde_json::{Value, json};
use types::{EntityKind, EntityName, Error, ErrorCode, Release, Result, Uuid};

use super::{
    Arguments, CommandAnswer, Draft, View, answer_json, answer_status, enrollment, host_roles,
    table::{CommandSpec, FORCE},
};
use crate::{
    model::{
        gateways,
        state::{KEY_VALUE_BYTES_MAX, State},
    },
    planning::view::check_room,
};

/// The permissions that a command requires with these arguments. Keys that hold secrets also require `x`.
pub(crate) fn required_permissions(
    state: &State,
    sender: &EntityName,
    spec: &CommandSpec,
    arguments: &Arguments,
) -> Result<Permissions> {
    let key = arguments.given("key").filter(|_| spec.permission.service == "config-key");
    key.map_or(Ok(spec.permission.needs), |key| permissions_for(state, sender, key, spec.permission.needs))
}

fn permissions_for(state: &State, sender: &EntityName, key: &str, needs: Permissions) -> Result<Permissions> {
    let is_secret = match kind_of(key).access {
        Access::Open | Access::Instruction | Access::Reserved(_) | Access::Hidden => false,
        Access::Secret | Access::DiskKey | Access::RoleKey(_) => true,
        Access::Guarded => needs.contains(Permissions::WRITE),
        Access::Restore => sender.kind != EntityKind::Mgr || needs.contains(Permissions::WRITE),
        Access::Gateways => !gateways::is_gateway(state, sender)?,
    };
    Ok(if is_secret { needs.with(Permissions::EXECUTE) } else { needs })
}

/// Fails unless the sender may run `config-key get` for the key, or `config-key ls` if there is none.
pub(crate) fn check_readable(state: &State, sender: &EntityName, key: Option<&str>) -> Result<()> {
    let access = CommandAccess {
        service: Service::Mon,
        family: "config-key",
        prefix: if key.is_some() { "config-key get" } else { "config-key ls" },
        argument: &|name| key.filter(|_| name == "key").map(str::to_owned),
        needs: permissions_for(state, sender, key.unwrap_or_default(), Permissions::READ)?,
    };
    state.check_access(sender, &access)?;
    check_host_access(state, &access, sender).and(key.map_or(Ok(()), check_visible))
}

/// Narrows what the capabilities of a host's key allow below `host/HOST/`. Those are stored, and name only that prefix.
pub(crate) fn check_host_access(state: &State, access: &CommandAccess<'_>, sender: &EntityName) -> Result<()> {
    let Some(host) = enrollment::host_of_key(sender).filter(|_| access.family == "config-key") else { return Ok(()) };
    let key = (access.argument)("key").unwrap_or_default();
    let Some(record) = key.strip_prefix(&host_roles::record_key(host, "")) else { return Ok(()) };
    let writes = access.needs.contains(Permissions::WRITE);
    // The host's own name may have a slash.
    let is_allowed = match (kind_of(&host_roles::record_key("", record)).access, record.split_once('/')) {
        (Access::RoleKey(role), None) => !writes && host_roles::allows(state, host, role),
        (Access::Instruction | Access::Guarded, _) => !writes,
        (_, None) => true,
        // A deeper key could pass for the record of another host, whose name has a slash.
        (access, Some((_, uuid))) => !writes || (access == Access::DiskKey && uuid.parse::<Uuid>().is_ok()),
    };
    // An operator may have given the key wider capabilities.
    if is_allowed || state.check_access(sender, &CommandAccess { prefix: "", ..*access }).is_ok() {
        return Ok(());
    }
    Err(Error::denied(format!("{sender} may not {} the key `{key}`", if writes { "change" } else { "read" })))
}

/// Refuses to `verb` an encryption key that data may depend on, unless the command has `--force`.
fn check_unused(draft: &Draft, arguments: &Arguments, verb: &str) -> Result<()> {
    let key = arguments.text("key");
    let user = match key.split('/').collect::<Vec<_>>()[..] {
        _ if arguments.is_confirmed(FORCE.name) => None,
        ["s3", "master-key", _] => Some("the encrypted objects of S3".to_owned()),
        ["host", _, "dm-crypt", uuid] => {
            let mut osds = draft.map().osds.iter();
            osds.find(|(_, osd)| osd.uuid.to_string() == uuid).map(|(id, _)| format!("osd.{id}"))
        }
        _ => None,
    };
    let Some(user) = user else { return Ok(()) };
    Err(Error::coded(
        ErrorCode::Busy,
        format!("{user} cannot be decrypted without key `{key}`; add --force to {verb} it anyway"),
    ))
}

/// Whether this is how a program before release 4 ends a rotation: it removes one of two master keys, without `--force`.
fn is_old_rotation(view: &View<'_>, draft: &Draft, arguments: &Arguments) -> bool {
    let stored = view.state.keys().keys().filter(|key| key.starts_with(S3_MASTER_KEY.prefix()));
    arguments.sender_release < Some(Release::FOURTH)
        && arguments.text("key").starts_with(S3_MASTER_KEY.prefix())
        && stored.filter(|key| draft.key(view.state, key).is_some()).count() > 1
}

pub(super) fn set(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let key = arguments.text("key");
    check_writable(key)?;
    let value = match arguments.text_if("val") {
        Some(text) => Bytes::copy_from_slice(text.as_bytes()),
        None => arguments.input.clone(),
    };
    if value.len() > KEY_VALUE_BYTES_MAX {
        return Err(Error::invalid(format!("the value has {} bytes; the limit is {KEY_VALUE_BYTES_MAX}", value.len())));
    }
    if draft.key(view.state, key).is_some_and(|old| old.trim_ascii() != value.trim_ascii()) {
        check_unused(draft, arguments, "replace")?;
    }
    check_room(view, draft, key, value.len())?;
    draft.set_key(key.to_owned(), Some(value));
    host_roles::fix_at_report(view, draft, key)?;
    Ok(answer_status(format!("set {key}")))
}

pub(super) fn get(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let key = arguments.text("key");
    check_visible(key)?;
    let value = view.state.keys().get(key).ok_or_else(|| Error::not_found(format!("key `{key}` does not exist")))?;
    Ok(CommandAnswer { status: String::new(), output: value.clone() })
}

pub(super) fn exists(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let key = arguments.text("key");
    check_visible(key)?;
    if view.state.keys().contains_key(key) {
        Ok(answer_status(format!("key `{key}` exists")))
    } else {
        Err(Error::not_found(format!("key `{key}` does not exist")))
    }
}

pub(super) fn ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let keys: Vec<Value> =
        view.state.keys().keys().filter(|key| check_visible(key).is_ok()).map(|key| json!(key)).collect();
    Ok(answer_json(&Value::Array(keys)))
}

pub(super) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let key = arguments.text("key");
    check_writable(key)?;
    if draft.key(view.state, key).is_none() {
        return Ok(answer_status(format!("key `{key}` does not exist")));
    }
    if !is_old_rotation(view, draft, arguments) {
        check_unused(draft, arguments, "remove")?;
    }
    draft.set_key(key.to_owned(), None);
    Ok(answer_status(format!("removed {key}")))
}

fn check_visible(key: &str) -> Result<()> {
    if kind_of(key).access == Access::Hidden { check_writable(key) } else { Ok(()) }
}

/// The monitors keep values of their own here, and nobody rewrites history.
pub(crate) fn check_writable(key: &str) -> Result<()> {
    let command = match kind_of(key).access {
        Access::Reserved(command) => command,
        Access::Hidden => "auth ls",
        _ => return Ok(()),
    };
    Err(Error::denied(format!("key `{key}` is reserved for the monitors; use `{command}` instead")))
}
