//! The primary takes over the authoritative log when its own is another one.

use types::{
    LogVersion,
    simulation::{Bug, planted},
};
use wire::{MissingSet, PgBody, PgInfo, PgLogSlice};

use super::{PeeringHandler, Stage};
use crate::{PeerId, missing::Divergence, outbox::Pending, stored::remove_ops};

impl PeeringHandler<'_> {
    pub(super) fn ask_log(&mut self, from: PeerId) {
        // The whole log: only the entries themselves tell where the two logs part.
        self.out.send(self.view, from, PgBody::QueryLog { since: LogVersion::ZERO });
    }

    /// Asked by a primary.
    pub(crate) fn answer_log(&mut self, from: PeerId, since: LogVersion) {
        if !self.peering.interval_stored {
            return;
        }
        let PgBody::Info { info, .. } = self.own_info() else { unreachable!("the PG info is sent as `Info`") };
        let log = self.meta.slice_after(since);
        let body = PgBody::Log { info, log, missing: self.meta.missing().objects().clone() };
        self.out.send(self.view, from, body);
    }

    /// The authoritative log has come.
    pub(crate) fn handle_log(&mut self, from: PeerId, info: PgInfo, slice: &PgLogSlice, missing: MissingSet) {
        let awaited = self.peering.stage == Stage::GetLog && self.peering.log_from.is_some_and(|(osd, _)| osd == from);
        if !awaited {
            return;
        }
        self.collect_rollback_evidence(Some(slice));
        if self.stop_if_diverged_from(slice) {
            return;
        }
        if self.backfill_if_given_up(slice) {
            self.peering.log_from = None;
            self.peering.stage = Stage::GetInfo;
            return;
        }
        let transaction = match self.merge_slice(slice) {
            Ok(transaction) => transaction,
            Err(error) => {
                tracing::error!(pg = %self.view.pg, %from, %error, "the authoritative log does not overlap the local log");
                return;
            }
        };
        // One commit: a copy with the authority's log and other counts must not survive a crash.
        let own = self.meta.edit_info();
        own.last_user_version = own.last_user_version.max(info.last_user_version);
        own.objects = info.objects;
        own.bytes = info.bytes;
        self.meta.commit(self.out, transaction, Pending::Logged(self.meta.log().head()), Vec::new());
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.info = info;
            peer.missing = missing;
        }
        self.peering.log_from = None;
        self.begin_proof();
    }

    /// Merges log, missing set and remembered requests; returns the changes to objects that must be committed with them.
    pub(super) fn merge_slice(&mut self, slice: &PgLogSlice) -> types::Result<types::Transaction> {
        self.drop_unprotected_floor();
        let (mut transaction, restored) = self.backend.roll_back(self.meta, slice);
        let divergence =
            if planted(Bug::DivergentEntriesKept) { Divergence::Kept } else { Divergence::Undone(&restored) };
        let remove = self.meta.merge_log(slice, divergence)?;
        self.take_answers(slice);
        transaction.append(remove_ops(remove));
        Ok(transaction)
    }

    /// Replaces the local log, for a backfill from the start.
    pub(super) fn restart_with_log(&mut self, slice: &PgLogSlice) {
        self.meta.restart_with_log(slice);
        self.drop_unprotected_floor();
        self.backend.clear_undo(self.meta.changes());
        self.take_answers(slice);
    }

    /// The answers that the giver remembers beyond its log. A copy that the log reaches has seen those writes itself; one that is
    /// filled from the start knows of them from here alone.
    fn take_answers(&mut self, slice: &PgLogSlice) {
        if !planted(Bug::RememberedAnswersNotCopied) {
            self.meta.remember(&slice.requests, self.view);
        }
    }
}
