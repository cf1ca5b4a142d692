//! Restarts the daemons of a server while its cluster directory has failed or hangs (decision 0651).
//!
//! The agent blocks with that directory, so a thread of its own works from the agent's last [`Snapshot`]. A daemon that
//! the thread starts has its configuration, key, socket and log in [`Folder::standby`].
//!
//! A daemon that exits is restarted within about 15 s, and once more when the disk returns. Changes of roles and keys
//! wait for the disk. After a rotation of the cluster key or of `client.admin`, a command that uses a copy of
//! `ika.toml` also needs the operator's own copy of the keyring.
//!
//! Invariants
//! 1. The thread touches the cluster directory only through a probe with a deadline.
//! 2. It stops its daemons once the probe succeeds, and the agent then starts them as usual.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use platform::{Repeating, hangs::in_directory};
use telemetry::clock::boot_clock_now;
use tokio::sync::watch;

use super::{
    duties::{Agent, SYNC_INTERVAL},
    supervisor::{LastStart, should_start, spawn_detached},
};
use crate::{
    daemons::{
        confinement::{keyring_path, store_keyring},
        stop::{is_marked_stopped, stop_or_kill},
    },
    directory::{
        folder::{Folder, managed},
        labels::link_directory,
        plan::{Daemon, Role, daemons},
    },
    system::process::RunningProcess,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A daemon that should run, and that has no data in the cluster directory.
struct Watched {
    daemon: Daemon,
    process: Option<RunningProcess>,
    /// A monitor has its keys with its data.
    keyring: Option<Vec<u8>>,
}

struct Snapshot {
    standby: Folder,
    watched: Vec<Watched>,
}

impl Snapshot {
    fn read(data: &Path) -> Result<Option<Self>> {
        let folder = Folder::snapshot(data)?;
        let Some(standby) = folder.standby() else { return Ok(None) };
        let runs_daemons = managed(&folder)?.state.runs_daemons();
        let is_independent = |daemon: &Daemon| match daemon.role {
            Role::Agent => false,
            Role::Mon => folder.monitor_directory(&daemon.id).is_some_and(|directory| directory != folder.path()),
            _ => daemon.osd_id().is_none_or(|osd| {
                folder.attached_directories().any(|(_, directory)| *directory == folder.osd_directory(osd))
            }),
        };
        let mut watched = Vec::new();
        for daemon in daemons(&folder).into_iter().filter(is_independent) {
            if !runs_daemons || is_marked_stopped(&folder, &daemon.name) {
                continue;
            }
            let keyring = (daemon.role != Role::Mon).then_some(keyring_path(&folder, &daemon)?).map(fs::read);
            let keyring = keyring.transpose().with_context(|| format!("read the key of {}", daemon.name))?;
            watched.push(Watched { process: RunningProcess::find(&folder.run_path(&daemon.name))?, daemon, keyring });
        }
        Ok(Some(Self { standby, watched }))
    }
}

/// Keeps the snapshot current, and starts the thread with the first. It never returns; dropping it ends the thread.
pub(crate) async fn stand_by(agent: &Agent) {
    let mut duty = agent.duty("prepare for a failure of the first directory", SYNC_INTERVAL);
    let mut snapshots: Option<watch::Sender<Arc<Snapshot>>> = None;
    loop {
        duty.tick().await;
        let outcome = Snapshot::read(agent.directory()).and_then(|snapshot| {
            match (snapshot.map(Arc::new), &snapshots) {
                (Some(snapshot), Some(sender)) => drop(sender.send_replace(snapshot)),
                (snapshot, _) => snapshots = snapshot.map(|first| Standby::spawn(agent, first)).transpose()?,
            }
            Ok(())
        });
        duty.finish(outcome);
    }
}

struct Standby {
    data: PathBuf,
    program: PathBuf,
    snapshots: watch::Receiver<Arc<Snapshot>>,
    /// The daemons that this thread has tried to start since the cluster directory last responded.
    starts: BTreeMap<String, LastStart>,
}

impl Standby {
    fn spawn(agent: &Agent, first: Arc<Snapshot>) -> Result<watch::Sender<Arc<Snapshot>>> {
        let (sender, snapshots) = watch::channel(first);
        let (data, program) = (agent.directory().to_owned(), agent.program().to_owned());
        let standby = Self { data, program, snapshots, starts: BTreeMap::new() };
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(standby.run()),
            Err(error) => tracing::error!(%error, "no daemon will be restarted if the first directory fails"),
        };
        std::thread::Builder::new().name("standby".to_owned()).spawn(run).context("start a thread")?;
        Ok(sender)
    }

    fn is_wanted(&self) -> bool {
        self.snapshots.has_changed().is_ok()
    }

    async fn run(mut self) {
        let mut repeating = Repeating::new("restart daemons without the first directory", CHECK_INTERVAL);
        while self.is_wanted() {
            repeating.finish(self.check().await);
            repeating.tick().await;
        }
    }

    async fn check(&mut self) -> Result<()> {
        let snapshot = Arc::clone(&self.snapshots.borrow());
        let has_ended = |watched: &&Watched| !watched.process.is_some_and(|process| process.is_running());
        let ended: Vec<&Watched> = snapshot.watched.iter().filter(has_ended).collect();
        if ended.is_empty() && self.starts.is_empty() {
            return Ok(());
        }
        if takes_writes(&self.data) {
            stop_or_kill(&snapshot.standby, |name| self.starts.contains_key(name)).await?;
            self.starts.clear();
            return Ok(());
        }
        let mut outcome = Ok(());
        for watched in ended {
            let started = self.start(&snapshot.standby, watched).await;
            outcome = outcome.and(started.with_context(|| format!("start {}", watched.daemon.name)));
        }
        outcome
    }

    async fn start(&mut self, standby: &Folder, Watched { daemon, keyring, .. }: &Watched) -> Result<()> {
        let path = standby.path().display();
        // An empty mount point must not get the keys.
        ensure!(standby.path().exists(), "{path} is missing");
        daemon.osd_id().map_or(Ok(()), |osd| link_directory(standby, osd))?;
        if !should_start(standby, daemon)? || !self.is_wanted() {
            return Ok(());
        }
        let last = self.starts.get(&daemon.name).copied();
        let Some(start) = LastStart::try_start(last, boot_clock_now()) else { return Ok(()) };
        self.starts.insert(daemon.name.clone(), start);
        tracing::warn!("{} is out of service, so {} gets its files in {path}", self.data.display(), daemon.name);
        fs::create_dir_all(standby.path().join("run")).with_context(|| format!("write to {path}"))?;
        keyring.as_ref().map_or(Ok(()), |keyring| store_keyring(standby, daemon, keyring))?;
        spawn_detached(standby, &self.program, daemon).await
    }
}

/// A full disk counts as working, because the agent restarts daemons on it.
fn takes_writes(data: &Path) -> bool {
    // A change in this subdirectory does not wake the agent.
    let logs = data.join("log");
    let probe = logs.join(".probe");
    let written = in_directory(&logs, move || File::create(&probe)?.sync_all().and_then(|()| fs::remove_file(&probe)));
    written
        .flatten()
        .err()
        .is_none_or(|error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}
