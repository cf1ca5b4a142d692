//! The writer and the reader of tagged fields.
//!
//! Nearly all keys, lengths and numbers have one byte, and a replicated write has some two hundred of them: what handles one byte
//! is inlined where it is used, all else stays in functions of its own.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use types::{Error, ObjectName, Result};

/// Nesting of records at which reading stops; the deepest real value has 7.
const DEPTH_MAX: u32 = 24;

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
    /// Four bytes, little-endian.
    Fixed32 = 5,
}

impl WireType {
    #[inline]
    fn from_number(number: u64) -> Option<Self> {
        match number {
            0 => Some(Self::Varint),
            1 => Some(Self::Fixed64),
            2 => Some(Self::Delimited),
            3 => Some(Self::Payload),
            5 => Some(Self::Fixed32),
            _ => None,
        }
    }
}

/// The error for invalid input. The text is formatted here, so that the code for valid input stays small enough to inline.
#[cold]
#[inline(never)]
pub(super) fn invalid(problem: fmt::Arguments<'_>) -> Error {
    Error::invalid(problem.to_string())
}

/// A varint's bytes and how many of them count.
fn varint_bytes(mut value: u64) -> ([u8; 10], usize) {
    let mut bytes = [0; 10];
    let mut length = 0;
    loop {
        let low = value.to_le_bytes()[0] & 0x7f;
        value >>= 7;
        if value == 0 {
            bytes[length] = low;
            return (bytes, length + 1);
        }
        bytes[length] = low | 0x80;
        length += 1;
    }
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

    #[inline]
    fn varint(&mut self, value: u64) {
        if value < 0x80 {
            self.body.push(value.to_le_bytes()[0]);
        } else {
            self.long_varint(value);
        }
    }

    #[inline(never)]
    fn long_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.body.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.body.push(value.to_le_bytes()[0]);
    }

    /// A key, and the number or length behind it.
    #[inline]
    fn key_and_varint(&mut self, tag: u32, wire: WireType, value: u64) {
        let key = u64::from(tag) << 3 | wire as u64;
        if key | value < 0x80 {
            self.body.extend_from_slice(&[key.to_le_bytes()[0], value.to_le_bytes()[0]]);
        } else {
            self.key(tag, wire);
            self.varint(value);
        }
    }

    #[inline]
    fn key(&mut self, tag: u32, wire: WireType) {
        self.varint(u64::from(tag) << 3 | wire as u64);
    }

    /// A number.
    #[inline]
    pub(super) fn integer(&mut self, tag: u32, value: u64) {
        self.key_and_varint(tag, WireType::Varint, value);
    }

    /// A number that is evenly spread over its range, as hashes and checksums are.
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
                self.key(tag, WireType::Payload);
                self.varint(bytes.len() as u64);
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
        let (bytes, length) = varint_bytes((end - begin) as u64);
        self.body.resize(end + length - 1, 0);
        self.body.copy_within(begin..end, begin + length - 1);
        self.body[length_at..length_at + length].copy_from_slice(&bytes[..length]);
    }
}

/// What a reader and those of the records within its record share.
#[derive(Default)]
pub(super) struct Shared {
    /// Bulk bytes that no field has taken.
    pub payload: Bytes,
    /// The object name that was read last.
    name: Option<Arc<ObjectName>>,
}

impl From<Bytes> for Shared {
    fn from(payload: Bytes) -> Self {
        Self { payload, name: None }
    }
}

/// Reads a body and takes bulk bytes from the payload in the order in which the body names them.
pub(super) struct Decoder<'a> {
    input: &'a [u8],
    shared: &'a mut Shared,
    depth: u32,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8], shared: &'a mut Shared) -> Self {
        Self { input, shared, depth: 0 }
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
        let mut value = 0u64;
        for (index, &byte) in self.input.iter().enumerate().take(10) {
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
            [key @ ..0x80, rest @ ..] if let Some(wire) = WireType::from_number(u64::from(key & 7)) => {
                self.input = rest;
                Ok(Some((u32::from(key >> 3), wire)))
            }
            _ => self.unusual_key().map(Some),
        }
    }

    #[inline(never)]
    fn unusual_key(&mut self) -> Result<(u32, WireType)> {
        let key = self.varint()?;
        let tag = u32::try_from(key >> 3).map_err(|_| Error::invalid("a field's tag exceeds 32 bits"))?;
        let wire = WireType::from_number(key & 7);
        Ok((tag, wire.ok_or_else(|| invalid(format_args!("wire type {} is unknown", key & 7)))?))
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
        let payload = &mut self.shared.payload;
        if length > payload.len() {
            let left = payload.len();
            return Err(Error::invalid(format!("{length} payload bytes are announced where {left} are left")));
        }
        Ok(payload.split_to(length))
    }

    /// An object's name. A write names its object in each of its steps, so the one before is mostly the same and is shared.
    pub(super) fn object_name(&mut self, namespace: &[u8], key: &[u8], name: &[u8]) -> Arc<ObjectName> {
        let is_same = |last: &&Arc<ObjectName>| last.name == name && last.namespace == namespace && last.key == key;
        if let Some(last) = self.shared.name.as_ref().filter(is_same) {
            return Arc::clone(last);
        }
        let name = ObjectName { namespace: namespace.to_vec(), key: key.to_vec(), name: name.to_vec() };
        Arc::clone(self.shared.name.insert(name.into()))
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
    pub(super) fn nested<T>(&mut self, wire: WireType, read: impl FnOnce(&mut Decoder<'_>) -> Result<T>) -> Result<T> {
        let input = self.delimited(wire)?;
        let depth = self.depth + 1;
        if depth > DEPTH_MAX {
            return Err(invalid(format_args!("records are nested deeper than {DEPTH_MAX}")));
        }
        read(&mut Decoder { input, shared: &mut *self.shared, depth })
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
        }
    }
}
