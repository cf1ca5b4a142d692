//! Entities with their keys and capabilities, as a list or as a keyring.

use replies::auth::{Entities, Entity};

/// `auth ls`
pub(super) fn list(entities: &Entities) -> String {
    let entity = |Entity { entity, key, caps }: &Entity| {
        let caps: String = caps.iter().map(|(service, text)| format!("\tcaps: [{service}] {text}\n")).collect();
        format!("{entity}\n\tkey: {key}\n{caps}")
    };
    entities.auth_dump.iter().map(entity).collect()
}

/// `auth get` and `auth export`: a keyring with capabilities.
pub(super) fn keyring(entities: &[Entity]) -> String {
    let line = |(service, text): (&String, &String)| format!("\tcaps {service} = \"{}\"\n", text.replace('"', "\\\""));
    entities.iter().map(|entity| section(entity) + &entity.caps.iter().map(line).collect::<String>()).collect()
}

/// `auth get-or-create` and `auth rotate`: what the entity itself needs.
pub(super) fn key_only(entities: &[Entity]) -> String {
    entities.iter().map(section).collect()
}

fn section(Entity { entity, key, .. }: &Entity) -> String {
    format!("[{entity}]\n\tkey = {key}\n")
}
