//! The shell of the exclusive lock: carries out the machine's steps and hands out permits.

use std::{collections::HashMap, sync::Arc, time::Duration};

use client::{Error, ErrorCode, Result, classes::rbd::Change};
use futures::{FutureExt, future::BoxFuture};
use tokio::{sync::oneshot, time::timeout};

use crate::{
    lock::{Action, Event, ExclusiveLock, Outcome, Step, Ticket},
    object_map::{ALL_OBJECTS, ObjectMap},
    peers::{Message, Reply},
    session::Session,
    tasks::{locked, pause},
};

/// How often a client that waits for the lock asks again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a client leaves the lock to a peer before it competes again.
const YIELD_INTERVAL: Duration = Duration::from_millis(50);

/// The machine and the callers that wait for it.
#[derive(Debug, Default)]
pub(crate) struct Ownership {
    pub machine: ExclusiveLock,
    callers: HashMap<Ticket, oneshot::Sender<Result<Option<Permit>>>>,
    last_ticket: Ticket,
}

/// Keeps the lock from being released. A task must not wait for a permit while it holds one.
#[derive(Debug)]
pub(crate) struct Permit(Arc<Session>);

impl Permit {
    pub fn session(&self) -> &Arc<Session> {
        &self.0
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.lock_event(Event::Finished);
    }
}

impl Session {
    /// A permit, if this client owns the lock and is not releasing it.
    pub fn try_permit(self: &Arc<Self>) -> Option<Permit> {
        let admitted = locked(&self.ownership).machine.try_admit();
        admitted.then(|| Permit(Arc::clone(self)))
    }

    /// Acquires the lock if necessary.
    pub async fn permit(self: &Arc<Self>) -> Result<Permit> {
        match self.try_permit() {
            Some(permit) => Ok(permit),
            None => self.lock_request(Event::Request).await?.ok_or_else(|| Error::internal("the lock gave no permit")),
        }
    }

    /// Sends the machine an event with a new ticket, and waits for the answer.
    pub async fn lock_request(self: &Arc<Self>, event: fn(Ticket) -> Event) -> Result<Option<Permit>> {
        let (sender, answer) = oneshot::channel();
        let ticket = {
            let mut ownership = locked(&self.ownership);
            ownership.last_ticket += 1;
            let ticket = ownership.last_ticket;
            ownership.callers.insert(ticket, sender);
            ticket
        };
        self.lock_event(event(ticket));
        answer.await.unwrap_or_else(|_| Err(Error::closed("the image is closed")))
    }

    pub fn lock_event(self: &Arc<Self>, event: Event) {
        let actions = locked(&self.ownership).machine.handle(event);
        for action in actions {
            let (ticket, answer) = match action {
                Action::Admit(ticket) => (ticket, Ok(Some(Permit(Arc::clone(self))))),
                Action::Reply(ticket, result) => (ticket, result.map(|()| None)),
                Action::Start(step) => {
                    self.runtime.spawn(Arc::clone(self).complete_step(step));
                    continue;
                }
            };
            let caller = locked(&self.ownership).callers.remove(&ticket);
            // If the caller has gone, this drops its permit.
            drop(caller.map(|caller| caller.send(answer)));
        }
    }

    fn complete_step(self: Arc<Self>, step: Step) -> BoxFuture<'static, ()> {
        async move {
            let outcome = self.run_step(step).await;
            tracing::debug!(image = self.location.image.id, ?step, ?outcome, "exclusive lock");
            let outcome = match step {
                // A header change with an unknown outcome could still take effect after a later one.
                Step::Lock | Step::Unlock => self.check_write(outcome),
                _ => outcome,
            };
            self.lock_event(Event::Completed(outcome.unwrap_or_else(Outcome::Failed)));
        }
        .boxed()
    }

    async fn run_step(self: &Arc<Self>, step: Step) -> Result<Outcome> {
        let location = &self.location;
        match step {
            Step::Lock => match location.change(&Change::Lock).await {
                Err(error) if error.code() == Some(ErrorCode::LockBusy) => {
                    return Ok(self.refresh().await?.header.owner().map_or(Outcome::Retry, Outcome::OwnedBy));
                }
                outcome => outcome?,
            },
            Step::Prepare => {
                let generation = self.refresh().await?.header.sequence;
                let mut map = ObjectMap::read(&location.map(), &ALL_OBJECTS).await?;
                map.forget_snapshots(generation);
                *locked(&self.object_map) = map;
            }
            Step::Ask(owner) => {
                return Ok(match self.ask(owner, &Message::Release { owner }).await? {
                    Some(Reply::Refused) => Outcome::Refused,
                    Some(_) => Outcome::Done,
                    None => Outcome::Silent,
                });
            }
            Step::CheckWatch(owner) => {
                // An owner that closes the image unlocks first and unwatches second. It needs no fence.
                if !location.is_watched_by(owner).await? && self.refresh().await?.header.owner() == Some(owner) {
                    return Ok(Outcome::Silent);
                }
            }
            Step::AwaitRelease(owner) => {
                let mut states = self.states.subscribe();
                drop(timeout(RETRY_INTERVAL, states.wait_for(|state| state.header.owner() != Some(owner))).await);
            }
            Step::Fence(owner) => {
                tracing::warn!(image = location.image.id, %owner, "fencing the unresponsive owner of the image's lock");
                return location.cluster().blocklist(owner).await.map(Outcome::Fenced);
            }
            Step::Break(owner, barrier) => match location.change(&Change::BreakLock { owner, barrier }).await {
                Err(error) if error.code() == Some(ErrorCode::CompareFailed) => return Ok(Outcome::Retry),
                outcome => outcome?,
            },
            Step::Unlock => {
                location.change(&Change::Unlock).await?;
                *locked(&self.object_map) = ObjectMap::default();
                let location = location.clone();
                self.runtime.spawn(async move { location.announce().await });
            }
            Step::Yield => pause(YIELD_INTERVAL).await,
        }
        Ok(Outcome::Done)
    }
}
