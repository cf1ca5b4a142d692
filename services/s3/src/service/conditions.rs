//! Conditional requests (RFC 9110, section 13).
//!
//! A conditional deletion can also compare the size and the modification time, which AWS has only for directory
//! buckets. It fails on a delete marker if it names an ETag or `*`, and succeeds without a change if the version does
//! not exist.

use s3_http::{
    errors::{condition_failed, invalid_argument, not_implemented},
    head::Head,
    times::{parse_http_date, seconds},
};
use s3_store::objects::{Precondition, Version};
use s3s::S3Result;

/// An entity tag that no object has.
const NO_ETAG: &str = "none";

/// Whether a list of entity tags, or `*`, matches. Clients often omit the quotes.
fn matches(list: &str, etag: &str, weak_tags_match: bool) -> bool {
    list.split(',').map(str::trim).any(|tag| {
        let tag = tag.strip_prefix("W/").filter(|_| weak_tags_match).unwrap_or(tag);
        tag == "*" || tag.trim_matches('"') == etag
    })
}

/// Evaluates the conditions of a read, whose header names begin with `prefix`. Returns `false` if the client already
/// has this object. An entity tag condition takes precedence over the corresponding date.
pub(super) fn is_modified(head: &Head, prefix: &str, entry: &Version) -> S3Result<bool> {
    let header = |name: &str| head.header(&format!("{prefix}{name}"));
    let modified = seconds(entry.modified_ms);
    let holds = match (header("if-match"), header("if-unmodified-since")) {
        (Some(list), _) => matches(&list, &entry.etag, false),
        (None, Some(date)) => {
            let invalid =
                || invalid_argument(format!("Invalid {prefix}if-unmodified-since `{date}`: expected a date."));
            modified <= parse_http_date(&date).ok_or_else(invalid)?
        }
        (None, None) => true,
    };
    if !holds {
        return Err(condition_failed());
    }
    Ok(match header("if-none-match") {
        Some(list) => !matches(&list, &entry.etag, true),
        // HTTP requires an invalid date to count as "modified".
        None => header("if-modified-since").as_deref().and_then(parse_http_date).is_none_or(|date| modified > date),
    })
}

/// Whether `Range` applies. It does not if `If-Range` describes another version of the object.
pub(super) fn range_applies(head: &Head, entry: &Version) -> bool {
    head.header("if-range").is_none_or(|validator| {
        validator.trim_matches('"') == entry.etag || parse_http_date(&validator) == Some(seconds(entry.modified_ms))
    })
}

/// An entity tag in the form that the index compares, in which the empty string stands for `*`.
pub(super) fn index_etag(tag: &str) -> String {
    match tag.trim_matches('"') {
        "*" => "",
        etag if etag.is_empty() || etag.len() > 64 => NO_ETAG,
        etag => etag,
    }
    .to_owned()
}

/// The conditions on the object that a write replaces. The index evaluates them together with the change.
pub(super) fn write_condition(head: &Head) -> S3Result<Precondition> {
    // An empty header must not make the write unconditional.
    let header = |name: &str| head.headers.contains_key(name).then(|| head.header(name).unwrap_or_default());
    let (matches, none_matches) = (header("if-match"), header("if-none-match"));
    if matches.iter().chain(&none_matches).any(|list| list.contains(',') || list.starts_with("W/")) {
        return Err(not_implemented("A write supports If-Match and If-None-Match only with one strong entity tag."));
    }
    if none_matches.as_ref().is_some_and(|tag| tag.trim_matches('"').is_empty()) {
        return Err(invalid_argument("If-None-Match is empty: expected an entity tag or `*`."));
    }
    let convert = |tag: Option<String>| tag.as_deref().map(index_etag);
    Ok(Precondition { matches: convert(matches), none_matches: convert(none_matches), ..Precondition::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAME: &str = "Thu, 01 Jan 1970 00:00:10 GMT";
    const EARLIER: &str = "Thu, 01 Jan 1970 00:00:09 GMT";

    fn entry() -> Version {
        Version { etag: "abc".to_owned(), modified_ms: 10_500, ..Version::default() }
    }

    fn head(headers: &[(&str, &str)]) -> Head {
        Head::for_test("GET", "/b/k", headers)
    }

    #[test]
    fn reads_follow_http() {
        let cases: [(&[(&str, &str)], u16); 14] = [
            (&[], 200),
            (&[("if-match", "\"x\", \"abc\"")], 200),
            (&[("if-match", "*")], 200),
            (&[("if-match", "W/\"abc\"")], 412),
            (&[("if-match", "abd")], 412),
            (&[("if-none-match", "\"x\", W/\"abc\"")], 304),
            (&[("if-none-match", "\"abd\""), ("if-modified-since", SAME)], 200),
            (&[("if-modified-since", SAME)], 304),
            (&[("if-modified-since", EARLIER)], 200),
            (&[("if-modified-since", "0")], 200),
            (&[("if-unmodified-since", SAME)], 200),
            (&[("if-unmodified-since", EARLIER)], 412),
            (&[("if-unmodified-since", "0")], 400),
            (&[("if-unmodified-since", EARLIER), ("if-match", "abc")], 200),
        ];
        for (headers, expected) in cases {
            let status = match is_modified(&head(headers), "", &entry()) {
                Ok(true) => 200,
                Ok(false) => 304,
                Err(error) => error.status_code().unwrap().as_u16(),
            };
            assert_eq!(status, expected, "{headers:?}");
        }
        for (validator, applies) in [("\"abc\"", true), (SAME, true), ("W/\"abc\"", false), (EARLIER, false)] {
            assert_eq!(range_applies(&head(&[("if-range", validator)]), &entry()), applies, "{validator}");
        }
    }

    #[test]
    fn only_a_star_matches_every_object_in_a_write() {
        let matches = |tag: &str| write_condition(&head(&[("if-match", tag)])).unwrap().matches.unwrap();
        assert_eq!([matches("*"), matches("\"abc\""), matches("\"\""), matches("")], ["", "abc", NO_ETAG, NO_ETAG]);
        assert!(write_condition(&head(&[("if-none-match", "\"abc\", \"x\"")])).is_err());
    }
}
