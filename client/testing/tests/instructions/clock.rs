//! Time that passes on a thread only when the test lets it.
//!
//! Pausing tokio's clock would leave the host's running, on which leases end. So this program has its own `clock_gettime`, which
//! the linker prefers to the C library's.

use std::{cell::Cell, time::Duration};

use nix::{libc, sys::time::TimeSpec};

/// What every clock shows at first; on the wall that is in 2027.
const BEGINNING: Duration = Duration::from_secs(1_800_000_000);
/// What passes while each task that has work gets a turn.
const TURN: Duration = Duration::from_micros(100);

thread_local! {
    /// `None` on threads that have the host's time.
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Stops all clocks of this thread.
pub(crate) fn stop() {
    NOW.set(Some(BEGINNING));
}

/// Lets the stopped clocks go on, turn by turn, until the work is done.
pub(crate) async fn run_during<T>(work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done,
            () = tokio::task::yield_now() => NOW.set(NOW.get().map(|now| now + TURN)),
        }
    }
}

/// As clock_gettime(2).
///
/// # Safety
/// `time` must be valid for a write.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let Some(now) = NOW.get() else {
        // SAFETY: the kernel writes to `time` alone, as the caller allows.
        let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
        return if result == 0 { 0 } else { -1 };
    };
    // SAFETY: the caller allows it.
    unsafe { time.write(*TimeSpec::from(now).as_ref()) };
    0
}
