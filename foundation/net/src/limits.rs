//! The open-file limit of a daemon, and how it is divided among connections.
//!
//! Beside its other files, a daemon gives five eighths of its descriptors to clients, and an eighth to unauthenticated
//! connections. Beyond that, the oldest unauthenticated connection is closed once it is 0.5 s old. Other daemons and
//! the admin socket are not limited.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The soft limit that a daemon asks for. It is the kernel's default ceiling, `fs.nr_open`.
const OPEN_FILES_WANTED: u64 = 1 << 20;
/// The limit to assume if the kernel does not report one: the usual default.
const OPEN_FILES_DEFAULT: u64 = 1024;
/// Descriptors that no listener may use: RocksDB's 512 table files or a manager's 256 dashboard connections, logs,
/// devices and the admin socket.
const OTHER_FILES: u64 = 640;
/// Unauthenticated connections at most, however high the limit is.
const UNAUTHENTICATED_MAX: u64 = 1024;
/// Client connections of an OSD, a monitor or a manager. That many need a hard limit of 32,768 open files
/// (`ulimit -Hn`, `LimitNOFILE`), and 1,024 files allow 240. Further clients are refused as `busy`, and retry.
const CLIENTS_MAX: u64 = 16_384;

/// How many connections one listener keeps open. Connections of authenticated daemons are not limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Connections whose peer has not authenticated yet.
    pub unauthenticated: usize,
    /// Connections of authenticated clients.
    pub clients: usize,
}

impl ConnectionLimits {
    /// The limits that fit this process's current open-file limit.
    pub fn of_process() -> Self {
        Self::within(getrlimit(Resource::RLIMIT_NOFILE).map_or(OPEN_FILES_DEFAULT, |(soft, _)| soft))
    }

    /// Of the descriptors left for connections, an eighth is for unauthenticated peers, a quarter for other daemons, and
    /// the rest for clients.
    fn within(open_files: u64) -> Self {
        let sockets = open_files - OTHER_FILES.min(open_files / 8 * 5);
        let count = |share: u64, max: u64| usize::try_from(share.clamp(1, max)).expect("the maximum is small");
        Self { unauthenticated: count(sockets / 8, UNAUTHENTICATED_MAX), clients: count(sockets / 8 * 5, CLIENTS_MAX) }
    }
}

/// Raises the process's soft open-file limit to its hard limit, up to about a million.
pub(crate) fn raise_open_file_limit() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(soft, hard)| {
        let wanted = hard.min(OPEN_FILES_WANTED);
        if soft < wanted { setrlimit(Resource::RLIMIT_NOFILE, wanted, hard) } else { Ok(()) }
    });
    if let Err(error) = raised {
        tracing::warn!(%error, "cannot raise the open-file limit; fewer clients can connect");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_descriptors_for_the_database_and_for_peers() {
        assert_eq!(ConnectionLimits::within(1024), ConnectionLimits { unauthenticated: 48, clients: 240 });
        assert_eq!(ConnectionLimits::within(524_288), ConnectionLimits { unauthenticated: 1024, clients: 16_384 });
        assert_eq!(ConnectionLimits::within(0), ConnectionLimits { unauthenticated: 1, clients: 1 });
        for open_files in (1024..70_000).step_by(61).chain([u64::MAX]) {
            let limits = ConnectionLimits::within(open_files);
            let left = open_files - (limits.unauthenticated + limits.clients) as u64;
            assert!(left >= OTHER_FILES + (open_files - OTHER_FILES) / 4, "{open_files}: {limits:?}");
        }
    }
}
