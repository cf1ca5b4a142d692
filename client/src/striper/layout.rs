//! Which byte of a striped object lies where: pure arithmetic.
//!
//! Bytes go round robin, a stripe unit at a time, over `stripe_count` pieces, until these are full; then over the
//! next ones. Ceph's striping, with the same meaning of the three numbers.
//!
//! ```text
//! unit 2, count 3, piece 4:   bytes 0-1 2-3 4-5 | 6-7 8-9 10-11 | 12-13 …
//!                             piece  0   1   2  |  0   1   2    |  3 …
//! ```

use std::ops::Range;

use types::{Error, Result, limits};

/// The version of the layout's text form.
const VERSION: u32 = 1;

/// How the data of a striped object is distributed over stripe objects.
///
/// ```
/// // Consecutive 64 KiB blocks go to four objects, round robin.
/// let wide = client::StripeLayout { stripe_unit: 64 << 10, stripe_count: 4, object_size: 4 << 20 };
/// wide.check()?;
/// # Ok::<(), client::Error>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StripeLayout {
    /// The number of consecutive bytes stored in one stripe object.
    pub stripe_unit: u64,
    /// The number of objects that a stripe spans.
    pub stripe_count: u64,
    /// The size of a full stripe object in bytes; a multiple of `stripe_unit`.
    pub object_size: u64,
}

impl Default for StripeLayout {
    /// Consecutive objects of 4 MiB, as in Ceph: large enough for sequential disk I/O, and small enough to recover in a
    /// fraction of a second.
    fn default() -> Self {
        Self { stripe_unit: 4 << 20, stripe_count: 1, object_size: 4 << 20 }
    }
}

/// A contiguous range of a striped object that is stored in one stripe object.
///
/// ```
/// let extents = client::StripeLayout::default().extents(3 << 20..5 << 20);
/// assert_eq!((extents[0].piece, extents[0].offset), (0, 3 << 20));
/// assert_eq!((extents[1].piece, extents[1].offset), (1, 0));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StripeExtent {
    /// The index of the stripe object.
    pub piece: u64,
    /// The byte offset within the stripe object.
    pub offset: u64,
    /// The length in bytes.
    pub length: u64,
    /// The byte offset within the striped object.
    pub whole_offset: u64,
}

impl StripeLayout {
    /// Validates the layout. Fails with `Invalid` if a value is out of range.
    pub fn check(&self) -> Result<()> {
        let whole_units = self.stripe_unit > 0 && self.object_size.checked_rem(self.stripe_unit) == Some(0);
        if !whole_units || self.object_size == 0 || self.object_size > limits::OBJECT_BYTES_MAX {
            return Err(Error::invalid(format!(
                "invalid stripe object size {1}: expected 1 to {0} bytes and a multiple of the stripe unit {2}",
                limits::OBJECT_BYTES_MAX,
                self.object_size,
                self.stripe_unit
            )));
        }
        if !(1..=4096).contains(&self.stripe_count) {
            return Err(Error::invalid(format!("invalid stripe count {}: expected 1 to 4096", self.stripe_count)));
        }
        Ok(())
    }

    /// Maps a byte range to extents, in order. Adjacent extents in the same stripe object are merged.
    pub fn extents(&self, range: Range<u64>) -> Vec<StripeExtent> {
        let mut extents: Vec<StripeExtent> = Vec::new();
        let mut at = range.start;
        while at < range.end {
            let (piece, offset) = self.locate(at);
            let length = (self.stripe_unit - at % self.stripe_unit).min(range.end - at);
            match extents.last_mut() {
                Some(last) if last.piece == piece && last.offset + last.length == offset => last.length += length,
                _ => extents.push(StripeExtent { piece, offset, length, whole_offset: at }),
            }
            at += length;
        }
        extents
    }

    /// The piece and the place in it of one byte.
    fn locate(&self, at: u64) -> (u64, u64) {
        let units_per_piece = self.object_size / self.stripe_unit;
        let unit = at / self.stripe_unit;
        let (stripe, position) = (unit / self.stripe_count, unit % self.stripe_count);
        let (set, stripe_in_set) = (stripe / units_per_piece, stripe % units_per_piece);
        (set * self.stripe_count + position, stripe_in_set * self.stripe_unit + at % self.stripe_unit)
    }

    /// The number of stripe objects that `size` bytes occupy: the highest index in use, plus one.
    pub fn object_count(&self, size: u64) -> u64 {
        let set_bytes = self.object_size * self.stripe_count;
        let rest = size % set_bytes;
        size / set_bytes * self.stripe_count + rest.div_ceil(self.stripe_unit).min(self.stripe_count)
    }

    /// Encodes the layout as it is stored in the head object: `1 STRIPE_UNIT STRIPE_COUNT OBJECT_SIZE`.
    pub fn to_text(&self) -> String {
        format!("{VERSION} {} {} {}", self.stripe_unit, self.stripe_count, self.object_size)
    }

    /// Parses and validates the output of [`to_text`](Self::to_text).
    pub fn parse(text: &str) -> Result<Self> {
        let refuse = || {
            Error::invalid(format!(
                "invalid stripe layout `{text}`: expected `{VERSION} STRIPE_UNIT STRIPE_COUNT OBJECT_SIZE`"
            ))
        };
        let numbers: Vec<u64> = text.split(' ').map(str::parse).collect::<Result<_, _>>().map_err(|_| refuse())?;
        let [version, stripe_unit, stripe_count, object_size] = numbers[..] else { return Err(refuse()) };
        if version != u64::from(VERSION) {
            return Err(refuse());
        }
        let layout = Self { stripe_unit, stripe_count, object_size };
        layout.check()?;
        Ok(layout)
    }
}

#[cfg(test)]
mod tests {
    use types::SeededRandom;

    use super::*;

    #[test]
    fn the_drawing_above_is_true() {
        let layout = StripeLayout { stripe_unit: 2, stripe_count: 3, object_size: 4 };
        let places: Vec<(u64, u64)> = (0..14).map(|at| layout.locate(at)).collect();
        assert_eq!(places[..6], [(0, 0), (0, 1), (1, 0), (1, 1), (2, 0), (2, 1)]);
        assert_eq!(places[6..12], [(0, 2), (0, 3), (1, 2), (1, 3), (2, 2), (2, 3)]);
        assert_eq!(places[12..], [(3, 0), (3, 1)]);
        assert_eq!([0, 1, 2, 3, 5, 12, 13, 15, 24].map(|size| layout.object_count(size)), [0, 1, 1, 2, 3, 3, 4, 5, 6]);
    }

    #[test]
    fn every_byte_has_its_own_place_within_the_pieces_counted() {
        tests_kit::for_each_seed(1..2, |seed| {
            let mut random = SeededRandom::new(seed);
            for _ in 0..200 {
                let stripe_unit = 1 + random.below(5);
                let layout = StripeLayout {
                    stripe_unit,
                    stripe_count: 1 + random.below(4),
                    object_size: stripe_unit * (1 + random.below(4)),
                };
                layout.check().unwrap();
                assert_eq!(StripeLayout::parse(&layout.to_text()).unwrap(), layout);
                let size = random.below(200);
                let mut places = std::collections::BTreeSet::new();
                let mut at = 0;
                for extent in layout.extents(0..size) {
                    assert_eq!(extent.whole_offset, at, "{layout:?}");
                    assert!(extent.offset + extent.length <= layout.object_size, "{layout:?} {extent:?}");
                    for byte in 0..extent.length {
                        assert_eq!(layout.locate(at + byte), (extent.piece, extent.offset + byte));
                        assert!(places.insert((extent.piece, extent.offset + byte)), "{layout:?} {extent:?}");
                    }
                    at += extent.length;
                }
                assert_eq!(at, size);
                let highest = places.iter().map(|(piece, _)| piece + 1).max().unwrap_or(0);
                assert_eq!(layout.object_count(size), highest, "{layout:?} of {size}");
            }
        });
    }

    #[test]
    fn refuses_other_versions_and_impossible_cuts() {
        for text in ["2 4 1 4", "1 0 1 4", "1 4 1 6", "1 4 0 4", "1 4 1", "one", "1 4 1 0", "1 134217729 1 134217729"] {
            assert!(StripeLayout::parse(text).is_err(), "{text}");
        }
        assert!(StripeLayout::parse("1 134217728 4096 134217728").is_ok());
    }
}
