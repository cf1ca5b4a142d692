//! How a monitor speaks to others: over the control plane, or over a simulated network in tests.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use net::control::ControlClient;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use types::{Error, Result};
use wire::{ControlCall, ControlReply, ControlRequest, unknown_message};

/// Calls to monitors. A call that fails with kind `Retry` may have been heard all the same.
#[async_trait::async_trait]
pub(crate) trait Calls: Send + Sync + 'static {
    /// Asks whoever of the known monitors answers, and asks again until the deadline.
    async fn call(&self, request: ControlRequest, deadline: Duration) -> Result<ControlReply>;

    /// Asks this address, once.
    async fn call_at(&self, address: SocketAddr, request: ControlRequest, deadline: Duration) -> Result<ControlReply>;

    /// Like [`Self::call_at`], for a request of either family. By default, it acts like a daemon of release 6.
    async fn send_at(&self, address: SocketAddr, call: ControlCall, deadline: Duration) -> Result<ControlReply> {
        match call {
            ControlCall::Request(request) => self.call_at(address, request, deadline).await,
            ControlCall::Message(_) => Err(unknown_message()),
        }
    }
}

#[async_trait::async_trait]
impl Calls for ControlClient {
    async fn call(&self, request: ControlRequest, deadline: Duration) -> Result<ControlReply> {
        Self::call(self, request, deadline).await
    }

    async fn call_at(&self, address: SocketAddr, request: ControlRequest, deadline: Duration) -> Result<ControlReply> {
        Self::call_at(self, address, request, deadline).await
    }

    async fn send_at(&self, address: SocketAddr, call: ControlCall, deadline: Duration) -> Result<ControlReply> {
        Self::send_at(self, address, &call, deadline).await
    }
}

/// Calls a method that takes no argument and replies with JSON on each of these monitors, concurrently.
pub(crate) async fn ask_each<K: Ord + Send + 'static, T: DeserializeOwned>(
    calls: &Arc<dyn Calls>,
    monitors: BTreeMap<K, SocketAddr>,
    method: &str,
    deadline: Duration,
) -> BTreeMap<K, Result<T>> {
    let mut pending = JoinSet::new();
    for (key, address) in monitors {
        let request = ControlRequest::Consensus { method: method.to_owned(), body: Bytes::new() };
        let calls = Arc::clone(calls);
        pending.spawn(async move { (key, calls.call_at(address, request, deadline).await) });
    }
    let parse = |reply: Result<ControlReply>| match reply? {
        ControlReply::Consensus(body) => serde_json::from_slice(&body)
            .map_err(|error| Error::damaged(format!("invalid reply to `{method}`: {error}"))),
        ControlReply::Failed(error) => Err(error),
        other => Err(Error::internal(format!("unexpected reply to `{method}`: {other:?}"))),
    };
    let mut replies = BTreeMap::new();
    while let Some(joined) = pending.join_next().await {
        // A task is cancelled only when the runtime shuts down.
        replies.extend(joined.ok().map(|(key, reply)| (key, parse(reply))));
    }
    replies
}
