//! Tags of objects and buckets, and their limits, which are those of AWS.

use std::collections::BTreeMap;

use s3s::{S3Error, S3ErrorCode, S3Result, dto};

use crate::{
    errors::{invalid_argument, refuse},
    head::{Head, encode_component, parse_pairs},
};

/// Tags of an object, as on AWS.
const TAGS_MAX: usize = 10;
/// Tags of a bucket, as on AWS.
const BUCKET_TAGS_MAX: usize = 50;
/// Characters of a tag's key, as on AWS.
const KEY_CHARACTERS_MAX: usize = 128;
/// Characters of a tag's value, as on AWS.
const VALUE_CHARACTERS_MAX: usize = 256;

/// Values by key.
pub type Tags = BTreeMap<String, String>;

fn invalid(message: String) -> S3Error {
    refuse(S3ErrorCode::InvalidTag, message)
}

fn collect(pairs: impl IntoIterator<Item = (String, String)>, limit: usize) -> S3Result<Tags> {
    let fits = |text: &str, limit| text.chars().count() <= limit && !text.contains(char::is_control);
    let mut tags = Tags::new();
    for (key, value) in pairs {
        if key.is_empty() || !fits(&key, KEY_CHARACTERS_MAX) {
            return Err(invalid(format!("Invalid tag key `{key}`: expected 1 to 128 printable characters.")));
        }
        if !fits(&value, VALUE_CHARACTERS_MAX) {
            return Err(invalid(format!(
                "Invalid value of the tag `{key}`: expected at most 256 printable characters."
            )));
        }
        if tags.insert(key.clone(), value).is_some() {
            return Err(invalid(format!("The tag `{key}` appears more than once.")));
        }
        if tags.len() > limit {
            return Err(invalid(format!("At most {limit} tags are allowed.")));
        }
    }
    Ok(tags)
}

/// The tags in the `x-amz-tagging` header.
pub fn of_request(head: &Head) -> S3Result<Tags> {
    let pairs = parse_pairs(&head.header("x-amz-tagging").unwrap_or_default());
    collect(pairs.ok_or_else(|| invalid_argument("The x-amz-tagging header is not percent-encoded UTF-8."))?, TAGS_MAX)
}

pub fn of_document(tagging: dto::Tagging) -> S3Result<Tags> {
    collect(tagging.tag_set.into_iter().map(pair), TAGS_MAX)
}

pub fn of_bucket_document(tagging: dto::Tagging) -> S3Result<Tags> {
    collect(tagging.tag_set.into_iter().map(pair), BUCKET_TAGS_MAX)
}

fn pair(tag: dto::Tag) -> (String, String) {
    (tag.key.unwrap_or_default(), tag.value.unwrap_or_default())
}

pub fn to_document(tags: Tags) -> Vec<dto::Tag> {
    tags.into_iter().map(|(key, value)| dto::Tag { key: Some(key), value: Some(value) }).collect()
}

/// Converts the `tagging` field of a form into the value of an `x-amz-tagging` header.
pub fn xml_to_header(document: &str) -> S3Result<String> {
    let tagging = crate::xml::parse(document.as_bytes())?;
    Ok(to_header(&of_document(tagging)?))
}

/// The value of an `x-amz-tagging` header.
pub fn to_header(tags: &Tags) -> String {
    let pair = |(key, value): (&String, &String)| format!("{}={}", encode_component(key), encode_component(value));
    tags.iter().map(pair).collect::<Vec<_>>().join("&")
}

/// Adds the tags in the `Tags` of CreateBucket or TagResource to those of a bucket.
pub fn add_to_bucket(mut tags: Tags, document: &[u8]) -> S3Result<Tags> {
    if document.is_empty() {
        return Ok(tags);
    }
    let root = crate::xml::validate(document)?;
    let pairs = root
        .all("Tags")
        .flat_map(|tags| tags.all("Tag"))
        .map(|tag| ["Key", "Value"].map(|name| tag.text(name).unwrap_or_default().to_owned()).into());
    tags.extend(collect(pairs, BUCKET_TAGS_MAX)?);
    collect(tags, BUCKET_TAGS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(header: &str) -> Option<Tags> {
        of_request(&Head::for_test("PUT", "/b/k", &[("x-amz-tagging", header)])).ok()
    }

    #[test]
    fn tags_are_bounded_and_unique() {
        let many = |count: usize| (0..count).map(|number| format!("k{number}=v")).collect::<Vec<_>>().join("&");
        for valid in [many(10), format!("{}={}", "%C3%BC".repeat(128), "v".repeat(256)), "flag".to_owned()] {
            assert!(parse(&valid).is_some(), "{valid}");
        }
        for invalid in [&many(11), &"k".repeat(129), &format!("k={}", "v".repeat(257)), "a=1&a=2", "=v", "a=%00", "%ff"]
        {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn the_tags_of_a_form_become_a_header() {
        let document = "<Tagging><TagSet><Tag><Key>a&amp;b</Key><Value>1 2</Value></Tag></TagSet></Tagging>";
        assert_eq!(parse(&xml_to_header(document).unwrap()), Some(Tags::from([("a&b".to_owned(), "1 2".to_owned())])));
        assert!(xml_to_header("<Tagging>").is_err());
    }
}
