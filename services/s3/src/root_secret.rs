//! The secret of a server's root key, which the monitors keep from release 7 on.
//!
//! That secret is also the password of a dashboard admin, and every OSD can read the records of S3 users. The key's
//! record therefore has a random reference in place of the secret.
//!
//! Invariants
//! 1. The monitors have the secret before a record refers to it.
//! 2. A reference resolves only for its own access key. A key whose reference does not resolve signs nothing.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use client::{
    Cluster, Error, Result,
    classes::s3_index::{decode, encode},
    records::S3_ROOT_SECRET,
};
use s3_store::users::{GivenKey, UserKey, random_bytes};
use types::Release;

use crate::Administration;

/// Begins a reference. An earlier program shows the reference as the secret.
const REFERENCE: &str = "needs-ika-release-7:";

/// The stored keys and values of each user.
type Records = BTreeMap<String, BTreeMap<Vec<u8>, Bytes>>;

/// The last value of [`S3_ROOT_SECRET`], so that the key keeps working without a quorum: the reference, the access key
/// and the secret, on three lines.
#[derive(Default)]
pub(crate) struct RootSecret(Mutex<String>);

impl RootSecret {
    /// Returns a stored key with its real secret, or `None` if the monitors do not have that secret.
    pub async fn resolve(&self, cluster: &Cluster, key: UserKey) -> Result<Option<UserKey>> {
        if !key.secret.starts_with(REFERENCE) {
            return Ok(Some(key));
        }
        let (head, cached) = (head(&key.secret, &key.access), || self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let mut stored = cached().clone();
        if !stored.starts_with(&head) {
            let read = Box::pin(cluster.record(S3_ROOT_SECRET).text()).await;
            stored = read.map_err(|error| error.context("read the secret of the root key"))?.unwrap_or_default();
            cached().clone_from(&stored);
        }
        Ok(stored.strip_prefix(&head).map(|secret| UserKey { secret: secret.to_owned(), ..key }))
    }
}

fn head(reference: &str, access: &str) -> String {
    format!("{reference}\n{access}\n")
}

#[doc(hidden)]
impl Administration {
    fn can_hide_root_secret(&self) -> bool {
        self.gateway.storage.cluster.map().daemons_support(Release::SEVENTH)
    }

    /// Gives the secret to the monitors, and returns the key for the record.
    async fn store_root_secret(&self, key: &UserKey) -> Result<GivenKey> {
        let reference = format!("{REFERENCE}{}", hex::encode(random_bytes::<16>()?));
        let value = head(&reference, &key.access) + &key.secret;
        self.gateway.storage.cluster.record(S3_ROOT_SECRET).set_text(value).await?;
        Ok(GivenKey { access: Some(key.access.clone()), secret: Some(reference) })
    }

    /// A stored key with its real secret. `None` if the monitors have lost that secret.
    pub async fn with_secret(&self, key: UserKey) -> Result<Option<UserKey>> {
        self.gateway.access.keys.root_secret.resolve(&self.gateway.storage.cluster, key).await
    }

    /// The active key with this access key, with its real secret.
    pub async fn active_key(&self, access: &str) -> Result<Option<UserKey>> {
        let Some(key) = self.users().key(access).await? else { return Ok(None) };
        self.with_secret(key).await
    }

    /// Adds the root key. A cluster has only one, so an earlier root key stops working.
    pub async fn add_root_key(&self, user: &str, mut given: GivenKey) -> Result<()> {
        if self.can_hide_root_secret() {
            given = self.store_root_secret(&given.complete(user, 0)?).await?;
        }
        self.users().add_key(user, given).await.map(drop)
    }

    /// Takes the secret out of the record of a root key that an earlier release or a restore has written. An interruption
    /// can leave the user without this key.
    pub async fn hide_root_secret(&self, access: &str) -> Result<()> {
        let missing = || Error::not_found(format!("access key `{access}` does not exist"));
        let key = self.users().key(access).await?.ok_or_else(missing)?;
        if key.secret.starts_with(REFERENCE) || !self.can_hide_root_secret() {
            return Ok(());
        }
        let given = self.store_root_secret(&key).await?;
        self.users().remove_key(access).await?;
        self.users().add_key(&key.user, given).await.map(drop)
    }

    /// The records of all users with their real secrets, so that every release restores them into any cluster.
    pub async fn export_users(&self) -> Result<Records> {
        let mut users = self.users().export().await?;
        for (name, value) in users.values_mut().flatten() {
            if matches!(name.first(), Some(b'k' | b'x'))
                && let Some(key) = self.with_secret(decode(value)?).await?
            {
                *value = encode(&key);
            }
        }
        Ok(users)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWORD: &str = "a long secret";

    fn given(access: &str, secret: &str) -> GivenKey {
        GivenKey { access: Some(access.to_owned()), secret: Some(secret.to_owned()) }
    }

    fn has_password(users: &Records) -> bool {
        users.values().flatten().any(|(_, value)| value.windows(PASSWORD.len()).any(|it| it == PASSWORD.as_bytes()))
    }

    #[tokio::test]
    async fn the_pools_do_not_have_the_secret_of_the_root_key() {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let open = async || Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        let secret_of = async |access| open().await.key_holder(access).await.unwrap().map(|(_, secret)| secret);
        let s3 = open().await;
        s3.users().create("root").await.unwrap();
        s3.users().add_key("root", given("admin", PASSWORD)).await.unwrap();
        assert!(has_password(&s3.users().export().await.unwrap()));
        for is_new in [false, true] {
            if is_new {
                s3.users().remove_key("admin").await.unwrap();
                s3.add_root_key("root", given("admin", PASSWORD)).await.unwrap();
            } else {
                s3.hide_root_secret("admin").await.unwrap();
            }
            assert!(!has_password(&s3.users().export().await.unwrap()));
            assert!(has_password(&s3.export_users().await.unwrap()));
            assert_eq!(secret_of("admin").await.as_deref(), Some(PASSWORD));
            assert_eq!(s3.provide_user("root").await.unwrap().1.secret, PASSWORD);
        }

        let reference = s3.users().key("admin").await.unwrap().unwrap().secret;
        s3.users().add_key("root", given("copy", &reference)).await.unwrap();
        assert_eq!(secret_of("copy").await, None);
        let stored = cluster.connect().await.unwrap().record(S3_ROOT_SECRET).text().await.unwrap();
        assert_eq!(stored, Some(format!("{reference}\nadmin\n{PASSWORD}")));

        // As after a rebuild of the monitors.
        cluster.connect().await.unwrap().record(S3_ROOT_SECRET).remove().await.unwrap();
        assert_eq!(secret_of("admin").await, None);
        assert!(!open().await.provide_user("root").await.unwrap().1.secret.starts_with(REFERENCE));
    }
}
