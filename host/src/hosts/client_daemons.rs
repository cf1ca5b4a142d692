//! The daemons of a managed host whose keys `auth enroll` does not hand out: the job worker, NBD and NFS.
//!
//! A job worker needs an administrator's rights, so it runs beside a monitor, whose identity creates its key. The planner
//! creates the key of an NBD or NFS server, and leaves it in `host/HOST/ROLE-key` for the host's agent.

use anyhow::{Context, Result};
use client::{Cluster, ErrorKind};
use replies::auth::Entity;
use types::JOBS_POOL;

use super::{Managed, agent::managed, cluster_key::monitor_config, confinement::store_key};
use crate::{
    Folder,
    monitor_commands::{REPLY_TIMEOUT, command, connect},
    plan::{Daemon, Role},
    stop::stop_selected,
};

fn key_name(server: &Daemon) -> String {
    format!("host/{}/{}-key", server.id, server.role.name())
}

/// Returns the key of a client, which is created with these capabilities if it does not exist.
async fn provide_key(cluster: &Cluster, entity: &str, capabilities: &[&str]) -> Result<String> {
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

/// Runs a worker while this host has a monitor and the cluster has jobs.
pub(super) async fn apply_job_worker(seen: &Folder, cluster: &Cluster) -> Result<()> {
    let has_jobs = cluster.map().pools.values().any(|pool| pool.name == JOBS_POOL);
    let monitor = seen.monitors().next().filter(|_| has_jobs);
    if monitor.is_some() == managed(seen)?.job_worker {
        return Ok(());
    }
    let worker = Daemon::new(Role::Job, seen.joined_as().unwrap_or_default());
    if let Some((monitor, _)) = monitor {
        let cluster = connect(&monitor_config(seen, monitor), REPLY_TIMEOUT).await?;
        let everything = ["mon", "mgr", "osd", "mds"].map(|service| [service, "allow *"]).concat();
        store_key(seen, &worker, &provide_key(&cluster, &format!("client.{}", worker.name), &everything).await?)?;
    }
    let mut folder = Folder::open(seen.path())?;
    stop_selected(&folder, |name| name == worker.name).await?;
    folder.set_managed(Managed { job_worker: monitor.is_some(), ..managed(&folder)? })
}

/// The planner's part for a host that gets the role `nbd` or `nfs`.
pub(super) async fn publish_key(cluster: &Cluster, server: &Daemon) -> Result<()> {
    let entity = format!("client.{}", server.name);
    // An NFS server reads the keys of the exports, and hands its own to Ganesha for the client records.
    let nfs = format!(
        "profile simple-rados-client, allow service nfs r, \
         allow command \"auth get-key\" with entity prefix client.nfs-export., \
         allow command \"auth get-key\" with entity={entity}, \
         allow command \"osd pool create\" with pool=.nfs, allow command \"osd pool application enable\" with pool=.nfs"
    );
    let capabilities = match server.role {
        Role::Nfs => ["mon", &nfs, "osd", "allow rw pool=.nfs"],
        _ => ["mon", "profile rbd", "osd", "profile rbd"],
    };
    Ok(cluster.set_key_value(&key_name(server), provide_key(cluster, &entity, &capabilities).await?).await?)
}

/// The agent's part.
pub(super) async fn fetch_key(folder: &Folder, cluster: &Cluster, server: &Daemon) -> Result<()> {
    let key = cluster.key_value(&key_name(server)).await?;
    store_key(folder, server, &key.with_context(|| format!("the planner has not created a key for {}", server.name))?)
}

/// Revokes the keys that `auth rm-host` does not know.
pub(super) async fn revoke_keys(cluster: &Cluster, host: &str) -> Result<()> {
    for daemon in [Role::Job, Role::Nbd, Role::Nfs].map(|role| Daemon::new(role, host)) {
        match cluster.command_line(&["auth", "rm", &format!("client.{}", daemon.name)], Vec::new()).await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            reply => drop(reply?),
        }
        command(cluster, "config-key rm", &[("key", &key_name(&daemon))]).await?;
    }
    Ok(())
}
