//! `ika daemon NAME …`: what a daemon of this host answers by itself, through its admin socket. No monitor is asked.

use std::path::{Path, PathBuf};

use client::{Error, Result};
use telemetry::admin::{SOCKET_SUFFIX, ask};

use crate::call::Call;

/// Carries the words out; the first is `daemon`, the second names whom to ask.
pub(crate) fn carry_out(call: &Call<'_>) -> Result<()> {
    let [_, name, words @ ..] = call.words.as_slice() else {
        return Err(Error::invalid("missing daemon name: expected a command such as `ika daemon osd.0 ops`"));
    };
    let line = if words.is_empty() { "help".to_owned() } else { words.join(" ") };
    let answer = ask(&socket_path(call.options.connection.config.as_deref(), name)?, &line)?;
    call.console.show(|| cli_text::daemon::plain(&line, &answer), || answer.clone())
}

/// A daemon's name, or the path of its socket.
fn socket_path(config: Option<&Path>, name: &str) -> Result<PathBuf> {
    if name.contains('/') || Path::new(name).extension().is_some_and(|suffix| suffix == SOCKET_SUFFIX) {
        return Ok(name.into());
    }
    let config = crate::load_config(config)?;
    Ok(config.sockets_directory().join(format!("{name}.{SOCKET_SUFFIX}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_is_named_or_its_socket_is() {
        assert_eq!(socket_path(None, "/run/x").unwrap(), Path::new("/run/x"));
        assert_eq!(socket_path(None, "osd.0.asok").unwrap(), Path::new("osd.0.asok"));
    }
}
