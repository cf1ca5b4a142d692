//! Whether a client still waits for its reply.
//!
//! A client that has stopped waiting may repeat its request through another gateway, and then change the same key again.
//! The first request must not take effect after that, so an operation checks this state before each commit.
//!
//! A commit is conditional, but its condition can hold again, as when another gateway has stored and deleted a new key. So a
//! gateway that is cut off also cancels the commits that it would otherwise send again when its link returns.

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

/// Runs an operation, and drops it if it may have a commit in flight while the wait is over and the gateway is cut off.
///
/// That acts like a crash: the operation's data stays, with its write-intent record, for a later orphan scan.
pub(crate) async fn unless_commit_is_late<T>(
    exchange: &Exchange,
    is_cut_off: impl Fn() -> bool,
    operation: impl Future<Output = T>,
) -> Option<T> {
    let is_late = || exchange.note(|notes| notes.may_have_committed && notes.waiting.is_over(boot_clock_now()));
    let watch = async {
        while !(is_late() && is_cut_off()) {
            pause(CONFIRM_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        outcome = operation => Some(outcome),
        () = watch => None,
    }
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
    async fn only_a_commit_without_a_client_is_dropped_and_only_on_a_gateway_that_is_cut_off() {
        for case in 0..8 {
            let [has_begun_commit, has_disconnected, is_cut_off] = [1, 2, 4].map(|bit| case & bit != 0);
            let exchange = Exchange::default();
            if has_begun_commit {
                exchange.check_waiting().unwrap();
            }
            if has_disconnected {
                assert!(while_client_waits(&exchange, std::future::pending::<()>()).now_or_never().is_none());
                exchange.check_waiting().unwrap_err();
            }
            let outcome = unless_commit_is_late(&exchange, || is_cut_off, std::future::pending::<()>()).now_or_never();
            assert_eq!(outcome, (case == 7).then_some(None), "case {case}");
        }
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
