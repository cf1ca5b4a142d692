//! Looking up headers, segments and units where memory has them, and naming what only the disk has.
//!
//! Preparing a transaction and answering a read both run under the state's lock and so must not wait. What they miss
//! they name as a [`Need`]; the engine loads it without the lock and runs them again with it in [`Loaded`].

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use types::{Compression, Error, ObjectId, Result};

use super::{
    keys::{encode_header_key, link_count_key, segment_key},
    links::SegmentKey,
    object::{Header, Segment},
    overlay::Pending,
    pack::{Pack, Packed},
    shared_segments::decode_link_count,
    staging::UNIT_LENGTH,
    state::State,
    units::Unit,
};
use crate::key_value::{KeyValue, Lookup, ReadTier};

/// Something that must come from the disk first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Need {
    Header(ObjectId),
    Segment {
        number: u64,
        index: u32,
    },
    /// With the value of `Caches::link_changes` at which it was missed.
    LinkCount(SegmentKey, u64),
    Unit(Unit),
    /// The data of a pack.
    Unpacked(Arc<Pack>),
    Omap {
        number: u64,
    },
    /// What is durable must be carried out, since too much of it is in the way.
    Applied,
    /// The `index`th piece of data that the transaction wants compressed. Not on the disk, but as slow.
    Packed {
        index: usize,
        data: Vec<Bytes>,
        how: Compression,
    },
}

/// Why work under the lock could not be finished.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Only with these.
    Missing(Vec<Need>),
    /// Only with more free units; some may come with the next checkpoint.
    Space,
    /// Never.
    Refused(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl From<Need> for Stop {
    fn from(need: Need) -> Self {
        Self::Missing(vec![need])
    }
}

/// What was loaded for one piece of work; valid as long as the objects concerned have not changed since.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    /// As they are stored; empty for an object that does not exist.
    pub headers: HashMap<ObjectId, Bytes>,
    pub segments: HashMap<(u64, u32), Arc<Segment>>,
    /// Other objects change these too, so each is valid only at its value of `Caches::link_changes`.
    pub link_counts: HashMap<SegmentKey, (u64, Option<Bytes>)>,
    /// `None` for a unit whose checksum is wrong.
    pub units: HashMap<u64, Option<Bytes>>,
    /// Data of packs, by place; `None` where a checksum is wrong.
    pub unpacked: HashMap<u64, Option<Bytes>>,
    pub omaps: HashMap<u64, BTreeMap<Bytes, Bytes>>,
    /// Whether what was durable has been carried out.
    pub is_applied: bool,
    /// Pieces of data by index, and what compressing them came to; `None` where it saves too little.
    pub packed: HashMap<usize, (Vec<Bytes>, Option<Packed>)>,
}

/// The places where metadata is looked for, in order.
pub(crate) struct Sources<'a> {
    pub state: &'a mut State,
    /// `None` for whoever would rather load what the database has, without the lock.
    pub keys: Option<&'a dyn KeyValue>,
    pub loaded: &'a Loaded,
    pub lending: Lending,
}

/// Whether a transaction changes the segments that the cache has, or copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lending {
    /// The transaction must give back what it got; what it has changed when it fails is lost to the caches.
    Allowed,
    /// For what is likely to be tried again.
    Refused,
}

/// What becomes of the knowledge that an object does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absence {
    Remembered,
    Passing,
}

impl Sources<'_> {
    /// The newest header of an object; `None` when it does not exist.
    pub fn header(&mut self, object: &ObjectId) -> Result<Option<Header>, Stop> {
        self.find_header(object, Absence::Remembered, Header::decode)
    }

    /// The same as far as [`Header::decode_outline`] goes.
    pub fn outline(&mut self, object: &ObjectId) -> Result<Option<Header>, Stop> {
        self.find_header(object, Absence::Remembered, Header::decode_outline)
    }

    /// All of it for a transaction, which is about to make what it does not find.
    pub fn header_to_change(&mut self, object: &ObjectId) -> Result<Option<Header>, Stop> {
        self.find_header(object, Absence::Passing, Header::decode)
    }

    fn find_header(
        &mut self,
        object: &ObjectId,
        absence: Absence,
        decode: impl Fn(&[u8]) -> Result<Header>,
    ) -> Result<Option<Header>, Stop> {
        let decode = |encoded: &[u8]| if encoded.is_empty() { Ok(None) } else { decode(encoded).map(Some) };
        if let Some(encoded) = self.state.caches.metadata_mut().header(object) {
            return Ok(decode(encoded)?);
        }
        let encoded = self.uncached_header(object)?;
        let header = decode(&encoded)?;
        if header.is_some() || absence == Absence::Remembered {
            self.state.caches.metadata_mut().keep_header(object, &encoded);
        }
        Ok(header)
    }

    /// The newest state of a segment that the header tells of.
    pub fn segment(&mut self, header: &Header, index: u32) -> Result<Arc<Segment>, Stop> {
        if let Some(encoded) = header.copy_of(index) {
            return Ok(Arc::new(Segment::decode(encoded)?));
        }
        let (number, slot) = header.key_of(index);
        if let Some(segment) = self.state.caches.metadata_mut().segment(number, slot) {
            return Ok(segment);
        }
        self.uncached_segment(number, slot)
            .inspect(|segment| self.state.caches.metadata_mut().keep_segment(header, index, Arc::clone(segment)))
    }

    /// The same for a transaction that may change it, and that gives it to the cache when it ends.
    pub fn lend_segment(&mut self, header: &Header, index: u32) -> Result<Arc<Segment>, Stop> {
        if self.lending == Lending::Refused || header.copy_of(index).is_some() || header.links.get(index).is_some() {
            return self.segment(header, index);
        }
        let lent = self.state.caches.metadata_mut().lend_segment(header.number, index);
        lent.map_or_else(|| self.uncached_segment(header.number, index), Ok)
    }

    /// The number of headers that link to a shared segment; `None` if the count is lost.
    pub fn link_count(&self, key: SegmentKey) -> Result<Option<u32>, Stop> {
        let changes = self.state.caches.link_changes();
        let stored = match self.loaded.link_counts.get(&key) {
            Some((valid_at, stored)) if *valid_at == changes => stored.clone(),
            _ => self.value(&link_count_key(key))?.ok_or(Need::LinkCount(key, changes))?,
        };
        Ok(decode_link_count(stored.as_deref()))
    }

    fn uncached_header(&mut self, object: &ObjectId) -> Result<Bytes, Stop> {
        if let Some(header) = self.loaded.headers.get(object) {
            return Ok(header.clone());
        }
        self.state.scratch.key.clear();
        encode_header_key(object, &mut self.state.scratch.key);
        let stored = self.value(&self.state.scratch.key)?.ok_or_else(|| Need::Header(object.clone()))?;
        Ok(header_or_none(object, stored)?)
    }

    fn uncached_segment(&self, number: u64, index: u32) -> Result<Arc<Segment>, Stop> {
        if let Some(segment) = self.loaded.segments.get(&(number, index)) {
            return Ok(Arc::clone(segment));
        }
        let encoded = self.value(&segment_key(number, index))?.ok_or(Need::Segment { number, index })?;
        Ok(Arc::new(Segment::decode(&encoded.ok_or_else(|| missing_segment(number, index))?)?))
    }

    /// The bytes of a unit; `None` when they are damaged.
    pub fn unit(&mut self, segment: &Segment, index: usize) -> Result<Option<Bytes>, Stop> {
        let unit = segment.unit(index);
        if unit.damaged {
            return Ok(None);
        }
        if let Some(pack) = segment.pack_of(index) {
            let within = (index - pack.first) * UNIT_LENGTH;
            return match self.loaded.unpacked.get(&pack.place()) {
                Some(data) => Ok(data.as_ref().map(|data| data.slice(within..within + UNIT_LENGTH))),
                None => Err(Need::Unpacked(Arc::clone(pack)).into()),
            };
        }
        if let Some(bytes) = self.state.remembered_bytes(unit.place) {
            return Ok(Some(bytes));
        }
        match self.loaded.units.get(&unit.place) {
            Some(bytes) => Ok(bytes.clone()),
            None => Err(Need::Unit(unit).into()),
        }
    }

    /// A value: known and there, known and absent, or (`None`) on the disk.
    fn value(&self, key: &[u8]) -> Result<Option<Option<Bytes>>> {
        Ok(match self.state.overlay.get(key) {
            Pending::Value(value) => Some(Some(value)),
            Pending::Absent => Some(None),
            Pending::Unknown => {
                match self.keys.map_or(Ok(Lookup::NotInMemory), |keys| keys.get(key, ReadTier::Memory))? {
                    Lookup::Found(value) => Some(Some(value)),
                    Lookup::Absent => Some(None),
                    Lookup::NotInMemory => None,
                }
            }
        })
    }
}

/// The error for a segment that its header tells of and that is not there.
pub(crate) fn missing_segment(number: u64, index: u32) -> Error {
    Error::damaged(format!("the database has no segment {index} of object number {number}, which the header lists"))
}

/// What the database has under the key of an object's header, or no bytes if it has nothing: so an empty value must not pass.
pub(crate) fn header_or_none(object: &ObjectId, stored: Option<Bytes>) -> Result<Bytes> {
    match stored {
        Some(encoded) if encoded.is_empty() => Err(Error::damaged(format!("the header of object {object} is empty"))),
        stored => Ok(stored.unwrap_or_default()),
    }
}
