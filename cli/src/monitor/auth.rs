//! Entities with their keys and capabilities: as a list for humans, as a keyring for files.

use std::{
    fs::{self, OpenOptions},
    io::{Error, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
};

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

/// Writes what nobody else may read; a file that is there keeps its place and loses its readers.
pub(super) fn write_private(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let mut file = OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(path)?;
    if !file.metadata()?.is_file() {
        return file.write_all(bytes);
    }
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// `auth rotate ENTITY -o FILE` for the caller's own key, which cannot be fetched again once the old key has ended.
/// Returns false if the monitors' one-step command must be used.
pub(super) async fn rotate_own_key(cluster: &client::Cluster, entity: &str, path: &Path) -> client::Result<bool> {
    match fs::metadata(path) {
        Ok(file) if !file.is_file() => return Ok(false),
        Ok(_) => fs::set_permissions(path, fs::Permissions::from_mode(0o600))
            .map_err(|error| client::Error::invalid(format!("cannot write {}: {error}", path.display())))?,
        Err(_) => {}
    }
    match cluster.rotate_own_key(entity, path).await {
        // A key may be allowed only the one-step command.
        Err(error) if error.kind == client::ErrorKind::Denied => Ok(false),
        outcome => outcome,
    }
}
