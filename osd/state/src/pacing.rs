//! Keeps one client's deep queue out of the store, where all other clients would wait behind it.
//!
//! Each session has two windows of bytes, one for each [`Lane`]. An operation is charged to its window from its admission
//! until its read or its local commit, and further operations wait here. A window grows while the store is quick, so a
//! fast device keeps a deep queue.
//!
//! Invariants
//! 1. The operations of one session on one object wait in one lane, and so stay in order. No replica's write waits.
//! 2. Every charge belongs to an open store request. A write that waits for a PG, a peer or space holds no window.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use osd_pg::{SessionId, Ticket};
use types::{ShardedPgId, Time};
use wire::{ClientOp, OpTarget, SubOp};

use crate::{Action, Owner};

/// A window grows with each write that commits within this time, and shrinks with each other one.
const LATENCY_TARGET: Duration = Duration::from_millis(50);
/// A window grows up to this multiple of its initial size.
const GROWTH_MAX: u64 = 32;
/// A session is paced for this long after another one's last operation. A lone client gains nothing from pacing.
const SHARED_FOR: Duration = Duration::from_secs(30);
/// Older charges end, so that a read of a bad sector does not stop the writes to other objects.
const CHARGE_AGE_MAX: Duration = Duration::from_secs(5);

/// Reads in the smallest window. A hard disk needs some to shorten its seeks.
const READS_PER_WINDOW: u64 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    LargeWrites,
    /// Reads and small writes. Until the store misses [`LATENCY_TARGET`], only one at a time is charged, as a sample.
    Other,
}

type WindowId = (SessionId, Lane);

/// The sizes by which an OSD paces large writes.
#[derive(Debug, Clone, Copy)]
pub struct PacingLimits {
    /// The size from which a write is large, in bytes. A smaller write is charged this much.
    pub write_bytes_min: u64,
    /// The initial and smallest window of a session, in bytes. Not zero.
    pub window_bytes: u64,
}

impl Default for PacingLimits {
    /// The window holds two stripe objects, so that one is prepared while the device writes the other.
    fn default() -> Self {
        Self { write_bytes_min: 64 << 10, window_bytes: 8 << 20 }
    }
}

/// The share of a session's window that one admitted operation takes.
#[derive(Debug)]
pub(crate) struct Charge {
    window: WindowId,
    is_read: bool,
    bytes: u64,
    since: Time,
}

/// An operation that may enter its PG. The caller passes the charge to [`Pacing::attach`].
pub(crate) type Admitted = (Box<ClientOp>, Option<Charge>);

#[derive(Debug, Default)]
struct Window {
    used_bytes: u64,
    /// By how much the window has grown.
    extra_bytes: u64,
    /// Bounded by the session's permits.
    waiting: VecDeque<Box<ClientOp>>,
}

#[derive(Debug, Default)]
pub(crate) struct Pacing {
    limits: PacingLimits,
    windows: BTreeMap<WindowId, Window>,
    charges: BTreeMap<(ShardedPgId, Ticket), Vec<Charge>>,
    /// The windows that may have room for a waiting operation.
    ready: BTreeSet<WindowId>,
    last_op: Option<(SessionId, Time)>,
    shared_until: Time,
    /// Until when [`Lane::Other`] is paced.
    slow_until: Time,
}

impl PacingLimits {
    fn charge_for(self, now: Time, session: SessionId, op: &ClientOp) -> Option<Charge> {
        let data_bytes = |step: &SubOp| match step {
            SubOp::Write { data, .. } | SubOp::WriteFull(data) | SubOp::Append(data) => data.len() as u64,
            _ => 0,
        };
        let is_read = |step: &SubOp| matches!(step, SubOp::Read(_) | SubOp::SparseRead(_));
        let written: u64 = op.ops.iter().map(data_bytes).sum();
        let (lane, bytes) = match written {
            0 if op.ops.iter().any(is_read) => (Lane::Other, self.window_bytes.div_ceil(READS_PER_WINDOW)),
            0 => return None,
            _ if written < self.write_bytes_min => (Lane::Other, self.write_bytes_min),
            _ => (Lane::LargeWrites, written),
        };
        Some(Charge { window: (session, lane), is_read: written == 0, bytes, since: now })
    }

    fn has_room(self, window: &Window) -> bool {
        window.used_bytes < self.window_bytes + window.extra_bytes
    }
}

fn hash_of(op: &ClientOp) -> Option<u32> {
    if let OpTarget::Object { hash, .. } = op.target { Some(hash) } else { None }
}

impl Pacing {
    pub fn new(limits: PacingLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Returns the operation, or keeps it for [`Self::next_admitted`].
    pub fn admit(&mut self, now: Time, session: SessionId, op: Box<ClientOp>) -> Option<Admitted> {
        if let Some((_, at)) = self.last_op.replace((session, now)).filter(|(last, _)| *last != session) {
            self.shared_until = at + SHARED_FOR;
        }
        let is_slow = now < self.slow_until;
        let is_paced = |charge: &Charge| is_slow || charge.window.1 == Lane::LargeWrites;
        let charge = self.limits.charge_for(now, session, &op);
        let mut waits_in = None;
        for (id, window) in self.windows.range_mut((session, Lane::LargeWrites)..=(session, Lane::Other)) {
            if window.waiting.iter().any(|earlier| hash_of(earlier) == hash_of(&op)) {
                waits_in = Some(window);
                break;
            }
            let is_own = charge.as_ref().is_some_and(|charge| charge.window == *id && is_paced(charge));
            if is_own && (!window.waiting.is_empty() || !self.limits.has_room(window)) {
                waits_in = Some(window);
            }
        }
        if let Some(window) = waits_in {
            window.waiting.push_back(op);
            return None;
        }
        Some((op, charge.filter(|charge| now < self.shared_until && (is_paced(charge) || self.charges.is_empty()))))
    }

    /// The next waiting operation for which its window has room.
    pub fn next_admitted(&mut self, now: Time) -> Option<(SessionId, Admitted)> {
        while let Some(&id) = self.ready.first() {
            let window = self.windows.get_mut(&id).filter(|window| self.limits.has_room(window));
            if let Some(op) = window.and_then(|window| window.waiting.pop_front()) {
                let charge = self.limits.charge_for(now, id.0, &op).filter(|_| now < self.shared_until);
                return Some((id.0, (op, charge.map(|charge| Charge { window: id, ..charge }))));
            }
            self.ready.remove(&id);
        }
        None
    }

    /// Ties a charge to the last store request among `caused`, the actions with which the PG has advanced the write.
    /// Without one, the write may be queued behind the PG's previous charged request.
    pub fn attach(&mut self, charge: Charge, pg: ShardedPgId, caused: &[Action]) {
        let requested = caused.iter().rev().find_map(|action| match action {
            Action::Commit { owner: Owner::Pg(_), ticket, .. } | Action::Read { owner: Owner::Pg(_), ticket, .. } => {
                Some((pg, *ticket))
            }
            _ => None,
        });
        let previous = || self.charges.range((pg, Ticket(0))..=(pg, Ticket(u64::MAX))).next_back().map(|(id, _)| *id);
        if let Some(request) = requested.or_else(previous) {
            self.windows.entry(charge.window).or_default().used_bytes += charge.bytes;
            self.charges.entry(request).or_default().push(charge);
        }
    }

    /// Moves the charges of a completed store read to the request that it has caused, or ends those of clients' reads.
    pub fn note_read(&mut self, now: Time, pg: ShardedPgId, ticket: Ticket, caused: &[Action]) {
        for charge in self.charges.remove(&(pg, ticket)).unwrap_or_default() {
            if charge.is_read && !caused.iter().any(|action| matches!(action, Action::Read { .. })) {
                self.finish(now, &charge);
            } else if self.refund(&charge).is_some() {
                self.attach(charge, pg, caused);
            }
        }
    }

    /// Ends the charges of a durable commit.
    pub fn note_commit(&mut self, now: Time, pg: ShardedPgId, ticket: Ticket) {
        for charge in self.charges.remove(&(pg, ticket)).unwrap_or_default() {
            self.finish(now, &charge);
        }
    }

    /// Ends a charge, and adapts its window to the latency.
    fn finish(&mut self, now: Time, charge: &Charge) {
        let extra_max = self.limits.window_bytes * (GROWTH_MAX - 1);
        let Some(window) = self.refund(charge) else { return };
        if now.since(charge.since) > LATENCY_TARGET {
            window.extra_bytes = window.extra_bytes.saturating_sub(charge.bytes);
            self.slow_until = now + SHARED_FOR;
        } else if !window.waiting.is_empty() {
            window.extra_bytes = extra_max.min(window.extra_bytes + charge.bytes);
        }
    }

    pub fn expire_charges(&mut self, now: Time) {
        let is_old = |charge: &Charge| now.since(charge.since) > CHARGE_AGE_MAX;
        let old: Vec<_> = self.charges.extract_if(.., |_, charges| charges.iter().any(is_old)).collect();
        for charge in old.iter().flat_map(|(_, charges)| charges) {
            self.refund(charge);
        }
    }

    /// Drops the waiting operations, which the client resends on its next session.
    pub fn forget_session(&mut self, session: SessionId) {
        self.windows.remove(&(session, Lane::LargeWrites));
        self.windows.remove(&(session, Lane::Other));
    }

    pub fn waiting_count(&self) -> usize {
        self.windows.values().map(|window| window.waiting.len()).sum()
    }

    /// Returns the charge's window, unless its session has closed.
    fn refund(&mut self, charge: &Charge) -> Option<&mut Window> {
        let window = self.windows.get_mut(&charge.window)?;
        window.used_bytes -= charge.bytes;
        self.ready.extend((!window.waiting.is_empty()).then_some(charge.window));
        Some(window)
    }
}
