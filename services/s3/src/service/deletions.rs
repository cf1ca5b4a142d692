//! DeleteObject and DeleteObjects.

use futures::future::join_all;
use s3_http::{
    errors::{invalid_argument, refuse},
    times::milliseconds,
};
use s3_store::{
    admission::Ticket,
    buckets::Versioning,
    objects::{Deletion, MarkerQuota, Precondition, Store, Version},
};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{
        self, Delete, DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeletedObject,
        ObjectIdentifier, Timestamp,
    },
};

use super::{
    Service,
    conditions::{index_etag, write_condition},
    lookup::version_id,
    objects::check_key,
};
use crate::{
    errors::of_store,
    quotas::{EXCEEDED, Reservation, counts_records},
    request::Request,
};

/// Objects in one DeleteObjects, as on AWS.
const DELETIONS_MAX: usize = 1000;
/// The id of a migrated or replicated version takes an index read.
const LOOKUPS_AT_ONCE: usize = 32;

fn condition(matches: Option<String>, size: Option<i64>, modified: Option<Timestamp>) -> Precondition {
    let modified_seconds = modified.map(|time| milliseconds(time).div_euclid(1000));
    Precondition { matches, size, modified_seconds, ..Precondition::default() }
}

async fn deletion(
    request: &Request,
    store: &Store,
    key: &str,
    id: Option<&str>,
    condition: Precondition,
) -> S3Result<Deletion> {
    check_key(key)?;
    // An unset variable in a script must not delete the current version.
    if id == Some("") {
        return Err(invalid_argument("The version id must not be empty."));
    }
    let bypasses_governance = request.bypasses_governance(key);
    let id = version_id(store, key, id).await?;
    Ok(Deletion { id, condition, bypasses_governance, ..Deletion::default() })
}

/// The id of the delete marker that was created or removed, if any.
fn marker_id(version: Option<Version>) -> Option<String> {
    version.filter(|version| version.is_marker).map(|marker| marker.shown_id())
}

async fn listed_deletion(request: &Request, store: &Store, object: &ObjectIdentifier) -> S3Result<Deletion> {
    let ObjectIdentifier { key, version_id, e_tag, last_modified_time, size } = object;
    let condition = condition(e_tag.as_ref().map(|etag| index_etag(etag.value())), *size, last_modified_time.clone());
    request.permit_deletion(key, version_id.as_deref())?;
    Ticket::current().run_step(deletion(request, store, key, version_id.as_deref(), condition)).await
}

/// Returns the [`marker_id`] or the error of each object.
async fn delete_listed(
    request: &Request,
    store: &Store,
    objects: &[ObjectIdentifier],
    marker: MarkerQuota,
) -> Vec<S3Result<Option<String>>> {
    let (mut outcomes, mut deletions) = (Vec::new(), Vec::new());
    for objects in objects.chunks(LOOKUPS_AT_ONCE) {
        let lookups: Vec<_> = objects.iter().map(|object| listed_deletion(request, store, object)).collect();
        for (deletion, object) in join_all(lookups).await.into_iter().zip(objects) {
            outcomes.push(deletion.map(|deletion| {
                deletions.push((object.key.as_str(), Deletion { marker, ..deletion }));
                None
            }));
        }
    }
    let deleted = store.delete_many(&deletions, request).await;
    for (outcome, deleted) in outcomes.iter_mut().filter(|outcome| outcome.is_ok()).zip(deleted) {
        *outcome = deleted.map(marker_id).map_err(of_store);
    }
    outcomes
}

fn show(object: ObjectIdentifier, outcome: S3Result<Option<String>>) -> Result<DeletedObject, dto::Error> {
    let ObjectIdentifier { key, version_id, .. } = object;
    let key = Some(key);
    match outcome {
        Ok(marker) => Ok(DeletedObject {
            key,
            version_id,
            delete_marker: marker.as_ref().map(|_| true),
            delete_marker_version_id: marker,
        }),
        Err(refusal) => {
            let (code, message) = (Some(refusal.code().as_str().to_owned()), refusal.message().map(str::to_owned));
            Err(dto::Error { code, key, message, version_id })
        }
    }
}

impl Service {
    /// Reserves room for the markers of so many deletions. No quota refuses a deletion.
    async fn reserve_markers(
        &self,
        request: &Request,
        store: &Store,
        count: usize,
    ) -> S3Result<(MarkerQuota, Option<Reservation>)> {
        let (storage, bucket) = (&self.gateway.storage, &store.bucket);
        // A restore must create every marker that its backup has.
        let is_exempt = count == 0 || bucket.versioning() == Versioning::Never || request.exchange.is_privileged;
        if is_exempt || !counts_records(storage, bucket).await? {
            return Ok((MarkerQuota::Unlimited, None));
        }
        match self.gateway.access.quotas.reserve(storage, bucket, (count as u64, 0)).await {
            Ok(reservation) => Ok((MarkerQuota::Counted, reservation)),
            Err(refusal) if refusal.code().as_str() == EXCEEDED => Ok((MarkerQuota::Exhausted, None)),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn remove_one(&self, request: &Request, input: DeleteObjectInput) -> S3Result<DeleteObjectOutput> {
        let matches = write_condition(&request.head)?.matches;
        let condition = condition(matches, input.if_match_size, input.if_match_last_modified_time);
        let store = self.gateway.storage.store(&self.bucket(request).await?).await.map_err(of_store)?;
        let deletion = deletion(request, &store, &input.key, input.version_id.as_deref(), condition).await?;
        let (marker, _reserved) = self.reserve_markers(request, &store, input.version_id.is_none().into()).await?;
        let deletion = Deletion { marker, ..deletion };
        let marker = marker_id(store.delete(&input.key, &deletion, request).await.map_err(of_store)?);
        let delete_marker = marker.as_ref().map(|_| true);
        let version_id = marker.or(input.version_id).filter(|id| !id.is_empty());
        Ok(DeleteObjectOutput { delete_marker, version_id, request_charged: None })
    }

    pub(super) async fn remove_many(
        &self,
        request: &Request,
        input: DeleteObjectsInput,
    ) -> S3Result<DeleteObjectsOutput> {
        let Delete { objects, quiet } = input.delete;
        if objects.is_empty() || objects.len() > DELETIONS_MAX {
            return Err(refuse(
                S3ErrorCode::MalformedXML,
                format!("One request deletes 1 to {DELETIONS_MAX} objects."),
            ));
        }
        let store = self.gateway.storage.store(&self.bucket(request).await?).await.map_err(of_store)?;
        let markers = objects.iter().filter(|object| object.version_id.is_none()).count();
        let (marker, _reserved) = self.reserve_markers(request, &store, markers).await?;
        let outcomes = delete_listed(request, &store, &objects, marker).await;
        let mut output = DeleteObjectsOutput::default();
        for (object, outcome) in objects.into_iter().zip(outcomes) {
            match show(object, outcome) {
                Ok(_) if quiet == Some(true) => {}
                Ok(deleted) => output.deleted.get_or_insert_default().push(deleted),
                Err(error) => output.errors.get_or_insert_default().push(error),
            }
        }
        Ok(output)
    }
}
