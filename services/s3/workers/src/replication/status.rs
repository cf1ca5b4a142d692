//! The lag of each rule, and the worker that turns it into metrics and a health check and bounds the backlogs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use client::{ErrorKind, Result, records::S3_REPLICATION};
use futures::future::BoxFuture;
use protection::records::Deadline;
use s3_store::{
    Storage,
    replication::backlog::{Failure, Stream, add_lags},
};
use serde_json::{Value, json};
use telemetry::{Gauge, MetricRegistry};

use crate::{Progress, Worker};

/// Entries of one backlog above which it turns into a scan.
const BACKLOG_ENTRIES_MAX: usize = 20_000;
const INTERVAL: Duration = Duration::from_secs(10);
/// How long a destination may be unreachable before health warns.
const OUTAGE_MS_MAX: u64 = 60_000;
/// Keeps the value of [`REPLICATION_KEY`] below the monitors' limit of 64 KiB.
const PROBLEMS_MAX: usize = 20;
const DIVERGED: &str = "has diverged: one site has returned to an earlier state, and lacks versions that the other has; \
                        run `ika s3 replication resync` on each site that has a rule for the other";

/// How far one replication rule is behind.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleStatus {
    /// The source.
    pub bucket: String,
    /// The rule's id.
    pub rule: String,
    /// `REMOTE/BUCKET`
    pub destination: String,
    /// Versions whose data, tags or lock wait to be sent. While a scan runs, this is an estimate.
    pub pending: u64,
    /// The age of the oldest pending change.
    pub oldest_pending: Option<Duration>,
    /// Why the last attempt to reach the destination or to send a version failed.
    pub last_error: Option<String>,
    /// Versions that cannot be sent to the destination.
    pub failed: u64,
    /// Whether a scan of the bucket may still find versions to send.
    pub is_scanning: bool,
    /// Whether one of the two sites has returned to an earlier state since the last resync.
    pub has_diverged: bool,
    /// Why health warns of the rule, such as `is more than 15 minutes behind`.
    pub problem: Option<String>,
}

/// The rules of one stream. A backlog with more than `entries_max` entries is replaced with a scan.
pub(crate) async fn of_stream(
    storage: &Storage,
    stream: &Stream,
    failure: Option<Failure>,
    entries_max: usize,
) -> Result<Vec<RuleStatus>> {
    let bucket = storage.buckets.find(&stream.bucket).await?.filter(|bucket| bucket.id == stream.bucket_id);
    let Some(rules) = bucket.as_ref().map(|bucket| bucket.replication()).transpose()?.flatten() else {
        return Ok(Vec::new());
    };
    let (scan, entries) = (storage.backlogs.scan(stream).await?, storage.backlogs.entries(stream).await?);
    if entries.len() > entries_max {
        storage.backlogs.overflow(stream, &scan, &entries).await?;
    }
    let has_diverged = storage.backlogs.continuity(stream).await?.is_some_and(|it| it.under(rules).has_diverged);
    let (mut lags, now_ms) = (scan.dropped.clone(), storage.clock.now().confirmed_ms());
    add_lags(&mut lags, &entries);
    let ids: Vec<&String> = rules.rules_to(stream.destination).map(|rule| &rule.id).collect();
    let lasting = failure.as_ref().filter(|it| !it.is_transient || now_ms > it.since_ms + OUTAGE_MS_MAX);
    let statuses = rules.rules_to(stream.destination).map(|rule| {
        // The first rule inherits the changes of rules that have been renamed.
        let is_own = |id: &String| *id == rule.id || (rule.id == *ids[0] && !ids.contains(&id));
        let own = || lags.iter().filter(|(id, lag)| is_own(id) && lag.changes > 0).map(|(_, lag)| lag);
        let age_ms = own().map(|lag| now_ms.saturating_sub(lag.oldest_ms)).max();
        let is_late = age_ms > Some(u64::from(rule.lag_minutes) * 60_000);
        let problem = (lasting.map(|failure| format!("fails: {}", failure.message)))
            .or_else(|| has_diverged.then(|| DIVERGED.to_owned()))
            .or_else(|| (scan.failed > 0).then(|| "has versions that cannot be replicated".to_owned()))
            .or_else(|| is_late.then(|| format!("is more than {} minutes behind", rule.lag_minutes)));
        RuleStatus {
            bucket: stream.bucket.clone(),
            rule: rule.id.clone(),
            destination: rule.destination.to_string(),
            pending: own().map(|lag| lag.changes).sum(),
            oldest_pending: age_ms.map(Duration::from_millis),
            last_error: failure.as_ref().map(|failure| failure.message.clone()),
            failed: scan.failed,
            is_scanning: scan.cursor.is_some() || scan.generation != rules.generation,
            has_diverged,
            problem,
        }
    });
    Ok(statuses.collect())
}

/// All streams, each with its failure and whether it is awake, has failed versions or has diverged.
async fn streams(storage: &Storage) -> Result<BTreeMap<Stream, (Option<Failure>, bool)>> {
    let awake: BTreeSet<Stream> = storage.backlogs.awake().await?.into_iter().map(|(stream, _)| stream).collect();
    let mut streams: BTreeMap<_, _> = awake.iter().map(|stream| (stream.clone(), (None, true))).collect();
    for record in storage.backlogs.records().await? {
        let needs_attention = awake.contains(&record.stream) || record.failed > 0;
        streams.insert(record.stream, (record.failure, needs_attention));
    }
    Ok(streams)
}

/// Every enabled rule, by bucket.
pub fn of_all_rules(storage: &Storage) -> BoxFuture<'_, Result<Vec<RuleStatus>>> {
    Box::pin(async move {
        let mut statuses = Vec::new();
        for (stream, (failure, _)) in streams(storage).await? {
            statuses.extend(of_stream(storage, &stream, failure, usize::MAX).await?);
        }
        Ok(statuses)
    })
}

/// The gauges describe the whole cluster, so all gateways report the same values.
#[derive(Clone)]
pub(crate) struct StatusWorker {
    storage: Arc<Storage>,
    pending: Gauge,
    lag: Gauge,
    problems: Gauge,
    /// Whether the monitors may still have problems, although no stream is left.
    may_have_published: bool,
}

impl StatusWorker {
    pub fn new(storage: Arc<Storage>, registry: &MetricRegistry) -> Self {
        Self {
            storage,
            pending: registry.gauge("replication_pending", "", "Changes that wait for replication, in all buckets."),
            lag: registry.gauge("replication_lag", "seconds", "Age of the oldest change that waits for replication."),
            problems: registry.gauge("replication_problems", "", "Replication rules that fail or are late."),
            may_have_published: true,
        }
    }

    /// Concurrent calls may leave an outdated value, which the next call corrects.
    async fn publish(&self, statuses: &[RuleStatus]) -> Result<()> {
        let entry = |RuleStatus { bucket, rule, destination, problem, .. }: &RuleStatus| {
            let job = format!("{rule} of bucket {bucket} to {destination}");
            problem.as_ref().map(|cause| json!(Deadline::new(job, 0, format!("{cause:.400}"))))
        };
        let (cluster, problems) = (&self.storage.cluster, statuses.iter().filter_map(entry));
        let text = problems.take(PROBLEMS_MAX).collect::<Value>().to_string();
        let replace = |old: Option<&str>| Ok((old.is_some() || text != "[]").then(|| text.clone()));
        cluster.record(S3_REPLICATION).update_text(replace).await.map(drop)
    }
}

impl Worker for StatusWorker {
    fn name(&self) -> &'static str {
        "replication-status"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            let (streams, mut statuses) = (streams(&self.storage).await?, Vec::new());
            let has_streams = !streams.is_empty();
            for (stream, (failure, _)) in streams.into_iter().filter(|(_, (_, needs_attention))| *needs_attention) {
                statuses.extend(of_stream(&self.storage, &stream, failure, BACKLOG_ENTRIES_MAX).await?);
            }
            let count = |count: u64| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
            self.pending.set(count(statuses.iter().map(|status| status.pending).sum()));
            self.lag.set(
                statuses.iter().filter_map(|status| status.oldest_pending).max().unwrap_or_default().as_secs_f64(),
            );
            self.problems.set(count(statuses.iter().filter(|status| status.problem.is_some()).count() as u64));
            if has_streams || self.may_have_published {
                match self.publish(&statuses).await {
                    // A key that was made by hand needs no access to the monitors' store before replication is used.
                    Err(error) if error.kind == ErrorKind::Denied && !has_streams => {}
                    published => published?,
                }
            }
            self.may_have_published = has_streams;
            Ok(Progress::Idle(INTERVAL))
        })
    }
}
