//! Combines the space of the data and of the metadata into the one usage that an OSD acts on (decision 0611).
//!
//! The OSD's deletion reserve is a few percent above the full ratio. A file system can lose more than that at once, to a
//! flush, a copy-on-write or another program. Its reserve is therefore counted in bytes: while some are left, the usage
//! stays just above the full ratio.
//!
//! The file system of the database has its own reserve for deletions and compactions: 256 MiB plus half of the
//! database, from 512 MiB to 1,280 MiB. Once less than 128 MiB or a quarter of the database is free outside the
//! reserve, the reported usage rises from nine tenths of the full ratio, so that `OSD_NEARFULL` warns first. With only
//! the reserve free, the usage is just above the full ratio: deletions work, and the OSD compacts after them. With less
//! than 256 MiB free, it is 100 %, and only removals run.
//!
//! An OSD whose data is in the same file system warns likewise once its database could no longer double. When full, it
//! keeps its deletion reserve down to 256 MiB.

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

/// The usage in thousandths at which the shortage of metadata space shows, with `room` bytes left before the reserve.
///
/// It starts at nine tenths of the full ratio, which is above the default nearfull ratio, while the database can still
/// grow by a quarter, and by a flush.
fn warning_permille(metadata: KeyValueUsage, room: u64, full_permille: u32) -> u64 {
    let (window, full) = ((metadata.used_bytes / 4).max(KeyValueUsage::FLUSH_BYTES), just_full(full_permille));
    match room {
        0 => full,
        _ if room >= window => 0,
        _ => full.saturating_sub(2 + scale((full / 10).saturating_sub(2), room, window)),
    }
}

impl Fullness {
    /// For a device of a fixed size. A database that is short of space raises the usage gradually, so that health warns.
    pub fn of_device(self, metadata: KeyValueUsage, full_permille: u32) -> Self {
        let permille = match metadata.free_bytes.saturating_sub(metadata.reserved_bytes()) {
            _ if metadata.free_bytes < KeyValueUsage::RESERVE_END_BYTES => 1000,
            room => warning_permille(metadata, room, full_permille),
        };
        Self { used: self.used.max(scale(self.total, permille, 1000)), ..self }
    }

    /// For a growing file, whose capacity already leaves room for the database. The capacity shrinks as the database
    /// grows, so a store with little data would otherwise be far from the nearfull ratio until it is full.
    pub fn of_file(self, metadata: KeyValueUsage, full_permille: u32, has_blocks: bool) -> Self {
        let warning = match self.total.saturating_sub(self.used) {
            // A database that could double does not cause the shortage, and the used bytes stay exact.
            room if room > metadata.used_bytes => 0,
            room => warning_permille(metadata, room, full_permille),
        };
        let used = match metadata.free_bytes < 2 * KeyValueUsage::RESERVE_END_BYTES {
            true => self.total,
            false => self.used.max(scale(self.total, warning, 1000)),
        };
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
        assert_eq!([0, 72, 73, 199, 200, 456, 457].map(|mib| used(10, mib)), [10, 10, 857, 949, 951, 951, 1000]);
        assert_eq!(used(995, 200), 995, "the reserve of the metadata has no room for data");
    }

    #[test]
    fn the_nearfull_ratio_is_passed_a_flush_before_the_metadata_is_full_however_little_data_is_stored() {
        for (database_mib, room_mib) in [(127, 127), (300, 127), (8000, 1999)] {
            let (data, room) = (1 << 20, room_mib << 20);
            let free_mib = (metadata(database_mib, 0).reserved_bytes() >> 20) + room_mib;
            let device = Fullness { used: data, total: 1 << 40 }.of_device(metadata(database_mib, free_mib), 950);
            let file = Fullness { used: data, total: data + room }.of_file(metadata(database_mib, 10_000), 950, true);
            for found in [device, file] {
                assert!((851..900).contains(&(found.used * 1000 / found.total)), "{database_mib} MiB: {found:?}");
            }
        }
        let roomy = Fullness { used: 1, total: 101 << 20 };
        assert_eq!(roomy.of_file(metadata(100, 10_000), 950, true), roomy);
    }

    #[test]
    fn a_file_beyond_its_capacity_keeps_a_reserve_while_the_file_system_has_room() {
        let permille = |used, free_mib, has_blocks| {
            let found = Fullness { used, total: 1_000_000 }.of_file(metadata(10, free_mib), 950, has_blocks);
            found.used * 1000 / found.total
        };
        assert_eq!([1600, 256, 255].map(|free| permille(1_000_000, free, true)), [951, 951, 1000]);
        assert_eq!([512, 511].map(|free| permille(500_000, free, true)), [949, 951]);
        assert_eq!(permille(1_000_000, 1600, false), 1000);
    }
}
