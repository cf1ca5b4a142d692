//! The stream formats of Ceph's `rbd`: diffs (versions 1 and 2) and export format 2.
//!
//! Integers are little-endian. A string is a 32-bit length and its bytes. A record is a tag byte and its fields; in
//! version 2, a 64-bit length of the fields follows every tag except the end tags.
//!
//! ```text
//! diff:    "rbd diff v1\n" | "rbd diff v2\n"
//!          f from-snapshot | t to-snapshot | p protected (u8) | s size      in any order, each optional
//!          w offset length data | z offset length                           any number
//!          e
//! export:  "rbd image v2\n"
//!          O order | T features | U stripe-unit | C stripe-count | M key value
//!          E
//!          "rbd image diffs v2\n" count, and that many version 2 diffs: one per snapshot, then the image itself
//! ```

mod reader;
mod records;
#[cfg(test)]
mod tests;
mod writer;

pub use reader::StreamReader;
pub use records::{DiffHeader, ExportHeader, Version};
pub(crate) use writer::StreamWriter;
