//! A worker that runs the tasks of a durable queue as they become due.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use client::{Error, Result};
use futures::future::BoxFuture;
use s3_store::{
    queue::{Next, Queue},
    timers::within,
};
use tokio::task::JoinSet;

use crate::{Progress, Worker};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the task with this payload.
pub(crate) type Handler<C> = fn(&C, Bytes) -> BoxFuture<'_, Result<Next>>;

pub(crate) struct QueueWorker<C> {
    name: &'static str,
    queue: Queue,
    at_once: usize,
    context: Arc<C>,
    handler: Handler<C>,
    /// These tasks continue between steps and during a back-off.
    running: JoinSet<Result<()>>,
}

impl<C> QueueWorker<C> {
    pub fn new(name: &'static str, queue: Queue, at_once: usize, context: Arc<C>, handler: Handler<C>) -> Self {
        Self { name, queue, at_once, context, handler, running: JoinSet::new() }
    }
}

impl<C: Send + Sync + 'static> Worker for QueueWorker<C> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move {
            let room = self.at_once - self.running.len();
            let due = if room == 0 { Vec::new() } else { self.queue.poll(room).await? };
            for task in due {
                let (queue, context, handler) = (self.queue.clone(), Arc::clone(&self.context), self.handler);
                self.running.spawn(async move { queue.run(task, |payload| handler(&context, payload)).await });
            }
            if self.running.is_empty() {
                return Ok(Progress::Idle(POLL_INTERVAL));
            }
            let first = within(POLL_INTERVAL, self.running.join_next()).await.flatten();
            let mut failure = None;
            for ended in first.into_iter().chain(std::iter::from_fn(|| self.running.try_join_next())) {
                if let Err(error) = ended.unwrap_or_else(|error| Err(Error::internal(error.to_string())))
                    && let Some(error) = failure.replace(error)
                {
                    tracing::warn!(%error, worker = self.name, "background work failed");
                }
            }
            Ok(failure.map_or(Progress::Busy, Progress::TaskFailed))
        })
    }

    /// A task that fails or is cancelled now stays in the queue.
    fn finish(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            within(telemetry::supervisor::SHUTDOWN_GRACE, async { while self.running.join_next().await.is_some() {} })
                .await;
            self.running.shutdown().await;
        })
    }
}
