//! Calls in AWS's query protocol: their parameters, their faults and the XML of their replies.

use std::{collections::BTreeMap, fmt::Display, ops::RangeInclusive, sync::Arc};

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::SharedPolicy;
use crate::{Caller, Policy, PolicyKind, element, text_element};

/// Tags of a user, a role, a policy or a session.
pub(super) const TAGS_MAX: usize = 50;

/// A refused call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The HTTP status.
    pub status: u16,
    /// AWS's error code.
    pub code: &'static str,
    /// For the user.
    pub message: String,
}

impl Fault {
    /// Any fault.
    pub fn new(status: u16, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into() }
    }

    /// An invalid parameter.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(400, "ValidationError", message)
    }

    /// `what` does not exist.
    pub fn missing(what: impl Display) -> Self {
        Self::new(404, "NoSuchEntity", format!("The {what} does not exist."))
    }

    /// The caller lacks a permission.
    pub fn not_authorized(caller: &Caller, action: &str, arn: &str) -> Self {
        Self::denied(format!("{} is not authorized to perform {action} on {arn}.", caller.arn))
    }

    pub(super) fn denied(message: impl Into<String>) -> Self {
        Self::new(403, "AccessDenied", message)
    }

    pub(super) fn exists(what: impl Display) -> Self {
        Self::new(409, "EntityAlreadyExists", format!("The {what} already exists."))
    }

    pub(super) fn conflict(message: impl Into<String>) -> Self {
        Self::new(409, "DeleteConflict", message)
    }

    /// A limit would be exceeded.
    pub fn limit(message: impl Into<String>) -> Self {
        Self::new(409, "LimitExceeded", message)
    }
}

/// One call of IAM, STS or SNS.
#[derive(Clone)]
pub struct Call {
    /// Such as `CreateUser`.
    pub action: String,
    /// The decoded form.
    pub parameters: BTreeMap<String, String>,
    /// Milliseconds since 1970.
    pub now_ms: u64,
    /// The gateway's region, for the ARNs of topics.
    pub region: String,
    /// Secret random bytes, for the ids and keys that the call creates.
    pub random: [u8; 64],
}

impl Call {
    /// Whether the call belongs to SNS.
    pub fn is_for_topics(&self) -> bool {
        self.action.contains("Topic")
            || self.action.ends_with("Resource")
            || self.action.to_ascii_lowercase().contains("subscri")
    }

    /// Whether the call stores a field that a gateway of release 3 would drop.
    pub fn needs_release_4(&self) -> bool {
        let has_tags =
            self.optional("Tags.member.1.Key").is_some() && (self.is_for_topics() || self.action.ends_with("Policy"));
        has_tags || self.topic_attributes().iter().any(|(name, _)| *name == "DisplayName")
    }

    /// A parameter that may be absent.
    pub fn optional(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// A parameter that must be present and not empty.
    pub fn required(&self, name: &str) -> Result<&str, Fault> {
        let value = self.optional(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| Fault::invalid(format!("{} needs the parameter {name}.", self.action)))
    }

    /// The fault for an action that is not implemented.
    pub fn unknown_action(&self) -> Fault {
        Fault::new(501, "NotImplemented", format!("The action `{}` is not implemented.", self.action))
    }

    /// The name of an entity.
    pub(super) fn name(&self, parameter: &str, bytes_max: usize) -> Result<&str, Fault> {
        let name = self.required(parameter)?;
        check_name(parameter, name, bytes_max).map(|()| name)
    }

    pub(super) fn path(&self, parameter: &str) -> Result<Option<&str>, Fault> {
        let is_valid = |path: &&str| {
            let is_text = path.bytes().all(|byte| byte.is_ascii_graphic() && !b"*?".contains(&byte));
            is_text && path.len() <= 512 && path.starts_with('/') && path.ends_with('/')
        };
        match self.optional(parameter) {
            Some(path) if !is_valid(&path) => Err(Fault::invalid(format!(
                "Invalid {parameter} `{path}`: expected at most 512 ASCII characters that begin and end with a slash."
            ))),
            path => Ok(path),
        }
    }

    pub(super) fn text(&self, parameter: &str, bytes_max: usize) -> Result<Option<&str>, Fault> {
        match self.optional(parameter) {
            Some(text) if text.len() > bytes_max => {
                Err(Fault::invalid(format!("{parameter} has {} bytes; the limit is {bytes_max}.", text.len())))
            }
            text => Ok(text),
        }
    }

    pub(super) fn number(&self, parameter: &str, range: RangeInclusive<u64>) -> Result<Option<u64>, Fault> {
        let parse = |text: &str| {
            let expected = || format!("Invalid {parameter} `{text}`: expected {} to {}.", range.start(), range.end());
            text.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| Fault::invalid(expected()))
        };
        self.optional(parameter).map(parse).transpose()
    }

    pub(super) fn policy(&self, parameter: &str, kind: PolicyKind) -> Result<SharedPolicy, Fault> {
        let malformed = |error| Fault::new(400, "MalformedPolicyDocument", format!("Invalid {parameter}: {error}."));
        Policy::parse(self.required(parameter)?, kind).map(Arc::new).map_err(malformed)
    }

    /// The values of `{prefix}.1{suffix}`, `{prefix}.2{suffix}` and so on.
    pub(super) fn list(&self, prefix: &str, suffix: &str) -> Vec<&str> {
        (1_u32..).map_while(|number| self.optional(&format!("{prefix}.{number}{suffix}"))).collect()
    }

    pub(super) fn tags(&self, parameter: &str) -> Result<Vec<(String, String)>, Fault> {
        let mut tags: Vec<(String, String)> = Vec::new();
        for (number, key) in (1_u32..).zip(self.list(&format!("{parameter}.member"), ".Key")) {
            let value = self.optional(&format!("{parameter}.member.{number}.Value")).unwrap_or_default();
            let is_repeated = tags.iter().any(|(other, _)| other.eq_ignore_ascii_case(key));
            if !(1..=128).contains(&key.chars().count()) || value.chars().count() > 256 || is_repeated {
                let expected = "a unique key of 1 to 128 characters and a value of at most 256";
                return Err(Fault::invalid(format!("Invalid tag `{key}`: expected {expected}.")));
            }
            super::check_room(tags.len(), TAGS_MAX, "tags")?;
            tags.push((key.to_owned(), value.to_owned()));
        }
        Ok(tags)
    }

    /// A unique id or access key of 20 characters. `prefix` has four.
    pub fn new_id(&self, prefix: &str) -> String {
        let letter = |byte: &u8| char::from(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"[usize::from(byte % 32)]);
        prefix.chars().chain(self.random[..16].iter().map(letter)).collect()
    }

    /// A secret key of 40 characters.
    pub fn new_secret(&self) -> String {
        const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
        self.random[24..].iter().map(|byte| char::from(ALPHABET[usize::from(byte % 64)])).collect()
    }

    /// One page of a list, as the element `name`. `items` are pairs of a marker and XML, ordered by marker.
    pub fn page<M: AsRef<str>>(&self, name: &str, items: impl Iterator<Item = (M, String)>) -> Result<String, Fault> {
        let size = usize::try_from(self.number("MaxItems", 1..=1000)?.unwrap_or(100)).unwrap_or(usize::MAX);
        let start = self.optional("Marker").unwrap_or_default();
        let mut items = items.skip_while(|(marker, _)| marker.as_ref() < start);
        let list = element(name, items.by_ref().take(size).map(|(_, xml)| element("member", xml)).collect::<String>());
        let marker = items.next().map(|(marker, _)| text_element("Marker", marker.as_ref()));
        Ok(list + &text_element("IsTruncated", marker.is_some()) + &marker.unwrap_or_default())
    }
}

pub(super) fn check_name(parameter: &str, name: &str, bytes_max: usize) -> Result<(), Fault> {
    if name.len() > bytes_max || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte)) {
        let expected = format!("at most {bytes_max} letters, digits or characters of +=,.@_-");
        return Err(Fault::invalid(format!("Invalid {parameter} `{name}`: expected {expected}.")));
    }
    Ok(())
}

/// The service, the account and the resource of an ARN.
pub fn parse_arn(arn: &str) -> Option<(&str, &str, &str)> {
    match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", "aws", service, _, account, resource] => Some((service, account, resource)),
        _ => None,
    }
}

/// IAM returns policies percent-encoded.
pub(super) fn policy_element(name: &str, policy: &Policy) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    element(name, policy.text().bytes().map(encode).collect::<String>())
}

/// Milliseconds since 1970 in RFC 3339, rounded down to a second.
pub fn format_time(milliseconds: u64) -> String {
    let time = i64::try_from(milliseconds / 1000).ok().and_then(|at| OffsetDateTime::from_unix_timestamp(at).ok());
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}
