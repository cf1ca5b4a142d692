//! Finds damage in RocksDB's MANIFEST and write-ahead log on which RocksDB itself would loop forever.
//!
//! `log::Reader::ReadPhysicalRecord` (RocksDB 11.8) rejects a record of a recyclable type in an ordinary log before it
//! verifies the checksum, and without consuming the record. Its caller then reads the same record again. One flipped bit
//! turns an ordinary type into a recyclable one. The monitor never recycles logs, so such a type is always damage.

use std::{fs, io, path::Path};

use types::{Error, Result};

/// Records never cross the boundary of a block.
const BLOCK_BYTES: usize = 32 << 10;
/// A checksum (4 bytes), the length (2 bytes, little-endian) and the type (1 byte).
const HEADER_BYTES: usize = 7;

/// The offset of the first record that has a recyclable type.
fn find_recyclable(log: &[u8]) -> Option<usize> {
    for (number, block) in log.chunks(BLOCK_BYTES).enumerate() {
        let mut at = 0;
        while let Some(&[_, _, _, _, low, high, kind]) = block.get(at..at + HEADER_BYTES) {
            if matches!(kind, 5..=8 | 11 | 131) {
                return Some(number * BLOCK_BYTES + at);
            }
            at += HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
        }
    }
    None
}

/// Checks the current MANIFEST and every write-ahead log in the database's directory.
pub(super) fn check_logs(store: &Path) -> Result<()> {
    let unreadable = |error: io::Error| Error::damaged(format!("cannot read {}: {error}", store.display()));
    let manifest = fs::read_to_string(store.join("CURRENT")).map_err(unreadable)?;
    for entry in fs::read_dir(store).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let is_log = path.extension().is_some_and(|extension| extension == "log")
            || path.file_name().is_some_and(|name| name == manifest.trim_end());
        if is_log && let Some(offset) = find_recyclable(&fs::read(&path).map_err(unreadable)?) {
            return Err(Error::damaged(format!("the log {} is damaged from byte {offset} on", path.display())));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::database::Database;

    #[test]
    fn a_manifest_with_a_recyclable_record_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let store = directory.path().join("store");
        drop(Database::create(&store).unwrap());
        let path = store.join(fs::read_to_string(store.join("CURRENT")).unwrap().trim_end());
        let mut manifest = fs::read(&path).unwrap();
        let second = HEADER_BYTES + usize::from(u16::from_le_bytes([manifest[4], manifest[5]]));
        manifest[second + HEADER_BYTES - 1] ^= 4;
        fs::write(&path, manifest).unwrap();
        assert!(Database::open(&store).unwrap_err().message.contains("MANIFEST"));
    }

    #[test]
    fn only_headers_are_examined_in_any_bytes() {
        let mut log = vec![5; 2 * BLOCK_BYTES];
        log[4..7].copy_from_slice(&[0xf9, 0x7f, 1]);
        assert_eq!(find_recyclable(&log[..BLOCK_BYTES]), None, "a payload may contain anything");
        assert_eq!(find_recyclable(&log), Some(BLOCK_BYTES));
        tests_kit::for_each_seed(0..200, |seed| {
            let mut random = types::SeededRandom::new(seed);
            let noise: Vec<u8> = (0..random.below(300)).map(|_| random.below(12).to_le_bytes()[0]).collect();
            assert!(find_recyclable(&noise).is_none_or(|at| at + HEADER_BYTES <= noise.len()));
        });
    }
}
