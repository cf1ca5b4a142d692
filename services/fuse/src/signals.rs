//! Detects a signal for a thread that waits for a lock.
//!
//! The kernel announces such a signal with `FUSE_INTERRUPT`, which fuser does not pass on. Until the request has a
//! reply, not even SIGKILL ends the thread, so its pending signals are read from `/proc` instead.

use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Resolves when the thread has a pending signal that it does not block. Never resolves for a thread that is not
/// visible in this PID namespace.
pub(crate) async fn interrupted(thread: u32) {
    let mut poll = tokio::time::interval_at(tokio::time::Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
    loop {
        poll.tick().await;
        if std::fs::read_to_string(format!("/proc/{thread}/status")).is_ok_and(|status| has_signal(&status)) {
            return;
        }
    }
}

fn has_signal(status: &str) -> bool {
    let mask = |name: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        value.and_then(|value| u64::from_str_radix(value.trim(), 16).ok()).unwrap_or(0)
    };
    (mask("SigPnd:") | mask("ShdPnd:")) & !mask("SigBlk:") != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_signal_does_not_interrupt() {
        assert!(has_signal("SigPnd:\t0000\nShdPnd:\t2000\nSigBlk:\t0002\n"));
        assert!(!has_signal("SigPnd:\t0002\nShdPnd:\t0000\nSigBlk:\t0002\n"));
    }
}
