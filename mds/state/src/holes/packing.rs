//! The encoding of more holes than a plain list can hold. Since release 6.
//!
//! ```text
//! list:    the largest holes | carriers
//! carrier: a range whose two bounds are each 2^48 plus six bytes of the payload, little-endian
//! payload: shift: u8 | one code for each bound of all holes | zeros
//! ```
//!
//! A code is the distance from the previous bound, or from -1, in units of `1 << shift`. A distance of n + 1 bits is an
//! Elias gamma code: n zeros, a one, and its n low bits. Bytes fill from their lowest bit.
//!
//! Carriers lie beyond the largest file. So an earlier release sees only the largest holes, and its MDS drops the
//! carriers before it grants a write.

use std::{mem, ops::Range};

/// Holes of one file. They take 512 KiB of memory.
const HOLES_MAX: usize = 32_768;
/// Bytes of the payload, whose carriers then take 28 KiB. The inodes of one rename must fit a journal record.
const PAYLOAD_BYTES_MAX: usize = 24 << 10;
const BOUND_BYTES: usize = 6;
const CARRIER_MARK: u64 = 1 << (8 * BOUND_BYTES);

pub(super) fn is_carrier(range: &Range<u64>) -> bool {
    range.start >= CARRIER_MARK
}

pub(super) fn fits(holes: &[Range<u64>]) -> bool {
    let bits = distances(holes, common_shift(holes)).map(|distance| 2 * distance.max(1).ilog2() as usize + 1);
    holes.len() <= HOLES_MAX && bits.sum::<usize>().div_ceil(8) < PAYLOAD_BYTES_MAX
}

fn common_shift(holes: &[Range<u64>]) -> u32 {
    holes.iter().fold(CARRIER_MARK, |bits, hole| bits | hole.start | hole.end).trailing_zeros()
}

/// A bound that does not ascend has the distance zero.
fn distances(holes: &[Range<u64>], shift: u32) -> impl Iterator<Item = u64> {
    let bounds = holes.iter().flat_map(|hole| [hole.start, hole.end]);
    let (positions, mut previous) = (bounds.map(move |bound| (bound >> shift).wrapping_add(1)), 0);
    positions.map(move |position| position.saturating_sub(mem::replace(&mut previous, position)))
}

/// Returns the carriers, or `None` unless the bounds ascend.
pub(super) fn pack(holes: &[Range<u64>]) -> Option<Vec<Range<u64>>> {
    let (shift, mut bounds) = (common_shift(holes), Vec::new());
    let (mut pending, mut filled) = (u128::from(shift), 8);
    for distance in distances(holes, shift) {
        let width = distance.checked_ilog2()? as usize;
        let top = 1_u64 << width;
        for (bits, count) in [(top, width + 1), (distance - top, width)] {
            pending |= u128::from(bits) << filled;
            filled += count;
            while filled >= 8 * BOUND_BYTES {
                bounds.push(CARRIER_MARK | u64::try_from(pending % u128::from(CARRIER_MARK)).ok()?);
                (pending, filled) = (pending >> (8 * BOUND_BYTES), filled - 8 * BOUND_BYTES);
            }
        }
    }
    bounds.extend((filled > 0).then_some(CARRIER_MARK | u64::try_from(pending).ok()?));
    Some(bounds.chunks(2).map(|pair| pair[0]..pair.get(1).copied().unwrap_or(CARRIER_MARK)).collect())
}

pub(super) fn unpack(carriers: &[Range<u64>]) -> Option<Vec<Range<u64>>> {
    let bounds = carriers.iter().flat_map(|carrier| [carrier.start, carrier.end]);
    let mut bytes: Vec<u8> = bounds.flat_map(|bound| bound.to_le_bytes().into_iter().take(BOUND_BYTES)).collect();
    let length = Some(bytes.len()).filter(|&length| length <= PAYLOAD_BYTES_MAX)?;
    bytes.extend([0; 16]);
    let peek = |at: usize| Some(u128::from_le_bytes(*bytes.get(at / 8..)?.first_chunk()?) >> (at % 8));
    let (unit, mut at, mut position) = (1_u64.checked_shl(bytes[0].into())?, 8, 0_u64);
    let (mut holes, mut start) = (Vec::new(), None);
    while let width @ ..48 = peek(at)?.trailing_zeros() as usize {
        let top = 1_u128 << width;
        position += u64::try_from(top | (peek(at + width + 1)? & (top - 1))).ok()?;
        at += 2 * width + 1;
        let bound = (position - 1).checked_mul(unit).filter(|&bound| bound < CARRIER_MARK)?;
        match start.take() {
            Some(start) => holes.push(start..bound),
            None => start = Some(bound),
        }
    }
    (start.is_none() && peek(at)? == 0 && at.div_ceil(8).next_multiple_of(2 * BOUND_BYTES) == length).then_some(holes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn carriers(payloads: &[u64]) -> Vec<Range<u64>> {
        payloads.iter().map(|payload| CARRIER_MARK + payload..CARRIER_MARK).collect()
    }

    #[test]
    fn the_payload_keeps_its_bytes() {
        // The shift is 2, and the distances are 2, 1, 5 and 3.
        let holes = vec![4..8, 28..40];
        assert_eq!(pack(&holes), Some(carriers(&[0x0c_ca_02])));
        assert_eq!(unpack(&carriers(&[0x0c_ca_02])), Some(holes));
    }

    #[test]
    fn malformed_payloads_are_refused() {
        for payloads in [&[0x0c_ca_40][..], &[0x0c_ca_2f], &[0xca_02], &[0x0c_ca_02, 0]] {
            assert_eq!(unpack(&carriers(payloads)), None, "{payloads:x?}");
        }
    }

    #[test]
    fn the_holes_that_fit_can_be_unpacked() {
        // Each hole takes 2 bits, or 22.
        for (stride, most) in [(2, HOLES_MAX), (1025, 8937)] {
            let holes: Vec<_> = (0..).map(|at: u64| at * stride..at * stride + 1).take(most + 1).collect();
            assert!(fits(&holes[..most]) && !fits(&holes));
            assert_eq!(unpack(&pack(&holes[..most]).unwrap()).unwrap(), holes[..most]);
        }
    }
}
