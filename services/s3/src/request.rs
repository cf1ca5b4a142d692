//! An authenticated request, as the operations see it.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use hyper::{
    HeaderMap,
    header::{HeaderName, HeaderValue},
};
use platform::origin::Origin;
use s3_http::{
    errors::{invalid_argument, invalid_request},
    head::Head,
    payload::Payload,
};
use s3_store::{StoreError, StoreResult, buckets::BucketInfo, memory::Share, objects::VersionId};
use s3s::{S3Result, path::S3Path};
use tokio::sync::{OwnedSemaphorePermit, SetOnce};

use crate::{access::Authorization, auth::Identity, waiting::Waiting};

/// One HTTP request and its reply. A request to a website makes several [`Request`]s.
#[derive(Default)]
pub(crate) struct Exchange {
    /// The value of `x-amz-request-id`.
    pub id: String,
    /// The cluster time at which the request arrived, by its upper bound.
    pub now_ms: u64,
    /// The client's address. `None` for a request from within this process.
    pub address: Option<IpAddr>,
    /// Whether the client uses TLS, to the gateway or to its proxy.
    pub is_secure: bool,
    /// `1.2` or `1.3`, if the gateway terminates TLS.
    pub tls_version: Option<&'static str>,
    /// Whether a backup or a restore makes the request. No policy, ACL, rate limit or suspension then applies.
    pub is_privileged: bool,
    /// Whether an operator followed the gateway's requests when this one arrived.
    pub is_traced: bool,
    pub notes: Mutex<Notes>,
    /// How long a copy may run before its reply begins. `None` if the client has no time-out.
    pub silence_max: Option<Duration>,
    pub early_reply: SetOnce<EarlyReply>,
    /// An operation continues when its client disconnects, and counts against the limit of connections until it ends.
    pub _connection: Option<Arc<OwnedSemaphorePermit>>,
}

/// The beginning of the reply to a copy that is still running.
pub(crate) struct EarlyReply {
    pub headers: HeaderMap,
    /// The id that the headers announce for the new version.
    pub version: VersionId,
}

/// What the pipeline learns about a request on its way, for rate limits, access logs and traces.
#[derive(Default)]
pub(crate) struct Notes {
    pub user: Option<Identity>,
    pub operation: Option<&'static str>,
    /// With the key, which may be empty.
    pub bucket: Option<(Arc<BucketInfo>, String)>,
    /// Whether the rate limits have counted the request.
    pub is_admitted: bool,
    /// Bytes that the rate limits have counted in advance.
    pub charged: u64,
    /// Whether anything was allowed to the caller.
    pub is_allowed: bool,
    /// Whether something was allowed only because of an ACL.
    pub needed_acl: bool,
    pub is_website: bool,
    /// Whether the request is a call of S3 Control.
    pub is_control: bool,
    pub waiting: Waiting,
    /// Whether the operation has been allowed to send a commit.
    pub may_have_committed: bool,
    /// Only if traced: the bucket and the key in the address, each of which may be empty.
    pub target: Option<(String, String)>,
    /// Only if traced: the reason for the latest denial, which the reply must not reveal.
    pub denial: Option<String>,
}

impl Exchange {
    pub fn new(id: String, now_ms: u64, Origin { address, is_secure, tls_version, .. }: Origin) -> Self {
        Self { id, now_ms, address, is_secure, tls_version, ..Self::default() }
    }

    pub fn note<T>(&self, change: impl FnOnce(&mut Notes) -> T) -> T {
        change(&mut self.notes.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Fails if the client may have repeated its request elsewhere. See [`s3_store::objects::Actor::check_waiting`].
    pub fn check_waiting(&self) -> StoreResult<()> {
        let is_over = self.note(|notes| {
            let is_over = notes.waiting.is_over(telemetry::clock::boot_clock_now());
            notes.may_have_committed |= !is_over;
            is_over
        });
        if is_over { Err(StoreError::Busy) } else { Ok(()) }
    }

    /// Calls `reason` only if the request is traced.
    pub fn note_denial(&self, reason: impl FnOnce() -> Option<String>) {
        if self.is_traced {
            let reason = reason();
            self.note(|notes| notes.denial = reason);
        }
    }
}

/// The body of a request.
pub(crate) enum Content {
    /// Object data, which the operation reads as it arrives.
    Data(Mutex<Option<Payload>>),
    /// XML or nothing. It is complete and verified.
    Document { bytes: Bytes, _memory: Vec<Share> },
}

impl Content {
    pub fn empty() -> Self {
        Self::document(Bytes::new())
    }

    pub fn document(bytes: Bytes) -> Self {
        Self::Document { bytes, _memory: Vec::new() }
    }

    pub fn data(payload: Payload) -> Self {
        Self::Data(Mutex::new(Some(payload)))
    }
}

pub(crate) struct Request {
    pub head: Head,
    pub target: S3Path,
    pub user: Identity,
    pub exchange: Arc<Exchange>,
    /// Whether the request is the PUT that a form stands for.
    pub is_form: bool,
    /// Set before the operation runs.
    pub authorization: OnceLock<Authorization>,
    /// Replaces the body of a successful reply, for documents that the protocol library cannot write.
    pub reply_document: OnceLock<Bytes>,
    content: Content,
    reply_headers: Mutex<HeaderMap>,
}

impl Request {
    pub fn new(head: Head, target: S3Path, user: Identity, content: Content, exchange: &Arc<Exchange>) -> Self {
        exchange.note(|notes| notes.user = Some(user.clone()));
        let (exchange, authorization, reply_headers) = (Arc::clone(exchange), OnceLock::new(), Mutex::default());
        Self {
            head,
            target,
            user,
            exchange,
            is_form: false,
            authorization,
            reply_document: OnceLock::new(),
            content,
            reply_headers,
        }
    }

    /// Empty for an upload of object data.
    pub fn document(&self) -> Bytes {
        match &self.content {
            Content::Data(_) => Bytes::new(),
            Content::Document { bytes, .. } => bytes.clone(),
        }
    }

    /// The object data of an upload. It can be taken once.
    pub fn take_payload(&self) -> S3Result<Payload> {
        let payload = match &self.content {
            Content::Data(payload) => payload.lock().unwrap_or_else(PoisonError::into_inner).take(),
            Content::Document { .. } => None,
        };
        payload.ok_or_else(|| invalid_request("The request has no object data."))
    }

    /// Sets a header of the reply, whether the operation succeeds or fails. `name` is in lower case.
    pub fn set_reply_header(&self, name: &'static str, value: &str) -> S3Result<()> {
        let value = HeaderValue::from_bytes(value.as_bytes())
            .map_err(|_| invalid_argument(format!("The value for {name} is not valid in an HTTP header.")))?;
        self.reply_headers.lock().unwrap_or_else(PoisonError::into_inner).insert(HeaderName::from_static(name), value);
        Ok(())
    }

    pub fn take_reply_headers(&self) -> HeaderMap {
        std::mem::take(&mut self.reply_headers.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
