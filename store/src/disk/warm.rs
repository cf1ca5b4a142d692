//! What the writes of a turn will look at, brought into the processor's cache side by side (decision 0143).
//!
//! A write finds its header, by that its segment, by that its unit's place: each step waits for memory, and the next write begins
//! too much later for the processor to wait for both at once. Taking one step for all of them, it does. Nothing is changed, and nothing
//! relies on it.

use std::hint::black_box;

use types::{StoreOp, Transaction, limits::OBJECT_BYTES_MAX};

use super::{few::Few, staging::locate, state::State};

/// Writes looked at together: about as many as the processor waits for at once.
const TOGETHER: usize = 32;

/// Looks at what the first writes of these transactions begin with.
pub(crate) fn warm<'a>(state: &State, transactions: impl Iterator<Item = &'a Transaction>) {
    let writes = transactions.flat_map(|transaction| &transaction.ops).filter_map(|op| match op {
        // Nobody has checked them yet.
        StoreOp::Write { object, offset, .. } if *offset < OBJECT_BYTES_MAX => Some((object, locate(*offset))),
        _ => None,
    });
    let headers = step(writes.take(TOGETHER), |(object, place)| {
        black_box(state.changes_of(object));
        Some((state.headers.peek(object)?.as_deref()?, place))
    });
    let keys = step(headers, |(header, (index, unit, _))| {
        black_box((header.size, header.xattrs.iter().len()));
        Some(((header.number, index), unit))
    });
    let segments = step(keys.iter(), |(key, unit)| Some((state.segments.peek(key)?, *unit)));
    keys.iter().for_each(|(key, _)| _ = black_box(state.overlay.has_segment(*key)));
    let places = step(segments.iter(), |(segment, unit)| Some(segment.unit(*unit).place));
    segments.iter().for_each(|(segment, _)| segment.warm());
    places.iter().for_each(|place| _ = black_box(state.unwritten.newest(*place)));
}

/// Takes a step for all, before the next is taken for any.
fn step<T, U>(all: impl IntoIterator<Item = T>, take: impl FnMut(T) -> Option<U>) -> Few<U, TOGETHER> {
    all.into_iter().filter_map(take).collect()
}

#[cfg(test)]
mod tests {
    use types::{ObjectId, ObjectName, PoolId};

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
        warm(&engine.state(), [0, 5000, OBJECT_BYTES_MAX - 1, u64::MAX].map(write).iter());
        assert_eq!((engine.counts().headers, engine.counts().segments), (before.headers, before.segments));
    }
}
