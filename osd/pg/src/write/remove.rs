//! Deletions of objects that cannot be recovered, because an OSD is full or the object is unfound. Deleting is the
//! remedy for both, so it does not wait for recovery (decision 0301).

use types::{ObjectId, ObjectMeta, Release};
use wire::{ClientOp, ObjectInfo, SnapshotContext, SubOp};

use super::{Existing, ObjectState, WriteHandler, may_change};

impl WriteHandler<'_> {
    /// Whether the operation deletes an object whose recovery is stalled, and needs none of its missing data.
    pub(super) fn skips_recovery(&self, object: &ObjectId, op: &ClientOp) -> bool {
        let [guards @ .., SubOp::Remove] = &op.ops[..] else { return false };
        let is_readable = !self.availability().is_unavailable(object);
        guards.iter().all(|step| matches!(step, SubOp::AssertExists) || is_readable && !may_change(step))
            && self.view.context_of(op, 0).snapshots.is_empty()
            && self.view.map.daemons_support(Release::FOURTH)
            && self.availability().is_stalled(object)
    }

    /// What a deletion is planned on if the primary lacks the object. A rescan later corrects the PG's byte count.
    pub(super) fn stand_in_for_missing(&mut self, object: &ObjectId) -> Option<ObjectState> {
        let version = self.meta.missing().get(object)?.need;
        self.meta.request_rescan();
        let info = ObjectInfo {
            version,
            user_version: 0,
            modified_ms: 0,
            size: 0,
            snapshot_context: SnapshotContext::default(),
            allocation_hint: None,
            watchers: Vec::new(),
            overlap: None,
            cloned_at: None,
        };
        Some(ObjectState { existing: Some(Existing { meta: ObjectMeta::default(), info }) })
    }

    /// No member needs a deleted object any more.
    pub(super) fn note_deleted(&mut self, object: &ObjectId) {
        for peer in self.peers.values_mut() {
            peer.missing.remove(object);
        }
    }
}
