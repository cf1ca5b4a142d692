//! What the writes or reads of a turn will look at, brought into the processor's cache side by side
//! (docs/internals/tuning.md#cache-misses and #deferred-work).
//!
//! Each finds its header, by that its segment, by that its unit's place: each step waits for memory, and the next one begins
//! too much later for the processor to wait for both at once. Taking one step for all of them, it does. Nothing is changed, and nothing
//! relies on it.

use std::hint::black_box;

use types::{ObjectId, StoreOp, StoreRead, Transaction, limits::OBJECT_BYTES_MAX};

use super::{
    few::Few,
    object::{Outline, Segment},
    staging::locate,
    state::State,
};

/// Writes or reads looked at together: about as many as the processor waits for at once.
const TOGETHER: usize = 32;

/// What the headers of some objects lead to.
struct Found<'a> {
    /// Those that lie in the cache by themselves, with their keys.
    segments: Few<((u64, u32), &'a Segment), TOGETHER>,
    /// Where the units are on the device.
    places: Few<u64, TOGETHER>,
}

/// Looks at what the first writes of these transactions begin with.
pub(crate) fn warm_writes<'a>(state: &State, transactions: impl Iterator<Item = &'a Transaction>) {
    let writes = transactions.flat_map(|transaction| &transaction.ops).filter_map(|op| match op {
        StoreOp::Write { object, offset, .. } => Some((object, *offset)),
        _ => None,
    });
    let Found { segments, .. } = find(state, writes);
    segments.iter().for_each(|(key, _)| _ = black_box(state.overlay.has_segment(*key)));
    segments.iter().for_each(|(_, segment)| segment.warm());
}

/// Looks at what the first reads of data among these begin with.
pub(crate) fn warm_reads<'a>(state: &State, reads: impl Iterator<Item = &'a StoreRead>) {
    let reads = reads.filter_map(|read| match read {
        StoreRead::Data { object, extent } | StoreRead::Unchecked { object, extent } => Some((object, extent.offset)),
        _ => None,
    });
    let units = step(find(state, reads).places, |place| state.caches.guess_unit(place));
    units.iter().for_each(|bytes| _ = black_box(bytes.first().copied()));
}

/// The units at these offsets of objects, as far as memory tells of them.
fn find<'a, 'b>(state: &'a State, wanted: impl Iterator<Item = (&'b ObjectId, u64)>) -> Found<'a> {
    // Nobody has checked them yet.
    let wanted = wanted.filter(|(_, offset)| *offset < OBJECT_BYTES_MAX).take(TOGETHER);
    let headers = step(wanted, |(object, offset)| {
        black_box((state.caches.changes_of(object), state.intake.ticket_for(Some(object))));
        Some((state.caches.metadata().guess_header(object)?, offset))
    });
    headers.iter().for_each(|(header, _)| header.warm());
    let mut places = Few::new();
    let entries = step(headers, |(header, offset)| {
        let (_, encoded) = header.parts();
        let (outline, _) = Outline::decode(Some(encoded).filter(|encoded| !encoded.is_empty())?).ok()?;
        let (index, unit, _) = locate(offset);
        if let Some(copy) = outline.copy_of(index) {
            places.push(Segment::decode(copy).ok()?.unit(unit).place);
            return None;
        }
        Some(((outline.number, index), state.caches.metadata().guess_segment(outline.number, index)?, unit))
    });
    let segments = step(&entries, |(key, segment, _)| Some((*key, &***segment)));
    places.extend(entries.iter().map(|(_, segment, unit)| segment.unit(*unit).place));
    places.iter().for_each(|place| _ = black_box(state.write_back.journaled_bytes(*place)));
    Found { segments, places }
}

/// Takes a step for all, before the next is taken for any.
fn step<T, U>(all: impl IntoIterator<Item = T>, take: impl FnMut(T) -> Option<U>) -> Few<U, TOGETHER> {
    all.into_iter().filter_map(take).collect()
}

#[cfg(test)]
mod tests {
    use types::{Extent, ObjectName, PoolId};

    use super::{
        super::{
            state::Change,
            tests::{formatted, open},
        },
        *,
    };

    #[test]
    fn no_offset_is_a_reason_to_panic_and_no_look_counts_as_a_use() {
        let (device, keys) = formatted(8 << 20);
        let engine = open(&device.into(), &keys.into()).expect("open");
        let object = ObjectId::head(PoolId(1), 7, ObjectName::new("a"));
        let write = |offset| Transaction::of(vec![StoreOp::Write { object: object.clone(), offset, data: "a".into() }]);
        engine.submit(Change::Objects(write(0)), Box::new(drop));
        let before = engine.counts();
        let read = |offset| StoreRead::Data { object: object.clone(), extent: Extent { offset, length: 1 } };
        let offsets = [0, 5000, OBJECT_BYTES_MAX - 1, u64::MAX];
        warm_writes(&engine.state(), offsets.map(write).iter());
        warm_reads(&engine.state(), offsets.map(read).iter());
        assert_eq!(engine.counts(), before);
    }
}
