//! Replies of the transmission phase, simple or structured.

use std::ops::Range;

use bytes::{BufMut, Bytes};

use crate::{
    negotiation::{ALLOCATION_CONTEXT_ID, shortened},
    request::{Agreement, Failure, Request},
};

const SIMPLE_MAGIC: u32 = 0x6744_6698;
const STRUCTURED_MAGIC: u32 = 0x668e_33ef;
const FLAG_DONE: u16 = 1;

const TYPE_NONE: u16 = 0;
const TYPE_OFFSET_DATA: u16 = 1;
const TYPE_BLOCK_STATUS: u16 = 5;
const TYPE_ERROR: u16 = 1 << 15 | 1;

/// The `base:allocation` state of a range that is unallocated and reads as zeroes.
const STATE_HOLE_AND_ZERO: u32 = 3;
/// Extents in one block status reply; the client asks again for the rest.
pub(crate) const EXTENTS_MAX: usize = 8192;

/// The result of a successful request.
#[derive(Debug)]
pub(crate) enum Outcome {
    Done,
    Data(Bytes),
    /// Consecutive extents from the request's offset, each a length and a state.
    Extents(Vec<(u32, u32)>),
}

impl Outcome {
    /// The first `extents_max` extents of `range`, given its allocated parts in ascending order.
    pub fn block_status(
        range: Range<u64>,
        allocated: impl IntoIterator<Item = Range<u64>>,
        extents_max: usize,
    ) -> Self {
        let mut extents: Vec<(u32, u32)> = Vec::new();
        let mut position = range.start;
        let mut extend_to = |end: u64, state: u32| {
            let end = end.clamp(position, range.end);
            let length = u32::try_from(end - position).expect("a request's length has 32 bits");
            position = end;
            match extents.last_mut() {
                Some((last_length, last_state)) if *last_state == state => *last_length += length,
                _ if length > 0 => extents.push((length, state)),
                _ => {}
            }
        };
        for part in allocated {
            extend_to(part.start, STATE_HOLE_AND_ZERO);
            extend_to(part.end, 0);
        }
        extend_to(range.end, STATE_HOLE_AND_ZERO);
        extents.truncate(extents_max);
        Self::Extents(extents)
    }
}

/// An encoded reply. The data of a read is kept apart, so it is not copied.
#[derive(Debug)]
pub(crate) struct Reply {
    pub head: Vec<u8>,
    pub data: Bytes,
}

impl Reply {
    pub fn new(request: &Request, result: Result<Outcome, Failure>, agreement: &Agreement) -> Self {
        let (mut head, mut fields, mut data) = (Vec::with_capacity(28), Vec::new(), Bytes::new());
        let errno = result.as_ref().err().map_or(0, |failure| failure.errno as u32);
        let kind = match result {
            Ok(Outcome::Data(bytes)) if !bytes.is_empty() => {
                fields.put_u64(request.offset);
                data = bytes;
                TYPE_OFFSET_DATA
            }
            Ok(Outcome::Done | Outcome::Data(_)) => TYPE_NONE,
            Ok(Outcome::Extents(extents)) => {
                fields.put_u32(ALLOCATION_CONTEXT_ID);
                for (length, state) in extents {
                    fields.put_u32(length);
                    fields.put_u32(state);
                }
                TYPE_BLOCK_STATUS
            }
            Err(failure) => {
                let message = shortened(&failure.message);
                fields.put_u32(errno);
                fields.put_u16(u16::try_from(message.len()).expect("the message was shortened"));
                fields.put_slice(message.as_bytes());
                TYPE_ERROR
            }
        };
        if agreement.has_structured_replies {
            head.put_u32(STRUCTURED_MAGIC);
            head.put_u16(FLAG_DONE);
            head.put_u16(kind);
            head.put_u64(request.cookie);
            head.put_u32(u32::try_from(fields.len() + data.len()).expect("reads are limited to 32 MiB"));
            head.extend(fields);
        } else {
            head.put_u32(SIMPLE_MAGIC);
            head.put_u32(errno);
            head.put_u64(request.cookie);
        }
        Self { head, data }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extents(range: Range<u64>, allocated: &[(u64, u64)], extents_max: usize) -> Vec<(u32, u32)> {
        match Outcome::block_status(range, allocated.iter().map(|&(start, end)| start..end), extents_max) {
            Outcome::Extents(extents) => extents,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn block_status_covers_exactly_the_range_and_merges_neighbours() {
        assert_eq!(extents(10..50, &[], 9), [(40, 3)]);
        assert_eq!(extents(10..50, &[(0, 20), (20, 25), (30, 40)], 9), [(15, 0), (5, 3), (10, 0), (10, 3)]);
        assert_eq!(extents(10..50, &[(20, 90)], 9), [(10, 3), (30, 0)]);
        assert_eq!(extents(10..50, &[(10, 20), (20, 25), (30, 40)], 1), [(15, 0)]);
    }
}
