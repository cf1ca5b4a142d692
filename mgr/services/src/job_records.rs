//! Endpoints of jobs, and of the backups that they make.

use client::Result;
use jobs::{Event, Jobs};
use mgr::api::{
    Access::{Audited, View},
    Call, Endpoint, Reply,
    Verb::{Get, Post},
};
use serde_json::json;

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

async fn list(call: Call) -> Result<Reply> {
    data(Jobs::new(&call.cluster).describe_all().await?)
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
