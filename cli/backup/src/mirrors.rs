//! `ika mirror`

use std::time::Duration;

use backup::Remotes;
use client::{Cluster, Error, Result};
use jobs::check_name;
use mirror::{Mirror, MirrorJob, MirrorSpec, Operation, Resource, Role, Status};
use s3::replication::RuleStatus;
use serde_json::{Value, json};

use crate::{
    arguments::{Enable, MirrorVerb, Timing},
    backups::remark,
    invocation::Invocation,
    job_commands::create_job,
    text::{age, or_dash, table},
};

/// The kind of job, with the remotes of `ika remote`.
pub(crate) const MIRROR_JOB: MirrorJob =
    MirrorJob(|cluster, remote| Box::pin(async move { Remotes(cluster).get(remote).await?.cluster_config() }));

pub(crate) async fn run(call: &Invocation<'_>, verb: &MirrorVerb) -> Result<()> {
    let cluster = call.cluster().await?;
    let (resource, operation, done) = match verb {
        MirrorVerb::Enable(options) => return enable(call, cluster, options).await,
        MirrorVerb::Status { resources } => return show_status(call, cluster, resources).await,
        MirrorVerb::Demote { resource, no_wait } => return demote(call, cluster, resource, *no_wait).await,
        MirrorVerb::Promote { resource, force } => (resource, Operation::Promote { force: *force }, "Promoted"),
        MirrorVerb::Resync { resource } => (resource, Operation::RequestResync, "Requested a resync of"),
        MirrorVerb::Disable { resource, force } => {
            (resource, Operation::Disable { force: *force }, "Disabled the mirror of")
        }
    };
    let count = Box::pin(mirror::change_role(cluster, resource, operation)).await?;
    call.console
        .show(|| format!("{done} {}.", counted(resource, count)), || json!({ "name": resource, "count": count }))
}

fn counted(resource: &Resource, count: usize) -> String {
    match resource {
        Resource::Pool(_) => format!("{resource} (images: {count})"),
        Resource::FileSystem(_) => format!("{resource} (volumes: {count})"),
        _ => resource.to_string(),
    }
}

async fn enable(call: &Invocation<'_>, cluster: &Cluster, options: &Enable) -> Result<()> {
    let Enable { resource, remote, to, data_pool, every, rate, job, replace } = options;
    let mut spec = MirrorSpec::new(resource.clone(), remote);
    (spec.destination, spec.data_pool) = (to.as_ref().unwrap_or(resource).clone(), data_pool.clone());
    let peer = mirror::connect(&MIRROR_JOB.0(cluster, remote).await?).await;
    spec.check(cluster, &peer.map_err(|error| error.context(format!("remote `{remote}`")))?).await?;
    let mirrors = Mirror::list(cluster).await?;
    let existing = mirrors.iter().find(|mirror| mirror.spec.source == *resource).map(|mirror| &mirror.name);
    let name = job.as_ref().or(existing).cloned();
    let name = name.unwrap_or_else(|| format!("mirror-{}", resource.to_string().replace([':', '/'], "-")));
    check_name("job", &name).map_err(|error| error.context("choose a name with --job"))?;
    // A mirror has two sides, and a job mirrors one resource.
    if let Some(other) = mirrors.iter().find(|other| (other.name == name) != (other.spec.source == *resource)) {
        return Err(Error::exists(format!("the job {} already mirrors {}", other.name, other.spec.source)));
    }
    let overlaps = |other: &Resource| other != resource && (other.contains(resource) || resource.contains(other));
    if let Some(Mirror { name, spec, .. }) = mirrors.iter().find(|other| overlaps(&other.spec.source)) {
        let remedy = format!("after `ika job cancel {name}`, a new job continues from its copies");
        return Err(Error::exists(format!("the job {name} already mirrors {}; {remedy}", spec.source)));
    }
    mirror::subvolume_warning(cluster, resource).await?.inspect(|warning| remark(call, warning));
    let timing = Timing { every: *every, at: None, replace: *replace };
    create_job(call, &name, MirrorJob::KIND, json!(spec), Some(&timing), rate.limit).await
}

async fn demote(call: &Invocation<'_>, cluster: &Cluster, resource: &Resource, no_wait: bool) -> Result<()> {
    let count = Box::pin(mirror::change_role(cluster, resource, Operation::Demote)).await?;
    if let Some(job) = Mirror::of(cluster, resource).await?.filter(|_| !no_wait) {
        call.console.remark(&format!("Waiting for the last sync, which needs a worker for the job {}.", job.name));
        if let Some(error) = job.run_now(cluster, resource).await? {
            return Err(Error::retry(format!("{resource} is demoted, but its last sync has failed: {error}")));
        }
    }
    let rows = mirror::status(cluster, std::slice::from_ref(resource)).await?;
    if let Some(row) = rows.iter().find(|row| is_left_out(resource, &row.resource, row.role)) {
        let cause = if row.role.is_some() { "it is a primary" } else { row.error.as_deref().unwrap_or(row.state) };
        return Err(Error::retry(format!(
            "the peer may lack writes to {}: {cause}; demote {resource} again",
            row.resource
        )));
    }
    let is_synced = rows.iter().all(|row| row.role != Some(Role::Demoted));
    let omitted = mirror::subvolume_warning(cluster, resource).await?.inspect(|warning| remark(call, warning));
    let next = if is_synced && omitted.is_some() {
        "The peer has all its content, but not all subvolumes."
    } else if is_synced {
        "The peer has all its content."
    } else {
        "The peer does not have its last content. If the peer was promoted by force, `ika mirror resync` discards it."
    };
    let value = || json!({ "name": resource, "count": count, "synced": is_synced });
    call.console.show(|| format!("Demoted {}. {next}", counted(resource, count)), value)
}

/// Whether `found` is a part of `demoted` that may still be writable, such as an image that was created meanwhile.
fn is_left_out(demoted: &Resource, found: &Resource, role: Option<Role>) -> bool {
    matches!(found, Resource::Image(_) | Resource::Volume(..))
        && demoted.contains(found)
        && matches!(role, None | Some(Role::Primary))
}

/// An image, a volume, or a replication rule of a bucket.
#[derive(Default)]
struct Row {
    name: String,
    role: Option<&'static str>,
    state: &'static str,
    remote: Option<String>,
    lag_ms: Option<u64>,
    error: Option<String>,
    generation: Option<u64>,
    synced_ms: Option<u64>,
    rule: Option<String>,
    pending: Option<u64>,
}

impl From<Status> for Row {
    fn from(Status { resource, role, state, generation, remote, synced_ms, lag_ms, error, .. }: Status) -> Self {
        let (name, role) = (resource.to_string(), role.map(Role::name));
        Self { name, role, state, remote, lag_ms, error, generation, synced_ms, ..Self::default() }
    }
}

impl From<RuleStatus> for Row {
    fn from(rule: RuleStatus) -> Self {
        let age = rule.oldest_pending.or((!rule.is_scanning).then_some(Duration::ZERO));
        Self {
            name: format!("bucket:{}", rule.bucket),
            role: Some("source"),
            state: match rule.pending {
                _ if rule.has_diverged => "diverged",
                _ if rule.failed > 0 => "incomplete",
                _ if rule.is_scanning => "scanning",
                0 => "synced",
                _ => "copying",
            },
            remote: Some(rule.destination),
            lag_ms: age.and_then(|age| age.as_millis().try_into().ok()),
            error: rule.last_error.or(rule.problem.filter(|_| rule.has_diverged)),
            rule: Some(rule.rule),
            pending: Some(rule.pending),
            ..Self::default()
        }
    }
}

impl Row {
    fn to_json(&self) -> Value {
        json!({
            "name": self.name, "role": self.role, "state": self.state, "remote": self.remote, "lag_ms": self.lag_ms,
            "error": self.error, "generation": self.generation, "synced_ms": self.synced_ms, "rule": self.rule,
            "pending": self.pending,
        })
    }

    fn cells(&self) -> [String; 7] {
        let name = self.rule.as_ref().map_or_else(|| self.name.clone(), |rule| format!("{} ({rule})", self.name));
        let (role, pending) = (self.role.map(str::to_owned), self.pending.map(|pending| pending.to_string()));
        let (state, lag) = (Some(self.state.to_owned()), self.lag_ms.map(age));
        [Some(name), role, state, self.remote.clone(), lag, pending, self.error.clone()].map(or_dash)
    }
}

async fn show_status(call: &Invocation<'_>, cluster: &Cluster, resources: &[Resource]) -> Result<()> {
    let mut rows: Vec<Row> = Box::pin(mirror::status(cluster, resources)).await?.into_iter().map(Row::from).collect();
    if resources.is_empty() {
        rows.extend(Box::pin(s3::replication::status(cluster)).await?.into_iter().map(Row::from));
    }
    if call.console.format.is_json() {
        return call.console.json(&rows.iter().map(Row::to_json).collect());
    }
    call.console
        .data(&table(["NAME", "ROLE", "STATE", "REMOTE", "LAG", "PENDING", "ERROR"], rows.iter().map(Row::cells)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demotion_is_unfinished_while_one_of_its_parts_may_be_writable() {
        for (demoted, found, role, expected) in [
            ("pool:vms", "image:vms/new", Some(Role::Primary), true),
            ("pool:vms", "image:vms/unreadable", None, true),
            ("fs:home", "volume:home/new", Some(Role::Primary), true),
            ("pool:vms", "image:vms/old", Some(Role::Secondary), false),
            ("pool:vms", "image:vms/old", Some(Role::Demoted), false),
            ("pool:empty", "pool:empty", None, false),
            ("volume:home", "volume:home/omitted", None, false),
        ] {
            assert_eq!(is_left_out(&demoted.parse().unwrap(), &found.parse().unwrap(), role), expected, "{found}");
        }
    }
}
