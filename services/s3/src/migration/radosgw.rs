//! The users, keys, quotas and buckets of radosgw, from its administration API.

use client::{Error, Result};
use s3_policy::Quota;
use serde::{Deserialize, de::DeserializeOwned};

use super::{Inventory, Outcome, Problem, Run, SourceBucket};
use crate::{
    GivenKey, Holder, Profile,
    import::{source::Remote, with_retries},
};

const ALL_OPERATIONS: &str = "read, write, delete";

#[derive(Deserialize)]
struct UserPage {
    keys: Vec<String>,
    /// A boolean, or in older versions its text.
    truncated: serde_json::Value,
    marker: Option<String>,
}

#[derive(Deserialize)]
struct Metadata {
    data: User,
}

#[derive(Deserialize)]
struct User {
    display_name: String,
    email: String,
    suspended: u8,
    op_mask: String,
    keys: Vec<Key>,
    swift_keys: Vec<serde_json::Value>,
    subusers: Vec<Subuser>,
    user_quota: Limit,
    bucket_quota: Limit,
    #[serde(default)]
    attrs: Vec<Attribute>,
    #[serde(default)]
    account_id: String,
}

#[derive(Deserialize)]
struct Key {
    user: String,
    access_key: String,
    secret_key: String,
    active: Option<bool>,
}

#[derive(Deserialize)]
struct Subuser {
    id: String,
    permissions: String,
}

#[derive(Deserialize)]
struct Attribute {
    key: String,
}

#[derive(Deserialize)]
struct Bucket {
    bucket: String,
    bucket_quota: Limit,
}

/// A negative number is unlimited.
#[derive(Deserialize)]
struct Limit {
    enabled: bool,
    max_size: i64,
    max_objects: i64,
}

impl Limit {
    fn quota(&self) -> Option<Quota> {
        self.enabled.then(|| Quota { bytes: self.max_size.try_into().ok(), objects: self.max_objects.try_into().ok() })
    }
}

async fn get<T: DeserializeOwned>(server: &Remote, path: &str, query: &[(&str, &str)]) -> Result<T> {
    let query = [query, &[("format", "json")]].concat();
    let reply = with_retries(|| server.document(path, &query)).await;
    let hint = "the key needs the capabilities `metadata=read;buckets=read`";
    let reply = reply.map_err(|error| error.context(format_args!("read /{path} ({hint})")))?;
    // The parser's message may quote a secret.
    let invalid = |error: serde_json::Error| format!("the reply to /{path} is invalid at byte {}", error.column());
    serde_json::from_slice(&reply).map_err(|error| Error::invalid(invalid(error)))
}

impl User {
    /// Why a key would have more rights in the cluster than on the source.
    fn restriction(&self, name: &str, key: &Key) -> Option<&'static str> {
        let is_full = |subuser: &Subuser| subuser.id == key.user && subuser.permissions == "full-control";
        [
            (key.user != name && !self.subusers.iter().any(is_full), "its subuser lacks full control"),
            (self.op_mask != ALL_OPERATIONS, "its user has an operation mask"),
            (self.attrs.iter().any(|found| found.key.ends_with("-policy")), "its user has policies of its own"),
            (!self.account_id.is_empty(), "its user belongs to an account"),
            (key.active == Some(false), "it is inactive"),
        ]
        .into_iter()
        .find_map(|(applies, reason)| applies.then_some(reason))
    }
}

/// Makes the cluster's user equal to the source's. A user that exists must share a key with the source's, or have none.
async fn carry_user(run: &Run<'_>, name: &str, user: &User) -> Outcome {
    if !user.swift_keys.is_empty() {
        run.omit(format_args!("Swift keys of {name}"), "Swift is not supported");
    }
    let mut keys = Vec::new();
    for key in &user.keys {
        match user.restriction(name, key) {
            Some(reason) => run.omit(format_args!("access key {} of {name}", key.access_key), reason),
            None => keys.push(key),
        }
    }
    let users = run.s3.users();
    let exists = users.find(name).await?.is_some();
    let stored = if exists { users.keys(name).await? } else { Vec::new() };
    let is_same = |ours: &crate::UserKey, key: &Key| (&ours.access, &ours.secret) == (&key.access_key, &key.secret_key);
    if !stored.is_empty() && !stored.iter().any(|ours| user.keys.iter().any(|key| is_same(ours, key))) {
        return Err(
            Error::exists("the cluster has a user with this name and other keys; remove the user or its keys").into()
        );
    }
    run.count(|report| report.users += 1);
    if run.options.dry_run {
        return Ok(());
    }
    if !exists {
        let given = |text: &String| (!text.is_empty()).then(|| text.clone());
        let profile = Profile { display_name: given(&user.display_name), email: given(&user.email) };
        users.create_with_profile(name, &profile).await.map_err(Problem::of_refusal)?;
    }
    if run.s3.is_suspended(name).await? != (user.suspended != 0) {
        run.s3.set_suspended(name, user.suspended != 0).await?;
    }
    run.s3.set_quota(Holder::User(name), user.user_quota.quota().unwrap_or_default()).await?;
    for revoked in stored.iter().filter(|ours| !keys.iter().any(|key| is_same(ours, key))) {
        users.remove_key(&revoked.access).await?;
    }
    keys.retain(|key| !stored.iter().any(|ours| is_same(ours, key)));
    for key in keys {
        let given = GivenKey { access: Some(key.access_key.clone()), secret: Some(key.secret_key.clone()) };
        let added = users.add_key(name, given).await.map_err(Problem::of_refusal);
        run.note(format_args!("access key {} of {name}", key.access_key), added);
    }
    Ok(())
}

async fn add_user(run: &Run<'_>, server: &Remote, name: &str, changes_users: bool, all: &mut Inventory) -> Outcome {
    let Metadata { data: user } = get(server, "admin/metadata/user", &[("key", name)]).await?;
    let buckets: Vec<Bucket> = get(server, "admin/bucket", &[("uid", name), ("stats", "true")]).await?;
    if changes_users {
        match carry_user(run, name, &user).await {
            Err(Problem::Omission(reason)) if !buckets.is_empty() => {
                return Err(Problem::Omission(format!("{reason}; its {} buckets are left out too", buckets.len())));
            }
            carried => carried?,
        }
    }
    all.users.insert(name.to_owned(), name.to_owned());
    // A bucket is read with a key of its owner, or else with the administrator's.
    let key = user.keys.iter().find(|key| key.user == name && key.active != Some(false));
    for Bucket { bucket, bucket_quota } in buckets {
        let remote = server.of_bucket(&bucket, key.map(|key| (key.access_key.clone(), key.secret_key.clone())));
        let quota = Some(bucket_quota.quota().or(user.bucket_quota.quota()).unwrap_or_default());
        all.buckets.push(SourceBucket { name: bucket, owner: name.to_owned(), remote, quota });
    }
    Ok(())
}

pub(super) async fn inventory(run: &Run<'_>, server: &Remote, changes_users: bool) -> Result<Inventory> {
    let (mut all, mut marker) = (Inventory::default(), String::new());
    loop {
        let mut query = vec![("max-entries", "1000")];
        query.extend((!marker.is_empty()).then_some(("marker", marker.as_str())));
        let page: UserPage = get(server, "admin/metadata/user", &query).await?;
        for name in &page.keys {
            run.note(format!("user {name}"), add_user(run, server, name, changes_users, &mut all).await);
        }
        match page.marker.filter(|next| *next != marker) {
            _ if page.truncated == false || page.truncated == "false" => return Ok(all),
            Some(next) => marker = next,
            None => return Err(Error::invalid("the source's list of users does not advance")),
        }
    }
}
