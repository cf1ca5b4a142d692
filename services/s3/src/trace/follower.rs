//! An operator's side of request traces.

use std::{collections::BTreeMap, time::Duration};

use client::{
    Result, Watch,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
use s3_store::{objects::records::random, options::Shared, pools::provide_object};
use types::Release;

use super::{Acknowledgement, Batch, FOLLOWER_KEY, TraceFilter, TracedRequest};
use crate::{Administration, check_bucket_name};

/// How long the gateways keep tracing for a follower that has died.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// What a trace reports about one gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TraceEvent {
    /// The gateway reports the requests that arrive from now on.
    Joined,
    /// A request that the filter selects.
    Request(Box<TracedRequest>),
    /// So many requests were not delivered. The number includes those that only another trace's filter selects.
    Dropped(u64),
}

/// What a follower knows of each gateway.
#[derive(Debug)]
struct Follower {
    id: u64,
    filter: TraceFilter,
    /// By the gateway's client id, the `earlier` that its next batch has if nothing is lost.
    expected: BTreeMap<u64, u64>,
}

impl Follower {
    fn receive(&mut self, batch: Batch) -> Vec<TraceEvent> {
        let mut events = match self.expected.get(&batch.client) {
            None if batch.followers.contains(&self.id) => vec![TraceEvent::Joined],
            None => return Vec::new(),
            // A notification may be repeated after a change of the primary.
            Some(expected) if batch.earlier < *expected => return Vec::new(),
            Some(expected) if batch.earlier > *expected => vec![TraceEvent::Dropped(batch.earlier - expected)],
            Some(_) => Vec::new(),
        };
        self.expected.insert(batch.client, batch.earlier.saturating_add(batch.requests.len() as u64));
        let selected = batch.requests.into_iter().filter(|request| self.filter.selects(request));
        events.extend(selected.map(|request| TraceEvent::Request(Box::new(request))));
        events
    }
}

/// The live requests of all gateways. After the trace is dropped, the gateways stop within ten seconds.
#[derive(Debug)]
pub struct Trace {
    watch: Watch,
    follower: Follower,
}

impl Administration {
    /// Begins a trace. Each running gateway joins it within about two seconds, and so does a gateway that starts later.
    ///
    /// # Errors
    /// `Invalid` for an invalid bucket name, and until the upgrade to release 5 is finished.
    pub fn trace(&self, filter: TraceFilter) -> BoxFuture<'_, Result<Trace>> {
        Box::pin(async move {
            filter.bucket.as_deref().map_or(Ok(()), check_bucket_name)?;
            let storage = &self.gateway.storage;
            storage.require_release(Release::FIFTH).await?;
            let object = super::object(storage);
            provide_object(&object).await?;
            // A gateway that reads the id must find the watch.
            let watch = object.watch_with_timeout(WATCH_TIMEOUT).await?;
            let id = random()?;
            let newest = Shared::<u64>::new(storage.pools.meta.object("config"), FOLLOWER_KEY);
            newest.change(|stored| Ok(std::mem::replace(stored, id))).await?;
            Ok(Trace { watch, follower: Follower { id, filter, expected: BTreeMap::new() } })
        })
    }
}

impl Trace {
    /// Waits for events of one gateway, and returns them with the gateway's name.
    ///
    /// # Errors
    /// Fails if the cluster has ended the trace because this client was silent for ten seconds.
    pub fn receive(&mut self) -> BoxFuture<'_, Result<(String, Vec<TraceEvent>)>> {
        Box::pin(async move {
            loop {
                let notification = self.watch.next().await.map_err(|error| error.context("follow S3 requests"))?;
                let batch: Batch = decode(notification.payload())?;
                let acknowledgement: Acknowledgement = (self.follower.id, self.follower.filter.clone());
                notification.acknowledge(encode(&acknowledgement)).await?;
                let gateway = batch.gateway.clone();
                let events = self.follower.receive(batch);
                if !events.is_empty() {
                    return Ok((gateway, events));
                }
            }
        })
    }

    /// Ends the trace at once.
    pub async fn close(self) -> Result<()> {
        self.watch.unwatch().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_counts_gaps_and_skips_repeated_batches() {
        let mut follower = Follower { id: 7, filter: TraceFilter::default(), expected: BTreeMap::new() };
        let mut receive = |id, earlier, count| {
            let requests = vec![TracedRequest::default(); count];
            follower.receive(Batch { gateway: "s3.a".into(), client: 1, followers: vec![id], earlier, requests })
        };
        let request = || TraceEvent::Request(Box::default());
        assert_eq!(receive(8, 90, 1), []);
        assert_eq!(receive(7, 100, 1), [TraceEvent::Joined, request()]);
        assert_eq!(receive(7, 100, 1), []);
        assert_eq!(receive(7, 101, 0), []);
        assert_eq!(receive(7, 106, 1), [TraceEvent::Dropped(5), request()]);
    }
}
