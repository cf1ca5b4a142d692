//! The `Condition` element of a statement, and the request context that it is evaluated against.

use std::{cmp::Ordering, collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use time::{
    Date, OffsetDateTime,
    format_description::well_known::{Iso8601, Rfc3339},
};

use crate::{account_in, pattern::Pattern, with_account};

/// The condition keys of S3 that a policy may use, in lower case. A name that ends in `/` takes a tag key.
const S3_KEYS: &str = "authtype delimiter existingobjecttag/ if-match if-none-match locationconstraint max-keys \
    object-lock-legal-hold object-lock-mode object-lock-remaining-retention-days object-lock-retain-until-date \
    objectcreationoperation prefix requestobjecttag/ requestobjecttagkeys resourceaccount signatureage \
    signatureversion tlsversion versionid x-amz-acl x-amz-content-sha256 x-amz-copy-source x-amz-grant-full-control \
    x-amz-grant-read x-amz-grant-read-acp x-amz-grant-write x-amz-grant-write-acp x-amz-metadata-directive \
    x-amz-object-ownership x-amz-server-side-encryption x-amz-server-side-encryption-aws-kms-key-id \
    x-amz-server-side-encryption-customer-algorithm x-amz-storage-class x-amz-website-redirect-location";

/// The global condition keys of AWS, in the same form. Those about features that the gateway lacks are never present.
const GLOBAL_KEYS: &str = "assumedroot calledvia calledviafirst calledvialast currenttime ec2instancesourceprivateipv4 \
    ec2instancesourcevpc epochtime federatedprovider multifactorauthage multifactorauthpresent principalaccount \
    principalarn principalisawsservice principalorgid principalorgpaths principalservicename principalservicenameslist \
    principaltag/ principaltype referer requestedregion requesttag/ resourceaccount resourceorgid resourceorgpaths \
    resourcetag/ securetransport sourceaccount sourcearn sourceidentity sourceip sourceorgid sourceorgpaths \
    sourceowner sourcevpc sourcevpcarn sourcevpce tagkeys tokenissuetime useragent userid username viaawsservice \
    vpceaccount vpceorgid vpceorgpaths vpcsourceip";
/// The keys of the other APIs that the gateway sets.
const API_KEYS: &str =
    "iam:permissionsboundary iam:policyarn iam:resourcetag/ sts:authentication sts:externalid sts:rolesessionname";
/// The claims of a web identity token, which follow the provider's name.
const CLAIMS: &str = "amr app_id aud azp email groups sub";
/// Keys that make a statement non-public when they are compared with fixed values.
const RESTRICTING_KEYS: &str = "aws:principalaccount aws:principalarn aws:principalorgid aws:sourceaccount \
    aws:sourcearn aws:sourceowner aws:sourcevpc aws:sourcevpce aws:userid";

/// Keys whose value is an account, or an ARN with an account.
const ACCOUNT_KEYS: &str = "aws:federatedprovider aws:principalaccount aws:principalarn aws:resourceaccount \
    aws:sourceaccount aws:userid iam:permissionsboundary iam:policyarn s3:resourceaccount";

/// Prefixes of the keys that only the first request of a multipart upload has.
const CREATION_KEYS: &str = "s3:object-lock- s3:requestobjecttag s3:x-amz-acl s3:x-amz-grant- \
    s3:x-amz-server-side-encryption s3:x-amz-storage-class s3:x-amz-website-redirect-location";

/// The condition keys of a request with their values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Context {
    values: BTreeMap<String, Vec<String>>,
    continues_upload: bool,
    /// The numbers of the accounts that the request involves, by name.
    pub(crate) numbers: BTreeMap<String, String>,
}

impl Context {
    /// Key names ignore case, except for the keys of object tags.
    pub(crate) fn normalize(key: &str) -> String {
        let lower = key.to_ascii_lowercase();
        match lower.find('/').filter(|_| lower.starts_with("s3:")) {
            Some(slash) => format!("{}{}", &lower[..slash], &key[slash..]),
            None => lower,
        }
    }

    /// Adds a value. A key may have several.
    pub fn add(&mut self, key: &str, value: impl Into<String>) {
        self.values.entry(Self::normalize(key)).or_default().push(value.into());
    }

    /// Sets a key to one value, or removes it.
    pub fn replace(&mut self, key: &str, value: Option<String>) {
        self.values.insert(Self::normalize(key), value.into_iter().collect());
    }

    /// Adds the tags that a request gives to an object.
    pub fn add_object_tags<'a>(&mut self, tags: impl IntoIterator<Item = (&'a String, &'a String)>) {
        for (key, value) in tags {
            self.add(&format!("s3:RequestObjectTag/{key}"), value);
            self.add("s3:RequestObjectTagKeys", key);
        }
    }

    /// Adds the keys of `other`, which replace keys of the same name.
    pub fn extend(&mut self, other: &Self) {
        self.values.extend(other.values.clone());
        self.numbers.extend(other.numbers.clone());
    }

    /// An account or ARN with the account's number in place of its name.
    pub(crate) fn by_number(&self, text: &str) -> Option<String> {
        self.numbers.get(account_in(text)).map(|number| with_account(text, number))
    }

    /// An account or ARN with the account's name in place of its number. Other text stays as it is.
    pub(crate) fn by_name(&self, text: &str) -> String {
        let found = self.numbers.iter().find(|(_, number)| *number == account_in(text));
        found.map_or_else(|| text.to_owned(), |(name, _)| with_account(text, name))
    }

    /// Marks a request for a multipart upload that has been created. Conditions on the new object's ACL, tags, lock,
    /// class and encryption were evaluated at its creation, and later requests do not repeat those headers.
    pub fn continue_upload(&mut self) {
        self.continues_upload = true;
    }

    /// The length in bytes of the longest value.
    pub fn longest_value(&self) -> usize {
        self.values.values().flatten().map(String::len).max().unwrap_or(0)
    }

    /// `key` is normalized. Empty when the request does not have the key.
    pub(crate) fn values(&self, key: &str) -> &[String] {
        self.values.get(key).map_or(&[], Vec::as_slice)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Test {
    Equal,
    EqualIgnoringCase,
    Like,
    Arn,
    /// With the accepted orderings of the request's value relative to the policy's.
    Number(&'static [Ordering]),
    Date(&'static [Ordering]),
    Bool,
    Address,
    Null,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quantifier {
    Single,
    All,
    Any,
}

/// One key under one operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    test: Test,
    is_negated: bool,
    quantifier: Quantifier,
    if_exists: bool,
    key: String,
    values: Vec<Pattern>,
}

/// The test, and whether it is negated.
fn parse_operator(name: &str) -> Option<(Test, bool)> {
    let comparison = |suffix: &str| -> Option<(&'static [Ordering], bool)> {
        Some(match suffix {
            "Equals" => (&[Ordering::Equal], false),
            "NotEquals" => (&[Ordering::Equal], true),
            "LessThan" => (&[Ordering::Less], false),
            "LessThanEquals" => (&[Ordering::Less, Ordering::Equal], false),
            "GreaterThan" => (&[Ordering::Greater], false),
            "GreaterThanEquals" => (&[Ordering::Greater, Ordering::Equal], false),
            _ => return None,
        })
    };
    if let Some(suffix) = name.strip_prefix("Numeric") {
        return comparison(suffix).map(|(orders, is_negated)| (Test::Number(orders), is_negated));
    }
    if let Some(suffix) = name.strip_prefix("Date") {
        return comparison(suffix).map(|(orders, is_negated)| (Test::Date(orders), is_negated));
    }
    let test = match name {
        "StringEquals" | "StringNotEquals" | "BinaryEquals" => Test::Equal,
        "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => Test::EqualIgnoringCase,
        "StringLike" | "StringNotLike" => Test::Like,
        "ArnEquals" | "ArnLike" | "ArnNotEquals" | "ArnNotLike" => Test::Arn,
        "IpAddress" | "NotIpAddress" => Test::Address,
        "Bool" => Test::Bool,
        "Null" => Test::Null,
        _ => return None,
    };
    Some((test, name.contains("Not")))
}

impl Condition {
    pub fn parse(operator: &str, key: &str, values: Vec<Pattern>) -> Result<Self, String> {
        let (quantifier, name) = match operator.split_once(':') {
            Some(("ForAllValues", name)) => (Quantifier::All, name),
            Some(("ForAnyValue", name)) => (Quantifier::Any, name),
            _ => (Quantifier::Single, operator),
        };
        let (name, if_exists) = name.strip_suffix("IfExists").map_or((name, false), |name| (name, true));
        let (test, is_negated) = parse_operator(name)
            .filter(|(test, _)| *test != Test::Null || (!if_exists && quantifier == Quantifier::Single))
            .ok_or_else(|| format!("unknown condition operator `{operator}`"))?;
        let normalized = Context::normalize(key);

        if !key.contains(':') || normalized.strip_prefix("s3:").is_some_and(|name| !lists(S3_KEYS, name)) {
            return Err(format!("unsupported condition key `{key}`"));
        }
        for value in values.iter().filter_map(|value| value.expand(&Context::default())) {
            let (is_valid, expected) = match test {
                Test::Number(_) => (parse_number(&value).is_some(), "a decimal number"),
                Test::Date(_) => (parse_date(&value).is_some(), "an ISO 8601 date or seconds since 1970"),
                Test::Address => (parse_network(&value).is_some(), "an IP address or a network in CIDR notation"),
                Test::Bool | Test::Null => (parse_bool(&value).is_some(), "true or false"),
                Test::Equal | Test::EqualIgnoringCase | Test::Like | Test::Arn => continue,
            };
            if !is_valid {
                return Err(format!("invalid value `{value}` for {operator}: expected {expected}"));
            }
        }
        Ok(Self { test, is_negated, quantifier, if_exists, key: normalized, values })
    }

    /// The key that is tested, and the keys of the variables.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.key.as_str()).chain(self.values.iter().flat_map(Pattern::variables))
    }

    /// `allows` is the statement's effect.
    pub fn holds(&self, context: &Context, allows: bool) -> bool {
        if context.continues_upload && CREATION_KEYS.split(' ').any(|prefix| self.key.starts_with(prefix)) {
            return allows;
        }
        let actual = context.values(&self.key);
        if self.test == Test::Null {
            let expects_absence = |value: &Pattern| parse_bool(&value.expand(context)?);
            return self.values.iter().any(|value| expects_absence(value) == Some(actual.is_empty()));
        }
        if actual.is_empty() && self.if_exists {
            return true;
        }
        let passes = |actual: &String| {
            let matches =
                |actual: &str| self.values.iter().any(|value| self.compare(value, actual, context) == Some(true));
            let by_number = context.by_number(actual).filter(|_| lists(ACCOUNT_KEYS, &self.key));
            (matches(actual) || by_number.as_deref().is_some_and(matches)) != self.is_negated
        };
        match (self.quantifier, self.is_negated) {
            (Quantifier::All, _) | (Quantifier::Single, true) => actual.iter().all(passes),
            (Quantifier::Any, _) | (Quantifier::Single, false) => actual.iter().any(passes),
        }
    }

    /// `None` when the values cannot be compared.
    fn compare(&self, value: &Pattern, actual: &str, context: &Context) -> Option<bool> {
        let text = || value.expand(context);
        Some(match self.test {
            Test::Like => value.matches(actual, context),
            Test::Arn => value.matches_arn(actual, context),
            Test::Equal => text()? == actual,
            Test::EqualIgnoringCase => text()?.to_lowercase() == actual.to_lowercase(),
            Test::Number(orders) => orders.contains(&parse_number(actual)?.cmp(&parse_number(&text()?)?)),
            Test::Date(orders) => orders.contains(&parse_date(actual)?.cmp(&parse_date(&text()?)?)),
            Test::Bool | Test::Null => parse_bool(actual)? == parse_bool(&text()?)?,
            Test::Address => parse_network(&text()?)?.contains(&parse_network(actual)?.addr()),
        })
    }

    /// Whether the condition limits a statement to fixed callers or networks, by AWS's definition of "not public".
    pub fn restricts_callers(&self) -> bool {
        // These forms also hold for a request without the key.
        if self.is_negated || self.if_exists || self.quantifier == Quantifier::All {
            return false;
        }
        let is_narrow = |value: &Pattern| {
            let network = value.expand(&Context::default()).and_then(|text| parse_network(&text));
            network.is_some_and(|network| network.prefix_len() >= if network.addr().is_ipv4() { 8 } else { 32 })
        };
        // The account and the user id of every unsigned request are `anonymous`.
        let names_caller = |value: &Pattern| {
            let text = value.expand(&Context::default());
            value.is_fixed() && text.is_some_and(|text| !text.eq_ignore_ascii_case("anonymous"))
        };
        match self.test {
            Test::Address => self.key == "aws:sourceip" && self.values.iter().all(is_narrow),
            Test::Equal | Test::EqualIgnoringCase | Test::Like | Test::Arn => {
                RESTRICTING_KEYS.split(' ').any(|key| key == self.key) && self.values.iter().all(names_caller)
            }
            Test::Number(_) | Test::Date(_) | Test::Bool | Test::Null => false,
        }
    }
}

fn lists(list: &str, name: &str) -> bool {
    list.split(' ').any(|known| name == known || (known.ends_with('/') && name.starts_with(known)))
}

/// Whether a normalized key is spelled correctly. `None` if it may belong to a service that the gateway lacks.
pub(crate) fn is_known_key(key: &str) -> Option<bool> {
    match key.split_once(':') {
        Some(("aws", name)) => Some(lists(GLOBAL_KEYS, name)),
        Some(("s3", name)) => Some(lists(S3_KEYS, name)),
        _ => (lists(API_KEYS, key) || key.rsplit_once(':').is_some_and(|(_, claim)| lists(CLAIMS, claim)))
            .then_some(true),
    }
}

fn parse_bool(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}

/// In billionths.
fn parse_number(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_valid = whole.ends_with(|digit: char| digit.is_ascii_digit()) && fraction.len() <= 9;
    format!("{whole}{fraction:0<9}").parse().ok().filter(|_| is_valid)
}

/// In seconds since 1970.
fn parse_date(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).or_else(|_| OffsetDateTime::parse(text, &Iso8601::DEFAULT)).ok();
    let day = || Date::parse(text, &Iso8601::DATE).ok().filter(|_| text.len() == 10);
    let time = || time.or_else(|| day().map(|day| day.midnight().assume_utc()));
    text.parse().ok().or_else(|| time().map(OffsetDateTime::unix_timestamp))
}

/// The address is parsed separately, because ipnet accepts leading zeros, which some programs read as octal.
fn parse_network(text: &str) -> Option<IpNet> {
    match text.split_once('/') {
        Some((address, prefix)) => IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok(),
        None => text.parse::<IpAddr>().ok().map(IpNet::from),
    }
}
