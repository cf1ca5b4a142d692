//! A record's metadata changes, in one piece of memory: as the journal has them, with a list that points into it.
//!
//! ```text
//! change   1 key:counted value:counted | 2 key:counted | 3 begin:counted end:counted
//! ```
//!
//! What is carried out is read from what was written, just as when the journal is replayed. And thousands of records that wait
//! to be carried out are thousands of pieces of memory, not tens of thousands.

use std::{collections::HashSet, ops::Deref, slice};

use bytes::Bytes;
use foldhash::fast::RandomState;
use types::Result;

use super::codec::{Decoder, encode_counted_with};
use crate::key_value::KeyChange;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const DELETE_RANGE: u8 = 3;

/// Room made at once for a list, whatever damaged bytes say of its length.
const USUAL_COUNT_MAX: usize = 16;
/// Room made at once for the bytes of a new record.
const USUAL_BYTES_MAX: usize = 1024;

/// The changes of one record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Changes {
    list: Vec<KeyChange>,
    encoded: Bytes,
}

impl Changes {
    #[cfg(test)]
    pub fn of(list: &[KeyChange]) -> Self {
        let mut writer = ChangeWriter::default();
        list.iter().for_each(|change| writer.add(change));
        writer.to_changes()
    }

    /// Takes so many off the front.
    pub fn take(decoder: &mut Decoder, count: usize) -> Result<Self> {
        let encoded = decoder.remaining().clone();
        let mut list = Vec::with_capacity(count.min(USUAL_COUNT_MAX));
        for _ in 0..count {
            list.push(match decoder.take_u8()? {
                PUT => KeyChange::Put { key: decoder.take_counted()?, value: decoder.take_counted()? },
                DELETE => KeyChange::Delete { key: decoder.take_counted()? },
                DELETE_RANGE => KeyChange::DeleteRange { begin: decoder.take_counted()?, end: decoder.take_counted()? },
                _ => return Err(decoder.refuse("a change is of no known kind")),
            });
        }
        let length = encoded.len() - decoder.remaining().len();
        Ok(Self { list, encoded: encoded.slice(..length) })
    }

    /// Their form in the journal.
    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Those that are still to be carried out.
    pub fn retain(&mut self, is_kept: impl FnMut(&KeyChange) -> bool) {
        self.list.retain(is_kept);
    }
}

impl Deref for Changes {
    type Target = [KeyChange];
    fn deref(&self) -> &[KeyChange] {
        &self.list
    }
}

/// A batch with the effect of these changes, without those whose key is set or removed again.
pub(crate) fn last_of_each_key<'a>(
    changes: impl DoubleEndedIterator<Item = &'a KeyChange> + Clone,
) -> Vec<&'a [KeyChange]> {
    let mut later = HashSet::with_capacity_and_hasher(changes.clone().count(), RandomState::default());
    let kept = changes.rev().filter(|change| match *change {
        KeyChange::Put { key, .. } | KeyChange::Delete { key } => later.insert(&key[..]),
        KeyChange::DeleteRange { .. } => true,
    });
    let mut batch: Vec<_> = kept.map(slice::from_ref).collect();
    batch.reverse();
    batch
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
    pub fn to_changes(&self) -> Changes {
        // Copied, because thousands of them wait: with no more memory than they need.
        let mut decoder = Decoder::new(Bytes::copy_from_slice(&self.out), "changes of a new record");
        Changes::take(&mut decoder, self.count).expect("they were written just above")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_change_of_a_key_is_in_a_batch() {
        let put = |key: &'static str| KeyChange::Put { key: key.into(), value: Bytes::new() };
        let range = KeyChange::DeleteRange { begin: "a".into(), end: "d".into() };
        let all = [put("a"), put("b"), put("c"), range, put("a"), KeyChange::Delete { key: "b".into() }];
        assert_eq!(last_of_each_key(all.iter()).concat(), all[2..]);
    }

    #[test]
    fn they_lie_in_one_piece_of_memory() {
        let key = |text: &'static str| Bytes::from_static(text.as_bytes());
        let list = [
            KeyChange::Put { key: key("a"), value: Bytes::from(vec![7; 1000]) },
            KeyChange::Delete { key: key("") },
            KeyChange::DeleteRange { begin: key("c"), end: key("d") },
        ];
        let changes = Changes::of(&list);
        assert_eq!(changes[..], list);
        let inside = changes.encoded().as_ptr_range();
        let KeyChange::Put { key, value } = &changes[0] else { panic!("the first is a put") };
        assert!(inside.contains(&key.as_ptr()) && inside.contains(&value.as_ptr()));
        let mut decoder = Decoder::new([changes.encoded(), b"more"].concat().into(), "test");
        assert_eq!(Changes::take(&mut decoder, 3), Ok(changes));
        assert_eq!(decoder.remaining(), &b"more"[..]);
    }
}
