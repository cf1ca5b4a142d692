//! What `/proc` says about a calling thread. A thread outside the mount's PID namespace is not visible there.
//!
//! The kernel does not say which signal such a thread has received, so even SIGKILL does not end its wait. With `intr`,
//! the thread gets `EINTR` 30 s after any signal, or `EIO` from a synchronous append.

use std::{fs, path::Path, process, time::Duration};

use filesystem::Credentials;

use crate::protocol::Header;

const CAP_DAC_OVERRIDE: u64 = 1 << 1;

/// The content of `/proc/THREAD/status`.
pub(crate) struct Caller(String);

impl Caller {
    pub fn find(thread: u32) -> Option<Self> {
        Self::read(thread).filter(|_| Self::is_own_namespace())
    }

    /// Whether `/proc` numbers the threads as the kernel's requests do.
    pub fn is_own_namespace() -> bool {
        fs::read_link("/proc/self").is_ok_and(|own| own == Path::new(&process::id().to_string()))
    }

    /// Takes the number that the thread has in `/proc`.
    pub fn read(thread: u32) -> Option<Self> {
        let status = fs::read(format!("/proc/{thread}/status")).ok()?;
        Some(Self(String::from_utf8_lossy(&status).into_owned()))
    }

    fn field(&self, name: &str) -> &str {
        self.0.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim()
    }

    fn mask(&self, name: &str) -> u64 {
        u64::from_str_radix(self.field(name), 16).unwrap_or(0)
    }

    /// The CPU time of a visible thread. `None` if the kernel keeps no such statistics.
    pub fn run_time(thread: u32) -> Option<Duration> {
        let statistics = fs::read_to_string(format!("/proc/{thread}/schedstat")).ok()?;
        statistics.split(' ').next()?.parse().ok().map(Duration::from_nanos)
    }

    /// Whether the thread runs or waits for a CPU.
    pub fn is_runnable(&self) -> bool {
        self.field("State:").starts_with('R')
    }

    /// Whether this thread may be waiting for the lock of a page. `None` if this process may not see where it waits.
    pub fn waits_for_page(&self, thread: u32) -> Option<bool> {
        if !self.field("State:").starts_with('D') {
            return Some(false);
        }
        let place = fs::read_to_string(format!("/proc/{thread}/wchan")).ok()?;
        if place == "0" {
            // The thread is still on a run queue, or this process may not inspect it. The same right guards `fdinfo`.
            return fs::read_dir(format!("/proc/{thread}/fdinfo")).is_ok().then_some(true);
        }
        Some(place.contains("folio") || place.contains("page"))
    }

    /// Whether the thread has no effective capability.
    pub fn is_unprivileged(&self) -> bool {
        self.mask("CapEff:") == 0
    }

    pub fn is_zombie(&self) -> bool {
        self.field("State:").starts_with('Z')
    }

    /// The kernel turns every signal that ends a process without a core dump into a pending SIGKILL.
    pub fn is_killed(&self) -> bool {
        (self.mask("SigPnd:") | self.mask("ShdPnd:")) & 1 << (libc::SIGKILL - 1) != 0
    }

    /// `None` unless the request has the thread's own identity, and only the superuser overrides permissions.
    pub fn credentials(&self, &Header { uid, gid, .. }: &Header) -> Option<Credentials> {
        let ids = |name| self.field(name).split_whitespace().map(|id| id.parse().ok()).collect::<Option<Vec<u32>>>();
        let is_plain =
            ids("Uid:")?.last() == Some(&uid) && (uid == 0) == (self.mask("CapEff:") & CAP_DAC_OVERRIDE != 0);
        is_plain.then_some(Credentials::new(uid, gid, ids("Groups:")?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handled_signal_does_not_kill_and_a_superuser_without_capabilities_is_not_trusted() {
        assert!(Caller("SigPnd:\t0100\nShdPnd:\t0002\n".into()).is_killed());
        assert!(!Caller("SigPnd:\t0000\nShdPnd:\t0002\n".into()).is_killed());
        let credentials = |uid| {
            let caller = Caller(format!("Uid:\t0\t0\t0\t{uid}\nGroups:\t4 5 \nCapEff:\t0000\n"));
            caller.credentials(&Header { unique: 0, node: 1, uid, gid: 3, thread: 1 })
        };
        assert_eq!((credentials(7), credentials(0)), (Some(Credentials::new(7, 3, vec![4, 5])), None));
    }
}
