//! Finds damage in RocksDB's MANIFEST and write-ahead logs on which RocksDB itself would loop forever.
//!
//! Its log reader (RocksDB 11.8) rejects a record of a recyclable type without consuming it, and then reads it again.
//! One flipped bit makes a type recyclable. The store never recycles logs, so such a type is always damage.

use std::{fs, io, path::Path};

use platform::is_bad_sector;
use types::{Error, Result};

/// Records never cross the boundary of a block.
const BLOCK_BYTES: usize = 32 << 10;
/// A checksum (4 bytes), the length (2 bytes, little-endian) and the type (1 byte).
const HEADER_BYTES: usize = 7;

fn has_recyclable(mut block: &[u8]) -> bool {
    while let [_, _, _, _, low, high, kind, ..] = *block {
        if matches!(kind, 5..=8 | 11 | 131) {
            return true;
        }
        block = block.get(HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]))..).unwrap_or_default();
    }
    false
}

/// Checks the files that opening the database replays. RocksDB itself reports a directory without a database.
pub(super) fn check_logs(directory: &Path) -> Result<()> {
    let Ok(manifest) = fs::read_to_string(directory.join("CURRENT")) else { return Ok(()) };
    let unreadable = |error: io::Error| {
        let message = format!("cannot read {}: {error}", directory.display());
        if is_bad_sector(&error) { Error::damaged(message) } else { Error::closed(message) }
    };
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let is_log = path.file_name().is_some_and(|name| name == manifest.trim_end())
            || path.extension().is_some_and(|extension| extension == "log");
        if is_log && fs::read(&path).map_err(unreadable)?.chunks(BLOCK_BYTES).any(has_recyclable) {
            return Err(Error::damaged(format!("the database log {} has a damaged record header", path.display())));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_value::RocksKeyValue;

    #[test]
    fn opening_ends_whichever_bit_of_a_manifest_header_is_flipped() {
        let directory = tempfile::tempdir().unwrap();
        drop(RocksKeyValue::create(directory.path(), 1 << 20).unwrap());
        let path = directory.path().join(fs::read_to_string(directory.path().join("CURRENT")).unwrap().trim_end());
        let intact = fs::read(&path).unwrap();
        let second = HEADER_BYTES + usize::from(u16::from_le_bytes([intact[4], intact[5]]));
        for bit in 0..8 * HEADER_BYTES {
            let mut damaged = intact.clone();
            damaged[second + bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, damaged).unwrap();
            assert!(RocksKeyValue::open_read_only(directory.path(), 1 << 20).is_err(), "bit {bit}");
        }
        fs::write(&path, &intact).unwrap();
        RocksKeyValue::open(directory.path(), 1 << 20).unwrap();
        assert!((0..intact.len()).all(|end| !has_recyclable(&intact[..end])), "a torn tail is not damage");
    }
}
