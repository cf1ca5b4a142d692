//! The shell of the image's lock: carries out the machine's steps and hands out permits.
//!
//! On a shared image the same machine holds the shared lock, unless a request needs the exclusive one.

use std::{collections::HashMap, sync::Arc, time::Duration};

use client::{
    Error, ErrorCode, Result,
    classes::rbd::{Change, SharingChange},
};
use futures::{FutureExt, future::BoxFuture};
use platform::pause;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    lock::{Action, Event, ExclusiveLock, Outcome, Step, Ticket},
    object_map::{ALL_OBJECTS, ObjectMap},
    peers::{Message, Reply},
    session::Session,
    tasks::locked,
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
    /// Whether the machine's lock is the shared one. It changes only while no permit exists.
    is_sharing: bool,
    /// Requests that wait for the exclusive lock.
    exclusive_requests: usize,
    /// Whether this client owned the exclusive lock when it abandoned the image.
    pub has_lost_lock: bool,
}

impl Ownership {
    pub fn is_exclusive_owner(&self) -> bool {
        self.machine.is_owner() && !self.is_sharing
    }
}

/// Counts in [`Ownership::exclusive_requests`] while it exists.
struct ExclusiveRequest<'a>(&'a Session);

impl Drop for ExclusiveRequest<'_> {
    fn drop(&mut self) {
        locked(&self.0.ownership).exclusive_requests -= 1;
    }
}

/// Keeps the lock from being released. A task must not wait for a permit while it holds one.
#[derive(Debug)]
pub(crate) struct Permit(Arc<Session>);

impl Permit {
    /// Whether other clients may be writing too.
    pub fn is_shared(&self) -> bool {
        locked(&self.0.ownership).is_sharing
    }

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

    /// Acquires the exclusive lock if necessary.
    pub async fn permit(self: &Arc<Self>) -> Result<Permit> {
        locked(&self.ownership).exclusive_requests += 1;
        let _request = ExclusiveRequest(self);
        loop {
            let permit = self.write_permit().await?;
            if !permit.is_shared() {
                return Ok(permit);
            }
            self.lock_event(Event::PeerRequest);
        }
    }

    /// Acquires a lock that allows plain writes, if necessary.
    pub async fn write_permit(self: &Arc<Self>) -> Result<Permit> {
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
        let actions = {
            let mut ownership = locked(&self.ownership);
            ownership.has_lost_lock |= matches!(event, Event::Abandon(_)) && ownership.is_exclusive_owner();
            ownership.machine.handle(event)
        };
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

    async fn take_lock(&self) -> Result<()> {
        let admits_sharers = self.state().header.admits_sharers();
        let is_sharing = {
            let mut ownership = locked(&self.ownership);
            ownership.is_sharing = admits_sharers && ownership.exclusive_requests == 0;
            ownership.is_sharing
        };
        if is_sharing {
            self.location.change_sharing(&SharingChange::Join).await
        } else {
            self.location.change(&Change::Lock).await
        }
    }

    async fn run_step(self: &Arc<Self>, step: Step) -> Result<Outcome> {
        let location = &self.location;
        match step {
            Step::Lock => match self.take_lock().await {
                Err(error) if error.code() == Some(ErrorCode::LockBusy) => {
                    let owner =
                        self.refresh().await?.header.owner().filter(|owner| *owner != location.cluster().client_id());
                    return Ok(owner.map_or(Outcome::Retry, Outcome::OwnedBy));
                }
                outcome => outcome?,
            },
            Step::Prepare => {
                let state = self.refresh().await?;
                if state.header.is_shared() && !locked(&self.ownership).is_sharing {
                    self.drain_sharers().await?;
                }
                let mut map = ObjectMap::read(&location.map(), &ALL_OBJECTS).await?;
                map.forget_snapshots(state.header.sequence);
                *locked(&self.object_map) = map;
                self.recent_writes.clear();
            }
            Step::Ask(owner) => {
                return Ok(match self.location.ask(owner, &Message::Release { owner }).await? {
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
                if self.state().header.is_shared() {
                    location.change_sharing(&SharingChange::Leave).await?;
                } else {
                    location.change(&Change::Unlock).await?;
                }
                *locked(&self.object_map) = ObjectMap::default();
                let location = location.clone();
                self.runtime.spawn(async move { location.announce().await });
            }
            Step::Yield => pause(YIELD_INTERVAL).await,
        }
        Ok(Outcome::Done)
    }
}
