//! Which conditions of another server mean the same to the gateway, or can be rewritten so that they do.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Dialect, Texts, texts};

/// Keys that describe the request, and that every server derives alike. All lists are in lower case.
const COMMON_KEYS: &str = "aws:currenttime aws:epochtime aws:sourceip s3:delimiter s3:max-keys s3:prefix \
    s3:x-amz-metadata-directive s3:x-amz-server-side-encryption s3:x-amz-server-side-encryption-aws-kms-key-id \
    s3:x-amz-server-side-encryption-customer-algorithm s3:x-amz-storage-class";
/// MinIO gives these keys the empty text where AWS omits them.
const MINIO_EMPTY_KEYS: &str = "aws:referer aws:useragent s3:authtype s3:signatureversion s3:versionid";
/// The gateway has these keys in more requests than MinIO.
const MINIO_RARER_KEYS: &str = "s3:object-lock-legal-hold s3:object-lock-mode s3:object-lock-remaining-retention-days \
    s3:object-lock-retain-until-date s3:signatureage s3:x-amz-content-sha256";
/// The further keys that radosgw derives as AWS does.
const RADOSGW_KEYS: &str = "aws:referer aws:useragent s3:existingobjecttag s3:requestobjecttag s3:x-amz-acl \
    s3:x-amz-grant-full-control s3:x-amz-grant-read s3:x-amz-grant-read-acp s3:x-amz-grant-write \
    s3:x-amz-grant-write-acp sts:authentication";

/// One key under one operator.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Condition {
    pub operator: String,
    pub key: String,
    pub values: Texts,
}

fn lists(list: &str, key: &str) -> bool {
    list.split(' ').any(|other| other == key)
}

impl Condition {
    pub fn new(operator: &str, key: &str, value: &str) -> Self {
        Self { operator: operator.to_owned(), key: key.to_owned(), values: [value.to_owned()].into() }
    }

    /// Reads the element `Condition`, which may be `null`.
    pub fn parse_all(element: &Value) -> Result<BTreeSet<Self>, String> {
        let (mut all, invalid) = (BTreeSet::new(), "a Condition is not a JSON object of objects");
        if element.is_null() {
            return Ok(all);
        }
        for (operator, keys) in element.as_object().ok_or(invalid)? {
            for (key, values) in keys.as_object().ok_or(invalid)? {
                all.insert(Self { operator: operator.clone(), key: key.clone(), values: texts(values) });
            }
        }
        Ok(all)
    }

    /// Fails if a statement with these conditions has no room for it, because JSON has each name once.
    pub fn add_to(self, all: &mut BTreeSet<Self>) -> bool {
        let clashes =
            all.iter().any(|other| other.operator == self.operator && other.key == self.key && *other != self);
        all.insert(self);
        !clashes
    }

    fn is_negated(&self) -> bool {
        self.operator.contains("Not")
    }

    /// Makes a negated condition false for a request without its key. To AWS, it is true.
    fn and_key_exists(self) -> Vec<Self> {
        vec![Self::new("Null", &self.key, "false"), self]
    }

    /// Conditions that together replace this one in a statement about `action`. `allows` is the statement's effect.
    pub fn translate(&self, dialect: Dialect<'_>, allows: bool, action: &str) -> Option<Vec<Self>> {
        let values = self.values.iter().map(|value| dialect.variables(value)).collect::<Option<_>>()?;
        let (condition, key) = (Self { values, ..self.clone() }, self.key.to_ascii_lowercase());
        let family = key.split('/').next().unwrap_or_default();
        match dialect {
            // The gateway compares the text of a binary value, and the others decode it.
            _ if self.operator.contains("Binary") => None,
            Dialect::MinioIdentity | Dialect::MinioBucket(_) => condition.of_minio(dialect, family, allows, action),
            Dialect::Radosgw(_, accounts) => {
                let has_tenants = accounts.migrated.iter().chain(&accounts.existing).any(|name| name.contains('$'));
                condition.of_radosgw(family, allows, has_tenants)
            }
            // Its other keys name principals, networks and services that the cluster does not have.
            Dialect::Aws(_) => {
                let is_about_request = lists(COMMON_KEYS, family)
                    || lists("aws:referer aws:securetransport aws:useragent", family)
                    || (family.starts_with("s3:") && family != "s3:resourceaccount");
                is_about_request.then(|| vec![condition])
            }
        }
    }

    fn of_minio(mut self, dialect: Dialect<'_>, family: &str, allows: bool, action: &str) -> Option<Vec<Self>> {
        let (qualifier, name) = self.operator.split_once(':').unwrap_or(("", &self.operator));
        let (is_for_all, name) = (qualifier == "ForAllValues", name.to_owned());
        let (is_string, is_negated) = (name.starts_with("String"), self.is_negated());
        let is_always_present = lists(MINIO_EMPTY_KEYS, family) || lists("aws:userid aws:username", family);
        // MinIO negates the result of a qualifier, and AWS each comparison.
        self.operator = match (is_string && is_for_all && !is_always_present, is_negated) {
            (true, false) => format!("ForAllValues:{name}"),
            (true, true) => format!("ForAnyValue:{name}"),
            (false, _) => name.clone(),
        };
        let is_known = match family {
            "aws:userid" | "aws:username" => {
                "aws:username".clone_into(&mut self.key);
                matches!(dialect, Dialect::MinioIdentity)
            }
            "aws:securetransport" => true,
            // For other actions, MinIO takes both kinds of tags from a header of the request.
            "s3:existingobjecttag" => {
                lists("s3:GetObject s3:GetObjectVersion s3:GetObjectTagging s3:GetObjectVersionTagging", action)
            }
            "s3:requestobjecttag" | "s3:requestobjecttagkeys" => {
                lists("s3:PutObject s3:PutObjectTagging s3:PutObjectVersionTagging", action)
            }
            // A further request with the key must only be able to meet a Deny, or to miss an Allow.
            _ if lists(MINIO_RARER_KEYS, family) => {
                name != "Null" && !is_for_all && !name.ends_with("IfExists") && allows == (is_negated && is_string)
            }
            _ if lists(MINIO_EMPTY_KEYS, family) => return is_string.then(|| self.with_empty_as_absent()),
            _ => lists(COMMON_KEYS, family),
        };
        let needs_key = is_negated && (name.starts_with("Numeric") || name.starts_with("Date"));
        is_known.then(|| if needs_key { self.and_key_exists() } else { vec![self] })
    }

    /// Gives a request without the key the result that this string condition has for the empty text.
    fn with_empty_as_absent(mut self) -> Vec<Self> {
        let has_wildcards = self.operator.ends_with("Like");
        let matches_empty = |value: &String| value.chars().all(|letter| has_wildcards && letter == '*');
        match (self.values.iter().any(matches_empty), self.is_negated()) {
            (false, _) => vec![self],
            (true, true) => self.and_key_exists(),
            (true, false) => {
                self.operator += "IfExists";
                vec![self]
            }
        }
    }

    /// The versions of radosgw differ from AWS and from each other. The result is safe for each of them.
    fn of_radosgw(mut self, family: &str, allows: bool, has_tenants: bool) -> Option<Vec<Self>> {
        let is_true = self.values.iter().all(|value| value.eq_ignore_ascii_case("true"));
        let is_known = match family {
            // The name of a user, without the tenant, or `anonymous`.
            "aws:username" => {
                "aws:PrincipalAccount".clone_into(&mut self.key);
                !has_tenants
            }
            // A request without TLS lacks the key.
            "aws:securetransport" => self.operator.starts_with("Bool") && (is_true || !allows),
            "aws:currenttime" | "aws:epochtime" => self.operator.starts_with("Date"),
            _ => lists(COMMON_KEYS, family) || lists(RADOSGW_KEYS, family),
        };
        // Some versions ignore the value of Null, and take a text to differ from several if it differs from one.
        let differs = (self.operator == "Null" && !is_true)
            || (!allows && self.operator.contains("StringNot") && self.values.len() > 1);
        let needs_key = allows && self.is_negated() && !self.operator.ends_with("IfExists");
        (is_known && !differs).then(|| if needs_key { self.and_key_exists() } else { vec![self] })
    }
}
