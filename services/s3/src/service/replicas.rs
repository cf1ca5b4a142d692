//! Receives the versions that another ika cluster replicates. [`s3_store::replication::replica`] describes the call.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use client::classes::s3_index::{Data, Tag, decode, encode};
use futures::future::BoxFuture;
use hyper::{Method, header::HeaderName};
use s3_http::{
    errors::{access_denied, busy, invalid_argument, invalid_request, no_such_upload, refuse},
    head::Head,
    parameters::REPLICA,
    payload::{Payload, incomplete},
    signature::sigv4::sha256_hex,
    times::TIME_MS_END,
};
use s3_store::{
    StoreError, StoreResult,
    attributes::Attributes,
    blobs::Written,
    body::{Body, Digests, Source},
    encryption::{BLOCKS_CUSTOMER_KEYS, BlocksCustomerKeys, Choice, KeySource, Salt, stored_size},
    objects::{
        Completion, Item, Part, Query, Store, Upload, Version,
        migrated::ID_BYTES_MAX,
        replicated::{Content, Received},
    },
    replication::replica::{MESSAGE_BYTES_MAX, Message, PARAMETER, Receipt, Replica, SentPart, Step},
};
use s3s::{HttpResponse, S3ErrorCode, S3Result};

use super::{
    Output, Service,
    objects::{Target, check_key},
};
use crate::{
    errors::{of_cluster, of_store},
    request::Request,
};

/// S3's largest object.
const OBJECT_BYTES_MAX: u64 = 10_000 * (5 << 30);
const DIGEST_BYTES: usize = 16;

pub(crate) fn is_call(head: &Head) -> bool {
    head.method == Method::POST && head.query.contains_key(PARAMETER)
}

/// The body of a call.
struct Frames {
    payload: Payload,
    buffer: BytesMut,
    /// Bytes of data that are still to come.
    remaining: u64,
}

impl Frames {
    /// Cancellation-safe.
    async fn fill(&mut self, length: usize) -> S3Result<()> {
        while self.buffer.len() < length {
            self.buffer.extend_from_slice(&self.payload.next().await?.ok_or_else(incomplete)?);
        }
        Ok(())
    }

    async fn message(&mut self, hash: &str) -> S3Result<Message> {
        self.fill(4).await?;
        let length = bytes::Buf::get_u32(&mut self.buffer) as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(refuse(
                S3ErrorCode::MaxMessageLengthExceeded,
                "The record of a replica may have at most 128 KiB.",
            ));
        }
        self.fill(length).await?;
        let bytes = self.buffer.split_to(length);
        if sha256_hex(&bytes) != hash {
            return Err(refuse(S3ErrorCode::BadDigest, "The record of the replica does not have the signed hash."));
        }
        decode(&bytes).map_err(|error| invalid_argument(format!("The record of the replica is invalid: {error}.")))
    }

    /// The next data. At its end, the buffer has the digest and the body has ended.
    async fn data(&mut self) -> S3Result<Option<Bytes>> {
        if self.remaining == 0 {
            self.fill(DIGEST_BYTES).await?;
            let is_longer = self.buffer.len() > DIGEST_BYTES || self.payload.next().await?.is_some();
            return if is_longer { Err(incomplete()) } else { Ok(None) };
        }
        self.fill(1).await?;
        let data = self.buffer.split_to(usize::try_from(self.remaining).unwrap_or(usize::MAX).min(self.buffer.len()));
        self.remaining -= data.len() as u64;
        Ok(Some(data.freeze()))
    }
}

impl Source for Frames {
    fn next_chunk(&mut self) -> BoxFuture<'_, StoreResult<Option<Bytes>>> {
        Box::pin(async move { self.data().await.map_err(|error| StoreError::Source(error.into())) })
    }

    fn verify(&self, digests: &Digests) -> StoreResult<()> {
        if self.buffer[..] == digests.md5 {
            return Ok(());
        }
        Err(StoreError::Source(
            refuse(S3ErrorCode::BadDigest, "The data of the replica does not have its digest.").into(),
        ))
    }
}

/// Refuses a record that no gateway would have made, and that reads or listings could not show.
fn check(replica: &Replica) -> S3Result<()> {
    let Replica { id, position, size, etag, modified_ms, lock, attributes, tags_ms, hold_ms, .. } = replica;
    let is_word = |text: &str, bytes_max| text.len() <= bytes_max && text.bytes().all(|byte| byte.is_ascii_graphic());
    let times = [*position >> 10, *modified_ms, *tags_ms, *hold_ms, lock.retention.map_or(0, |kept| kept.until_ms)];
    let parts = attributes.part_sizes.iter().try_fold(0_u64, |sum, part| sum.checked_add(*part));
    let is_header = |(name, value): (&String, &String)| {
        HeaderName::try_from(name).is_ok() && hyper::header::HeaderValue::from_bytes(value.as_bytes()).is_ok()
    };
    let checks = [
        ("id", !id.is_empty() && is_word(id, ID_BYTES_MAX) && (*position > 0 || replica.is_null())),
        ("ETag", is_word(etag, 256)),
        ("time", times.iter().all(|time| *time < TIME_MS_END)),
        ("size", *size <= OBJECT_BYTES_MAX && (attributes.part_sizes.is_empty() || parts == Some(*size))),
        ("metadata", attributes.metadata.iter().all(is_header)),
        ("delete marker", !replica.is_marker || (*size == 0 && *lock == Default::default())),
    ];
    match checks.iter().find(|(_, is_valid)| !is_valid) {
        Some((field, _)) => Err(invalid_argument(format!("The replica has an invalid {field}."))),
        None => Ok(()),
    }
}

fn is_of(upload: &Upload, replica: &Replica) -> bool {
    upload.object.is_same_write(&replica.version_at(replica.position))
}

/// One call.
struct Reception<'a> {
    service: &'a Service,
    request: &'a Request,
    store: Store,
    key: &'a str,
    replica: Replica,
}

impl Reception<'_> {
    fn authorize(&self) -> S3Result<()> {
        let Self { request, replica, store, .. } = self;
        let has_tags = replica.tags_ms > 0 || !replica.extension.tags.is_empty();
        for (applies, action) in [(replica.is_marker, "s3:ReplicateDelete"), (has_tags, "s3:ReplicateTags")] {
            if applies && !request.may(action) {
                return Err(access_denied(format!("This replica needs the permission {action}.")));
            }
        }
        let is_locked = replica.lock.check_removal(false, store.storage.clock.now().earliest_ms()).is_err();
        if is_locked && store.bucket.setting(s3_store::lock::SETTING).is_none() {
            return Err(invalid_request("The version is locked, and the destination bucket has no object lock."));
        }
        let blocks = store.bucket.decoded(BLOCKS_CUSTOMER_KEYS).map_err(of_cluster)?;
        if replica.has_customer_key() && blocks == Some(BlocksCustomerKeys(true)) {
            return Err(access_denied("The bucket blocks encryption with customer-provided keys (SSE-C)."));
        }
        Ok(())
    }

    async fn merge(&self, content: Option<Content<'_>>) -> StoreResult<Received> {
        self.store.receive(self.key, &self.replica, content, self.request).await
    }

    /// A replica keeps its kind of encryption, under this cluster's key. Without one it gets the bucket's default.
    async fn target(&self) -> S3Result<Target> {
        let Self { service, store, key, replica, .. } = self;
        let mut target = service.new_object(None, &store.bucket, key, replica.attributes.clone()).await?;
        let choice = match replica.encryption.clone().map(|envelope| envelope.source) {
            None => return Ok(target),
            Some(KeySource::Customer) => {
                (target.object.encryption, target.object_key) = (replica.encryption.clone(), None);
                return Ok(target);
            }
            Some(KeySource::Server { .. }) => Choice::Server,
            Some(KeySource::Named { key_id, context, .. }) => Choice::Named { key_id, context },
        };
        let (envelope, key) = choice.seal(&store.storage.keys).await.map_err(of_store)?;
        (target.object.encryption, target.object_key) = (Some(envelope), Some(key));
        Ok(target)
    }

    async fn write(&self, target: &Target, frames: Frames, size: u64, salt: Option<Salt>) -> S3Result<(Written, Part)> {
        let is_ciphertext = self.replica.has_customer_key();
        if size > self.replica.size || (is_ciphertext && size > 0 && salt.is_none()) {
            return Err(invalid_argument("The data of the replica has an invalid size or no salt."));
        }
        let remaining = if is_ciphertext { stored_size(size) } else { size };
        let body = Body::new(Box::new(Frames { remaining, ..frames }), Some(remaining), None);
        let (written, mut part) = self.service.receive(self.request, target, body).await?;
        if is_ciphertext {
            (part.size, part.placement.salt) = (size, salt);
        }
        Ok((written, part))
    }

    async fn store_whole(&self, frames: Frames, salt: Option<Salt>) -> S3Result<()> {
        if self.replica.is_marker {
            let content = Content { object: &Version::default(), completion: None };
            return self.merge(Some(content)).await.map(drop).map_err(of_store);
        }
        let target = self.target().await?;
        let (written, part) = self.write(&target, frames, self.replica.size, salt).await?;
        let object = target.object_of(part);
        let outcome = self.merge(Some(Content { object: &object, completion: None })).await;
        let is_taken = matches!(outcome, Ok(Received::Stored));
        self.store.storage.settle(Some(written), is_taken, outcome).await.map_err(of_store)?;
        target.follow_storage_class(&object).await
    }

    /// The parts that this call's sender has stored. Their time tells them from the parts of an ordinary client.
    async fn parts(&self, upload: Tag) -> S3Result<(Vec<Part>, Vec<Part>)> {
        let (parts, _) = self.store.parts(self.key, upload, 0, usize::MAX).await.map_err(of_store)?;
        Ok(parts.into_iter().partition(|part| part.modified_ms == 0))
    }

    async fn begin(&self) -> S3Result<Receipt> {
        if self.merge(None).await.map_err(of_store)? != Received::Missing {
            return Ok(Receipt::Done);
        }
        let query = Query { prefix: self.key.into(), items_max: 100, ..Query::default() };
        for item in self.store.uploads(&query, None).await.map_err(of_store)?.items {
            if let Item::Entry { key, value: upload, .. } = item
                && key == self.key
                && is_of(&upload, &self.replica)
            {
                let numbers = self.parts(upload.id).await?.0.iter().map(|part| part.number).collect();
                return Ok(Receipt::Upload { upload: upload.id, numbers });
            }
        }
        let (storage, Version { placement, encryption, attributes, .. }) =
            (&self.store.storage, self.target().await?.object);
        let (id, started_ms) = (storage.unique_id().await.map_err(of_store)?, storage.clock.now().now_ms());
        // An ordinary client that completes the upload must not get the replica's lock or tags.
        let Version { id: version_id, modified_ms, etag, .. } = self.replica.version_at(self.replica.position);
        // A move of the storage class finds the upload by its class.
        let attributes = Attributes { storage_class: attributes.storage_class, ..Attributes::default() };
        let object =
            Version { id: version_id, modified_ms, etag, placement, encryption, attributes, ..Version::default() };
        let upload = Upload { id, started_ms, size: 0, checksum: None, object, guard: Vec::new() };
        let upload = s3_workers::begin_upload(&self.store, self.key, upload, self.request).await.map_err(of_store)?;
        Ok(Receipt::Upload { upload: upload.id, numbers: Vec::new() })
    }

    async fn upload(&self, id: Tag) -> S3Result<Upload> {
        let upload = self.store.upload(self.key, id).await.map_err(of_store)?;
        upload.filter(|upload| is_of(upload, &self.replica)).ok_or_else(no_such_upload)
    }

    async fn store_part(&self, frames: Frames, id: Tag, sent: SentPart) -> S3Result<()> {
        let (storage, Upload { object, .. }) = (&self.store.storage, self.upload(id).await?);
        if !(1..=10_000).contains(&sent.number) {
            return Err(invalid_argument("A part has a number from 1 to 10000."));
        }
        let object_key = match &object.encryption {
            Some(envelope) => envelope.open(&storage.keys).await.map_err(of_store)?,
            None => None,
        };
        let store = storage.store(&self.store.bucket).await.map_err(of_store)?;
        let target = Target { store, key: self.key.to_owned(), object, object_key, part: Some((id, sent.number)) };
        let (written, part) = self.write(&target, frames, sent.size, sent.salt).await?;
        let part = Part { etag: sent.etag, checksum: sent.checksum, modified_ms: 0, ..part };
        let outcome = self.store.put_part(self.key, id, &part, self.request).await;
        storage.settle(Some(written), outcome.is_ok(), outcome).await.map_err(of_store)
    }

    async fn complete(&self, id: Tag, numbers: &[u16]) -> S3Result<()> {
        // The upload first: its guard changes with every later part.
        let (upload, (parts, foreign)) = (self.upload(id).await?, self.parts(id).await?);
        let sizes = numbers.iter().copied().zip(self.replica.attributes.part_sizes.iter().copied());
        let is_whole = parts.iter().map(|part| (part.number, part.size)).eq(sizes)
            && parts.len() == self.replica.attributes.part_sizes.len();
        let count = u16::try_from(parts.len()).ok().filter(|count| is_whole && *count > 0 && !self.replica.is_marker);
        let (count, unused_parts) = (count.ok_or_else(busy)?, foreign.iter().map(|part| part.number).collect());
        let object = Version { data: Data::Parts { upload: id, count }, unused_parts, ..upload.object.clone() };
        let completion = Some(Completion { upload: &upload, unused: &object.unused_parts });
        match self.merge(Some(Content { object: &object, completion })).await.map_err(of_store)? {
            Received::Stored => Ok(()),
            _ => match self.store.abort(self.key, id, self.request).await {
                Err(StoreError::NoSuchUpload) => Ok(()),
                aborted => aborted.map_err(of_store),
            },
        }
    }
}

impl Service {
    async fn receive_replica(&self, request: &Request) -> S3Result<Receipt> {
        let key = request.target.get_object_key().unwrap_or_default();
        check_key(key)?;
        self.gateway.storage.require_replication().await.map_err(of_cluster)?;
        let mut frames = Frames { payload: request.take_payload()?, buffer: BytesMut::new(), remaining: 0 };
        let Message { replica, step } = frames.message(request.head.parameter(PARAMETER).unwrap_or_default()).await?;
        check(&replica)?;
        if replica.is_marker || !matches!(step, Step::Store { .. } | Step::Part { .. }) {
            frames.data().await?;
        }
        let store = self.gateway.storage.store(&self.bucket(request).await?).await.map_err(of_store)?;
        let reception = Reception { service: self, request, store, key, replica };
        reception.authorize()?;
        match step {
            Step::Update if reception.merge(None).await.map_err(of_store)? == Received::Missing => {
                return Ok(Receipt::Missing);
            }
            Step::Update => {}
            Step::Store { salt } => reception.store_whole(frames, salt).await?,
            Step::Begin => return reception.begin().await,
            Step::Part { upload, part } => reception.store_part(frames, upload, part).await?,
            Step::Complete { upload, numbers } => reception.complete(upload, &numbers).await?,
            Step::Succeed(succession) => {
                let succeeded = self.gateway.storage.backlogs.succeed(reception.store.bucket.id, succession).await;
                return Ok(if succeeded.map_err(of_cluster)? { Receipt::Done } else { Receipt::Missing });
            }
        }
        Ok(Receipt::Done)
    }

    pub(crate) async fn replica(&self, request: Arc<Request>) -> S3Result<HttpResponse> {
        // SigV2 would not cover the hash in the query.
        if !request.user.signature.is_some_and(|signature| signature.is_v4) {
            return Err(access_denied("The call must be signed with Signature Version 4."));
        }
        let (service, own) = (self.clone(), Arc::clone(&request));
        let execution = Box::pin(async move { Ok(Box::new(service.receive_replica(&own).await?) as Output) });
        let output = self.run("ReplicateObject", &REPLICA, request, execution).await?;
        let receipt: Box<Receipt> = output.downcast().expect("an operation returns its own output type");
        Ok(HttpResponse::new(encode(&receipt).into()))
    }
}
