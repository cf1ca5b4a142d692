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
/// After this long without an event, all duties act as if one had arrived. A watch can miss a record that returns to its
/// former value.
const RECHECK_INTERVAL: Duration = Duration::from_secs(120);
/// How often they run if the kernel refuses the subscription.
const POLLING_INTERVAL: Duration = Duration::from_millis(500);

/// Paces a task of the agent. A step runs after each change on the host or the monitors, and again after a failure.
#[derive(Debug)]
pub struct Duty {
    repeating: Repeating,
    changes: watch::Receiver<()>,
    /// How long the next step waits for a change.
    patience: Duration,
    /// The longest such wait.
    fallback: Duration,
    follows_change: bool,
}

impl Duty {
    pub(super) fn new(action: &str, period: Duration, changes: watch::Receiver<()>) -> Self {
        let repeating = Repeating::new(action, period);
        Self { repeating, changes, patience: Duration::ZERO, fallback: FALLBACK_INTERVAL, follows_change: true }
    }

    /// Omits the steps that an idle agent runs every 30 seconds, for a task whose inputs all announce their changes.
    #[must_use]
    pub fn only_after_changes(self) -> Self {
        Self { fallback: Duration::MAX, ..self }
    }

    /// Waits until the next step is due. The first is due at once.
    pub async fn tick(&mut self) {
        let patience = self.patience.min(self.fallback);
        if !patience.is_zero() && timeout(patience, self.changes.changed()).await.is_ok() {
            self.changes.mark_changed();
        }
        self.repeating.tick().await;
        self.follows_change = self.changes.borrow_and_update().has_changed();
    }

    /// Whether the host or the monitors have announced a change since the previous step.
    pub(super) fn follows_change(&self) -> bool {
        self.follows_change
    }

    /// Records the outcome of a step, and returns its value. It logs an error that differs from the previous one.
    pub fn finish<T>(&mut self, outcome: Result<T>) -> Option<T> {
        self.patience = if outcome.is_err() { Duration::ZERO } else { Duration::MAX };
        self.repeating.finish(outcome)
    }

    /// Makes the next step due after `patience` even without a change. Call it after [`Self::finish`].
    pub fn repeat_within(&mut self, patience: Duration) {
        self.patience = patience;
    }
}

/// Wakes the duties for the events of this host, and after [`RECHECK_INTERVAL`] without one. It never returns.
pub(super) async fn watch_host(agent: &Agent) {
    let mut repeating = Repeating::new("watch the host", POLL_INTERVAL);
    let mut events = None;
    loop {
        repeating.tick().await;
        // Before the duties read anything, so that no change is missed.
        let subscribed = subscribe(&mut events, agent.directory(), agent.program());
        agent.wake_duties();
        let waited = async { timeout(RECHECK_INTERVAL, subscribed?.next()).await.unwrap_or(Ok(())) };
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
        let mut duty = Duty::new("test", Duration::from_secs(1), changes.subscribe()).only_after_changes();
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

    #[tokio::test(start_paused = true)]
    async fn a_periodic_step_knows_that_nothing_has_changed() {
        let changes = watch::Sender::new(());
        let mut duty = Duty::new("test", Duration::from_secs(1), changes.subscribe());
        duty.tick().await;
        for (has_changed, seconds) in [(false, 30), (true, 1), (false, 30)] {
            duty.finish(Ok(()));
            duty.repeat_within(Duration::from_secs(60));
            if has_changed {
                changes.send_replace(());
            }
            assert_eq!((next_step(&mut duty).await, duty.follows_change()), (Some(seconds), has_changed));
        }
    }
}
