//! Keys for one bucket or prefix. Each is an IAM user with the path `/keys/` and one generated policy.
//!
//! No such key may list buckets, change the bucket's settings, grant access with an ACL, set locks, or delete a version
//! by its id. With a prefix, a listing must ask for that prefix, and HeadBucket is refused. The key stops working when
//! the bucket gets another owner.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{
    Account, Fault, IamKey,
    call::check_name,
    identities::{Identity, Kind},
};
use crate::{Caller, Context, Policy, PolicyKind};

const PATH: &str = "/keys/";
const POLICY_NAME: &str = "scope";
const S3_ARN: &str = "arn:aws:s3:::";
/// The limit of an object's key.
const PREFIX_BYTES_MAX: usize = 1024;

/// What a key may do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct KeyScope {
    /// The only bucket that the key reaches.
    pub bucket: String,
    /// The text with which the keys of its objects begin. Empty for the whole bucket.
    pub prefix: String,
    /// Whether uploads and deletions are refused.
    pub is_read_only: bool,
}

impl KeyScope {
    /// No action changes a setting of the bucket or an ACL, or removes a version for good.
    fn policy(&self) -> String {
        let Self { bucket, prefix, is_read_only } = self;
        let mut on_objects = vec!["s3:GetObject*", "s3:ListMultipartUploadParts"];
        let mut on_bucket =
            vec!["s3:GetBucketLocation", "s3:GetBucketVersioning", "s3:GetBucketObjectLockConfiguration"];
        if !is_read_only {
            on_objects.extend(["s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]);
            on_objects.extend(["s3:PutObjectTagging", "s3:DeleteObjectTagging"]);
            // Many applications create their bucket at each start.
            on_bucket.push("s3:CreateBucket");
        }
        let arn = format!("{S3_ARN}{bucket}");
        let mut listing = json!({
            "Effect": "Allow",
            "Action": ["s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads"],
            "Resource": arn,
        });
        if !prefix.is_empty() {
            listing["Condition"] = json!({ "StringLike": { "s3:prefix": format!("{prefix}*") } });
        }
        let statements = json!([
            { "Effect": "Allow", "Action": on_objects, "Resource": format!("{arn}/{prefix}*") },
            { "Effect": "Allow", "Action": on_bucket, "Resource": arn },
            listing,
        ]);
        json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
    }

    /// `None` unless the generated policy is the only one that the user has.
    fn of(user: &Identity) -> Option<Self> {
        let has_more = user.inline.len() > 1 || !user.attached.is_empty() || !user.groups.is_empty();
        let text = user.inline.get(POLICY_NAME).filter(|_| !has_more && user.boundary.is_none())?.text();
        let document: Value = serde_json::from_str(text).ok()?;
        let objects = document["Statement"][0]["Resource"].as_str()?.strip_prefix(S3_ARN)?.strip_suffix('*')?;
        let (bucket, prefix) = objects.split_once('/')?;
        let scope = |is_read_only| Self { bucket: bucket.to_owned(), prefix: prefix.to_owned(), is_read_only };
        [false, true].map(scope).into_iter().find(|scope| scope.policy() == text)
    }
}

/// A step in the management of bucket keys. The text is the name of the key's IAM user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyTask<'a> {
    /// Searching the account for such keys.
    Search,
    /// Showing a key with its scope.
    Show(&'a str),
    /// [`Account::add_bucket_key`]
    Create(&'a str),
    /// [`Account::remove_key`]
    Revoke(&'a str),
}

impl Account {
    /// Authorizes the IAM calls that would have the effect of `task`.
    pub fn permit_key_task(&self, caller: &Caller, context: &Context, task: KeyTask<'_>) -> Result<(), Fault> {
        let (name, actions): (_, &[&str]) = match task {
            KeyTask::Search => return self.permit_caller(caller, context, "ListUsers", &self.arn("user", "/", "")),
            KeyTask::Show(name) => (name, &["ListAccessKeys", "GetUserPolicy"]),
            KeyTask::Create(name) => (name, &["CreateUser", "PutUserPolicy", "CreateAccessKey"]),
            KeyTask::Revoke(name) => (name, &["DeleteAccessKey", "DeleteUserPolicy", "DeleteUser"]),
        };
        let (mut context, mut arn) = (context.clone(), self.arn("user", PATH, name));
        if let Ok(user) = self.find(Kind::User, name) {
            user.describe_tags(&mut context);
            arn = self.arn_of(Kind::User, user);
        }
        actions.iter().try_for_each(|action| self.permit_caller(caller, &context, action, &arn))
    }

    /// Adds an IAM user whose `key` has this scope. `id` is a new unique id.
    pub fn add_bucket_key(&mut self, name: &str, id: String, scope: &KeyScope, key: IamKey) -> Result<(), Fault> {
        check_name("name", name, Kind::User.name_bytes_max())?;
        let prefix = &scope.prefix;
        if prefix.len() > PREFIX_BYTES_MAX || prefix.contains(['*', '?', '$']) || prefix.contains(char::is_control) {
            let expected = "at most 1024 bytes without `*`, `?`, `$` or control characters";
            return Err(Fault::invalid(format!("Invalid prefix {prefix:?}: expected {expected}.")));
        }
        if name.is_empty() {
            return Err(Fault::invalid("Invalid name: expected at least one character."));
        }
        if self.keys().any(|(_, other)| other.access == key.access) {
            return Err(Fault::exists(format!("access key `{}`", key.access)));
        }
        let policy = Policy::parse(&scope.policy(), PolicyKind::Identity).map_err(Fault::invalid)?;
        let user = Identity {
            name: name.to_owned(),
            id,
            path: PATH.to_owned(),
            created_ms: key.created_ms,
            inline: [(POLICY_NAME.to_owned(), Arc::new(policy))].into(),
            keys: vec![key],
            ..Identity::default()
        };
        self.insert(Kind::User, user)
    }

    /// The keys of all IAM users, each with the user's name, and with its scope if a generated policy alone sets that.
    pub fn keys_with_scopes(&self) -> impl Iterator<Item = (&str, &IamKey, Option<KeyScope>)> {
        let users = self.all(Kind::User).values();
        users.flat_map(|user| user.keys.iter().map(move |key| (user.name.as_str(), key, KeyScope::of(user))))
    }

    /// Removes the key of an IAM user. The user of a bucket key is removed with its last key, unless its policies were changed.
    pub fn remove_key(&mut self, access: &str) -> Result<(), Fault> {
        let users = &mut self.identities[Kind::User as usize];
        let found = users.iter_mut().find(|(_, user)| user.keys.iter().any(|key| key.access == access));
        let (name, user) = found.ok_or_else(|| Fault::missing(format!("access key `{access}`")))?;
        user.keys.retain(|key| key.access != access);
        if user.keys.is_empty() && user.path == PATH && KeyScope::of(user).is_some() {
            let name = name.clone();
            users.remove(&name);
        }
        Ok(())
    }
}
