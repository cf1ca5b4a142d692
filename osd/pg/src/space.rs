//! How full an OSD is, and how it reports that to a primary. `write/space.rs` has the rules for writes.

use wire::PgBody;

/// How full an OSD is, by the map's ratios.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Fullness {
    /// Accepts all writes.
    #[default]
    Room,
    /// Accepts no backfill.
    BackfillFull,
    /// Accepts only removals and reserve writes.
    Full,
    /// The deletion reserve is used up. Accepts only removals.
    Exhausted,
}

impl Fullness {
    /// The message that reports this state to a primary.
    pub(crate) fn report(self) -> PgBody {
        let fullness = match self {
            Self::Room => wire::Fullness::Room,
            Self::BackfillFull => wire::Fullness::BackfillFull,
            Self::Full | Self::Exhausted => wire::Fullness::Full,
        };
        PgBody::Space { fullness, has_reserve: self == Self::Full }
    }

    /// The state that a replica reported.
    pub(crate) fn reported(fullness: wire::Fullness, has_reserve: bool) -> Self {
        match fullness {
            wire::Fullness::Room => Self::Room,
            wire::Fullness::BackfillFull => Self::BackfillFull,
            wire::Fullness::Full if has_reserve => Self::Full,
            wire::Fullness::Full => Self::Exhausted,
        }
    }
}
