//! An authenticated request, as the operations see it.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use hyper::{
    HeaderMap,
    header::{HeaderName, HeaderValue},
};
use s3s::S3Result;
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    auth::Identity,
    errors::{invalid_argument, invalid_request},
    head::Head,
    memory::Share,
    payload::Payload,
};

/// The body of a request.
pub(crate) enum Content {
    /// Object data, which the operation reads as it arrives.
    Data(Mutex<Option<Payload>>),
    /// XML or nothing. It is complete and verified.
    Document { bytes: Bytes, _memory: Vec<Share> },
}

pub(crate) struct Request {
    pub head: Head,
    pub user: Identity,
    content: Content,
    reply_headers: Mutex<HeaderMap>,
    /// An operation continues when its client disconnects, and counts against the limit of connections until it ends.
    _connection: Arc<OwnedSemaphorePermit>,
}

impl Request {
    pub fn new(head: Head, user: Identity, content: Content, connection: Arc<OwnedSemaphorePermit>) -> Self {
        Self { head, user, content, reply_headers: Mutex::default(), _connection: connection }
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
