//! Moves the content of block images: diff streams, export files, copies, mirrors and migrations.
//!
//! Every transfer is a sequence of [`Change`]s from a source (an image or a stream) to a target (an image or a
//! stream). The stream formats are those of Ceph's `rbd`, so images move between the two systems. The manual is
//! docs/using/block.md.

mod change;
mod export;
pub mod format;
mod import;
mod merge;
pub mod migration;
pub mod mirror;
mod ranges;
mod staging;
mod writer;

pub use change::{Change, Progress, changes};
pub use export::{export_diff, export_image};
pub use import::{BaseCheck, check_diff, import_diff, import_image_diffs};
pub use merge::merge_diffs;
#[doc(hidden)]
pub use ranges::Ranges;
pub use staging::StagedImage;
pub use writer::{ImageWriter, copy, copy_with_snapshots};
