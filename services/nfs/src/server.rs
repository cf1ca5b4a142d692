//! Keeps Ganesha running with the current exports.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use client::Cluster;
use tokio::{sync::watch, time::Instant};

use crate::{
    Settings,
    configuration::{ceph_conf, fetch_exports},
    ganesha::{Event, Ganesha, find_program, module_missing},
};

/// How often the monitors are asked for the exports.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause before an export that could not be mounted is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before Ganesha is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// An NFS server that holds the lock of its data directory.
#[derive(Debug)]
pub struct Server {
    settings: Settings,
    program: PathBuf,
    _lock: File,
}

/// What tells this server's sessions from those of servers with the same host name, now and in its previous run. A data
/// directory without a server id gets `unique`.
fn session_suffixes(data: &Path, unique: u64) -> io::Result<(String, String)> {
    let (path, new) = (data.join("server-id"), data.join("server-id.new"));
    let had_none = !path.try_exists()?;
    if had_none {
        fs::write(&new, format!("{unique}\n"))?;
        File::open(&new)?.sync_all()?;
        fs::rename(&new, &path)?;
        File::open(data)?.sync_all()?;
    }
    let suffix = format!("@{}", fs::read_to_string(path)?.trim());
    let has_run_without = had_none && data.join("ganesha.conf").try_exists()?;
    Ok((suffix.clone(), if has_run_without { String::new() } else { suffix }))
}

impl Server {
    /// Checks that Ganesha and the library are installed, and creates the data directory.
    pub fn new(settings: Settings) -> Result<Self> {
        let (program, data) = (find_program()?, settings.data.display());
        // Otherwise Ganesha would load Ceph's own library.
        ensure!(
            settings.libraries.join("libcephfs.so.2").exists(),
            "{} has no libcephfs.so.2; build it with `./dev libs`, or pass --lib-dir",
            settings.libraries.display()
        );
        let is_quotable = settings.data.to_str().is_some_and(|text| !text.contains(['"', '\\', '\n', ',', ';', ' ']));
        ensure!(
            is_quotable,
            "invalid data directory `{data}`: expected a path without spaces, quotes, `,`, `;` or `\\`"
        );
        let recovery = settings.data.join("recovery");
        DirBuilder::new().recursive(true).mode(0o700).create(recovery).with_context(|| format!("create {data}"))?;
        let lock = File::create(settings.data.join("lock")).with_context(|| format!("lock {data}"))?;
        lock.try_lock().with_context(|| format!("another NFS server uses {data}"))?;
        Ok(Self { settings, program, _lock: lock })
    }

    /// Serves until `shutdown` resolves. Calls `serving` once Ganesha accepts clients. Ganesha is restarted if it exits
    /// after that, and fails this call if it exits before.
    pub async fn run(
        &self,
        cluster: &Cluster,
        serving: impl FnOnce(),
        shutdown: impl Future<Output = ()>,
    ) -> Result<()> {
        let (mut shutdown, mut serving) = (pin!(shutdown), Some(serving));
        let first = tokio::select! {
            first = self.configuration(cluster) => first.context("list the exports")?,
            () = &mut shutdown => return Ok(()),
        };
        let (sender, mut wanted) = watch::channel(first);
        let mut following = pin!(self.follow(cluster, sender));
        let (suffix, mut previous) = session_suffixes(&self.settings.data, cluster.client_id().0)
            .with_context(|| format!("store the server id in {}", self.settings.data.display()))?;
        loop {
            self.write(cluster, &wanted.borrow_and_update())?;
            let mut ganesha = Ganesha::start(&self.program, &self.settings, &suffix, &previous)?;
            previous.clone_from(&suffix);
            let (mut is_ready, mut retry_at) = (false, None);
            let status = loop {
                tokio::select! {
                    () = &mut shutdown => return ganesha.stop().await,
                    () = &mut following => {}
                    event = ganesha.next_event() => match event? {
                        Event::Ready => {
                            is_ready = true;
                            serving.take().into_iter().for_each(|serving| serving());
                        }
                        Event::ExportFailed => {
                            tracing::warn!("an export cannot be mounted; trying again in {RETRY_INTERVAL:?}");
                            retry_at = Some(Instant::now() + RETRY_INTERVAL);
                        }
                        Event::ModuleMissing => return Err(module_missing()),
                        Event::Exited(status) => break status,
                    },
                    _ = wanted.changed(), if is_ready => {
                        self.write(cluster, &wanted.borrow_and_update())?;
                        ganesha.reload()?;
                    }
                    () = tokio::time::sleep_until(retry_at.unwrap_or_else(Instant::now)), if is_ready && retry_at.is_some() => {
                        retry_at = None;
                        ganesha.reload()?;
                    }
                }
            };
            if serving.is_some() {
                bail!("Ganesha exited while starting ({status}); its messages are in the log");
            }
            tracing::warn!(%status, "Ganesha exited; restarting it");
            tokio::select! {
                () = &mut shutdown => return Ok(()),
                () = tokio::time::sleep_until(Instant::now() + RESTART_DELAY) => {}
            }
        }
    }

    async fn configuration(&self, cluster: &Cluster) -> client::Result<String> {
        Ok(self.settings.ganesha_conf(&fetch_exports(cluster, &self.settings.cluster_id).await?))
    }

    /// Publishes each new configuration. Never returns; while the monitors fail, the present exports stay.
    async fn follow(&self, cluster: &Cluster, wanted: watch::Sender<String>) {
        loop {
            tokio::time::sleep_until(Instant::now() + POLL_INTERVAL).await;
            match self.configuration(cluster).await {
                Ok(text) if text != *wanted.borrow() => drop(wanted.send_replace(text)),
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "cannot list the exports"),
            }
        }
    }

    /// Replaces both files atomically. `ganesha.conf` holds keys.
    fn write(&self, cluster: &Cluster, ganesha_conf: &str) -> Result<()> {
        let map = cluster.map();
        let ceph_conf = ceph_conf(map.cluster, map.monitor_addresses());
        for (name, text) in [("ceph.conf", &*ceph_conf), ("ganesha.conf", ganesha_conf)] {
            let path = self.settings.data.join(name);
            let new = path.with_extension("new");
            let file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&new);
            let written =
                file.and_then(|mut file| file.write_all(text.as_bytes())).and_then(|()| fs::rename(&new, &path));
            written.with_context(|| format!("write {}", path.display()))?;
        }
        Ok(())
    }
}
