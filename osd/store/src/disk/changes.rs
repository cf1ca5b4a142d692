//! A record's metadata changes, as the journal has them.
//!
//! ```text
//! change   1 key:counted value:counted | 2 key:counted | 3 begin:counted end:counted
//! ```
//!
//! What is carried out is read from what was written, just as when the journal is replayed. And thousands of records that wait
//! to be carried out lie one behind the other, as they are written and read.

use std::collections::HashSet;

use bytes::{Bytes, BytesMut};
use foldhash::fast::RandomState;
use types::Result;

use super::{
    codec::{Decoder, encode_counted_with, split_counted},
    keys::meets_headers_or_segments,
};
use crate::key_value::KeyChange;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const DELETE_RANGE: u8 = 3;

/// Room made at once for the bytes of a new record.
const USUAL_BYTES_MAX: usize = 1024;
/// Bytes of a piece of memory that records share: some tens of them.
const SHARED_BYTES: usize = 32 << 10;

/// The changes of one record. Clones share their bytes, of which every change is known to be whole.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Changes {
    encoded: Bytes,
    count: usize,
}

impl Changes {
    #[cfg(test)]
    pub fn of(list: &[KeyChange]) -> Self {
        let mut writer = ChangeWriter::default();
        list.iter().for_each(|change| writer.add(change));
        writer.finish(&mut BytesMut::new())
    }

    /// Takes so many off the front.
    pub fn take(decoder: &mut Decoder, count: usize) -> Result<Self> {
        let mut rest = &decoder.remaining()[..];
        for _ in 0..count {
            match split_change(&mut rest) {
                None => return Err(decoder.refuse("a change has an unknown kind or is truncated")),
                Some(KeyChange::DeleteRange { begin, end }) if meets_headers_or_segments(begin, end) => {
                    return Err(decoder.refuse("a change removes a range with headers or segments"));
                }
                Some(_) => {}
            }
        }
        let length = decoder.remaining().len() - rest.len();
        Ok(Self { encoded: decoder.take_bytes(length)?, count })
    }

    /// How many they are.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Their form in the journal.
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = KeyChange<&[u8]>> {
        self.with_offsets().map(|(_, change)| change)
    }

    /// The same, each with what [`Self::at`] finds it by.
    pub fn with_offsets(&self) -> impl Iterator<Item = (usize, KeyChange<&[u8]>)> {
        changes_in(&self.encoded)
    }

    /// The one that begins here.
    pub fn at(&self, offset: usize) -> KeyChange<&[u8]> {
        split_change(&mut &self.encoded[offset..]).expect("offsets are those of whole changes")
    }
}

fn changes_in(encoded: &[u8]) -> impl Iterator<Item = (usize, KeyChange<&[u8]>)> {
    let mut rest = encoded;
    std::iter::from_fn(move || Some((encoded.len() - rest.len(), split_change(&mut rest)?)))
}

/// Takes a change off the front, if a whole one is there.
fn split_change<'a>(rest: &mut &'a [u8]) -> Option<KeyChange<&'a [u8]>> {
    Some(match *rest.split_off_first()? {
        PUT => KeyChange::Put { key: split_counted(rest)?, value: split_counted(rest)? },
        DELETE => KeyChange::Delete { key: split_counted(rest)? },
        DELETE_RANGE => KeyChange::DeleteRange { begin: split_counted(rest)?, end: split_counted(rest)? },
        _ => return None,
    })
}

/// Leaves a batch its effect, but no change of a key that is set or removed again.
pub(crate) fn keep_last_of_each_key(batch: &mut Vec<KeyChange<&[u8]>>) {
    let mut later = HashSet::with_capacity_and_hasher(batch.len(), RandomState::default());
    batch.reverse();
    batch.retain(|change| match *change {
        KeyChange::Put { key, .. } | KeyChange::Delete { key } => later.insert(key),
        KeyChange::DeleteRange { .. } => true,
    });
    batch.reverse();
}

/// Changes in the making.
#[derive(Default)]
pub(crate) struct ChangeWriter {
    out: Vec<u8>,
    count: usize,
}

impl ChangeWriter {
    pub fn add(&mut self, change: &KeyChange) {
        let copy_of = |bytes| move |out: &mut Vec<u8>| out.extend_from_slice(bytes);
        match change {
            KeyChange::Put { key, value } => self.put(copy_of(key), copy_of(value)),
            KeyChange::Delete { key } => self.delete(copy_of(key)),
            KeyChange::DeleteRange { begin, end } => {
                self.begin(DELETE_RANGE);
                encode_counted_with(&mut self.out, copy_of(begin));
                encode_counted_with(&mut self.out, copy_of(end));
            }
        }
    }

    /// What [`Changes::at`] will find the next one by.
    pub fn next_offset(&self) -> usize {
        self.out.len()
    }

    /// Adds a key with a value; both write themselves.
    pub fn put(&mut self, key: impl FnOnce(&mut Vec<u8>), value: impl FnOnce(&mut Vec<u8>)) {
        self.begin(PUT);
        encode_counted_with(&mut self.out, key);
        encode_counted_with(&mut self.out, value);
    }

    /// Removes a key, which writes itself.
    pub fn delete(&mut self, key: impl FnOnce(&mut Vec<u8>)) {
        self.begin(DELETE);
        encode_counted_with(&mut self.out, key);
    }

    fn begin(&mut self, tag: u8) {
        if self.out.is_empty() {
            self.out.reserve(USUAL_BYTES_MAX);
        }
        self.out.push(tag);
        self.count += 1;
    }

    /// All so far.
    pub fn iter(&self) -> impl Iterator<Item = KeyChange<&[u8]>> {
        changes_in(&self.out).map(|(_, change)| change)
    }

    /// Copies them behind those of the record before, where there is room.
    pub fn finish(self, memory: &mut BytesMut) -> Changes {
        if self.out.len() > SHARED_BYTES / 4 {
            return Changes { encoded: self.out.into_boxed_slice().into(), count: self.count };
        }
        if memory.capacity() < self.out.len() {
            *memory = BytesMut::with_capacity(SHARED_BYTES);
        }
        memory.extend_from_slice(&self.out);
        Changes { encoded: memory.split().freeze(), count: self.count }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_value::batch_of;

    fn all_kinds(value_bytes: usize) -> [KeyChange; 3] {
        [
            KeyChange::Put { key: "a".into(), value: vec![7; value_bytes].into() },
            KeyChange::Delete { key: "".into() },
            KeyChange::DeleteRange { begin: "c".into(), end: "d".into() },
        ]
    }

    #[test]
    fn only_the_last_change_of_a_key_is_in_a_batch() {
        let put = |key: &'static str| KeyChange::Put { key: key.into(), value: Bytes::new() };
        let range = KeyChange::DeleteRange { begin: "a".into(), end: "d".into() };
        let all = [put("a"), put("b"), put("c"), range, put("a"), KeyChange::Delete { key: "b".into() }];
        let mut batch = batch_of(&all);
        keep_last_of_each_key(&mut batch);
        assert_eq!(batch, batch_of(&all[2..]));
    }

    #[test]
    fn they_are_found_again_in_order_and_by_offset_but_not_when_cut() {
        let list = all_kinds(1000);
        let changes = Changes::of(&list);
        assert!(changes.iter().eq(batch_of(&list)));
        assert!(changes.with_offsets().all(|(offset, change)| changes.at(offset) == change));
        for length in 0..changes.encoded().len() {
            assert!(Changes::take(&mut Decoder::new(changes.encoded().slice(..length), "test"), 3).is_err());
        }
        let mut decoder = Decoder::new([changes.encoded(), &b"more"[..]].concat().into(), "test");
        assert_eq!(Changes::take(&mut decoder, 3), Ok(changes));
        assert_eq!(decoder.remaining(), &b"more"[..]);
    }

    #[test]
    fn a_removal_that_no_store_writes_is_damage() {
        let changes = Changes::of(&[KeyChange::DeleteRange { begin: "A".into(), end: "Z".into() }]);
        let taken = Changes::take(&mut Decoder::new(changes.encoded().clone(), "test"), 1);
        assert_eq!(taken.map_err(|error| error.kind), Err(types::ErrorKind::Damaged));
    }

    #[test]
    fn small_records_lie_one_behind_the_other() {
        let mut memory = BytesMut::new();
        let [first, large, second] = [100, SHARED_BYTES, 100].map(|bytes| {
            let mut writer = ChangeWriter::default();
            all_kinds(bytes).iter().for_each(|change| writer.add(change));
            writer.finish(&mut memory)
        });
        assert_eq!(first.encoded().as_ptr_range().end, second.encoded().as_ptr());
        assert!(large.iter().eq(batch_of(&all_kinds(SHARED_BYTES))));
    }
}
