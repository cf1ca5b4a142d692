//! Sends a version to another ika cluster. [`s3_store::replication::replica`] describes the call.

use bytes::Bytes;
use client::{
    Error,
    classes::s3_index::{Data, decode, encode},
};
use futures::{StreamExt, TryStreamExt, stream};
use hyper::Method;
use md5::{Digest, Md5};
use s3_http::{
    s3_client::{Call, Chunks},
    signature::sigv4::sha256_hex,
};
use s3_store::{
    StoreResult,
    attributes::STANDARD,
    encryption::KeySource,
    objects::Part,
    replication::{
        continuity::Succession,
        replica::{Message, PARAMETER, Receipt, Replica, SentPart, Step},
    },
};

use super::keys::{IDLE_TIMEOUT, REPLY_BYTES_MAX, Transfer};

/// The destination is asked whether it needs an object that is larger than this.
const UNASKED_BYTES_MAX: u64 = 1 << 20;
const PARTS_AT_ONCE: usize = 4;

/// Appends the MD5 digest of the bytes.
fn with_digest(chunks: Chunks) -> Chunks {
    let next = |state: Option<(Chunks, Md5)>| async move {
        let Some((mut chunks, mut md5)) = state else { return Ok(None) };
        let Some(chunk) = chunks.try_next().await? else { return Ok(Some((md5.finalize().to_vec().into(), None))) };
        md5.update(&chunk);
        Ok(Some((chunk, Some((chunks, md5)))))
    };
    stream::try_unfold(Some((chunks, Md5::new())), next).boxed()
}

async fn call(transfer: &Transfer<'_>, replica: &Replica, step: Step, part: Option<Part>) -> StoreResult<Receipt> {
    let (mut length, mut data) = (0, stream::empty().boxed());
    if let Some(part @ Part { data: Data::Blob(blob), .. }) = part {
        length = if replica.has_customer_key() { blob.size } else { part.size };
        data = transfer.read(vec![Part { size: length, ..part }], 0..length).await?;
    }
    let message = encode(&Message { replica: replica.clone(), step });
    let size = u32::try_from(message.len()).map_err(|_| Error::invalid("the version's record is too large"))?;
    let (hash, head) = (sha256_hex(&message), Bytes::from([&size.to_be_bytes(), &message[..]].concat()));
    let (query, headers) = ([(PARAMETER, hash.as_str())], Vec::from_iter(transfer.owner_header()));
    let body = (head.len() as u64 + length + 16, stream::iter([Ok(head)]).chain(with_digest(data)).boxed());
    let call = Call { headers: &headers, ..transfer.call(Method::POST, &query) };
    let reply = transfer.client.upload(call, body, IDLE_TIMEOUT).await?;
    let receipt = decode(&reply.document(REPLY_BYTES_MAX, IDLE_TIMEOUT).await?);
    Ok(receipt.map_err(|error| error.context("the destination's reply is not a receipt"))?)
}

fn expect_done(receipt: Receipt) -> StoreResult<()> {
    match receipt {
        Receipt::Done => Ok(()),
        other => Err(Error::invalid(format!("the destination replied {other:.100?} to data")).into()),
    }
}

/// A destination that lacks the version has deleted it, or was never meant to have it.
pub(super) async fn send_change(transfer: &Transfer<'_>) -> StoreResult<()> {
    call(transfer, &Replica::of_change(transfer.version), Step::Update, None).await.map(drop)
}

/// Returns whether the destination had the old token. The version only selects the permissions that the call needs.
pub(super) async fn send_token(transfer: &Transfer<'_>, succession: Succession) -> StoreResult<bool> {
    Ok(call(transfer, &Replica::of_change(transfer.version), Step::Succeed(succession), None).await? == Receipt::Done)
}

pub(super) async fn send_version(transfer: &Transfer<'_>) -> StoreResult<()> {
    let mut replica = Replica::of(transfer.version);
    replica.attributes.storage_class = transfer.storage_class().filter(|class| *class != STANDARD).cloned();
    if let Some(KeySource::Named { key_id, .. }) = replica.encryption.as_mut().map(|envelope| &mut envelope.source)
        && let Some(other) = &transfer.rule.kms_key
    {
        key_id.clone_from(other);
    }
    let (replica, mut parts) = (&replica, transfer.parts().await?);
    let salt = |part: &Part| part.placement.salt.filter(|_| replica.has_customer_key());
    if !matches!(transfer.version.data, Data::Parts { .. }) {
        // Without content, this step stores nothing, but it carries the whole lock.
        if replica.size > UNASKED_BYTES_MAX && call(transfer, replica, Step::Update, None).await? == Receipt::Done {
            return Ok(());
        }
        let part = parts.pop();
        return expect_done(call(transfer, replica, Step::Store { salt: part.as_ref().and_then(salt) }, part).await?);
    }
    let (upload, arrived) = match call(transfer, replica, Step::Begin, None).await? {
        Receipt::Upload { upload, numbers } => (upload, numbers),
        other => return expect_done(other),
    };
    let numbers = parts.iter().map(|part| part.number).collect();
    parts.retain(|part| !arrived.contains(&part.number));
    let send = |part: Part| async move {
        let Part { number, size, etag, checksum, .. } = part.clone();
        let step = Step::Part { upload, part: SentPart { number, size, etag, checksum, salt: salt(&part) } };
        expect_done(call(transfer, replica, step, Some(part)).await?)
    };
    stream::iter(parts).map(send).buffer_unordered(PARTS_AT_ONCE).try_collect::<()>().await?;
    expect_done(call(transfer, replica, Step::Complete { upload, numbers }, None).await?)
}
