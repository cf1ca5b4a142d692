//! What a client may do with objects here: decided for each step of an operation, once, at the door.
//!
//! Owns: the capabilities of one session's client, and what they mean in each pool that it asked for. Does not know:
//! whether the operation makes sense otherwise.
//!
//! Invariants
//! 1. What is allowed costs no memory: only a pool that is met for the first time, or has changed, is looked at anew.
//! 2. An operation that reads another object needs the right to read that one, too, although another OSD serves it.

use std::collections::BTreeMap;

use auth::{OsdCapabilities, Permissions, PoolRights, Refusal};
use map::ClusterMap;
use osd_classes::{Access, Registry};
use types::{Epoch, ObjectName, PoolId};
use wire::{ClientOp, OpFlags, OpTarget, SubOp};

/// A client's rights.
#[derive(Debug)]
pub(crate) struct ClientRights {
    capabilities: OsdCapabilities,
    may_read_everything: bool,
    /// By pool, with the epoch in which the pool was last changed: its name or its applications may be others now.
    pools: BTreeMap<PoolId, (Epoch, PoolRights)>,
}

impl ClientRights {
    pub fn new(capabilities: OsdCapabilities) -> Self {
        Self { may_read_everything: capabilities.may_read_everything(), capabilities, pools: BTreeMap::new() }
    }

    /// What they mean in a pool; nothing when there is none.
    fn in_pool(&mut self, map: &ClusterMap, id: PoolId) -> Option<&PoolRights> {
        let pool = map.pools.get(&id)?;
        if self.pools.get(&id).is_none_or(|(changed, _)| *changed != pool.changed) {
            self.pools.retain(|id, _| map.pools.contains_key(id));
            self.pools.insert(id, (pool.changed, self.capabilities.in_pool(&pool.name, &pool.applications)));
        }
        self.pools.get(&id).map(|(_, rights)| rights)
    }

    /// Whether the operation is allowed in whole.
    pub fn check(&mut self, map: &ClusterMap, op: &ClientOp) -> Result<(), Refusal> {
        let Some(rights) = self.in_pool(map, op.pg.pool) else { return Ok(()) };
        match &op.target {
            OpTarget::Object { name, .. } => op.ops.iter().try_for_each(|step| check_step(rights, name, step)),
            OpTarget::Pg => op.ops.iter().try_for_each(|step| check_pg_step(rights, step)),
        }
    }

    /// Those of its wishes that it has a right to. What nobody has checked may be another object's: a device that has lost a write
    /// gives what was at that place before.
    pub fn granted(&self, wishes: OpFlags) -> OpFlags {
        if self.may_read_everything { wishes } else { wishes.without(OpFlags::READER_CHECKS) }
    }

    /// Whether all objects of the pool may be looked at.
    pub fn check_look(&mut self, map: &ClusterMap, pool: PoolId) -> Result<(), Refusal> {
        self.in_pool(map, pool).map_or(Ok(()), |rights| rights.may_everywhere(Permissions::READ))
    }
}

fn check_step(rights: &PoolRights, name: &ObjectName, step: &SubOp) -> Result<(), Refusal> {
    let (namespace, object) = (&name.namespace, &name.name);
    match step {
        SubOp::Call { class, method, .. } => {
            // A method that does not exist is refused later, with a better sentence.
            let needs = match Registry::built_in().access(class, method) {
                Some(Access::Write) => Permissions::CLASS_WRITE,
                Some(Access::Read) | None => Permissions::CLASS_READ,
            };
            rights.may_call(namespace, object, (class, method), needs)
        }
        SubOp::CopyFrom { source, .. } => {
            rights.may(&source.namespace, &source.name, Permissions::READ)?;
            rights.may(namespace, object, Permissions::WRITE)
        }
        // Ceph: "watch updates a watcher but must be allowed with read-only perms".
        SubOp::Watch { .. } | SubOp::Unwatch { .. } => rights.may(namespace, object, Permissions::READ),
        // Of placement groups among themselves.
        SubOp::TrimClone { .. } => rights.may(namespace, object, Permissions::ALL),
        step if step.is_write() => rights.may(namespace, object, Permissions::WRITE),
        _ => rights.may(namespace, object, Permissions::READ),
    }
}

fn check_pg_step(rights: &PoolRights, step: &SubOp) -> Result<(), Refusal> {
    match step {
        SubOp::ListObjects { namespace: Some(namespace), .. } => rights.may(namespace, b"", Permissions::READ),
        SubOp::ListObjects { namespace: None, .. } | SubOp::ListInconsistent { .. } | SubOp::QueryPg => {
            rights.may_everywhere(Permissions::READ)
        }
        _ => rights.may_everywhere(Permissions::ALL),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use map::{Pool, PoolFlags, PoolKind, PoolOptions, Resizing};
    use types::{Cursor, Extent, LogVersion, PgId, RequestId, SnapshotId};
    use wire::{
        AllocationHint, ChecksumKind, Comparison, RecoveryOrder, ScrubOrder, SnapshotContext, StepSet, UnfoundFate,
    };

    use super::*;

    const EXTENT: Extent = Extent { offset: 0, length: 1 };

    /// Every kind of step with what it needs: `r`, `w`, `*`, or a class.
    fn steps() -> Vec<(&'static str, SubOp)> {
        let (name, value, key) = (b"n".to_vec(), Bytes::new(), vec![b"k".to_vec()]);
        let call = |method: &str| SubOp::Call { class: "lock".into(), method: method.into(), input: Bytes::new() };
        let (keys_max, cookie, timeout_ms, comparison) = (1, 1, 1000, Comparison::Equal);
        let checksum = SubOp::Checksum { kind: ChecksumKind::Crc32c, seed: 0, extent: EXTENT, chunk: 0 };
        let copy = SubOp::CopyFrom { source: ObjectName::new("source"), snapshot: SnapshotId::HEAD, version: None };
        let trim = SubOp::TrimClone { clone: SnapshotId(1), snapshot: SnapshotId(1), cloned_at: LogVersion::ZERO };
        let list = |namespace| SubOp::ListObjects { begin: Cursor::Start, namespace, objects_max: 1 };
        vec![
            ("r", SubOp::Read(EXTENT)),
            ("r", SubOp::Stat),
            ("r", SubOp::GetXattr(name.clone())),
            ("r", SubOp::GetXattrs),
            ("r", SubOp::OmapGet { after: Vec::new(), prefix: Vec::new(), keys_max }),
            ("r", SubOp::OmapGetKeys(key.clone())),
            ("r", SubOp::OmapGetHeader),
            ("r", SubOp::OmapGetRange { begin: Vec::new(), end: Vec::new(), keys_max }),
            ("r", SubOp::OmapGetNames { after: Vec::new(), prefix: Vec::new(), keys_max }),
            ("r", SubOp::SparseRead(EXTENT)),
            ("r", SubOp::MapExtents(EXTENT)),
            ("r", checksum),
            ("class-read", call("get_info")),
            ("class-write", call("lock")),
            ("r", SubOp::AssertExists),
            ("r", SubOp::AssertVersion(1)),
            ("r", SubOp::CompareExtent { offset: 0, data: value.clone() }),
            ("r", SubOp::CompareXattr { name: name.clone(), comparison, value: value.clone() }),
            ("r", SubOp::CompareXattrNumber { name: name.clone(), comparison, value: 1 }),
            ("r", SubOp::CompareOmap { key: name.clone(), comparison, value: value.clone() }),
            ("w", SubOp::Create { exclusive: true }),
            ("w", SubOp::Write { offset: 0, data: value.clone() }),
            ("w", SubOp::WriteSame { extent: EXTENT, data: value.clone() }),
            ("w", SubOp::WriteFull(value.clone())),
            ("w", SubOp::Append(value.clone())),
            ("w", SubOp::Zero(EXTENT)),
            ("w", SubOp::Truncate(0)),
            ("w", SubOp::Remove),
            ("w", SubOp::SetXattr { name: name.clone(), value: value.clone() }),
            ("w", SubOp::RemoveXattr(name.clone())),
            ("w", SubOp::ClearXattrs),
            ("w", SubOp::SetAllocationHint(AllocationHint::default())),
            ("w", SubOp::OmapSet(BTreeMap::from([(name.clone(), value.clone())]))),
            ("w", SubOp::OmapRemoveKeys(key)),
            ("w", SubOp::OmapRemoveRange(Vec::new(), name)),
            ("w", SubOp::OmapClear),
            ("w", SubOp::OmapSetHeader(value.clone())),
            ("r", SubOp::Watch { cookie, timeout_ms }),
            ("r", SubOp::Unwatch { cookie }),
            ("r", SubOp::WatchPing { cookie }),
            ("r", SubOp::ListWatchers),
            ("r", SubOp::Notify { timeout_ms, payload: value.clone() }),
            ("r", SubOp::NotifyAcknowledge { notify: 1, cookie, payload: value }),
            ("w", SubOp::Rollback(SnapshotId(1))),
            ("rw", copy),
            ("r", SubOp::ListSnapshots { after: SnapshotId(0) }),
            ("*", trim),
            ("r", list(None)),
            ("r", list(Some(b"n".to_vec()))),
            ("*", SubOp::ScrubPg(ScrubOrder::DeepScrub)),
            ("r", SubOp::ListInconsistent { skip: 0, objects_max: 1 }),
            ("r", SubOp::QueryPg),
            ("*", SubOp::MarkUnfoundLost(UnfoundFate::Delete)),
            ("*", SubOp::OrderRecovery(RecoveryOrder::ForceRecovery)),
        ]
    }

    fn op(pool: PoolId, step: SubOp) -> ClientOp {
        let target = match step.is_of_pg() {
            true => OpTarget::Pg,
            false => OpTarget::Object { name: ObjectName::new("o").into(), hash: 0 },
        };
        ClientOp {
            request: RequestId { client: types::ClientId(1), sequence: 1 },
            lowest_open: 1,
            epoch: Epoch(1),
            pg: PgId { pool, seed: 0 },
            target,
            snapshot: SnapshotId::HEAD,
            snapshot_context: SnapshotContext::default(),
            flags: OpFlags::default(),
            modified_ms: 0,
            ops: vec![step],
            may_fail: StepSet::default(),
        }
    }

    fn pool(id: u64, name: &str) -> Pool {
        Pool {
            id: PoolId(id),
            name: name.to_owned(),
            kind: PoolKind::Replicated,
            size: 3,
            min_size: 2,
            crush_rule: 0,
            object_hash: 2,
            pg_num: 8,
            pgp_num: 8,
            resizing: Resizing::default(),
            flags: PoolFlags::default(),
            quota_bytes: 0,
            quota_objects: 0,
            applications: BTreeMap::new(),
            snapshot_sequence: 0,
            snapshots: BTreeMap::new(),
            removed_snapshots: types::SnapshotRanges::default(),
            options: PoolOptions::default(),
            created: Epoch(1),
            changed: Epoch(1),
        }
    }

    fn map() -> (ClusterMap, PoolId, PoolId) {
        let cluster = types::ClusterId(types::Uuid([1; 16]));
        let mut map = ClusterMap::first(cluster, BTreeMap::new(), 1).expect("a map without daemons");
        let pools = [pool(1, "own"), pool(2, "other")];
        map.pools.extend(pools.map(|pool| (pool.id, Arc::new(pool))));
        (map, PoolId(1), PoolId(2))
    }

    /// The right to one pool is none to another, and a right is one to exactly its steps, whatever the step.
    #[test]
    fn every_kind_of_step_needs_its_right_in_its_own_pool() {
        let (map, own, other) = map();
        let name = &map.pools[&own].name;
        let rights = |what: &str| {
            let text = format!("allow {what} pool={name}");
            ClientRights::new(text.parse().expect("well-formed"))
        };
        for (needs, step) in steps() {
            let may = |what: &str, pool| rights(what).check(&map, &op(pool, step.clone())).is_ok();
            assert!(may(needs, own), "{step:?} with {needs}");
            assert!(may("*", own), "{step:?} with everything");
            assert!(!may("*", other), "{step:?} in another pool");
            let lesser = match needs {
                "r" => "wx",
                "w" => "rx",
                "rw" => "r",
                "class-read" => "rw class-write",
                "class-write" => "rw class-read",
                _ => "rwx",
            };
            assert!(!may(lesser, own), "{step:?} with {lesser}");
        }
    }

    #[test]
    fn a_copy_needs_the_right_to_read_its_source() {
        let (map, pool, _) = map();
        let copy = SubOp::CopyFrom { source: ObjectName::new("secret"), snapshot: SnapshotId::HEAD, version: None };
        let may =
            |text: &str| ClientRights::new(text.parse().expect("well-formed")).check(&map, &op(pool, copy.clone()));
        assert!(may("allow rw object_prefix o, allow r object_prefix secret").is_ok());
        let refusal = may("allow rw object_prefix o").expect_err("the source is another's");
        assert!(refusal.missing.starts_with("allow r pool="), "{}", refusal.missing);
    }

    #[test]
    fn a_pool_that_changed_is_looked_at_anew() {
        let (mut map, pool, _) = map();
        let mut rights = ClientRights::new("allow r tag secret *=*".parse().expect("well-formed"));
        let read = op(pool, SubOp::Stat);
        assert!(rights.check(&map, &read).is_err());
        let tagged = Arc::make_mut(map.pools.get_mut(&pool).expect("it is there"));
        tagged.applications.insert("secret".into(), BTreeMap::from([("a".into(), "b".into())]));
        tagged.changed = tagged.changed.next();
        assert!(rights.check(&map, &read).is_ok());
    }

    #[test]
    fn unchecked_bytes_are_only_for_whoever_may_read_everything() {
        let wishes = OpFlags::FULL_TRY.with(OpFlags::READER_CHECKS);
        let granted = |text: &str| ClientRights::new(text.parse().expect("capabilities")).granted(wishes);
        assert_eq!((granted("allow r"), granted("allow * pool=a")), (wishes, OpFlags::FULL_TRY));
    }
}
