//! What a member does that is told to serve.

use types::{
    Cursor,
    simulation::{Bug, planted},
};
use wire::{ActivatePg, PgBody, PgInfo};

use super::{PeeringHandler, Stage};
use crate::{PeerId, outbox::Pending};

impl PeeringHandler<'_> {
    /// The primary's order to serve. Carried out once for each activation; a repeat is answered again.
    pub(crate) fn handle_activate(&mut self, from: PeerId, order: ActivatePg) {
        if !self.peering.interval_stored || !self.view.interval.is_member(self.view.me) {
            return;
        }
        let epoch = order.info.last_epoch_started;
        if self.peering.activated_in.is_some_and(|done| done >= epoch) {
            if self.peering.activated_in == Some(epoch) && self.peering.activation_stored {
                let body = self.activated_account();
                self.out.send(self.view, from, body);
            }
            return;
        }
        let merged = match &order.backfill {
            Some(Cursor::Start) => {
                self.meta.log.replace(&order.log, &mut self.meta.changes);
                self.meta.missing.clear(&mut self.meta.changes);
                self.backend.clear_undo(&mut self.meta.changes);
                self.take_answers(&order.log);
                self.meta.info.backfill = Cursor::Start;
                Ok(Default::default())
            }
            Some(cursor) => {
                self.meta.info.backfill = cursor.clone();
                self.merge_slice(&order.log)
            }
            None => {
                self.meta.info.backfill = Cursor::End;
                self.merge_slice(&order.log)
            }
        };
        let transaction = match merged {
            Ok(transaction) => transaction,
            Err(error) => {
                tracing::error!(pg = %self.view.pg, %from, %error, "the authoritative log does not overlap the local log");
                return;
            }
        };
        self.take_account(&order.info);
        self.meta.past = crate::interval::PastIntervals::new(order.past_intervals);
        self.meta.changes.put_past(self.meta.past.list());
        self.peering.stage = Stage::Replica;
        self.peering.activated_in = Some(epoch);
        self.peering.activation_stored = false;
        self.meta.info.last_update = self.meta.log.head();
        self.meta.info.log_tail = self.meta.log.tail();
        let body = self.activated_account();
        if planted(Bug::ActivationAnsweredBeforeCommit) {
            self.out.send(self.view, from, body.clone());
        }
        // The primary must know this before it admits writes.
        if self.view.is_space_told {
            self.out.send(self.view, from, self.view.fullness.report());
        }
        let mut then = vec![self.view.after_commit(from, body)];
        if self.meta.scrub_record.number > 0 {
            then.push(self.view.after_commit(from, PgBody::ScrubNote(self.meta.scrub_record.clone())));
        }
        self.meta.commit(self.out, transaction, Pending::Activation, then);
    }

    fn activated_account(&self) -> PgBody {
        PgBody::Activated { info: self.meta.info.clone(), missing: self.meta.missing.objects().clone() }
    }

    /// What the primary says of the PG, as far as it is not this copy's own.
    fn take_account(&mut self, info: &PgInfo) {
        self.meta.info.last_epoch_started = info.last_epoch_started;
        self.meta.info.last_interval_started = info.last_interval_started;
        self.meta.info.last_user_version = info.last_user_version;
        self.meta.info.objects = info.objects;
        self.meta.info.bytes = info.bytes;
        self.take_history(info);
    }

    fn take_history(&mut self, info: &PgInfo) {
        let own = self.meta.info.history.clone();
        self.meta.info.history = info.history.clone();
        self.meta.info.history.same_interval_since = own.same_interval_since;
        self.meta.info.history.same_up_since = own.same_up_since;
        self.meta.info.history.same_primary_since = own.same_primary_since;
        self.meta.info_changed = true;
    }

    /// Everything is where it belongs.
    pub(crate) fn handle_clean(&mut self, info: &PgInfo) {
        if !self.peering.is_replica() || info.last_epoch_started != self.meta.info.last_epoch_started {
            return;
        }
        // Counts come with writes: this message may overtake, or be overtaken by, some of them.
        self.take_history(info);
        self.meta.past.clear();
        self.meta.changes.put_past(self.meta.past.list());
        self.peering.clean = true;
    }
}
