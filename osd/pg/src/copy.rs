//! Objects that become copies of others, which may belong to another placement group: how a write gets to know its source,
//! and how the source is read.
//!
//! The primary of the copy asks its OSD for the source (`Action::Copy`) before it plans the write; what it gets goes into the
//! write's own transaction, so members, logs and repeats know of no source. If the interval ends meanwhile, nothing has
//! happened, and the write starts again.
//!
//! Invariants
//! 1. Copies that wait for each other's objects end: a read for a copy waits for no operation that has not begun, and a write
//!    that waits for its source holds up no such read.
//! 2. What is copied was acknowledged: the source is read like any object, with none of its writes on their way.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{Error, ObjectName, Result, SnapshotId, XattrMap};
use wire::SubOp;

/// What is copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySource {
    /// Which object of the same pool.
    pub name: ObjectName,
    /// Which of its states; `HEAD` is the live object.
    pub snapshot: SnapshotId,
    /// The user version that it must have.
    pub version: Option<u64>,
}

/// An object as it is taken over.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopiedObject {
    /// Bytes from zero to its end.
    pub size: u64,
    /// The parts that hold data, by their place.
    pub data: Vec<(u64, Bytes)>,
    /// Its attributes.
    pub xattrs: XattrMap,
    /// Its omap header.
    pub omap_header: Bytes,
    /// Its omap, in as many pages as it was read in: each is one update.
    pub omap: Vec<BTreeMap<Vec<u8>, Bytes>>,
}

impl CopiedObject {
    /// Bytes that it adds to a write.
    pub fn bytes(&self) -> usize {
        let data: usize = self.data.iter().map(|(_, data)| data.len()).sum();
        let pairs =
            |pairs: &BTreeMap<Vec<u8>, Bytes>| pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        let omap: usize = self.omap.iter().map(pairs).sum();
        data + pairs(&self.xattrs) + self.omap_header.len() + omap
    }

    /// The steps that make any object the same.
    pub(crate) fn steps(&self) -> Vec<SubOp> {
        let mut steps = vec![SubOp::Truncate(0)];
        steps.extend(self.data.iter().map(|(offset, data)| SubOp::Write { offset: *offset, data: data.clone() }));
        steps.extend([SubOp::Truncate(self.size), SubOp::ClearXattrs]);
        let xattrs = self.xattrs.iter();
        steps.extend(xattrs.map(|(name, value)| SubOp::SetXattr { name: name.clone(), value: value.clone() }));
        steps.push(SubOp::OmapClear);
        if !self.omap_header.is_empty() {
            steps.push(SubOp::OmapSetHeader(self.omap_header.clone()));
        }
        steps.extend(self.omap.iter().filter(|page| !page.is_empty()).map(|page| SubOp::OmapSet(page.clone())));
        steps
    }
}

/// What an operation copies, if it does; it has one such step at most.
pub fn copy_of(ops: &[SubOp]) -> Option<CopySource> {
    ops.iter().find_map(|step| match step {
        SubOp::CopyFrom { source, snapshot, version } => {
            Some(CopySource { name: source.clone(), snapshot: *snapshot, version: *version })
        }
        _ => None,
    })
}

/// What is wrong with an operation that copies, whatever the objects are.
pub fn check_copy(ops: &[SubOp]) -> Result<()> {
    let copies = ops.iter().filter(|step| matches!(step, SubOp::CopyFrom { .. })).count();
    if copies > 1 {
        return Err(Error::invalid("an operation can copy at most one object"));
    }
    if copies == 1 && ops.iter().any(|step| matches!(step, SubOp::Call { .. } | SubOp::Rollback(_))) {
        return Err(Error::invalid("a copy cannot be combined with a class method or a rollback; send two operations"));
    }
    Ok(())
}
