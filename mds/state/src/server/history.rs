//! Tells clients the journal's position, and refuses those whose position the volume has lost (decision 0752).
//!
//! Invariants
//! 1. A client learns only positions that are durable, with their timelines. No restart or failover loses one.
//! 2. A refusal leaves only after a journal write, which an MDS that has been replaced cannot make.

use std::mem;

use super::Server;
use crate::{
    Action, ConnectionId,
    format::{self, HISTORY_KEY},
    history::History,
    protocol::{Hello, Position, ServerMessage},
    sessions::Locks,
};

#[derive(Debug)]
pub(super) struct Timelines {
    pub history: History,
    /// The source of the tokens. `None` below the release gate.
    random: Option<u64>,
    /// The next batch begins a timeline.
    pub is_due: bool,
}

impl Timelines {
    /// An MDS cannot tell a restart from a return to an earlier state, so its first batch begins a timeline.
    pub fn new() -> Self {
        Self { history: History::default(), random: None, is_due: true }
    }
}

impl Server {
    /// Lets clients notice that the volume has returned to an earlier state. Call this once the release gate is 7.
    pub fn keep_history(&mut self, random: u64) {
        self.timelines.random = Some(random);
    }

    /// Begins a timeline that is due, if the journal is about to be written anyway.
    pub(super) fn begin_timeline(&mut self) {
        let Some(random) = self.timelines.random.filter(|_| self.store.newest > self.store.durable) else { return };
        if mem::take(&mut self.timelines.is_due) {
            // The time differs even after a return with the memory.
            let batch = self.store.open_sequence();
            self.timelines.history.begin_timeline(batch, (random ^ self.wall_bits()).wrapping_add(batch));
            self.store.change(HISTORY_KEY.to_vec(), Some(format::encode(&self.timelines.history)));
        }
    }

    /// The message that precedes `action`, if that is a reply to a client that lacks the newest position.
    pub(super) fn position_before(&mut self, action: &Action) -> Option<Action> {
        let Action::Send(connection, message) = action else { return None };
        let is_welcome = matches!(message, ServerMessage::Welcome { .. });
        let is_reply = is_welcome || matches!(message, ServerMessage::Reply(_) | ServerMessage::Renewed(_));
        let client = self.sessions.client_of(*connection).filter(|_| is_reply && self.timelines.random.is_some())?;
        let position = self.timelines.history.position_of(self.store.durable)?;
        let session = self.sessions.existing(client);
        // The previous connection may have lost the last position.
        let is_wanted = session.wants_positions
            && (session.sent_batch.replace(position.batch) != Some(position.batch) || is_welcome);
        is_wanted.then_some(Action::Send(*connection, ServerMessage::Position(position)))
    }

    fn has_lost(&self, client: u64, position: Position) -> bool {
        // After a return with the memory, other clients continue the timeline. They do not advance this session.
        let sent = self.sessions.get(client).and_then(|session| session.sent_batch);
        position.batch > sent.unwrap_or(self.store.durable) || self.timelines.history.contradicts(position)
    }

    /// Refuses a client that has used a state which the volume has lost. Returns whether it did.
    pub(super) fn refuse_lost_history(&mut self, connection: ConnectionId, client: u64, hello: &Hello) -> bool {
        let position = Position::from_claims(&hello.claims).filter(|_| self.timelines.random.is_some());
        if !position.is_some_and(|position| self.has_lost(client, position)) {
            return false;
        }
        tracing::warn!(client, "refusing a client that has used a later state of the volume");
        (self.timelines.is_due, self.inode_gap.is_due) = (true, true);
        self.put_volume();
        self.emit(Action::Send(connection, ServerMessage::Reverted));
        self.emit(Action::Close(connection));
        if self.sessions.get(client).is_some_and(|known| !known.is_over_for(hello)) {
            self.session(client).has_lost_history = true;
            self.end_session(client, Locks::Release);
        }
        true
    }
}
