//! A request's payload as a body that the storage layer can write.

use bytes::Bytes;
use futures::future::BoxFuture;
use s3_http::{errors::too_large, payload::Payload};
use s3_store::{
    StoreError, StoreResult,
    body::{Body, Digests, SINGLE_BYTES_MAX, Source},
};
use s3s::S3Result;

use crate::checksum::Claim;

struct Upload {
    payload: Payload,
    claim: Claim,
}

impl Source for Upload {
    fn next_chunk(&mut self) -> BoxFuture<'_, StoreResult<Option<Bytes>>> {
        Box::pin(async move { self.payload.next().await.map_err(|error| StoreError::Source(error.into())) })
    }

    fn verify(&self, digests: &Digests) -> StoreResult<()> {
        self.claim.verify(digests, self.payload.trailers()).map_err(|error| StoreError::Source(error.into()))
    }
}

/// A body that fails at its end unless it matches `claim`.
pub(crate) fn request_body(payload: Payload, claim: Claim) -> S3Result<Body> {
    let (length, algorithm) = (payload.length(), claim.algorithm);
    if length.is_some_and(|length| length > SINGLE_BYTES_MAX) {
        return Err(too_large());
    }
    Ok(Body::new(Box::new(Upload { payload, claim }), length, algorithm))
}
