//! The primary takes over the authoritative log when its own is another one.

use types::{
    LogVersion,
    simulation::{Bug, planted},
};
use wire::{MissingSet, PgBody, PgInfo, PgLogSlice};

use super::Stage;
use crate::{
    PeerId,
    missing::{Divergence, merge},
    pg::{Pending, Pg, remove_ops},
    turn::Turn,
};

impl Pg {
    pub(crate) fn ask_log(&self, from: PeerId, turn: &mut Turn<'_>) {
        // The whole log: only the entries themselves tell where the two logs part.
        self.send(from, PgBody::QueryLog { since: LogVersion::ZERO }, turn);
    }

    /// Asked by a primary.
    pub(crate) fn answer_log(&mut self, from: PeerId, since: LogVersion, turn: &mut Turn<'_>) {
        if !self.peering.interval_stored {
            return;
        }
        let PgBody::Info { info, .. } = self.own_account(turn.now) else { unreachable!("an account is an `Info`") };
        let log = self.log.slice_after(since, self.remembered.to_vec());
        let body = PgBody::Log { info, log, missing: self.missing.objects().clone() };
        self.send(from, body, turn);
    }

    /// The authoritative log has come.
    pub(crate) fn hear_log(
        &mut self,
        from: PeerId,
        info: PgInfo,
        slice: &PgLogSlice,
        missing: MissingSet,
        turn: &mut Turn<'_>,
    ) {
        let awaited = self.peering.stage == Stage::GetLog && self.peering.log_from.is_some_and(|(osd, _)| osd == from);
        if !awaited {
            return;
        }
        let transaction = match self.merge_slice(slice) {
            Ok(transaction) => transaction,
            Err(error) => {
                tracing::error!(pg = %self.pg, %from, %error, "the authoritative log does not overlap the local log");
                return;
            }
        };
        // One commit: a copy with the authority's log and other counts must not survive a crash.
        self.info.last_user_version = self.info.last_user_version.max(info.last_user_version);
        self.info.objects = info.objects;
        self.info.bytes = info.bytes;
        self.commit(transaction, Pending::Logged(self.log.head()), Vec::new(), turn);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.info = info;
            peer.missing = missing;
        }
        self.peering.log_from = None;
        self.begin_proof(turn);
    }

    /// Merges log, missing set and remembered requests; returns the changes to objects that must be committed with them.
    pub(crate) fn merge_slice(&mut self, slice: &PgLogSlice) -> types::Result<types::Transaction> {
        let (mut transaction, restored) = self.roll_back(slice);
        let divergence =
            if planted(Bug::DivergentEntriesKept) { Divergence::Kept } else { Divergence::Undone(&restored) };
        let cursor = self.info.backfill.clone();
        let remove = merge(&mut self.log, &mut self.missing, &cursor, slice, divergence, &mut self.changes)?;
        self.take_answers(slice);
        self.info_changed = true;
        self.info.last_update = self.log.head();
        transaction.append(remove_ops(remove));
        Ok(transaction)
    }

    /// The answers that the giver remembers beyond its log. A copy that the log reaches has seen those writes itself; one that is
    /// filled from the start knows of them from here alone.
    pub(crate) fn take_answers(&mut self, slice: &PgLogSlice) {
        if !planted(Bug::RememberedAnswersNotCopied) {
            self.remember(&slice.requests);
        }
    }

    /// Remembers answers, but for those that their clients are known to have.
    pub(crate) fn remember(&mut self, outcomes: &[wire::RequestOutcome]) {
        for outcome in outcomes.iter().filter(|outcome| !self.writes.has_answer(outcome.request)) {
            self.remembered.insert(outcome.clone(), self.config.requests_remembered_max, &mut self.changes);
        }
    }
}
