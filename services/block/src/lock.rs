//! The exclusive lock of one open image, as a pure state machine.
//!
//! The machine admits requests while this client owns the lock, acquires the lock when a request needs it, and
//! releases it when a peer asks. It starts at most one [`Step`] at a time; `ownership.rs` carries the steps out.
//!
//! A snapshot, a resize or a removal waits 30 s for a silent client; one whose writes wait for space or for a PG is not
//! silent. As in Ceph, an exclusive holder does not prevent `resize`, `rename`, `snap purge` and `feature disable`. It
//! prevents `rm`, `trash mv`, `snap rollback` and `migration prepare`, which an advisory lock does not.
//!
//! Invariants
//! 1. Requests are admitted only between a completed `Prepare` and the start of `Unlock`.
//! 2. `Unlock` starts only when every admitted request has finished.
//! 3. `Break` follows a completed `Fence` of the same owner, and stores that fence's epoch.

use std::mem::take;

use client::{Error, ErrorCode};
use types::{ClientId, Epoch};

/// Identifies a caller that waits for the machine.
pub(crate) type Ticket = u64;

/// Input and output that the machine needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Take the lock in the header. Ends with `Done`, `OwnedBy`, or `Retry` if the owner has just left.
    Lock,
    /// Apply the stored epoch barrier, then load the header and the object map.
    Prepare,
    /// Ask the owner to release the lock. Ends with `Done`, `Refused` or `Silent`.
    Ask(ClientId),
    /// Ends with `Done` if the owner still watches the header, or else with `Silent`.
    CheckWatch(ClientId),
    /// Wait a short time for the owner to release the lock.
    AwaitRelease(ClientId),
    /// Blocklist the owner. Ends with `Fenced`.
    Fence(ClientId),
    /// Free the lock and store the barrier, if the fenced client still owns the lock.
    Break(ClientId, Epoch),
    /// Release the lock in the header.
    Unlock,
    /// Wait a short time, so that the peer that asked for the lock can take it.
    Yield,
}

/// How a step ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Retry,
    OwnedBy(ClientId),
    Refused,
    Silent,
    Fenced(Epoch),
    Failed(Error),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    /// A request needs the lock. Answered by `Admit` or `Reply`.
    Request(Ticket),
    /// An admitted request has finished, and none of its operations is in flight.
    Finished,
    /// An admitted request wants the lock kept until `Release`.
    Pin,
    /// A peer asks for the lock. Ignored while the lock is pinned.
    PeerRequest,
    /// The user releases the lock. Answered by `Reply`.
    Release(Ticket),
    /// Like `Release`, and refuses all waiting and later requests.
    Close(Ticket),
    /// This client is fenced, or the outcome of one of its writes is unknown. It never unlocks after this, so the
    /// next owner has to fence it.
    Abandon(Error),
    /// The running step has ended.
    Completed(Outcome),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Start(Step),
    Admit(Ticket),
    Reply(Ticket, Result<(), Error>),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    Running(Step),
    Owner,
    /// The lock is owned, and is released when the admitted requests have finished.
    Draining,
    Abandoned,
}

#[derive(Debug, Default)]
pub(crate) struct ExclusiveLock {
    state: State,
    admitted: usize,
    waiting: Vec<Ticket>,
    releasing: Vec<Ticket>,
    pinned: bool,
    /// A peer has asked for the lock and has not had its chance yet.
    peer_waits: bool,
    /// Why new requests are refused.
    refusal: Option<Error>,
}

impl ExclusiveLock {
    pub fn is_owner(&self) -> bool {
        matches!(self.state, State::Owner | State::Draining)
    }

    pub fn is_pinned(&self) -> bool {
        self.pinned
    }

    /// Admits a request if that needs no waiting. The caller then owes an [`Event::Finished`].
    pub fn try_admit(&mut self) -> bool {
        let admits = self.state == State::Owner;
        self.admitted += usize::from(admits);
        admits
    }

    pub fn handle(&mut self, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Request(ticket) => self.waiting.push(ticket),
            Event::Finished => self.admitted -= 1,
            Event::Pin if self.is_owner() && self.releasing.is_empty() => {
                (self.state, self.pinned, self.peer_waits) = (State::Owner, true, false);
            }
            Event::Pin => {}
            Event::PeerRequest if self.pinned => {}
            // The header may still name this client after a failed unlock.
            Event::PeerRequest if self.state == State::Idle => self.start(Step::Unlock, &mut actions),
            Event::PeerRequest => self.peer_waits = true,
            Event::Release(ticket) => self.releasing.push(ticket),
            Event::Close(ticket) => {
                self.refusal.get_or_insert_with(|| Error::closed("the image is closed"));
                self.releasing.push(ticket);
            }
            Event::Abandon(error) => (self.state, self.refusal) = (State::Abandoned, Some(error)),
            Event::Completed(outcome) => self.complete(outcome, &mut actions),
        }
        self.advance(&mut actions);
        actions
    }

    fn complete(&mut self, outcome: Outcome, actions: &mut Vec<Action>) {
        let State::Running(step) = self.state else { return };
        // From the idle state, `advance` starts another attempt if requests still wait.
        self.state = State::Idle;
        match (step, outcome) {
            (Step::Unlock, Outcome::Failed(error)) => reply(&mut self.releasing, &Err(error), actions),
            (Step::Unlock, _) => {
                reply(&mut self.releasing, &Ok(()), actions);
                if take(&mut self.peer_waits) && self.refusal.is_none() {
                    self.start(Step::Yield, actions);
                }
            }
            (_, Outcome::Failed(error)) => {
                reply(&mut self.waiting, &Err(error), actions);
                if step == Step::Prepare {
                    self.start(Step::Unlock, actions);
                }
            }
            (Step::Lock, Outcome::Done) => self.start(Step::Prepare, actions),
            (Step::Lock, Outcome::OwnedBy(owner)) => {
                self.peer_waits = false;
                self.start(Step::Ask(owner), actions);
            }
            (Step::Prepare, _) => self.state = State::Owner,
            (Step::Ask(owner), Outcome::Refused) => {
                let error = Error::coded(ErrorCode::LockBusy, format!("client.{owner} keeps the image's lock"));
                reply(&mut self.waiting, &Err(error), actions);
            }
            (Step::Ask(owner), Outcome::Silent) => self.start(Step::CheckWatch(owner), actions),
            (Step::CheckWatch(owner), Outcome::Silent) => self.start(Step::Fence(owner), actions),
            (Step::Ask(owner) | Step::CheckWatch(owner), _) => self.start(Step::AwaitRelease(owner), actions),
            (Step::Fence(owner), Outcome::Fenced(epoch)) => self.start(Step::Break(owner, epoch), actions),
            (Step::Lock | Step::AwaitRelease(_) | Step::Fence(_) | Step::Break(..) | Step::Yield, _) => {}
        }
    }

    fn advance(&mut self, actions: &mut Vec<Action>) {
        if let Some(refusal) = &self.refusal {
            reply(&mut self.waiting, &Err(refusal.clone()), actions);
            if self.state == State::Abandoned {
                reply(&mut self.releasing, &Err(refusal.clone()), actions);
            }
        }
        if self.state == State::Owner {
            // The requests that waited go first, so that two busy clients both make progress.
            self.admitted += self.waiting.len();
            actions.extend(self.waiting.drain(..).map(Action::Admit));
            if self.peer_waits || !self.releasing.is_empty() {
                (self.state, self.pinned) = (State::Draining, false);
            }
        }
        match self.state {
            State::Draining if self.admitted == 0 => self.start(Step::Unlock, actions),
            State::Idle => {
                reply(&mut self.releasing, &Ok(()), actions);
                if !self.waiting.is_empty() {
                    self.start(Step::Lock, actions);
                }
            }
            _ => {}
        }
    }

    fn start(&mut self, step: Step, actions: &mut Vec<Action>) {
        assert_eq!(self.admitted, 0, "no request is admitted while a step runs");
        self.state = State::Running(step);
        actions.push(Action::Start(step));
    }
}

fn reply(tickets: &mut Vec<Ticket>, result: &Result<(), Error>, actions: &mut Vec<Action>) {
    actions.extend(tickets.drain(..).map(|ticket| Action::Reply(ticket, result.clone())));
}

#[cfg(test)]
mod tests;
