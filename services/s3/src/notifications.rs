//! Event notifications: a bucket's rules, and which changes become events.
//!
//! An event is written in the index transaction of its change, and then moves to the queue `events`.
//!
//! A filter matches both URL-decoded, as on AWS, and as it is written.
//!
//! As on AWS, the rules of a bucket must not overlap. To name a topic, the caller needs `sns:Publish`, or the topic's
//! policy must allow that to `s3.amazonaws.com`; this is checked when the rules are set. `sequencer` orders the events
//! of one key as far as the gateways' clocks agree.

use client::classes::s3_index::encode;
use s3_http::{
    errors::{invalid_argument, not_implemented},
    head::encode_path,
};
use s3_policy::format_time;
use s3_store::{
    StoreResult,
    buckets::BucketInfo,
    objects::{Actor, Event},
};
use s3_workers::Delivery;
use s3s::{S3Result, dto};
use serde_json::json;

use crate::{access::settings::AccessSettings, request::Request};

/// The events that a configuration may name, without the prefix `s3:`.
const EVENTS: &str = "ObjectCreated:Put ObjectCreated:Post ObjectCreated:Copy ObjectCreated:CompleteMultipartUpload \
    ObjectRemoved:Delete ObjectRemoved:DeleteMarkerCreated ObjectTagging:Put ObjectTagging:Delete ObjectAcl:Put \
    LifecycleExpiration:Delete LifecycleExpiration:DeleteMarkerCreated LifecycleTransition";
/// Notification rules of a bucket, as on AWS.
const RULES_MAX: usize = 100;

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

/// AWS requires URL-encoded filters. The literal text also matches, because radosgw and release 3 compare that.
fn spellings(affix: &str) -> [String; 2] {
    [percent_encoding::percent_decode_str(&affix.replace('+', " ")).decode_utf8_lossy().into_owned(), affix.to_owned()]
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
    // As on AWS.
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
fn events(request: Option<&Request>, bucket: &BucketInfo, event: &Event<'_>) -> Vec<Vec<u8>> {
    let Ok(settings) = bucket.access_settings() else { return Vec::new() };
    let is_form = request.is_some_and(|request| request.is_form);
    let name = if is_form && event.name == "ObjectCreated:Put" { "ObjectCreated:Post" } else { event.name };
    let rules =
        settings.notification.iter().flat_map(|configuration| configuration.topic_configurations.iter().flatten());
    let applies = |rule: &&dto::TopicConfiguration| {
        rule.events.iter().any(|pattern| selects(pattern, name))
            && spellings(affix(rule, "prefix")).iter().any(|prefix| event.key.starts_with(prefix))
            && spellings(affix(rule, "suffix")).iter().any(|suffix| event.key.ends_with(suffix))
    };
    let record = |rule: &dto::TopicConfiguration| {
        let (created_ms, version) = (event.time_ms, event.version);
        let mut object = json!({
            "key": encode_path(event.key).replace("%20", "+"),
            "sequencer": format!("{:016X}", event.sequencer),
        });
        if !version.is_marker && !name.contains("Removed") && !name.contains("Expiration") {
            (object["size"], object["eTag"]) = (version.size.into(), version.etag.as_str().into());
        }
        if version.id.to_string() != "null" {
            object["versionId"] = version.shown_id().into();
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

impl Actor for Request {
    fn events(&self, bucket: &BucketInfo, event: &Event<'_>) -> Vec<Vec<u8>> {
        events(Some(self), bucket, event)
    }

    fn is_client(&self) -> bool {
        true
    }

    fn check_waiting(&self) -> StoreResult<()> {
        self.exchange.check_waiting()
    }

    fn marker_access(&self) -> Vec<u8> {
        self.new_object_access()
    }
}

/// The gateway itself, when it applies lifecycle rules or writes access logs.
pub(crate) struct Internal;

impl Actor for Internal {
    fn events(&self, bucket: &BucketInfo, event: &Event<'_>) -> Vec<Vec<u8>> {
        events(None, bucket, event)
    }
}

#[cfg(test)]
mod tests {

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
        complete(&mut s3_http::xml::parse(text.as_bytes()).unwrap()).is_ok()
    }

    #[test]
    fn rules_must_be_known_and_must_not_overlap() {
        let created = ("ObjectCreated:*", "Prefix", "a/");
        assert!(rules(&[created, ("ObjectCreated:Put", "prefix", "b/"), ("ObjectRemoved:*", "prefix", "a/")]));
        assert!(!rules(&[created, ("ObjectCreated:Put", "prefix", "a/b/")]));
        assert!(!rules(&[created, ("ObjectCreated:Copy", "suffix", ".jpg")]));
        assert!(!rules(&[("ObjectRestore:*", "prefix", "")]) && !rules(&[("ObjectCreated:*", "regex", "")]));
    }
}
