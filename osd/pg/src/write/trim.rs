//! The write that removes a snapshot from a clone. `snapshots/trim.rs` chooses the clones.

use types::{
    Error, ObjectId, StoreOp, StoreReadResult, Transaction,
    simulation::{Bug, planted},
};
use wire::{LogEntry, LogEntryKind, ObjectInfo, SubOp, encode_object_info};

use super::{Loaded, OBJECT_INFO_XATTR, ObjectState, WriteHandler};
use crate::{
    OpenOp,
    outbox::{FollowUp, Pending},
    snapshots::{holds, index, trim::TrimProgress},
};

impl WriteHandler<'_> {
    /// Takes the snapshot from the clone.
    pub(super) fn execute_trim(&mut self, open: OpenOp, object: &ObjectId, loaded: &Loaded) {
        let [SubOp::TrimClone { clone, snapshot, cloned_at }] = open.op.ops[..] else { return };
        self.out.follow_up(FollowUp::Trim(TrimProgress::Dequeued));
        let queue = self.writes.objects.open(object);
        queue.state = Some(loaded.state.clone());
        let clone = object.at_snapshot(clone);
        let mut transaction = Transaction::of(vec![index::leave(self.view.pg, snapshot, cloned_at, &clone)]);
        let state = match loaded.of_step(0).next() {
            Some(StoreReadResult::Meta(meta)) => ObjectState::new(meta.clone()),
            _ => Err(Error::internal("the store returned no metadata for a clone")),
        };
        let existing = match state {
            Ok(state) => state.existing.filter(|existing| holds(&clone, existing, snapshot)),
            Err(error) => {
                tracing::warn!(pg = %self.view.pg, object = %clone, %error, "cannot read a clone that is to be trimmed");
                return;
            }
        };
        let Some(existing) = existing else {
            // The clone went in another way; only the entry here had stayed.
            self.meta.commit(self.out, transaction, Pending::Logged(self.meta.log().head()), Vec::new());
            return;
        };
        let version = self.meta.log().head().next_in(self.view.map.epoch());
        let mut context = existing.info.snapshot_context.clone();
        context.snapshots.retain(|kept| *kept != snapshot && !planted(Bug::CloneOfOthersTrimmed));
        let kind = if context.snapshots.is_empty() { LogEntryKind::Delete } else { LogEntryKind::Modify };
        let entry = LogEntry {
            prior_version: existing.info.version,
            user_version: existing.info.user_version,
            modified_ms: existing.info.modified_ms,
            ..LogEntry::new(kind, clone.clone(), version)
        };
        transaction.push(match kind {
            LogEntryKind::Delete => StoreOp::Remove { object: clone },
            _ => {
                let info = ObjectInfo { version, snapshot_context: context, ..existing.info.clone() };
                let xattrs = [(OBJECT_INFO_XATTR.to_vec(), encode_object_info(&info))].into();
                StoreOp::SetXattrs { object: clone, xattrs }
            }
        });
        self.out.follow_up(FollowUp::Trim(TrimProgress::Logged(version)));
        self.submit_trim(open, entry, transaction, &existing);
    }
}
