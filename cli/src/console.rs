//! Where output goes: data to standard output, everything else to standard error.

use std::{
    io::{self, Write},
    process::ExitCode,
    sync::atomic::{AtomicBool, Ordering},
};

use client::{Error, ErrorKind, Result};
use serde_json::{Value, json};

use crate::arguments::Format;

/// Writes data in the format asked for.
#[derive(Debug, Clone, Copy)]
pub struct Console {
    /// The format asked for.
    pub format: Format,
}

impl Console {
    /// Text that is data, in either format.
    pub fn data(self, text: &str) -> Result<()> {
        let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
        self.raw(format!("{text}{end}").as_bytes())
    }

    /// Bytes that are data.
    pub fn raw(self, bytes: &[u8]) -> Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(bytes).and_then(|()| out.flush()).map_err(cannot_write)
    }

    /// Data for programs.
    pub fn json(self, value: &Value) -> Result<()> {
        self.data(&self.json_text(value))
    }

    /// The same as text, without an end of its line.
    pub fn json_text(self, value: &Value) -> String {
        match self.format {
            Format::JsonPretty => serde_json::to_string_pretty(value).expect("a value has a text"),
            Format::Plain | Format::Json => value.to_string(),
        }
    }

    /// Data in the format asked for.
    pub fn show(self, plain: impl FnOnce() -> String, value: impl FnOnce() -> Value) -> Result<()> {
        if self.format.is_json() { self.json(&value()) } else { self.data(&plain()) }
    }

    /// What is not data.
    pub fn remark(self, text: &str) {
        // Nobody can be told that standard error is closed.
        let _ = writeln!(io::stderr(), "{text}");
    }

    /// The error as one sentence, or as JSON; and the exit code that goes with it.
    pub fn fail(self, error: &Error) -> ExitCode {
        if error.kind == ErrorKind::Closed && IS_OUTPUT_CLOSED.load(Ordering::Relaxed) {
            // Whoever read has had enough; that is no failure.
            return ExitCode::SUCCESS;
        }
        if self.format.is_json() {
            let mut details = json!({ "kind": error.kind.name(), "message": error.message });
            if let Some(code) = error.code() {
                details["code"] = code.name().into();
            }
            self.remark(&json!({ "error": details }).to_string());
        } else {
            self.remark(&format!("ika: {error}"));
        }
        exit_code(error.kind)
    }
}

/// Whether a write has found that standard output has no reader.
static IS_OUTPUT_CLOSED: AtomicBool = AtomicBool::new(false);

fn cannot_write(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::BrokenPipe => {
            IS_OUTPUT_CLOSED.store(true, Ordering::Relaxed);
            Error::closed("standard output was closed")
        }
        _ => Error::invalid(format!("cannot write to standard output: {error}")),
    }
}

/// The text in single quotes, as one word of a POSIX shell.
pub fn shell_quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// The text as one word of a POSIX shell, in quotes only if it needs them.
pub fn shell_word(text: &str) -> String {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/+=@".contains(&byte));
    if is_plain && !text.is_empty() { text.to_owned() } else { shell_quote(text) }
}

/// The exit code of each kind, as the crate's documentation lists them.
pub fn exit_code(kind: ErrorKind) -> ExitCode {
    ExitCode::from(match kind {
        ErrorKind::Invalid => 2,
        ErrorKind::NotFound => 3,
        ErrorKind::Exists => 4,
        ErrorKind::Denied => 5,
        ErrorKind::Full => 6,
        ErrorKind::Retry => 7,
        ErrorKind::Damaged => 8,
        ErrorKind::RefreshMap | ErrorKind::Closed | ErrorKind::Internal => 1,
    })
}

#[cfg(test)]
#[test]
fn a_word_is_quoted_only_if_a_shell_would_change_it() {
    assert_eq!(
        ["/srv/ika.toml", "ada l", "it's", ""].map(shell_word),
        ["/srv/ika.toml", "'ada l'", r"'it'\''s'", "''"]
    );
}

#[cfg(test)]
#[test]
fn only_a_closed_output_is_no_failure() {
    let console = Console { format: Format::Plain };
    assert_eq!(console.fail(&Error::closed("standard output was closed")), ExitCode::from(1));
    let closed = cannot_write(io::ErrorKind::BrokenPipe.into());
    assert_eq!(console.fail(&closed.context("list objects")), ExitCode::SUCCESS);
    assert_eq!(console.fail(&Error::damaged("wrong checksum")), ExitCode::from(8));
}
