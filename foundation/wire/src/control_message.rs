//! The control messages that were added after [`ControlRequest`] was released.
//!
//! `ControlRequest` is exhaustive, so it cannot get a variant. Every later request and report is a [`ControlMessage`]
//! instead. A daemon that does not know a message refuses it with [`unknown_message`], and the sender may then fall
//! back to what older daemons understand.

use std::time::Duration;

use bytes::Bytes;
use types::{EntityName, Error, ErrorCode, Result, TimeReading};

use crate::{
    CommandAnswer, CommandId, ControlReply, ControlRequest, DigestUpdate, decode_message_reply, encode_message_reply,
};

/// A request or a report for the monitors. Senders repeat it until a reply arrives, so a repetition must do no harm.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ControlMessage {
    /// Between monitors: a message that only the leader can handle.
    Forwarded {
        /// The original sender.
        asker: EntityName,
        /// The release number of the original sender.
        release: Option<u32>,
        /// The message, which is not `Forwarded` itself.
        message: Box<ControlMessage>,
    },
    /// A problem that only its sender can see.
    Report(ConditionReport),
    /// Reads, changes or watches records in the monitors' key-value store.
    Record {
        /// Lets the monitors recognize a repeated change.
        id: CommandId,
        /// The operation.
        request: RecordRequest,
    },
    /// Changes of the active manager's statistics. The reply is `Done`, or `Differs` if the leader lacks their base.
    Statistics(Box<DigestUpdate>),
}

/// Raises or withdraws a health check for one subject.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConditionReport {
    /// The code of the health check, such as `S3_DATA_MISSING`.
    pub code: String,
    /// What the problem is about, such as a bucket's name.
    pub subject: String,
    /// One line for the operator. An empty detail withdraws the report.
    pub detail: String,
}

impl ConditionReport {
    /// A report. An empty `detail` withdraws it.
    pub fn new(code: impl Into<String>, subject: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { code: code.into(), subject: subject.into(), detail: detail.into() }
    }

    /// The reports of a process on `host` about its wall clock, and about its failing tasks with their errors.
    pub fn of_process(host: &str, skew_ms: Option<i64>, tasks: Vec<(String, String)>) -> Vec<Self> {
        let task =
            |(action, error)| Self::new("BACKGROUND_TASK_FAILING", format!("on host {host} cannot {action}"), error);
        let clock = skew_ms.map(|skew_ms| Self::new("HOST_CLOCK_SKEW", host, skew_ms.to_string()));
        clock.into_iter().chain(tasks.into_iter().map(task)).collect()
    }

    /// The command that carries this report to monitors that do not know [`ControlMessage::Report`], if one does.
    pub fn to_command(&self) -> Option<ControlRequest> {
        let (subject, detail) = (self.subject.as_str(), self.detail.as_str());
        let (prefix, mut arguments) = match self.code.as_str() {
            "HOST_CLOCK_SKEW" => (TimeReading::COMMAND, vec![("host", subject), ("skew_ms", detail)]),
            "HOST_DISK_FULL" => ("mon report-full-disk", vec![("free_bytes", detail)]),
            "NBD_REQUESTS_FAILING" => {
                let (pool, _) = subject.split_once('/')?;
                ("mon report-nbd-requests", vec![("pool", pool), ("name", subject), ("problem", detail)])
            }
            "S3_REQUESTS_FAILING" => ("mon report-s3-requests", vec![("name", subject), ("problem", detail)]),
            _ => return None,
        };
        arguments.retain(|(_, value)| !value.is_empty());
        Some(CommandId::UNRECORDED.request(prefix, &arguments, ""))
    }
}

/// An operation on records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordRequest {
    /// Reads one page of records, in key order. The reply is [`MessageReply::Page`].
    List {
        /// A record is listed if its key matches one of these patterns of the crate `ika-records`.
        patterns: Vec<String>,
        /// The `next` of the previous page.
        after: Option<String>,
    },
    /// Replaces a record if it has the expected value. The reply is `Swapped` or `Differs`.
    Swap {
        /// The record's key.
        key: String,
        /// `None` expects that the record is absent.
        expected: Option<Bytes>,
        /// `None` removes the record.
        value: Option<Bytes>,
    },
    /// Waits until the digest of some records differs from `seen`. The reply is [`MessageReply::Digest`].
    Watch {
        /// A record is watched if its key matches one of these patterns of the crate `ika-records`.
        patterns: Vec<String>,
        /// The digest from the previous reply.
        seen: u64,
        /// The longest time to wait.
        wait: Duration,
    },
}

/// The reply to a [`ControlMessage`] that was not refused.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageReply {
    /// The message was accepted.
    Done,
    /// Records in key order.
    Page {
        /// Keys and values.
        records: Vec<(String, Bytes)>,
        /// Continues the listing. `None` on the last page.
        next: Option<String>,
    },
    /// The record was replaced.
    Swapped,
    /// Nothing was changed, because the present value is not the one that the sender expects.
    Differs,
    /// The current digest of the watched records.
    Digest(u64),
}

/// The monitors keep the results of changes as [`CommandAnswer`]s, so that a repeated request gets its first result.
impl From<MessageReply> for CommandAnswer {
    fn from(reply: MessageReply) -> Self {
        Self { status: String::new(), output: encode_message_reply(&reply) }
    }
}

impl From<MessageReply> for ControlReply {
    fn from(reply: MessageReply) -> Self {
        match reply {
            MessageReply::Done => Self::Done,
            reply => Self::Answer(reply.into()),
        }
    }
}

impl TryFrom<ControlReply> for MessageReply {
    type Error = Error;

    fn try_from(reply: ControlReply) -> Result<Self> {
        match reply {
            ControlReply::Done => Ok(Self::Done),
            reply => decode_message_reply(&reply.into_answer()?.output),
        }
    }
}

/// A request of either family, for code that only carries it to a daemon.
#[derive(Debug, Clone, PartialEq)]
pub enum ControlCall {
    /// A request that every release understands.
    Request(ControlRequest),
    /// A message that older daemons may refuse.
    Message(ControlMessage),
}

impl ControlCall {
    /// The call that passes this one from a monitor to the leader.
    #[must_use]
    pub fn forwarded(self, asker: EntityName, release: Option<u32>) -> Self {
        match self {
            Self::Request(request) => ControlRequest::Forwarded { asker, release, request: Box::new(request) }.into(),
            Self::Message(message) => ControlMessage::Forwarded { asker, release, message: Box::new(message) }.into(),
        }
    }
}

impl From<ControlRequest> for ControlCall {
    fn from(request: ControlRequest) -> Self {
        Self::Request(request)
    }
}

impl From<ControlMessage> for ControlCall {
    fn from(message: ControlMessage) -> Self {
        Self::Message(message)
    }
}

/// The refusal of a message that the receiver does not know. The message has had no effect.
pub fn unknown_message() -> Error {
    Error::coded(ErrorCode::Unsupported, "the daemon does not know this control message; upgrade the daemon")
}

/// Whether the error of a control message is that of [`unknown_message`]. No other refusal may use its code.
pub fn is_unknown_message(error: &Error) -> bool {
    error.code() == Some(ErrorCode::Unsupported)
}
