//! What a placement group hears and what it answers.
//!
//! What may leave at once ([`Action::Send`], [`Action::Reply`]) and what may leave only after the disk has answered
//! ([`AfterCommit`]) are different types, so that acknowledging too early cannot be written by accident.

use std::sync::Arc;

use map::{EffectiveSettings, PublishedMap};
use types::{Epoch, LogVersion, OsdId, Result, StoreRead, StoreReadResult, Transaction};
use wire::{ClientOp, ClientReply, Notification, OpTarget, PgBody, PgMessage, Urgency};

use crate::{CallOutcomes, ClassCalls, CopiedObject, CopySource, OpenOp, Throttle, WorkClass};

/// A client's connection to this OSD, numbered by the shell, never reused while the process lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl SessionId {
    /// The session of the PG's internal operations, which get no reply.
    pub const OWN: Self = Self(u64::MAX);
    /// That of the OSD's own questions to its placement groups, for copies of their objects.
    pub const COPIES: Self = Self(u64::MAX - 1);
}

/// Ties a question to the store with its answer. Given by the machine, unique within the PG's life in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What the PG hears.
#[derive(Debug, Clone)]
pub enum Event {
    /// The next map. Epochs come in order, each exactly once.
    NewMap(Arc<PublishedMap>),
    /// A client's operation, already within limits; its epoch is not newer than the PG's map.
    ClientOp {
        /// Where the answer goes.
        session: SessionId,
        /// What is asked.
        op: Box<ClientOp>,
    },
    /// A member's message; its epoch is not newer than the PG's map.
    Peer {
        /// The sender.
        from: OsdId,
        /// What is said.
        message: Box<PgMessage>,
    },
    /// The connection to an OSD broke: what was sent may be lost and must be sent again.
    PeerReset(OsdId),
    /// The heartbeats of an OSD are overdue. Repeated for as long as that lasts, if [`crate::Pg::relays_with`] holds.
    PeerSilent(OsdId),
    /// A client's connection is gone: its answers have nowhere to go.
    SessionClosed(SessionId),
    /// The commit of this ticket is durable. Commits become durable in the order asked for.
    Committed(Ticket),
    /// The answers of the store, one for each question.
    ReadDone {
        /// To which question.
        ticket: Ticket,
        /// In the order of the questions.
        results: Vec<Result<StoreReadResult>>,
    },
    /// The answers of the store and of class methods to [`Action::Call`].
    Called {
        /// To which question.
        ticket: Ticket,
        /// In the order of the questions.
        results: Vec<Result<StoreReadResult>>,
        /// What each call came to.
        outcomes: CallOutcomes,
    },
    /// The answer to [`Action::Copy`].
    Copied {
        /// To which question.
        ticket: Ticket,
        /// The source, or why it cannot be copied.
        copied: Result<Box<CopiedObject>>,
    },
    /// The OSD has a place for this PG's recovery or backfill.
    RecoveryPlace(RecoverySide),
    /// The OSD's answer to [`Action::RequestScrubPlace`].
    ScrubPlace(ScrubPlace),
    /// One piece of this work may begin, if it is still wanted.
    MayBegin(WorkClass, Throttle),
    /// How full the OSD is has changed class.
    Fullness(crate::Fullness),
    /// What operators chose for this OSD has changed.
    Settings(Arc<EffectiveSettings>),
    /// The machine's deadline has come.
    Tick,
}

/// The side of a recovery that a reservation is for. The sides have separate limits: a primary that waits for
/// places elsewhere holds nothing that others wait for in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecoverySide {
    /// As primary.
    Leading,
    /// As a member that gets copies.
    Receiving,
}

/// Whether the OSD has a place for one more scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScrubPlace {
    /// It is held from now on.
    Granted,
    /// All are taken; ask again later.
    Refused,
}

/// What waits for the disk. Carried out by the shell, in order, once the transaction is durable.
#[derive(Debug, Clone)]
pub enum AfterCommit {
    /// To a member.
    Send {
        /// The receiver.
        to: OsdId,
        /// What.
        message: Box<PgMessage>,
    },
}

/// What the PG wants done.
#[derive(Debug, Clone)]
pub enum Action {
    /// To a member; may leave at once.
    Send {
        /// The receiver.
        to: OsdId,
        /// What.
        message: Box<PgMessage>,
    },
    /// To a client; everything it promises is already durable where it must be.
    Reply {
        /// Where.
        session: SessionId,
        /// What.
        reply: Box<ClientReply>,
        /// The operation, with its way.
        open: OpenOp,
    },
    /// To a watcher. May be lost: an unacknowledged notification is resent at the watcher's next ping.
    Notify {
        /// Where.
        session: SessionId,
        /// What.
        notification: Box<Notification>,
    },
    /// The client chose its target by an old map: give it the newer one, it will send again.
    ShareMap {
        /// Where.
        session: SessionId,
        /// What it has.
        have: Epoch,
    },
    /// Must be durable before `then` happens; the answer is `Event::Committed(ticket)`, given before `then` is sent.
    Commit {
        /// Ties the answer to this.
        ticket: Ticket,
        /// The change.
        transaction: Transaction,
        /// What waits for it.
        then: Vec<AfterCommit>,
    },
    /// Questions; the answer is `Event::ReadDone`.
    Read {
        /// Ties the answer to this.
        ticket: Ticket,
        /// The questions, answered together, after every commit asked for before them has been applied, and perhaps later ones.
        reads: Vec<StoreRead>,
    },
    /// Questions as of [`Action::Read`], and class methods to be run on the same moment's object; the answer is
    /// `Event::Called`.
    Call {
        /// Ties the answer to this.
        ticket: Ticket,
        /// The questions.
        reads: Vec<StoreRead>,
        /// The methods.
        calls: Box<ClassCalls>,
    },
    /// An object of the pool, wherever it is, so that another becomes its copy; the answer is `Event::Copied`.
    Copy {
        /// Ties the answer to this.
        ticket: Ticket,
        /// What is copied.
        source: Box<CopySource>,
    },
    /// Cancels the open requests of [`Action::Copy`].
    ForgetCopies,
    /// The monitors must record that this OSD may serve since this epoch, before the PG does.
    WantUpThru(Epoch),
    /// The monitors should let these serve for now; empty ends it.
    WantPgTemp(Vec<OsdId>),
    /// The PG has been peered for the first time, on all its acting set, and durably. While the map still lists it in
    /// `creating_pgs` it does not serve: so an OSD that finds it listed there knows that no write was ever accepted,
    /// and may create it empty; a PG that is not listed is never created empty, its history comes from members
    /// (`Info`).
    Created,
    /// The group is about to be merged and has come to rest, by the map of this epoch, with this as its newest log entry.
    MergeReady(Epoch, LogVersion),
    /// The OSD should find a place for recovery or backfill, or hear that the wish for it is as urgent as this by now;
    /// answered by `RecoveryPlace`.
    RequestRecoveryPlace(RecoverySide, Urgency),
    /// The place is free again, or no longer wanted.
    ReleaseRecoveryPlace(RecoverySide),
    /// The OSD should say at once whether it has a place for a scrub; answered by `ScrubPlace`.
    RequestScrubPlace,
    /// That place is free again.
    ReleaseScrubPlace,
    /// The PG's copy here has been removed from the store; forget the machine.
    Removed,
}

impl Event {
    /// Whether it is a step of a client's operation that has gone well so far, where a group without other work hears it.
    pub(crate) fn is_routine(&self) -> bool {
        match self {
            Self::ClientOp { op, .. } => op.target != OpTarget::Pg,
            Self::ReadDone { results, .. } => results.iter().all(Result::is_ok),
            Self::Committed(_) => true,
            Self::Peer { message, .. } => matches!(message.body, PgBody::Replicated { .. }),
            _ => false,
        }
    }
}
