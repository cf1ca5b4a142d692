//! Letting a copy go: when the PG is clean without it, or its pool is gone.
//!
//! The PG info goes first, and a mark takes its place, in a commit of its own: from then on there is no copy. Then the
//! objects, in bounded batches; the mark goes with the last of them. A member that finds the mark at its start goes on.

use types::{Cursor, ObjectId, StoreOp, StoreRead, StoreReadResult, Transaction, limits};

use crate::{
    metadata::Metadata,
    outbox::{Outbox, Pending},
    stored::remove_ops,
    view::View,
};

/// How far the removal is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    next: Cursor,
}

impl Removal {
    /// Replaces the PG's metadata by the removal marker, in one commit with `transaction`.
    pub(crate) fn begin(view: &View, meta: &mut Metadata, out: &mut Outbox, mut transaction: Transaction) -> Self {
        meta.mark_gone(view.map.epoch());
        transaction.push(StoreOp::Remove { object: ObjectId::pg_meta(view.pg) });
        meta.commit(out, transaction, Pending::RemovalBatch, Vec::new());
        Self { next: view.range().begin() }
    }

    pub(crate) fn list_batch(&self, view: &View, out: &mut Outbox) {
        let read = StoreRead::List {
            begin: self.next.clone(),
            end: view.range().end(),
            objects_max: limits::SCAN_PAGE_OBJECTS,
        };
        out.read(vec![read], Pending::RemovalList);
    }

    pub(crate) fn remove_listed(
        &mut self,
        view: &View,
        metadata: &mut Metadata,
        out: &mut Outbox,
        results: Vec<types::Result<StoreReadResult>>,
    ) {
        let (objects, next) = match results.into_iter().next() {
            Some(Ok(StoreReadResult::List { objects, next })) => (objects, next),
            other => {
                // The store is closed; the removal goes on when it is opened again.
                tracing::warn!(pg = %view.pg, ?other, "cannot list the objects of a replica that is being removed");
                return;
            }
        };
        let is_last = next == Cursor::End || next >= view.range().end();
        self.next = next;
        let meta = ObjectId::pg_meta(view.pg);
        let mut transaction = remove_ops(objects.into_iter().filter(|object| *object != meta));
        let pending = if is_last {
            transaction.push(StoreOp::Remove { object: meta });
            Pending::RemovalLast
        } else {
            Pending::RemovalBatch
        };
        metadata.commit(out, transaction, pending, Vec::new());
    }
}
