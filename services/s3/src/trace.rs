//! Live traces of S3 requests (docs/internals/s3.md#request-traces): what gateways and followers exchange.
//!
//! A follower watches the object `trace` of the meta pool, and then stores its id in a record that every gateway reads
//! together with its options. The gateways then notify the object with batches of requests until it has no watcher.
//!
//! A follower needs a cluster key that may write the meta pool, so no S3 key can start a trace. Health probes and the
//! dashboard's own requests are not traced.
//!
//! Invariants
//! 1. A traced request has no query, no header but the access key's id, and no input that an error message quotes.
//! 2. No request waits for a follower. A follower can count the requests that it did not receive.

mod describe;
mod follower;
mod tracer;

use client::Object;
use s3_store::Storage;
use serde::{Deserialize, Serialize};

pub use follower::{Trace, TraceEvent};
pub(crate) use tracer::Tracer;

/// The omap key, in the meta pool's object `config`, of the newest follower's id. Since release 5.
pub(crate) const FOLLOWER_KEY: &str = "trace";

fn object(storage: &Storage) -> Object {
    storage.pools.meta.object("trace")
}

/// The requests that a trace shows. The default is all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TraceFilter {
    /// Only requests to this bucket, which need not exist.
    pub bucket: Option<String>,
    /// Only requests that failed, or of which a part was denied.
    pub only_errors: bool,
}

impl TraceFilter {
    fn selects(&self, request: &TracedRequest) -> bool {
        (self.bucket.is_none() || self.bucket == request.bucket)
            && (!self.only_errors || request.status >= 400 || request.reason.is_some())
    }
}

/// A request whose reply has begun. Its texts come from clients and may contain control characters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TracedRequest {
    /// The arrival, in milliseconds since 1970.
    pub time_ms: u64,
    /// The value of `x-amz-request-id`.
    pub id: String,
    /// The client's IP address.
    pub address: Option<String>,
    /// The HTTP method.
    pub method: String,
    /// Such as `GetObject`. `None` if the request ended before its operation was known.
    pub operation: Option<String>,
    /// The bucket that the request names.
    pub bucket: Option<String>,
    /// The object's key.
    pub key: Option<String>,
    /// The ARN of the authenticated sender, or `anonymous`. `None` if the request was not authenticated.
    pub caller: Option<String>,
    /// The id of the access key. Of an unverified id, which may be a misplaced secret, only the last four characters.
    pub access_key: Option<String>,
    /// The HTTP status.
    pub status: u16,
    /// S3's error code.
    pub error: Option<String>,
    /// Why the request, or one key of DeleteObjects, was denied or throttled.
    pub reason: Option<String>,
    /// Bytes of the request's body that the gateway has read.
    pub received_bytes: u64,
    /// Bytes that the reply announces.
    pub sent_bytes: u64,
    /// Microseconds until the reply began.
    pub duration_us: u64,
}

/// The payload of a gateway's notification.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Batch {
    gateway: String,
    /// The gateway's client id, which changes with each start.
    client: u64,
    /// The followers whose filters the gateway applies.
    followers: Vec<u64>,
    /// The requests that the gateway has sent or dropped before this batch.
    earlier: u64,
    requests: Vec<TracedRequest>,
}

/// The payload with which a follower acknowledges a batch: its id and its filter.
type Acknowledgement = (u64, TraceFilter);

#[cfg(test)]
mod tests {
    use client::classes::s3_index::{decode, encode};

    use super::*;

    #[test]
    fn batches_and_acknowledgements_have_their_golden_bytes() {
        let text = |text: &str| Some(text.to_owned());
        let request = TracedRequest {
            time_ms: 1,
            id: "i".into(),
            address: text("a"),
            method: "m".into(),
            operation: text("o"),
            bucket: text("b"),
            key: text("k"),
            caller: text("c"),
            access_key: None,
            status: 403,
            error: text("e"),
            reason: text("r"),
            received_bytes: 2,
            sent_bytes: 3,
            duration_us: 4,
        };
        let batch = Batch { gateway: "g".into(), client: 5, followers: vec![6], earlier: 7, requests: vec![request] };
        let golden =
            "01 0167 05 0106 07 01 01 0169 010161 016d 01016f 010162 01016b 010163 00 9303 010165 010172 020304";
        assert_eq!(hex::encode(encode(&batch)), golden.replace(' ', ""));
        assert_eq!(decode::<Batch>(&encode(&batch)).unwrap(), batch);
        let acknowledgement: Acknowledgement = (6, TraceFilter { bucket: text("b"), only_errors: true });
        assert_eq!(hex::encode(encode(&acknowledgement)), "010601016201");
    }
}
