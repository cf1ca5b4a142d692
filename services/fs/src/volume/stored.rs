//! Tells the objects that hold earlier data of a file from those that may be absent (decision 0630).

use bytes::Bytes;
use futures::future::BoxFuture;
use mds_state::{Holes, Ino, Inode, OBJECT_BYTES, Timestamp};

use super::session_state::Access;
use crate::backend::DataOperation;

/// Where the OSDs have data of a file. The default is nowhere.
#[derive(Debug, Default)]
pub(super) struct StoredData {
    pub end: u64,
    holes: Holes,
    created: Timestamp,
}

impl StoredData {
    pub fn of(inode: &Inode) -> Self {
        Self { end: inode.data_end, holes: inode.holes.clone(), created: inode.btime }
    }

    /// For writes, which never fall into a recorded hole.
    pub fn dense(end: u64, created: Timestamp) -> Self {
        Self { end, holes: Holes::default(), created }
    }

    /// Whether the operation reads earlier data of the object, or keeps some of it.
    fn is_needed_by(&self, index: u64, operation: &DataOperation) -> bool {
        let start = index * OBJECT_BYTES;
        let replaced = match operation {
            DataOperation::Write(parts, _) => {
                parts.iter().fold(0, |end, (at, data)| if *at == end { end + data.len() as u64 } else { end })
            }
            DataOperation::Read(..) | DataOperation::Zero(..) => 0,
        };
        replaced < OBJECT_BYTES && start + replaced < self.end && !self.holes.overlap(&(start..start + 1))
    }

    /// Runs an operation on a data object. It fails if it needs data that was lost with a PG.
    pub fn run<'a>(
        &self,
        access: &'a Access,
        ino: Ino,
        index: u64,
        operation: DataOperation,
    ) -> BoxFuture<'a, types::Result<Bytes>> {
        if self.is_needed_by(index, &operation) {
            access.attachment.stored_data(access.barrier, ino, index, operation, self.created)
        } else {
            access.attachment.data(access.barrier, ino, index, operation)
        }
    }
}
