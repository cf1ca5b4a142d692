//! One run of a stream under its lease: passes over the backlog, several keys at once, with a step of the scan after each.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use client::{Error, ErrorKind, Result};
use s3_store::{
    Storage,
    buckets::BucketInfo,
    objects::records::random,
    replication::{
        Destination,
        backlog::{Entry, Failure, Record, Scan, Stream},
        continuity::Continuity,
    },
    timers::{pause, within},
};
use telemetry::clock::boot_clock_now;
use tokio::task::JoinSet;
use types::Time;

use super::{Replicator, keys::Sender, remotes};

const LEASE_MS: u64 = 20_000;
/// Also how soon a run ends after its remote was changed or revoked.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const KEYS_AT_ONCE: usize = 16;
/// Failed keys in a row after which a run ends.
const FAILURES_MAX: usize = 16;
/// The longest pause after a failure, of a stream and of one key.
const BACKOFF_MAX_MS: u64 = 30_000;
const IDLE_PAUSE: Duration = Duration::from_millis(500);
/// How long a run keeps its connections without work.
const LINGER_TIME: Duration = Duration::from_secs(2);
/// How long a run may last while other streams wait.
const SLICE_TIME: Duration = Duration::from_secs(60);
/// Other gateways write without new rules until their caches expire. A scan must begin after those writes.
const SCAN_DELAY: Duration = Duration::from_secs(2);

/// A due time beyond the longest pause was set before the clock stepped back.
pub(super) fn is_due(record: &Record, now_ms: u64) -> bool {
    !(now_ms + 1..=now_ms + 2 * BACKOFF_MAX_MS).contains(&record.due_ms)
}

/// `None` if the stream has no rule any more.
async fn bucket_of(storage: &Storage, stream: &Stream) -> Result<Option<(Arc<BucketInfo>, Destination)>> {
    let found = storage.buckets.find(&stream.bucket).await?;
    let Some(bucket) = found.filter(|bucket| bucket.id == stream.bucket_id) else { return Ok(None) };
    let rule = bucket.replication()?.and_then(|rules| rules.rules_to(stream.destination).next());
    Ok(rule.map(|rule| (Arc::clone(&bucket), rule.destination.clone())))
}

/// Compares the tokens of all streams, so that one without new versions reports a divergence too.
pub(super) async fn compare_tokens(replicator: Arc<Replicator>) -> Result<()> {
    for Record { stream, .. } in replicator.storage.backlogs.records().await? {
        // No version waits for this destination, so its outage is no problem yet.
        if let Err(error) = Box::pin(compare_token(&replicator, &stream)).await {
            tracing::info!(bucket = stream.bucket, %error, "cannot compare the replication token with a destination");
        }
    }
    Ok(())
}

async fn compare_token(replicator: &Arc<Replicator>, stream: &Stream) -> Result<()> {
    let storage = &replicator.storage;
    let Some(stored @ Continuity { confirmed: Some(token), offered: None, has_diverged: false, .. }) =
        storage.backlogs.continuity(stream).await?
    else {
        return Ok(());
    };
    let Some((bucket, destination)) = bucket_of(storage, stream).await? else { return Ok(()) };
    let Some(access) = remotes::access(storage, &bucket.owner, &destination).await? else { return Ok(()) };
    let sender =
        Sender::connect(Arc::clone(replicator), &bucket, destination, access.client()?, Arc::default()).await?;
    Ok(sender.compare_token(stored, token).await?)
}

enum End {
    /// Nothing was left to do after the wakeup with this number.
    Rested(Option<u64>),
    /// Work is left, for another run.
    Paused,
    /// The bucket or its rules for this destination are gone.
    Gone(Option<u64>),
}

struct Lease {
    replicator: Arc<Replicator>,
    stream: Stream,
    /// What the next write stores.
    draft: Mutex<Record>,
    end_ms: Arc<AtomicU64>,
    /// What the run has connected with.
    access: Mutex<Option<remotes::Access>>,
}

impl Lease {
    fn draft(&self) -> MutexGuard<'_, Record> {
        self.draft.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        self.replicator.storage.clock.now().confirmed_ms()
    }

    /// Stores the draft, due after `delay_ms`. Returns `None` if another gateway has taken the lease.
    async fn write(&self, old: Option<&Record>, delay_ms: u64) -> Result<Option<Record>> {
        let new = Record { due_ms: self.now_ms() + delay_ms, nonce: random()?, ..self.draft().clone() };
        let is_written = self.replicator.storage.backlogs.swap(&self.stream, old, Some(&new)).await?;
        self.end_ms.store(if is_written { new.due_ms } else { 0 }, Relaxed);
        Ok(is_written.then_some(new))
    }

    fn note_failure(&self, error: &Error) {
        let (now_ms, mut draft) = (self.now_ms(), self.draft());
        let since_ms = draft.failure.as_ref().map_or(now_ms, |failure| failure.since_ms);
        let is_transient = matches!(error.kind, ErrorKind::Retry | ErrorKind::RefreshMap | ErrorKind::Closed);
        draft.failure = Some(Failure { since_ms, message: format!("{:.600}", error.message), is_transient });
    }

    async fn bucket(&self) -> Result<Option<(Arc<BucketInfo>, Destination)>> {
        bucket_of(&self.replicator.storage, &self.stream).await
    }

    /// Whether the run may go on with the connection that it has.
    async fn is_still_allowed(&self) -> Result<bool> {
        let Some(used) = self.access.lock().unwrap_or_else(PoisonError::into_inner).clone() else { return Ok(true) };
        let Some((bucket, destination)) = self.bucket().await? else { return Ok(false) };
        Ok(remotes::access(&self.replicator.storage, &bucket.owner, &destination).await? == Some(used))
    }

    async fn work(&self) -> Result<End> {
        let storage = &self.replicator.storage;
        let wakeup = storage.backlogs.wakeup(&self.stream).await?;
        // Past the cache, which may be older than the wakeup.
        storage.buckets.look(&self.stream.bucket).await?;
        let Some((bucket, destination)) = self.bucket().await? else { return Ok(End::Gone(wakeup)) };
        let access = remotes::access(storage, &bucket.owner, &destination).await?;
        let access = access.ok_or_else(|| remotes::refusal(&bucket.owner, &destination))?;
        *self.access.lock().unwrap_or_else(PoisonError::into_inner) = Some(access.clone());
        let (replicator, end_ms) = (Arc::clone(&self.replicator), Arc::clone(&self.end_ms));
        let sender = Sender::connect(replicator, &bucket, destination, access.client()?, end_ms).await?;
        Passes::new(self, sender).run().await
    }
}

/// Takes the lease, unless the record has changed, and works until nothing is left or something fails.
pub(super) async fn run(replicator: Arc<Replicator>, stream: Stream, old: Option<Record>) -> Result<()> {
    let first = || Record { stream: stream.clone(), due_ms: 0, nonce: 0, cursor: Vec::new(), failure: None, failed: 0 };
    let (draft, (end_ms, access)) = (Mutex::new(old.clone().unwrap_or_else(first)), Default::default());
    let lease = Lease { replicator, stream, draft, end_ms, access };
    let (backlogs, stream) = (&lease.replicator.storage.backlogs, &lease.stream);
    let Some(mut stored) = lease.write(old.as_ref(), LEASE_MS).await? else { return Ok(()) };
    let mut working = Box::pin(lease.work());
    let outcome = loop {
        if let Some(outcome) = within(RENEWAL_INTERVAL, &mut working).await {
            break outcome;
        }
        let late = || Error::retry(format!("cannot renew the lease for the replication of `{}`", stream.bucket));
        let renewed = within(Duration::from_millis(LEASE_MS / 2), lease.write(Some(&stored), LEASE_MS)).await;
        stored = renewed.transpose()?.flatten().ok_or_else(late)?;
        // While the monitors are slow, the run goes on.
        match within(RENEWAL_INTERVAL, lease.is_still_allowed()).await {
            None | Some(Ok(true)) => {}
            Some(verdict) => break verdict.map(|_| End::Paused),
        }
    };
    drop(working);
    let (wakeup, delay_ms) = match &outcome {
        Ok(End::Gone(wakeup)) => {
            backlogs.destroy(stream).await?;
            backlogs.swap(stream, Some(&stored), None).await?;
            return backlogs.rest(stream, *wakeup).await;
        }
        Ok(End::Rested(wakeup)) => (*wakeup, 0),
        Ok(End::Paused) => (None, 0),
        Err(error) => {
            lease.note_failure(error);
            let since_ms = lease.draft().failure.as_ref().map_or(0, |failure| failure.since_ms);
            (None, (lease.now_ms().saturating_sub(since_ms) / 4).clamp(1000, BACKOFF_MAX_MS))
        }
    };
    lease.write(Some(&stored), delay_ms).await?;
    backlogs.rest(stream, wakeup).await?;
    outcome.map(drop).map_err(|error| error.context(format_args!("replication of `{}`", stream.bucket)))
}

struct Passes<'a> {
    lease: &'a Lease,
    sender: Arc<Sender>,
    scan: Scan,
    /// The id of the last entry that this pass has read. Empty before a pass.
    cursor: Vec<u8>,
    /// As it was before this pass.
    wakeup: Option<u64>,
    /// Whether this pass has found work, or has not seen the whole backlog.
    has_found: bool,
    /// The entries of one key each.
    waiting: VecDeque<Vec<Entry>>,
    running: JoinSet<(String, Result<()>)>,
    busy: BTreeSet<String>,
    /// Keys that are left out until `retry_at`.
    failed: BTreeSet<String>,
    retry_at: Time,
    failures_in_a_row: usize,
    last_error: Option<Error>,
}

impl<'a> Passes<'a> {
    fn new(lease: &'a Lease, sender: Sender) -> Self {
        let cursor = std::mem::take(&mut lease.draft().cursor);
        Self {
            lease,
            sender: Arc::new(sender),
            scan: Scan::default(),
            has_found: !cursor.is_empty(),
            cursor,
            wakeup: None,
            waiting: VecDeque::new(),
            running: JoinSet::new(),
            busy: BTreeSet::new(),
            failed: BTreeSet::new(),
            retry_at: boot_clock_now() + Duration::from_millis(BACKOFF_MAX_MS),
            failures_in_a_row: 0,
            last_error: None,
        }
    }

    /// Reads a page of the backlog. Returns whether a whole pass has found nothing that could be started.
    async fn refill(&mut self, bucket: &BucketInfo) -> Result<bool> {
        let (backlogs, stream) = (&self.lease.replicator.storage.backlogs, &self.lease.stream);
        let rules = bucket.replication()?.ok_or_else(|| Error::internal("a stream has no rules"))?;
        if self.cursor.is_empty() {
            self.wakeup = backlogs.wakeup(stream).await?;
            if boot_clock_now() >= self.retry_at {
                if std::mem::take(&mut self.failed).is_empty() {
                    (self.last_error, self.lease.draft().failure) = (None, None);
                }
                self.retry_at = boot_clock_now() + Duration::from_millis(BACKOFF_MAX_MS);
            }
        }
        self.scan = backlogs.scan(stream).await?;
        if self.scan.generation != rules.generation {
            // The cached bucket may be older than the scan, and new rules may be on their way.
            pause(SCAN_DELAY).await;
            let now = self.lease.replicator.storage.bucket_now(bucket).await?;
            if now.replication()? == Some(rules) {
                backlogs.change_scan(stream, |scan| scan.follow(rules, stream.destination)).await?;
            }
            return Ok(false);
        }
        self.lease.draft().failed = self.scan.failed + u64::from(self.sender.has_diverged.load(Relaxed));
        let (entries, more) = backlogs.page(stream, &self.cursor).await?;
        self.cursor = entries.last().filter(|_| more).map(Entry::id).unwrap_or_default();
        for entry in entries {
            match self.waiting.iter_mut().find(|entries| entries[0].key == entry.key) {
                Some(entries) => entries.push(entry),
                None if self.busy.contains(&entry.key) || self.failed.contains(&entry.key) => {}
                None => self.waiting.push_back(vec![entry]),
            }
        }
        self.has_found |= !self.waiting.is_empty();
        if more {
            return Ok(false);
        }
        if self.scan.cursor.is_some() {
            self.sender.scan_page(rules, &self.scan).await?;
            self.has_found = true;
        }
        Ok(!std::mem::take(&mut self.has_found))
    }

    fn start_keys(&mut self) {
        while self.running.len() < KEYS_AT_ONCE
            && let Some(entries) = self.waiting.pop_front()
        {
            let (sender, scan, key) = (Arc::clone(&self.sender), self.scan.clone(), entries[0].key.clone());
            self.lease.draft().cursor = entries[0].id();
            self.busy.insert(key.clone());
            self.running.spawn(async move {
                let outcome = sender.replicate(&key, &entries, scan).await;
                (key, outcome.map_err(Error::from))
            });
        }
    }

    /// Waits a moment for a key to end.
    async fn reap(&mut self) -> Result<()> {
        let Some(ended) = within(IDLE_PAUSE, self.running.join_next()).await.flatten() else { return Ok(()) };
        let (key, outcome) = ended.map_err(|error| Error::internal(error.to_string()))?;
        self.busy.remove(&key);
        // A destination that refuses one version is working, so the other keys must not wait for a pause.
        let is_working = outcome.as_ref().err().is_none_or(|error| error.kind == ErrorKind::Invalid);
        self.failures_in_a_row = if is_working { 0 } else { self.failures_in_a_row + 1 };
        if let Err(error) = outcome {
            let error = error.context(format_args!("{key:.200?}"));
            self.lease.note_failure(&error);
            self.failed.insert(key);
            self.last_error = Some(error);
        }
        Ok(())
    }

    async fn run(mut self) -> Result<End> {
        let (started, mut last_work) = (boot_clock_now(), boot_clock_now());
        loop {
            let must_yield =
                self.lease.replicator.is_crowded.load(Relaxed) && boot_clock_now().since(started) > SLICE_TIME;
            let is_ending = must_yield || self.failures_in_a_row >= FAILURES_MAX;
            let mut is_idle = false;
            if !is_ending {
                if self.waiting.is_empty() && self.running.len() < KEYS_AT_ONCE {
                    let Some((bucket, _)) = self.lease.bucket().await? else { return Ok(End::Paused) };
                    is_idle = self.refill(&bucket).await?;
                }
                self.start_keys();
            }
            if !self.running.is_empty() {
                if is_ending || is_idle || self.running.len() == KEYS_AT_ONCE {
                    self.reap().await?;
                }
                last_work = boot_clock_now();
            } else if is_ending {
                return self.last_error.map_or(Ok(End::Paused), Err);
            } else if is_idle {
                self.lease.draft().cursor.clear();
                if let Some(error) = self.last_error.filter(|_| !self.failed.is_empty()) {
                    return Err(error);
                }
                (self.last_error, self.lease.draft().failure) = (None, None);
                if boot_clock_now().since(last_work) >= LINGER_TIME {
                    Box::pin(self.sender.settle_token()).await?;
                    self.lease.draft().failed = self.scan.failed + u64::from(self.sender.has_diverged.load(Relaxed));
                    return Ok(End::Rested(self.wakeup));
                }
                pause(IDLE_PAUSE).await;
            }
        }
    }
}
