//! `ika daemon NAME …`: what a daemon of this host answers by itself, through its admin socket. No monitor is asked.

use std::path::{Path, PathBuf};

use client::{Error, Result};
use telemetry::admin::{SOCKET_SUFFIX, ask};

use crate::{arguments::MonitorCommand, console::Console};

/// Carries the words out; the first is `daemon`, the second names whom to ask.
pub(crate) fn carry_out(command: &MonitorCommand, console: Console) -> Result<()> {
    let [_, name, words @ ..] = command.words.as_slice() else {
        return Err(Error::invalid("missing daemon name: expected a command such as `ika daemon osd.0 ops`"));
    };
    let line = if words.is_empty() { "help".to_owned() } else { words.join(" ") };
    let answer = ask(&socket_path(command, name)?, &line)?;
    console.show(|| cli_text::daemon::plain(&line, &answer), || answer.clone())
}

/// A daemon's name, or the path of its socket.
fn socket_path(command: &MonitorCommand, name: &str) -> Result<PathBuf> {
    if name.contains('/') || Path::new(name).extension().is_some_and(|suffix| suffix == SOCKET_SUFFIX) {
        return Ok(name.into());
    }
    let config = crate::load_config(command.global.config.as_deref())?;
    Ok(config.sockets_directory().join(format!("{name}.{SOCKET_SUFFIX}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_is_named_or_its_socket_is() {
        let command = MonitorCommand::default();
        assert_eq!(socket_path(&command, "/run/x").unwrap(), Path::new("/run/x"));
        assert_eq!(socket_path(&command, "osd.0.asok").unwrap(), Path::new("osd.0.asok"));
    }
}
