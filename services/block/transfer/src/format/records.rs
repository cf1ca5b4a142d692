//! The headers and banners of the stream formats.

use std::collections::BTreeMap;

pub(super) const EXPORT_BANNER: &[u8] = b"rbd image v2\n";
pub(super) const DIFFS_BANNER: &[u8] = b"rbd image diffs v2\n";

/// The version of a diff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// What `rbd export-diff` writes.
    V1,
    /// What export format 2 contains. Readers can skip unknown records.
    V2,
}

impl Version {
    pub(super) fn banner(self) -> &'static [u8; 12] {
        match self {
            Self::V1 => b"rbd diff v1\n",
            Self::V2 => b"rbd diff v2\n",
        }
    }
}

/// The records of a diff that precede its changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiffHeader {
    /// The snapshot that the changes apply to. `None` is the empty image.
    pub from_snapshot: Option<String>,
    /// The snapshot that the changes lead to. `None` is the live image.
    pub to_snapshot: Option<String>,
    /// Whether `to_snapshot` is protected. Version 2 only.
    pub is_protected: bool,
    /// The image's size after the changes.
    pub size: Option<u64>,
}

/// The records of an export file that precede its diffs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExportHeader {
    /// The object size in bytes.
    pub object_size: Option<u64>,
    /// The image's metadata.
    pub metadata: BTreeMap<String, String>,
    /// The number of diffs that follow.
    pub diffs: u64,
}
