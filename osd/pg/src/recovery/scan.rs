//! A page of objects with their versions, read from the store here: for the primary's own side of a scan, and for a primary
//! that asks.

use std::collections::BTreeSet;

use types::{Cursor, GENERATION_NONE, LogVersion, ObjectId, StoreRead, StoreReadResult, limits};
use wire::{BackfillPage, PgBody};

use super::{RecoveryHandler, batch::is_small};
use crate::{PeerId, outbox::Pending, write::ObjectState};

/// The receiver of a page.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScanOwner {
    /// The scan of this target, on the primary.
    Own(PeerId),
    /// The primary, on a target; the page begins here.
    Asked(PeerId, Cursor),
}

impl RecoveryHandler<'_> {
    /// Asked by the primary.
    pub(crate) fn handle_scan(&mut self, from: PeerId, begin: Cursor, objects_max: u32) {
        if self.peering.is_replica() {
            let objects_max = usize::try_from(objects_max).unwrap_or(usize::MAX);
            self.begin_scan(ScanOwner::Asked(from, begin.clone()), begin, objects_max);
        }
    }

    pub(super) fn begin_scan(&mut self, owner: ScanOwner, begin: Cursor, objects_max: usize) {
        let range = self.view.range();
        let read = StoreRead::List {
            begin: begin.max(range.begin()),
            end: range.end(),
            objects_max: objects_max.clamp(1, limits::SCAN_PAGE_OBJECTS),
        };
        self.out.read(vec![read], Pending::ScanList(owner));
    }

    /// The objects are known; now their versions.
    pub(crate) fn continue_scan(&mut self, owner: ScanOwner, results: Vec<types::Result<StoreReadResult>>) {
        let Some(Ok(StoreReadResult::List { objects, next })) = results.into_iter().next() else {
            // The asker asks again.
            tracing::warn!(pg = %self.view.pg, "cannot list the objects of a scan");
            self.forget_own_scan(&owner);
            return;
        };
        let end = if next < self.view.range().end() { next } else { Cursor::End };
        let objects: Vec<ObjectId> =
            objects.into_iter().filter(|object| !object.is_pg_meta() && object.generation == GENERATION_NONE).collect();
        if objects.is_empty() {
            self.deliver_page(owner, Vec::new(), BTreeSet::new(), end);
            return;
        }
        let reads = objects.iter().map(|object| StoreRead::Meta { object: object.clone() }).collect();
        self.recovery.listed.insert(owner.clone(), (objects, end));
        self.out.read(reads, Pending::ScanMeta(owner));
    }

    pub(crate) fn finish_scan(&mut self, owner: ScanOwner, results: Vec<types::Result<StoreReadResult>>) {
        let Some((objects, end)) = self.recovery.listed.remove(&owner) else { return };
        let (mut page, mut small) = (Vec::with_capacity(objects.len()), BTreeSet::new());
        for (object, result) in objects.into_iter().zip(results) {
            let state = match result {
                Ok(StoreReadResult::Meta(meta)) => ObjectState::new(meta),
                Ok(_) => Err(types::Error::internal("the store returned an unexpected result")),
                Err(error) => Err(error),
            };
            match state {
                Ok(state) => {
                    let Some(existing) = state.existing else { continue };
                    if is_small(existing.info.size, &self.view.config) {
                        small.insert(object.clone());
                    }
                    page.push((object, existing.info.version));
                }
                // No version equals this one, so the replica is replaced and is never a source.
                Err(error) => {
                    tracing::warn!(pg = %self.view.pg, %object, %error, "cannot read an object's version");
                    page.push((object, LogVersion::ZERO));
                }
            }
        }
        self.deliver_page(owner, page, small, end);
    }

    fn deliver_page(
        &mut self,
        owner: ScanOwner,
        objects: Vec<(ObjectId, LogVersion)>,
        small: BTreeSet<ObjectId>,
        end: Cursor,
    ) {
        match owner {
            ScanOwner::Own(target) => self.take_own_page(target, objects, small, end),
            ScanOwner::Asked(to, begin) => {
                let page = BackfillPage { begin, end, objects };
                self.out.send(self.view, to, PgBody::BackfillScanned(page));
            }
        }
    }
}
