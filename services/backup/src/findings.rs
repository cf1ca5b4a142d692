//! Problems with single files, objects or accounts.

use client::{Error, ErrorKind};
pub(crate) use protection::records::Findings;

/// Whether the error concerns one item, so that work on the others can continue. An outage concerns all.
pub(crate) fn concerns_one_item(error: &Error) -> bool {
    use ErrorKind::{Damaged, Denied, Exists, Invalid, NotFound};
    matches!(error.kind, Damaged | Denied | Exists | Invalid | NotFound)
}
