//! MinIO's users, groups, service accounts, policies and quotas, from its administration API.
//!
//! The compressed export may have 8 MiB.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Cursor, Read},
};

use client::{Error, Result};
use s3_policy::{Account, ForeignIdentities, ForeignUser, IamKey, Policy, PolicyKind, Quota};
use s3_store::objects::records::random;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    Outcome, Run,
    policies::{Dialect, Translation, translate},
};
use crate::import::{source::Remote, with_retries};

/// Bytes of one file of the export, after decompression.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// JSON values of one file. A value takes up to 700 bytes of memory.
const FILE_VALUES_MAX: usize = 500_000;
/// The policy of the root user's service accounts.
const ROOT_POLICY: &str = "minio-root";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct User {
    secret_key: String,
    status: String,
}

#[derive(Deserialize)]
struct Group {
    status: String,
    members: Option<BTreeSet<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServiceAccount {
    parent: String,
    secret_key: String,
    session_policy: Option<Value>,
    status: String,
    expiration: Option<String>,
}

#[derive(Deserialize)]
struct Mapping {
    /// Names, separated by commas.
    policy: String,
}

/// The files of `mc admin cluster iam export`.
#[derive(Default)]
struct Export {
    policies: BTreeMap<String, Value>,
    users: BTreeMap<String, User>,
    groups: BTreeMap<String, Group>,
    service_accounts: BTreeMap<String, ServiceAccount>,
    user_mappings: BTreeMap<String, Mapping>,
    group_mappings: BTreeMap<String, Mapping>,
    external_mappings: BTreeMap<String, Mapping>,
}

impl Export {
    fn read(bytes: &[u8]) -> Result<Self> {
        fn file<T: DeserializeOwned>(archive: &[u8], name: &str) -> Result<T> {
            let invalid = |error: &dyn std::fmt::Display| Error::invalid(format!("read MinIO's {name}.json: {error}"));
            let mut archive = zip::ZipArchive::new(Cursor::new(archive)).map_err(|error| invalid(&error))?;
            let file = archive.by_name(&format!("iam-assets/{name}.json")).map_err(|error| invalid(&error))?;
            let mut text = Vec::new();
            file.take(FILE_BYTES_MAX + 1).read_to_end(&mut text).map_err(|error| invalid(&error))?;
            let values = text.iter().filter(|byte| matches!(byte, b',' | b'{' | b'[')).count();
            if text.len() as u64 > FILE_BYTES_MAX || values > FILE_VALUES_MAX {
                return Err(invalid(&format_args!("it exceeds {FILE_BYTES_MAX} bytes or {FILE_VALUES_MAX} values")));
            }
            // The parser's message may quote a secret.
            serde_json::from_slice(&text).map_err(|error| invalid(&format_args!("invalid at byte {}", error.column())))
        }
        Ok(Self {
            policies: file(bytes, "policies")?,
            users: file(bytes, "users")?,
            groups: file(bytes, "groups")?,
            service_accounts: file(bytes, "svcaccts")?,
            user_mappings: file(bytes, "user_mappings")?,
            group_mappings: file(bytes, "group_mappings")?,
            external_mappings: file(bytes, "stsuser_mappings")?,
        })
    }
}

/// MinIO's identities as those of one account.
#[derive(Default)]
pub(super) struct Identities {
    result: ForeignIdentities,
    /// Policies that allow and deny nothing of S3.
    empty: BTreeSet<String>,
    /// Subjects and reasons.
    omissions: Vec<(String, String)>,
}

impl Identities {
    fn omit(&mut self, noun: &str, name: &str, reason: impl Into<String>) {
        self.omissions.push((format!("{noun} {name}"), reason.into()));
    }

    fn add_policy(&mut self, name: &str, document: &Value) {
        let translated =
            translate(&document.to_string(), Dialect::MinioIdentity).and_then(|Translation { text, losses }| {
                Ok((text.map(|text| Policy::parse(&text, PolicyKind::Identity)).transpose()?, losses))
            });
        let (policy, losses) = match translated {
            Ok(translated) => translated,
            Err(reason) => return self.omit("policy", name, reason),
        };
        losses.into_iter().for_each(|loss| self.omit("policy", name, loss));
        match policy {
            Some(policy) => drop(self.result.policies.insert(name.to_owned(), policy)),
            None => drop(self.empty.insert(name.to_owned())),
        }
    }

    /// MinIO ignores the name of a policy that does not exist.
    fn attached(&mut self, export: &Export, subject: (&str, &str), mapping: Option<&Mapping>) -> BTreeSet<String> {
        let mut result = BTreeSet::new();
        for name in mapping.iter().flat_map(|mapping| mapping.policy.split(',')).map(str::trim) {
            let Some(document) = export.policies.get(name) else { continue };
            if document.to_string().contains("\"admin:") {
                self.omit(subject.0, subject.1, format!("its rights to administer MinIO, in the policy {name}"));
            }
            result.extend((!self.empty.contains(name)).then(|| name.to_owned()));
        }
        result
    }

    fn add_users(&mut self, export: &Export) {
        for (name, group) in &export.groups {
            let mapping = export.group_mappings.get(name);
            if group.status != "enabled" && mapping.is_some() {
                self.omit("group", name, "it is disabled, so its policies are not attached");
            }
            let policies = self.attached(export, ("group", name), mapping.filter(|_| group.status == "enabled"));
            self.result.groups.insert(name.clone(), policies);
        }
        for (name, User { secret_key, status }) in &export.users {
            let mut user = ForeignUser::default();
            user.keys.push(key(name, secret_key, status == "enabled"));
            user.policies = self.attached(export, ("user", name), export.user_mappings.get(name));
            let is_member = |group: &Group| group.members.as_ref().is_some_and(|members| members.contains(name));
            user.groups =
                export.groups.iter().filter(|(_, group)| is_member(group)).map(|(at, _)| at.clone()).collect();
            self.result.users.insert(name.clone(), user);
        }
        let groups = export.group_mappings.keys().filter(|name| !export.groups.contains_key(*name));
        for name in export.external_mappings.keys().chain(groups) {
            self.omit("external identity", name, "identities of LDAP and OpenID Connect need roles of their own");
        }
    }

    fn uses_variables(&self, user: &ForeignUser) -> bool {
        let of_groups = user.groups.iter().filter_map(|name| self.result.groups.get(name)).flatten();
        let names = user.policies.iter().chain(of_groups).chain(&user.boundary);
        let mut texts = names.filter_map(|name| self.result.policies.get(name)).map(Policy::text);
        texts.any(|text| text.contains("aws:username"))
    }

    /// An unrestricted account becomes another key of its user. A restricted one becomes a user with the same policies,
    /// and with its restriction as the permissions boundary.
    fn add_service_account(&mut self, name: &str, account: &ServiceAccount, root: &str) -> Option<&'static str> {
        if account.expiration.as_deref().and_then(s3_http::times::parse_iso_time).is_some_and(|time| time > 0) {
            return Some("it has an expiry date, and access keys do not expire");
        }
        let mut user = match self.result.users.get(&account.parent) {
            Some(parent) => parent.clone(),
            None if account.parent == root => {
                self.add_policy(
                    ROOT_POLICY,
                    &json!({"Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}),
                );
                let mut user = ForeignUser::default();
                user.policies.insert(ROOT_POLICY.to_owned());
                user
            }
            None => return Some("it belongs to an external identity"),
        };
        let is_active = account.status == "on" && user.keys.first().is_none_or(|key| key.is_active);
        let key = key(name, &account.secret_key, is_active);
        let has_statements = |policy: &&Value| policy["Statement"].as_array().is_some_and(|list| !list.is_empty());
        if let Some(restriction) = account.session_policy.as_ref().filter(has_statements) {
            let boundary = format!("{name}-boundary");
            if self.result.policies.contains_key(&boundary) {
                return Some("another policy has the name that its restriction needs");
            }
            self.add_policy(&boundary, restriction);
            user.boundary = Some(boundary);
            if self.uses_variables(&user) {
                return Some("it is restricted, and its policies depend on the name of its user");
            }
        } else if let Some(parent) = self.result.users.get_mut(&account.parent) {
            parent.keys.push(key);
            return None;
        }
        user.keys = vec![key];
        self.result.users.insert(name.to_owned(), user);
        None
    }

    /// `root` is the access key with which `server` is read.
    pub async fn read(server: &Remote, root: &str) -> Result<Self> {
        let archive = with_retries(|| server.document("minio/admin/v3/export-iam", &[])).await;
        let export = Export::read(&archive.map_err(|error| error.context("export MinIO's users"))?)?;
        if export.users.contains_key(root) || export.service_accounts.contains_key(root) {
            return Err(Error::invalid(format!("invalid access key `{root}`: expected that of MinIO's root user")));
        }
        let mut identities = Self::default();
        export.policies.iter().for_each(|(name, document)| identities.add_policy(name, document));
        identities.add_users(&export);
        for (name, account) in &export.service_accounts {
            if let Some(reason) = identities.add_service_account(name, account, root) {
                identities.omit("service account", name, reason);
            }
        }
        Ok(identities)
    }

    /// Replaces the migrated IAM entities of the account `owner`.
    pub async fn store(self, run: &Run<'_>, owner: &str) -> Result<()> {
        let (accounts, now_ms, seed) = (&run.storage().accounts, run.storage().clock.now().now_ms(), random()?);
        let replace = |account: &mut Account| {
            let refused = account.replace_migrated(&self.result, now_ms, seed);
            Result::<_>::Ok((refused, self.result.users.keys().filter(|name| account.has_user(name)).count()))
        };
        let (refused, users) = match run.options.dry_run {
            true => replace(&mut accounts.load(owner).await?.account.clone())?,
            false => accounts.change(owner, async { Ok(()) }, replace).await??,
        };
        run.count(|report| report.users += users as u64);
        self.omissions.into_iter().chain(refused).for_each(|(subject, reason)| run.omit(subject, reason));
        Ok(())
    }
}

fn key(access: &str, secret: &str, is_active: bool) -> IamKey {
    IamKey { access: access.to_owned(), secret: secret.to_owned(), is_active, created_ms: 0 }
}

pub(super) async fn quota(server: &Remote, bucket: &str) -> Outcome<Quota> {
    let query = [("bucket", bucket)];
    let Some(reply) = with_retries(|| server.optional("minio/admin/v3/get-bucket-quota", &query)).await? else {
        return Ok(Quota::default());
    };
    let reply: Value = serde_json::from_slice(&reply).map_err(|_| Error::invalid("the quota is not valid JSON"))?;
    let bytes = ["size", "quota"].into_iter().filter_map(|name| reply[name].as_u64()).find(|bytes| *bytes > 0);
    Ok(Quota { bytes, objects: None })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn an_export_with_too_many_values_is_refused() {
        let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
        archive.start_file("iam-assets/policies.json", zip::write::SimpleFileOptions::default()).unwrap();
        write!(archive, r#"{{"p":[{}0]}}"#, "0,".repeat(FILE_VALUES_MAX)).unwrap();
        let error = Export::read(archive.finish().unwrap().get_ref()).err().unwrap();
        assert!(error.message.contains("500000 values"), "{error}");
    }
}
