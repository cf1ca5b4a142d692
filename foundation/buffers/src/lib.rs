//! Memory for bulk bytes on their way between network and device, and what is known of their checksums.
//!
//! Owns: aligned memory that is used again and again, and the checksums of units that somebody computed while the bytes
//! were at hand. Does not know: what the bytes mean, who sends them, or where they are stored.
//!
//! A payload is read from a socket or a device into an [`AlignedBuffer`], whose units are checksummed there and then. From then
//! on it is shared as `Bytes`, and whoever needs a checksum of it, for a frame or for the place where it is stored, gets it by
//! [`checksum_of`] and [`checksums_of_units`] without going over the bytes again
//! (docs/internals/tuning.md#checksum-reuse). With a [`Loan`] it is sent without a copy.

mod aligned;
mod checksum;
mod concatenation;
mod free;
mod loan;
mod remembered;
mod slabs;

pub use aligned::{ALIGNMENT, AlignedBuffer};
pub use checksum::{UNIT_LENGTH, checksum_around, checksum_of, checksums_of_units};
pub use concatenation::concatenate;
pub use free::{keep_at_most, keep_unused_for, rest};
pub use loan::Loan;
pub use slabs::{SlabPiece, Slabs};
