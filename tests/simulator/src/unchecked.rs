//! Reads that their reader checks (decision 0147). The model of the store checks all; here a rotten block gives wrong bytes instead.

use store::{FaultyStore, ObjectStore};
use types::{ErrorKind, Result, StoreRead, StoreReadResult};
use wire::{ClientReply, OpFlags};

/// Every other operation has the wish, whatever it does: an OSD must tell where it may be granted.
pub(crate) fn wishes_of(handle: u64) -> OpFlags {
    if handle.is_multiple_of(2) { OpFlags::READER_CHECKS } else { OpFlags::default() }
}

/// What a store answers that checks only where it must.
pub(crate) fn read(store: &FaultyStore, read: &StoreRead) -> Result<StoreReadResult> {
    match (read, store.read(read)) {
        (StoreRead::Unchecked { .. }, Ok(StoreReadResult::Data(data))) => {
            Ok(StoreReadResult::Unchecked { checksum: crc32fast::hash(&data), data })
        }
        (StoreRead::Unchecked { .. }, Err(error)) if error.kind == ErrorKind::Damaged => {
            let data = bytes::Bytes::from_static(b"?");
            Ok(StoreReadResult::Unchecked { checksum: !crc32fast::hash(&data), data })
        }
        (_, result) => result,
    }
}

/// What a client's session does with an answer.
pub(crate) fn check(reply: &mut ClientReply) {
    reply.check(|data, checksum| crc32fast::hash(data) == checksum);
}
