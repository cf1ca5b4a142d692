//! `ika job` and `ika schedule`

use backup::{SnapshotJob, SnapshotSpec};
use client::{Error, Result};
use jobs::{Definition, Event, Job, Jobs, Kind, State};
use serde_json::{Value, json};

use crate::{
    arguments::{JobVerb, Named, ScheduleVerb, Timing},
    coverage,
    invocation::Invocation,
    text::{bytes, duration, or_dash, table, time},
};

const DAY_MS: u64 = 86_400_000;

pub(crate) async fn run(call: &Invocation<'_>, verb: &JobVerb) -> Result<()> {
    let jobs = Jobs::new(call.cluster().await?);
    let (name, job) = match verb {
        JobVerb::Ls => return list(call, &jobs).await,
        JobVerb::Show(Named { job: name }) => {
            let (job, now_ms) = (jobs.get(name).await?, jobs.now_ms().await?);
            return call.console.show(|| details(name, &job, now_ms), || job.describe(name, now_ms));
        }
        JobVerb::Cancel(Named { job: name }) => {
            jobs.cancel(name).await?;
            coverage::publish(call).await?;
            return call.console.show(|| format!("Removed the job {name}."), || json!({ "name": name }));
        }
        JobVerb::Pause(Named { job }) => (job, jobs.control(job, Event::Pause).await?),
        JobVerb::Resume(Named { job }) => (job, jobs.control(job, Event::Resume).await?),
        JobVerb::Run(Named { job }) => (job, jobs.control(job, Event::Trigger).await?),
        JobVerb::Worker(_) => return Err(Error::internal("the worker runs as a daemon")),
    };
    show_state(call, name, &job, jobs.now_ms().await?).await
}

async fn show_state(call: &Invocation<'_>, name: &str, job: &Job, now_ms: u64) -> Result<()> {
    let has_worker = Jobs::new(call.cluster().await?).has_worker().await;
    let text = || match (job.state(now_ms), job.next_run_ms()) {
        (State::Scheduled | State::Failed | State::Waiting, Some(next_ms)) => {
            let when = if next_ms > now_ms { format!("at {}", time(next_ms)) } else { "now".to_owned() };
            cli_text::job::due_for(name, &when, has_worker)
        }
        (state, _) => format!("The job {name} is {}.", state.name()),
    };
    call.console.show(text, || job.describe(name, now_ms))
}

pub(crate) async fn schedule_snapshots(call: &Invocation<'_>, verb: &ScheduleVerb) -> Result<()> {
    let ScheduleVerb::Snapshot { job, sources, timing, keep } = verb;
    let spec = SnapshotSpec::new(sources.clone(), keep.clone())?;
    for source in sources {
        source.check_exists(call.cluster().await?).await?;
    }
    create_job(call, job, SnapshotJob.name(), json!(spec), Some(timing), None).await
}

/// Without `timing`, the job runs once.
pub(crate) async fn create_job(
    call: &Invocation<'_>,
    name: &str,
    kind: &str,
    spec: Value,
    timing: Option<&Timing>,
    limit: Option<u64>,
) -> Result<()> {
    let jobs = Jobs::new(call.cluster().await?);
    let now_ms = jobs.now_ms().await?;
    let mut definition = Definition::new(kind, spec, now_ms);
    definition.bytes_per_second = limit;
    if let Some(Timing { every, at, .. }) = timing {
        definition.interval_ms = Some(jobs::interval_ms(*every)?);
        definition.start_ms += at.map_or(0, |at_ms| (at_ms + DAY_MS - now_ms % DAY_MS) % DAY_MS);
    }
    let job = jobs.create(name, definition, timing.is_some_and(|timing| timing.replace)).await?;
    show_state(call, name, &job, now_ms).await
}

fn state_of(job: &Job, now_ms: u64) -> String {
    format!("{}{}", job.state(now_ms).name(), if job.is_overdue(now_ms) { ", overdue" } else { "" })
}

fn progress_of(job: &Job, now_ms: u64) -> Option<String> {
    let (lease, progress) = (job.lease().filter(|_| job.state(now_ms) == State::Running)?, job.progress());
    let amount = match (progress.done, progress.total) {
        (0, 0) => String::new(),
        (done, 0) => format!("{} ", bytes(done)),
        (done, total) => format!("{} of {} ", bytes(done), bytes(total.max(done))),
    };
    let left = backup::MoveJob::time_left(job, now_ms);
    let left = left.map(|left| format!(", about {} left", crate::text::age(left.as_secs().saturating_mul(1000))));
    Some(format!("{amount}on {}{}", lease.worker, left.unwrap_or_default()))
}

fn next_run_of(job: &Job, now_ms: u64) -> Option<u64> {
    job.next_run_ms().filter(|_| !matches!(job.state(now_ms), State::Running | State::Paused))
}

fn details(name: &str, job: &Job, now_ms: u64) -> String {
    let definition = job.definition();
    let last = job.last_outcome().map(|last| {
        format!(
            "{} at {}: {}",
            if last.is_success { "success" } else { "failure" },
            time(last.finished_ms),
            last.message
        )
    });
    let rows = [
        ("kind", Some(definition.kind.clone())),
        ("arguments", Some(definition.spec.to_string())),
        ("every", definition.interval_ms.map(duration)),
        ("limit", definition.bytes_per_second.map(|rate| format!("{}/s", bytes(rate)))),
        ("state", Some(state_of(job, now_ms))),
        ("progress", progress_of(job, now_ms)),
        ("next run", next_run_of(job, now_ms).map(time)),
        ("last result", last),
        ("last success", job.last_success_ms().map(time)),
    ];
    table(["name", name], rows.map(|(label, value)| [label.to_owned(), or_dash(value)]))
}

async fn list(call: &Invocation<'_>, jobs: &Jobs) -> Result<()> {
    if call.console.format.is_json() {
        return call.console.json(&jobs.describe_all().await?);
    }
    let (listed, now_ms) = (jobs.list().await?, jobs.now_ms().await?);
    let row = |(name, job): &(String, Result<Job>)| {
        let cells = match job {
            Ok(job) => [
                Some(job.definition().kind.clone()),
                Some(state_of(job, now_ms)),
                job.definition().interval_ms.map(duration),
                job.last_success_ms().map(time),
                next_run_of(job, now_ms).map(time),
                progress_of(job, now_ms),
            ],
            Err(_) => [None, Some("unreadable".to_owned()), None, None, None, None],
        };
        let [kind, state, every, last, next, progress] = cells.map(or_dash);
        [name.clone(), kind, state, every, last, next, progress]
    };
    let head = ["NAME", "KIND", "STATE", "EVERY", "LAST SUCCESS", "NEXT RUN", "PROGRESS"];
    call.console.data(&table(head, listed.iter().map(row)))
}
