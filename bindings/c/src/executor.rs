//! Runs asynchronous calls in the order that librados guarantees.
//!
//! The calling thread polls a call once, which puts its operation into the client's queue. One task then polls calls in
//! the order in which they are woken, so completions follow the order of the replies. Separate tokio tasks would
//! guarantee neither order.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::{FutureExt, future::BoxFuture};
use tokio::sync::{Notify, Semaphore};

use crate::{
    callbacks::{Callbacks, lock},
    completion::{Attachment, Completion, Outcome},
    condition::Condition,
    errno::{Errno, Result},
    export::catch,
};

/// What a call counts against the limits on operations in flight, and which flush waits for it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Admission {
    /// The payload size of an object operation. Other calls have `None` and never wait.
    pub bytes: Option<usize>,
    /// The number of the I/O context for a write, and of the image handle for any request to an image.
    pub writer: Option<u64>,
}

/// A number that no other call of this function returns.
pub(crate) fn unique_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

struct Task {
    number: u64,
    admission: Admission,
    executor: Weak<Executor>,
    completion: Option<Arc<Completion>>,
    /// `None` once the call has ended. The future writes to the caller's memory only while this lock is held.
    future: Mutex<Option<BoxFuture<'static, Outcome>>>,
    /// Has no permits, and is closed once the completion is complete.
    ended: Semaphore,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if let Some(executor) = self.executor.upgrade() {
            lock(&executor.ready).push_back(self);
            executor.woken.notify_one();
        }
    }
}

#[derive(Default)]
struct InFlight {
    tasks: BTreeMap<u64, Arc<Task>>,
    next_number: u64,
    operations: usize,
    bytes: usize,
    is_closed: bool,
}

pub(crate) struct Executor {
    pub callbacks: Callbacks,
    operations_max: usize,
    bytes_max: usize,
    in_flight: Mutex<InFlight>,
    room: Condition,
    ready: Mutex<VecDeque<Arc<Task>>>,
    woken: Notify,
}

impl Executor {
    pub fn new(callbacks: Callbacks, operations_max: usize, bytes_max: usize) -> Arc<Self> {
        let (in_flight, room, ready, woken) = Default::default();
        Arc::new(Self { callbacks, operations_max, bytes_max, in_flight, room, ready, woken })
    }

    /// Starts a call, after waiting for room. The caller must have entered the runtime.
    pub fn start(
        self: &Arc<Self>,
        completion: Option<(Arc<Completion>, Attachment)>,
        admission: Admission,
        call: impl Future<Output = Outcome> + Send + 'static,
    ) -> Result<()> {
        let mut in_flight = self.room.wait_while(lock(&self.in_flight), |in_flight| {
            let is_full =
                |bytes| in_flight.operations >= self.operations_max || in_flight.bytes + bytes > self.bytes_max;
            !in_flight.is_closed && in_flight.operations > 0 && admission.bytes.is_some_and(is_full)
        });
        if in_flight.is_closed {
            return Err(Errno::SHUTDOWN);
        }
        let number = in_flight.next_number;
        let begin =
            |(completion, attachment): (Arc<Completion>, _)| completion.begin(number, attachment).map(|()| completion);
        let completion = completion.map(begin).transpose()?;
        let (executor, future, ended) = (Arc::downgrade(self), Mutex::new(Some(call.boxed())), Semaphore::new(0));
        let task = Arc::new(Task { number, admission, executor, completion, future, ended });
        in_flight.next_number += 1;
        in_flight.operations += usize::from(admission.bytes.is_some());
        in_flight.bytes += admission.bytes.unwrap_or(0);
        in_flight.tasks.insert(number, Arc::clone(&task));
        drop(in_flight);

        let mut future = lock(&task.future);
        if let Some(outcome) = poll(&task, &mut future) {
            // Earlier calls may be waiting in the ready queue, and must complete first.
            *future = Some(std::future::ready(outcome).boxed());
            task.wake_by_ref();
        }
        Ok(())
    }

    /// Polls the calls that were woken, until the runtime stops.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.woken.notified().await;
            let batch = std::mem::take(&mut *lock(&self.ready));
            // With an exhausted budget, tokio would send a finished call to the back of the queue.
            tokio::task::unconstrained(async {
                for task in batch {
                    let mut future = lock(&task.future);
                    if let Some(outcome) = poll(&task, &mut future) {
                        *future = None;
                        self.end(&task, outcome);
                    }
                }
            })
            .await;
            self.callbacks.wake();
            tokio::task::consume_budget().await;
        }
    }

    /// Resolves when the writes that are now in flight on an I/O context are complete.
    pub fn flush(&self, writer: u64) -> impl Future<Output = ()> + Send + use<> {
        let in_flight = lock(&self.in_flight);
        let writes = in_flight.tasks.values().filter(|task| task.admission.writer == Some(writer));
        let writes: Vec<_> = writes.cloned().collect();
        async move {
            for write in writes {
                drop(write.ended.acquire().await);
            }
        }
    }

    /// Completes a call with `ECANCELED`, unless it is already complete.
    pub fn cancel(&self, completion: &Arc<Completion>) {
        let task = completion.state().task.and_then(|number| lock(&self.in_flight).tasks.get(&number).cloned());
        if let Some(task) = task.filter(|task| task.completion.as_ref().is_some_and(|own| Arc::ptr_eq(own, completion)))
        {
            self.abort(&task, Errno::CANCELED);
        }
    }

    /// Refuses new calls, completes the calls in flight with `ESHUTDOWN`, and waits for their callbacks.
    pub fn close(&self) {
        let mut in_flight = lock(&self.in_flight);
        in_flight.is_closed = true;
        let tasks: Vec<_> = in_flight.tasks.values().cloned().collect();
        self.room.notify(in_flight);
        // A flush must not report success because the writes that it waits for were aborted first.
        let (writes, others): (Vec<_>, Vec<_>) = tasks.iter().partition(|task| task.admission.writer.is_some());
        others.into_iter().chain(writes).for_each(|task| self.abort(task, Errno::SHUTDOWN));
        self.callbacks.close();
    }

    fn abort(&self, task: &Task, errno: Errno) {
        let mut future = lock(&task.future);
        if future.take().is_some() {
            self.end(task, Err(errno).into());
            self.callbacks.wake();
        }
    }

    /// The caller holds the lock of the task's future, so [`Executor::close`] waits until the callbacks are queued.
    fn end(&self, task: &Task, outcome: Outcome) {
        if let Some(completion) = &task.completion {
            completion.complete(outcome, &self.callbacks);
        }
        task.ended.close();
        let mut in_flight = lock(&self.in_flight);
        in_flight.tasks.remove(&task.number);
        in_flight.operations -= usize::from(task.admission.bytes.is_some());
        in_flight.bytes -= task.admission.bytes.unwrap_or(0);
        self.room.notify(in_flight);
    }
}

fn poll(task: &Arc<Task>, future: &mut Option<BoxFuture<'static, Outcome>>) -> Option<Outcome> {
    let (future, waker) = (future.as_mut()?, Waker::from(Arc::clone(task)));
    match catch(|| Ok(future.poll_unpin(&mut Context::from_waker(&waker)))) {
        Ok(Poll::Pending) => None,
        Ok(Poll::Ready(outcome)) => Some(outcome),
        Err(errno) => Some(Err(errno).into()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::{completion::State, pointers::Opaque};

    fn executor() -> Arc<Executor> {
        Executor::new(Callbacks::start().unwrap(), 1024, 1 << 20)
    }

    fn start(executor: &Arc<Executor>, call: impl Future<Output = Outcome> + Send + 'static) -> Arc<Completion> {
        let completion = Arc::new(Completion::new(Opaque::NULL, [None; 2]));
        executor
            .start(
                Some((Arc::clone(&completion), Attachment::default())),
                Admission { bytes: Some(1), writer: Some(7) },
                call,
            )
            .unwrap();
        completion
    }

    #[tokio::test]
    async fn calls_start_in_call_order_and_complete_in_reply_order() {
        let (executor, events) = (executor(), Arc::new(Mutex::new(Vec::new())));
        let mut replies = Vec::new();
        for index in 0..500 {
            let ((reply, received), events) = (oneshot::channel::<()>(), Arc::clone(&events));
            replies.push(reply);
            start(&executor, async move {
                lock(&events).push(index);
                received.await.unwrap();
                lock(&events).push(index);
                Outcome::default()
            });
        }
        assert!(lock(&events).drain(..).eq(0..500));
        replies.into_iter().rev().for_each(|reply| reply.send(()).unwrap());
        tokio::spawn(Arc::clone(&executor).run());
        executor.flush(7).await;
        assert!(lock(&events).drain(..).eq((0..500).rev()));
        executor.close();
    }

    #[tokio::test]
    async fn a_panic_a_cancellation_and_a_shutdown_each_complete_the_call() {
        let executor = executor();
        tokio::spawn(Arc::clone(&executor).run());
        let panicked = start(&executor, async { panic!("on purpose") });
        executor.flush(7).await;
        let [canceled, aborted] = [(); 2].map(|()| start(&executor, std::future::pending()));
        executor.cancel(&canceled);
        executor.close();
        for (completion, errno) in [(panicked, Errno::IO), (canceled, Errno::CANCELED), (aborted, Errno::SHUTDOWN)] {
            completion.wait_until(State::has_called_back);
            assert_eq!(completion.state().outcome, Some(Err(errno).into()));
        }
        assert_eq!(executor.start(None, Admission::default(), std::future::pending()), Err(Errno::SHUTDOWN));
    }
}
