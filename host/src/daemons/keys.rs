//! The keys of a host and of its daemons, and the connections that use them.
//!
//! Invariant: the monitors have a key before the host stores it, so an interrupted enrollment can be repeated.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use client::{Cluster, Config, ErrorKind};
use replies::auth::{Entity, KeyStatus};
use types::{EntityKind, EntityName, OsdId, Release};

use super::{
    confinement::{entity, keyring_path, store_key},
    launch::READY_TIMEOUT,
};
use crate::{
    directory::{
        folder::Folder,
        mode::{HostRole, Keys, Mode},
        ownership::check_owner,
        plan::{Daemon, Role},
    },
    system::{
        files::write_private,
        monitor_commands::{connect, query},
    },
};

/// Whether the monitors refuse the cluster key from an OSD. Earlier releases lack `auth status` and accept the key.
pub(crate) async fn requires_daemon_keys(cluster: &Cluster) -> Result<bool> {
    let is_refusal = |error: &client::Error| matches!(error.kind, ErrorKind::Invalid | ErrorKind::Denied);
    match query::<KeyStatus>(cluster, "auth status", &[]).await {
        Err(error) if error.downcast_ref().is_some_and(is_refusal) => Ok(false),
        status => Ok(status?.daemon_keys_required),
    }
}

/// The entity with which a host creates OSDs and enrolls its daemons.
pub(crate) fn host_entity(folder: &Folder) -> EntityName {
    EntityName::new(EntityKind::Client, format!("host.{}", folder.host_name()))
}

pub(crate) fn has_host_key(folder: &Folder) -> bool {
    folder.path().join(format!("{}.keyring", host_entity(folder))).exists()
}

/// Connects with a key that the host has stored, because its token may have expired.
pub(crate) async fn connect_as_host(folder: &Folder, timeout: Duration) -> client::Result<Cluster> {
    let name = match folder.mode() {
        Mode::Simulated(_) => folder.config().name,
        Mode::Joined { keys: Keys::Shared, .. } => EntityName::osd(folder.osds().first().copied().unwrap_or(OsdId(0))),
        Mode::Joined { keys: Keys::PerDaemon, .. } | Mode::Managed { .. } => host_entity(folder),
    };
    connect(&Config { name, ..folder.config() }, timeout).await
}

/// Whether a daemon has a keyring next to its own configuration file.
pub(crate) fn has_key(folder: &Folder, daemon: &Daemon) -> Result<bool> {
    Ok(keyring_path(folder, daemon)?.exists())
}

/// Fetches the key of an OSD, a manager, a metadata server or a gateway, and stores it next to the configuration file
/// that the daemon uses.
pub(crate) async fn enroll(folder: &Folder, cluster: &Cluster, daemon: &Daemon) -> Result<()> {
    let entity = entity(daemon)?;
    let failed = || format!("get a key for {entity}");
    if folder.keys() == Keys::Shared {
        return cluster.enroll(&entity, folder.host_name(), folder.path()).await.with_context(failed);
    }
    let name = entity.to_string();
    let arguments = [("entity", name.as_str()), ("host", folder.host_name())];
    let [enrolled]: [Entity; 1] = query(cluster, "auth enroll", &arguments).await.with_context(failed)?;
    store_key(folder, daemon, &enrolled.key)?;
    // A converted directory may have the keyring from `ika auth migrate`, which no rotation would update.
    remove_if_exists(&folder.path().join(format!("{entity}.keyring")))
}

/// Gives a daemon its key, which is created if the monitors have none. A monitor needs none, and the agent provides its
/// own and the job worker's.
pub(crate) async fn issue_key(folder: &Folder, admin: &Cluster, daemon: &Daemon) -> Result<()> {
    match daemon.role {
        Role::Mon | Role::Job | Role::Agent => Ok(()),
        Role::Nbd | Role::Nfs => store_key(folder, daemon, &provide_server_key(admin, daemon).await?),
        Role::Osd | Role::Mgr | Role::S3 | Role::Mds => enroll(folder, admin, daemon).await,
    }
}

/// Removes the key of a stopped daemon. The keyring goes first, so that a start after a crash fetches the key again.
pub(crate) async fn revoke_key(folder: &Folder, admin: &Cluster, daemon: &Daemon) -> Result<()> {
    remove_if_exists(&keyring_path(folder, daemon)?)?;
    let entity = entity(daemon)?.to_string();
    match admin.command_line(&["auth", "rm", &entity], Vec::new()).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
        reply => reply.map(drop).with_context(|| format!("revoke the key of {entity}")),
    }
}

/// Returns the key of an NBD or NFS server, which is created if it does not exist.
pub(crate) async fn provide_server_key(admin: &Cluster, server: &Daemon) -> Result<String> {
    let [monitors, osds] = server_capabilities(server);
    provide_key(admin, &format!("client.{}", server.name), &["mon", &monitors, "osd", &osds]).await
}

/// On the monitors and on the OSDs.
fn server_capabilities(server: &Daemon) -> [String; 2] {
    let entity = format!("client.{}", server.name);
    // An NFS server reads the keys of the exports, and hands its own to Ganesha for the client records.
    let nfs = format!(
        "profile simple-rados-client, allow service nfs r, \
         allow command \"auth get-key\" with entity prefix client.nfs-export., \
         allow command \"auth get-key\" with entity={entity}, \
         allow command \"osd pool create\" with pool=.nfs, allow command \"osd pool application enable\" with pool=.nfs"
    );
    match server.role {
        Role::Nfs => [nfs, "allow rw pool=.nfs".to_owned()],
        _ => ["profile rbd"; 2].map(str::to_owned),
    }
}

/// Completes the configuration of an OSD, a manager or a metadata server that an operator starts by hand with the
/// `ika.toml` of a host that is not managed. A daemon that has no key there is enrolled as `client.admin`, which needs a
/// quorum. Any other configuration is returned unchanged.
pub async fn with_daemon_key(config: Config, name: &EntityName) -> Result<Config> {
    let role = match name.kind {
        EntityKind::Osd => Role::Osd,
        EntityKind::Mgr => Role::Mgr,
        EntityKind::Mds => Role::Mds,
        EntityKind::Mon | EntityKind::Client => return Ok(config),
    };
    // The id becomes part of a path. The daemon itself refuses this one.
    if name.id.contains('/') || config.keyring.is_some() || config.folder.join(format!("{name}.keyring")).exists() {
        return Ok(config);
    }
    // Most configuration files are not those of a cluster directory.
    let Ok(folder) = Folder::snapshot(&config.folder.join(".")) else { return Ok(config) };
    if folder.config().cluster != config.cluster || folder.keys() == Keys::Shared || folder.managed().is_some() {
        return Ok(config);
    }
    let daemon = Daemon::new(role, name.id.as_str());
    if !has_key(&folder, &daemon)? {
        check_owner(&folder)?;
        let admin = connect(&folder.config(), READY_TIMEOUT).await.with_context(|| format!("get a key for {name}"))?;
        enroll(&folder, &admin, &daemon).await?;
    }
    Ok(Config { keyring: Some(keyring_path(&folder, &daemon)?), ..config })
}

fn remove_if_exists(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("remove {}", path.display())),
    }
}

/// Returns the key of a client, which is created with these capabilities if it does not exist.
pub(crate) async fn provide_key(cluster: &Cluster, entity: &str, capabilities: &[&str]) -> Result<String> {
    let reply = match cluster.command_line(&["auth", "get", entity], Vec::new()).await {
        Err(error) if error.kind == ErrorKind::NotFound => {
            cluster.command_line(&[&["auth", "get-or-create", entity], capabilities].concat(), Vec::new()).await
        }
        // The operator may have narrowed its capabilities.
        reply => reply,
    };
    let entries: Vec<Entity> =
        serde_json::from_slice(&reply.with_context(|| format!("get a key for {entity}"))?.output)?;
    entries.into_iter().next().map(|entry| entry.key).with_context(|| format!("the monitors sent no key for {entity}"))
}

/// The file in which a monitor stores the cluster key after a rotation.
pub(crate) fn monitor_keyring(folder: &Folder, id: &str) -> PathBuf {
    folder.data_path(&Daemon::new(Role::Mon, id).name).join("keyring")
}

/// Authenticates as a monitor. The key of this host's monitor follows every rotation.
pub(crate) fn monitor_config(folder: &Folder, id: &str) -> Config {
    Config { name: EntityName::new(EntityKind::Mon, id), keyring: Some(monitor_keyring(folder, id)), ..folder.config() }
}

/// Fetches the host's key. From release 7 on, this also fixes the roles that the host may run.
pub(crate) async fn enroll_host(folder: &Folder, cluster: &Cluster) -> Result<()> {
    let (host, entity) = (folder.host_name(), host_entity(folder).to_string());
    let roles = match folder.managed() {
        _ if folder.config().key.is_some() => HostRole::Mon.to_string(),
        Some(managed) => managed.roles.as_ref().map_or_else(|| "auto".to_owned(), HostRole::list),
        None => "osd".to_owned(),
    };
    let mut arguments = vec![("entity", entity.as_str()), ("host", host)];
    arguments.extend(cluster.map().daemons_support(Release::SEVENTH).then_some(("roles", roles.as_str())));
    let failed = || format!("get a key for host {host}; if that name is taken, use --host");
    let [Entity { key, .. }]: [Entity; 1] = query(cluster, "auth enroll", &arguments).await.with_context(failed)?;
    write_private(folder.path(), &format!("{entity}.keyring"), format!("[{entity}]\n\tkey = {key}\n"))
}

#[cfg(test)]
#[test]
fn the_table_of_permissions_has_the_capabilities_of_the_servers() {
    let table = include_str!("../../../mon/state/tests/permissions.txt");
    for role in [Role::Nbd, Role::Nfs] {
        let [monitors, osds] = server_capabilities(&Daemon::new(role, "other"));
        assert!(table.contains(&format!("caps {}: mon '{monitors}' osd '{osds}'\n", role.name())));
    }
}
