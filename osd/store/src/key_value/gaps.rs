//! Reads a damaged database around its unreadable blocks.
//!
//! A lost block may have replaced or deleted any key between its neighbours. That whole range is a gap, and the older
//! values that other tables hold there are never returned.

use types::{ErrorKind, Result};

use super::{KeyValueView, ReadTier};

/// A key behind all keys of the store.
const END: &[u8] = &[u8::MAX];
/// The end of a gap is searched to this many bytes of a key. Further bytes could only make the gap smaller.
const SEARCHED_BYTES: usize = 96;

/// Keys whose values, and whose existence, are unknown.
pub(crate) type Gap = std::ops::Range<Vec<u8>>;

/// Visits every entry outside the gaps in key order, and returns the gaps.
pub(crate) fn scan_readable(
    view: &dyn KeyValueView,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
) -> Result<Vec<Gap>> {
    let (mut gaps, mut next) = (Vec::new(), Vec::new());
    loop {
        let mut visited = Ok(());
        let scanned = view.scan(&next.clone(), END, ReadTier::Disk, &mut |key, value| {
            key.clone_into(&mut next);
            next.push(0);
            visited = visit(key, value);
            visited.is_ok()
        });
        visited?;
        match scanned {
            Err(error) if error.kind == ErrorKind::Damaged => {
                let end = find_end(view, &next)?;
                gaps.push(std::mem::replace(&mut next, end.clone())..end);
            }
            scanned => return scanned.map(|_| gaps),
        }
    }
}

fn can_scan_from(view: &dyn KeyValueView, key: &[u8]) -> Result<bool> {
    match view.scan(key, END, ReadTier::Disk, &mut |_, _| false) {
        Err(error) if error.kind == ErrorKind::Damaged => Ok(false),
        scanned => scanned.map(|_| true),
    }
}

/// A key behind `start` from which a scan works again. Treating keys as numbers, it widens a step until the step leaves
/// the gap, so that it does not pass over readable entries into another gap, and then bisects.
fn find_end(view: &dyn KeyValueView, start: &[u8]) -> Result<Vec<u8>> {
    let mut inside = start.to_vec();
    inside.resize(SEARCHED_BYTES, 0);
    let (mut end, mut widest) = (END.to_vec(), 0);
    for bit in (0..8 * SEARCHED_BYTES).rev() {
        let key = add_bit(&inside, bit);
        if can_scan_from(view, &key)? {
            (end, widest) = (key, bit);
            break;
        }
        inside = key;
    }
    for bit in widest + 1..8 * SEARCHED_BYTES {
        let key = add_bit(&inside, bit);
        if can_scan_from(view, &key)? { end = key } else { inside = key }
    }
    Ok(end)
}

/// Adds one at a bit, counted from the most significant. Saturates at [`END`].
fn add_bit(key: &[u8], bit: usize) -> Vec<u8> {
    let (mut sum, mut carry) = (key.to_vec(), 0x80 >> (bit % 8));
    for byte in sum[..=bit / 8].iter_mut().rev() {
        let (value, overflows) = byte.overflowing_add(carry);
        (*byte, carry) = (value, overflows.into());
    }
    if carry == 0 { sum } else { END.to_vec() }
}
