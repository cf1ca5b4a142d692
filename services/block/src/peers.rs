//! Messages between the clients that have an image open, sent as notifications on the header.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use client::{Error, ErrorCode, ErrorKind, Notification, OpBuilder, Result, Watch, classes::encode_json};
use futures::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};
use platform::pause;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use types::ClientId;

use crate::{
    location::{Location, NOTIFY_TIMEOUT, reserved},
    lock::Event,
    maintenance::{Job, Task},
    outcomes::repeat,
    ownership::Permit,
    session::Session,
    tasks::{Progress, Reporter, Uncancellable, locked},
    writer::Writer,
};

/// How long the owner waits for a delegated task to end before it replies with the progress.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REFRESH_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Delegated tasks that an owner runs or remembers the results of.
const DELEGATED_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Message {
    HeaderChanged,
    /// Asks for [`Reply::ReadOnly`], or else an empty reply. Earlier releases always give the empty one.
    Ping,
    /// Asks the owner to release the lock.
    Release {
        owner: ClientId,
    },
    /// Asks the owner to run a task. The sender repeats this with the same token until the task is done.
    Run {
        owner: ClientId,
        job: Job,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    Releasing,
    /// The receiver will not write to the image.
    ReadOnly,
    /// The lock is pinned.
    Refused,
    /// The receiver does not run the task: it is not the owner, or does not understand the message.
    Declined,
    Running {
        done: u64,
        total: u64,
    },
    Done,
    Failed {
        kind: ErrorKind,
        message: String,
    },
}

/// The tasks that peers have delegated to this client, by token, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Delegated(VecDeque<(u64, Delegation)>);

#[derive(Debug, Clone)]
struct Delegation {
    progress: watch::Receiver<(u64, u64)>,
    result: watch::Receiver<Option<Result<()>>>,
}

impl Delegation {
    async fn poll(mut self) -> Reply {
        drop(timeout(POLL_INTERVAL, self.result.wait_for(Option::is_some)).await);
        let (done, total) = *self.progress.borrow();
        let is_running = self.result.has_changed().is_ok();
        match self.result.borrow().clone() {
            None if is_running => Reply::Running { done, total },
            Some(Ok(())) => Reply::Done,
            // The owner is closing or fenced. The requester continues without it.
            Some(Err(error)) if error.kind == ErrorKind::Closed || is_fenced(&error) => Reply::Declined,
            Some(Err(Error { kind, message })) => Reply::Failed { kind, message },
            None => Reply::Declined,
        }
    }
}

impl Location {
    /// Sends a message and returns the reply of `owner`, or `None` if it did not reply in time.
    pub async fn ask(&self, owner: ClientId, message: &Message) -> Result<Option<Reply>> {
        let outcome = self.header().notify(encode_json(message), NOTIFY_TIMEOUT).await?;
        let answer = outcome.answers.iter().find(|answer| answer.client == owner);
        Ok(answer.map(|answer| serde_json::from_slice(&answer.payload).unwrap_or(Reply::Declined)))
    }
}

impl Session {
    /// Has the lock owner run a task. If no other client owns the lock, this client takes it and runs the task.
    pub async fn run_at_owner(self: &Arc<Self>, task: Task, progress: Progress<'_>) -> Result<()> {
        self.delegate(self.job(task)?, progress).await
    }

    /// [`run_at_owner`](Self::run_at_owner) for a job whose token the caller chose.
    pub async fn delegate(self: &Arc<Self>, job: Job, progress: Progress<'_>) -> Result<()> {
        let me = self.location.cluster().client_id();
        if let Some(owner) = self.refresh().await?.header.owner().filter(|owner| *owner != me) {
            let (header, key) = (self.location.header(), authorization_key(me, &job));
            let authorization = [(key.clone(), encode_json(&job))].into();
            repeat(&header, reserved().assert_exists().omap_set(authorization)).await?;
            let message = Message::Run { owner, job: job.clone() };
            loop {
                match self.location.ask(owner, &message).await? {
                    Some(Reply::Running { done, total }) => progress(done, total),
                    Some(Reply::Done) => return self.refresh().await.map(drop),
                    Some(Reply::Failed { kind, message }) => return Err(Error { kind, message }),
                    None if self.location.is_present(owner).await? => pause(POLL_INTERVAL).await,
                    _ => break,
                }
            }
            repeat(&header, OpBuilder::new().omap_remove([key])).await?;
        }
        self.run_here(job, progress).await
    }

    /// Serves notifications until the image is closed.
    pub async fn listen(self: Arc<Self>, watch: Watch, mut presence: Option<Watch>) {
        let (mut watch, rewatched) = (Some(watch), Notify::new());
        let mut stop = self.stop_listening.subscribe();
        tokio::select! {
            error = self.serve(&mut watch, &rewatched) => self.abandon(&error),
            error = self.follow_header(&rewatched) => self.abandon(&error),
            error = self.keep_presence(&mut presence), if !self.is_read_only => self.abandon(&error),
            () = stop.wait_for(|stop| *stop).map(drop) => {}
        }
        let [watch, presence] = [watch, presence].map(|watch| OptionFuture::from(watch.map(unwatch)));
        tokio::join!(watch, presence, self.announcement.end());
    }

    /// Returns when the image has been removed or this client is fenced.
    async fn serve(self: &Arc<Self>, watch: &mut Option<Watch>, rewatched: &Notify) -> Error {
        loop {
            if let Some(held) = watch {
                let mut confirmations = held.confirmations();
                loop {
                    tokio::select! {
                        notification = held.next() => match notification {
                            Ok(notification) => self.receive(notification),
                            Err(_) => break,
                        },
                        Ok(()) = confirmations.changed() => self.gateways.note_confirmation(),
                    }
                }
            }
            *watch = None;
            match self.location.header().watch_with_timeout(self.header_timeout).await {
                Ok(renewed) => {
                    *watch = Some(renewed);
                    rewatched.notify_one();
                }
                Err(error) if is_final(&error) => return error,
                Err(error) => {
                    tracing::debug!(image = self.location.image.id, %error, "cannot watch the image header");
                    pause(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Reads the header after a lost watch, and periodically in case a client crashed before it announced a change.
    /// The read can wait behind data, so it must not hold up the replies of [`serve`](Self::serve).
    async fn follow_header(self: &Arc<Self>, rewatched: &Notify) -> Error {
        loop {
            timeout(self.watch_timeout, rewatched.notified()).await.unwrap_or_default();
            while let Err(error) = self.refresh().await {
                if is_final(&error) {
                    return error;
                }
                tracing::debug!(image = self.location.image.id, %error, "cannot refresh the image header");
                pause(REFRESH_RETRY_INTERVAL).await;
            }
            if let Err(error) = self.check_marks().await {
                tracing::debug!(image = self.location.image.id, %error, "cannot check the object map");
                locked(&self.object_map).note_failed_check();
            }
        }
    }

    async fn check_marks(self: &Arc<Self>) -> Result<()> {
        let Some(permit) = self.try_permit() else { return Ok(()) };
        let Some(recent) = locked(&self.object_map).take_recent() else { return Ok(()) };
        let check = async move { Writer::shared(permit).await?.restore_marks(recent).await };
        Uncancellable::new(&self.runtime, check.boxed()).await
    }

    /// Acts on messages in the order of their arrival, and acknowledges them in the background.
    fn receive(self: &Arc<Self>, notification: Notification) {
        let me = self.location.cluster().client_id();
        let reply: BoxFuture<'static, Option<Reply>> = match serde_json::from_slice(notification.payload()) {
            _ if notification.notifier() == me => async { None }.boxed(),
            Ok(Message::HeaderChanged) => {
                let session = Arc::clone(self);
                async move {
                    match session.refresh().await {
                        Err(error) if is_final(&error) => session.abandon(&error),
                        // The periodic refresh tries again.
                        _ => {}
                    }
                    None
                }
                .boxed()
            }
            Ok(Message::Ping) if self.is_read_only || self.check_open().is_err() => {
                async { Some(Reply::ReadOnly) }.boxed()
            }
            Ok(Message::Release { owner }) if owner == me => {
                self.lock_event(Event::PeerRequest);
                let is_pinned = locked(&self.ownership).machine.is_pinned();
                async move { Some(if is_pinned { Reply::Refused } else { Reply::Releasing }) }.boxed()
            }
            Ok(Message::Run { owner, job }) if owner == me => match self.delegation(notification.notifier(), job) {
                Some(delegation) => delegation.poll().map(Some).boxed(),
                None => async { Some(Reply::Declined) }.boxed(),
            },
            _ => async { None }.boxed(),
        };
        self.runtime.spawn(async move {
            let reply = reply.await.map_or_else(Bytes::new, |reply| encode_json(&reply));
            if let Err(error) = notification.acknowledge(reply).await {
                tracing::debug!(%error, "cannot acknowledge a notification");
            }
        });
    }

    /// Finds the task of this token, or starts it. `None` if this client cannot run it.
    fn delegation(self: &Arc<Self>, requester: ClientId, job: Job) -> Option<Delegation> {
        let token = job.token;
        let mut delegated = locked(&self.delegated);
        let tasks = &mut delegated.0;
        if let Some((_, known)) = tasks.iter().find(|(known, _)| *known == token) {
            return Some(known.clone());
        }
        if tasks.len() >= DELEGATED_MAX {
            tasks.remove(tasks.iter().position(|(_, task)| task.result.borrow().is_some())?);
        }
        // The permit is taken now, so that the task cannot run after the requester has taken over the lock.
        let permit = self.try_permit().filter(|permit| !permit.is_shared())?;
        let (reporter, progress) = Reporter::new();
        let (sender, result) = watch::channel(None);
        self.runtime.spawn(async move {
            sender.send_replace(Some(run_delegated(permit, requester, job, reporter).await));
        });
        let delegation = Delegation { progress, result };
        tasks.push_back((token, delegation.clone()));
        Some(delegation)
    }
}

async fn run_delegated(permit: Permit, requester: ClientId, job: Job, reporter: Reporter) -> Result<()> {
    let key = authorization_key(requester, &job);
    let header = permit.session().location.header();
    // After a forgotten compare-and-remove, a missing record would prove nothing. The permit excludes other claims.
    if header.omap_values([key.clone()]).await?.get(&key) != Some(&encode_json(&job)) {
        return Err(Error::denied("the request is not recorded in the image header"));
    }
    repeat(&header, reserved().omap_remove([key])).await?;
    job.run(permit, reporter).await
}

/// The omap key of the header under which a requester records a job, and which the owner removes to start the job.
///
/// Sending a notification needs only read permission. This record proves that the requester may write.
fn authorization_key(requester: ClientId, job: &Job) -> Vec<u8> {
    format!("job/{requester}/{:016x}", job.token).into_bytes()
}

/// Whether a failed refresh means that the image has been removed or that this client is fenced.
fn is_final(error: &Error) -> bool {
    error.kind == ErrorKind::NotFound || is_fenced(error)
}

fn is_fenced(error: &Error) -> bool {
    error.code() == Some(ErrorCode::Blocklisted)
}

/// Removes a watch. If that fails, the watch expires by itself.
pub(crate) async fn unwatch(watch: Watch) {
    if let Err(error) = watch.unwatch().await {
        tracing::debug!(%error, "cannot remove the watch on an image header");
    }
}
