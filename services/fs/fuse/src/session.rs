//! The conversation with the kernel: INIT, the loop over requests, and requests whose caller receives a signal.

mod mount_point;

use std::{
    collections::HashMap,
    io,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use filesystem::{
    Errno, Result,
    kernel::{Route, WRITE_BYTES_MAX},
};
use futures::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use self::mount_point::{MountPoint, Query};
use crate::{
    Options,
    callers::Caller,
    device::Device,
    protocol::{Call, FileCall, Header, Message, feature, parse},
    replies,
    requests::Requests,
};

/// The longest write with its headers.
const REQUEST_BYTES_MAX: usize = WRITE_BYTES_MAX as usize + 4096;
/// How often a signalled caller is checked for a fatal signal. The kernel announces only the first signal.
const KILL_POLL: Duration = Duration::from_millis(100);
/// With `intr`, how long a signalled caller that is not visible waits before it gets `EINTR`. A failover takes less.
const INTERRUPT_GRACE: Duration = Duration::from_secs(30);
/// How often the mount marks flushed files as clean, and how often it looks for moved directories.
const CLEAN_INTERVAL: Duration = Duration::from_secs(1);
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

/// Without these, permissions, locks or cached data would be wrong.
const REQUIRED: u64 = feature::POSIX_ACL
    | feature::DONT_MASK
    | feature::AUTO_INVAL_DATA
    | feature::POSIX_LOCKS
    | feature::FLOCK_LOCKS
    | feature::ASYNC_READ
    | feature::BIG_WRITES
    | feature::READDIRPLUS;
const WANTED: u64 = feature::PARALLEL_DIROPS
    | feature::EXPORT_SUPPORT
    | feature::ASYNC_DIO
    | feature::MAX_PAGES
    | feature::CACHE_SYMLINKS
    | feature::HANDLE_KILLPRIV_V2
    | feature::SETXATTR_EXT
    | feature::INIT_EXT
    | feature::EXPIRE_ONLY
    | feature::DIRECT_IO_ALLOW_MMAP
    | feature::RESEND
    | feature::SYNCFS;

/// Replies to INIT, and returns the features that both sides have, with those that stand for options.
pub(crate) fn negotiate(device: &Device, options: &Options) -> io::Result<u64> {
    // A shared mapping would use the page cache.
    let unwanted = if options.bypasses_caches { feature::DIRECT_IO_ALLOW_MMAP } else { 0 };
    let no_cache = if options.bypasses_caches { feature::NO_CACHE } else { 0 };
    let interruptible = if options.is_interruptible { feature::INTERRUPTIBLE } else { 0 };
    let request = device.receive(&mut vec![0; REQUEST_BYTES_MAX])?.ok_or(io::ErrorKind::ConnectionAborted)?;
    match parse(request, 0)? {
        (header, Ok(Message::Init { major: replies::MAJOR, readahead_bytes, features }))
            if features & REQUIRED == REQUIRED =>
        {
            let features = features & (REQUIRED | WANTED) & !unwanted;
            device.reply(header.unique, Ok(replies::init(readahead_bytes, features)));
            Ok(features | no_cache | interruptible)
        }
        (_, offer) => {
            Err(io::Error::other(format!("the kernel's FUSE offers {offer:?}; Linux 4.9 or later is required")))
        }
    }
}

pub(crate) struct Session {
    device: Arc<Device>,
    requests: Requests,
    mount_point: MountPoint,
    /// The unfinished requests, each with the signal of its INTERRUPT.
    waiting: Mutex<HashMap<u64, CancellationToken>>,
}

/// Replies to an unfinished request when it is dropped.
struct Waiting {
    session: Arc<Session>,
    unique: u64,
    outcome: Result<Bytes>,
}

impl Waiting {
    fn reply(mut self, outcome: Result<Bytes>) {
        self.outcome = outcome;
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.session.waiting().remove(&self.unique);
        self.session.device.reply(self.unique, self.outcome.clone());
    }
}

/// What happens to a request whose caller is killed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnKill {
    Cancel,
    /// The caller gets its reply at once, and the work goes on.
    Detach,
    /// No caller waits for the request.
    Finish,
}

impl Session {
    pub fn new(device: Arc<Device>, requests: Requests) -> Arc<Self> {
        Arc::new(Self { device, requests, mount_point: MountPoint::default(), waiting: Mutex::default() })
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<u64, CancellationToken>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does the work that no request starts. Never resolves.
    pub async fn maintain(self: Arc<Self>) {
        let Requests { fs, handles, moves, .. } = &self.requests;
        let clean = async {
            loop {
                platform::pause(CLEAN_INTERVAL).await;
                if let Err(errno) = handles.note_stored(fs) {
                    tracing::warn!(%errno, "cannot record that a file is flushed; a takeover would fail it");
                }
            }
        };
        let follow = async {
            loop {
                platform::pause(FOLLOW_INTERVAL).await;
                moves.follow(fs).await;
            }
        };
        let ((), (), ()) = tokio::join!(clean, follow, self.mount_point.watch(fs));
    }

    /// Serves requests until the unmount. Blocks the thread, which must have entered a runtime.
    pub fn run(self: Arc<Self>) -> io::Result<()> {
        let mut buffer = vec![0; REQUEST_BYTES_MAX];
        while let Some(request) = self.device.receive(&mut buffer)? {
            let (header, message) = parse(request, self.requests.features)?;
            match message {
                Ok(Message::Call(call)) if header.is_resent() && call.is_change() => {
                    self.device.reply(header.unique, Err(Errno::EIO))
                }
                Ok(Message::Call(call)) => self.start(header, call),
                Ok(Message::Forget(nodes)) => {
                    nodes.into_iter().for_each(|(node, count)| self.requests.forget(node, count))
                }
                // This thread has read the request before, so an unknown one has finished.
                Ok(Message::Interrupt(unique)) => {
                    self.waiting().get(&unique).into_iter().for_each(CancellationToken::cancel)
                }
                Ok(Message::Retrieved) => self.requests.notices.queue.note_marker(header.unique),
                Ok(Message::Init { .. }) => self.device.reply(header.unique, Err(Errno::EINVAL)),
                Err(errno) => self.device.reply(header.unique, Err(errno)),
            }
        }
        Ok(())
    }

    /// Most requests are served from the library's cache, so the first poll happens on this thread.
    fn start(self: &Arc<Self>, header: Header, call: Call) {
        let on_kill = match call {
            Call::File(_, FileCall::Release | FileCall::Write { route: Route::WriteBack, .. }) => OnKill::Finish,
            Call::File(_, FileCall::Flush { .. }) => OnKill::Detach,
            _ => OnKill::Cancel,
        };
        let errno = interruption_error(&call);
        let (session, interrupt) = (Arc::clone(self), CancellationToken::new());
        let signal = interrupt.clone();
        let work = async move {
            let Self { requests, mount_point, .. } = &*session;
            let Some(query) = Query::of(&header, &call) else { return requests.serve(header, call, &signal).await };
            let work = Box::pin(requests.serve(header, call, &signal));
            Box::pin(mount_point.serve(&requests.fs, (query, header.uid), work)).await
        };
        let mut work = AssertUnwindSafe(work).catch_unwind().map(|outcome| outcome.unwrap_or(Err(Errno::EIO))).boxed();
        if let Some(outcome) = (&mut work).now_or_never() {
            return self.device.reply(header.unique, outcome);
        }
        self.waiting().insert(header.unique, interrupt.clone());
        let waiting = Waiting { session: Arc::clone(self), unique: header.unique, outcome: Err(Errno::EIO) };
        let grace = (self.requests.features & feature::INTERRUPTIBLE != 0).then_some(INTERRUPT_GRACE);
        tokio::spawn(finish(waiting, work, killed(header, interrupt, on_kill, grace).map(move |()| errno), on_kill));
    }
}

/// A synchronous append waits with its data already buffered. After `EINTR`, a program would append the data again.
fn interruption_error(call: &Call) -> Errno {
    const SYNC_APPEND: i32 = libc::O_APPEND | libc::O_DSYNC;
    match call {
        Call::File(_, FileCall::Write { flags, .. }) if *flags & SYNC_APPEND == SYNC_APPEND => Errno::EIO,
        _ => Errno::EINTR,
    }
}

async fn finish(
    waiting: Waiting,
    mut work: BoxFuture<'static, Result<Bytes>>,
    killed: impl Future<Output = Errno>,
    on_kill: OnKill,
) {
    tokio::select! {
        biased;
        outcome = &mut work => return waiting.reply(outcome),
        errno = killed, if on_kill != OnKill::Finish => waiting.reply(Err(errno)),
    }
    if on_kill == OnKill::Detach
        && let Err(errno) = work.await
    {
        tracing::warn!(%errno, "cannot flush a file of a killed process");
    }
}

/// Resolves when the caller has a fatal signal. Programs do not expect `EINTR` from a disk, so other signals wait.
/// The signal of a caller outside the mount's PID namespace is unknown, and counts as fatal only after `grace`.
async fn killed(header: Header, interrupt: CancellationToken, on_kill: OnKill, grace: Option<Duration>) {
    // A process that is already exiting closes its files without an INTERRUPT.
    while on_kill == OnKill::Detach && timeout(10 * KILL_POLL, interrupt.cancelled()).await.is_err() {
        if Caller::find(header.thread).is_some_and(|caller| caller.is_killed()) {
            return;
        }
    }
    interrupt.cancelled().await;
    let signalled = Instant::now();
    loop {
        platform::pause(KILL_POLL).await;
        let is_overdue = grace.is_some_and(|grace| signalled.elapsed() >= grace);
        if Caller::find(header.thread).map_or(is_overdue, |caller| caller.is_killed()) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_signal_ends_the_wait_of_a_caller_in_another_pid_namespace_only_with_intr() {
        let (header, interrupt) = (Header { unique: 1, node: 1, uid: 0, gid: 0, thread: 0 }, CancellationToken::new());
        interrupt.cancel();
        for grace in [None, Some(INTERRUPT_GRACE)] {
            let waited = timeout(4 * INTERRUPT_GRACE, killed(header, interrupt.clone(), OnKill::Cancel, grace)).await;
            assert_eq!(waited.is_ok(), grace.is_some());
        }
    }

    #[test]
    fn an_interrupted_synchronous_append_is_not_repeated() {
        let errors = [libc::O_APPEND | libc::O_SYNC, libc::O_APPEND, libc::O_SYNC].map(|flags| {
            let (data, route) = (Bytes::new(), Route::Direct);
            interruption_error(&Call::File(1, FileCall::Write { offset: 0, data, route, flags, clears_set_id: false }))
        });
        assert_eq!(errors, [Errno::EIO, Errno::EINTR, Errno::EINTR]);
    }
}
