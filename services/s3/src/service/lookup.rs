//! Finds the version that a request names, and changes its record.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use client::{ErrorKind, Result};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use s3_http::{
    errors::{busy, invalid_request, no_such_key, refuse},
    times::{format_http_date, seconds},
};
use s3_store::{
    admission::Ticket,
    blobs::Freshness,
    buckets::{BucketInfo, Versioning},
    encryption::ObjectKey,
    objects::{Store, Version, VersionId},
};
use s3s::{S3ErrorCode, S3Result};

use super::Service;
use crate::{
    access::{ObjectFacts, Subject},
    errors::{of_cluster, of_store},
    request::Request,
};

/// Concurrent changes of a version after which an update gives up.
const UPDATES_MAX: usize = 64;

/// An object version that the caller may use.
pub(crate) struct Found {
    pub bucket: Arc<BucketInfo>,
    pub key: String,
    pub version: Version,
    pub(super) store: Store,
}

fn no_such_version() -> s3s::S3Error {
    refuse(S3ErrorCode::NoSuchVersion, "The specified version does not exist.")
}

/// An empty id counts as none.
pub(super) async fn version_id(store: &Store, key: &str, text: Option<&str>) -> S3Result<Option<VersionId>> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    store.resolve(key, text).await.map_err(of_store)?.map(Some).ok_or_else(no_such_version)
}

impl Found {
    /// The value of `x-amz-version-id`. Buckets that have never been versioned show none.
    pub fn shown_version(&self) -> Option<String> {
        let is_versioned = self.bucket.versioning() != Versioning::Never || self.version.id != VersionId::Null;
        is_versioned.then(|| self.version.shown_id())
    }
}

impl Service {
    /// Looks a version up and authorizes the request for it. A delete marker is an error.
    pub(crate) async fn find(
        &self,
        request: &Request,
        subject: Subject,
        key: &str,
        id: Option<&str>,
    ) -> S3Result<Found> {
        self.find_version(request, subject, key, id, false).await
    }

    /// With `with_data`, the lookup also reads inline data, for [`Self::open`].
    pub(super) async fn find_version(
        &self,
        request: &Request,
        subject: Subject,
        key: &str,
        id: Option<&str>,
        with_data: bool,
    ) -> S3Result<Found> {
        let bucket = match subject {
            Subject::Target => self.bucket(request).await?,
            Subject::Source => self.source_bucket(request).await?,
        };
        let store = self.gateway.storage.store(&bucket).await.map_err(of_store)?;
        // An invalid id is reported only to a caller that may read the key.
        let id = match version_id(&store, key, id).await {
            Err(error) if *error.code() != S3ErrorCode::NoSuchVersion => return Err(error),
            id => id,
        };
        let version = match &id {
            Ok(id) if with_data => store.version_with_data(key, *id).await.map_err(of_store)?,
            Ok(id) => store.version(key, *id).await.map_err(of_store)?,
            Err(_) => None,
        };
        let object = version.as_ref().filter(|version| !version.is_marker);
        let facts =
            object.map(|object| ObjectFacts { access: &object.access, tags: &object.attributes.extension.tags });
        request.permit(subject, facts)?;
        let is_by_id = id?.is_some();
        if subject == Subject::Target && object.is_none() {
            request.set_reply_header("x-amz-delete-marker", if version.is_some() { "true" } else { "false" })?;
        }
        match version {
            None => Err(if is_by_id { no_such_version() } else { no_such_key() }),
            Some(marker) if marker.is_marker => Err(refuse_marker(request, subject, &marker, is_by_id)?),
            Some(version) => Ok(Found { bucket, key: key.to_owned(), version, store }),
        }
    }

    /// Changes the record of one version atomically. The version keeps its data, its ETag and its time.
    pub(crate) async fn update_object(
        &self,
        request: &Request,
        key: &str,
        id: Option<&str>,
        event: Option<&'static str>,
        edit: impl Fn(&mut Version) -> S3Result<()>,
    ) -> S3Result<Found> {
        for _ in 0..UPDATES_MAX {
            let found = self.find(request, Subject::Target, key, id).await?;
            let mut version = found.version.clone();
            edit(&mut version)?;
            if found.store.replace(key, &found.version, &version, (request, event)).await.map_err(of_store)? {
                return Ok(Found { version, ..found });
            }
        }
        Err(busy())
    }

    /// Starts reading a version. Returns `None` if its data has been removed since the lookup; the first bytes are read
    /// here, so that the caller can still look the key up again.
    pub(super) async fn open(
        &self,
        found: &Found,
        range: Range<u64>,
        key: Option<&ObjectKey>,
        freshness: Freshness,
    ) -> S3Result<Option<BoxStream<'static, Result<Bytes>>>> {
        if range.is_empty() {
            return Ok(Some(stream::empty().boxed()));
        }
        let length = range.end - range.start;
        Ticket::current().begin_transfer(Some(length)).await.map_err(of_store)?;
        let Some((parts, range)) = found.store.parts_for(&found.key, &found.version, range).await.map_err(of_store)?
        else {
            return Ok(None);
        };
        let blobs = &self.gateway.storage.blobs;
        let mut bytes = blobs.read_from(freshness, found.version.data, parts, range, key).map_err(of_cluster)?;
        match bytes.next().await {
            Some(Err(error)) if error.kind == ErrorKind::NotFound => Ok(None),
            Some(Err(error)) => Err(of_cluster(error)),
            Some(Ok(first)) if first.len() as u64 == length => Ok(Some(stream::iter([Ok(first)]).boxed())),
            Some(Ok(first)) => Ok(Some(stream::iter([Ok(first)]).chain(bytes).boxed())),
            None => Ok(None),
        }
    }
}

/// The error for a request that has found a delete marker. Sets the headers that describe the marker.
fn refuse_marker(request: &Request, subject: Subject, marker: &Version, is_by_id: bool) -> S3Result<s3s::S3Error> {
    if subject == Subject::Source {
        return Ok(if is_by_id {
            invalid_request("The source of a copy must not be a delete marker.")
        } else {
            no_such_key()
        });
    }
    request.set_reply_header("x-amz-version-id", &marker.shown_id())?;
    if !is_by_id {
        return Ok(no_such_key());
    }
    request.set_reply_header("allow", "DELETE")?;
    request.set_reply_header("last-modified", &format_http_date(seconds(marker.modified_ms)).unwrap_or_default())?;
    Ok(refuse(S3ErrorCode::MethodNotAllowed, "The specified method is not allowed against a delete marker."))
}
