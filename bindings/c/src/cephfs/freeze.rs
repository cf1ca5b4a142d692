//! Ends a server that resumes after a freeze, if `IKA_EXIT_AFTER_FREEZE` is set.
//!
//! Its clients may have moved to another server, and their old requests would overwrite newer data. The library cannot
//! tell those requests from new ones. `ika nfs run` restarts Ganesha, and clients that still wait repeat their requests.

use std::{
    io::{self, Write},
    sync::{Mutex, OnceLock},
    thread,
    time::Duration,
};

use client::{Error, Result};
use filesystem::Admission;
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::callbacks::lock;

/// The lease of an NFS server with failover. A standby waits 5 s longer.
const FREEZE_MAX: Duration = Duration::from_secs(20);
const TICK: Duration = Duration::from_secs(1);
/// `EX_TEMPFAIL`.
const EXIT_STATUS: i32 = 75;

static RAN_AT: OnceLock<Mutex<Time>> = OnceLock::new();

/// Starts the checks, if the environment requests them. The result stops a call that outlasts its session.
pub(super) fn watch() -> Result<Option<Admission>> {
    if std::env::var_os("IKA_EXIT_AFTER_FREEZE").is_none() {
        return Ok(None);
    }
    if RAN_AT.get().is_none() {
        let started = thread::Builder::new().name("ika-freeze".to_owned()).spawn(|| {
            loop {
                thread::park_timeout(TICK);
                check();
            }
        });
        started.map_err(|error| Error::internal(format!("start the thread that detects freezes: {error}")))?;
        RAN_AT.get_or_init(|| Mutex::new(boot_clock_now()));
    }
    Ok(Some(Admission::new(|_| async {
        check();
        Ok(())
    })))
}

/// Does not return if the process was frozen since the previous check.
pub(super) fn check() {
    let Some(mut ran_at) = RAN_AT.get().map(lock) else { return };
    let now = boot_clock_now();
    let gap = now.since(*ran_at);
    if gap > FREEZE_MAX {
        // The process must exit even if its log has gone.
        drop(writeln!(io::stderr(), "libcephfs: exiting after a freeze of {gap:.0?}, to drop outdated requests"));
        // SAFETY: the call takes no pointers. `exit` would run handlers that call this library.
        unsafe { libc::_exit(EXIT_STATUS) }
    }
    *ran_at = now;
}
