//! Objects of which the newest version cannot be found, and the operator's way out.
//!
//! An object is unfound when its log entry is known and no member that is there has the content. It may come back with an
//! OSD that is away; only when every OSD that could have it has replied or is lost may an operator give it up: then
//! it goes back to the older version that the primary has, or it is removed. Either is a write like any other, with an
//! entry in the log, so that every member, also one that comes back, learns of it in order. Ceph: `LOST_REVERT`,
//! `LOST_DELETE`.

use std::collections::BTreeSet;

use bytes::Bytes;
use types::{Error, LogVersion, ObjectId, OsdId, Result, StoreOp, StoreRead, StoreReadResult, Transaction, XattrMap};
use wire::{
    LogEntry, LogEntryKind, MissingObject, ObjectInfo, OpFailure, OpSuccess, SubOpResult, UnfoundFate,
    encode_object_info,
};

use super::{ActiveList, OBJECT_INFO_XATTR, ObjectState, OpenOp, WriteHandler};
use crate::{outbox::Pending, stored::remove_ops};

impl WriteHandler<'_> {
    /// The first object that is unfound and may be given up, with how many there are.
    fn unfound_to_give_up(&self) -> Result<Option<(ObjectId, usize)>> {
        if self.view.is_merging() {
            return Err(Error::retry(format!("{} is about to be merged with another placement group", self.view.pg)));
        }
        let mut unfound = self.availability().unfound_objects();
        let Some(first) = unfound.next().cloned() else { return Ok(None) };
        let peers = self.meta.awaited_peers(self.view, self.peers);
        let (running, absent): (BTreeSet<OsdId>, BTreeSet<OsdId>) =
            peers.iter().map(|peer| peer.osd).partition(|osd| self.view.map.is_up(*osd));
        if !absent.is_empty() {
            let names: Vec<String> = absent.iter().map(|osd| format!("osd.{osd}")).collect();
            return Err(Error::invalid(format!(
                "{} may still have the unfound objects of {}; start it, or mark it lost first (`ika osd lost`)",
                names.join(", "),
                self.view.pg
            )));
        }
        if let Some(osd) = running.first() {
            return Err(Error::retry(format!(
                "osd.{osd} may still have the unfound objects of {}, and has not replied yet; try again",
                self.view.pg
            )));
        }
        // An object that cannot be decoded is not missing here, so operations on it may have begun.
        let queue = self.writes.objects.get(&first.head_of_name());
        if !self.meta.missing().contains(&first) && queue.is_some_and(|queue| queue.loading || queue.reads > 0) {
            return Err(Error::retry(format!("an operation on the unfound object {first} is in progress; try again")));
        }
        Ok(Some((first, 1 + unfound.count())))
    }

    /// Marks the first unfound object as lost. The reply has their count, and the client repeats the request for the
    /// rest.
    pub(super) fn give_up_unfound(&mut self, mut open: OpenOp, fate: UnfoundFate) {
        if self.is_repeat(&mut open, &ObjectId::pg_meta(self.view.pg)) {
            return;
        }
        let (object, count) = match self.unfound_to_give_up() {
            Ok(Some(found)) => found,
            Ok(None) => {
                let (version, user_version) = (self.meta.log().head(), self.meta.info().last_user_version);
                let results = vec![number_of(0)];
                self.out.reply(self.view, open, Ok(OpSuccess { version, user_version, results }));
                return;
            }
            Err(error) => {
                self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
                return;
            }
        };
        if fate == UnfoundFate::Revert && self.view.interval.shards.is_some() {
            let error =
                Error::invalid("an erasure-coded pool cannot revert unfound objects; use `mark_unfound_lost delete`");
            return self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
        }
        if fate == UnfoundFate::Revert && !self.meta.missing().contains(&object) {
            let error = Error::invalid(format!(
                "cannot revert {object}: it is damaged, not missing; save its intact ranges and delete it. If another \
                 OSD has an older version, stop osd.{}, mark it lost and repeat the command",
                self.view.me.osd
            ));
            return self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
        }
        let own = self.meta.missing().get(&object).and_then(|missing| missing.have);
        let elsewhere = self.peers.iter().filter_map(|(osd, peer)| {
            peer.missing.get(&object).and_then(|missing| missing.have).map(|have| (have, *osd))
        });
        match (fate, own, elsewhere.max()) {
            (UnfoundFate::Delete, ..) | (UnfoundFate::Revert, None, None) => self.remove_unfound(open, object, count),
            (UnfoundFate::Revert, Some(_), _) => {
                let read = StoreRead::Meta { object };
                self.out.read(vec![read], Pending::RevertLoad(open.arrival));
                self.writes.lists.insert(open.arrival, ActiveList::new(open));
            }
            (UnfoundFate::Revert, None, Some((have, osd))) => {
                let error = Error::invalid(format!(
                    "osd.{osd} has version {have} of {object} and this primary has none; make it the primary first \
                     (`ika osd primary-temp {} {osd}`)",
                    self.view.pg
                ));
                self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
            }
        }
    }

    fn given_up_entry(&self, open: &OpenOp, object: &ObjectId, kind: LogEntryKind, prior: LogVersion) -> LogEntry {
        LogEntry {
            prior_version: prior,
            user_version: self.meta.info().last_user_version + 1,
            request: Some(open.op.request),
            modified_ms: open.op.modified_ms,
            ..LogEntry::new(kind, object.clone(), self.meta.log().head().next_in(self.view.map.epoch()))
        }
    }

    fn remove_unfound(&mut self, open: OpenOp, object: ObjectId, count: usize) {
        let prior = self.availability().unavailable_version(&object).unwrap_or_default();
        if let Some(queue) = self.writes.objects.get_mut(&object) {
            queue.state = None;
        }
        let entry = self.given_up_entry(&open, &object, LogEntryKind::Delete, prior);
        tracing::warn!(pg = %self.view.pg, %object, version = %prior, "deleting an unfound object at the operator's request");
        // The object's size is unknown, so a rescan corrects the byte count.
        self.meta.request_rescan();
        self.meta.edit_info().objects = self.meta.info().objects.saturating_sub(u64::from(!object.is_clone()));

        let change = remove_ops([object]);
        self.submit_given_up(open, entry, (change.clone(), change), vec![number_of(count)]);
    }

    /// The store has answered what the older version here is.
    pub(crate) fn continue_revert(&mut self, arrival: u64, results: Vec<Result<StoreReadResult>>) {
        let Some(ActiveList { open, .. }) = self.writes.lists.remove(&arrival) else { return };
        let state = match results.into_iter().next() {
            Some(Ok(StoreReadResult::Meta(meta))) => ObjectState::new(meta),
            Some(Err(error)) => Err(error),
            _ => Err(Error::internal("the store returned an unexpected result")),
        };
        let outcome = state.and_then(|state| self.revert_unfound(&open, state));
        if let Err(error) = outcome {
            self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
        }
    }

    fn revert_unfound(&mut self, open: &OpenOp, state: ObjectState) -> Result<()> {
        let changed = || Error::retry("the set of unfound objects has changed; try again");
        let (object, count) = self.unfound_to_give_up()?.ok_or_else(changed)?;
        let missing = *self.meta.missing().get(&object).ok_or_else(changed)?;
        let existing =
            state.existing.filter(|existing| missing.have == Some(existing.info.version)).ok_or_else(changed)?;
        let entry = self.given_up_entry(open, &object, LogEntryKind::Modify, missing.need);
        tracing::warn!(
            pg = %self.view.pg, %object, lost = %missing.need, reverted_to = %existing.info.version,
            "reverting an unfound object at the operator's request"
        );
        let info = ObjectInfo { version: entry.version, user_version: entry.user_version, ..existing.info };
        let xattrs = XattrMap::from([(OBJECT_INFO_XATTR.to_vec(), encode_object_info(&info))]);
        let own = Transaction::of(vec![StoreOp::SetXattrs { object: object.clone(), xattrs }]);
        self.meta.remove_missing(&object);
        self.meta.request_rescan();
        let need = entry.version;
        for osd in self.view.write_members() {
            if !self.recovery.has_passed(osd, &object) {
                continue;
            }
            if let Some(peer) = self.peers.get_mut(&osd) {
                let have = peer.missing.get(&object).and_then(|missing| missing.have);
                peer.missing.insert(object.clone(), MissingObject { need, have, deleted: false });
            }
        }
        self.submit_given_up(open.clone(), entry, (own, Transaction::new()), vec![number_of(count)]);
        Ok(())
    }

    /// What an entry says of an object that is missing here: it is given up, or it is needed at the new version. No other
    /// entry is ever of a missing object, since such is not written.
    pub(super) fn note_given_up(&mut self, entry: &LogEntry) {
        let Some(missing) = self.meta.missing().get(&entry.object).copied() else { return };
        match entry.kind {
            LogEntryKind::Failed | LogEntryKind::Elsewhere => {}
            LogEntryKind::Delete => self.meta.remove_missing(&entry.object),
            LogEntryKind::Modify => {
                let missing = MissingObject { need: entry.version, ..missing };
                self.meta.insert_missing(entry.object.clone(), missing);
            }
        }
    }
}

fn number_of(count: usize) -> SubOpResult {
    SubOpResult::Data(Bytes::from(count.to_string()))
}
