//! Endpoints of jobs, and of the backups that they make.

use client::{DashboardRole, Result};
use jobs::{Event, Jobs};
use mgr::api::{
    Access::{Audited, View},
    Call, Endpoint, Reply,
    Verb::{Get, Post},
};
use serde_json::{Value, json};

use crate::api::{data, done, function};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new((Get, "/jobs"), &[], View, "List the backup and snapshot jobs", function!(list)),
    Endpoint::new((Post, "/jobs/{name}/pause"), &[], Audited, "Pause a job", function!(pause)),
    Endpoint::new((Post, "/jobs/{name}/resume"), &[], Audited, "Resume a job", function!(resume)),
    Endpoint::new((Post, "/jobs/{name}/run"), &[], Audited, "Make a job due at once", function!(run)),
    Endpoint::new(
        (Get, "/backup"),
        &[],
        View,
        "Show what the backups cover; null without a schedule",
        function!(coverage),
    ),
];

/// An error can name a user's file or object, and the result of a migration also an access key.
fn hide_names(job: &mut Value) {
    let is_private = job["kind"] == "migration" || job["last_result"]["is_success"] == false;
    let outcome = if job["last_result"]["is_success"] == true { "succeeded" } else { "failed" };
    if is_private && let Some(message) = job.pointer_mut("/last_result/message") {
        *message = format!("{outcome}; only an administrator sees the details").into();
    }
}

async fn list(call: Call) -> Result<Reply> {
    let mut jobs = Jobs::new(&call.cluster).describe_all().await?;
    if call.account.role() != Some(DashboardRole::Admin) {
        jobs.as_array_mut().into_iter().flatten().for_each(hide_names);
    }
    data(jobs)
}

async fn coverage(call: Call) -> Result<Reply> {
    data(json!(backup::Status::read(&call.cluster).await?))
}

async fn control(call: Call, event: Event, state: &str) -> Result<Reply> {
    Jobs::new(&call.cluster).control(call.text("name"), event).await?;
    done(format!("job {} is {state}", call.text("name")))
}

async fn pause(call: Call) -> Result<Reply> {
    control(call, Event::Pause, "paused").await
}

async fn resume(call: Call) -> Result<Reply> {
    control(call, Event::Resume, "no longer paused").await
}

async fn run(call: Call) -> Result<Reply> {
    control(call, Event::Trigger, "due").await
}

#[cfg(test)]
#[test]
fn results_that_may_name_objects_are_hidden() {
    for (kind, is_success, is_shown) in [("backup", true, true), ("backup", false, false), ("migration", true, false)] {
        let mut job = json!({ "kind": kind, "last_result": { "is_success": is_success, "message": "jane.pdf" } });
        hide_names(&mut job);
        assert_eq!(job.to_string().contains("jane"), is_shown, "{job}");
    }
}
