//! Gives each daemon its own configuration, key and files.
//!
//! Under systemd, root prepares files that the user `ika` may change afterwards. Root therefore follows no link below a
//! directory that it has handed over.

use std::{
    ffi::OsString,
    fs,
    os::unix::{
        fs::{DirBuilderExt, MetadataExt, chown, lchown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use client::Config;
use nix::unistd::User;
use platform::durable::Replacement;
use types::EntityName;

use super::systemd::{SYSTEM_DIRECTORY, service_user};
use crate::{
    directory::{
        folder::Folder,
        mode::Keys,
        plan::{Daemon, Role, daemon_directory, run_arguments, uses_systemd},
    },
    system::memory::OSD_COUNT_FILE,
};

const ARGUMENTS_FILE: &str = "arguments.json";

pub(super) fn entity(daemon: &Daemon) -> Result<EntityName> {
    Ok(if daemon.role.is_client() { format!("client.{}", daemon.name) } else { daemon.name.clone() }.parse()?)
}

/// The user that runs the daemons, unless that is the agent's user.
pub(crate) fn daemon_user(folder: &Folder) -> Result<Option<User>> {
    uses_systemd(folder).then(service_user).transpose()
}

pub(crate) fn keyring_path(folder: &Folder, daemon: &Daemon) -> Result<PathBuf> {
    Ok(daemon_directory(folder, daemon).join(format!("{}.keyring", entity(daemon)?)))
}

/// Stores a daemon's key next to the configuration file that the daemon uses.
pub(crate) fn store_key(folder: &Folder, daemon: &Daemon, key: &str) -> Result<()> {
    store_keyring(folder, daemon, format!("[{}]\n\tkey = {key}\n", entity(daemon)?).as_bytes())
}

pub(crate) fn store_keyring(folder: &Folder, daemon: &Daemon, keyring: &[u8]) -> Result<()> {
    let (entity, directory, owner) = (entity(daemon)?, daemon_directory(folder, daemon), daemon_user(folder)?);
    provide_directory(&directory, owner.as_ref())?;
    write_owned(&directory, &format!("{entity}.keyring"), keyring, owner.as_ref())
}

/// Writes a daemon's own configuration, and gives the daemon access to its files and device.
pub(crate) fn prepare_daemon(folder: &Folder, daemon: &Daemon) -> Result<()> {
    if folder.keys() == Keys::Shared || daemon.role == Role::Agent {
        return Ok(());
    }
    let (directory, owner, host) = (daemon_directory(folder, daemon), daemon_user(folder)?, folder.config());
    provide_directory(&directory, owner.as_ref())?;
    provide_directory(&host.sockets_directory(), owner.as_ref())?;
    let config = Config {
        key: host.key.filter(|_| daemon.role == Role::Mon),
        name: if daemon.role.is_client() { entity(daemon)? } else { host.name.clone() },
        keyring: None,
        sockets: Some(host.sockets_directory()),
        ..host
    };
    write_owned(&directory, "ika.toml", config.to_toml().as_bytes(), owner.as_ref())?;
    let Some(owner) = owner else { return Ok(()) };
    let arguments = run_arguments(folder, daemon);
    let arguments: Vec<_> = arguments.iter().map(|argument| argument.to_string_lossy()).collect();
    write_owned(&directory, ARGUMENTS_FILE, &serde_json::to_vec(&arguments)?, Some(&owner))?;
    if daemon.role == Role::Osd {
        let count = format!("{}\n", folder.osd_count());
        // A full disk must not prevent the start.
        if let Err(error) = write_owned(&directory, OSD_COUNT_FILE, count.as_bytes(), Some(&owner)) {
            tracing::warn!("{} may exceed its share of the memory: {error:#}", daemon.name);
        }
    }
    let data = folder.data_path(&daemon.name);
    if matches!(daemon.role, Role::Mgr | Role::Nfs) {
        provide_directory(&data, Some(&owner))?;
    }
    if data.exists() {
        hand_over(&data, &owner).with_context(|| format!("change the owner of {}", data.display()))?;
    }
    // udev resets the owner at boot. The path comes from `ika.toml`, which only root can write.
    // A partitioned OSD gets only its data volume, when it is activated.
    let medium = daemon.osd_id().filter(|osd| folder.volumes(*osd).is_none()).map(|osd| folder.medium(osd));
    if let Some(device) = medium.as_ref().and_then(|medium| medium.device()).filter(|device| device.exists()) {
        chown(device, Some(owner.uid.as_raw()), None)
            .with_context(|| format!("change the owner of {}", device.display()))?;
    }
    Ok(())
}

fn provide_directory(path: &Path, owner: Option<&User>) -> Result<()> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    let owned = created.and_then(|()| owner.map_or(Ok(()), |owner| hand_over(path, owner)));
    owned.with_context(|| format!("create directory {}", path.display()))
}

/// Changes the owner of a tree, children first, so that an interrupted change is completed by the next.
fn hand_over(path: &Path, owner: &User) -> std::io::Result<()> {
    let file = fs::symlink_metadata(path)?;
    if file.uid() == owner.uid.as_raw() {
        return Ok(());
    }
    if file.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| hand_over(&entry?.path(), owner))?;
    }
    lchown(path, Some(owner.uid.as_raw()), Some(owner.gid.as_raw()))
}

/// Replaces a private file atomically. An unchanged file is left alone, so that daemons also start on a full disk.
fn write_owned(directory: &Path, name: &str, content: &[u8], owner: Option<&User>) -> Result<()> {
    let (path, new) = (directory.join(name), directory.join(format!("{name}.{}", std::process::id())));
    let is_same_kind = |file: fs::Metadata| {
        file.is_file()
            && file.len() == content.len() as u64
            && owner.is_none_or(|owner| owner.uid.as_raw() == file.uid())
    };
    if fs::symlink_metadata(&path).is_ok_and(is_same_kind) && fs::read(&path).is_ok_and(|stored| stored == content) {
        return Ok(());
    }
    let owner = owner.map(|user| (user.uid.as_raw(), user.gid.as_raw()));
    let replacement = Replacement::of(&path).through(new).private().owner(owner);
    replacement.write(content).with_context(|| format!("write {}", path.display()))
}

/// Replaces this process with the named daemon, for the unit `ika@NAME.service`. Returns only on failure.
pub fn exec_daemon(program: &Path, name: &str) -> Result<()> {
    ensure!(!name.contains('/'), "invalid daemon `{name}`: expected a name such as osd.3");
    let path = Path::new(SYSTEM_DIRECTORY).join("etc").join(name).join(ARGUMENTS_FILE);
    let arguments: Vec<String> = serde_json::from_str(&client::read_text_file(&path)?)?;
    let error = std::process::Command::new(program).args(arguments.into_iter().map(OsString::from)).exec();
    Err(error).with_context(|| format!("run {}", program.display()))
}
