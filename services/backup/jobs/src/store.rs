//! The records of all jobs: the omap of the object `jobs` in the pool `.jobs`, changed by compare-and-swap.
//!
//! The nearest deadlines are copied to the monitors' key `jobs/deadlines`, from which they raise `JOB_OVERDUE`.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use client::{
    ClientId, Cluster, CommandArguments, Comparison, Error, ErrorKind, Object, Result,
    records::{HOST_STATUS, JOB_DEADLINES},
};
use protection::records::Deadline;
use serde_json::{Value, json};
use types::{JOBS_POOL, Release};

use crate::{Definition, Event, Job, approval::uses_remote};

/// Jobs of a cluster. Every worker reads all of them at each poll.
const JOBS_MAX: usize = 1000;
/// The bytes of a job's arguments, and of its checkpoint.
const DOCUMENT_BYTES_MAX: usize = 24 << 10;
/// Keeps the monitors' value below its limit of 64 KiB.
const DEADLINES_MAX: usize = 40;
const NAME_BYTES_MAX: usize = 64;
const ATTEMPTS_MAX: usize = 32;

/// Checks the name of a job, or of another `thing` with the same rules.
pub fn check_name(thing: &str, name: &str) -> Result<()> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain && name.starts_with(char::is_alphanumeric) && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid {thing} name `{name}`: expected a letter or digit, then letters, digits or characters of -_., \
         {NAME_BYTES_MAX} at most"
    )))
}

/// An operator's interval in milliseconds, if it is within the limits.
pub fn interval_ms(every: Duration) -> Result<u64> {
    let interval_ms = u64::try_from(every.as_millis()).ok().filter(|it| (1000..=366 * 86_400_000).contains(it));
    interval_ms.ok_or_else(|| Error::invalid("invalid --every: expected 1s to 366d"))
}

fn check_size(what: &str, document: &Value) -> Result<()> {
    match document.to_string().len() {
        0..=DOCUMENT_BYTES_MAX => Ok(()),
        bytes => {
            Err(Error::invalid(format!("the job's {what} would have {bytes} bytes; the limit is {DOCUMENT_BYTES_MAX}")))
        }
    }
}

fn no_such_job(name: &str) -> Error {
    Error::not_found(format!("job `{name}` does not exist; `ika job ls` lists the jobs"))
}

/// The jobs of a cluster.
#[derive(Debug, Clone)]
pub struct Jobs {
    pub(crate) cluster: Cluster,
}

impl Jobs {
    /// Creates nothing; the pool appears with the first job.
    pub fn new(cluster: &Cluster) -> Self {
        Self { cluster: cluster.clone() }
    }

    /// The time to which all records refer.
    pub async fn now_ms(&self) -> Result<u64> {
        Ok(self.cluster.time().await?.confirmed_ms())
    }

    /// Whether a worker is known to run, or the cluster has managed hosts, which start one.
    pub async fn has_worker(&self) -> bool {
        let versions = self.cluster.command_as::<Value>("versions", CommandArguments::new()).await;
        versions.is_ok_and(|versions| versions.get("job").is_some())
            || self.cluster.record_names(HOST_STATUS).await.is_ok_and(|hosts| !hosts.is_empty())
    }

    /// Fails with `NotFound` before the first job.
    async fn object(&self) -> Result<Object> {
        if !self.cluster.map().pools.values().any(|pool| pool.name == JOBS_POOL) {
            return Err(Error::not_found("the cluster has no jobs"));
        }
        Ok(self.cluster.pool(JOBS_POOL).await?.using_reserve().object("jobs"))
    }

    /// All jobs by name. A record that cannot be decoded is listed with its error.
    pub async fn list(&self) -> Result<Vec<(String, Result<Job>)>> {
        let mut jobs: Vec<(String, Result<Job>)> = Vec::new();
        loop {
            let after = jobs.last().map(|(name, _)| name.clone()).unwrap_or_default();
            let page = match async { self.object().await?.omap_page(after, "", 200).await }.await {
                Err(error) if error.kind == ErrorKind::NotFound => return Ok(jobs),
                page => page?,
            };
            let decode = |(name, bytes): &(Vec<u8>, Bytes)| (String::from_utf8_lossy(name).into(), Job::decode(bytes));
            jobs.extend(page.entries.iter().map(decode));
            if !page.more || page.entries.is_empty() {
                return Ok(jobs);
            }
        }
    }

    /// All jobs, each as [`Job::describe`] shows it.
    pub async fn describe_all(&self) -> Result<Value> {
        let (jobs, now_ms) = (self.list().await?, self.now_ms().await?);
        let describe = |(name, job): (String, Result<Job>)| match job {
            Ok(job) => job.describe(&name, now_ms),
            Err(error) => json!({ "name": name, "state": "unreadable", "error": error.message }),
        };
        Ok(jobs.into_iter().map(describe).collect())
    }

    async fn load(&self, name: &str) -> Result<Bytes> {
        check_name("job", name)?;
        match async { self.object().await?.omap_values([name]).await }.await {
            Err(error) if error.kind == ErrorKind::NotFound => Err(no_such_job(name)),
            found => found?.into_values().next().ok_or_else(|| no_such_job(name)),
        }
    }

    /// Replaces or removes a record if it is still `old`, which is empty for a missing one.
    async fn swap(&self, name: &str, old: Bytes, new: Option<&Job>) -> Result<bool> {
        let guarded = self.object().await?.update().full_try().create().compare_omap(name, Comparison::Equal, old);
        let change = match new {
            Some(job) => guarded.omap_set(BTreeMap::from([(name.into(), job.encode().into())])),
            None => guarded.omap_remove([name]),
        };
        match change.run().await {
            Err(failure) if failure.error.kind == ErrorKind::Exists => Ok(false),
            outcome => outcome.map(|_| true).map_err(|failure| failure.error),
        }
    }

    /// One job.
    pub async fn get(&self, name: &str) -> Result<Job> {
        Job::decode(&self.load(name).await?).map_err(|error| error.context(format!("job `{name}`")))
    }

    /// Creates a job. If the name is taken, `replaces` redefines that job; otherwise the call fails with `Exists`.
    pub async fn create(&self, name: &str, definition: Definition, replaces: bool) -> Result<Job> {
        self.insert(name, Job::new(definition), replaces).await
    }

    /// Creates a job that no worker takes until it is resumed. Fails with `Exists` if the name is taken.
    pub async fn create_paused(&self, name: &str, definition: Definition) -> Result<()> {
        let mut job = Job::new(definition);
        job.handle(Event::Pause, 0)?;
        self.insert(name, job, false).await.map(drop)
    }

    /// An object beside the records, for state that is too large for one. Creates the pool if it is missing.
    pub async fn provide_object(&self, name: &str) -> Result<Object> {
        self.provide_pool().await?;
        Ok(self.cluster.pool(JOBS_POOL).await?.object(name))
    }

    async fn insert(&self, name: &str, job: Job, replaces: bool) -> Result<Job> {
        let definition = job.definition();
        check_name("job", name)?;
        check_size("arguments", &definition.spec)?;
        if definition.interval_ms.is_some_and(|interval_ms| interval_ms < 1000)
            || definition.bytes_per_second == Some(0)
        {
            return Err(Error::invalid("invalid job: expected an interval of at least 1s and a rate limit above zero"));
        }
        if !self.cluster.refresh_map().await?.daemons_support(Release::FOURTH) {
            return Err(Error::invalid("jobs need `require_osd_release` 4; finish the upgrade first"));
        }
        let mut jobs = self.list().await?;
        if jobs.is_empty() {
            self.provide_pool().await?;
        } else if replaces && jobs.iter().any(|(other, _)| other == name) {
            return self.control(name, Event::Redefine(definition.clone())).await;
        } else if jobs.len() >= JOBS_MAX {
            return Err(Error::full(format!("the limit of {JOBS_MAX} jobs is reached; cancel some first")));
        }
        let taken = || Error::exists(format!("job `{name}` already exists; add --replace to change it"));
        if jobs.iter().any(|(other, _)| other == name) {
            return Err(taken());
        }
        self.approve(name, definition, None).await?;
        if !self.swap(name, Bytes::new(), Some(&job)).await? {
            return Err(taken());
        }
        jobs.push((name.to_owned(), Ok(job.clone())));
        self.publish_deadlines_of(jobs).await.map(|()| job)
    }

    async fn provide_pool(&self) -> Result<()> {
        if self.object().await.is_err() {
            self.cluster
                .command_line(&["osd", "pool", "create", JOBS_POOL, "1", "--autoscale-mode", "off"], "")
                .await?;
        }
        self.cluster.command_line(&["osd", "pool", "application", "enable", JOBS_POOL, "jobs"], "").await?;
        self.cluster.wait_for(|map| map.pools.values().any(|pool| pool.name == JOBS_POOL)).await.map(drop)
    }

    /// Applies an operator's event, and updates the health check.
    pub async fn control(&self, name: &str, event: Event) -> Result<Job> {
        let is_redefined = matches!(event, Event::Redefine(_));
        if let Event::Redefine(definition) = &event {
            self.approve(name, definition, Some(self.get(name).await?.definition())).await?;
        }
        let job = self.apply(name, event).await?;
        if is_redefined && uses_remote(job.definition()) {
            self.withdraw_approvals(name, Some(job.definition())).await?;
        }
        self.publish_deadlines().await.map(|()| job)
    }

    /// Pauses a job. Unlike after [`Event::Pause`] alone, its run can change nothing in the cluster once this returns.
    pub async fn pause_and_fence(&self, name: &str) -> Result<()> {
        if let Some(lease) = self.control(name, Event::Pause).await?.lease() {
            self.cluster.blocklist(ClientId(lease.client)).await?;
        }
        Ok(())
    }

    pub(crate) async fn apply(&self, name: &str, event: Event) -> Result<Job> {
        if let Event::Checkpoint { checkpoint, .. } = &event {
            check_size("checkpoint", checkpoint)?;
        }
        for _ in 0..ATTEMPTS_MAX {
            let (old, in_job) = (self.load(name).await?, |error: Error| error.context(format!("job `{name}`")));
            let mut job = Job::decode(&old).map_err(in_job)?;
            job.handle(event.clone(), self.now_ms().await?).map_err(in_job)?;
            if self.swap(name, old, Some(&job)).await? {
                return Ok(job);
            }
        }
        Err(Error::retry(format!("job `{name}` is being changed concurrently")))
    }

    /// Fences the job's run, if it has one, and removes the job.
    pub async fn cancel(&self, name: &str) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let old = self.load(name).await?;
            if let Some(lease) = Job::decode(&old).ok().as_ref().and_then(Job::lease) {
                self.cluster.blocklist(ClientId(lease.client)).await?;
            }
            let is_approved = Job::decode(&old).is_ok_and(|job| uses_remote(job.definition()));
            if self.swap(name, old, None).await? {
                if is_approved {
                    self.withdraw_approvals(name, None).await?;
                }
                return self.publish_deadlines().await;
            }
        }
        Err(Error::retry(format!("job `{name}` is being changed concurrently")))
    }

    pub(crate) async fn publish_deadlines(&self) -> Result<()> {
        self.publish_deadlines_of(self.list().await?).await
    }

    /// Concurrent calls may leave an outdated value, which the next call of a worker corrects.
    async fn publish_deadlines_of(&self, jobs: Vec<(String, Result<Job>)>) -> Result<()> {
        let deadline = |(name, job): (String, Result<Job>)| match job {
            Ok(job) => job.deadline().map(|(overdue_ms, cause)| (overdue_ms, name, cause)),
            Err(error) => Some((0, name, format!("cannot run: {:.300}", error.message))),
        };
        let mut deadlines: Vec<_> = jobs.into_iter().filter_map(deadline).collect();
        deadlines.sort();
        let entry = |(overdue_ms, job, cause)| json!(Deadline::new(job, overdue_ms, cause));
        let text = deadlines.into_iter().take(DEADLINES_MAX).map(entry).collect::<Value>().to_string();
        let replace = |old: Option<&str>| Ok((old.is_some() || text != "[]").then(|| text.clone()));
        self.cluster.record(JOB_DEADLINES).update_text(replace).await.map(drop)
    }
}
