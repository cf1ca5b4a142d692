//! The restores that the dashboard has begun. They outlast their calls, but not the manager.

use std::sync::{Mutex, MutexGuard, PoisonError};

use backup::Source;
use client::{Error, Result};
use jobs::Progress;
use mgr::api::{Call, Reply};
use serde::Serialize;
use serde_json::json;

use super::{
    program::{Ended, Invocation, read_json},
    read_backups, remote_of,
};
use crate::api::{data, flag};

/// The restores that the dashboard lists.
const LISTED_MAX: usize = 20;

/// Oldest first.
static RESTORES: Mutex<Vec<Restore>> = Mutex::new(Vec::new());
/// Held while a restore runs, so that two never write to one target.
static RESTORING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Running,
    Done,
    Failed,
}

#[derive(Serialize)]
struct Restore {
    remote: String,
    backup: String,
    path: Option<String>,
    to: Source,
    started_ms: u64,
    state: State,
    progress: Progress,
    /// The cause of a failure, or the command's remarks.
    output: Vec<String>,
}

fn restores() -> MutexGuard<'static, Vec<Restore>> {
    RESTORES.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) async fn list(_: Call) -> Result<Reply> {
    data(json!(*restores()))
}

/// The command would also write to a directory of this host, or replace the whole cluster's state.
async fn check_target(call: &Call, target: &Source) -> Result<()> {
    let (id, listed) = (call.text("backup"), read_backups(call).await?.result);
    let backup = listed.as_array().into_iter().flatten().find(|backup| backup["id"] == id);
    let missing = || Error::not_found(format!("backup `{id}` does not exist: expected its complete id"));
    let source: Source = backup.and_then(|backup| backup["source"].as_str()).ok_or_else(missing)?.parse()?;
    if !matches!(source, Source::Bucket(_) | Source::Image(_) | Source::Volume(..)) {
        return Err(Error::invalid(format!("the dashboard cannot restore {source}; use `ika backup restore`")));
    }
    if source.kind() != target.kind() {
        return Err(Error::invalid(format!("invalid target `{target}`: expected {}:NAME", source.kind())));
    }
    Ok(())
}

pub(super) async fn begin(call: Call) -> Result<Reply> {
    let (to, force) = (call.text("to").trim().parse::<Source>()?, flag(&call, "force")?);
    let restoring = RESTORING.try_lock().map_err(|_| Error::exists("another restore is running; wait for its end"))?;
    check_target(&call, &to).await?;
    let (remote, backup, path) = (remote_of(&call)?, call.text("backup"), call.given("path"));
    let invocation = Invocation::new(["backup", "restore"], &[remote, backup]);
    let mut invocation = invocation.flag("report-progress", true);
    invocation.on_progress = |progress| {
        if let Some(restore) = restores().last_mut() {
            restore.progress = progress;
        }
    };
    let invocation = invocation.option("to", Some(&to.to_string())).option("path", path).flag("force", force);
    let started_ms = call.cluster.time().await?.now_ms();
    let running = invocation.start(&call.cluster, read_json).await?;
    let message = format!("the restore to {to} has begun");
    let (remote, backup, path) = (remote.to_owned(), backup.to_owned(), path.map(str::to_owned));
    let (state, progress) = (State::Running, Progress::default());
    let restore = Restore { remote, backup, path, to, started_ms, state, progress, output: Vec::new() };
    let reply = Reply::Json(message, json!(restore));
    let mut all = restores();
    if all.len() == LISTED_MAX {
        all.remove(0);
    }
    all.push(restore);
    tokio::spawn(async move {
        let (state, output) = match running.await.and_then(Ended::succeeded) {
            Ok(printed) => {
                let notes = printed.result["notes"].as_array().into_iter().flatten().filter_map(|note| note.as_str());
                (State::Done, notes.map(|note| format!("note: {note}")).chain(printed.remarks).collect())
            }
            Err(error) => (State::Failed, vec![error.message]),
        };
        if let Some(restore) = restores().last_mut() {
            (restore.state, restore.output) = (state, output);
        }
        drop(restoring);
    });
    Ok(reply)
}
