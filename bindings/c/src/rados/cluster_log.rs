//! Following the cluster log. The library polls the monitors' most recent entries.

use std::{
    ffi::c_int,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use client::{CommandArguments, Error, ErrorKind};
use replies::cluster::LogLine;
use serde_json::{Value, json};
use tokio::{task::AbortHandle, time::MissedTickBehavior};

use super::cluster::Rados;
use crate::{
    callbacks::lock,
    connection::Connection,
    errno::{Errno, Result},
    export::explain,
    pointers::{Opaque, Text, terminated},
    uses::Uses,
};

/// `rados_log_callback_t`.
pub(crate) type LogCallback = Option<extern "C" fn(Opaque, Text, Text, u64, u64, u64, Text, Text)>;
/// `rados_log_callback2_t`.
pub(crate) type LogCallback2 = Option<extern "C" fn(Opaque, Text, Text, Text, Text, u64, u64, u64, Text, Text)>;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Entries beyond this number within one interval are skipped.
const COMMAND: &str = "log last 200";

pub(crate) struct Subscription {
    is_ended: Arc<AtomicBool>,
    /// The callback that is running.
    uses: Uses,
    poller: AbortHandle,
}

impl Subscription {
    fn start(connection: &Arc<Connection>, listener: Listener) -> Result<Self> {
        let (known, is_ended) = (connection.query(COMMAND, &[])?, Arc::<AtomicBool>::default());
        let uses = Uses::default();
        let poller =
            connection.spawn(poll(Arc::clone(connection), known, listener, Arc::clone(&is_ended), uses.clone()));
        Ok(Self { is_ended, uses, poller })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.is_ended.store(true, Ordering::SeqCst);
        self.poller.abort();
    }
}

#[derive(Clone, Copy)]
struct Listener {
    callbacks: (LogCallback, LogCallback2),
    argument: Opaque,
    /// The priorities that the program asked for.
    priorities: &'static [&'static str],
}

impl Listener {
    fn call(self, sequence: u64, entry: &LogLine) {
        if !self.priorities.contains(&entry.priority.as_str()) {
            return;
        }
        let line = cli_text::plain(&["log", "last"], "", &json!([entry]));
        let strings = [line.trim_end(), "cluster", "mon", &entry.priority, &entry.message]
            .map(|text| terminated(text.as_bytes()));
        let [line, channel, who, level, message] = strings.each_ref().map(|string| Text::lend(string));
        let (seconds, nanoseconds) = (entry.stamp_ms / 1000, entry.stamp_ms % 1000 * 1_000_000);
        if let Some(callback) = self.callbacks.0 {
            callback(self.argument, line, who, seconds, nanoseconds, sequence, level, message);
        }
        if let Some(callback) = self.callbacks.1 {
            callback(self.argument, line, channel, who, who, seconds, nanoseconds, sequence, level, message);
        }
    }
}

/// The newest entries, and those of them that follow `known`. A reply that cannot be parsed is an `Internal` error.
async fn read_after(connection: &Connection, known: &Value) -> client::Result<(Value, Vec<LogLine>)> {
    let latest = Value::Array(connection.cluster.command_as(COMMAND, CommandArguments::new()).await?);
    let entries = serde_json::from_value(cli_text::new_lines(known, &latest).into())
        .map_err(|error| Error::internal(format!("cannot parse the reply to `{COMMAND}`: {error}")))?;
    Ok((latest, entries))
}

async fn poll(
    connection: Arc<Connection>,
    mut known: Value,
    listener: Listener,
    is_ended: Arc<AtomicBool>,
    uses: Uses,
) {
    let (mut ticks, mut sequence) = (tokio::time::interval(POLL_INTERVAL), 0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_failing = false;
    loop {
        ticks.tick().await;
        let (latest, entries) = match read_after(&connection, &known).await {
            Ok(read) => read,
            // The callback has no way to report an error. The next poll returns the same entries.
            Err(error) => {
                if error.kind == ErrorKind::Internal && !std::mem::replace(&mut is_failing, true) {
                    explain(error.context("follow the cluster log"));
                }
                continue;
            }
        };
        is_failing = false;
        for entry in entries {
            sequence += 1;
            let (is_ended, uses) = (Arc::clone(&is_ended), uses.clone());
            let call = move || {
                let _running = uses.begin();
                if !is_ended.load(Ordering::SeqCst) {
                    listener.call(sequence, &entry);
                }
            };
            connection.executor.callbacks.run(call).await;
        }
        known = latest;
    }
}

fn priorities(level: Text) -> Result<&'static [&'static str]> {
    match level.text()? {
        "debug" | "info" => Ok(&["[INF]", "[WRN]", "[ERR]"]),
        "sec" | "warn" | "warning" => Ok(&["[WRN]", "[ERR]"]),
        "err" | "error" => Ok(&["[ERR]"]),
        _ => Err(Errno::INVALID),
    }
}

fn subscribe(cluster: Rados, level: Text, callbacks: (LogCallback, LogCallback2), argument: Opaque) -> Result<c_int> {
    let (client, connection) = (cluster.get()?, cluster.connection()?);
    let subscription = match callbacks {
        (None, None) => None,
        _ => Some(Subscription::start(&connection, Listener { callbacks, argument, priorities: priorities(level)? })?),
    };
    let earlier = std::mem::replace(&mut *lock(&client.log), subscription);
    if let Some(earlier) = earlier {
        let uses = earlier.uses.clone();
        drop(earlier);
        // The program may free the earlier argument as soon as this call returns, as python3-rados does.
        connection.executor.callbacks.await_uses(&uses);
    }
    Ok(0)
}

export!(
    /// Passes new cluster log entries of at least `level` (`info`, `warn` or `error`) to `callback`, and replaces an
    /// earlier subscription. A NULL callback unsubscribes. Both wait for a callback that is running.
    fn rados_monitor_log(cluster: Rados, level: Text, callback: LogCallback, argument: Opaque) -> c_int {
        subscribe(cluster, level, (callback, None), argument)
    }

    /// Subscribes like `rados_monitor_log`, with a callback that also receives the channel.
    fn rados_monitor_log2(cluster: Rados, level: Text, callback: LogCallback2, argument: Opaque) -> c_int {
        subscribe(cluster, level, (None, callback), argument)
    }
);
