//! A member's part: a place, digests, and marks on its own copies.

use types::{LogVersion, ObjectId, Transaction};
use wire::{LogEntryKind, MissingObject, PgBody, ScrubDepth};

use super::{Place, ScrubHandler};
use crate::{Action, PeerId, ScrubPlace, outbox::Pending, stored::remove_ops};

impl ScrubHandler<'_> {
    /// Asked by the primary for a place.
    pub(crate) fn handle_scrub_reserve(&mut self, from: PeerId) {
        if !self.peering.is_replica() {
            return;
        }
        self.scrub.place_for = Some((from, self.out.now + self.view.config.scrub.silence_max));
        match self.scrub.place {
            Place::Held => self.out.send(self.view, from, PgBody::ScrubReserved { granted: true }),
            Place::Asked => {}
            Place::None => {
                self.scrub.place = Place::Asked;
                self.out.act(Action::RequestScrubPlace);
            }
        }
    }

    /// The OSD's answer, to either role.
    pub(crate) fn handle_scrub_place(&mut self, answer: ScrubPlace) {
        let granted = answer == ScrubPlace::Granted;
        if self.scrub.place != Place::Asked {
            if granted && self.scrub.place == Place::None {
                self.out.act(Action::ReleaseScrubPlace);
            }
            return;
        }
        self.scrub.place = if granted { Place::Held } else { Place::None };
        if let Some((from, _)) = self.scrub.place_for {
            self.out.send(self.view, from, PgBody::ScrubReserved { granted });
            if !granted {
                self.scrub.place_for = None;
            }
        } else if !granted {
            self.put_scrub_off();
        }
    }

    /// The primary is done, or silent for so long that it must have forgotten.
    pub(crate) fn release_scrub_place(&mut self) {
        self.scrub.place_for = None;
        if std::mem::take(&mut self.scrub.place) != Place::None {
            self.out.act(Action::ReleaseScrubPlace);
        }
    }

    pub(crate) fn expire_scrub_place(&mut self) {
        if self.scrub.place_for.is_some_and(|(_, until)| self.out.now >= until) {
            self.release_scrub_place();
        }
    }

    /// Asked by the primary what is here.
    pub(crate) fn handle_scrub_chunk(
        &mut self,
        from: PeerId,
        number: u64,
        begin: &types::Cursor,
        end: &types::Cursor,
        depth: ScrubDepth,
    ) {
        if !self.peering.is_activated_replica() {
            return;
        }
        if let Some((_, until)) = &mut self.scrub.place_for {
            *until = self.out.now + self.view.config.scrub.silence_max;
        }
        // A repeat of what is being answered.
        if self.scrub.job.as_ref().is_some_and(|job| job.number >= number && job.to == Some(from)) {
            return;
        }
        self.begin_digests(number, Some(from), begin, end, depth);
    }

    /// The primary says that the copy here is not what others prove it to be.
    pub(crate) fn handle_scrub_mark(&mut self, from: PeerId, object: ObjectId, version: LogVersion, deleted: bool) {
        if !self.peering.is_activated_replica() {
            return;
        }
        let newest = self.meta.log().newest_of(&object);
        let taken = match newest {
            Some(entry) => entry.version == version && (entry.kind == LogEntryKind::Delete) == deleted,
            None => !deleted && version <= self.meta.log().head(),
        };

        let mut transaction = Transaction::new();
        if taken && deleted {
            transaction = remove_ops([object.clone()]);
        } else if taken && !self.meta.missing().contains(&object) {
            let missing = MissingObject { need: version, have: None, deleted: false };
            self.meta.insert_missing(object.clone(), missing);
        }
        let body = PgBody::ScrubMarked { object, version, taken };
        let then = vec![self.view.after_commit(from, body)];
        self.meta.commit(self.out, transaction, Pending::Logged(self.meta.log().head()), then);
    }
}
