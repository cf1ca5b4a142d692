//! The remotes that an administrator has allowed for replication, and the users that may use each.
//!
//! Gateways cannot read the monitors' keys `remote/NAME`, which also hold passphrases and the keys of other clusters.
//! Allowing a remote copies its location and S3 key to `s3/remote/NAME`, as JSON.

use std::collections::BTreeMap;

use client::{
    Cluster, Error, Result,
    records::{REMOTE, S3_REMOTE},
};
use s3_http::{
    outbound::Url,
    s3_client::{Credentials, REGION_DEFAULT, S3Client},
};
use s3_store::{Storage, replication::Destination};
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;

/// The fields of a remote's record that reach its server.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    version: u32,
    location: String,
    /// `None` if each gateway has a role of its own. Since release 5.
    access_key: Option<String>,
    secret_key: Option<String>,
    session_token: Option<String>,
    region: Option<String>,
    authorities: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Allowed {
    #[serde(flatten)]
    access: Access,
    /// With their times of creation, so that a new user of the same name inherits nothing.
    users: BTreeMap<String, u64>,
}

/// A remote that buckets may replicate to.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AllowedRemote {
    /// As in `ika remote ls`.
    pub name: String,
    /// `s3:URL`. If the URL has a path, that is the only bucket that may be used.
    pub location: String,
    /// The users whose buckets may replicate to it.
    pub users: Vec<String>,
}

impl Access {
    /// Reads the JSON of a remote. Fails unless the remote is meant for replication.
    pub fn of_remote(record: &str) -> Result<Self> {
        // The parser's message could quote a secret.
        let fields: serde_json::Value = serde_json::from_str(record).unwrap_or_default();
        if fields["passphrase"].as_str().is_some_and(|passphrase| !passphrase.is_empty()) {
            return Err(Error::invalid(
                "the remote holds backups, which S3 users must not overwrite; add one with --for-replication",
            ));
        }
        let access = serde_json::from_value::<Self>(fields).ok().filter(|access| access.version == VERSION);
        let access = access.ok_or_else(|| Error::invalid("the remote is not an S3 service with a key"))?;
        access.client().map(|_| access)
    }

    /// The server, and the only bucket that may be used if the location names one.
    fn server(&self) -> Result<(Url, Option<String>)> {
        let invalid = || Error::invalid("invalid location for replication: expected s3:http[s]://HOST[:PORT][/BUCKET]");
        let mut url = Url::parse(self.location.strip_prefix("s3:").ok_or_else(invalid)?)?;
        let bucket = std::mem::replace(&mut url.path, "/".to_owned()).trim_matches('/').to_owned();
        if url.query.is_some() || bucket.contains('/') {
            return Err(invalid());
        }
        Ok((url, Some(bucket).filter(|bucket| !bucket.is_empty())))
    }

    pub(super) fn client(&self) -> Result<S3Client> {
        let Self { access_key, secret_key, session_token, region, authorities, .. } = self.clone();
        let region = region.as_deref().unwrap_or(REGION_DEFAULT);
        let client = S3Client::new(self.server()?.0, region, None, authorities.as_deref())?;
        Ok(match access_key.zip(secret_key) {
            Some((access_key, secret_key)) => {
                client.with_credentials(Credentials { access_key, secret_key, session_token })
            }
            None => client.with_credential_chain(),
        })
    }
}

fn known(name: &str, stored: Option<Allowed>) -> Result<Option<Allowed>> {
    if stored.as_ref().is_some_and(|allowed| allowed.access.version != VERSION) {
        return Err(Error::damaged(format!(
            "the config-key {} is invalid, or of a later release",
            &*S3_REMOTE.of(name)
        )));
    }
    Ok(stored)
}

async fn load(cluster: &Cluster, name: &str) -> Result<Option<Allowed>> {
    known(name, cluster.record(S3_REMOTE.of(name)).get().await?)
}

pub async fn allow(storage: &Storage, name: &str, user: &str) -> Result<()> {
    storage.require_replication().await?;
    let (cluster, created_ms) = (&storage.cluster, storage.users.user(user).await?.created_ms);
    let record = cluster.record(REMOTE.of(name)).text().await?;
    let record =
        record.ok_or_else(|| Error::not_found(format!("remote `{name}` does not exist; see `ika remote ls`")))?;
    let add = |stored| {
        let mut users = known(name, stored)?.map(|allowed| allowed.users).unwrap_or_default();
        users.insert(user.to_owned(), created_ms);
        Ok(Some(Allowed { access: Access::of_remote(&record)?, users }))
    };
    cluster.record(S3_REMOTE.of(name)).update(add).await.map(drop)
}

pub async fn revoke(cluster: &Cluster, name: &str, user: &str) -> Result<()> {
    let remove = |stored| {
        let allowed = known(name, stored)?.and_then(|mut allowed| allowed.users.remove(user).map(|_| allowed));
        let allowed =
            allowed.ok_or_else(|| Error::not_found(format!("remote `{name}` is not allowed for `{user}`")))?;
        Ok(Some(allowed).filter(|allowed| !allowed.users.is_empty()))
    };
    cluster.record(S3_REMOTE.of(name)).update(remove).await.map(drop)
}

/// Call before the record of a remote is replaced, or removed if `record` is `None`. If the remote is allowed for
/// replication, this gives the gateways its new location and key, or refuses the change.
pub async fn follow_remote(cluster: &Cluster, name: &str, record: Option<&str>) -> Result<()> {
    let in_use = format!("buckets may replicate to the remote `{name}`; see `ika s3 replication remotes`");
    let follow = |stored| {
        let Some(Allowed { users, .. }) = known(name, stored)? else { return Ok(None) };
        let access = Access::of_remote(record.ok_or_else(|| Error::exists(&in_use))?);
        Ok(Some(Allowed { access: access.map_err(|error| error.context(&in_use))?, users }))
    };
    cluster.record(S3_REMOTE.of(name)).update(follow).await.map(drop)
}

/// The remotes that are allowed for some user.
pub async fn allowed_remotes(cluster: &Cluster) -> Result<Vec<AllowedRemote>> {
    let mut remotes = Vec::new();
    for name in &cluster.record_names(S3_REMOTE).await? {
        remotes.extend(load(cluster, name).await?.map(|Allowed { access, users }| AllowedRemote {
            name: name.to_owned(),
            location: access.location,
            users: users.into_keys().collect(),
        }));
    }
    Ok(remotes)
}

/// Each remote with each user that may use it now. A later user with the name of an allowed one is not among them.
pub async fn permissions(storage: &Storage) -> Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for AllowedRemote { name, .. } in allowed_remotes(&storage.cluster).await? {
        for (user, created_ms) in load(&storage.cluster, &name).await?.into_iter().flat_map(|allowed| allowed.users) {
            match storage.users.user(&user).await {
                Ok(current) if current.created_ms == created_ms => found.push((name.clone(), user)),
                Err(error) if error.kind != client::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
    }
    Ok(found)
}

/// How the buckets of `owner` reach a destination. `None` if they may not.
pub async fn access(storage: &Storage, owner: &str, destination: &Destination) -> Result<Option<Access>> {
    let Some(Allowed { access, users }) = load(&storage.cluster, &destination.remote).await? else { return Ok(None) };
    let is_allowed = users.get(owner) == Some(&storage.users.user(owner).await?.created_ms)
        && access.server()?.1.is_none_or(|only| only == destination.bucket);
    Ok(is_allowed.then_some(access))
}

/// Explains a `None` of [`access`].
pub fn refusal(owner: &str, destination: &Destination) -> Error {
    let remote = &destination.remote;
    Error::denied(format!(
        "`{owner}` may not replicate to {destination}; an administrator can run `ika s3 replication allow {remote} \
         --user {owner}`"
    ))
}

#[cfg(test)]
#[test]
fn the_stored_copy_is_fixed_and_never_has_a_passphrase() {
    let remote = |location: &str, passphrase: &str| {
        let record = serde_json::json!({
            "version": 1, "location": location, "passphrase": passphrase, "access_key": "a", "secret_key": "s"
        });
        Access::of_remote(&record.to_string())
    };
    let allowed = Allowed { access: remote("s3:http://s3.test/b", "").unwrap(), users: [("ada".into(), 7)].into() };
    let stored = r#"{"version":1,"location":"s3:http://s3.test/b","access_key":"a","secret_key":"s","session_token":null,"region":null,"authorities":null,"users":{"ada":7}}"#;
    assert_eq!(serde_json::to_string(&allowed).unwrap(), stored);
    for (location, passphrase) in [("s3:http://s3.test/b", "secret"), ("s3:http://s3.test/b/prefix", ""), ("/srv", "")]
    {
        assert!(remote(location, passphrase).is_err(), "{location}");
    }
}
