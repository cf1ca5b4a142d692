//! Exit codes of the commands that answer a yes/no question.
//!
//! They are Ceph's, which are errno values, so that `while ! ika osd safe-to-destroy 3; do sleep 60; done` works.

use replies::osd::{DestroyReport, StopReport};
use types::{Error, ErrorKind};

const YES: u8 = 0;
/// The subject of the question does not exist.
const ENOENT: u8 = 2;
/// The PG statistics allow no conclusion yet.
const EAGAIN: u8 = 11;
/// The answer is no.
const EBUSY: u8 = 16;

/// A command that answers a yes/no question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Question {
    /// `osd ok-to-stop`
    OkToStop,
    /// `osd safe-to-destroy`
    SafeToDestroy,
    /// The monitors reply with an error for no, and with only a message for yes.
    ByError,
}

/// Whether the output of a command is a stored value, which must not be formatted even if it looks like JSON.
#[doc(hidden)]
pub fn is_user_data(words: &[&str]) -> bool {
    words.starts_with(&["config-key", "get"])
}

impl Question {
    /// The question that the command `words` answers, if any.
    pub fn of(words: &[&str]) -> Option<Self> {
        match words {
            ["osd", "ok-to-stop", ..] => Some(Self::OkToStop),
            ["osd", "safe-to-destroy", ..] => Some(Self::SafeToDestroy),
            ["mon", "ok-to-stop" | "ok-to-rm", ..] | ["config-key", "exists", ..] => Some(Self::ByError),
            _ => None,
        }
    }

    /// The exit code for a reply. A reply that cannot be read is never a yes.
    pub fn exit_code(self, output: &[u8]) -> u8 {
        match self {
            Self::ByError => YES,
            Self::OkToStop => match serde_json::from_slice::<StopReport>(output) {
                Ok(report) if report.ok_to_stop => YES,
                Ok(report) if !report.unknown.is_empty() && !report.has_inactive_pgs() => EAGAIN,
                _ => EBUSY,
            },
            Self::SafeToDestroy => match serde_json::from_slice::<DestroyReport>(output) {
                Ok(report) if report.is_safe => YES,
                Ok(report) if report.active.is_empty() && !report.missing_stats.is_empty() => EAGAIN,
                _ => EBUSY,
            },
        }
    }
}

/// The exit code for an error that answers the question. Other errors have their usual code.
pub fn exit_code_of(error: &Error) -> Option<u8> {
    match error.kind {
        ErrorKind::NotFound => Some(ENOENT),
        ErrorKind::Exists => Some(EBUSY),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yes_exits_with_zero() {
        for (command, output, code) in [
            ("osd ok-to-stop 1", r#"{"ok_to_stop":true,"unknown":[]}"#, 0),
            ("osd ok-to-stop 1", r#"{"ok_to_stop":false,"unknown":[],"bad_become_inactive":["1.0"]}"#, 16),
            ("osd ok-to-stop 1", r#"{"ok_to_stop":false,"unknown":["1.0"]}"#, 11),
            ("osd ok-to-stop 1", r#"{"ok_to_stop":false,"unknown":["1.0"],"bad_become_inactive":["1.1"]}"#, 16),
            ("osd ok-to-stop 1", "", 16),
            ("osd safe-to-destroy 1", r#"{"is_safe":true}"#, 0),
            ("osd safe-to-destroy 1 2", r#"{"is_safe":false,"active":[1],"missing_stats":[2]}"#, 16),
            ("osd safe-to-destroy 1", r#"{"is_safe":false,"active":[],"missing_stats":[1]}"#, 11),
            ("osd safe-to-destroy 1", r#"{"is_safe":false,"missing_stats":[],"stored_pgs":[1]}"#, 16),
            ("osd safe-to-destroy 1", "{}", 16),
            ("mon ok-to-rm a", "", 0),
        ] {
            let question = Question::of(&command.split(' ').collect::<Vec<_>>()).unwrap();
            assert_eq!(question.exit_code(output.as_bytes()), code, "{command}: {output}");
        }
        assert_eq!(Question::of(&["osd", "out", "1"]), None);
    }
}
