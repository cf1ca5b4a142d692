//! The thread that runs the program's callbacks, one at a time and in order.
//!
//! The thread is not part of the tokio runtime, so a callback may make blocking library calls and wait for completions.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle, ThreadId},
};

use nix::sys::signal::{SigSet, Signal};
use tokio::sync::oneshot;

use crate::{condition::Condition, export::catch, uses::Uses};

type Job = Box<dyn FnOnce() + Send>;

/// Locks a mutex. A caught panic must not disable the handle that the mutex belongs to.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Leaves the delivery of signals to the program's own threads.
pub(crate) fn block_signals() {
    let mut signals = SigSet::all();
    [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGFPE, Signal::SIGILL]
        .into_iter()
        .for_each(|fault| signals.remove(fault));
    signals.thread_block().expect("the signal set is valid");
}

#[derive(Default)]
struct Queue {
    /// At most one job for each completion of the program, and one for each watch.
    jobs: VecDeque<Job>,
    is_closed: bool,
}

impl Queue {
    fn is_idle(&self) -> bool {
        self.jobs.is_empty() && !self.is_closed
    }
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condition,
}

pub(crate) struct Callbacks {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
    thread_id: ThreadId,
}

impl Callbacks {
    pub fn start() -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let own = Arc::clone(&shared);
        // Callbacks are the program's code, which expects the stack size of an ordinary C thread.
        let thread = thread::Builder::new().name("ika-callbacks".to_owned()).stack_size(8 << 20).spawn(move || {
            block_signals();
            while let Some(job) = own.next() {
                // The panic hook has printed the cause, and the remaining callbacks must still run.
                let _ = catch(|| {
                    job();
                    Ok(())
                });
            }
        })?;
        Ok(Self { shared, thread_id: thread.thread().id(), thread: Mutex::new(Some(thread)) })
    }

    /// Queues a job. After [`Callbacks::close`], the job is dropped and the result is false.
    pub fn push(&self, job: impl FnOnce() + Send + 'static) -> bool {
        let is_queued = self.push_without_waking(job);
        self.wake();
        is_queued
    }

    /// Queues a job that may not run until the next [`Callbacks::wake`]. One wake-up then serves a batch of jobs.
    pub fn push_without_waking(&self, job: impl FnOnce() + Send + 'static) -> bool {
        let mut queue = lock(&self.shared.queue);
        if !queue.is_closed {
            queue.jobs.push_back(Box::new(job));
        }
        !queue.is_closed
    }

    pub fn wake(&self) {
        let queue = lock(&self.shared.queue);
        if !queue.is_idle() {
            self.shared.changed.notify(queue);
        }
    }

    /// Queues a job now. The future resolves when the job has run or was dropped.
    pub fn run<F: FnOnce() + Send + 'static>(&self, job: F) -> impl Future<Output = ()> + Send + use<F> {
        let (running, finished) = oneshot::channel::<()>();
        self.push(move || {
            job();
            drop(running);
        });
        async move { finished.await.unwrap_or_default() }
    }

    pub fn is_current_thread(&self) -> bool {
        thread::current().id() == self.thread_id
    }

    /// Waits for the jobs that are queued now. In a callback it returns immediately, because waiting would deadlock.
    pub fn flush(&self) {
        if !self.is_current_thread() {
            futures::executor::block_on(self.run(|| ()));
        }
    }

    /// Waits for the uses that have begun by now. In a callback it returns immediately.
    pub fn await_uses(&self, uses: &Uses) {
        if !self.is_current_thread() {
            futures::executor::block_on(uses.earlier_ended());
        }
    }

    /// Runs the queued jobs and ends the thread.
    pub fn close(&self) {
        lock(&self.shared.queue).is_closed = true;
        self.wake();
        let thread = lock(&self.thread).take();
        if let Some(thread) = thread.filter(|_| !self.is_current_thread()) {
            thread.join().expect("the thread catches panics");
        }
    }
}

impl Shared {
    fn next(&self) -> Option<Job> {
        self.changed.wait_while(lock(&self.queue), Queue::is_idle).jobs.pop_front()
    }
}
