//! Reads a `ReplicationConfiguration`, whose structure the schema has checked.
//!
//! Overlapping rules for one destination must differ in `Priority`. Unlike on AWS, `SseKmsEncryptedObjects` is enabled
//! by default.

use std::{cmp::Reverse, collections::BTreeSet};

use s3_http::{
    errors::{invalid_argument, invalid_request, refuse},
    tags,
    xml::Element,
};
use s3_store::replication::{Configuration, Destination, Rule};
use s3s::{S3Error, S3ErrorCode, S3Result, dto, path::check_bucket_name};

/// Replication rules of a bucket, as on AWS.
const RULES_MAX: usize = 1000;
const ID_BYTES_MAX: usize = 255;
/// Replication destinations of a bucket. Each version records its progress toward each of them.
const DESTINATIONS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 1024;
const LAG_MINUTES_DEFAULT: u32 = 15;
const LAG_MINUTES_MAX: u32 = 525_600;

fn malformed(message: impl Into<std::borrow::Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::MalformedXML, message)
}

fn at<'a>(element: &'a Element, path: &[&'a str]) -> Option<&'a Element> {
    path.iter().try_fold(element, |element, name| element.all(name).next())
}

/// The `Status` of the element at this path, or `None` if that element is absent.
fn is_enabled(parent: &Element, path: &[&str]) -> S3Result<Option<bool>> {
    let parse = |element: &Element| match element.text("Status") {
        Some("Enabled") => Ok(true),
        Some("Disabled") => Ok(false),
        _ => Err(malformed(format!("The Status of {} is Enabled or Disabled.", element.name))),
    };
    at(parent, path).map(parse).transpose()
}

/// A text that becomes a header of requests to the destination.
fn word(parent: &Element, path: &[&str]) -> S3Result<Option<String>> {
    let Some(Element { name, text, .. }) = at(parent, path) else { return Ok(None) };
    if !(1..=TEXT_BYTES_MAX).contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid_argument(format!(
            "Invalid {name} `{text}`: expected 1 to 1024 printable ASCII characters."
        )));
    }
    Ok(Some(text.clone()))
}

/// The bucket is `arn:aws:s3:::BUCKET` at the remote that the role names, or `arn:aws:s3::REMOTE:BUCKET`.
fn destination(role: &str, arn: &str) -> S3Result<Destination> {
    let names = arn.strip_prefix("arn:aws:s3::").and_then(|rest| rest.split_once(':'));
    let (remote, bucket) = names.filter(|(_, bucket)| check_bucket_name(bucket)).ok_or_else(|| {
        invalid_argument(format!("Invalid Bucket `{arn}`: expected arn:aws:s3:::BUCKET or arn:aws:s3::REMOTE:BUCKET."))
    })?;
    let of_role = role.strip_prefix("arn:aws:iam::").and_then(|rest| rest.split_once(":role/")).map_or(role, |it| it.1);
    let remote = if remote.is_empty() { of_role } else { remote };
    if !(1..=64).contains(&remote.len())
        || !remote.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    {
        return Err(invalid_argument(format!(
            "Invalid remote `{remote}`: expected a name, or arn:aws:iam:::role/NAME."
        )));
    }
    Ok(Destination { remote: remote.to_owned(), bucket: bucket.to_owned() })
}

/// `ReplicationTime` and `Metrics` both say after how many minutes health warns.
fn lag_minutes(target: &Element) -> S3Result<u32> {
    let mut least = None;
    for (name, time) in [("ReplicationTime", "Time"), ("Metrics", "EventThreshold")] {
        let is_enabled = is_enabled(target, &[name])? == Some(true);
        let Some(Element { text, .. }) = at(target, &[name, time, "Minutes"]) else { continue };
        let minutes = text.trim().parse().ok().filter(|minutes| (1..=LAG_MINUTES_MAX).contains(minutes));
        let invalid = || invalid_argument(format!("Invalid Minutes `{text}`: expected 1 to {LAG_MINUTES_MAX}."));
        least = least.into_iter().chain(is_enabled.then_some(minutes.ok_or_else(invalid)?)).min();
    }
    Ok(least.unwrap_or(LAG_MINUTES_DEFAULT))
}

fn rule(element: &Element, role: &str) -> S3Result<Rule> {
    let filter = at(element, &["Filter"]);
    if filter.is_some_and(|filter| filter.children.len() > 1 || element.text("Prefix").is_some()) {
        return Err(malformed("A rule has either Prefix or Filter, and a Filter has one of Prefix, Tag and And."));
    }
    let conditions = at(element, &["Filter", "And"]).or(filter).unwrap_or(element);
    let tag =
        |tag: &Element| dto::Tag { key: tag.text("Key").map(Into::into), value: tag.text("Value").map(Into::into) };
    let tags = tags::of_document(dto::Tagging { tag_set: conditions.all("Tag").map(tag).collect() })?;
    let sends_markers = match is_enabled(element, &["DeleteMarkerReplication"])? {
        None if filter.is_some() => return Err(invalid_request("A rule with a Filter needs DeleteMarkerReplication.")),
        Some(true) if !tags.is_empty() => {
            return Err(invalid_request("A rule that filters by tags cannot replicate delete markers."));
        }
        // A rule in the first format, without a Filter, replicates them.
        stated => stated.unwrap_or(true),
    };
    let target = at(element, &["Destination"]).ok_or_else(|| malformed("A rule needs a Destination."))?;
    if at(target, &["AccessControlTranslation"]).is_some_and(|it| it.text("Owner") != Some("Destination")) {
        return Err(malformed("The Owner of AccessControlTranslation is Destination."));
    }
    let (id, prefix) = (element.text("ID").unwrap_or_default(), conditions.text("Prefix").unwrap_or_default());
    if !(1..=ID_BYTES_MAX).contains(&id.len()) || prefix.len() > TEXT_BYTES_MAX {
        return Err(invalid_argument("The ID of a rule has 1 to 255 bytes, and its Prefix at most 1024."));
    }
    let criterion = |name| is_enabled(element, &["SourceSelectionCriteria", name]);
    Ok(Rule {
        id: id.to_owned(),
        prefix: prefix.to_owned(),
        tags,
        destination: destination(role, target.text("Bucket").unwrap_or_default())?,
        sends_markers,
        sends_existing: is_enabled(element, &["ExistingObjectReplication"])? == Some(true),
        sends_kms_objects: criterion("SseKmsEncryptedObjects")? != Some(false),
        sends_replica_changes: criterion("ReplicaModifications")? == Some(true),
        storage_class: word(target, &["StorageClass"])?,
        kms_key: word(target, &["EncryptionConfiguration", "ReplicaKmsKeyID"])?,
        account: word(target, &["Account"])?,
        lag_minutes: lag_minutes(target)?,
    })
}

/// Whether one version can match both rules, so that only their priorities decide.
fn overlap(one: &Rule, other: &Rule) -> bool {
    one.destination == other.destination
        && (one.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&one.prefix))
        && one.tags.iter().all(|(name, value)| other.tags.get(name).is_none_or(|other| other == value))
}

/// Gives an id to each rule that lacks one.
pub(crate) fn parse(mut root: Element, generation: u64) -> S3Result<Configuration> {
    if !(1..=RULES_MAX).contains(&root.all("Rule").count()) {
        return Err(malformed("A replication configuration has 1 to 1000 rules."));
    }
    let (role, mut ids) = (root.text("Role").unwrap_or_default().to_owned(), BTreeSet::new());
    let mut rules: Vec<(i64, Rule)> = Vec::new();
    for (number, element) in (1..).zip(root.children.iter_mut().filter(|child| child.name == "Rule")) {
        if element.text("ID").is_none() {
            element.children.push(Element { name: "ID".into(), text: format!("rule-{number}"), ..Element::default() });
        }
        let (rule, priority) = (rule(element, &role)?, element.text("Priority").unwrap_or("0"));
        let invalid = || invalid_argument(format!("Invalid Priority `{priority}`: expected a number of at least 0."));
        let priority = priority.trim().parse().ok().filter(|priority| *priority >= 0).ok_or_else(invalid)?;
        if !ids.insert(rule.id.clone()) {
            return Err(invalid_argument(format!("Two rules have the ID `{}`.", rule.id)));
        }
        if is_enabled(element, &[])? == Some(true) {
            if let Some((_, other)) = rules.iter().find(|(own, other)| *own == priority && overlap(&rule, other)) {
                let (one, other) = (&rule.id, &other.id);
                return Err(invalid_request(format!(
                    "The rules `{other}` and `{one}` overlap, and need different priorities."
                )));
            }
            rules.push((priority, rule));
        }
    }
    rules.sort_by_key(|(priority, _)| Reverse(*priority));
    let rules = rules.into_iter().map(|(_, rule)| rule).collect();
    let configuration = Configuration { generation, resync_ms: 0, rules, document: root.to_string() };
    if configuration.destinations().len() > DESTINATIONS_MAX {
        return Err(invalid_request(format!("A bucket has at most {DESTINATIONS_MAX} destinations.")));
    }
    Ok(configuration)
}
