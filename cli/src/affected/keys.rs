//! The affected S3 keys.

use std::{collections::BTreeSet, fmt};

use futures::{StreamExt, stream};
use s3::Administration;
use serde::Serialize;

use super::{Damage, REQUESTS_AT_ONCE, Search};

/// The pool of the users and the bucket catalog.
const META_POOL: &str = ".s3.meta";

/// A version of a key. Without a key it is the bucket's index, and without a bucket the users and the catalog.
#[derive(Debug, Serialize)]
pub(super) struct AffectedKey {
    bucket: Option<String>,
    key: Option<String>,
    version_id: Option<String>,
    #[serde(flatten)]
    damage: Damage,
}

impl fmt::Display for AffectedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "key s3://{}/{}",
            self.bucket.as_deref().unwrap_or("*"),
            self.key.as_deref().unwrap_or("*").escape_debug()
        )?;
        if let Some(id) = self.version_id.as_ref().filter(|id| *id != "null") {
            write!(f, " version {id}")?;
        }
        write!(f, ": {}", self.damage.describe())
    }
}

pub(super) async fn find(search: &Search) -> Vec<AffectedKey> {
    let mut found = Vec::new();
    if search.causes.pool_id(META_POOL).is_some_and(|pool| search.causes.touch(pool, "")) {
        found.push(AffectedKey { bucket: None, key: None, version_id: None, damage: Damage::METADATA });
    }
    if let Some(s3) = search.attempt("S3", Administration::open_existing(search.cluster.clone())).await.flatten() {
        let buckets = search.gaps.note("the list of buckets", s3.all_bucket_names().await).unwrap_or_default();
        found.extend(
            stream::iter(buckets)
                .map(|bucket| in_bucket(search, &s3, bucket))
                .buffered(REQUESTS_AT_ONCE)
                .concat()
                .await,
        );
    }
    found
}

async fn in_bucket(search: &Search, s3: &Administration, bucket: String) -> Vec<AffectedKey> {
    let (causes, mut versions, mut suspects) = (&search.causes, BTreeSet::new(), Vec::new());
    let visited = s3
        .visit_stored_objects(&bucket, |version, object| {
            let owned = || version.map(|version| (version.key.to_owned(), version.version_id.to_owned()));
            if causes.contain(object.pool().id(), object.name()) {
                versions.insert(owned());
            } else if causes.is_recreated(object.pool().id(), object.name()) {
                suspects.push((owned(), object.clone()));
            }
        })
        .await;
    search.gaps.note(format_args!("bucket {bucket}"), visited);
    let probe = |(version, object)| async move { search.is_missing(&object).await.then_some(version) };
    let missing: Vec<_> = stream::iter(suspects).map(probe).buffer_unordered(REQUESTS_AT_ONCE).collect().await;
    versions.extend(missing.into_iter().flatten());
    let entry = |(key, version_id): (Option<String>, _)| {
        let damage = if key.is_some() { Damage::default() } else { Damage::METADATA };
        AffectedKey { bucket: Some(bucket.clone()), key, version_id, damage }
    };
    versions.into_iter().map(Option::unzip).map(entry).collect()
}
