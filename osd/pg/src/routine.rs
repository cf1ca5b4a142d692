//! A group that does nothing but serve its clients does not look for other work after each of their operations
//! (docs/internals/tuning.md#routine-events).
//!
//! Invariant: while `Pg::routine_until` is set the group has no other work, and wants to be woken then unless a watch wants it earlier. Routine
//! events change neither. Were that wrong, the next tick would find the work: it is no routine.

use wire::{OpTarget, PgBody};

use crate::{Event, pg::Pg};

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

impl Pg {
    /// Whether this member leads a clean group in which nothing is copied, scrubbed, surveyed, trimmed or merged, nor about to be.
    pub(crate) fn has_only_routine(&self) -> bool {
        // A read from shards can find damage, which is other work.
        self.interval.shards.is_none()
            && self.may_trim()
            && self.interval.up == self.interval.acting
            && self.recovery.wanted.is_empty()
            && self.recovery.settling.is_empty()
            && self.scrub.run.is_none()
            && self.scrub.ordered.is_none()
            && !self.survey.is_due
            && !self.trim.has_more()
            && !self.is_merging()
            && self.background_work().is_none()
    }

    pub(crate) fn assert_routine(&self) {
        if let Some(until) = self.routine_until {
            assert!(self.has_only_routine(), "routine.only: an event that counts as routine has made other work");
            assert_eq!(
                until,
                self.own_deadline(),
                "routine.only: an event that counts as routine has moved a deadline"
            );
        }
    }
}
