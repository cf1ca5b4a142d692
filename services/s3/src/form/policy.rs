//! The signature and the policy of a form.
//!
//! The policy must have a condition for the bucket and for every field, except those of the signature, `submit` and
//! `x-ignore-*`.

use std::ops::RangeInclusive;

use base64::{Engine, engine::general_purpose::STANDARD};
use s3_http::{
    errors::{access_denied, invalid_argument, refuse},
    signature::{LIFETIME_SECONDS_MAX, SKEW_SECONDS_MAX, expired, sigv2, sigv4},
    times::{milliseconds, parse_amz_date},
};
use s3s::{
    S3ErrorCode, S3Result,
    post_policy::{PostPolicy, PostPolicyCondition},
};
use serde_json::Value;

use super::Fields;
use crate::auth::{Identity, Keys, TOKEN_HEADER};

/// Fields that need no condition in the policy.
const EXEMPT: [&str; 5] = ["policy", "x-amz-signature", "signature", "awsaccesskeyid", "submit"];

/// Verifies the form's signature and lifetime. `None` for an anonymous form. `now` is in seconds since 1970.
pub(super) async fn authenticate(keys: &Keys, fields: &Fields, now: i64) -> S3Result<Option<(Identity, PostPolicy)>> {
    let is_sigv4 = fields.values.contains_key("x-amz-signature");
    let credentials = ["signature", "policy", "awsaccesskeyid", "x-amz-credential"];
    if !is_sigv4 && !credentials.iter().any(|name| fields.values.contains_key(*name)) {
        return Ok(None);
    }
    let token = fields.values.get(TOKEN_HEADER).map(String::as_str).filter(|token| !token.is_empty());
    let text = fields.required("policy")?;
    let policy = PostPolicy::from_base64(text)
        .map_err(|error| refuse(S3ErrorCode::InvalidPolicyDocument, format!("The policy is not valid: {error}.")))?;
    check_expiration(text)?;
    let expires = milliseconds(policy.expiration.clone()).div_euclid(1000);
    if !is_sigv4 {
        let signature = fields.required("signature")?;
        let credentials = keys.credentials(fields.required("awsaccesskeyid")?, token).await?;
        sigv2::verify_text(&credentials.secret, text, signature)?;
        sigv2::check_expiry(expires, now)?;
        return Ok(Some((keys.accept(credentials, false, "POST", None), policy)));
    }
    if fields.required("x-amz-algorithm")? != sigv4::ALGORITHM {
        return Err(invalid_argument(format!("The x-amz-algorithm field must be {}.", sigv4::ALGORITHM)));
    }
    let timestamp = fields.required("x-amz-date")?;
    let invalid = || invalid_argument(format!("Invalid x-amz-date `{timestamp}`: expected YYYYMMDDTHHMMSSZ."));
    let signed_at = parse_amz_date(timestamp).ok_or_else(invalid)?;
    let credential = fields.required("x-amz-credential")?;
    let credential = sigv4::Credential::parse(credential, timestamp, S3ErrorCode::InvalidArgument)?;
    credential.check_service("s3")?;
    let credentials = keys.credentials(&credential.access_key, token).await?;
    credential.verify_policy(&credentials.secret, text, fields.required("x-amz-signature")?)?;
    if signed_at > now + SKEW_SECONDS_MAX {
        return Err(access_denied("Request is not valid yet"));
    }
    if now > expires.min(signed_at + LIFETIME_SECONDS_MAX) {
        return Err(expired());
    }
    Ok(Some((keys.accept(credentials, true, "POST", Some(signed_at)), policy)))
}

/// Checks that every condition holds and that every field has a condition. Returns the permitted sizes of the file.
pub(super) fn check(policy: &PostPolicy, fields: &Fields) -> S3Result<RangeInclusive<u64>> {
    let mut sizes = 0..=u64::MAX;
    let mut covered = EXEMPT.to_vec();
    for condition in &policy.conditions {
        let (field, operator, operand) = match condition {
            PostPolicyCondition::Eq { field, value } => (field, "eq", value),
            PostPolicyCondition::StartsWith { field, prefix } => (field, "starts-with", prefix),
            PostPolicyCondition::ContentLengthRange { min, max } => {
                sizes = *min.max(sizes.start())..=*max.min(sizes.end());
                continue;
            }
        };
        let holds = |value: &str| match (operator, field.as_str()) {
            ("eq", _) => value == operand,
            // Browsers use the last type of a list.
            (_, "content-type") => value.split(',').all(|kind| kind.trim().starts_with(operand.as_str())),
            _ => value.starts_with(operand.as_str()),
        };
        let value = fields.values.get(field).map_or("", String::as_str);
        // A signer that puts `${filename}` into a condition permits every file name there.
        let holds_unexpanded = operand.contains(super::FILENAME) && holds(value);
        if !holds(&fields.expand(value)) && !holds_unexpanded {
            return Err(access_denied(format!("The policy condition [{operator}, ${field}, {operand}] failed.")));
        }
        covered.push(field);
    }
    match fields.values.keys().find(|name| !covered.contains(&name.as_str()) && !name.starts_with("x-ignore-")) {
        Some(name) => Err(access_denied(format!("The policy has no condition for the field `{name}`."))),
        None => Ok(sizes),
    }
}

/// The protocol library accepts any character between the date and the time. S3 requires ISO 8601.
fn check_expiration(encoded: &str) -> S3Result<()> {
    let document = STANDARD.decode(encoded).ok().and_then(|json| serde_json::from_slice::<Value>(&json).ok());
    match document.as_ref().and_then(|document| document["expiration"].as_str()) {
        Some(text) if !text.contains(['T', 't']) => Err(refuse(
            S3ErrorCode::InvalidPolicyDocument,
            format!("Invalid expiration `{text}`: expected ISO 8601, such as 2030-01-01T00:00:00Z."),
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(conditions: &str, values: &[(&str, &str)]) -> Option<RangeInclusive<u64>> {
        let policy = format!(r#"{{"expiration": "2030-01-01T00:00:00Z", "conditions": [{conditions}]}}"#);
        let values = values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        check(&PostPolicy::from_json(&policy).unwrap(), &Fields { values, filename: "a.txt".to_owned() }).ok()
    }

    #[test]
    fn an_expiration_must_be_iso_8601() {
        let is_valid = |time| check_expiration(&STANDARD.encode(format!(r#"{{"expiration": "{time}"}}"#))).is_ok();
        assert!(is_valid("2030-01-01T00:00:00.000Z") && !is_valid("2030-01-01 00:00:00+00:00"));
    }

    #[test]
    fn every_condition_must_hold_and_every_field_needs_one() {
        let key = [("key", "in/${filename}")];
        for permitting in
            [r#"["starts-with", "$key", "in/"]"#, r#"{"key": "in/a.txt"}"#, r#"{"key": "in/${filename}"}"#]
        {
            assert_eq!(sizes(permitting, &key), Some(0..=u64::MAX), "{permitting}");
        }
        for refusing in ["", r#"["starts-with", "$key", "out/"]"#, r#"["starts-with", "$key", "in/$"]"#] {
            assert_eq!(sizes(refusing, &key), None, "{refusing}");
        }
        let images = r#"["starts-with", "$Content-Type", "image/"]"#;
        assert!(sizes(images, &[("content-type", "image/png"), ("x-ignore-a", "")]).is_some());
        assert_eq!(sizes(images, &[("content-type", "image/png, text/html")]), None);
        assert_eq!(sizes(r#"["content-length-range", 1, 9], ["content-length-range", 5, 20]"#, &[]), Some(5..=9));
    }
}
