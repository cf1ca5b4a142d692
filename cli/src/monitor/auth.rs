//! Writes the files that hold keys.

use std::{
    fs::{self, OpenOptions},
    io::{Error, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
};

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
