//! Problems with single files, objects or accounts.
//!
//! An incomplete backup has the tag `ika-incomplete`, and its job fails until a backup is complete. An unreadable
//! directory or part of an image fails the backup of that source instead.

use client::{Error, ErrorKind};
pub(crate) use protection::records::Findings;

/// Whether the error concerns one item, so that work on the others can continue. An outage concerns all.
pub(crate) fn concerns_one_item(error: &Error) -> bool {
    use ErrorKind::{Damaged, Denied, Exists, Invalid, NotFound};
    matches!(error.kind, Damaged | Denied | Exists | Invalid | NotFound)
}
