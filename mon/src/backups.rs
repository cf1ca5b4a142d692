//! Current backups of the monitor's state in other directories, for a monitor that has no peers (decision 0521).
//!
//! Owns: the file `monitors` in each directory. Does not know: who restores from it.
//!
//! Invariants
//! 1. A command's reply leaves only after each working directory has all keys and the map, so no change exists
//!    on one disk alone. A directory that fails or hangs is skipped, and is tried again every second.
//!    The file `backups-behind` in the monitor's own directory lists such backups, and the host agent reports them.
//! 2. A backup is never replaced by an older state, and one with keys that the monitor has lost is kept.
//!
//! After a crash: each file is a complete backup.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use mon_state::State;
use platform::{aligned_interval, durable::Replacement, hangs::Operation};
use telemetry::clock::boot_clock_now;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, timeout},
};
use types::Epoch;

use crate::{
    MonSettings,
    consensus::{SharedState, salvage},
};

const BACKUP_FILE: &str = "monitors";
/// One path on each line; absent while all backups are current.
const BEHIND_FILE: &str = "backups-behind";
/// How soon a new map is written, and a failed write is repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How soon other changes are written, such as lines of the cluster log.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// How long a write or a read may take before its directory counts as hung.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long after its start a monitor may still be replaying its log.
const REPLAY_TIME: Duration = Duration::from_secs(10);

/// What identifies a state for the purposes of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    sequence: u64,
    epoch: Epoch,
    keys: u32,
}

impl Version {
    fn of(state: &State) -> Self {
        Self { sequence: state.sequence(), epoch: state.epoch(), keys: state.lasting_keys_checksum() }
    }

    /// Whether this version has the keys and the map of `other`.
    fn covers(self, other: Self) -> bool {
        self.sequence >= other.sequence || (self.epoch, self.keys) == (other.epoch, other.keys)
    }
}

#[derive(Debug, Default)]
struct Progress {
    /// The newest version that needed no write, or whose write has ended, successfully or not.
    attempted: Option<Version>,
    /// Whether the current write has exceeded its time.
    is_hung: bool,
}

impl Progress {
    fn permits_reply(&self, needed: Version) -> bool {
        self.is_hung || self.attempted.is_some_and(|version| version.covers(needed))
    }
}

#[derive(Debug, Default)]
struct Target {
    file: PathBuf,
    wanted: Notify,
    progress: watch::Sender<Progress>,
    has_failed: AtomicBool,
}

impl Target {
    /// Runs a write to its end, and marks the directory as hung after `limit`. The writer measures the time, because a
    /// client may give up earlier.
    async fn run(&self, limit: Duration, write: impl FnOnce() -> Result<bool> + Send + 'static) -> Result<bool> {
        let mut write = Operation::begin(&self.file, limit, write)?;
        if timeout(limit, write.ended()).await.is_err() {
            tracing::warn!("writing {} takes too long; it may lack new keys", self.file.display());
            self.progress.send_modify(|progress| progress.is_hung = true);
            write.ended().await;
        }
        write.finish()?
    }
}

/// The backups of one monitor. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Backups {
    targets: Vec<Arc<Target>>,
    behind_file: PathBuf,
}

impl Backups {
    pub fn new(directories: &[PathBuf], data: &Path) -> Self {
        let target = |directory: &PathBuf| Arc::new(Target { file: directory.join(BACKUP_FILE), ..Target::default() });
        Self { targets: directories.iter().map(target).collect(), behind_file: data.join(BEHIND_FILE) }
    }

    /// Keeps the backups current until the result is dropped.
    pub fn spawn_writers(&self, shared: &Arc<SharedState>) -> JoinSet<()> {
        let writers = self.targets.iter().map(|target| keep_current(Arc::clone(target), Arc::clone(shared)));
        let mut tasks: JoinSet<()> = writers.collect();
        if !self.targets.is_empty() {
            tasks.spawn(self.clone().list_behind());
        }
        tasks
    }

    async fn list_behind(self) {
        let mut check = aligned_interval(boot_clock_now(), CHECK_INTERVAL);
        let mut listed = None;
        loop {
            check.tick().await;
            let is_behind =
                |target: &&Arc<Target>| target.progress.borrow().is_hung || target.has_failed.load(Ordering::Relaxed);
            let lines = self.targets.iter().filter(is_behind).map(|target| format!("{}\n", target.file.display()));
            let text: String = lines.collect();
            if listed.as_ref() == Some(&text) {
                continue;
            }
            let written = match text.as_str() {
                "" if !self.behind_file.exists() => Ok(()),
                "" => tokio::fs::remove_file(&self.behind_file).await,
                text => tokio::fs::write(&self.behind_file, text).await,
            };
            match written {
                Ok(()) => listed = Some(text),
                Err(error) => tracing::warn!("cannot update {}: {error}; retrying", self.behind_file.display()),
            }
        }
    }

    /// Waits until each directory has the keys and the map of the applied state, has failed, or hangs.
    pub async fn flush(&self, shared: &SharedState) {
        if self.targets.is_empty() {
            return;
        }
        let needed = Version::of(&shared.read());
        if needed.epoch == Epoch::ZERO {
            return;
        }
        let is_due = |target: &&Arc<Target>| !target.progress.borrow().permits_reply(needed);
        let due: Vec<&Arc<Target>> = self.targets.iter().filter(is_due).collect();
        due.iter().for_each(|target| target.wanted.notify_one());
        for target in due {
            let mut progress = target.progress.subscribe();
            drop(progress.wait_for(|progress| progress.permits_reply(needed)).await.expect("the target has a sender"));
        }
    }
}

async fn keep_current(target: Arc<Target>, shared: Arc<SharedState>) {
    let mut check = aligned_interval(boot_clock_now(), CHECK_INTERVAL);
    let mut written: Option<(Version, Instant)> = None;
    let mut last_error = None;
    let started = Instant::now();
    loop {
        tokio::select! {
            _ = check.tick() => {}
            () = target.wanted.notified() => {}
        }
        let (version, state) = {
            let state = shared.read();
            let version = Version::of(&state);
            let is_current = |(last, at): (Version, Instant)| {
                (last.epoch, last.keys) == (version.epoch, version.keys)
                    && (at.elapsed() < REFRESH_INTERVAL || last == version)
            };
            if version.epoch == Epoch::ZERO {
                continue;
            }
            if written.is_some_and(is_current) {
                // A reply may wait for a change that a later command has undone.
                target.progress.send_modify(|progress| progress.attempted = Some(version));
                continue;
            }
            (version, state.clone())
        };
        let (file, is_own) = (target.file.clone(), written.is_some());
        let write = move || if is_own { write(&file, &state).map(|()| true) } else { take_over(&file, &state) };
        let outcome = target.run(WRITE_TIMEOUT, write).await;
        written = matches!(outcome, Ok(true)).then(|| (version, Instant::now()));
        let error = match outcome {
            Ok(false) if started.elapsed() >= REPLAY_TIME => Some("it is newer than this monitor's state".to_owned()),
            Ok(_) => None,
            Err(error) => Some(format!("{error:#}")),
        };
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!("cannot keep the backup {} current: {error}; retrying", target.file.display());
        }
        target.has_failed.store(error.is_some(), Ordering::Relaxed);
        last_error = error;
        target.progress.send_replace(Progress { attempted: Some(version), is_hung: false });
    }
}

fn write(file: &Path, state: &State) -> Result<()> {
    Ok(Replacement::of(file).private().write(state.backup())?)
}

/// Replaces a backup that this process has not written. Returns false, and changes nothing, if that backup is newer,
/// as it is while the monitor replays its log.
fn take_over(file: &Path, state: &State) -> Result<bool> {
    let bytes = match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return write(file, state).map(|()| true),
        bytes => bytes?,
    };
    let reason_to_keep = match State::from_backup(&bytes) {
        Ok(found) => {
            let cluster = |state: &State| state.map().map(|map| map.cluster);
            ensure!(cluster(&found) == cluster(state), "it belongs to another cluster");
            if found.is_ahead_of(state) {
                return Ok(false);
            }
            // Within one generation, another value is the monitor's own later change.
            let is_rebuilt = found.monitor_group() != state.monitor_group();
            let lost = found.lasting_keys().find(|(key, value)| {
                state.keys().get(*key).is_none_or(|own| is_rebuilt && own != *value && !key.starts_with("monitors/"))
            });
            lost.map(|(key, _)| format!("it has the key `{key}`, whose value the monitor lacks"))
        }
        Err(error) => Some(error.message),
    };
    if let Some(reason) = reason_to_keep {
        let kept = file.with_added_extension(format!("before-epoch-{}-{}", state.epoch(), state.sequence()));
        Replacement::of(&kept).private().write(&bytes).with_context(|| format!("write {}", kept.display()))?;
        tracing::warn!("kept the previous backup as {}: {reason}", kept.display());
    }
    write(file, state).map(|()| true)
}

/// The backups that can be read within `limit`, with their paths.
fn read_backups(directories: &[PathBuf], limit: Duration) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let begin = |directory: &PathBuf| {
        let file = directory.join(BACKUP_FILE);
        Operation::begin(&file.clone(), limit, move || fs::read(&file).map(|bytes| (file, bytes)))
    };
    let reads: Vec<_> = directories.iter().map(begin).collect::<Result<_, _>>()?;
    Ok(reads.into_iter().flat_map(|read| read.finish().flatten()).collect())
}

/// Refuses the store of a lone monitor if one of its backups is newer. A monitor with peers catches up from them.
pub(crate) fn check_not_older(settings: &MonSettings, directories: &[PathBuf], store: &Path) -> Result<()> {
    if directories.is_empty() {
        return Ok(());
    }
    // Opening the store reports its damage, and the writer reports a backup that cannot be read.
    let Some(own) = salvage(store).ok().filter(|own| !own.is_damaged).map(|own| own.state) else { return Ok(()) };
    if own.map().is_none_or(|map| map.monitors.len() > 1) {
        return Ok(());
    }
    let decode = |(file, bytes): (PathBuf, Vec<u8>)| {
        let backup = State::from_backup(&bytes).ok()?;
        (backup.map()?.cluster == settings.cluster && backup.is_ahead_of(&own)).then_some((file, backup))
    };
    let newer = read_backups(directories, WRITE_TIMEOUT)?.into_iter().filter_map(decode);
    let Some((file, backup)) = newer.max_by_key(|(_, backup)| (backup.epoch(), backup.sequence())) else {
        return Ok(());
    };
    bail!(
        "{data} is an older copy and would lose newer pools and keys: it ends at epoch {}, and the backup {file} has \
         later changes, up to epoch {}. Move it aside, together with any OSD that returned from the same copy, and run \
         `ika mon rebuild --id {} --data {data} --from-backup {file} --from-osds OSD...` with the other OSDs",
        own.epoch(),
        backup.epoch(),
        settings.name,
        data = settings.data.display(),
        file = file.display(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_write_that_hangs_releases_the_replies_although_none_has_waited() {
        let (target, needed) = (Target::default(), Version { sequence: 1, epoch: Epoch::ZERO, keys: 0 });
        let (release, released) = std::sync::mpsc::sync_channel(1);
        let mut progress = target.progress.subscribe();
        assert!(!progress.borrow().permits_reply(needed));
        let later = async {
            drop(progress.wait_for(|progress| progress.permits_reply(needed)).await.unwrap());
            release.send(true).unwrap();
        };
        let (outcome, ()) = tokio::join!(target.run(Duration::from_millis(10), move || Ok(released.recv()?)), later);
        assert!(outcome.unwrap());
    }

    #[test]
    fn a_backup_that_hangs_does_not_block_the_start() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let paths = directories.each_ref().map(|directory| directory.path().to_owned());
        assert!(std::process::Command::new("mkfifo").arg(paths[0].join(BACKUP_FILE)).status().unwrap().success());
        fs::write(paths[1].join(BACKUP_FILE), "good").unwrap();
        let read = read_backups(&paths, Duration::from_secs(3)).unwrap();
        assert_eq!(read, [(paths[1].join(BACKUP_FILE), b"good".to_vec())]);
    }
}
