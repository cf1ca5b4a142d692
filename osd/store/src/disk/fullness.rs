//! Combines the space of the data and of the metadata into the one usage that an OSD acts on (decision 0611).
//!
//! The OSD's deletion reserve is a few percent above the full ratio. A file system can lose more than that at once, to a
//! flush, a copy-on-write or another program. Its reserve is therefore counted in bytes: while some are left, the usage
//! stays just above the full ratio.

use crate::key_value::KeyValueUsage;

/// Bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fullness {
    pub used: u64,
    pub total: u64,
}

fn scale(bytes: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(numerator) / u128::from(denominator)).unwrap_or(u64::MAX)
}

/// One thousandth more, so that no rounding leaves the usage below the full ratio.
fn just_full(full_permille: u32) -> u64 {
    (u64::from(full_permille) + 1).min(1000)
}

impl Fullness {
    /// For a device of a fixed size. A database that is short of space raises the usage gradually, so that health warns.
    pub fn of_device(self, metadata: KeyValueUsage, full_permille: u32) -> Self {
        let full = scale(self.total, just_full(full_permille), 1000);
        let by_metadata = match metadata.free_bytes.saturating_sub(metadata.reserved_bytes()) {
            _ if !metadata.is_short() => 0,
            _ if metadata.free_bytes < KeyValueUsage::RESERVE_END_BYTES => self.total,
            0 => full,
            room => scale(full, metadata.used_bytes, metadata.used_bytes + room),
        };
        Self { used: self.used.max(by_metadata), ..self }
    }

    /// For a growing file, whose capacity already leaves room for the database.
    pub fn of_file(self, metadata: KeyValueUsage, full_permille: u32, has_blocks: bool) -> Self {
        let used = if metadata.free_bytes < 2 * KeyValueUsage::RESERVE_END_BYTES { self.total } else { self.used };
        let has_reserve = has_blocks && metadata.free_bytes >= KeyValueUsage::RESERVE_END_BYTES;
        let least = if has_reserve { scale(used, 1000, just_full(full_permille)) } else { 0 };
        Self { used, total: self.total.max(least) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata(used_mib: u64, free_mib: u64) -> KeyValueUsage {
        KeyValueUsage { used_bytes: used_mib << 20, free_bytes: free_mib << 20 }
    }

    #[test]
    fn filling_metadata_warns_then_stops_writes_and_keeps_a_reserve_for_deletions() {
        let used = |data, mib| Fullness { used: data, total: 1000 }.of_device(metadata(mib, 712 - mib), 950).used;
        assert_eq!([0, 160, 180, 200, 456, 457].map(|mib| used(10, mib)), [10, 10, 855, 951, 951, 1000]);
        assert_eq!(used(995, 200), 995, "the reserve of the metadata has no room for data");
    }

    #[test]
    fn a_file_beyond_its_capacity_keeps_a_reserve_while_the_file_system_has_room() {
        let permille = |used, free_mib, has_blocks| {
            let found = Fullness { used, total: 1_000_000 }.of_file(metadata(10, free_mib), 950, has_blocks);
            found.used * 1000 / found.total
        };
        assert_eq!([1600, 256, 255].map(|free| permille(1_000_000, free, true)), [951, 951, 1000]);
        assert_eq!([512, 511].map(|free| permille(500_000, free, true)), [500, 951]);
        assert_eq!(permille(1_000_000, 1600, false), 1000);
    }
}
