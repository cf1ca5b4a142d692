//! Tokens by which new hosts join (decision 0126).
//!
//! A token is an entity like others, with its key: `auth ls` shows it and `auth rm` takes it back. It may do what a host does
//! that joins, and ends by itself.

use auth::{Capabilities, JoinToken, KeyringEntry, Service};
use types::Result;

use super::{Arguments, CommandAnswer, Draft, View, answer_json, auth as entities, health_mute};
use crate::model::credentials::{encode_end, entity_end_key};

/// Long enough to walk to a rack, short enough to be forgotten.
const TTL_DEFAULT: &str = "1h";

pub(super) fn make(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let ttl = arguments.text_if("ttl").unwrap_or(TTL_DEFAULT);
    let end_ms = health_mute::end(draft.time.latest_ms(), ttl)?;
    let number = draft.secrets.source.draw();
    let number = u64::from_le_bytes(*number.first_chunk().expect("a secret has 32 bytes"));
    let token = JoinToken { cluster: view.map.map().cluster, number, key: draft.secrets.source.draw_key() };
    let name = token.entity();
    let mut capabilities = Capabilities::default();
    let mut grants = "profile join".to_owned();
    if view.state.requires_daemon_keys() {
        grants = format!("{grants}, {}", super::enrollment::READ_HOSTS);
    }
    if arguments.is_confirmed("monitor") {
        grants += r#", allow command "auth monitor-key", allow command "mon add""#;
    }
    if let Some(roles) = arguments.text_if("role") {
        let narrowing = super::host_roles::token_grants(view, draft, roles, arguments.is_confirmed("monitor"))?;
        grants = format!("{grants}, {narrowing}");
    }
    if let Some(host) = arguments.text_if("rejoin") {
        grants = format!("{grants}, {}", super::enrollment::rejoin_grant(view, draft, host)?);
    }
    if let Some(location) = super::location::token_grants(draft, arguments)? {
        grants = format!("{grants}, {location}");
    }
    capabilities.set(Service::Mon, &grants)?;
    entities::put(view, draft, &name, &KeyringEntry { key: token.key.clone(), capabilities })?;
    draft.set_key(entity_end_key(&name), Some(encode_end(end_ms)));
    let answer =
        answer_json(&replies::auth::JoinToken { token: token.to_text().to_string(), entity: name.to_string(), end_ms });
    let status = format!("join token {name} is valid for {ttl}; `ika auth rm {name}` revokes it");
    Ok(CommandAnswer { status, ..answer })
}
