//! `ika tell`: admin socket commands over the network.
//!
//! Daemons need no further listener: each keeps one poll open at the active manager. The manager replies to the poll with
//! a command, and the daemon's next poll carries the result.
//!
//! The manager waits four seconds for each daemon. It reaches the gateway `s3.ID` only if that uses the key
//! `client.s3.ID`.

mod agent;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use client::{Error, Result};
use futures::future::join_all;
use map::ClusterMap;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use telemetry::clock::boot_clock_now;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use types::{EntityKind, EntityName, Time};
use wire::{CommandAnswer, CommandRequest};

pub use self::agent::serve_tells;
use crate::{commands::reply, shared_state::lock};

/// The command with which daemons poll.
pub(crate) const POLL: &str = "tell poll";
/// The gateway `s3.ID` has the entity `client.s3.ID`.
pub(crate) const GATEWAY_PREFIX: &str = "s3.";
/// How long a poll stays open without a command. A daemon notices a new active manager within this time.
const POLL_LENGTH: Duration = Duration::from_secs(5);
/// The argument of a poll with the seconds for which it may stay open. It repeats the status of the previous reply.
const POLL_SECONDS: &str = "seconds";
/// How long a daemon has to reply. Clients wait five seconds for a monitor before they try another.
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);
/// Daemons that have not polled for this long are forgotten.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Commands that wait for one daemon.
const QUEUED_MAX: usize = 8;

/// The reply to a poll.
#[derive(Debug, Serialize, Deserialize)]
struct Task {
    id: u64,
    line: String,
}

/// The input of the poll that follows a task.
#[derive(Debug, Serialize, Deserialize)]
struct Completion {
    id: u64,
    result: Result<Value, String>,
}

type Waiting = oneshot::Sender<Result<Value, String>>;

#[derive(Debug)]
struct Mailbox {
    /// The start of the last poll, or else the creation of the mailbox.
    polled_at: Time,
    sender: mpsc::Sender<(String, Waiting)>,
    receiver: Arc<tokio::sync::Mutex<mpsc::Receiver<(String, Waiting)>>>,
    /// The task that the daemon is executing.
    running: Option<(u64, Waiting)>,
}

impl Mailbox {
    fn is_polled(&self) -> bool {
        Arc::strong_count(&self.receiver) > 1
    }
}

/// The length of a poll for which the manager has offered these seconds, or nothing.
fn poll_length(seconds: &str) -> Duration {
    seconds.parse::<u16>().map_or(POLL_LENGTH, |seconds| Duration::from_secs(seconds.into()))
}

/// The mailboxes of all daemons, by name.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    mailboxes: Mutex<BTreeMap<String, Mailbox>>,
}

impl Exchange {
    fn with_mailbox<T>(&self, daemon: &str, work: impl FnOnce(&mut Mailbox) -> T) -> T {
        let (mut mailboxes, now) = (lock(&self.mailboxes), boot_clock_now());
        let mailbox = mailboxes.entry(daemon.to_owned()).or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(QUEUED_MAX);
            Mailbox { polled_at: now, sender, receiver: Arc::new(receiver.into()), running: None }
        });
        work(mailbox)
    }

    /// Takes a daemon's last result, if any, and waits for its next task. The reply is empty if there is none.
    ///
    /// The OSDs of a large cluster are offered polls of `idle_interval`. An older OSD ignores the offer.
    pub async fn poll(
        &self,
        daemon: &EntityName,
        poll: &CommandRequest,
        idle_interval: Duration,
    ) -> Result<CommandAnswer> {
        let offered = Some(idle_interval).filter(|interval| daemon.kind == EntityKind::Osd && *interval > POLL_LENGTH);
        let accepted = poll_length(poll.arguments.get(POLL_SECONDS).map_or("", String::as_str));
        let is_gateway = daemon.kind == EntityKind::Client && daemon.id.starts_with(GATEWAY_PREFIX);
        let daemon = if is_gateway { daemon.id.clone() } else { daemon.to_string() };
        let completion = serde_json::from_slice::<Completion>(&poll.input).ok();
        let (running, receiver) = self.with_mailbox(&daemon, |mailbox| {
            mailbox.polled_at = boot_clock_now();
            (mailbox.running.take(), Arc::clone(&mailbox.receiver))
        });
        if let Some(((_, waiting), done)) = running.zip(completion).filter(|((id, _), done)| *id == done.id) {
            // The command may have timed out meanwhile.
            drop(waiting.send(done.result));
        }
        let next = async {
            let mut receiver = receiver.lock().await;
            loop {
                match receiver.recv().await {
                    Some((_, waiting)) if waiting.is_closed() => {}
                    next => return next,
                }
            }
        };
        let Ok(Some((line, waiting))) = timeout(accepted.min(offered.unwrap_or(POLL_LENGTH)), next).await else {
            let status = offered.map(|length| length.as_secs().to_string()).unwrap_or_default();
            return Ok(CommandAnswer { status, ..CommandAnswer::default() });
        };
        let id = boot_clock_now().as_nanoseconds();
        self.with_mailbox(&daemon, |mailbox| mailbox.running = Some((id, waiting)));
        reply("", &Task { id, line })
    }

    /// Replies to all open polls, so that their daemons look for the active manager.
    pub fn end_polls(&self) {
        lock(&self.mailboxes).clear();
    }

    /// The daemons that are in the map or poll, and that `target` names: one daemon, or `TYPE.*`.
    fn resolve(&self, map: &ClusterMap, target: &str) -> BTreeSet<String> {
        let (mut mailboxes, now) = (lock(&self.mailboxes), boot_clock_now());
        mailboxes.retain(|_, mailbox| mailbox.is_polled() || now.since(mailbox.polled_at) < SILENCE_MAX);
        let managers = map.managers.active.iter().chain(map.managers.standbys.values());
        let others =
            mailboxes.keys().filter(|name| !["osd.", "mon.", "mgr."].iter().any(|kind| name.starts_with(kind)));
        let names = (map.up_osds().map(|(osd, _)| format!("osd.{osd}")))
            .chain(map.monitors.values().map(|monitor| format!("mon.{}", monitor.name)))
            .chain(managers.map(|manager| format!("mgr.{}", manager.name)))
            .chain(others.cloned());
        let kind = target.strip_suffix('*').filter(|kind| kind.ends_with('.'));
        names.filter(|name| kind.map_or(name == target, |kind| name.starts_with(kind))).collect()
    }

    /// The S3 gateways that have polled within [`SILENCE_MAX`]. The value is true for one that has missed a poll since.
    pub fn gateways(&self) -> BTreeMap<String, bool> {
        let (mailboxes, now) = (lock(&self.mailboxes), boot_clock_now());
        let silences = mailboxes.iter().map(|(name, mailbox)| (name, now.since(mailbox.polled_at)));
        let recent = silences.filter(|(name, silence)| name.starts_with(GATEWAY_PREFIX) && *silence < SILENCE_MAX);
        recent.map(|(name, silence)| (name.clone(), silence > 2 * POLL_LENGTH)).collect()
    }

    pub async fn run_on(&self, daemon: &str, line: &str) -> Result<Value> {
        let (waiting, result) = oneshot::channel();
        let queued = self.with_mailbox(daemon, |mailbox| mailbox.sender.try_send((line.to_owned(), waiting)).is_ok());
        match timeout(REPLY_TIMEOUT, result).await {
            Ok(Ok(result)) => result.map_err(|message| Error::invalid(format!("{daemon}: {message}"))),
            // Not `Retry`, which would make the client repeat the command for ever.
            _ if queued => Err(Error::internal(format!("{daemon} did not reply within {REPLY_TIMEOUT:?}"))),
            _ => Err(Error::full(format!("{QUEUED_MAX} commands are already waiting for {daemon}"))),
        }
    }

    /// Runs a command on all daemons that `target` names, concurrently.
    pub async fn run(&self, map: &ClusterMap, target: &str, line: &str) -> Vec<(String, Result<Value>)> {
        let run = |daemon: String| async move {
            let result = self.run_on(&daemon, line).await;
            (daemon, result)
        };
        join_all(self.resolve(map, target).into_iter().map(run)).await
    }

    /// The result of one daemon, or for `TYPE.*` an object with the result or error of each.
    pub async fn tell(&self, map: &ClusterMap, target: &str, line: &str) -> Result<Value> {
        let mut results = self.run(map, target, line).await;
        if results.is_empty() {
            if let Some((osd, state)) = map.osds.iter().find(|(osd, _)| format!("osd.{osd}") == target) {
                return Err(Error::not_found(format!(
                    "{target} is down; see `ika why osd {osd}`, or if its process runs, use `ika daemon {target}` on host {}",
                    state.host
                )));
            }
            return Err(Error::not_found(format!(
                "no running daemon matches `{target}`: expected a name such as osd.3, mon.a or osd.*"
            )));
        }
        if !target.ends_with('*') {
            return results.remove(0).1;
        }
        let value = |result: Result<Value>| result.unwrap_or_else(|error| json!({ "error": error.message }));
        Ok(results.into_iter().map(|(daemon, result)| (daemon, value(result))).collect())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;
    use wire::CommandId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_osd_that_accepts_the_offer_gets_a_long_poll() {
        for (daemon, accepted, expected) in
            [("osd.1", "", (5, "60")), ("osd.1", "60", (60, "60")), ("mon.a", "60", (5, ""))]
        {
            let arguments = [(POLL_SECONDS.to_owned(), accepted.to_owned())].into();
            let poll =
                CommandRequest { id: CommandId::UNRECORDED, prefix: POLL.to_owned(), arguments, input: "".into() };
            let (exchange, begun) = (Exchange::default(), Instant::now());
            let reply = exchange.poll(&daemon.parse().unwrap(), &poll, Duration::from_secs(60)).await.unwrap();
            assert_eq!((begun.elapsed().as_secs(), reply.status.as_str()), expected, "{daemon}");
        }
    }
}
