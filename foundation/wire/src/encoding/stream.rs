//! The writer and the reader of tagged fields.
//!
//! Nearly all keys, lengths and numbers have one byte, and a replicated write has some two hundred of them: what handles one byte
//! is inlined where it is used, all else stays in functions of its own.

use std::fmt;

use bytes::Bytes;
use types::{Error, ObjectId, Result};

/// Nesting of records at which reading stops; the deepest real value has 7.
const DEPTH_MAX: u32 = 24;

/// The length of a varint of 64 bits.
const VARINT_BYTES_MAX: usize = 10;

/// Bytes from which a blob rides in the payload instead of in the body: below, a copy costs less than one more
/// buffer in a vectored write.
pub(super) const BULK_BYTES_MIN: usize = 1024;

/// How a field's value is laid out; the numbers are on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WireType {
    /// Seven bits per byte, least significant first.
    Varint = 0,
    /// Eight bytes. Not written today; skipped.
    Fixed64 = 1,
    /// A length and so many bytes.
    Delimited = 2,
    /// A length; the bytes stand in the payload.
    Payload = 3,
    /// Not assigned, like the last two. They have variants so that reading a key needs no check; reading its value fails.
    Unknown4 = 4,
    /// Four bytes, little-endian.
    Fixed32 = 5,
    Unknown6 = 6,
    Unknown7 = 7,
}

impl WireType {
    /// The wire type in the three lowest bits of a key.
    #[inline]
    fn of_key(key: u64) -> Self {
        match key & 7 {
            0 => Self::Varint,
            1 => Self::Fixed64,
            2 => Self::Delimited,
            3 => Self::Payload,
            4 => Self::Unknown4,
            5 => Self::Fixed32,
            6 => Self::Unknown6,
            _ => Self::Unknown7,
        }
    }
}

/// The error for invalid input. The text is formatted here, so that the code for valid input stays small enough to inline.
#[cold]
#[inline(never)]
pub(super) fn invalid(problem: fmt::Arguments<'_>) -> Error {
    Error::invalid(problem.to_string())
}

/// Writes a varint at the beginning of `room`, and returns its length.
#[inline]
fn put_varint(room: &mut [u8; VARINT_BYTES_MAX], mut value: u64) -> usize {
    for (index, byte) in room.iter_mut().enumerate() {
        *byte = value.to_le_bytes()[0];
        if value < 0x80 {
            return index + 1;
        }
        *byte |= 0x80;
        value >>= 7;
    }
    VARINT_BYTES_MAX
}

/// Writes a body, and gathers the payload beside it where there is one.
pub(super) struct Encoder {
    body: Vec<u8>,
    payload: Option<Vec<Bytes>>,
}

impl Encoder {
    /// A writer that keeps everything in the body: for disk and for the control plane.
    pub(super) fn inline(capacity: usize) -> Self {
        Self::behind(Vec::with_capacity(capacity))
    }

    /// The same behind what was written before.
    pub(super) fn behind(body: Vec<u8>) -> Self {
        Self { body, payload: None }
    }

    /// A writer that puts bulk bytes beside the body.
    pub(super) fn with_payload(capacity: usize) -> Self {
        Self { body: Vec::with_capacity(capacity), payload: Some(Vec::new()) }
    }

    /// What was written.
    pub(super) fn finish(self) -> (Vec<u8>, Vec<Bytes>) {
        (self.body, self.payload.unwrap_or_default())
    }

    /// One byte outside of any field.
    pub(super) fn raw_byte(&mut self, byte: u8) {
        self.body.push(byte);
    }

    /// Writes `first`, and a varint behind it. Most epochs and lengths that need more than one byte need two.
    #[inline(never)]
    fn byte_and_varint(&mut self, first: u8, value: u64) {
        if let 0x80..0x4000 = value {
            self.body.extend_from_slice(&[first, value.to_le_bytes()[0] | 0x80, (value >> 7).to_le_bytes()[0]]);
        } else {
            self.byte_and_any_varint(first, value);
        }
    }

    /// The body grows once, and not for each byte.
    #[inline(never)]
    fn byte_and_any_varint(&mut self, first: u8, value: u64) {
        let begin = self.body.len();
        self.body.extend_from_slice(&[0; 1 + VARINT_BYTES_MAX]);
        let [byte, room @ ..] = self.body.last_chunk_mut::<{ 1 + VARINT_BYTES_MAX }>().expect("it was just added");
        *byte = first;
        let length = put_varint(room, value);
        self.body.truncate(begin + 1 + length);
    }

    #[inline(never)]
    fn varint(&mut self, value: u64) {
        let mut room = [0; VARINT_BYTES_MAX];
        let length = put_varint(&mut room, value);
        self.body.extend_from_slice(&room[..length]);
    }

    /// A key, and the number or length behind it. The tag is a constant, so inlining leaves one comparison.
    #[inline(always)]
    fn key_and_varint(&mut self, tag: u32, wire: WireType, value: u64) {
        let key = u64::from(tag) << 3 | wire as u64;
        if key | value < 0x80 {
            self.body.extend_from_slice(&[key.to_le_bytes()[0], value.to_le_bytes()[0]]);
        } else if key < 0x80 {
            self.byte_and_varint(key.to_le_bytes()[0], value);
        } else {
            self.varint(key);
            self.varint(value);
        }
    }

    #[inline]
    fn key(&mut self, tag: u32, wire: WireType) {
        match u64::from(tag) << 3 | wire as u64 {
            short @ ..0x80 => self.body.push(short.to_le_bytes()[0]),
            long => self.varint(long),
        }
    }

    /// A number.
    #[inline(always)]
    pub(super) fn integer(&mut self, tag: u32, value: u64) {
        self.key_and_varint(tag, WireType::Varint, value);
    }

    /// A number that is evenly spread over its range, as hashes and checksums are.
    #[inline]
    pub(super) fn fixed32(&mut self, tag: u32, value: u32) {
        self.key(tag, WireType::Fixed32);
        self.body.extend_from_slice(&value.to_le_bytes());
    }

    /// Bytes in the body.
    pub(super) fn delimited(&mut self, tag: u32, bytes: &[u8]) {
        self.key_and_varint(tag, WireType::Delimited, bytes.len() as u64);
        self.body.extend_from_slice(bytes);
    }

    /// Bytes in the payload when they are many and there is one, else in the body.
    pub(super) fn bulk(&mut self, tag: u32, bytes: &Bytes) {
        match &mut self.payload {
            Some(payload) if bytes.len() >= BULK_BYTES_MIN => {
                payload.push(bytes.clone());
                self.key_and_varint(tag, WireType::Payload, bytes.len() as u64);
            }
            _ => self.delimited(tag, bytes),
        }
    }

    /// A record within the record. Its length is known only behind it; most are short, so one byte is left free
    /// and the record moves up when that is too few.
    #[inline]
    pub(super) fn nested(&mut self, tag: u32, write: impl FnOnce(&mut Self)) {
        self.key_and_varint(tag, WireType::Delimited, 0);
        let begin = self.body.len();
        write(self);
        match u8::try_from(self.body.len() - begin) {
            Ok(short @ ..0x80) => self.body[begin - 1] = short,
            _ => self.insert_long_length(begin),
        }
    }

    #[inline(never)]
    fn insert_long_length(&mut self, begin: usize) {
        let (length_at, end) = (begin - 1, self.body.len());
        let mut bytes = [0; VARINT_BYTES_MAX];
        let length = put_varint(&mut bytes, (end - begin) as u64);
        self.body.resize(end + length - 1, 0);
        self.body.copy_within(begin..end, begin + length - 1);
        self.body[length_at..length_at + length].copy_from_slice(&bytes[..length]);
    }
}

/// Reads a body and takes bulk bytes from the payload in the order in which the body names them.
pub(super) struct Decoder<'a> {
    /// What is left of the innermost record.
    input: &'a [u8],
    /// Bulk bytes that no field has taken.
    payload: Bytes,
    /// The object id that was read last, and its bytes.
    last_object: Option<(&'a [u8], ObjectId)>,
    depth: u32,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8], payload: Bytes) -> Self {
        Self { input, payload, last_object: None, depth: 0 }
    }

    /// The bulk bytes that no field has taken.
    pub(super) fn into_payload(self) -> Bytes {
        self.payload
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        let Some((taken, rest)) = self.input.split_at_checked(length) else {
            return Err(self.too_short(length));
        };
        self.input = rest;
        Ok(taken)
    }

    #[cold]
    fn too_short(&self, length: usize) -> Error {
        Error::invalid(format!("{length} bytes are announced where {} are left", self.input.len()))
    }

    /// One byte outside of any field.
    pub(super) fn raw_byte(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    #[inline]
    fn varint(&mut self) -> Result<u64> {
        match self.input {
            [byte, rest @ ..] if *byte < 0x80 => {
                self.input = rest;
                Ok(u64::from(*byte))
            }
            _ => self.long_varint(),
        }
    }

    #[inline(never)]
    fn long_varint(&mut self) -> Result<u64> {
        if let [low @ 0x80..=0xff, high @ ..0x80, rest @ ..] = self.input {
            self.input = rest;
            return Ok(u64::from(low & 0x7f) | u64::from(*high) << 7);
        }
        let mut value = 0u64;
        for (index, &byte) in self.input.iter().enumerate().take(VARINT_BYTES_MAX) {
            if index == 9 && byte > 1 {
                break;
            }
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                self.input = &self.input[index + 1..];
                return Ok(value);
            }
        }
        Err(invalid(format_args!("a number ends too early or has more than 64 bits")))
    }

    #[inline]
    fn length(&mut self) -> Result<usize> {
        usize::try_from(self.varint()?).map_err(|_| Error::invalid("a length exceeds the address space"))
    }

    /// The next field's tag and layout; `None` at the end.
    #[inline(always)]
    pub(super) fn next_key(&mut self) -> Result<Option<(u32, WireType)>> {
        match self.input {
            [] => Ok(None),
            [key @ ..0x80, rest @ ..] => {
                self.input = rest;
                Ok(Some((u32::from(key >> 3), WireType::of_key(u64::from(*key)))))
            }
            _ => self.long_key().map(Some),
        }
    }

    #[inline(never)]
    fn long_key(&mut self) -> Result<(u32, WireType)> {
        let key = self.long_varint()?;
        let tag = u32::try_from(key >> 3).map_err(|_| Error::invalid("a field's tag exceeds 32 bits"))?;
        Ok((tag, WireType::of_key(key)))
    }

    #[inline]
    fn expect(wire: WireType, expected: WireType) -> Result<()> {
        if wire == expected { Ok(()) } else { Err(Self::misplaced(wire, expected)) }
    }

    #[cold]
    fn misplaced(wire: WireType, expected: WireType) -> Error {
        Error::invalid(format!("a field is laid out as {wire:?} where {expected:?} belongs"))
    }

    /// A number.
    #[inline]
    pub(super) fn integer(&mut self, wire: WireType) -> Result<u64> {
        Self::expect(wire, WireType::Varint)?;
        self.varint()
    }

    /// A number of four bytes.
    pub(super) fn fixed32(&mut self, wire: WireType) -> Result<u32> {
        Self::expect(wire, WireType::Fixed32)?;
        let bytes = self.take(4)?;
        Ok(u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    /// Bytes in the body.
    #[inline]
    pub(super) fn delimited(&mut self, wire: WireType) -> Result<&'a [u8]> {
        Self::expect(wire, WireType::Delimited)?;
        let length = self.length()?;
        self.take(length)
    }

    fn take_payload(&mut self) -> Result<Bytes> {
        let length = self.length()?;
        let payload = &mut self.payload;
        if length > payload.len() {
            let left = payload.len();
            return Err(Error::invalid(format!("{length} payload bytes are announced where {left} are left")));
        }
        Ok(payload.split_to(length))
    }

    /// Reads the rest of the record as an object id. A write names its object in each of its sub-operations, so the same
    /// bytes as before give the same id, which then shares its name.
    #[inline]
    pub(super) fn object_id(&mut self, read: impl FnOnce(&mut Self) -> Result<ObjectId>) -> Result<ObjectId> {
        let (bytes, payload_bytes) = (self.input, self.payload.len());
        if let Some((_, object)) = self.last_object.as_ref().filter(|(last, _)| *last == bytes) {
            self.input = &[];
            return Ok(object.clone());
        }
        let object = read(self)?;
        // A field of a later release could be in the payload, and would then have to be skipped each time.
        self.last_object = (self.payload.len() == payload_bytes).then(|| (bytes, object.clone()));
        Ok(object)
    }

    /// Bytes: from the payload as a slice of it, or a copy from the body (a slice would keep the body alive).
    pub(super) fn bulk(&mut self, wire: WireType) -> Result<Bytes> {
        match wire {
            WireType::Payload => self.take_payload(),
            _ => Ok(Bytes::copy_from_slice(self.delimited(wire)?)),
        }
    }

    /// A record within the record.
    #[inline]
    pub(super) fn nested<T>(&mut self, wire: WireType, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let inner = self.delimited(wire)?;
        let depth = self.depth;
        if depth >= DEPTH_MAX {
            return Err(invalid(format_args!("records are nested deeper than {DEPTH_MAX}")));
        }
        let outer = std::mem::replace(&mut self.input, inner);
        self.depth = depth + 1;
        let value = read(self);
        (self.input, self.depth) = (outer, depth);
        value
    }

    /// Passes over a field that this reader does not know.
    #[cold]
    pub(super) fn skip(&mut self, wire: WireType) -> Result<()> {
        match wire {
            WireType::Varint => self.varint().map(drop),
            WireType::Fixed64 => self.take(8).map(drop),
            WireType::Fixed32 => self.take(4).map(drop),
            WireType::Delimited => self.delimited(wire).map(drop),
            WireType::Payload => self.take_payload().map(drop),
            WireType::Unknown4 | WireType::Unknown6 | WireType::Unknown7 => {
                Err(invalid(format_args!("wire type {} is unknown", wire as u8)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{ObjectName, PoolId};

    use super::*;
    use crate::encoding::field::Element;

    #[test]
    fn numbers_of_every_length_are_read_back_under_short_and_long_keys() {
        let numbers = (0..64).flat_map(|bit| [(1 << bit) - 1, 1 << bit]).chain([u64::MAX]);
        for (number, tag) in numbers.flat_map(|number| [1, 15, 16, 2000].map(|tag| (number, tag))) {
            let mut out = Encoder::inline(0);
            out.integer(tag, number);
            let body = out.finish().0;
            let length = |value: u64| value.max(1).ilog2() as usize / 7 + 1;
            assert_eq!(body.len(), length(u64::from(tag) << 3) + length(number));
            let mut input = Decoder::new(&body, Bytes::new());
            assert_eq!(input.next_key().unwrap(), Some((tag, WireType::Varint)));
            assert_eq!(input.integer(WireType::Varint).unwrap(), number);
            assert_eq!(input.next_key().unwrap(), None);
        }
    }

    #[test]
    fn a_field_of_an_unassigned_wire_type_is_neither_read_nor_skipped() {
        for number in [4, 6, 7] {
            let body = [8 | number, 0];
            let mut input = Decoder::new(&body, Bytes::new());
            let (_, wire) = input.next_key().unwrap().unwrap();
            assert!(input.integer(wire).is_err() && input.bulk(wire).is_err() && input.fixed32(wire).is_err());
            assert_eq!(input.skip(wire).unwrap_err().message, format!("wire type {number} is unknown"));
        }
    }

    #[test]
    fn a_repeated_object_id_takes_its_unknown_fields_from_the_payload_each_time() {
        let mut out = Encoder::with_payload(0);
        for _ in 0..2 {
            out.nested(1, |out| {
                out.integer(1, 3);
                out.fixed32(2, 7);
                out.delimited(5, b"name");
                out.bulk(99, &vec![0; BULK_BYTES_MIN].into());
            });
        }
        let (body, payload) = out.finish();
        let mut input = Decoder::new(&body, payload.concat().into());
        while let Some((_, wire)) = input.next_key().unwrap() {
            let object = ObjectId::take_one(wire, &mut input).unwrap();
            assert_eq!(object, ObjectId::head(PoolId(3), 7, ObjectName::new("name")));
        }
        assert!(input.into_payload().is_empty());
    }
}
