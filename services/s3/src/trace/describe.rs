//! Turns a finished request into a [`TracedRequest`] without secrets.
//!
//! The reason names the policy and the statement for an explicit deny, and the missing policy, boundary or ACL for an
//! implicit one. It names the setting for a public access block or disabled ACLs, and otherwise is the message that the
//! client also gets. DeleteObjects shows the reason for one denied key. A trace shows at most the last four characters
//! of an access key, unless the gateway has verified the signature or found it wrong.

use hyper::header::AUTHORIZATION;
use s3_http::{
    head::{header_text, parse_pairs},
    xml::Element,
};
use s3_policy::CallerKind;

use super::TracedRequest;
use crate::{
    access::DENIED,
    access_log::Summary,
    request::{Exchange, Notes},
};

/// Bytes of one text: as many as the longest key has.
const TEXT_BYTES_MAX: usize = 1024;
/// Errors besides the status 403 whose messages explain a refusal. Other messages may repeat any header.
const EXPLAINED: [&str; 7] = [
    "AuthorizationHeaderMalformed",
    "AuthorizationQueryParametersError",
    "ExpiredToken",
    "InsufficientStorage",
    "InvalidToken",
    "ServiceUnavailable",
    "SlowDown",
];

fn bounded(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Removes the input that a message quotes in backticks or brackets. A malformed field may contain a signature.
fn without_input(message: &str) -> String {
    match message.find(['`', '[']).zip(message.rfind(['`', ']'])) {
        Some((start, end)) if start < end => format!("{}...{}", &message[..=start], &message[end..]),
        _ => message.to_owned(),
    }
}

/// The access key that the `Authorization` header or the query names.
fn named_key(summary: &Summary<'_>) -> Option<String> {
    let before = |text: &str, end: char| text.split_once(end).map(|(key, _)| key.to_owned());
    if let Some(header) = summary.headers.get(AUTHORIZATION).map(header_text).filter(|text| text.starts_with("AWS")) {
        return match header.strip_prefix("AWS ") {
            Some(rest) => before(rest, ':'),
            None => before(header.split_once("Credential=")?.1, '/'),
        };
    }
    parse_pairs(summary.uri.query()?)?.into_iter().find_map(|(name, value)| match name.as_str() {
        "X-Amz-Credential" => before(&value, '/'),
        "AWSAccessKeyId" => Some(value),
        _ => None,
    })
}

/// At most a third of the text, because a client may have swapped its key and its secret.
fn masked(key: &str) -> String {
    let count = key.chars().count();
    let shown = if count >= 12 { 4 } else { 0 };
    format!("...{}", key.chars().skip(count - shown).collect::<String>())
}

impl TracedRequest {
    /// `document` is the body of an error reply.
    pub(super) fn of(
        exchange: &Exchange,
        notes: &Notes,
        summary: &Summary<'_>,
        document: &[u8],
        received: u64,
    ) -> Self {
        let root = Element::parse(document);
        // IAM wraps the element that S3 has as its root.
        let element = root.as_ref().map(|root| root.all("Error").next().unwrap_or(root));
        let error = summary.error.or_else(|| element?.text("Code"));
        let is_explained = summary.status == 403 || error.is_some_and(|code| EXPLAINED.contains(&code));
        let reason = match element.and_then(|element| element.text("Message")) {
            Some(message) if is_explained && (message != DENIED || notes.denial.is_none()) => {
                Some(without_input(message))
            }
            _ if is_explained || (notes.operation == Some("DeleteObjects") && error.is_none()) => notes.denial.clone(),
            _ => None,
        };
        let (bucket, key) = match (&notes.bucket, &notes.target) {
            (Some((bucket, key)), _) => (bucket.name.as_str(), key.as_str()),
            (None, Some((bucket, key))) => (bucket.as_str(), key.as_str()),
            (None, None) => ("", ""),
        };
        let caller = notes.user.as_ref().map(|user| &user.caller);
        let is_signed = notes.user.as_ref().is_some_and(|user| user.signature.is_some());
        let is_known = is_signed || error == Some("SignatureDoesNotMatch");
        let unless_empty = |text: &str| (!text.is_empty()).then(|| bounded(text));
        Self {
            time_ms: exchange.now_ms,
            id: exchange.id.clone(),
            address: exchange.address.map(|address| address.to_string()),
            method: bounded(summary.method.as_str()),
            operation: notes.operation.map(str::to_owned),
            bucket: unless_empty(bucket),
            key: unless_empty(key),
            caller: caller.map(|it| bounded(if it.kind == CallerKind::Anonymous { "anonymous" } else { &it.arn })),
            access_key: named_key(summary).map(|key| if is_known { bounded(&key) } else { masked(&key) }),
            status: summary.status,
            error: error.map(bounded),
            reason: reason.as_deref().map(bounded),
            received_bytes: received,
            sent_bytes: summary.sent,
            duration_us: u64::try_from(summary.elapsed.as_micros()).unwrap_or(u64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_input_and_unverified_keys_are_hidden() {
        assert_eq!(
            without_input("Invalid credential `k Signature=`1`: expected X."),
            "Invalid credential `...`: expected X."
        );
        assert_eq!(without_input("The condition [eq, $token, s]ecret] failed."), "The condition [...] failed.");
        assert_eq!(without_input("Request has expired"), "Request has expired");
        assert_eq!(["short", "üüüüüüüüüüüa"].map(masked), ["...", "...üüüa"]);
    }
}
