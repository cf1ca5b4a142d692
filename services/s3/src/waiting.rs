//! Whether a client still waits for its reply.
//!
//! A client that has stopped waiting may repeat its request through another gateway, and then change the same key again.
//! The first request must not take effect after that, so an operation checks this state before each commit.

use std::time::Duration;

use s3_store::timers::pause;
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::request::Exchange;

const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// A gateway that has not run for this long was frozen, and may have missed the end of the connection.
const FREEZE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Waiting {
    /// The request comes from within this process, or its reply has begun.
    #[default]
    Unwatched,
    /// The connection was open at this time.
    Confirmed(Time),
    /// The client has disconnected or received a 503, or the gateway was frozen.
    Over,
}

impl Waiting {
    pub fn is_over(self, now: Time) -> bool {
        match self {
            Self::Unwatched => false,
            Self::Confirmed(at) => now.since(at) > FREEZE_MAX,
            Self::Over => true,
        }
    }

    /// The state `next`, unless the wait is over.
    fn then(self, now: Time, next: Self) -> Self {
        if self.is_over(now) { Self::Over } else { next }
    }
}

/// Ends the wait if it is dropped before the reply is ready.
struct Watch<'a>(&'a Exchange);

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        self.0.note(|notes| {
            if notes.waiting != Waiting::Unwatched {
                notes.waiting = Waiting::Over;
            }
        });
    }
}

/// Keeps the state of `exchange` current until `reply` is ready. Dropping the future ends the wait.
pub(crate) async fn while_client_waits<T>(exchange: &Exchange, reply: impl Future<Output = T>) -> T {
    let watch = Watch(exchange);
    let enter = |next| watch.0.note(|notes| notes.waiting = notes.waiting.then(boot_clock_now(), next));
    let confirm = async {
        loop {
            enter(Waiting::Confirmed(boot_clock_now()));
            pause(CONFIRM_INTERVAL).await;
        }
    };
    let reply = tokio::select! {
        biased;
        never = confirm => never,
        reply = reply => reply,
    };
    enter(Waiting::Unwatched);
    reply
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_freeze_ends_the_wait_for_good() {
        let (waiting, limit) = (Waiting::Confirmed(Time::ZERO), Time::ZERO + FREEZE_MAX);
        assert!(!waiting.is_over(limit));
        let thawed = limit + Duration::from_millis(1);
        assert!(waiting.is_over(thawed));
        assert_eq!(waiting.then(thawed, Waiting::Confirmed(thawed)), Waiting::Over);
    }

    #[tokio::test]
    async fn a_disconnect_ends_the_wait_and_a_reply_does_not() {
        let (answered, dropped) = (Exchange::default(), Exchange::default());
        while_client_waits(&answered, async {}).await;
        assert!(while_client_waits(&dropped, std::future::pending::<()>()).now_or_never().is_none());
        let states = [answered, dropped].map(|exchange| exchange.note(|notes| notes.waiting));
        assert_eq!(states, [Waiting::Unwatched, Waiting::Over]);
    }
}
