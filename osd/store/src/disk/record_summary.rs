//! A record's effect on the allocation, so that a replay need not look up the segments that the record replaced.
//!
//! ```text
//! A    sequence:8 version:1 data_units:v stored_units:v changes    of reference counts, as in `references.rs`
//! ```
//!
//! The summary is optional, and is the last change of its record. Each database batch ends with its own value of this key,
//! so no summary is ever stored, and a program that knows none replays the record correctly.

use types::Result;

use super::{
    allocator::Run,
    changes::{ChangeWriter, Changes},
    codec::{Decoder, encode_varint},
    keys::APPLIED_THROUGH,
    references::{References, encode_runs},
    staging::Effects,
    state::{PackTotals, Space},
};
use crate::key_value::KeyChange;

const VERSION: u8 = 1;

impl Effects {
    /// Visits the changes of reference counts, including the first reference to each allocated block.
    pub fn visit_references(&self, mut visit: impl FnMut(Run, i64)) {
        self.allocated.iter().for_each(|run| visit(*run, 1));
        if self.references.is_empty() {
            return;
        }
        let mut changed: Vec<(u64, i64)> = self.references.iter().map(|(place, change)| (*place, *change)).collect();
        changed.sort_unstable_by_key(|(place, _)| *place);
        for run in changed.chunk_by(|one, next| (one.0 + 1, one.1) == *next) {
            visit(Run { first: run[0].0, count: run.len() as u64 }, run[0].1);
        }
    }

    /// The store's totals with this transaction, which must not be published yet.
    pub fn pack_totals(&self, space: &Space) -> PackTotals {
        let mut totals = space.packs();
        self.packs_made.values().for_each(|(pack, _)| totals.add(pack));
        for (place, pack) in &self.packs_left {
            let change = self.references.get(place).copied().unwrap_or(0);
            if 1 + i64::from(space.shared().further(*place)) + change == 0 {
                totals.remove(pack);
            }
        }
        totals
    }
}

pub(super) fn write_summary(effects: &Effects, packs: PackTotals, changes: &mut ChangeWriter) {
    let mut references = References::default();
    effects.visit_references(|run, change| references.add(run, change));
    let value = |out: &mut Vec<u8>| {
        out.extend(effects.sequence.to_le_bytes());
        out.push(VERSION);
        encode_varint(out, packs.data_units);
        encode_varint(out, packs.stored_units);
        out.extend(encode_runs(&references.sum()));
    };
    changes.put(|out| out.extend_from_slice(APPLIED_THROUGH), value);
}

/// The bytes after the version. A summary of another version counts as absent.
pub(super) fn find_summary(changes: &Changes) -> Option<&[u8]> {
    match changes.iter().last()? {
        KeyChange::Put { key, value } if key == APPLIED_THROUGH => {
            value.get(size_of::<u64>()..)?.strip_prefix(&[VERSION])
        }
        _ => None,
    }
}

/// Adds the changes of a summary to `references`, and returns the totals after its record.
pub(super) fn read_summary(summary: &[u8], references: &mut References) -> Result<PackTotals> {
    let mut decoder = Decoder::new(summary, "summary of a journal record");
    let packs = PackTotals { data_units: decoder.take_varint()?, stored_units: decoder.take_varint()? };
    references.add_encoded(decoder.rest()).map(|()| packs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_fixed() {
        let (mut effects, mut writer) = (Effects::default(), ChangeWriter::default());
        let (new, packs) = (Run { first: 300, count: 2 }, PackTotals { data_units: 8, stored_units: 3 });
        effects.sequence = 7;
        effects.allocated.push(new);
        effects.references.insert(40, -1);
        write_summary(&effects, packs, &mut writer);
        let (changes, mut references) = (writer.finish(&mut Default::default()), References::default());
        let value = b"\x07\0\0\0\0\0\0\0\x01\x08\x03\x28\x01\x01\x83\x02\x02\x02";
        assert_eq!(changes, Changes::of(&[KeyChange::Put { key: "A".into(), value: value[..].into() }]));
        assert_eq!(read_summary(find_summary(&changes).unwrap(), &mut references), Ok(packs));
        assert_eq!(references.sum(), [(Run { first: 40, count: 1 }, -1), (new, 1)]);
    }
}
