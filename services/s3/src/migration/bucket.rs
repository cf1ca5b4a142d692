//! One pass over one bucket.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use client::{Error, classes::s3_index::encode};
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use hyper::Method;
use s3_http::xml::Element;
use s3_store::{
    buckets::BucketInfo,
    objects::{
        Store,
        migrated::{Migration, SETTING},
    },
};

use super::{
    Outcome, Problem, Run, SourceBucket,
    listing::{Key, Keys, SourceKeys},
    omission,
    plan::plan,
    reverts::Removals,
    settings::{self, Deferred},
    versions::{Silent, Versions},
};
use crate::{import::with_retries, user_client::Call};

async fn mark(run: &Run<'_>, bucket: &BucketInfo, is_finished: bool) -> Outcome {
    let state = encode(&Migration { source: run.origin.to_owned(), is_finished });
    Ok(run.storage().set_setting(bucket, SETTING, Some(state), &Silent).await?)
}

/// Creates the bucket, or checks that it belongs to this migration. Returns whether it has been cut over.
async fn claim(run: &Run<'_>, source: &SourceBucket) -> Outcome<bool> {
    if !s3s::path::check_bucket_name(&source.name) {
        return omission("invalid name: expected 3 to 63 lower-case letters, digits, dots and hyphens");
    }
    let taken =
        |what: String| Err(Error::exists(format!("the cluster has a bucket with this name that {what}")).into());
    let found = run.storage().buckets.look(&source.name).await?;
    if let Some(bucket) = &found {
        match bucket.decoded::<Migration>(SETTING)? {
            Some(state) if state.source != run.origin => return taken(format!("came from {}", state.source)),
            Some(state) if state.is_finished => return Ok(true),
            _ if bucket.owner != source.owner => return taken(format!("belongs to `{}`", bucket.owner)),
            Some(_) => return Ok(false),
            None if run.storage().store(bucket).await?.versions_after(None).await?.is_empty() => {}
            None => return taken("has objects of its own".to_owned()),
        }
    }
    // A source that redirects or refuses must not leave a claim, which would block the right endpoint.
    with_retries(|| source.remote.optional("", &[("versioning", "")])).await?;
    if found.is_none() && !run.options.dry_run {
        let create = Call::new(Method::PUT, &source.name, "", &[]);
        run.client.document_as(&source.owner, create, Bytes::new()).await.map_err(|failure| failure.error)?;
    }
    if !run.options.dry_run {
        // The source's rule applies, not the default of this cluster.
        run.s3.set_owns_uploads(&source.name, false).await?;
        mark(run, &*run.s3.existing_bucket(&source.name).await?, false).await?;
    }
    Ok(false)
}

async fn open(run: &Run<'_>, name: &str) -> Outcome<Option<Store>> {
    let Some(bucket): Option<Arc<BucketInfo>> = run.storage().buckets.look(name).await? else { return Ok(None) };
    Ok(Some(run.storage().store(&bucket).await?))
}

/// A key that only one listing has is looked up on the other side, because servers differ in the order of keys.
async fn carry_key(versions: &Versions<'_>, (key, history, mut stored): Key) -> Outcome {
    if history.is_empty() && stored.iter().any(|version| version.foreign_id.is_some()) {
        if !SourceKeys::history(&versions.source.remote, &key).await?.is_empty() {
            return Ok(());
        }
    } else if let Some(store) = versions.store.filter(|_| stored.is_empty()) {
        stored = store.history(&key).await?;
    }
    for step in plan(&history, &stored) {
        versions.execute(&key, step).await;
    }
    Ok(())
}

async fn report_uploads(run: &Run<'_>, source: &SourceBucket) -> Outcome {
    let listing = with_retries(|| source.remote.optional("", &[("uploads", "")])).await?;
    let root = listing.as_deref().and_then(Element::parse);
    let keys: Vec<_> =
        root.iter().flat_map(|root| root.all("Upload")).filter_map(|upload| upload.text("Key")).collect();
    if let Some(key) = keys.first() {
        let reason = format!("{} are not complete, such as {key:?}; complete or abort them", keys.len());
        run.omit(format_args!("multipart uploads in {}", source.name), reason);
    }
    Ok(())
}

/// Returns what the cut-over still has to store, or `None` if the bucket has been cut over.
pub(super) fn carry<'a>(
    run: &'a Run<'a>,
    source: &'a SourceBucket,
    users: &'a BTreeMap<String, String>,
) -> BoxFuture<'a, Outcome<Option<Deferred>>> {
    Box::pin(async move {
        if claim(run, source).await? {
            return Ok(None);
        }
        run.count(|report| report.buckets += 1);
        let is_versioned = settings::carry_versioning(run, source).await?;
        let deferred = settings::carry(run, source, users).await?;
        let store = open(run, &source.name).await?;
        let removals = &match &store {
            Some(store) => Box::pin(Removals::examine(run, source, store)).await?,
            None => Removals::default(),
        };
        let versions = &Versions { run, source, users, store: store.as_ref(), is_versioned, removals };
        let keys = Keys::new(&source.remote, store.as_ref(), Some(&removals.horizon));
        let carry = |key: Key| {
            let subject = format!("{} {:?}", source.name, key.0);
            carry_key(versions, key).map(move |outcome| run.note(subject, outcome)).map(|_| Ok(())).boxed()
        };
        // Running copies end before a failed listing is reported, so that none leaves an orphan.
        let mut outcomes = (stream::try_unfold(keys, Keys::next).map_ok(carry))
            .map(|next| next.unwrap_or_else(|error| futures::future::err(error).boxed()))
            .buffer_unordered(run.options.concurrency.max(1))
            .boxed();
        let mut listed: client::Result<()> = Ok(());
        while let Some(outcome) = outcomes.next().await {
            listed = listed.and(outcome);
        }
        listed.map_err(|error| Problem::Failure(error.context("list the versions")))?;
        if let Some(store) = &store {
            removals.finish(run, store).await?;
        }
        report_uploads(run, source).await?;
        Ok(Some(deferred))
    })
}

pub(super) async fn finish(run: &Run<'_>, source: &SourceBucket, deferred: Deferred) -> Outcome {
    deferred.store(run, source).await?;
    mark(run, &*run.s3.existing_bucket(&source.name).await?, true).await
}
