//! The daemons of a managed host whose keys `auth enroll` does not hand out: the job worker, NBD and NFS.
//!
//! A job worker needs an administrator's rights, so it runs beside a monitor, whose identity creates its key. The planner
//! creates the key of an NBD or NFS server, and leaves it in `host/HOST/ROLE-key` for the host's agent.

use anyhow::{Context, Result};
use client::{
    Cluster, ErrorKind,
    records::{Key, NBD_KEY, NFS_KEY},
};
use types::JOBS_POOL;

use crate::{
    daemons::{
        confinement::store_key,
        keys::{monitor_config, provide_key, provide_server_key},
        stop::stop_selected,
    },
    directory::{
        folder::{Folder, managed},
        mode::Managed,
        plan::{Daemon, Role},
    },
    system::monitor_commands::{REPLY_TIMEOUT, connect},
};

fn key_name(server: &Daemon) -> Key {
    if server.role == Role::Nbd { NBD_KEY } else { NFS_KEY }.of(&server.id)
}

/// Runs a worker while this host has a monitor and the cluster has jobs.
pub(crate) async fn apply_job_worker(seen: &Folder, cluster: &Cluster) -> Result<()> {
    let map = cluster.map();
    // The worker moves the uploads that had to avoid an erasure-coded pool.
    let has_jobs = map.pools.values().any(|pool| pool.name == JOBS_POOL || map.has_s3_fallback(pool));
    let monitor = seen.monitors().next().filter(|_| has_jobs);
    if monitor.is_some() == managed(seen)?.job_worker {
        return Ok(());
    }
    let worker = Daemon::new(Role::Job, seen.host_name());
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
pub(crate) async fn publish_key(cluster: &Cluster, server: &Daemon) -> Result<()> {
    Ok(cluster.record(key_name(server)).set_text(provide_server_key(cluster, server).await?).await?)
}

pub(crate) async fn is_key_published(cluster: &Cluster, server: &Daemon) -> Result<bool> {
    Ok(cluster.record(key_name(server)).exists().await?)
}

/// The agent's part.
pub(crate) async fn fetch_key(folder: &Folder, cluster: &Cluster, server: &Daemon) -> Result<()> {
    let key = cluster.record(key_name(server)).text().await?;
    store_key(folder, server, &key.with_context(|| format!("the planner has not created a key for {}", server.name))?)
}

/// Revokes the keys that `auth rm-host` does not know.
pub(crate) async fn revoke_keys(cluster: &Cluster, host: &str) -> Result<()> {
    for daemon in [Role::Job, Role::Nbd, Role::Nfs].map(|role| Daemon::new(role, host)) {
        match cluster.command_line(&["auth", "rm", &format!("client.{}", daemon.name)], Vec::new()).await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            reply => drop(reply?),
        }
    }
    cluster.record(NBD_KEY.of(host)).remove().await?;
    Ok(cluster.record(NFS_KEY.of(host)).remove().await?)
}
