//! Event notifications: which changes become events, and their delivery to the webhooks of a topic.
//!
//! An event is written in the index transaction of its change and then moves to the queue `events`. It leaves the queue
//! when the webhook has accepted it, so it is delivered at least once, in no particular order.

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
use s3_policy::{format_time, parse_arn};
use s3s::{S3Result, dto};
use serde::{Deserialize, Serialize};
use serde_json::json;
use telemetry::clock::wall_clock_milliseconds;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    buckets::BucketInfo,
    destinations::Purpose,
    errors::{invalid_argument, not_implemented},
    gateway::Gateway,
    head::encode_path,
    queue::Next,
    request::Request,
    store::Event,
    times::within,
};

/// The events that a configuration may name, without the prefix `s3:`.
const EVENTS: &str = "ObjectCreated:Put ObjectCreated:Post ObjectCreated:Copy ObjectCreated:CompleteMultipartUpload \
    ObjectRemoved:Delete ObjectRemoved:DeleteMarkerCreated ObjectTagging:Put ObjectTagging:Delete ObjectAcl:Put \
    LifecycleExpiration:Delete LifecycleExpiration:DeleteMarkerCreated LifecycleTransition";
/// Rules of a bucket, as on AWS.
const RULES_MAX: usize = 100;
const DELIVERIES_AT_ONCE: usize = 64;
/// Of those, to one server. A slow server cannot occupy them all.
const DELIVERIES_PER_SERVER: usize = 8;
const RETRY_MS_MIN: u64 = 1000;
const RETRY_MS_MAX: u64 = 300_000;
/// An event that has not been delivered for this long is dropped.
const LIFETIME_MS: u64 = 7 * 86_400_000;

/// A queued event.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Delivery {
    topic: String,
    /// `None` until the event has been copied for each of the topic's subscriptions.
    subscription: Option<String>,
    created_ms: u64,
    json: String,
}

fn selects(pattern: &dto::Event, name: &str) -> bool {
    let pattern = pattern.as_ref().strip_prefix("s3:").unwrap_or_default();
    pattern == name
        || pattern.strip_suffix(":*").is_some_and(|family| name.split_once(':').is_some_and(|(own, _)| own == family))
}

fn filters(rule: &dto::TopicConfiguration) -> &[dto::FilterRule] {
    rule.filter.as_ref().and_then(|filter| filter.key.as_ref()?.filter_rules.as_deref()).unwrap_or_default()
}

/// The value of the rule's filter `prefix` or `suffix`.
fn affix<'a>(rule: &'a dto::TopicConfiguration, name: &str) -> &'a str {
    let is_named =
        |filter: &&dto::FilterRule| filter.name.as_ref().is_some_and(|own| own.as_str().eq_ignore_ascii_case(name));
    filters(rule).iter().find(is_named).and_then(|filter| filter.value.as_deref()).unwrap_or_default()
}

fn overlap(one: &dto::TopicConfiguration, other: &dto::TopicConfiguration) -> bool {
    let has = |rule: &dto::TopicConfiguration, name| rule.events.iter().any(|pattern| selects(pattern, name));
    let (prefixes, suffixes) =
        ([affix(one, "prefix"), affix(other, "prefix")], [affix(one, "suffix"), affix(other, "suffix")]);
    EVENTS.split(' ').any(|name| has(one, name) && has(other, name))
        && (prefixes[0].starts_with(prefixes[1]) || prefixes[1].starts_with(prefixes[0]))
        && (suffixes[0].ends_with(suffixes[1]) || suffixes[1].ends_with(suffixes[0]))
}

/// Validates a configuration and gives each rule an id.
pub(crate) fn complete(configuration: &mut dto::NotificationConfiguration) -> S3Result<()> {
    if configuration.event_bridge_configuration.is_some()
        || configuration.lambda_function_configurations.is_some()
        || configuration.queue_configurations.is_some()
    {
        return Err(not_implemented("Only topics are supported, not queues, functions or EventBridge."));
    }
    let rules = configuration.topic_configurations.as_deref_mut().unwrap_or_default();
    if rules.len() > RULES_MAX {
        return Err(invalid_argument("A bucket may have at most 100 notification rules."));
    }
    for (at, rule) in rules.iter_mut().enumerate() {
        if rule.id.get_or_insert_with(|| format!("rule-{}", at + 1)).len() > 255 || rule.topic_arn.len() > 512 {
            return Err(invalid_argument("A rule's Id has at most 255 bytes, and its topic at most 512."));
        }
        if let Some(unknown) = rule.events.iter().find(|pattern| !EVENTS.split(' ').any(|name| selects(pattern, name)))
        {
            return Err(invalid_argument(format!("The event `{}` is not supported.", unknown.as_ref())));
        }
        let known = ["prefix", "suffix"].map(|name| {
            filters(rule)
                .iter()
                .any(|filter| filter.name.as_ref().is_some_and(|own| own.as_str().eq_ignore_ascii_case(name)))
        });
        if filters(rule).len() != known.iter().filter(|is_given| **is_given).count() {
            return Err(invalid_argument("A rule may have one filter named prefix and one named suffix."));
        }
    }
    // As on AWS. A change therefore has at most one event.
    match rules
        .iter()
        .enumerate()
        .find(|(at, rule)| rules[..*at].iter().any(|other| other.id == rule.id || overlap(rule, other)))
    {
        Some((at, _)) => Err(invalid_argument(format!(
            "Rule {} has the Id of an earlier rule, or overlaps with one. A topic can have several webhooks.",
            at + 1
        ))),
        None => Ok(()),
    }
}

/// The records to queue for a change. `request` is `None` for the work of lifecycle rules.
pub(crate) fn events(request: Option<&Request>, bucket: &BucketInfo, event: &Event<'_>) -> Vec<Vec<u8>> {
    let Ok(settings) = bucket.access_settings() else { return Vec::new() };
    let is_form = request.is_some_and(|request| request.is_form);
    let name = if is_form && event.name == "ObjectCreated:Put" { "ObjectCreated:Post" } else { event.name };
    let rules =
        settings.notification.iter().flat_map(|configuration| configuration.topic_configurations.iter().flatten());
    let applies = |rule: &&dto::TopicConfiguration| {
        rule.events.iter().any(|pattern| selects(pattern, name))
            && event.key.starts_with(affix(rule, "prefix"))
            && event.key.ends_with(affix(rule, "suffix"))
    };
    let record = |rule: &dto::TopicConfiguration| {
        let (created_ms, version) = (wall_clock_milliseconds(), event.version);
        let mut object = json!({
            "key": encode_path(event.key).replace("%20", "+"),
            "sequencer": format!("{:016X}", event.sequencer),
        });
        if !version.is_marker && !name.contains("Removed") && !name.contains("Expiration") {
            (object["size"], object["eTag"]) = (version.size.into(), version.etag.as_str().into());
        }
        if version.id.to_string() != "null" {
            object["versionId"] = version.id.to_string().into();
        }
        let principal =
            request.map(|request| &*request.user.caller.id).map(|id| if id.is_empty() { "anonymous" } else { id });
        let address = request.and_then(|request| request.exchange.address).map(|address| address.to_string());
        let message = json!({ "Records": [{
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "awsRegion": rule.topic_arn.split(':').nth(3),
            "eventTime": format_time(created_ms).replace('Z', &format!(".{:03}Z", created_ms % 1000)),
            "eventName": name,
            "userIdentity": { "principalId": principal.unwrap_or("s3.amazonaws.com") },
            "requestParameters": { "sourceIPAddress": address.unwrap_or_default() },
            "responseElements": { "x-amz-request-id": request.map_or("", |request| &request.exchange.id) },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": rule.id,
                "bucket": {
                    "name": bucket.name,
                    "ownerIdentity": { "principalId": bucket.owner },
                    "arn": format!("arn:aws:s3:::{}", bucket.name),
                },
                "object": object,
            },
        }]});
        encode(&Delivery { topic: rule.topic_arn.clone(), subscription: None, created_ms, json: message.to_string() })
            .into()
    };
    rules.filter(applies).map(record).collect()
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
struct Servers(Mutex<HashMap<String, Arc<Server>>>);

impl Servers {
    fn of(&self, url: &str) -> Arc<Server> {
        let mut servers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        servers.retain(|_, server| Arc::strong_count(server) > 1);
        let new = || Server { slots: Semaphore::new(DELIVERIES_PER_SERVER), is_stalled: AtomicBool::new(false) };
        let name = url.split('/').nth(2).unwrap_or_default().to_ascii_lowercase();
        Arc::clone(servers.entry(name).or_insert_with(|| Arc::new(new())))
    }
}

/// Delivers queued events. Never returns.
pub(crate) async fn deliver_events(gateway: Arc<Gateway>) {
    let servers = Servers::default();
    gateway.queue("events").work(DELIVERIES_AT_ONCE, |payload| deliver(&gateway, &servers, payload)).await;
}

async fn deliver(gateway: &Gateway, servers: &Servers, payload: Bytes) -> client::Result<Next> {
    let (delivery, now_ms): (Delivery, _) = (decode(&payload)?, wall_clock_milliseconds());
    let count = |outcome: &str| gateway.metrics.events.with(outcome).increment();
    let (_, account, _) = parse_arn(&delivery.topic).unwrap_or_default();
    let stored = gateway.access.accounts.load(account).await?;
    let subscriptions = stored.account.topic(&delivery.topic).into_iter().flat_map(|topic| &topic.subscriptions);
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
            gateway.queue("events").push_on_reserve(now_ms, subscriptions.iter().map(for_one).collect()).await?;
            return Ok(Next::Done);
        }
    };
    let age_ms = now_ms.saturating_sub(delivery.created_ms);
    let again = || Next::Again {
        due_ms: wall_clock_milliseconds() + (age_ms / 2).clamp(RETRY_MS_MIN, RETRY_MS_MAX),
        payload: for_one(&subscription),
    };
    let server = servers.of(url);
    let Some(_slot) = server.slot().await else { return Ok(again()) };
    match gateway.access.destinations.send(Purpose::Webhook, url, Some(delivery.json.clone().into())).await {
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

    fn rules(rules: &[(&str, &str, &str)]) -> bool {
        let rule = |(event, name, value): &(&str, &str, &str)| {
            format!(
                "<TopicConfiguration><Topic>t</Topic><Event>s3:{event}</Event><Filter><S3Key><FilterRule>\
                 <Name>{name}</Name><Value>{value}</Value></FilterRule></S3Key></Filter></TopicConfiguration>"
            )
        };
        let text = format!(
            "<NotificationConfiguration>{}</NotificationConfiguration>",
            rules.iter().map(rule).collect::<String>()
        );
        complete(&mut crate::xml::parse(text.as_bytes()).unwrap()).is_ok()
    }

    #[test]
    fn rules_must_be_known_and_must_not_overlap() {
        let created = ("ObjectCreated:*", "Prefix", "a/");
        assert!(rules(&[created, ("ObjectCreated:Put", "prefix", "b/"), ("ObjectRemoved:*", "prefix", "a/")]));
        assert!(!rules(&[created, ("ObjectCreated:Put", "prefix", "a/b/")]));
        assert!(!rules(&[created, ("ObjectCreated:Copy", "suffix", ".jpg")]));
        assert!(!rules(&[("ObjectRestore:*", "prefix", "")]) && !rules(&[("ObjectCreated:*", "regex", "")]));
    }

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
