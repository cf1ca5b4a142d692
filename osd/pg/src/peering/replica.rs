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
                let body = self.activated_info();
                self.out.send(self.view, from, body);
            }
            return;
        }
        if order.backfill.is_none() && (!self.meta.info().is_whole() || self.backfill_if_given_up(&order.log)) {
            // The primary counts on a complete replica, so it must choose the acting set again.
            return self.answer_info(from);
        }
        let cursor_before = self.meta.info().backfill.clone();
        let merged = match &order.backfill {
            Some(Cursor::Start) => {
                self.restart_with_log(&order.log);
                Ok(Default::default())
            }
            Some(cursor) => {
                self.meta.edit_info().backfill = cursor.clone();
                self.merge_slice(&order.log)
            }
            None => {
                self.meta.edit_info().backfill = Cursor::End;
                self.merge_slice(&order.log)
            }
        };
        let transaction = match merged {
            Ok(transaction) => transaction,
            Err(error) => {
                tracing::error!(pg = %self.view.pg, %from, %error, "the authoritative log does not overlap the local log");
                self.meta.edit_info().backfill = cursor_before;
                return;
            }
        };
        self.take_info(&order.info);
        self.meta.set_past(crate::interval::PastIntervals::new(order.past_intervals));
        self.peering.stage = Stage::Replica;
        self.peering.activated_in = Some(epoch);
        self.peering.activation_stored = false;
        self.meta.refresh_log_bounds();
        let body = self.activated_info();
        if planted(Bug::ActivationAnsweredBeforeCommit) {
            self.out.send(self.view, from, body.clone());
        }
        // The primary must know this before it admits writes.
        if self.view.is_space_told {
            self.out.send(self.view, from, self.view.fullness.report());
        }
        let mut then = vec![self.view.after_commit(from, body)];
        if self.meta.scrub_record().number > 0 {
            then.push(self.view.after_commit(from, PgBody::ScrubNote(self.meta.scrub_record().clone())));
        }
        self.meta.commit(self.out, transaction, Pending::Activation, then);
    }

    fn activated_info(&self) -> PgBody {
        PgBody::Activated { info: self.meta.info().clone(), missing: self.meta.missing().objects().clone() }
    }

    /// What the primary says of the PG, as far as it is not this copy's own.
    fn take_info(&mut self, info: &PgInfo) {
        let own = self.meta.edit_info();
        own.last_epoch_started = info.last_epoch_started;
        own.last_interval_started = info.last_interval_started;
        own.last_user_version = info.last_user_version;
        own.objects = info.objects;
        own.bytes = info.bytes;
        self.take_history(info);
    }

    fn take_history(&mut self, info: &PgInfo) {
        let history = &mut self.meta.edit_info().history;
        let own = std::mem::replace(history, info.history.clone());
        history.same_interval_since = own.same_interval_since;
        history.same_up_since = own.same_up_since;
        history.same_primary_since = own.same_primary_since;
    }

    /// Everything is where it belongs.
    pub(crate) fn handle_clean(&mut self, info: &PgInfo) {
        if !self.peering.is_replica() || info.last_epoch_started != self.meta.info().last_epoch_started {
            return;
        }
        // Counts come with writes: this message may overtake, or be overtaken by, some of them.
        self.take_history(info);
        self.meta.clear_past();
        self.peering.clean = true;
    }
}
