//! The record of one job, as a pure state machine. It is stored as JSON.

#[cfg(test)]
mod simulation;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use types::{Backoff, Error, Result};

const VERSION: u32 = 1;
/// The pause after a first failure. It doubles up to the limit, and never exceeds the job's interval.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_mins(15));
/// A job is overdue when it is late by twice its interval, within these bounds.
const GRACE_MIN_MS: u64 = 10_000;
const GRACE_MAX_MS: u64 = 10 * 60_000;
/// Keeps a record small.
const MESSAGE_CHARACTERS_MAX: usize = 1000;

/// What a job does, and when.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Definition {
    /// The name of a [`Kind`](crate::Kind).
    pub kind: String,
    /// The arguments, in the format of the kind.
    pub spec: Value,
    /// The first due time. Later ones are whole intervals after it.
    pub start_ms: u64,
    /// `None` for a job that is done after one success.
    pub interval_ms: Option<u64>,
    /// Limits the job's rate.
    pub bytes_per_second: Option<u64>,
}

impl Definition {
    /// A job that runs once, without a limit.
    pub fn new(kind: &str, spec: Value, start_ms: u64) -> Self {
        Self { kind: kind.to_owned(), spec, start_ms, interval_ms: None, bytes_per_second: None }
    }
}

/// The right of one run to work on a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lease {
    /// The client id of the run's own connection, by which a successor fences it.
    pub client: u64,
    /// The worker's name.
    pub worker: String,
    /// Zero if the worker has abandoned the run.
    pub until_ms: u64,
}

/// How far a run is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The bytes that are processed, including those that needed no transfer.
    pub done: u64,
    /// Zero if the total is unknown.
    pub total: u64,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Outcome {
    /// When it ended.
    pub finished_ms: u64,
    /// Whether it succeeded.
    pub is_success: bool,
    /// What it did, or its error.
    pub message: String,
}

/// What a job is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// It is not due yet.
    Scheduled,
    /// It is due, and no worker runs it.
    Waiting,
    /// A worker holds its lease.
    Running,
    /// Its last run failed, and it will be tried again.
    Failed,
    /// An operator has paused it.
    Paused,
    /// It runs only once, and has succeeded.
    Done,
}

impl State {
    /// The name in output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Failed => "failed",
            Self::Paused => "paused",
            Self::Done => "done",
        }
    }
}

/// A change of a job. `client` is the id of a run's connection.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Event {
    /// A run takes the lease. It has fenced `fenced`, which must be the previous holder if there is one.
    Acquire { client: u64, worker: String, lease_ms: u64, fenced: Option<u64> },
    /// The holder extends its lease.
    Renew { client: u64, lease_ms: u64, progress: Progress },
    /// The holder saves what the next run needs to know.
    Checkpoint { client: u64, checkpoint: Value },
    /// The holder's run has ended, with a summary or an error.
    Finish { client: u64, result: Result<String, String> },
    /// The holder has stopped in the middle. Its requests may still be in flight, so its successor fences it.
    Abandon { client: u64 },
    /// No run begins, and the current one stops.
    Pause,
    /// Ends a pause.
    Resume,
    /// Makes the job due at once. Its later due times do not change.
    Trigger,
    /// Replaces the definition with one of the same kind. The checkpoint stays.
    Redefine(Definition),
    /// The holder has found that nothing is left to repeat. The job is done after its next success.
    Conclude { client: u64 },
}

/// The record of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    version: u32,
    definition: Definition,
    /// Stays in the past until a run succeeds. `None` when the job is done.
    due_ms: Option<u64>,
    is_paused: bool,
    lease: Option<Lease>,
    checkpoint: Value,
    progress: Progress,
    last: Option<Outcome>,
    last_success_ms: Option<u64>,
    successes: u64,
    /// Since the last success.
    failures: u32,
    retry_ms: u64,
    /// How often an operator has made the job due or redefined it.
    #[serde(default, skip_serializing_if = "is_zero")]
    triggers: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Job {
    /// A job that has never run.
    pub fn new(definition: Definition) -> Self {
        Self {
            version: VERSION,
            due_ms: Some(definition.start_ms),
            definition,
            is_paused: false,
            lease: None,
            checkpoint: Value::Null,
            progress: Progress::default(),
            last: None,
            last_success_ms: None,
            successes: 0,
            failures: 0,
            retry_ms: 0,
            triggers: 0,
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        let job: Self =
            serde_json::from_slice(bytes).map_err(|error| Error::damaged(format!("invalid record: {error}")))?;
        if job.version != VERSION || job.definition.interval_ms == Some(0) {
            return Err(Error::damaged(format!("unsupported record of version {}", job.version)));
        }
        Ok(job)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a record has only text as keys")
    }

    /// Applies an event. Fails with `Exists`, and changes nothing, if the job's state does not allow it.
    pub fn handle(&mut self, event: Event, now_ms: u64) -> Result<()> {
        match event {
            Event::Acquire { client, worker, lease_ms, fenced } => {
                if !self.is_claimable(now_ms) || self.lease.as_ref().is_some_and(|lease| Some(lease.client) != fenced) {
                    return Err(Error::exists("the job is not due, or another worker has taken it"));
                }
                self.lease = Some(Lease { client, worker, until_ms: now_ms + lease_ms });
                self.progress = Progress::default();
            }
            Event::Renew { client, lease_ms, progress } => {
                self.lease_of(client)?.until_ms = now_ms + lease_ms;
                self.progress = progress;
            }
            Event::Checkpoint { client, checkpoint } => {
                self.lease_of(client)?;
                self.checkpoint = checkpoint;
            }
            Event::Finish { client, result } => {
                self.lease_of(client)?;
                self.finish(result, now_ms);
            }
            Event::Conclude { client } => {
                self.lease_of(client)?;
                self.definition.interval_ms = None;
            }
            Event::Abandon { client } => self.lease_of(client)?.until_ms = 0,
            Event::Pause => self.is_paused = true,
            Event::Resume if self.is_paused => {
                // The pause does not make the job overdue.
                (self.is_paused, self.due_ms) = (false, self.due_ms.map(|due_ms| due_ms.max(now_ms)));
            }
            Event::Resume => {}
            Event::Trigger => match self.state(now_ms) {
                state @ (State::Running | State::Paused) => {
                    return Err(Error::exists(format!("it is {}", state.name())));
                }
                _ => {
                    (self.due_ms, self.retry_ms) = (Some(self.due_ms.unwrap_or(now_ms).min(now_ms)), 0);
                    self.triggers += 1;
                }
            },
            Event::Redefine(definition) => {
                if definition.kind != self.definition.kind {
                    return Err(Error::exists(format!("it is a job of the kind `{}`", self.definition.kind)));
                }
                (self.due_ms, self.retry_ms, self.failures) = (Some(definition.start_ms), 0, 0);
                self.definition = definition;
                // The next run must not continue an attempt that had other arguments.
                self.triggers += 1;
                // The current run has the old arguments. It loses its lease at its next renewal.
                self.lease.iter_mut().for_each(|lease| lease.until_ms = 0);
            }
        }
        self.assert_invariants();
        Ok(())
    }

    fn lease_of(&mut self, client: u64) -> Result<&mut Lease> {
        let lease = self.lease.as_mut().filter(|lease| lease.client == client && lease.until_ms > 0);
        lease.ok_or_else(|| Error::exists("this run no longer has the job's lease"))
    }

    fn finish(&mut self, result: Result<String, String>, now_ms: u64) {
        let (is_success, Definition { start_ms, interval_ms, .. }) = (result.is_ok(), &self.definition);
        if is_success {
            // Due times that were missed are skipped.
            self.due_ms = interval_ms.map(|interval| match now_ms.checked_sub(*start_ms) {
                Some(elapsed) => (now_ms - elapsed % interval).saturating_add(interval),
                None => *start_ms,
            });
            (self.last_success_ms, self.successes, self.failures) = (Some(now_ms), self.successes + 1, 0);
            self.retry_ms = 0;
        } else {
            let pause_ms = BACKOFF.pause(self.failures).as_secs() * 1000;
            self.retry_ms = now_ms + pause_ms.min(interval_ms.unwrap_or(u64::MAX));
            self.failures = self.failures.saturating_add(1);
        }
        let message = result.unwrap_or_else(|error| error).chars().take(MESSAGE_CHARACTERS_MAX).collect();
        (self.last, self.lease) = (Some(Outcome { finished_ms: now_ms, is_success, message }), None);
    }

    fn assert_invariants(&self) {
        assert!(self.lease.is_none() || self.due_ms.is_some(), "a job that is done has no lease");
        assert!(self.due_ms.is_some() || self.definition.interval_ms.is_none(), "a repeated job is never done");
    }

    /// Whether a worker may take the job now, after fencing the holder of [`Self::lease`].
    pub fn is_claimable(&self, now_ms: u64) -> bool {
        matches!(self.state(now_ms), State::Waiting | State::Failed)
            && self.next_run_ms().is_some_and(|next| next <= now_ms)
    }

    /// What the job is doing.
    pub fn state(&self, now_ms: u64) -> State {
        match self.due_ms {
            None => State::Done,
            _ if self.is_paused => State::Paused,
            _ if self.lease.as_ref().is_some_and(|lease| now_ms < lease.until_ms) => State::Running,
            _ if self.failures > 0 => State::Failed,
            Some(due_ms) if due_ms <= now_ms => State::Waiting,
            Some(_) => State::Scheduled,
        }
    }

    /// When the job will be overdue unless its record changes, and why. Renewals change the result only seldom.
    ///
    /// A failure has no grace period if the checkpoint has `"needs_operator": true`, because no retry ends it.
    pub fn deadline(&self) -> Option<(u64, String)> {
        let (due_ms, interval_ms) = (self.due_ms.filter(|_| !self.is_paused)?, self.definition.interval_ms);
        let grace_ms = interval_ms.unwrap_or(u64::MAX).saturating_mul(2).clamp(GRACE_MIN_MS, GRACE_MAX_MS);
        let (late_ms, cause) = match (&self.last, &self.lease) {
            (Some(last), _) if self.failures > 0 => (due_ms, format!("fails: {:.300}", last.message)),
            (_, Some(Lease { worker, until_ms, .. })) if *until_ms > 0 => {
                let next_ms = due_ms.saturating_add(interval_ms.unwrap_or(u64::MAX));
                match until_ms.next_multiple_of(grace_ms) {
                    lost_ms if lost_ms < next_ms => (lost_ms, format!("has lost its worker {worker}")),
                    _ => (next_ms, format!("has not finished within its interval on the worker {worker}")),
                }
            }
            _ => (due_ms, "waits for a worker; if none is free, start one with `ika job worker`".to_owned()),
        };
        let needs_operator = self.failures > 0 && self.checkpoint["needs_operator"] == true;
        Some((if needs_operator { 0 } else { late_ms.saturating_add(grace_ms) }, cause))
    }

    /// Whether the job's [deadline](Self::deadline) has passed.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.deadline().is_some_and(|(overdue_ms, _)| overdue_ms <= now_ms)
    }

    /// The job as commands and the REST API show it.
    pub fn describe(&self, name: &str, now_ms: u64) -> Value {
        let (definition, state) = (&self.definition, self.state(now_ms));
        let lease = self.lease().filter(|_| state == State::Running);
        let next_run_ms = self.next_run_ms().filter(|_| !matches!(state, State::Running | State::Paused));
        json!({
            "name": name, "kind": definition.kind, "arguments": definition.spec, "interval_ms": definition.interval_ms,
            "bytes_per_second": definition.bytes_per_second, "state": state.name(), "overdue": self.is_overdue(now_ms),
            "next_run_ms": next_run_ms, "worker": lease.map(|lease| &lease.worker),
            "progress": lease.map(|_| self.progress), "last_result": self.last,
            "last_success_ms": self.last_success_ms, "successes": self.successes, "failures": self.failures,
        })
    }

    /// Equal for all attempts at one due time. It changes with each success, trigger, definition and interval.
    pub(crate) fn occurrence(&self, now_ms: u64) -> [u64; 3] {
        let Definition { start_ms, interval_ms, .. } = self.definition;
        [start_ms, self.successes + self.triggers, now_ms.saturating_sub(start_ms) / interval_ms.unwrap_or(u64::MAX)]
    }

    /// Whether the last attempt has failed, no operator has triggered the job since, and it was due at `time_ms`.
    pub(crate) fn has_failed_since(&self, time_ms: u64) -> bool {
        self.retry_ms > 0 && self.due_ms.is_some_and(|due_ms| due_ms <= time_ms)
    }

    /// What the job does, and when.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// When the next run or attempt may begin. `None` when the job is done.
    pub fn next_run_ms(&self) -> Option<u64> {
        self.due_ms.map(|due_ms| due_ms.max(self.retry_ms))
    }

    /// The lease of the current run, or of one that was interrupted.
    pub fn lease(&self) -> Option<&Lease> {
        self.lease.as_ref()
    }

    /// What the last run has saved. It is kept from one due time to the next.
    pub fn checkpoint(&self) -> &Value {
        &self.checkpoint
    }

    /// As of the last renewal.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// How the last run ended.
    pub fn last_outcome(&self) -> Option<&Outcome> {
        self.last.as_ref()
    }

    /// When a run last succeeded.
    pub fn last_success_ms(&self) -> Option<u64> {
        self.last_success_ms
    }

    /// The number of successful runs.
    pub fn successes(&self) -> u64 {
        self.successes
    }

    /// The number of failed runs since the last success.
    pub fn failures(&self) -> u32 {
        self.failures
    }
}
