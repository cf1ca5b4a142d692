//! Endpoints of managed hosts and their disks. The checks and refusals are those of the command line.

mod agent;
mod records;

use std::time::Duration;

use client::{Cluster, Error, ErrorKind, Result, records::DISK_REQUEST};
use local::hosts::{self, Host};
use mgr::api::{
    Access::{Audited, View},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use serde_json::{Value, json};
use tokio::time::timeout;
use types::OsdId;

pub use self::agent::{serve_disk_requests, serve_disk_requests_with};
use self::records::{Action, Operation, Request, State};
use crate::api::{data, done, function};

/// How long a call waits for a host's daemons, or for a dry run.
const PATIENCE: Duration = Duration::from_secs(25);
/// How long an agent may take to accept a request. Device names change, so a host that returns later must not run it.
const REQUEST_LIFETIME: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Held until an agent has accepted a request, because a host has room for one.
static REQUESTING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        (Get, "/managed-hosts"),
        &[],
        View,
        "List the managed hosts with their daemons, disks and disk operations",
        function!(list),
    ),
    Endpoint::new(
        (Post, "/managed-hosts/{host}/maintenance"),
        &[],
        Audited,
        "Stop a host's daemons if that is safe",
        function!(enter),
    ),
    Endpoint::new(
        (Delete, "/managed-hosts/{host}/maintenance"),
        &[],
        Audited,
        "Start a host's daemons again",
        function!(exit),
    ),
    Endpoint::new(
        (Post, "/managed-hosts/{host}/osds"),
        &["device", "encrypt?", "dry_run?"],
        Audited,
        "Begin `ika join --device` on a host",
        function!(add),
    ),
    Endpoint::new(
        (Post, "/managed-hosts/{host}/osds/{osd}/retire"),
        &["dry_run?"],
        Audited,
        "Begin `ika disk retire` on a host",
        function!(retire),
    ),
    Endpoint::new(
        (Post, "/managed-hosts/{host}/osds/{osd}/replace"),
        &["device?", "dry_run?"],
        Audited,
        "Begin `ika disk replace` on a host",
        function!(replace),
    ),
];

pub(crate) fn error_of(error: anyhow::Error) -> Error {
    let kind = error.downcast_ref::<Error>().map_or(ErrorKind::Internal, |cause| cause.kind);
    Error { kind, message: format!("{error:#}") }
}

async fn find(cluster: &Cluster, name: &str) -> Result<Host> {
    let found = hosts::list_hosts(cluster).await.map_err(error_of)?.into_iter().find(|host| host.name == name);
    found.ok_or_else(|| Error::not_found(format!("host {name} does not exist, or has no host agent")))
}

async fn list(call: Call) -> Result<Reply> {
    let (now_ms, mut rows) = (call.cluster.time().await?.now_ms(), Vec::new());
    for host in hosts::list_hosts(&call.cluster).await.map_err(error_of)? {
        let mut row = json!(host);
        row["report_age_ms"] = json!(now_ms.saturating_sub(host.status.reported_ms));
        let operations = Operation::load_all(&call.cluster, &host.name).await?;
        row["operations"] = json!(operations.iter().filter(|operation| !operation.is_dry_run).collect::<Vec<_>>());
        rows.push(row);
    }
    data(Value::Array(rows))
}

async fn enter(call: Call) -> Result<Reply> {
    change_state(call, hosts::HostState::Maintenance).await
}

async fn exit(call: Call) -> Result<Reply> {
    change_state(call, hosts::HostState::Active).await
}

async fn change_state(call: Call, state: hosts::HostState) -> Result<Reply> {
    let (cluster, name, runtime) =
        (call.cluster.clone(), call.text("host").to_owned(), tokio::runtime::Handle::current());
    // The futures of these commands are not `Send`.
    let change = move || {
        let mut last_line = String::new();
        let mut say = |line: &str| line.clone_into(&mut last_line);
        let changing = async {
            match state {
                hosts::HostState::Maintenance => hosts::enter_maintenance(&cluster, &name, &mut say).await,
                _ => hosts::exit_maintenance(&cluster, &name, &mut say).await,
            }
        };
        let outcome = runtime.block_on(async { timeout(PATIENCE, changing).await });
        (outcome.ok(), last_line)
    };
    let changed = tokio::task::spawn_blocking(change).await;
    let (outcome, last_line) = changed.map_err(|error| Error::internal(format!("change a host's state: {error}")))?;
    let name = call.text("host");
    match outcome {
        Some(outcome) => {
            outcome.map_err(error_of).and_then(|()| done(format!("host {name} is now in the state {state}")))
        }
        None if find(&call.cluster, name).await?.request.state == state => {
            done(format!("the state {state} was requested for host {name}; {last_line}"))
        }
        None => Err(Error::retry(format!("the state of host {name} was not changed; {last_line}"))),
    }
}

fn flag(call: &Call, name: &str) -> Result<bool> {
    let text = call.given(name).unwrap_or("false");
    text.parse().map_err(|_| Error::invalid(format!("invalid `{name}` `{text}`: expected true or false")))
}

fn osd(call: &Call) -> Result<OsdId> {
    let text = call.text("osd");
    text.parse().map(OsdId).map_err(|_| Error::invalid(format!("invalid OSD `{text}`: expected a number")))
}

async fn add(call: Call) -> Result<Reply> {
    request(&call, Action::Add { device: call.text("device").trim().to_owned(), encrypt: flag(&call, "encrypt")? })
        .await
}

async fn retire(call: Call) -> Result<Reply> {
    request(&call, Action::Retire { osd: osd(&call)? }).await
}

async fn replace(call: Call) -> Result<Reply> {
    let device = call.given("device").map(|device| device.trim().to_owned());
    request(&call, Action::Replace { osd: osd(&call)?, device }).await
}

/// Returns when the agent has begun the command, or has finished its dry run.
async fn request(call: &Call, action: Action) -> Result<Reply> {
    let (cluster, host) = (&call.cluster, find(&call.cluster, call.text("host")).await?.name);
    let (id, is_dry_run) = (client::generate_password()?, flag(call, "dry_run")?);
    let requesting = REQUESTING.lock().await;
    let expires_ms = cluster.time().await?.latest_ms() + REQUEST_LIFETIME.as_secs() * 1000;
    cluster
        .record(DISK_REQUEST.of(&host))
        .set(&json!(Request { id: id.clone(), expires_ms, is_dry_run, action }))
        .await?;
    let silent = |_| Error::retry(format!("the agent of host {host} does not reply, so nothing was changed"));
    let accepted =
        timeout(PATIENCE, wait_for(cluster, &host, |operation| operation.id == id)).await.map_err(silent)??;
    drop(requesting);
    let operation = match is_dry_run {
        true => {
            let has_ended = |operation: &Operation| operation.id == id && operation.state != State::Running;
            let slow = |_| Error::retry(format!("the checks on host {host} did not finish in time"));
            timeout(PATIENCE, wait_for(cluster, &host, has_ended)).await.map_err(slow)??
        }
        false => accepted,
    };
    let message = match operation.state {
        State::Running => format!("`{}` is running on host {host}", operation.command),
        State::Done => operation.output.join("\n"),
        State::Failed | State::Interrupted => return Err(Error::exists(operation.output.join("\n"))),
    };
    Ok(Reply::Json(message, json!(operation)))
}

async fn wait_for(cluster: &Cluster, host: &str, is_wanted: impl Fn(&Operation) -> bool) -> Result<Operation> {
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    loop {
        poll.tick().await;
        if let Some(operation) = Operation::load_all(cluster, host).await?.into_iter().find(&is_wanted) {
            return Ok(operation);
        }
    }
}
