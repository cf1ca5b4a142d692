//! The only code that reads the text of ika's own errors. It is not part of the library's stable interface.
//!
//! [`Error`], the wire format and the PG log carry a kind and a message and cannot gain a field. Everything else that a
//! program needs from an error is therefore encoded in the message, and decoded here (decision 0171).
//!
//! Invariants
//! 1. Each text that this module recognizes is a wire format: released daemons send it, so it never changes.
//! 2. No other module looks into the message of an ika error; `./dev tidy` checks this.

use crate::{ClusterId, Error, ErrorCode, ErrorKind};

/// Appends the tag of `code`.
pub(crate) fn with_tag(message: impl std::fmt::Display, code: ErrorCode) -> String {
    format!("{message} [{code}]")
}

/// The code whose tag ends the message. A tag counts only with the kind that its code belongs to.
pub(crate) fn tag(error: &Error) -> Option<ErrorCode> {
    let (_, name) = error.message.strip_suffix(']')?.rsplit_once(" [")?;
    ErrorCode::ALL.iter().copied().find(|code| code.kind() == error.kind && code.name() == name)
}

/// The message of an `ExtentMismatch` whose first differing byte is at the object offset `offset`.
pub fn describe_mismatch(offset: u64) -> String {
    format!("the compared bytes differ at offset {offset}")
}

/// The offset that [`describe_mismatch`] has encoded.
pub fn mismatch_offset(error: &Error) -> Option<u64> {
    error.message.rsplit(' ').find_map(|word| word.parse().ok())
}

/// The server's cluster ID in its refusal of a client that has named the cluster `own`.
pub fn other_cluster(refusal: &Error, own: ClusterId) -> Option<ClusterId> {
    let words = refusal.message.split(|letter: char| !letter.is_ascii_hexdigit() && letter != '-');
    words.filter_map(|word| word.parse().ok()).map(ClusterId).find(|id| *id != own)
}

/// A feature whose absence an older daemon reports without a code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// The reserved argument `argv` of monitor commands.
    ExactWords,
    /// The monitor command that was sent.
    Command,
    /// The object class `rbd`.
    RbdClass,
    /// A variant of a message. The decoder of every release names it in the same words.
    Variant,
}

/// Whether a daemon has refused a request, without executing it, because it predates `feature`.
pub fn lacks(error: &Error, feature: Feature) -> bool {
    let text = match feature {
        Feature::ExactWords => "` has no argument `argv`: ",
        Feature::Command => "unknown command `",
        Feature::RbdClass => "no object class `rbd`",
        Feature::Variant => " has no variant ",
    };
    error.kind == ErrorKind::Invalid && error.message.contains(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Uuid;

    #[test]
    fn each_refusal_of_an_older_daemon_names_one_feature() {
        let refusals = [
            (Feature::ExactWords, "`osd map` has no argument `argv`: osd map <pool> <object> [<nspace>]"),
            (Feature::Command, "unknown command `osd crush add-host a`; did you mean `osd crush add`?"),
            (Feature::RbdClass, "there is no object class `rbd`"),
            (Feature::Variant, "read control message: ControlMessage has no variant 15 known here"),
        ];
        for (feature, _) in refusals {
            for (refused, text) in refusals {
                assert_eq!(lacks(&Error::invalid(text), feature), feature == refused, "{text}");
                assert!(!lacks(&Error::retry(text), feature), "{text}");
            }
        }
    }

    #[test]
    fn the_offset_of_a_mismatch_keeps_its_released_text_and_survives_context() {
        let error = Error::coded(ErrorCode::ExtentMismatch, describe_mismatch(4099));
        assert_eq!(error.message, "the compared bytes differ at offset 4099 [extent_mismatch]");
        assert_eq!(mismatch_offset(&error.context("write object 7 of pool 2")), Some(4099));
    }

    #[test]
    fn a_refusal_reveals_the_cluster_of_the_server() {
        let own = ClusterId(Uuid([0; 16]));
        let other = ClusterId(Uuid([0xa7; 16]));
        let text = format!("client.admin belongs to cluster {own}, but mon.a belongs to cluster {other}");
        assert_eq!(other_cluster(&Error::denied(text), own), Some(other));
        assert_eq!(other_cluster(&Error::denied("wrong key"), own), None);
    }
}
