//! Keeps a host that has the cluster key usable after `ika auth rotate-cluster-key`.

use anyhow::Result;
use client::{ClusterKey, Config};
use replies::auth::{Entities, Entity};

use super::duties::{Agent, SYNC_INTERVAL};
use crate::{
    daemons::{
        keys::{monitor_config, monitor_keyring},
        stop::stop_selected,
    },
    directory::{
        folder::{ADMIN_KEYRING, Folder},
        plan::{Daemon, Role},
    },
    system::{
        files::write_private,
        monitor_commands::{REPLY_TIMEOUT, connect, query},
    },
};

/// Fetches the current cluster key as `client.admin`, and stores it.
pub(crate) async fn refresh(seen: &Folder) -> Result<()> {
    let key = connect(&seen.config(), REPLY_TIMEOUT).await?.host_config().await?.cluster_key()?;
    store(&mut Folder::open(seen.path())?, key).await
}

/// Keeps the cluster key in `ika.toml` of a server with several directories current, because a rebuilt monitor returns
/// to the key of that file's copy. It never returns.
pub(crate) async fn follow_rotations(agent: &Agent) {
    let mut duty = agent.duty("store the rotated cluster key", SYNC_INTERVAL);
    let mut handled = None;
    loop {
        duty.tick().await;
        let once = async {
            let folder = Folder::snapshot(agent.directory())?;
            let monitor = folder.monitors().next().filter(|_| !folder.directories().is_empty());
            // The file exists from the first rotation on.
            let keyring = monitor.and_then(|(id, _)| std::fs::read(monitor_keyring(&folder, id)).ok());
            if keyring != handled {
                refresh(&folder).await?;
                handled = keyring;
            }
            anyhow::Ok(())
        };
        let outcome = once.await;
        duty.finish(outcome);
    }
}

/// Stores the current cluster key.
pub(crate) async fn store(folder: &mut Folder, key: ClusterKey) -> Result<()> {
    if folder.config().key == Some(key) {
        return Ok(());
    }
    provide_admin_keyring(folder, key).await?;
    folder.change_config(|config| config.key = Some(key))?;
    // A monitor that missed the rotation is outside the quorum, and reads the key when the agent restarts it.
    let outdated = folder.monitors().map(|(id, _)| id).find(|id| !monitor_keyring(folder, id).exists());
    let outdated = outdated.map(|id| Daemon::new(Role::Mon, id).name);
    stop_selected(folder, |name| Some(name) == outdated.as_deref()).await.map(drop)
}

/// Stores the key of `client.admin`, which can be derived only from the cluster's first key.
pub(crate) async fn provide_admin_keyring(folder: &Folder, key: ClusterKey) -> Result<()> {
    fetch_admin_keyring(folder, &Config { key: Some(key), ..monitor_config(folder, "joining") }).await
}

/// Stores the key of `client.admin` unless the host has it. `monitor` authenticates as a monitor.
pub(crate) async fn fetch_admin_keyring(folder: &Folder, monitor: &Config) -> Result<()> {
    if folder.path().join(ADMIN_KEYRING).exists() {
        return Ok(());
    }
    let cluster = connect(monitor, REPLY_TIMEOUT).await?;
    let entities: Entities = query(&cluster, "auth ls", &[]).await?;
    match entities.auth_dump.iter().find(|entry| entry.entity == "client.admin") {
        Some(Entity { key, .. }) => {
            write_private(folder.path(), ADMIN_KEYRING, format!("[client.admin]\n\tkey = {key}\n"))
        }
        None => Ok(()),
    }
}
