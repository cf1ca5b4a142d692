//! The worker: takes the jobs that are due, renews their leases and records their results.
//!
//! A worker that has been silent for about 40 s is fenced, and another one continues its runs. A failed run is repeated
//! at intervals that grow from 10 s to 15 minutes. Missed due times cause one run.

use std::{cell::RefCell, collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use async_trait::async_trait;
use client::{ClientId, Cluster, Error, ErrorKind, Result};
use futures::{StreamExt, stream::FuturesUnordered};
use platform::pause;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use telemetry::{CounterBy, Gauge, MetricRegistry};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, timeout},
};

use crate::{Event, Job, Jobs, Meter, State};

/// How often the records are read while the cluster has jobs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the published deadlines are compared with the records, if this worker changes nothing.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(30);
/// How long a worker that stops waits for the cluster to accept the end of its leases.
const SHUTDOWN_MAX: Duration = Duration::from_secs(5);

/// One kind of job.
#[async_trait(?Send)]
pub trait Kind {
    /// The value of [`Definition::kind`](crate::Definition::kind).
    fn name(&self) -> &'static str;

    /// Does the work of one due time, and returns one line on what it did. The future may be dropped at any point.
    ///
    /// All access to the cluster must go through [`Run::cluster`], so that a fence covers it. A request to another
    /// system may arrive after a successor's, and must then be harmless.
    async fn run(&self, run: &Run<'_>) -> Result<String>;
}

/// What a [`Kind`] gets for one run.
#[derive(Debug)]
pub struct Run<'a> {
    jobs: &'a Jobs,
    name: &'a str,
    job: Job,
    cluster: Cluster,
    meter: Meter,
    occurrence: [u64; 3],
}

impl Run<'_> {
    /// The job's name.
    pub fn name(&self) -> &str {
        self.name
    }

    /// A connection of this run alone.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Reports the progress and applies the rate limit.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Equal for all attempts at one due time. A checkpoint can hold it to tell a continuation from a new beginning.
    pub fn occurrence(&self) -> [u64; 3] {
        self.occurrence
    }

    /// Whether this run is the automatic retry of a failed attempt that ran at `time_ms`, in the same interval.
    pub fn retries_attempt_at(&self, time_ms: u64) -> bool {
        self.job.has_failed_since(time_ms) && self.job.occurrence(time_ms) == self.occurrence
    }

    /// `None` for a job that runs once.
    pub fn interval_ms(&self) -> Option<u64> {
        self.job.definition().interval_ms
    }

    /// The job's arguments.
    pub fn spec<T: DeserializeOwned>(&self) -> Result<T> {
        T::deserialize(&self.job.definition().spec)
            .map_err(|error| Error::invalid(format!("invalid arguments: {error}")))
    }

    /// The checkpoint at the start of this run, or the default if there is none.
    pub fn checkpoint<T: DeserializeOwned + Default>(&self) -> Result<T> {
        let stored = <Option<T> as serde::Deserialize>::deserialize(self.job.checkpoint());
        stored.map(Option::unwrap_or_default).map_err(|error| Error::damaged(format!("invalid checkpoint: {error}")))
    }

    /// Ends the repetition of the job: it is done after its next success. Fails if the run has lost its lease.
    pub async fn conclude(&self) -> Result<()> {
        self.jobs.apply(self.name, Event::Conclude { client: self.cluster.client_id().0 }).await.map(drop)
    }

    /// Stores a checkpoint of up to 24 KiB durably. Fails if the run has lost its lease.
    pub async fn save_checkpoint(&self, checkpoint: &impl Serialize) -> Result<()> {
        let checkpoint: Value = serde_json::to_value(checkpoint).map_err(|error| Error::internal(error.to_string()))?;
        self.jobs.apply(self.name, Event::Checkpoint { client: self.cluster.client_id().0, checkpoint }).await.map(drop)
    }
}

/// How a worker behaves.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WorkerSettings {
    /// Shown as the holder of its leases.
    pub name: String,
    /// The jobs that it runs at once. One job of each kind may start beyond that, so that no kind holds up the others.
    pub jobs_max: usize,
    /// How long it may be silent before another worker takes its jobs. It renews six times in that period.
    pub lease: Duration,
}

impl WorkerSettings {
    /// Four jobs at once, and leases of 30 seconds.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), jobs_max: 4, lease: Duration::from_secs(30) }
    }
}

struct Metrics {
    registry: Arc<MetricRegistry>,
    running: Gauge,
    overdue: Gauge,
    successes: CounterBy,
    failures: CounterBy,
    takeovers: CounterBy,
    transferred: CounterBy,
}

impl Metrics {
    fn new() -> Self {
        let registry = Arc::new(MetricRegistry::new("ika_job"));
        Self {
            running: registry.gauge("running", "", "Jobs that this worker is running"),
            overdue: registry.gauge("overdue", "", "Jobs of the cluster that are overdue"),
            successes: registry.counter_by("successes", "", "name", "Runs that succeeded"),
            failures: registry.counter_by("failures", "", "name", "Runs that failed"),
            takeovers: registry.counter_by("takeovers", "", "name", "Runs that began by fencing an interrupted one"),
            transferred: registry.counter_by("transferred", "bytes", "name", "Bytes that runs have read or written"),
            registry,
        }
    }
}

/// Runs jobs. A cluster may have any number of workers.
pub struct Worker {
    cluster: Cluster,
    jobs: Jobs,
    settings: WorkerSettings,
    kinds: Vec<Box<dyn Kind>>,
    metrics: Metrics,
    /// The kind of each running job, by its name.
    running: RefCell<BTreeMap<String, String>>,
    /// Notified when this worker has changed a deadline.
    changed: Notify,
}

impl std::fmt::Debug for Worker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Worker({})", self.settings.name)
    }
}

impl Worker {
    /// The worker leaves jobs of other kinds alone.
    pub fn new(cluster: &Cluster, settings: WorkerSettings, kinds: Vec<Box<dyn Kind>>) -> Self {
        let (cluster, jobs, metrics) = (cluster.clone(), Jobs::new(cluster), Metrics::new());
        Self { cluster, jobs, settings, kinds, metrics, running: RefCell::default(), changed: Notify::new() }
    }

    /// The worker's metrics.
    pub fn metrics(&self) -> Arc<MetricRegistry> {
        Arc::clone(&self.metrics.registry)
    }

    /// Runs until `shutdown` completes, and then gives its jobs up. Fails if the cluster refuses this client.
    pub async fn run(&self, shutdown: impl Future<Output = ()>) -> Result<()> {
        let ((stop, stopped), (due, mut found)) = (watch::channel(false), mpsc::channel(1));
        let mut attempts = FuturesUnordered::new();
        let run_found = async {
            loop {
                tokio::select! {
                    Some((name, job)) = found.recv() => attempts.push(self.attempt(name, job, stopped.clone())),
                    Some(()) = attempts.next() => {}
                    else => break,
                }
            }
        };
        let outcome = tokio::select! {
            () = shutdown => Ok(()),
            () = run_found => Ok(()),
            error = self.poll(&due) => Err(error),
            never = self.publish() => match never {},
        };
        stop.send_replace(true);
        if timeout(SHUTDOWN_MAX, attempts.collect::<()>()).await.is_err() {
            tracing::warn!("the cluster does not reply; the leases of this worker will expire");
        }
        outcome
    }

    async fn publish(&self) -> Infallible {
        let mut has_adopted = false;
        loop {
            if !has_adopted {
                let adopted = self.jobs.adopt().await;
                has_adopted =
                    adopted.inspect_err(|error| tracing::warn!(%error, "cannot approve the jobs")) == Ok(true);
            }
            if let Err(error) = self.jobs.publish_deadlines().await {
                tracing::warn!(%error, "cannot publish the deadlines of the jobs");
            }
            // A change and the end of the interval both call for the next comparison.
            let _ = timeout(PUBLISH_INTERVAL, self.changed.notified()).await;
        }
    }

    async fn poll(&self, due: &mpsc::Sender<(String, Job)>) -> Error {
        let mut expired = BTreeMap::new();
        loop {
            match self.find_due(&mut expired).await {
                Ok(found) => {
                    for job in found {
                        self.running.borrow_mut().insert(job.0.clone(), job.1.definition().kind.clone());
                        drop(due.send(job).await);
                    }
                }
                Err(error) if error.kind == ErrorKind::Denied || self.cluster.is_blocklisted() => return error,
                Err(error) => {
                    tracing::warn!(%error, "cannot read the jobs");
                    pause(PUBLISH_INTERVAL).await;
                }
            }
            pause(POLL_INTERVAL).await;
        }
    }

    /// The jobs to take now. `expired` holds the time at which each expired lease was first seen.
    async fn find_due(&self, expired: &mut BTreeMap<(u64, u64), Instant>) -> Result<Vec<(String, Job)>> {
        let (listed, now_ms) = (self.jobs.list().await?, self.jobs.now_ms().await?);
        let mut jobs: Vec<_> = listed.into_iter().filter_map(|(name, job)| Some((name, job.ok()?))).collect();
        self.metrics.overdue.set(jobs.iter().filter(|(_, job)| job.is_overdue(now_ms)).count() as f64);
        let (running, seen) = (self.running.borrow(), std::mem::take(expired));
        self.metrics.running.set(running.len() as f64);
        jobs.retain(|(name, job)| {
            if running.contains_key(name) || !job.is_claimable(now_ms) || self.kind_of(job).is_none() {
                return false;
            }
            // After an outage of the cluster every lease has expired, and a live holder needs a moment to renew.
            job.lease().filter(|lease| lease.until_ms > 0).is_none_or(|lease| {
                let key = (lease.client, lease.until_ms);
                let since = *expired.entry(key).or_insert(seen.get(&key).copied().unwrap_or_else(Instant::now));
                since.elapsed() >= self.settings.lease / 3
            })
        });
        jobs.sort_by_key(|(_, job)| job.next_run_ms());
        let mut kinds: Vec<String> = running.values().cloned().collect();
        jobs.retain(|(_, job)| {
            let kind = &job.definition().kind;
            let may_start = kinds.len() < self.settings.jobs_max || !kinds.contains(kind);
            kinds.extend(may_start.then(|| kind.clone()));
            may_start
        });
        Ok(jobs)
    }

    fn kind_of(&self, job: &Job) -> Option<&dyn Kind> {
        self.kinds.iter().map(|kind| &**kind).find(|kind| kind.name() == job.definition().kind)
    }

    fn lease_ms(&self) -> u64 {
        u64::try_from(self.settings.lease.as_millis()).unwrap_or(u64::MAX / 2)
    }

    async fn attempt(&self, name: String, seen: Job, stopped: watch::Receiver<bool>) {
        match Box::pin(self.take_and_run(&name, &seen, stopped)).await {
            Ok(()) => {}
            // Another worker was faster or has taken over, or an operator has changed or cancelled the job.
            Err(error) if matches!(error.kind, ErrorKind::Exists | ErrorKind::NotFound) => {
                tracing::info!(%error, "left a job");
            }
            Err(error) => {
                tracing::warn!(job = name, %error, "cannot take a job or record its result");
                pause(self.settings.lease / 6).await;
            }
        }
        self.running.borrow_mut().remove(&name);
        self.changed.notify_one();
    }

    async fn take_and_run(&self, name: &str, seen: &Job, mut stopped: watch::Receiver<bool>) -> Result<()> {
        let cluster = self.cluster.connect_again().await?;
        let (client, fenced) = (cluster.client_id().0, seen.lease().map(|lease| lease.client));
        if let Some(predecessor) = fenced {
            cluster.blocklist(ClientId(predecessor)).await?;
        }
        let (worker, lease_ms) = (self.settings.name.clone(), self.lease_ms());
        let job = self.jobs.apply(name, Event::Acquire { client, worker, lease_ms, fenced }).await?;
        tracing::info!(job = name, fenced, "running a job");
        self.metrics.takeovers.with(name).add(fenced.is_some().into());
        self.changed.notify_one();
        let kind = self.kind_of(&job).ok_or_else(|| Error::exists("the job was replaced by one of another kind"))?;
        let (meter, occurrence) =
            (Meter::new(job.definition().bytes_per_second), job.occurrence(self.jobs.now_ms().await?));
        let run = Run { jobs: &self.jobs, name, job, cluster, meter, occurrence };
        let mut counted = 0;
        let work = async {
            self.jobs.check_approved(name, run.job.definition()).await?;
            kind.run(&run).await
        };
        let outcome = tokio::select! {
            result = work => Ok(Some(result)),
            ended = self.renew(&run, &mut counted) => ended.map(|()| None),
            _ = stopped.wait_for(|stopped| *stopped) => Ok(None),
        };
        self.metrics.transferred.with(name).add(run.meter.transferred() - counted);
        let Some(result) = outcome? else { return self.jobs.apply(name, Event::Abandon { client }).await.map(drop) };
        match &result {
            Ok(summary) => tracing::info!(job = name, summary, "a job succeeded"),
            Err(error) => tracing::warn!(job = name, %error, "a job failed"),
        }
        self.metrics.successes.with(name).add(result.is_ok().into());
        self.metrics.failures.with(name).add(result.is_err().into());
        self.jobs.apply(name, Event::Finish { client, result: result.map_err(|error| error.message) }).await.map(drop)
    }

    /// Ends when the job is paused. Fails when the lease is lost.
    async fn renew(&self, run: &Run<'_>, counted: &mut u64) -> Result<()> {
        let (client, lease_ms) = (run.cluster.client_id().0, self.lease_ms());
        loop {
            pause(self.settings.lease / 6).await;
            let transferred = run.meter.transferred();
            self.metrics.transferred.with(run.name).add(transferred - std::mem::replace(counted, transferred));
            match self.jobs.apply(run.name, Event::Renew { client, lease_ms, progress: run.meter.progress() }).await {
                Ok(job) if job.state(0) == State::Paused => return Ok(()),
                Ok(_) => self.changed.notify_one(),
                Err(error) if matches!(error.kind, ErrorKind::Exists | ErrorKind::NotFound) => return Err(error),
                Err(error) => tracing::warn!(job = run.name, %error, "cannot renew a lease"),
            }
        }
    }
}
