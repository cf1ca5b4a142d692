//! Wakes the agent's duties when something has changed, so that an idle agent reads no file and no record.
//!
//! Invariant: a duty reads its inputs after it has been woken, and every event after that wakes it again.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use platform::Repeating;
use tokio::{sync::watch, time::timeout};

use super::duties::Agent;
use crate::{
    daemons::stop::{STOPPED_DIRECTORY, running_daemons},
    directory::{
        folder::Folder,
        plan::{Daemon, Role},
    },
    system::{events::Events, process::POLL_INTERVAL},
};

/// How often the duties run although no event has arrived, for what causes none: disks, certificates and silent hosts.
pub(super) const FALLBACK_INTERVAL: Duration = Duration::from_secs(30);
/// How often they run if the kernel refuses the subscription.
const POLLING_INTERVAL: Duration = Duration::from_millis(500);

/// Paces a task of the agent. A step runs after each change on the host or the monitors, and again after a failure.
#[derive(Debug)]
pub struct Duty {
    repeating: Repeating,
    changes: watch::Receiver<()>,
    /// How long the next step waits for a change; without a limit if `None`.
    patience: Option<Duration>,
}

impl Duty {
    pub(super) fn new(action: &str, period: Duration, changes: watch::Receiver<()>) -> Self {
        Self { repeating: Repeating::new(action, period), changes, patience: Some(Duration::ZERO) }
    }

    /// Waits until the next step is due. The first is due at once.
    pub async fn tick(&mut self) {
        let patience = self.patience;
        let expired = async {
            match patience {
                Some(patience) => platform::pause(patience).await,
                None => std::future::pending().await,
            }
        };
        if patience != Some(Duration::ZERO) {
            tokio::select! {
                _ = self.changes.changed() => {}
                () = expired => {}
            }
        }
        self.repeating.tick().await;
        self.changes.mark_unchanged();
    }

    /// Records the outcome of a step, and returns its value. It logs an error that differs from the previous one.
    pub fn finish<T>(&mut self, outcome: Result<T>) -> Option<T> {
        self.patience = outcome.is_err().then_some(Duration::ZERO);
        self.repeating.finish(outcome)
    }

    /// Makes the next step due after `patience` even without a change. Call it after [`Self::finish`].
    pub fn repeat_within(&mut self, patience: Duration) {
        self.patience = Some(patience);
    }
}

/// Wakes the duties for the events of this host, and after [`FALLBACK_INTERVAL`] without one. It never returns.
pub(super) async fn watch_host(agent: &Agent) {
    let mut repeating = Repeating::new("watch the host", POLL_INTERVAL);
    let mut events = None;
    loop {
        repeating.tick().await;
        // Before the duties read anything, so that no change is missed.
        let subscribed = subscribe(&mut events, agent.directory(), agent.program());
        agent.wake_duties();
        let waited = async { timeout(FALLBACK_INTERVAL, subscribed?.next()).await.unwrap_or(Ok(())) };
        if repeating.finish(waited.await).is_none() {
            repeating.reschedule(POLLING_INTERVAL);
        }
    }
}

fn subscribe<'e>(events: &'e mut Option<Events>, data: &Path, program: &Path) -> Result<&'e Events> {
    let subscription = events.take().map_or_else(Events::subscribe, Ok)?;
    let events = events.insert(subscription);
    let fixed = [data.to_owned(), data.join("run"), data.join(STOPPED_DIRECTORY)];
    for directory in fixed.iter().map(PathBuf::as_path).chain(program.parent()) {
        events.add_directory(directory)?;
    }
    events.set_processes(running_daemons(data).into_values())?;
    // The duties report an invalid `ika.toml`. The monitor of a server with several directories writes its rotated key
    // and the state of its backups.
    if let Some(folder) = Folder::snapshot(data).ok().filter(|folder| !folder.directories().is_empty()) {
        for (id, _) in folder.monitors() {
            events.add_directory(&folder.data_path(&Daemon::new(Role::Mon, id).name))?;
        }
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use tokio::time::Instant;

    use super::*;

    /// The seconds until the next step, or `None` if none is due within an hour.
    async fn next_step(duty: &mut Duty) -> Option<u64> {
        let begun = Instant::now();
        timeout(Duration::from_secs(3600), duty.tick()).await.ok().map(|()| begun.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_duty_runs_only_after_a_change_a_failure_or_its_own_deadline() {
        let changes = watch::Sender::new(());
        let mut duty = Duty::new("test", Duration::from_secs(1), changes.subscribe());
        assert_eq!(next_step(&mut duty).await, Some(0));
        duty.finish(Ok(()));
        assert_eq!(next_step(&mut duty).await, None);
        changes.send_replace(());
        assert_eq!(next_step(&mut duty).await, Some(0));
        changes.send_replace(());
        duty.finish(Ok(()));
        assert_eq!(next_step(&mut duty).await, Some(1), "a change during a step causes another, after the period");
        duty.finish::<()>(Err(anyhow!("failed")));
        assert_eq!(next_step(&mut duty).await, Some(1));
        duty.finish(Ok(()));
        duty.repeat_within(Duration::from_secs(10));
        assert_eq!(next_step(&mut duty).await, Some(10));
        duty.finish(Ok(()));
        assert_eq!(next_step(&mut duty).await, None);
    }
}
