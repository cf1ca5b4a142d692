//! The `auth` commands that take several steps, and the files that hold keys.

use std::{
    fs::{self, OpenOptions},
    io::{Error, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
};

use crate::call::Call;

pub(crate) async fn migrate(call: &Call<'_>) -> client::Result<()> {
    let [] = call.arguments()?;
    call.cluster().await?.migrate_to_daemon_keys(|line| call.console.remark(line)).await
}

pub(crate) async fn rotate_cluster_key(call: &Call<'_>) -> client::Result<()> {
    let [] = call.arguments()?;
    call.cluster()
        .await?
        .rotate_cluster_key()
        .await
        .map(|()| call.console.remark("the monitors have a new cluster key"))
}

pub(crate) async fn rotate(call: &Call<'_>) -> client::Result<()> {
    let file = call.options.output.as_deref().filter(|path| *path != Path::new("-"));
    if let (Ok([entity]), Some(path), false) = (call.arguments(), file, call.console.format.is_json())
        && rotate_own_key(call.cluster().await?, entity, path).await?
    {
        call.console.remark(&format!("{entity} has a new key"));
        return Ok(());
    }
    let reply = super::send(call).await?;
    let printed = super::print(call, &reply).await;
    if printed.is_err() && file.is_some() {
        call.console.remark("the old key is no longer valid; store this one:");
        super::show(&call.words, &reply, call.console)?;
    }
    printed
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
async fn rotate_own_key(cluster: &client::Cluster, entity: &str, path: &Path) -> client::Result<bool> {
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
