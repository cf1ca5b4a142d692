//! The limits that a run has crossed. A limit that no seed crosses is untested, however many seeds pass.

use types::{Cursor, ErrorKind, LogVersion, Result, StoreRead, StoreReadResult};
use wire::PgBody;

/// Something that happens only beyond a limit that [`crate::Scenario`] draws, or where two faults overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Crossing {
    /// The monitors have trimmed their maps.
    MapsTrimmed,
    /// An OSD has missed more maps than the monitors keep.
    MapsSkipped,
    /// A PG has served although none of its OSDs knew its past intervals.
    PeeredAcrossMapGap,
    /// A write was replicated to a log that has exceeded its entries or bytes.
    LogTrimmed,
    /// The log did not reach a replica, so a backfill started.
    BackfillStarted,
    /// A backfill scan filled a page.
    ScanPageFull,
    /// An object was larger than a recovery chunk.
    ObjectSplitIntoParts,
    /// Recovery has read a corrupt block.
    RecoveryMetCorruption,
    /// An OSD has started from an older copy of its disk.
    DiskRolledBack,
    /// An operation has waited for its session's window of large writes.
    WritePaced,
}

impl Crossing {
    /// All kinds.
    pub const ALL: [Self; 10] = [
        Self::MapsTrimmed,
        Self::MapsSkipped,
        Self::PeeredAcrossMapGap,
        Self::LogTrimmed,
        Self::BackfillStarted,
        Self::ScanPageFull,
        Self::ObjectSplitIntoParts,
        Self::RecoveryMetCorruption,
        Self::DiskRolledBack,
        Self::WritePaced,
    ];

    pub(crate) fn of_message(body: &PgBody, scan_page_objects: usize) -> Option<Self> {
        match body {
            PgBody::Replicate(write) if write.trim_to > LogVersion::ZERO => Some(Self::LogTrimmed),
            PgBody::Activate(order) if order.backfill == Some(Cursor::Start) => Some(Self::BackfillStarted),
            PgBody::BackfillScanned(page) if page.objects.len() >= scan_page_objects => Some(Self::ScanPageFull),
            PgBody::Push(part) if !part.last => Some(Self::ObjectSplitIntoParts),
            _ => None,
        }
    }

    /// Recovery reads the metadata, data and omap of a replica together.
    pub(crate) fn of_reads(reads: &[StoreRead], results: &[Result<StoreReadResult>]) -> Option<Self> {
        let is_recovery = matches!(reads, [StoreRead::Meta { .. }, StoreRead::Data { .. }, StoreRead::Omap { .. }]);
        let is_corrupt = matches!(results, [_, Err(error), _] if error.kind == ErrorKind::Damaged);
        (is_recovery && is_corrupt).then_some(Self::RecoveryMetCorruption)
    }
}
