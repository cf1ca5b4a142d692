//! Keeps Ganesha running with the current exports.

use std::{
    fs::{self, DirBuilder, File},
    io,
    net::{Ipv4Addr, TcpListener},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    pin::{Pin, pin},
    process::ExitStatus,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};
use client::Cluster;
use platform::durable::Replacement;
use serde_json::json;
use telemetry::admin::{AdminDesk, Question};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use crate::{
    Settings,
    configuration::{RecordsUser, ceph_conf, fetch_exports, fetch_key, report_failure},
    ganesha::{Event, Ganesha, Identity, find_program, module_missing},
    lease::Lease,
};

/// How often the monitors are asked for the exports.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause before an export that could not be mounted is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before Ganesha is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// With Ganesha's stop, this stays below the 30 seconds for which the host agent waits.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(4);
/// Leaves room in the session names and in Ganesha's `Server_Owner`, which have 255 bytes.
const NAME_BYTES_MAX: usize = 128;

/// An NFS server that holds the lock of its data directory.
#[derive(Debug)]
pub struct Server {
    settings: Settings,
    program: PathBuf,
    is_active: Arc<AtomicBool>,
    _lock: File,
}

fn failed_to_start(status: ExitStatus, port: u16) -> anyhow::Error {
    if TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
        return anyhow!(
            "another process uses port {port}; if that is the package's own service, run \
             `systemctl disable --now nfs-ganesha`"
        );
    }
    anyhow!("Ganesha exited while starting ({status}); its messages are in the log")
}

/// Accepts only names that mean nothing else in Ganesha's and Ceph's configuration.
fn check_name(what: &str, name: &str) -> Result<()> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    ensure!(
        is_plain && (1..=NAME_BYTES_MAX).contains(&name.len()),
        "invalid {what} `{name}`: expected up to {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`"
    );
    Ok(())
}

/// What tells this server's sessions from those of servers with the same host name, now and in its previous run. A data
/// directory without a server id gets `unique`.
fn session_suffixes(data: &Path, unique: u64) -> io::Result<(String, String)> {
    let path = data.join("server-id");
    let had_none = !path.try_exists()?;
    if had_none {
        Replacement::of(&path).write(format!("{unique}\n"))?;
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
            "{} has no libcephfs.so.2; install the package ika-libs, build it with `./dev libs`, or pass --lib-dir",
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
        Ok(Self { settings, program, is_active: Arc::default(), _lock: lock })
    }

    /// Declares the command `status`, from which the host agent learns where the floating address belongs.
    pub fn declare_admin_commands(&self, desk: &AdminDesk) {
        let (is_active, cluster_id) = (Arc::clone(&self.is_active), self.settings.cluster_id.clone());
        let help = "Show whether this server accepts NFS clients";
        desk.declare(Question { words: "status", also: &[], argument: "", help }, move |_| {
            Ok(json!({ "cluster_id": cluster_id, "active": is_active.load(Ordering::Relaxed) }))
        });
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
        let mut configuration = tokio::select! {
            first = self.configuration(cluster, None) => first.context("list the exports")?,
            () = &mut shutdown => return Ok(()),
        };
        let (suffix, previous_suffix) = session_suffixes(&self.settings.data, cluster.client_id().0)
            .with_context(|| format!("store the server id in {}", self.settings.data.display()))?;
        let mut identity = Identity { suffix, previous_suffix, node: None };
        loop {
            let ready = || serving.take().into_iter().for_each(|serving| serving());
            let run = self.run_ganesha(cluster, &identity, None, &mut configuration, ready, shutdown.as_mut());
            let Some(status) = run.await? else { return Ok(()) };
            if serving.is_some() {
                return Err(failed_to_start(status, self.settings.port));
            }
            tracing::warn!(%status, "Ganesha exited; restarting it");
            identity.previous_suffix.clone_from(&identity.suffix);
            tokio::select! {
                () = &mut shutdown => return Ok(()),
                () = platform::pause(RESTART_DELAY) => {}
            }
        }
    }

    /// Serves in turn with the other servers of the cluster id that use this function, until `shutdown` resolves. One
    /// is active, and the next takes over its clients. `user_id` is the connection's entity without `client.`. Calls
    /// `standing_by` before it waits for its turn. Fails if Ganesha cannot start, so that another server takes over.
    pub async fn run_with_failover(
        &self,
        cluster: &Cluster,
        user_id: &str,
        standing_by: impl FnOnce(),
        shutdown: impl Future<Output = ()>,
    ) -> Result<()> {
        check_name("cluster id", &self.settings.cluster_id)?;
        check_name("user", user_id)?;
        let mut shutdown = pin!(shutdown);
        let prepare = async {
            let lease = Lease::open(cluster, &self.settings.cluster_id).await?;
            let key = fetch_key(cluster, user_id).await.context("get this server's key")?;
            anyhow::Ok((lease, RecordsUser { id: user_id.to_owned(), key }))
        };
        let (mut lease, user) = tokio::select! {
            prepared = prepare => prepared?,
            () = &mut shutdown => return Ok(()),
        };
        standing_by();
        let outcome = self.serve_in_turns(cluster, &mut lease, &user, shutdown).await;
        let released = tokio::time::timeout(RELEASE_TIMEOUT, lease.release()).await;
        if let Err(error) = released.context("the cluster does not reply").flatten() {
            tracing::warn!("cannot release the lease, so a standby waits until it expires: {error:#}");
        }
        outcome
    }

    async fn serve_in_turns(
        &self,
        cluster: &Cluster,
        lease: &mut Lease,
        user: &RecordsUser,
        mut shutdown: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<()> {
        loop {
            let tenure = tokio::select! {
                tenure = lease.acquire() => tenure?,
                () = &mut shutdown => return Ok(()),
            };
            tracing::info!(tenure = tenure.id, "this server has the lease");
            let suffix = |id: u32| format!("@{id}");
            let previous_suffix = suffix(tenure.mounted.unwrap_or(tenure.id));
            let identity = Identity { suffix: suffix(tenure.id), previous_suffix, node: Some(tenure.id) };
            let (has_mounted, is_stopping) = (Notify::new(), AtomicBool::new(false));
            let serve = async {
                let mut shutdown = pin!(async {
                    shutdown.as_mut().await;
                    is_stopping.store(true, Ordering::Relaxed);
                });
                let mut configuration = tokio::select! {
                    first = self.configuration(cluster, Some(user)) => first.context("list the exports")?,
                    () = &mut shutdown => return Ok(None),
                };
                let ready = || has_mounted.notify_one();
                self.run_ganesha(cluster, &identity, Some(user), &mut configuration, ready, shutdown).await
            };
            let exit = tokio::select! {
                biased;
                lost = lease.hold(&has_mounted) => lost.map(|()| None),
                exit = serve => exit,
            };
            let was_active = self.is_active.swap(false, Ordering::Relaxed);
            match exit? {
                _ if is_stopping.into_inner() => return Ok(()),
                Some(status) if !was_active => return Err(failed_to_start(status, self.settings.port)),
                Some(status) => tracing::warn!(%status, "Ganesha exited; restarting it"),
                None => tracing::warn!("this server could not renew its lease, and has killed Ganesha"),
            }
            platform::pause(RESTART_DELAY).await;
        }
    }

    /// Runs Ganesha with the current exports, and returns its exit status, or `None` after `shutdown`.
    async fn run_ganesha(
        &self,
        cluster: &Cluster,
        identity: &Identity,
        records: Option<&RecordsUser>,
        configuration: &mut String,
        mut ready: impl FnMut(),
        mut shutdown: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Option<ExitStatus>> {
        self.is_active.store(false, Ordering::Relaxed);
        self.write(cluster, configuration, records)?;
        let (sender, mut wanted) = watch::channel(configuration.clone());
        let mut following = pin!(self.follow(cluster, records, sender));
        let mut ganesha = Ganesha::start(&self.program, &self.settings, identity)?;
        let (mut is_ready, mut retry_at) = (false, None);
        loop {
            tokio::select! {
                () = &mut shutdown => return ganesha.stop().await.map(|()| None),
                () = &mut following => {}
                event = ganesha.next_event() => match event? {
                    Event::Ready => {
                        is_ready = true;
                        self.is_active.store(true, Ordering::Relaxed);
                        ready();
                    }
                    Event::ExportFailed(pseudo) => {
                        tracing::warn!(pseudo, "an export cannot be mounted; trying again in {RETRY_INTERVAL:?}");
                        tokio::spawn(report_failure(cluster.clone(), self.settings.cluster_id.clone(), pseudo));
                        retry_at = Some(Instant::now() + RETRY_INTERVAL);
                    }
                    Event::ModuleMissing => return Err(module_missing()),
                    Event::Exited(status) => return Ok(Some(status)),
                },
                _ = wanted.changed(), if is_ready => {
                    configuration.clone_from(&wanted.borrow_and_update());
                    self.write(cluster, configuration, records)?;
                    ganesha.reload()?;
                }
                () = tokio::time::sleep_until(retry_at.unwrap_or_else(Instant::now)), if is_ready && retry_at.is_some() => {
                    retry_at = None;
                    ganesha.reload()?;
                }
            }
        }
    }

    async fn configuration(&self, cluster: &Cluster, records: Option<&RecordsUser>) -> client::Result<String> {
        let exports = fetch_exports(cluster, &self.settings.cluster_id).await?;
        Ok(self.settings.ganesha_conf(cluster.map().cluster, &exports, records))
    }

    /// Publishes each new configuration. Never returns; while the monitors fail, the present exports stay.
    async fn follow(&self, cluster: &Cluster, records: Option<&RecordsUser>, wanted: watch::Sender<String>) {
        loop {
            platform::pause(POLL_INTERVAL).await;
            match self.configuration(cluster, records).await {
                Ok(text) if text != *wanted.borrow() => drop(wanted.send_replace(text)),
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "cannot list the exports"),
            }
        }
    }

    /// Replaces both files atomically. They hold keys. Each start writes them again, and a sync on a stalled disk would
    /// keep this task from noticing that its lease has expired.
    fn write(&self, cluster: &Cluster, ganesha_conf: &str, records: Option<&RecordsUser>) -> Result<()> {
        let map = cluster.map();
        let ceph_conf = ceph_conf(map.cluster, map.monitor_addresses(), records);
        for (name, text) in [("ceph.conf", &*ceph_conf), ("ganesha.conf", ganesha_conf)] {
            let path = self.settings.data.join(name);
            Replacement::of(&path)
                .private()
                .without_sync()
                .write(text)
                .with_context(|| format!("write {}", path.display()))?;
        }
        Ok(())
    }
}
