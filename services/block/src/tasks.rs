//! Concurrency and cancellation of work on many objects.

use std::{
    pin::Pin,
    sync::{Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
};

use client::{Error, Result};
use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::{runtime::Handle, sync::watch};

/// Objects that one request or long operation works on at a time.
const CONCURRENCY: usize = 16;

/// Receives the progress of a long operation as (done, total).
///
/// Dropping a long operation stops it after the objects in flight. Running it again resumes it.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Send + Sync);

/// Runs `work` for each object, several at a time.
///
/// After an error no more work starts, but the work in flight finishes: the caller's lock permit must outlive it.
pub(crate) async fn for_each<T, F>(objects: impl IntoIterator<Item = u64>, work: impl Fn(u64) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<T>>,
{
    let mut objects = objects.into_iter();
    let mut running = FuturesUnordered::new();
    let mut outcome = Ok(Vec::new());
    loop {
        while outcome.is_ok() && running.len() < CONCURRENCY {
            let Some(object) = objects.next() else { break };
            running.push(work(object));
        }
        match (running.next().await, &mut outcome) {
            (None, _) => return outcome,
            (Some(Ok(value)), Ok(values)) => values.push(value),
            (Some(Err(error)), Ok(_)) => outcome = Err(error),
            (Some(_), Err(_)) => {}
        }
    }
}

/// Publishes the progress of a background task, and stops the task when its last receiver is dropped.
#[derive(Debug)]
pub(crate) struct Reporter(Option<watch::Sender<(u64, u64)>>);

impl Reporter {
    /// Reports nothing and never stops the task.
    pub const SILENT: Self = Self(None);

    pub fn new() -> (Self, watch::Receiver<(u64, u64)>) {
        let (sender, receiver) = watch::channel((0, 0));
        (Self(Some(sender)), receiver)
    }

    /// Like [`for_each`], with progress and cancellation.
    pub async fn for_each<F>(&self, objects: Vec<u64>, work: impl Fn(u64) -> F) -> Result<()>
    where
        F: Future<Output = Result<()>>,
    {
        let Some(sender) = &self.0 else { return for_each(objects, work).await.map(drop) };
        sender.send_replace((0, objects.len() as u64));
        let counted = |object| {
            let work = work(object);
            async move {
                if sender.is_closed() {
                    return Err(Error::closed("the operation was cancelled"));
                }
                work.await?;
                sender.send_modify(|(done, _)| *done += 1);
                Ok(())
            }
        };
        for_each(objects, counted).await.map(drop)
    }
}

/// A future that runs in its caller's task, and moves to a task of its own if it is dropped before it completes.
pub(crate) struct Uncancellable<T: Send + 'static> {
    future: Option<BoxFuture<'static, T>>,
    runtime: Handle,
}

impl<T: Send + 'static> Uncancellable<T> {
    pub fn new(runtime: &Handle, future: impl Future<Output = T> + Send + 'static) -> Self {
        Self { future: Some(Box::pin(future)), runtime: runtime.clone() }
    }
}

impl<T: Send + 'static> Future for Uncancellable<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Taken out, so that a future that panics is not resumed by `drop`.
        let mut future = self.future.take().expect("a future is not polled after it completes");
        let poll = future.as_mut().poll(context);
        self.future = poll.is_pending().then_some(future);
        poll
    }
}

impl<T: Send + 'static> Drop for Uncancellable<T> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            self.runtime.spawn(future);
        }
    }
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
