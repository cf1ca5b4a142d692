//! Stores the equal segments of clones once (decision 0613).
//!
//! Operations see only private segments: staging a shared segment unlinks the object from it. When the transaction
//! finishes, the staged segments that equal a shared segment or each other are linked again.
//!
//! ```text
//! H number:8 slot:4    count:4    the number of headers that link to the segment with this key
//! ```
//!
//! Invariants
//! 1. No transaction changes a shared segment, and its key is never used again. A cached copy is thus always right.
//! 2. A stored segment is one reference to each of its blocks, however many headers link to it. During a transaction, so
//!    is each staged segment, and a shared segment without links is none.
//! 3. A segment whose count is lost is never freed. `fsck --repair` restores the count.
//!
//! The headers, segments and counts of a transaction are one journal record, so a crash keeps all or none of them.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use bytes::Bytes;
use types::Error;

use super::{
    codec::encoded,
    few::Few,
    keys::{encode_segment_key, link_count_key},
    links::{SegmentKey, index_of_slot},
    object::{COPY_BYTES_MAX, Segment},
    sources::{Sources, Stop},
    staging::{Effects, Staging},
};
use crate::key_value::KeyChange;

/// A shared segment that a transaction has touched. A count of `None` is lost.
pub(crate) struct SharedSegment {
    mapping: Arc<Segment>,
    stored_count: Option<u32>,
    count: Option<u32>,
}

/// Returns `None` if the count is missing or invalid.
pub(crate) fn decode_link_count(value: Option<&[u8]>) -> Option<u32> {
    Some(u32::from_le_bytes(value?.try_into().ok()?)).filter(|count| *count > 0)
}

pub(crate) fn plan_link_count(key: SegmentKey, count: u32) -> KeyChange {
    match count {
        0 => KeyChange::Delete { key: link_count_key(key) },
        _ => KeyChange::Put { key: link_count_key(key), value: Bytes::copy_from_slice(&count.to_le_bytes()) },
    }
}

impl Effects {
    /// Replaces one link to a shared segment by a staged copy.
    pub fn unlink(&mut self, key: SegmentKey, mapping: &Arc<Segment>, sources: &Sources<'_>) -> Result<(), Stop> {
        let shared = match self.shared_segments.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let count = sources.link_count(key)?;
                entry.insert(SharedSegment { mapping: Arc::clone(mapping), stored_count: count, count })
            }
        };
        if shared.count == Some(0) {
            let (number, slot) = key;
            return Err(Stop::Refused(Error::damaged(format!(
                "segment {slot} of object number {number} has more links than its count; run `ika store fsck --repair`"
            ))));
        }
        shared.count = shared.count.map(|count| count - 1);
        if shared.count != Some(0) {
            self.refer_all(mapping, 1);
        }
        Ok(())
    }

    /// Replaces `copies` equal staged segments by links.
    fn link(&mut self, key: SegmentKey, mapping: &Arc<Segment>, copies: u32) {
        let new = || SharedSegment { mapping: Arc::clone(mapping), stored_count: Some(0), count: Some(0) };
        let shared = self.shared_segments.entry(key).or_insert_with(new);
        let was_unlinked = shared.count == Some(0);
        shared.count = shared.count.map(|count| count + copies);
        if was_unlinked {
            // Also if it is stored already: a block may have been overwritten in place with the same checksum, and a
            // replay writes back only the blocks of segments that are in the journal.
            self.changes.put(|out| encode_segment_key(key.0, key.1, out), |out| mapping.encode(out));
        }
        self.refer_all(mapping, i64::from(was_unlinked) - i64::from(copies));
    }

    fn write_link_counts(&mut self) {
        for (key, shared) in &self.shared_segments {
            let Some(count) = shared.count.filter(|_| shared.count != shared.stored_count) else { continue };
            self.changes.add(&plan_link_count(*key, count));
            if count == 0 {
                self.changes.delete(|out| encode_segment_key(key.0, key.1, out));
            }
        }
    }
}

/// A segment's index and its encoding.
type Content = (u32, Bytes);

fn content(index: u32, mapping: &Segment) -> Content {
    (index, encoded(|out| mapping.encode(out)))
}

impl Staging {
    /// Decides the link of each staged segment. All data must be placed. Only `may_create` adds shared segments.
    pub fn link_equal_segments(&mut self, may_create: bool) {
        let known = self.effects.shared_segments.iter();
        let known: BTreeMap<Content, SegmentKey> =
            known.map(|(key, shared)| (content(index_of_slot(key.1), &shared.mapping), *key)).collect();
        let mut equal = BTreeMap::<Content, Few<usize, 2>>::new();
        for (position, object) in self.objects.iter().enumerate() {
            for (index, staged) in &object.segments {
                equal.entry(content(*index, &staged.mapping)).or_default().push(position);
            }
        }
        let mut generations = BTreeMap::new();
        for (content, members) in equal {
            let (index, first) = (content.0, &mut self.objects[members[0]]);
            let mapping = Arc::clone(&first.segments[&index].mapping);
            let is_in_header = index == 0 && content.1.len() <= COPY_BYTES_MAX;
            let link = match (known.get(&content), &mut first.header) {
                _ if mapping.is_empty() || is_in_header => None,
                (Some(key), _) => Some(*key),
                (None, Some(header)) if may_create && members.len() > 1 => {
                    let slots = *generations.entry(header.number).or_insert_with(|| header.links.begin_generation());
                    slots.map(|slots| (header.number, slots + index))
                }
                (None, _) => None,
            };
            if let Some(key) = link {
                self.effects.link(key, &mapping, u32::try_from(members.len()).expect("the objects are in memory"));
            }
            for member in members {
                let staged = self.objects[member].segments.get_mut(&index).expect("it was listed above");
                staged.changed |= std::mem::replace(&mut staged.link, link) != link;
            }
        }
        self.effects.write_link_counts();
        self.effects.references.retain(|_, change| *change != 0);
    }
}
