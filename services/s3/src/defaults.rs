//! What applies to buckets without a setting of their own: the record `bucket-defaults` in the meta pool's object `config`
//! (decision 0541). It is a version byte and postcard, and new in release 5.

use client::{Error, Result};
use futures::future::BoxFuture;
use s3_store::{Storage, cors::Rule, options::Shared};
use serde::{Deserialize, Serialize};
use types::Release;

use crate::{
    Administration,
    access::settings::{OWNS_UPLOADS, encode},
    cors,
    notifications::Internal,
};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct BucketDefaults {
    /// Whether new buckets get the setting [`OWNS_UPLOADS`].
    pub owns_uploads: bool,
    /// The origins that may use buckets without CORS rules.
    cors_origins: Vec<String>,
}

impl BucketDefaults {
    pub fn record(storage: &Storage) -> Shared<Self> {
        Shared::new(storage.pools.meta.object("config"), "bucket-defaults")
    }

    pub fn cors_rules(&self) -> Vec<Rule> {
        if self.cors_origins.is_empty() { Vec::new() } else { vec![cors::open_rule(&self.cors_origins)] }
    }
}

/// Checks an origin for [`Administration::set_default_cors_origins`].
///
/// # Errors
/// `Invalid` unless the text is `*` or `SCHEME://HOST[:PORT]` with at most one `*`.
pub fn check_cors_origin(origin: &str) -> Result<()> {
    let has_host = origin.split_once("://").is_some_and(|(_, host)| !host.is_empty() && !host.contains('/'));
    let is_text = origin.len() <= 256 && origin.bytes().all(|byte| byte.is_ascii_graphic());
    if (origin == "*" || has_host) && is_text && origin.matches('*').count() <= 1 {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid CORS origin {origin:?}: expected `*`, or SCHEME://HOST[:PORT] with at most one `*`"
    )))
}

impl Administration {
    /// An unchanged record needs no write.
    async fn change_defaults(&self, change: impl Fn(&mut BucketDefaults)) -> Result<()> {
        let stored = self.gateway.defaults.read().await?;
        let mut wanted = BucketDefaults::clone(&stored);
        change(&mut wanted);
        if wanted == *stored {
            return Ok(());
        }
        self.gateway.storage.require_release(Release::FIFTH).await?;
        let edit = |defaults: &mut BucketDefaults| {
            change(defaults);
            Ok(())
        };
        self.gateway.defaults.change(edit).await
    }

    /// Makes the owner of each later bucket the owner of all uploads, unless the bucket has ownership controls.
    pub fn let_new_buckets_own_uploads(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.change_defaults(|defaults| defaults.owns_uploads = true))
    }

    /// Lets browsers use the buckets without CORS rules from these origins. Gateways apply it within 2 seconds.
    pub fn set_default_cors_origins<'a>(&'a self, origins: &'a [String]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            origins.iter().try_for_each(|origin| check_cors_origin(origin))?;
            self.change_defaults(|defaults| defaults.cors_origins = origins.to_vec()).await
        })
    }

    /// Whether the bucket's owner owns the uploads of other accounts while the bucket has no ownership controls.
    pub fn owns_uploads<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move { Ok(self.existing_bucket(bucket).await?.setting(OWNS_UPLOADS).is_some()) })
    }

    /// Changes [`Self::owns_uploads`]. Existing objects keep their owners.
    pub fn set_owns_uploads<'a>(&'a self, bucket: &'a str, owns_uploads: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let found = self.existing_bucket(bucket).await?;
            if found.setting(OWNS_UPLOADS).is_some() == owns_uploads {
                return Ok(());
            }
            let storage = &self.gateway.storage;
            if owns_uploads {
                storage.require_release(Release::FIFTH).await?;
            }
            Ok(storage.set_setting(&found, OWNS_UPLOADS, owns_uploads.then(|| encode(&true)), &Internal).await?)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn earlier_and_restored_buckets_do_not_own_their_uploads() {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        s3.provide_user("ada").await.unwrap();
        let client = s3.as_user("ada").await.unwrap();
        client.create_bucket("earlier").await.unwrap();
        s3.let_new_buckets_own_uploads().await.unwrap();
        for bucket in ["earlier", "later"] {
            client.create_bucket(bucket).await.unwrap();
        }
        s3.as_privileged_user("ada").await.unwrap().create_bucket("restored").await.unwrap();
        for (bucket, expected) in [("earlier", false), ("later", true), ("restored", false)] {
            assert_eq!(s3.owns_uploads(bucket).await, Ok(expected), "{bucket}");
        }
    }

    #[test]
    fn the_stored_values_are_fixed() {
        let defaults = BucketDefaults { owns_uploads: true, cors_origins: vec!["*".to_owned()] };
        assert_eq!(encode(&defaults), b"\x01\x01\x01\x01*"[..]);
        assert_eq!((OWNS_UPLOADS, &encode(&true)[..]), ("owns-uploads", &b"\x01\x01"[..]));
    }
}
