//! Stops the changes that a client may have sent before it gave up on a frozen server.
//!
//! A writer of release 7 fences a silent server (decision 0753). An earlier one fences only the owner of the exclusive
//! lock. Any other server would take the lock when it resumes, and overwrite newer data. So it first checks whether
//! another client has used the image.
//!
//! The check looks for another holder of the exclusive or the shared lock, and for a changed header. After either, the
//! server closes each connection from before the freeze that sends a change.

use std::{
    convert::Infallible,
    future::poll_fn,
    mem,
    pin::pin,
    sync::{Mutex, MutexGuard, PoisonError},
    task::Poll,
    time::Duration,
};

use block::{Image, OpenOptions};
use telemetry::clock::boot_clock_now;

/// A server that has not run for this long was frozen. Linux gives up on a request after 30 s.
pub(crate) const FREEZE_MAX: Duration = Duration::from_secs(15);
/// How long after a freeze TCP can still deliver a request: its longest pause between retransmissions.
const LATE_FOR: Duration = Duration::from_secs(120);
const TICK: Duration = Duration::from_secs(1);

/// What the server knew of the image at one time.
#[derive(Debug, Clone, Copy)]
struct Seen {
    at: Duration,
    revision: u64,
    is_owner: bool,
}

impl Seen {
    fn of(image: &Image) -> Self {
        let at = Duration::from_nanos(boot_clock_now().as_nanoseconds());
        Self { at, revision: image.revision(), is_owner: image.is_lock_owner() }
    }
}

#[derive(Debug)]
struct State {
    freeze_max: Duration,
    last: Seen,
    /// The header's revision before a freeze, and the end of that freeze. Changes wait for the check.
    unchecked: Option<(u64, Duration)>,
    /// The end of the last freeze during which another client has used the image.
    superseded_at: Option<Duration>,
}

impl State {
    fn note(&mut self, now: Seen) {
        let before = mem::replace(&mut self.last, now);
        if now.at.saturating_sub(before.at) > self.freeze_max && !(before.is_owner && now.is_owner) {
            self.unchecked = Some((self.unchecked.map_or(before.revision, |(revision, _)| revision), now.at));
        }
    }

    /// Whether a change may proceed on a connection that was opened at that time. `None` before the check.
    fn allows(&self, opened: Duration) -> Option<bool> {
        let is_late = |resumed: Duration| opened < resumed && self.last.at < resumed + LATE_FOR;
        self.unchecked.is_none().then(|| !self.superseded_at.is_some_and(is_late))
    }
}

/// Guards the changes of one open image.
#[derive(Debug)]
pub(crate) struct FreezeGuard {
    image: Image,
    state: Mutex<State>,
    checking: tokio::sync::Mutex<()>,
}

impl FreezeGuard {
    pub fn new(image: &Image, freeze_max: Duration) -> Self {
        let state = State { freeze_max, last: Seen::of(image), unchecked: None, superseded_at: None };
        Self { image: image.clone(), state: Mutex::new(state), checking: tokio::sync::Mutex::default() }
    }

    /// Also records that the server runs.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.note(Seen::of(&self.image));
        state
    }

    /// The time that a new connection passes to [`Self::run`].
    pub fn now(&self) -> Duration {
        self.state().last.at
    }

    /// Runs a change, which may wait for the lock during a freeze. `None` if the change may be outdated.
    pub async fn run<T>(&self, opened: Duration, change: impl Future<Output = T>) -> Option<T> {
        let mut change = pin!(change);
        loop {
            let attempt = poll_fn(|context| {
                let verdict = self.state().allows(opened);
                match verdict {
                    Some(true) => change.as_mut().poll(context).map(|outcome| Some(Some(outcome))),
                    Some(false) => Poll::Ready(Some(None)),
                    None => Poll::Ready(None),
                }
            });
            if let Some(outcome) = attempt.await {
                return outcome;
            }
            Box::pin(self.check()).await;
        }
    }

    async fn check(&self) {
        let _checking = self.checking.lock().await;
        let Some((revision, resumed)) = self.state().unchecked else { return };
        let was_used = self.was_used_since(revision).await.unwrap_or_else(|error| {
            tracing::warn!(image = %self.image.spec(), %error, "cannot check the image after a freeze");
            true
        });
        let mut state = self.state();
        state.unchecked.take_if(|(_, newest)| *newest == resumed);
        state.superseded_at = was_used.then_some(resumed).or(state.superseded_at);
    }

    /// Opens the image again, because a waiting change may hold the handle's own locks.
    async fn was_used_since(&self, revision: u64) -> client::Result<bool> {
        let current = Image::open(self.image.cluster(), self.image.spec(), &OpenOptions::read_only()).await?;
        // A holder of the shared lock writes without a change of the header.
        let mut holders = current.shared_lock_holders().await?;
        holders.extend(current.lock_owner().await?.map(|owner| owner.client));
        let was_used = current.revision() != revision || holders.iter().any(|it| *it != self.image.client_id());
        current.close().await.map(|()| was_used)
    }

    /// Time in which this future does not run counts as a freeze.
    pub async fn tick(&self) -> Infallible {
        loop {
            drop(self.state());
            platform::pause(TICK).await;
        }
    }
}

#[cfg(test)]
#[test]
fn a_freeze_without_the_lock_needs_a_check_which_concerns_only_older_connections() {
    let at = Duration::from_secs;
    let resumed = |seconds, owns: [bool; 2]| {
        let last = Seen { at: at(0), revision: 1, is_owner: owns[0] };
        let mut state = State { freeze_max: FREEZE_MAX, last, unchecked: None, superseded_at: None };
        state.note(Seen { at: at(seconds), revision: 2, is_owner: owns[1] });
        state
    };
    assert_eq!([resumed(15, [false; 2]), resumed(16, [true; 2])].map(|state| state.allows(at(0))), [Some(true); 2]);
    for state in [[false, false], [false, true], [true, false]].map(|owns| resumed(16, owns)) {
        assert_eq!((state.allows(at(0)), state.unchecked), (None, Some((1, at(16)))));
    }
    for (opened, now, expected) in [(15, 135, false), (16, 135, true), (15, 136, true)] {
        let state = State { superseded_at: Some(at(16)), ..resumed(now, [true; 2]) };
        assert_eq!(state.allows(at(opened)), Some(expected));
    }
}

#[cfg(test)]
#[tokio::test]
async fn a_write_from_before_a_freeze_does_not_follow_that_of_a_client_that_shares_the_image() {
    for has_other_writer in [true, false] {
        let disk = crate::two_writers::TwoWriters::start(true).await;
        disk.served.write(0, "0".into()).await.unwrap();
        if has_other_writer {
            disk.other.write(0, "0".into()).await.unwrap();
        }
        // This also reads the header, which the writes below do not change.
        assert!(disk.served.lock_owner().await.unwrap().is_none());
        assert_eq!(disk.served.shared_lock_holders().await.unwrap().len(), 1 + usize::from(has_other_writer));
        let guard = FreezeGuard::new(&disk.served, FREEZE_MAX);
        let opened = guard.now();
        if has_other_writer {
            disk.other.write(0, "2".into()).await.unwrap();
        }
        // The server has not run for that long.
        guard.state().last.at -= FREEZE_MAX + TICK;
        let late = guard.run(opened, disk.served.write(0, "1".into())).await;
        let expected = if has_other_writer { (None, "2".into()) } else { (Some(Ok(())), "1".into()) };
        assert_eq!((late, disk.other.read(0, 1).await.unwrap()), expected);
    }
}
