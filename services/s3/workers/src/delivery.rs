//! The delivery of queued events to the webhooks of a topic.
//!
//! An event leaves the queue when the webhook has accepted it, so it is delivered at least once, in no particular order.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::classes::s3_index::{decode, encode};
use s3_policy::parse_arn;
use s3_store::{Storage, queue::Next, timers::within};
use serde::{Deserialize, Serialize};
use telemetry::CounterBy;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::destinations::{Destinations, Purpose};

pub(crate) const DELIVERIES_AT_ONCE: usize = 64;
/// Of those, to one server. A slow server cannot occupy them all.
const DELIVERIES_PER_SERVER: usize = 8;
const RETRY_MS_MIN: u64 = 1000;
/// The longest pause between two attempts to deliver an event.
const RETRY_MS_MAX: u64 = 300_000;
/// An event that has not been delivered for this long is dropped.
const LIFETIME_MS: u64 = 7 * 86_400_000;

/// A queued event.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Delivery {
    pub topic: String,
    /// `None` until the event has been copied for each of the topic's subscriptions.
    pub subscription: Option<String>,
    pub created_ms: u64,
    pub json: String,
}

/// Limits the concurrent deliveries to one server.
struct Server {
    slots: Semaphore,
    /// Whether the last wait for a slot timed out.
    is_stalled: AtomicBool,
}

impl Server {
    /// `None` if the server is busy. Deliveries do not wait for a stalled server, because its backlog would occupy the
    /// workers that other servers need.
    async fn slot(&self) -> Option<SemaphorePermit<'_>> {
        let slot = match self.is_stalled.load(Ordering::Relaxed) {
            true => self.slots.try_acquire().ok(),
            false => within(Duration::from_millis(RETRY_MS_MIN), self.slots.acquire()).await.and_then(Result::ok),
        };
        self.is_stalled.store(slot.is_none(), Ordering::Relaxed);
        slot
    }
}

/// The servers with deliveries in progress, by host and port.
#[derive(Default)]
pub(crate) struct Servers(Mutex<HashMap<String, Arc<Server>>>);

impl Servers {
    fn of(&self, url: &str) -> Arc<Server> {
        let mut servers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        servers.retain(|_, server| Arc::strong_count(server) > 1);
        let new = || Server { slots: Semaphore::new(DELIVERIES_PER_SERVER), is_stalled: AtomicBool::new(false) };
        let name = url.split('/').nth(2).unwrap_or_default().to_ascii_lowercase();
        Arc::clone(servers.entry(name).or_insert_with(|| Arc::new(new())))
    }
}

pub(crate) async fn deliver(
    storage: &Storage,
    destinations: &Destinations,
    outcomes: &CounterBy,
    servers: &Servers,
    payload: Bytes,
) -> client::Result<Next> {
    let (delivery, now_ms): (Delivery, _) = (decode(&payload)?, storage.clock.now().confirmed_ms());
    let count = |outcome: &str| outcomes.with(outcome).increment();
    let topic = storage.accounts.by_name(&delivery.topic).await?;
    let (_, account, _) = parse_arn(&topic).unwrap_or_default();
    let stored = storage.accounts.without_users(account, Duration::ZERO).await?;
    let subscriptions = stored.account.topic(&topic).into_iter().flat_map(|topic| &topic.subscriptions);
    let is_wanted = |(id, _): &(&String, &String)| delivery.subscription.as_ref().is_none_or(|wanted| wanted == *id);
    let subscriptions: Vec<_> = subscriptions.filter(is_wanted).collect();
    let for_one =
        |(id, _): &(&String, &String)| encode(&Delivery { subscription: Some((*id).clone()), ..delivery.clone() });
    let subscription @ (_, url) = match subscriptions[..] {
        [only] => only,
        [] => {
            count("unsubscribed");
            return Ok(Next::Done);
        }
        _ => {
            storage.events.push_on_reserve(now_ms, subscriptions.iter().map(for_one).collect()).await?;
            return Ok(Next::Done);
        }
    };
    let age_ms = now_ms.saturating_sub(delivery.created_ms);
    let again = || Next::Again {
        due_ms: storage.clock.now().confirmed_ms() + (age_ms / 2).clamp(RETRY_MS_MIN, RETRY_MS_MAX),
        payload: for_one(&subscription),
    };
    let server = servers.of(url);
    let Some(_slot) = server.slot().await else { return Ok(again()) };
    match destinations.send(Purpose::Webhook, url, Some(delivery.json.clone().into())).await {
        Ok(_) => count("delivered"),
        Err(error) if age_ms > LIFETIME_MS => {
            tracing::warn!(topic = delivery.topic, %error, "an event was dropped after 7 days of failed deliveries");
            count("expired");
        }
        Err(error) => {
            tracing::info!(topic = delivery.topic, %error, "the delivery of an event failed and will be retried");
            count("failed");
            return Ok(again());
        }
    }
    Ok(Next::Done)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_backlog_of_a_stalled_server_does_not_wait() {
        let servers = Servers::default();
        let (stalled, other) = (servers.of("http://stalled.test/a"), servers.of("http://other.test/a"));
        let mut taken = futures::future::join_all((0..DELIVERIES_PER_SERVER).map(|_| stalled.slot())).await;
        assert!(taken.iter().all(Option::is_some) && stalled.slot().await.is_none());
        assert!(matches!(servers.of("http://STALLED.test/b").slot().now_or_never(), Some(None)));
        assert!(other.slot().await.is_some());
        taken.pop();
        assert!(stalled.slot().await.is_some());
    }

    #[test]
    fn the_queued_record_is_fixed() {
        let delivery = Delivery {
            topic: "t".to_owned(),
            subscription: Some("s".to_owned()),
            created_ms: 5,
            json: "{}".to_owned(),
        };
        assert_eq!(encode(&delivery), b"\x01\x01t\x01\x01s\x05\x02{}"[..]);
    }
}
