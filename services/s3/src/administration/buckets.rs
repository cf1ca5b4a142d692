//! What operators do with one bucket: a change of its owner, and a check of its index.

use client::{Error, Result, classes::s3_index::encode};
use futures::future::BoxFuture;
use s3_policy::{Acl, Grantee};
use s3_store::{
    buckets::BUCKETS_OF_USER_MAX,
    objects::{Store, Version},
};
use s3_workers::{BucketCheck, Repairs, check_bucket};

use super::Administration;
use crate::{
    access::{
        acls::{decode_object_acl, encode_object_acl},
        administration::of_s3,
        settings::{ACL, AccessSettings},
    },
    notifications::Internal,
};

/// Puts `owner` in the place of the accounts `former`.
fn transfer(mut acl: Acl, former: [&str; 2], owner: &str) -> Acl {
    let grantees = acl
        .grants
        .iter_mut()
        .filter_map(|grant| if let Grantee::Account(id) = &mut grant.grantee { Some(id) } else { None });
    for id in grantees.chain([&mut acl.owner]).filter(|id| former.contains(&id.as_str())) {
        owner.clone_into(id);
    }
    acl
}

/// Versions without an ACL of their own belong to the bucket's owner, and need no change.
async fn transfer_versions(store: &Store, former: [&str; 2], owner: &str) -> Result<()> {
    let mut page = store.versions_after(None).await?;
    while !page.is_empty() {
        for (key, version) in &page {
            let mut found = Some(version.clone());
            while let Some(old) = found
                && let Some(acl) = decode_object_acl(&old.access).map_err(of_s3)?
            {
                let new = Version { access: encode_object_acl(&transfer(acl, former, owner), owner), ..old.clone() };
                if new == old || store.replace(key, &old, &new, (&Internal, None)).await? {
                    break;
                }
                found = store.version(key, Some(old.id)).await?;
            }
        }
        page = store.versions_after(page.last()).await?;
    }
    Ok(())
}

impl Administration {
    async fn open_bucket(&self, name: &str) -> Result<Store> {
        let storage = &self.gateway.storage;
        Ok(storage.store(&storage.converted(&*self.existing_bucket(name).await?).await?).await?)
    }

    /// Gives a bucket, with the objects and grants of its owner, to another user. The bucket's policy stays. After an
    /// interruption, call it again.
    pub fn set_bucket_owner<'a>(&'a self, bucket: &'a str, user: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (storage, store) = (&self.gateway.storage, self.open_bucket(bucket).await?);
            let id = self
                .users()
                .account_id(user)
                .await?
                .ok_or_else(|| Error::not_found(format!("user `{user}` does not exist")))?;
            if store.bucket.owner != user && storage.buckets.list(Some(user)).await?.len() >= BUCKETS_OF_USER_MAX {
                return Err(Error::invalid(format!(
                    "user `{user}` owns {BUCKETS_OF_USER_MAX} buckets, which is the limit"
                )));
            }
            let former = [store.bucket.owner.as_str(), &id];
            // The bucket keeps its owner during the long pass, so that a repeated call knows whose objects to transfer.
            transfer_versions(&store, former, user).await?;
            let acl = transfer(store.bucket.access_settings().map_err(of_s3)?.access.acl.clone(), former, user);
            storage
                .buckets
                .change_owner(&store.bucket, user, ACL, (acl != Acl::private(user)).then(|| encode(&acl)))
                .await?;
            transfer_versions(&store, former, user).await
        })
    }

    /// Checks that the data of every version in a bucket's index exists, and that the bucket's counters are right.
    pub fn check_bucket<'a>(&'a self, bucket: &'a str, repairs: Repairs) -> BoxFuture<'a, Result<BucketCheck>> {
        Box::pin(async move {
            let store = self.open_bucket(bucket).await?;
            let checking = check_bucket(&store, &Internal, repairs);
            if repairs.remove_damaged { self.as_writer(checking).await } else { checking.await }
        })
    }

    /// Work that stores or removes data makes this client a writer, which is fenced unless it renews its record.
    pub(super) async fn as_writer<T>(&self, work: BoxFuture<'_, Result<T>>) -> Result<T> {
        let outcome = tokio::select! {
            outcome = work => outcome,
            error = self.gateway.storage.keep_alive() => Err(error),
        };
        self.gateway.storage.intents.close().await.and(outcome)
    }
}
