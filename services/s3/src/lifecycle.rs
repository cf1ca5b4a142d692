//! Converts between lifecycle rules and their XML form, and validates them as AWS does.
//!
//! Unlike on AWS, transitions have a minimum size only with `x-amz-transition-default-minimum-object-size`. Among the
//! classes of AWS, objects move only toward `DEEP_ARCHIVE`.

use std::collections::BTreeSet;

use s3_http::{
    errors::{invalid_argument, invalid_request, refuse},
    tags,
    times::{milliseconds, timestamp},
};
use s3_store::{
    lifecycle::rules::{Clock, Filter, Form, Noncurrent, Rule, When},
    options::DAY_MS,
};
use s3s::{S3Error, S3ErrorCode, S3Result, dto};

/// Lifecycle rules of a bucket, as on AWS.
const RULES_MAX: usize = 1000;
const ID_CHARACTERS_MAX: usize = 255;
/// Transitions of each kind in one lifecycle rule.
const TRANSITIONS_MAX: usize = 16;
/// The highest `NewerNoncurrentVersions` of a lifecycle rule, as on AWS.
const NEWER_VERSIONS_MAX: i32 = 100;

fn malformed(message: &'static str) -> S3Error {
    refuse(S3ErrorCode::MalformedXML, message)
}

fn days(name: &str, value: i32, least: u32) -> S3Result<u32> {
    let days = u32::try_from(value).ok().filter(|days| *days >= least);
    days.ok_or_else(|| invalid_argument(format!("Invalid {name} `{value}`: expected at least {least}.")))
}

fn when(date: Option<dto::Timestamp>, count: Option<i32>, least: u32) -> S3Result<Option<When>> {
    match (date, count) {
        (None, None) => Ok(None),
        (None, Some(count)) => Ok(Some(When::Days(days("Days", count, least)?))),
        (Some(date), None) => match u64::try_from(milliseconds(date)) {
            Ok(time) if time.is_multiple_of(DAY_MS) => Ok(Some(When::Date(time))),
            _ => Err(invalid_argument("A Date must be at midnight UTC, and not before 1970.")),
        },
        (Some(_), Some(_)) => Err(malformed("An action has either Date or Days.")),
    }
}

fn noncurrent(count: Option<i32>, newer: Option<i32>, least: u32) -> S3Result<Noncurrent> {
    if count.or(newer).is_none() {
        return Err(malformed("An action on noncurrent versions needs NoncurrentDays."));
    }
    if let Some(newer) = newer.filter(|newer| *newer > NEWER_VERSIONS_MAX) {
        return Err(invalid_argument(format!("Invalid NewerNoncurrentVersions `{newer}`: expected 1 to 100.")));
    }
    Ok(Noncurrent {
        days: count.map(|count| days("NoncurrentDays", count, least)).transpose()?,
        newer_versions: newer.map(|newer| days("NewerNoncurrentVersions", newer, 1)).transpose()?,
    })
}

fn filter(prefix: Option<String>, filter: Option<dto::LifecycleRuleFilter>) -> S3Result<Filter> {
    let Some(filter) = filter else { return Ok(Filter { form: Form::Prefix, prefix, ..Filter::default() }) };
    let dto::LifecycleRuleFilter { and, object_size_greater_than, object_size_less_than, prefix: own, tag } = filter;
    let form = if and.is_some() { Form::And } else { Form::Filter };
    let and = and.unwrap_or_default();
    // AWS accepts only one element beside `And`. Several are taken to mean that all must match.
    let twice = |first: bool, second: bool| first && second;
    if prefix.is_some()
        || own
            .as_ref()
            .zip(and.prefix.as_ref())
            .is_some_and(|(own, and)| !own.starts_with(and) && !and.starts_with(own))
        || twice(object_size_greater_than.is_some(), and.object_size_greater_than.is_some())
        || twice(object_size_less_than.is_some(), and.object_size_less_than.is_some())
    {
        return Err(malformed("A rule has either Prefix or Filter, and a filter has each condition once."));
    }
    let size = |size: Option<i64>| {
        size.map(u64::try_from).transpose().map_err(|_| invalid_argument("An object size must not be negative."))
    };
    let filter = Filter {
        form,
        // Of two prefixes, the longer one implies the other.
        prefix: own.max(and.prefix),
        tags: tags::of_document(dto::Tagging { tag_set: and.tags.into_iter().flatten().chain(tag).collect() })?,
        larger_than: size(object_size_greater_than.or(and.object_size_greater_than))?,
        smaller_than: size(object_size_less_than.or(and.object_size_less_than))?,
    };
    if filter.larger_than.zip(filter.smaller_than).is_some_and(|(larger, smaller)| larger >= smaller) {
        return Err(invalid_request("ObjectSizeLessThan must be greater than ObjectSizeGreaterThan."));
    }
    Ok(filter)
}

fn class(class: Option<dto::TransitionStorageClass>) -> S3Result<String> {
    class.map(|class| class.as_str().to_owned()).ok_or_else(|| malformed("A transition needs a StorageClass."))
}

fn rule(document: dto::LifecycleRule, default_id: String) -> S3Result<Rule> {
    let expiration = document.expiration.unwrap_or_default();
    let mut rule = Rule {
        id: document.id.filter(|id| !id.is_empty()).unwrap_or(default_id),
        is_enabled: match document.status.as_str() {
            "Enabled" => true,
            "Disabled" => false,
            _ => return Err(malformed("The Status of a rule is Enabled or Disabled.")),
        },
        filter: filter(document.prefix, document.filter)?,
        expiration: when(expiration.date, expiration.days, 1)?,
        removes_markers: expiration.expired_object_delete_marker,
        ..Rule::default()
    };
    for transition in document.transitions.into_iter().flatten() {
        let when =
            when(transition.date, transition.days, 0)?.ok_or_else(|| malformed("A transition needs Date or Days."));
        rule.transitions.push((when?, class(transition.storage_class)?));
    }
    for transition in document.noncurrent_version_transitions.into_iter().flatten() {
        let after = noncurrent(transition.noncurrent_days, transition.newer_noncurrent_versions, 0)?;
        rule.noncurrent_transitions.push((after, class(transition.storage_class)?));
    }
    if let Some(expiration) = document.noncurrent_version_expiration {
        rule.noncurrent_expiration =
            Some(noncurrent(expiration.noncurrent_days, expiration.newer_noncurrent_versions, 1)?);
    }
    if let Some(abort) = document.abort_incomplete_multipart_upload {
        rule.abort_after_days = Some(days("DaysAfterInitiation", abort.days_after_initiation.unwrap_or(0), 1)?);
    }
    check(&rule).map(|()| rule)
}

/// Whether a rule deletes every object without saying so by an empty `Filter` or `Prefix`.
fn lacks_filter(rule: &Rule) -> bool {
    rule.expiration.is_some()
        && rule.filter.form != Form::Filter
        && rule.filter == Filter { form: rule.filter.form, ..Filter::default() }
}

fn check(rule: &Rule) -> S3Result<()> {
    let Rule { id, is_enabled, filter, .. } = rule.clone();
    let filters_objects = !filter.tags.is_empty() || filter.larger_than.or(filter.smaller_than).is_some();
    let times = || rule.transitions.iter().map(|(when, _)| when).chain(&rule.expiration);
    if lacks_filter(rule) {
        return Err(malformed("A rule that expires objects needs a Filter. An empty Filter selects all objects."));
    }
    if id.chars().count() > ID_CHARACTERS_MAX {
        Err(invalid_argument(format!("The ID of a rule has at most {ID_CHARACTERS_MAX} characters.")))
    } else if filter.prefix.as_ref().is_some_and(|prefix| prefix.len() > client::classes::s3_index::KEY_BYTES_MAX) {
        Err(invalid_request("A prefix has at most 1024 bytes."))
    } else if rule.transitions.len().max(rule.noncurrent_transitions.len()) > TRANSITIONS_MAX {
        Err(invalid_request(format!("A rule has at most {TRANSITIONS_MAX} transitions of each kind.")))
    } else if rule.expiration.is_some() && rule.removes_markers == Some(true) {
        Err(malformed("ExpiredObjectDeleteMarker cannot be combined with Days or Date."))
    } else if filters_objects && (rule.abort_after_days.is_some() || rule.removes_markers == Some(true)) {
        Err(invalid_request(
            "AbortIncompleteMultipartUpload and ExpiredObjectDeleteMarker cannot be combined with tags or sizes.",
        ))
    } else if times().any(|when| matches!(when, When::Date(_))) && times().any(|when| matches!(when, When::Days(_))) {
        Err(invalid_request("The expiration and the transitions of a rule use either Date or Days."))
    } else if *rule == (Rule { id, is_enabled, filter, ..Rule::default() }) {
        Err(invalid_request("A rule needs at least one action."))
    } else {
        Ok(())
    }
}

/// `generation` makes the IDs of rules that have none.
pub(crate) fn parse(documents: Vec<dto::LifecycleRule>, generation: u64) -> S3Result<Vec<Rule>> {
    if !(1..=RULES_MAX).contains(&documents.len()) {
        return Err(malformed("A lifecycle configuration has 1 to 1000 rules."));
    }
    let rules =
        documents.into_iter().enumerate().map(|(at, document)| rule(document, format!("{generation:016x}-{at}")));
    let rules = rules.collect::<S3Result<Vec<Rule>>>()?;
    let mut ids = BTreeSet::new();
    match rules.iter().find(|rule| !ids.insert(&rule.id)) {
        Some(rule) => Err(invalid_argument(format!("The rule ID `{}` appears more than once.", rule.id))),
        None => Ok(rules),
    }
}

fn signed(number: Option<u32>) -> Option<i32> {
    number.map(u32::cast_signed)
}

fn date_and_days(when: Option<When>) -> (Option<dto::Timestamp>, Option<i32>) {
    match when {
        Some(When::Date(time)) => (Some(timestamp(time)), None),
        Some(When::Days(days)) => (None, signed(Some(days))),
        None => (None, None),
    }
}

fn show_filter(filter: &Filter) -> Option<dto::LifecycleRuleFilter> {
    let mut tags = tags::to_document(filter.tags.clone());
    let prefix = filter.prefix.clone();
    let [object_size_greater_than, object_size_less_than] =
        [filter.larger_than, filter.smaller_than].map(|size| size.map(u64::cast_signed));
    match filter.form {
        Form::Prefix => None,
        Form::Filter => {
            let tag = tags.pop();
            Some(dto::LifecycleRuleFilter { and: None, object_size_greater_than, object_size_less_than, prefix, tag })
        }
        Form::And => {
            let tags = Some(tags).filter(|tags| !tags.is_empty());
            let and = dto::LifecycleRuleAndOperator { object_size_greater_than, object_size_less_than, prefix, tags };
            Some(dto::LifecycleRuleFilter { and: Some(and), ..Default::default() })
        }
    }
}

pub(crate) fn show(rule: &Rule) -> dto::LifecycleRule {
    let (date, days) = date_and_days(rule.expiration);
    let expiration = dto::LifecycleExpiration { date, days, expired_object_delete_marker: rule.removes_markers };
    let transitions = rule.transitions.iter().map(|(when, class)| {
        let (date, days) = date_and_days(Some(*when));
        dto::Transition { date, days, storage_class: Some(class.clone().into()) }
    });
    let noncurrent = rule.noncurrent_transitions.iter().map(|(after, class)| dto::NoncurrentVersionTransition {
        newer_noncurrent_versions: signed(after.newer_versions),
        noncurrent_days: signed(after.days),
        storage_class: Some(class.clone().into()),
    });
    dto::LifecycleRule {
        id: Some(rule.id.clone()),
        status: dto::ExpirationStatus::from_static(if rule.is_enabled { "Enabled" } else { "Disabled" }),
        prefix: rule.filter.prefix.clone().filter(|_| rule.filter.form == Form::Prefix),
        // A rule from an earlier release is shown so that a client can store it again.
        filter: if lacks_filter(rule) { Some(Default::default()) } else { show_filter(&rule.filter) },
        expiration: (rule.expiration.is_some() || rule.removes_markers.is_some()).then_some(expiration),
        transitions: (!rule.transitions.is_empty()).then(|| transitions.collect()),
        noncurrent_version_transitions: (!rule.noncurrent_transitions.is_empty()).then(|| noncurrent.collect()),
        noncurrent_version_expiration: rule.noncurrent_expiration.map(|after| dto::NoncurrentVersionExpiration {
            newer_noncurrent_versions: signed(after.newer_versions),
            noncurrent_days: signed(after.days),
        }),
        abort_incomplete_multipart_upload: (rule.abort_after_days)
            .map(|days| dto::AbortIncompleteMultipartUpload { days_after_initiation: signed(Some(days)) }),
    }
}

/// The clock for the dates in reply headers. It ignores a shortened day.
pub(crate) fn calendar(now_ms: u64) -> Clock {
    Clock { now_ms, day_ms: DAY_MS }
}

#[cfg(test)]
mod tests {
    use s3s::xml;

    use super::*;

    const SAMPLE: &str = "<LifecycleConfiguration><Rule><ID>a</ID><Status>Enabled</Status><Filter><And><Prefix>p</Prefix>\
        <Tag><Key>k</Key><Value>v</Value></Tag><ObjectSizeLessThan>90</ObjectSizeLessThan></And></Filter><Expiration>\
        <Days>2147483647</Days></Expiration><NoncurrentVersionTransition><NoncurrentDays>3</NoncurrentDays>\
        <StorageClass>GLACIER</StorageClass></NoncurrentVersionTransition></Rule><Rule><Status>Disabled</Status><Prefix>\
        q</Prefix><Transition><Date>2030-01-01T00:00:00Z</Date><StorageClass>GLACIER</StorageClass></Transition></Rule>\
        </LifecycleConfiguration>";

    fn rules_of(text: &[u8]) -> Option<Vec<Rule>> {
        let document: dto::BucketLifecycleConfiguration =
            xml::Deserialize::deserialize(&mut xml::Deserializer::new(text)).ok()?;
        parse(document.rules, 1).ok()
    }

    #[test]
    fn whatever_is_accepted_is_returned_with_the_same_meaning() {
        assert_eq!(rules_of(SAMPLE.as_bytes()).unwrap().len(), 2);
        tests_kit::for_each_seed(1..2, |seed| {
            for rules in tests_kit::mutations(SAMPLE.as_bytes(), seed).filter_map(|text| rules_of(&text)) {
                assert_eq!(parse(rules.iter().map(show).collect(), 2).unwrap(), rules);
                let configuration =
                    s3_store::lifecycle::Configuration { generation: 1, rules, skips_small_objects: false };
                let mut version = s3_store::objects::Version::default();
                version.attributes.extension.tags.insert("k".into(), "v".into());
                let expiry = configuration.expiry("p", &version, calendar(0));
                expiry.map(|(time, _)| s3_http::times::format_http_date(s3_http::times::seconds(time)));
            }
        });
    }

    #[test]
    fn a_rule_expires_all_objects_only_if_it_says_so() {
        for (filter, is_valid) in
            [("", false), ("<Filter><And/></Filter>", false), ("<Filter/>", true), ("<Prefix/>", true)]
        {
            let rule = format!("<Rule><Status>Enabled</Status>{filter}<Expiration><Days>1</Days></Expiration></Rule>");
            let text = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
            assert_eq!(rules_of(text.as_bytes()).is_some(), is_valid, "{filter}");
        }
    }

    /// A condition that is skipped would make a rule delete more than was asked for.
    #[test]
    fn a_filter_is_never_widened() {
        for (valid, invalid) in [
            ("<Prefix>p</Prefix>", "<Prefx>p</Prefx>"),
            ("<Prefix>p</Prefix>", "<Prefix>p</Prefix><Prefix>r</Prefix>"),
            ("<Prefix>q</Prefix>", "<Prefx>q</Prefx>"),
            ("<Prefix>q</Prefix>", "<Filter><Suffix>q</Suffix></Filter>"),
            ("<Prefix>q</Prefix>", "<Prefix>q</Prefix><Filter></Filter>"),
        ] {
            assert_eq!(rules_of(SAMPLE.replace(valid, invalid).as_bytes()), None, "{invalid}");
        }
    }
}
