//! The request counters of the S3 gateways.
//!
//! The counters come from an admin command, so they cost nothing while no page is open, and need no OSD. A gateway on
//! the manager's host is read through its socket, because only a gateway with its own key can poll for `ika tell`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use client::{Error, Result};
use futures::future::join_all;
use serde_json::{Map, Value, json};
use telemetry::admin::{SOCKET_SUFFIX, ask};
use tokio::sync::oneshot;

use super::{Access::View, Call, Endpoint, Handler, Reply, Verb::Get};
use crate::{
    inquiries::within,
    shared_state::lock,
    tell::{Exchange, GATEWAY_PREFIX},
};

/// Shorter than the time after which a page marks its data as stale.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const COMMAND: &str = "perf dump";

pub(super) const ENDPOINTS: &[Endpoint] = &[Endpoint::new(
    (Get, "/s3/gateways"),
    &[],
    View,
    "List the gateways, with their requests and errors since their start",
    Handler::Function(|call| Box::pin(list(call))),
)];

async fn list(call: Call) -> Result<Reply> {
    Ok(Reply::Json(String::new(), call.gateways.list().await?.into()))
}

#[derive(Debug)]
pub(crate) struct Gateways {
    sockets: PathBuf,
    tells: Arc<Exchange>,
    /// One lock per gateway, so that a frozen gateway blocks at most one thread.
    readers: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl Gateways {
    pub fn new(sockets: PathBuf, tells: Arc<Exchange>) -> Self {
        Self { sockets, tells, readers: Mutex::default() }
    }

    async fn list(&self) -> Result<Vec<Value>> {
        let local = match names_in(&self.sockets) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(Error::internal(format!("list {}: {error}", self.sockets.display()))),
        };
        lock(&self.readers).retain(|name, _| local.contains(name));
        let (local, polling) = (&local, &self.tells.gateways());
        let names: BTreeSet<String> = local.iter().chain(polling.keys()).cloned().collect();
        let describe = |name: String| async move {
            let dump = match polling.get(&name) {
                _ if local.contains(&name) => within(REPLY_TIMEOUT, self.read(&name)).await,
                Some(true) => Err(Error::retry("it has stopped, or cannot reach the manager")),
                _ => self.tells.run_on(&name, COMMAND).await,
            };
            match dump {
                Ok(dump) => json!({ "name": name, "counters": counters(&dump["s3"]), "error": null }),
                Err(error) => json!({ "name": name, "counters": null, "error": error.message }),
            }
        };
        Ok(join_all(names.into_iter().map(describe)).await)
    }

    async fn read(&self, name: &str) -> Result<Value> {
        let reader = Arc::clone(lock(&self.readers).entry(name.to_owned()).or_default());
        let (guard, path) = (reader.lock_owned().await, self.sockets.join(format!("{name}.{SOCKET_SUFFIX}")));
        let (sender, receiver) = oneshot::channel();
        // A blocking task of the runtime would delay the manager's shutdown.
        let started = std::thread::Builder::new().name("gateway".to_owned()).spawn(move || {
            // The request may have timed out meanwhile.
            drop(sender.send(ask(&path, COMMAND)));
            drop(guard);
        });
        started.map_err(|error| Error::internal(format!("start a thread: {error}")))?;
        receiver.await.map_err(|_| Error::internal("the thread that reads the admin socket has failed"))?
    }
}

fn names_in(sockets: &Path) -> io::Result<Vec<String>> {
    let (mut names, suffix) = (Vec::new(), format!(".{SOCKET_SUFFIX}"));
    for entry in fs::read_dir(sockets)? {
        let file = entry?.file_name();
        let name = file.to_str().and_then(|file| file.strip_suffix(&suffix));
        names.extend(name.filter(|name| name.starts_with(GATEWAY_PREFIX)).map(str::to_owned));
    }
    Ok(names)
}

/// Groups samples such as `ika_s3_errors_total{code="NoSuchKey"}` by their label.
fn counters(samples: &Value) -> Value {
    let by_label = |metric: &str| -> Map<String, Value> {
        let prefix = format!("ika_s3_{metric}_total{{");
        let all = samples.as_object().into_iter().flatten();
        all.filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?.split('"').nth(1)?.to_owned(), value.clone())))
            .collect()
    };
    json!({
        "statuses": by_label("responses"),
        "operations": by_label("requests"),
        "errors": by_label("errors"),
        "bucket_requests": by_label("bucket_requests"),
        "bucket_client_errors": by_label("bucket_client_errors"),
        "bucket_server_errors": by_label("bucket_server_errors"),
        "received_bytes": samples["ika_s3_received_bytes_total"],
        "sent_bytes": samples["ika_s3_sent_bytes_total"],
    })
}
