//! Journal groups: what one device write and one flush make durable together.
//!
//! ```text
//! group    0  magic            8  "ikagroup"        40  sequence_first  8
//!          8  crc              4  of 12..meta_bytes 48  record_count    4
//!         12  version          2                    52  meta_bytes      4  header and records
//!         14  oldest_reader    2                    56  payload_units   4
//!         16  store_uuid      16                    60  -               4
//!         32  position         8                    64  flushed_through 8
//!         72  generation       8                    80  -              16
//!         96  records, then zeroes to a multiple of 4 KiB, then the payload units
//!
//! record   length:4 sequence:8 change_count:4 unit_count:4 run_count:4
//!          changes  as in `changes.rs`, or
//!                   4 length:8 run_count:4         they are outside, in so many of the last runs
//!          units    place:8 crc:4                     bytes are in the group's payload, in this order
//!          runs     place:8 count:4 crc:4*count       bytes are on the device, at their place
//!
//! outside  change_count:4 changes                    `length` bytes, then zeroes to the end of the last unit
//! ```
//!
//! A transaction may change more metadata than a record of the ring holds: the clone of an object has all its omap. Such
//! changes lie outside of the ring, in units of the data area that are free again once no replay can ask for them.
//!
//! `position` counts bytes since the store was formatted; modulo the ring's size it is the place. So a group of an
//! earlier lap is never taken for one of this lap. The checksum covers what must be believed to go on (header and
//! records). Payload has checksums of its own: a bad unit damages one object, a bad record stops the store
//! (docs/internals/invariants.md#torn-tail). Payload is aligned, so that it is written back from this same memory.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use types::{Result, StoreUuid, Uuid};

use super::{changes::Changes, codec::Decoder, few::Few, pieces::Pieces};
use crate::{
    device::{DEVICE_ALIGNMENT, SlabPiece, Slabs},
    object_store::CommitCallback,
};

/// Bytes of a group's header.
pub(crate) const GROUP_HEADER_BYTES: usize = 96;
const MAGIC: &[u8; 8] = b"ikagroup";
const VERSION: u16 = 1;
const CRC_END: usize = 12;
const RECORD_HEADER_BYTES: usize = 24;
/// The kind of change that says that all changes are outside, and its bytes.
const OUTSIDE_TAG: u8 = 4;
const OUTSIDE_BYTES: usize = 13;

const _: () = assert!(GROUP_HEADER_BYTES < DEVICE_ALIGNMENT);

/// A unit whose new bytes ride in the journal and are written to their place later.
#[derive(Debug, Clone)]
pub(crate) struct JournaledUnit {
    pub place: u64,
    pub crc: u32,
    pub data: Bytes,
    /// Whether the place was free before, so that the bytes may as well go straight to it. Not written.
    pub is_new: bool,
    /// Its number among those that wait to be written back, once it is published. Not written.
    pub version: u64,
}

/// Freshly allocated units whose bytes go straight to their place.
#[derive(Debug, Clone)]
pub(crate) struct DirectRun {
    pub place: u64,
    pub crcs: Few<u32>,
    /// By place; empty in records read from the journal.
    pub data: Pieces,
}

/// Where changes lie that are too many for the ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outside {
    /// Their encoded bytes.
    pub length: u64,
    /// How many of the record's last runs hold them.
    pub run_count: u32,
}

/// A transaction as it is written: physical, and the same whether run or replayed
/// (docs/internals/invariants.md#physical-records).
#[derive(Default)]
pub(crate) struct Record {
    pub sequence: u64,
    /// None in records read from the journal whose changes are outside, until they are fetched.
    pub changes: Changes,
    pub outside: Option<Outside>,
    pub units: Few<JournaledUnit>,
    pub runs: Few<Arc<DirectRun>>,
    /// Units that nothing refers to any more once this record is carried out. Not written: metadata tells it.
    pub freed: Vec<u64>,
    /// Who waits for it.
    pub done: Option<CommitCallback>,
}

impl Record {
    /// Bytes it takes among a group's records.
    pub fn meta_bytes(&self) -> usize {
        let changes = if self.outside.is_some() { OUTSIDE_BYTES } else { self.changes.encoded().len() };
        let runs: usize = self.runs.iter().map(|run| 12 + 4 * run.crcs.len()).sum();
        RECORD_HEADER_BYTES + changes + 12 * self.units.len() + runs
    }

    /// Whether it writes to the data area.
    pub fn has_data(&self) -> bool {
        !self.units.is_empty() || !self.runs.is_empty()
    }

    /// The runs that hold its changes.
    pub fn outside_runs(&self) -> &[Arc<DirectRun>] {
        let count = self.outside.map_or(0, |outside| outside.run_count as usize);
        &self.runs[self.runs.len() - count..]
    }

    /// The form of changes outside of the ring.
    pub fn encode_outside(&self) -> Vec<u8> {
        [&length_word(self.changes.count())[..], self.changes.encoded()].concat()
    }

    /// Takes the changes that were outside.
    pub fn decode_outside(&mut self, bytes: Bytes) -> Result<()> {
        let mut decoder = Decoder::new(bytes, "changes of a large journal record");
        let count = decoder.take_u32()? as usize;
        self.changes = Changes::take(&mut decoder, count)?;
        if decoder.is_empty() { Ok(()) } else { Err(decoder.refuse("it is longer than its stated length")) }
    }

    /// Bytes it takes in the ring, at most.
    pub fn ring_bytes(&self) -> usize {
        self.meta_bytes() + self.units.len() * DEVICE_ALIGNMENT
    }

    /// Fills [`Self::meta_bytes`] of the room, and takes them off it.
    fn encode(&self, out: &mut &mut [u8]) {
        out.put_slice(&length_word(self.meta_bytes()));
        out.put_u64_le(self.sequence);
        let change_count = if self.outside.is_some() { 1 } else { self.changes.count() };
        for count in [change_count, self.units.len(), self.runs.len()] {
            out.put_slice(&length_word(count));
        }
        match self.outside {
            Some(Outside { length, run_count }) => {
                out.put_u8(OUTSIDE_TAG);
                out.put_u64_le(length);
                out.put_u32_le(run_count);
            }
            None => out.put_slice(self.changes.encoded()),
        }
        for unit in &self.units {
            out.put_u64_le(unit.place);
            out.put_u32_le(unit.crc);
        }
        for run in &self.runs {
            out.put_u64_le(run.place);
            out.put_slice(&length_word(run.crcs.len()));
            run.crcs.iter().for_each(|crc| out.put_u32_le(*crc));
        }
    }

    fn decode(decoder: &mut Decoder) -> Result<Self> {
        decoder.take_u32()?;
        let mut record = Self { sequence: decoder.take_u64()?, ..Self::default() };
        let change_count = decoder.take_u32()?;
        let unit_count = decoder.take_u32()?;
        let run_count = decoder.take_u32()?;
        if change_count == 1 && decoder.peek() == Some(OUTSIDE_TAG) {
            decoder.take_u8()?;
            record.outside = Some(Outside { length: decoder.take_u64()?, run_count: decoder.take_u32()? });
        } else {
            record.changes = Changes::take(decoder, change_count as usize)?;
        }
        for _ in 0..unit_count {
            let (place, crc) = (decoder.take_u64()?, decoder.take_u32()?);
            record.units.push(JournaledUnit { place, crc, data: Bytes::new(), is_new: false, version: 0 });
        }
        for _ in 0..run_count {
            let place = decoder.take_u64()?;
            let mut crcs = Few::new();
            for _ in 0..decoder.take_u32()? {
                crcs.push(decoder.take_u32()?);
            }
            record.runs.push(Arc::new(DirectRun { place, crcs, data: Pieces::default() }));
        }
        if record.outside.is_some_and(|outside| outside.run_count > run_count) {
            return Err(decoder.refuse("its changes are in more runs than it has"));
        }
        Ok(record)
    }
}

fn length_word(length: usize) -> [u8; 4] {
    u32::try_from(length).expect("a group is bounded by an eighth of a ring, far below 4 GiB").to_le_bytes()
}

/// What a group's header says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupHeader {
    pub store_uuid: StoreUuid,
    pub position: u64,
    pub sequence_first: u64,
    pub record_count: u32,
    pub meta_bytes: usize,
    pub payload_units: usize,
    pub flushed_through: u64,
    pub generation: u64,
}

impl GroupHeader {
    /// The header of a group with these records, its lengths counted.
    pub fn of(
        records: &[Record],
        store_uuid: StoreUuid,
        generation: u64,
        position: u64,
        sequence_first: u64,
        flushed_through: u64,
    ) -> Self {
        Self {
            store_uuid,
            position,
            sequence_first,
            record_count: u32::try_from(records.len()).expect("a group is bounded in bytes, so in records"),
            meta_bytes: 0,
            payload_units: records.iter().map(|record| record.units.len()).sum(),
            flushed_through,
            generation,
        }
    }

    /// Where the payload begins, from the group's beginning.
    pub fn payload_offset(&self) -> usize {
        self.meta_bytes.next_multiple_of(DEVICE_ALIGNMENT)
    }

    /// Bytes of the whole group in the ring.
    pub fn group_bytes(&self) -> usize {
        self.payload_offset() + self.payload_units * DEVICE_ALIGNMENT
    }

    /// The last sequence in it; one before the first, when it is empty.
    pub fn sequence_last(&self) -> u64 {
        self.sequence_first + u64::from(self.record_count) - 1
    }

    /// The header at the beginning of these bytes, its checksum not yet compared; `None` when there is none.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < GROUP_HEADER_BYTES || &bytes[..8] != MAGIC {
            return None;
        }
        let word = |at: usize| u32::from_le_bytes(std::array::from_fn(|index| bytes[at + index]));
        let long = |at: usize| u64::from_le_bytes(std::array::from_fn(|index| bytes[at + index]));
        let header = Self {
            store_uuid: StoreUuid(Uuid(std::array::from_fn(|index| bytes[16 + index]))),
            position: long(32),
            sequence_first: long(40),
            record_count: word(48),
            meta_bytes: word(52) as usize,
            payload_units: word(56) as usize,
            flushed_through: long(64),
            generation: long(72),
        };
        let sensible = word(12) >> 16 <= u32::from(VERSION)
            && header.meta_bytes >= GROUP_HEADER_BYTES
            && header.sequence_first > 0
            && header.sequence_first.checked_add(u64::from(header.record_count)).is_some();
        sensible.then_some(header)
    }
}

/// A group ready for the device.
pub(crate) struct EncodedGroup {
    pub header: GroupHeader,
    pub buffer: SlabPiece,
}

/// Puts records into the form of the drawing above.
pub(crate) fn encode_group(mut header: GroupHeader, records: &[Record], memory: &mut Slabs) -> EncodedGroup {
    header.meta_bytes = GROUP_HEADER_BYTES + records.iter().map(Record::meta_bytes).sum::<usize>();
    let mut buffer = memory.take(header.group_bytes());
    let meta = &mut buffer[..header.meta_bytes];
    meta[..GROUP_HEADER_BYTES].fill(0);
    let mut room = &mut meta[GROUP_HEADER_BYTES..];
    records.iter().for_each(|record| record.encode(&mut room));
    assert!(room.is_empty(), "records are as long as they say");
    meta[..8].copy_from_slice(MAGIC);
    meta[12..14].copy_from_slice(&VERSION.to_le_bytes());
    meta[14..16].copy_from_slice(&VERSION.to_le_bytes());
    meta[16..32].copy_from_slice(&header.store_uuid.0.0);
    meta[32..40].copy_from_slice(&header.position.to_le_bytes());
    meta[40..48].copy_from_slice(&header.sequence_first.to_le_bytes());
    meta[48..52].copy_from_slice(&header.record_count.to_le_bytes());
    meta[52..56].copy_from_slice(&length_word(header.meta_bytes));
    meta[56..60].copy_from_slice(&length_word(header.payload_units));
    meta[64..72].copy_from_slice(&header.flushed_through.to_le_bytes());
    meta[72..80].copy_from_slice(&header.generation.to_le_bytes());
    let crc = crc32fast::hash(&meta[CRC_END..]);
    meta[8..CRC_END].copy_from_slice(&crc.to_le_bytes());

    let mut at = header.payload_offset();
    buffer[header.meta_bytes..at].fill(0);
    for unit in records.iter().flat_map(|record| &record.units) {
        buffer[at..at + DEVICE_ALIGNMENT].copy_from_slice(&unit.data);
        at += DEVICE_ALIGNMENT;
    }
    EncodedGroup { header, buffer }
}

/// The records of a group whose first `meta_bytes` are these; `None` when the checksum or the content is wrong.
pub(crate) fn decode_group(header: &GroupHeader, meta: &Bytes) -> Option<Vec<Record>> {
    if meta.len() < header.meta_bytes
        || meta[8..CRC_END] != crc32fast::hash(&meta[CRC_END..header.meta_bytes]).to_le_bytes()
    {
        return None;
    }
    let mut decoder = Decoder::new(meta.slice(GROUP_HEADER_BYTES..header.meta_bytes), "journal record");
    let mut records = Vec::new();
    for sequence in (header.sequence_first..).take(header.record_count as usize) {
        let record = Record::decode(&mut decoder).ok()?;
        if record.sequence != sequence {
            return None;
        }
        records.push(record);
    }
    let units: usize = records.iter().map(|record| record.units.len()).sum();
    (decoder.is_empty() && units == header.payload_units).then_some(records)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::key_value::KeyChange;

    fn records() -> Vec<Record> {
        let key = |text: &'static str| Bytes::from_static(text.as_bytes());
        let first = Record {
            sequence: 5,
            changes: Changes::of(&[
                KeyChange::Put { key: key("a"), value: key("1") },
                KeyChange::Delete { key: key("b") },
                KeyChange::DeleteRange { begin: key("c"), end: key("d") },
            ]),
            units: [JournaledUnit {
                place: 77,
                crc: 9,
                data: Bytes::from(vec![1; DEVICE_ALIGNMENT]),
                is_new: false,
                version: 0,
            }]
            .into(),
            runs: [Arc::new(DirectRun { place: 100, crcs: [1, 2, 3].into(), data: Pieces::default() })].into(),
            ..Record::default()
        };
        vec![first, Record { sequence: 6, ..Record::default() }]
    }

    fn encoded() -> EncodedGroup {
        let records = records();
        encode_group(
            GroupHeader::of(&records, StoreUuid(Uuid([3; 16])), 2, 8192, 5, 4),
            &records,
            &mut Slabs::default(),
        )
    }

    #[test]
    fn a_group_survives_encoding() {
        let group = encoded();
        let header = GroupHeader::decode(&group.buffer).expect("a header");
        assert_eq!(header, group.header);
        assert_eq!((header.sequence_last(), header.group_bytes()), (6, 2 * DEVICE_ALIGNMENT));
        let found = decode_group(&header, &Bytes::copy_from_slice(&group.buffer)).expect("records");
        assert_eq!(found.len(), 2);
        assert_eq!(found[0].changes, records()[0].changes);
        assert_eq!((found[0].units[0].place, found[0].runs[0].crcs.len()), (77, 3));
        assert!(found[0].meta_bytes() + found[1].meta_bytes() + GROUP_HEADER_BYTES >= header.meta_bytes);
    }

    #[test]
    fn changes_outside_of_the_ring_are_found_again() {
        let mut record = records().remove(0);
        let outside = record.encode_outside();
        record.outside = Some(Outside { length: outside.len() as u64, run_count: 1 });
        let records = [record];
        let header = GroupHeader::of(&records, StoreUuid(Uuid([3; 16])), 2, 8192, 5, 4);
        let group = encode_group(header, &records, &mut Slabs::default());
        assert!(records[0].meta_bytes() + GROUP_HEADER_BYTES >= group.header.meta_bytes);
        let mut found = decode_group(&group.header, &Bytes::copy_from_slice(&group.buffer)).expect("records");
        assert_eq!((found[0].changes.count(), found[0].outside), (0, records[0].outside));
        assert_eq!(found[0].outside_runs()[0].place, 100);
        found[0].decode_outside(outside.into()).expect("the changes");
        assert_eq!(found[0].changes, records[0].changes);
    }

    #[test]
    fn no_flipped_bit_of_header_or_records_is_believed() {
        let group = encoded();
        for bit in 0..group.header.meta_bytes * 8 {
            let mut bytes = group.buffer.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let believed = GroupHeader::decode(&bytes).and_then(|header| decode_group(&header, &bytes.into()));
            assert!(believed.is_none(), "bit {bit}");
        }
    }
}
