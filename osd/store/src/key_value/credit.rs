//! Whether the database's files are as good as memory, because the kernel has them cached
//! (docs/internals/tuning.md#large-metadata).
//!
//! RocksDB cannot ask the kernel without the risk of waiting. So an account is kept: each lookup in the files earns what handing it
//! to another thread would cost, and one that slept pays for its time.

use std::{
    sync::atomic::{AtomicI64, Ordering::Relaxed},
    time::Duration,
};

use nix::sys::resource::{UsageWho, getrusage};

use crate::clock::now;

/// Microseconds that a lookup earns: the least that two wake-ups take.
const EARNED: i64 = 10;
/// Most microseconds saved: a caller waits for so long, and for one more lookup, when the kernel has dropped the files.
const SAVED_MAX: i64 = 1000;
/// Most microseconds owed, one seek of a hard disk: a thousand quick lookups in a row make up for any past.
const OWED_MAX: i64 = 10_000;

/// The account, in microseconds. It begins with nothing.
#[derive(Debug, Default)]
pub(super) struct Credit(AtomicI64);

impl Credit {
    /// Whether a thread that should not wait may look into the files.
    pub fn is_left(&self) -> bool {
        self.0.load(Relaxed) > 0
    }

    /// Runs a lookup in the files and books it.
    pub fn meter<T>(&self, look_up: impl FnOnce() -> T) -> T {
        let (begun, before) = (now(), sleep_count());
        let found = look_up();
        // Time alone would not tell a quick disk from a busy processor.
        let was_awake = before.is_some() && before == sleep_count();
        self.book(if was_awake { Duration::ZERO } else { now().saturating_sub(begun) });
        found
    }

    fn book(&self, slept: Duration) {
        let change = EARNED - i64::try_from(slept.as_micros()).unwrap_or(i64::MAX);
        self.0.update(Relaxed, Relaxed, |credit| credit.saturating_add(change).clamp(-OWED_MAX, SAVED_MAX));
    }
}

/// How often this thread has gone to sleep, where the kernel tells it.
fn sleep_count() -> Option<nix::libc::c_long> {
    getrusage(UsageWho::RUSAGE_THREAD).ok().map(|usage| usage.voluntary_context_switches())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of 10,000 lookups, of which one in so many waits for a disk, those that the caller makes itself.
    fn made_by_caller(credit: &Credit, one_in: u32, disk: Duration) -> usize {
        let is_own = |number: &u32| {
            let is_own = credit.is_left();
            credit.book(if number.is_multiple_of(one_in) { disk } else { Duration::ZERO });
            is_own
        };
        (0..10_000).filter(is_own).count()
    }

    #[test]
    fn callers_look_themselves_only_while_the_disk_is_rarely_asked() {
        let (credit, flash, seek) = (Credit::default(), Duration::from_micros(100), Duration::from_millis(8));
        assert_eq!(made_by_caller(&credit, 1, flash), 0);
        assert!(made_by_caller(&credit, 100, flash) > 8500, "the kernel has got the files");
        assert!(made_by_caller(&credit, 1, flash) <= 12, "and has dropped them");
        assert_eq!(made_by_caller(&credit, 100, seek), 0);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "sleep is what is measured")]
    fn a_lookup_that_sleeps_pays() {
        let credit = Credit(AtomicI64::new(SAVED_MAX));
        credit.meter(|| std::thread::sleep(Duration::from_millis(20)));
        assert!(!credit.is_left());
    }
}
