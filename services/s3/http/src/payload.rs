//! A request's body without its framing: plain, `aws-chunked`, or the file of a form.
//!
//! Data is passed on before its hash or signature is verified, so that memory does not grow with the body. A consumer
//! must therefore read to the end, where any mismatch is reported, before it commits anything.

pub mod chunked;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use http_body_util::BodyExt;
use hyper::{
    StatusCode,
    body::{Body as _, Incoming},
};
use ring::digest;
use s3s::{S3Error, S3ErrorCode, S3Result};

use crate::{
    errors::{custom, invalid_argument, not_implemented, refuse},
    head::Head,
    multipart::FormFile,
    signature::sigv4::ChunkVerifier,
};
use chunked::ChunkDecoder;

/// Trailer values by lower-case name.
pub type Trailers = BTreeMap<String, String>;

/// The bytes of an HTTP body. Waiting for the next item is cancellation-safe.
pub type RawBody = BoxStream<'static, S3Result<Bytes>>;

/// Reads an HTTP body, and fails when the client sends nothing for `idle`. `unread` is true until the body has ended.
pub fn raw_body(incoming: Incoming, idle: Duration, unread: Arc<AtomicBool>) -> RawBody {
    unread.store(!incoming.is_end_stream(), Ordering::Relaxed);
    let next = move |(mut incoming, unread): (Incoming, Arc<AtomicBool>)| async move {
        let timeout = || refuse(S3ErrorCode::RequestTimeout, format!("The client sent no data for {idle:?}."));
        match tokio::time::timeout(idle, incoming.frame()).await.map_err(|_| timeout())? {
            None => {
                unread.store(false, Ordering::Relaxed);
                Ok(None)
            }
            Some(Ok(frame)) => Ok(Some((frame.into_data().unwrap_or_default(), (incoming, unread)))),
            Some(Err(_)) => Err(incomplete()),
        }
    };
    futures::stream::try_unfold((incoming, unread), next).boxed()
}

/// The body is shorter or longer than announced.
pub fn incomplete() -> S3Error {
    refuse(S3ErrorCode::IncompleteBody, "The body does not have the announced length.")
}

enum Framing {
    Plain,
    /// With the hash that the body must have.
    Hashed(Box<digest::Context>, Vec<u8>),
    Chunked(Box<ChunkDecoder>),
    Form(Box<FormFile>),
}

/// A decoded request body.
pub struct Payload {
    raw: RawBody,
    /// Received and not yet decoded.
    pending: Bytes,
    /// `None` after the end.
    framing: Option<Framing>,
    length: Option<u64>,
    trailers: Trailers,
}

impl Payload {
    /// Decodes the body as the headers describe it. `verifier` is present if the request is signed with SigV4.
    pub fn new(raw: RawBody, head: &Head, verifier: Option<ChunkVerifier>) -> S3Result<Self> {
        if let Some(coding) = head.header("transfer-encoding").filter(|coding| !coding.eq_ignore_ascii_case("chunked"))
        {
            return Err(not_implemented(format!("The Transfer-Encoding `{coding}` is not supported.")));
        }
        let number = |name: &str| {
            let invalid =
                |text: &str| invalid_argument(format!("Invalid {name} `{text}`: expected a number of bytes."));
            head.header(name).map(|text| text.parse::<u64>().map_err(|_| invalid(&text))).transpose()
        };
        let framing = match head.header("x-amz-content-sha256").as_deref() {
            None | Some("UNSIGNED-PAYLOAD") => Framing::Plain,
            Some("STREAMING-UNSIGNED-PAYLOAD-TRAILER") => Framing::Chunked(Box::new(ChunkDecoder::new(None))),
            Some("STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER") => {
                let verifier =
                    verifier.ok_or_else(|| invalid_argument("Signed chunks require Signature Version 4."))?;
                Framing::Chunked(Box::new(ChunkDecoder::new(Some(verifier))))
            }
            Some(text) => {
                let invalid =
                    || invalid_argument(format!("Invalid x-amz-content-sha256 `{text}`: expected a SHA-256."));
                let hash = hex::decode(text).ok().filter(|hash| hash.len() == 32).ok_or_else(invalid)?;
                Framing::Hashed(Box::new(digest::Context::new(&digest::SHA256)), hash)
            }
        };
        let has_stated_length =
            !matches!(framing, Framing::Chunked(_)) && !head.headers.contains_key("transfer-encoding");
        let stated = if has_stated_length { number("content-length")? } else { None };
        let length = number("x-amz-decoded-content-length")?.or(stated);
        Ok(Self { length, ..Self::with(raw, framing) })
    }

    /// The file of a form whose fields have been read from `raw`.
    pub fn of_form(raw: RawBody, file: FormFile) -> Self {
        Self::with(raw, Framing::Form(Box::new(file)))
    }

    fn with(raw: RawBody, framing: Framing) -> Self {
        Self { raw, pending: Bytes::new(), framing: Some(framing), length: None, trailers: Trailers::new() }
    }

    /// The announced number of decoded bytes. The consumer checks it.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Empty until the body has ended.
    pub fn trailers(&self) -> &Trailers {
        &self.trailers
    }

    /// The next non-empty bytes, or `None` once the whole body is verified. Cancellation-safe.
    pub async fn next(&mut self) -> S3Result<Option<Bytes>> {
        while let Some(framing) = &mut self.framing {
            let data = match framing {
                Framing::Plain => Some(std::mem::take(&mut self.pending)),
                Framing::Hashed(context, _) => {
                    context.update(&self.pending);
                    Some(std::mem::take(&mut self.pending))
                }
                Framing::Chunked(decoder) => decoder.decode(&mut self.pending)?,
                Framing::Form(file) => file.decode(std::mem::take(&mut self.pending))?,
            };
            if let Some(data) = data.filter(|data| !data.is_empty()) {
                return Ok(Some(data));
            }
            match self.raw.next().await {
                Some(bytes) => self.pending = bytes?,
                None => self.finish()?,
            }
        }
        Ok(None)
    }

    fn finish(&mut self) -> S3Result<()> {
        match self.framing.take() {
            None | Some(Framing::Plain) => {}
            Some(Framing::Hashed(context, expected)) => {
                if context.finish().as_ref() != expected {
                    let message = "The body does not match the x-amz-content-sha256 header.";
                    return Err(custom("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, message));
                }
            }
            Some(Framing::Chunked(decoder)) => self.trailers = decoder.finish()?,
            Some(Framing::Form(file)) => file.finish()?,
        }
        Ok(())
    }
}
