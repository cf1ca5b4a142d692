//! `ika nfs share`: an export with named clients and an owner, and the NFS server for it.
//!
//! The export squashes root, and the directory keeps its mode. Repeating an interrupted command completes it.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    pin::pin,
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use client::Cluster;
use filesystem::{Credentials, FileSystem, MountOptions, SetAttr};
use local::{
    Progress,
    hosts::{self, Host, HostRole},
};
use serde_json::json;
use tokio::time::timeout;
use types::Error;

use crate::{arguments::nfs::ShareNfs, fleet::connected, local_cluster::installed_file};

/// The exports that the role `nfs` serves.
const CLUSTER_ID: &str = "main";
/// How long the command waits before it says for what.
const SILENT_MAX: Duration = Duration::from_secs(5);
/// How long it then waits for a daemon.
const WAIT_MAX: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs `ika nfs share`.
pub fn run(share: &ShareNfs) -> ExitCode {
    connected(&share.connection, async |cluster, console, progress| {
        let (name, path) = share.source.split_once(':').unwrap_or((&share.source, "/"));
        let last = path.rsplit('/').find(|part| !part.is_empty()).unwrap_or(name);
        let pseudo = share.pseudo_path.clone().unwrap_or_else(|| format!("/{last}"));
        // The directory of `--config ika.toml` is the empty path.
        let data = cli::load_config(share.connection.config.as_deref())?.folder.join(".");
        let all = hosts::list_hosts(cluster).await?;
        let needs_role = needs_role(&all, &data)?;

        let mut options = MountOptions::default();
        path.clone_into(&mut options.path);
        let mounting = Box::pin(FileSystem::mount(cluster, name, options));
        let fs = wait("a metadata server; see `ika fs status`", progress, mounting).await??;
        let exported = Box::pin(export(cluster, &fs, share, [&pseudo, name, path])).await;
        let unmounted = fs.unmount().await.context("end the session");
        exported.and(unmounted)?;

        // With several hosts, another one may take over from a server that fails.
        let log = if let [only] = &all[..] { ServerLog::at_end(&data, &only.name) } else { None };
        if needs_role {
            ensure!(hosts::when_unlocked(&data, || hosts::add_default_role(&data, HostRole::Nfs)).await?, no_server());
        }
        let what = "the NFS server; see `ika health detail` and log/nfs.HOST.log";
        let host = wait(what, progress, active_host(cluster, log)).await??;
        let ((uid, gid), clients) = (share.owner, share.clients.join(", "));
        let text = format!(
            "shared {name}:{path} with {clients}, for user {uid}\non a client: mount -t nfs -o vers=4.1 {host}:{pseudo} /mnt\n"
        );
        let value = json!({ "fs": name, "path": path, "bind": pseudo, "clients": share.clients, "uid": uid, "gid": gid, "host": host });
        Ok(console.show(|| text, || value)?)
    })
}

fn no_server() -> Error {
    Error::invalid(
        "no host has the role `nfs`, and this is not a server with the default roles; add the role with \
         `ika join --role`, or use `ika nfs export create` and `ika nfs run`",
    )
}

/// Whether no host has the role `nfs`. Fails if the server in `data` cannot take it then.
fn needs_role(all: &[Host], data: &Path) -> Result<bool> {
    if all.iter().filter_map(|host| host.status.roles.as_ref()).any(|roles| roles.contains(&HostRole::Nfs)) {
        return Ok(false);
    }
    if !hosts::has_default_roles(data) {
        bail!(no_server());
    }
    nfs::find_program()?;
    let library = installed_file("lib")?.join("libcephfs.so.2");
    ensure!(library.exists(), "{} is missing; install the package ika-libs, or run `./dev libs`", library.display());
    Ok(true)
}

/// Creates the export, and then gives the mounted directory to its owner.
async fn export(cluster: &Cluster, fs: &FileSystem, share: &ShareNfs, [pseudo, name, path]: [&str; 3]) -> Result<()> {
    let ((uid, gid), clients) = (share.owner, share.clients.join(","));
    let present = fs.getattr(fs.root()).await.context("read the owner of the directory")?.uid;
    if present != 0 && present != uid {
        bail!(Error::exists(format!(
            "{name}:{path} belongs to user {present}; name that owner, or first change it with chown on a mount"
        )));
    }
    let words = ["nfs", "export", "create", "cephfs", CLUSTER_ID, pseudo, name, path, "--client_addr", &clients];
    cluster.command_line(&words, "").await?;
    let owner = SetAttr { uid: Some(uid), gid: Some(gid), ..SetAttr::default() };
    fs.setattr(fs.root(), &owner, None, &Credentials::root()).await.map(drop).context("set the owner of the directory")
}

/// What this host's NFS server logs from now on. The agent reports only that a daemon is down, and not why.
struct ServerLog {
    path: PathBuf,
    start: u64,
}

impl ServerLog {
    /// `None` if this user cannot read the log.
    fn at_end(data: &Path, host: &str) -> Option<Self> {
        let path = data.join(format!("log/nfs.{host}.log"));
        let start = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            file => file.ok()?.metadata().ok()?.len(),
        };
        Some(Self { path, start })
    }

    /// The error with which the server has exited.
    fn failure(&self) -> io::Result<Option<String>> {
        let mut file = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(self.start))?;
        file.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        Ok(text
            .split_inclusive('\n')
            .find_map(|line| line.strip_prefix("ika: ")?.strip_suffix('\n'))
            .map(str::to_owned))
    }
}

async fn active_host(cluster: &Cluster, log: Option<ServerLog>) -> Result<String> {
    loop {
        if let Some(host) = hosts::list_hosts(cluster).await?.into_iter().find(|host| host.status.failover.serves_nfs) {
            return Ok(host.name);
        }
        if let Some(log) = &log
            && let Some(cause) = log.failure().with_context(|| format!("read {}", log.path.display()))?
        {
            bail!("the export is stored, but the NFS server cannot start yet: {cause}");
        }
        platform::pause(POLL_INTERVAL).await;
    }
}

async fn wait<T>(what: &str, progress: Progress<'_>, work: impl Future<Output = T>) -> Result<T> {
    let mut work = pin!(work);
    if let Ok(value) = timeout(SILENT_MAX, &mut work).await {
        return Ok(value);
    }
    progress(&format!("waiting for {what}"));
    Ok(timeout(WAIT_MAX, work).await.map_err(|_| Error::retry(format!("timed out waiting for {what}")))?)
}
