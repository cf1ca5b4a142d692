//! Bytes that an OSD has passed on as its device gave them are compared with their checksum here (decision 0147).
//!
//! Invariant: no answer to a client leaves its session with a [`SubOpResult::Unchecked`]. OSDs that copy objects never ask for one.

use types::Error;
use wire::{ClientReply, OpFailure, SubOpResult};

fn is_unchecked(result: &SubOpResult) -> bool {
    matches!(result, SubOpResult::Unchecked { .. })
}

/// Whether the answer has such bytes. Then a wrong payload need not be the session's fault.
pub(super) fn has_unchecked(reply: &ClientReply) -> bool {
    reply.outcome.as_ref().is_ok_and(|success| success.results.iter().any(is_unchecked))
}

/// Makes `Data` of such bytes if they and the rest of the payload are right, and else of the whole answer a refusal for now.
pub(super) fn check(reply: &mut ClientReply, is_payload_right: bool) {
    let Ok(success) = &mut reply.outcome else { return };
    for result in &mut success.results {
        if let SubOpResult::Unchecked { data, checksum } = result
            && buffers::checksum_of([&data[..]]) == *checksum
        {
            *result = SubOpResult::Data(std::mem::take(data));
        }
    }
    if !is_payload_right || success.results.iter().any(is_unchecked) {
        tracing::warn!(request = %reply.request, "bytes that an OSD has not checked fail their checksum");
        let error = Error::retry("the bytes that were read fail their checksum");
        reply.outcome = Err(OpFailure { error, step: None });
    }
}
