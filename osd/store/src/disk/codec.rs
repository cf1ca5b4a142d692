//! Bytes of the store's own formats: little-endian integers, variable-length integers, and counted bytes.
//!
//! Whoever decodes has already compared a checksum, so a decoding error means damage that the checksum did not see
//! or a format this program does not know; both have kind `Damaged` and name the thing.

use std::ops::Deref;

use bytes::{Buf, Bytes};
use types::{Error, Result};

/// Appends a variable-length integer: seven bits per byte, lowest first, the top bit says that more follow.
pub(crate) fn encode_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push((value & 0x7f) as u8);
}

/// Appends a length and the bytes.
pub(crate) fn encode_counted(out: &mut Vec<u8>, bytes: &[u8]) {
    encode_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// What `write` appends, by itself.
pub(crate) fn encoded(write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = Vec::new();
    write(&mut out);
    out.into()
}

/// Appends the length of what `write` appends, and that.
pub(crate) fn encode_counted_with(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    // Room for a length of one byte, which most have.
    out.push(0);
    let start = out.len();
    write(out);
    let end = out.len();
    encode_varint(out, (end - start) as u64);
    out[start - 1] = out.remove(end);
    let further = out.len() - end;
    out[start..].rotate_right(further);
}

/// Takes a length and so many bytes off the front, if they are there.
pub(crate) fn split_counted<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(split_varint(rest)?).ok()?;
    rest.split_off(..length)
}

fn split_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = rest.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Takes values off the front of some bytes, shared or borrowed.
pub(crate) struct Decoder<B = Bytes> {
    bytes: B,
    what: &'static str,
}

impl<B: Buf + Deref<Target = [u8]>> Decoder<B> {
    /// Decodes these bytes; `what` names them in errors.
    pub fn new(bytes: B, what: &'static str) -> Self {
        Self { bytes, what }
    }

    /// The error for content that makes no sense.
    pub fn refuse(&self, why: &str) -> Error {
        Error::damaged(format!("decode the {}: {why}", self.what))
    }

    fn check(&self, length: usize) -> Result<()> {
        if self.bytes.remaining() < length { Err(self.refuse("it ends too early")) } else { Ok(()) }
    }

    /// The next byte, which stays.
    pub fn peek(&self) -> Option<u8> {
        self.bytes.first().copied()
    }

    pub fn take_u8(&mut self) -> Result<u8> {
        self.check(1)?;
        Ok(self.bytes.get_u8())
    }

    pub fn take_u32(&mut self) -> Result<u32> {
        self.check(4)?;
        Ok(self.bytes.get_u32_le())
    }

    pub fn take_u64(&mut self) -> Result<u64> {
        self.check(8)?;
        Ok(self.bytes.get_u64_le())
    }

    pub fn take_varint(&mut self) -> Result<u64> {
        let mut rest = &self.bytes[..];
        let value = split_varint(&mut rest).ok_or_else(|| self.refuse("an integer is truncated or too long"))?;
        self.bytes.advance(self.bytes.len() - rest.len());
        Ok(value)
    }

    /// A count or length; never more than the bytes that are left could hold at one byte each.
    pub fn take_count(&mut self) -> Result<usize> {
        let count = self.take_varint()?;
        match usize::try_from(count) {
            Ok(count) if count <= self.bytes.remaining() => Ok(count),
            _ => Err(self.refuse("a count exceeds the remaining bytes")),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// What follows.
    pub fn remaining(&self) -> &B {
        &self.bytes
    }

    /// What is left.
    pub fn rest(self) -> B {
        self.bytes
    }
}

impl Decoder {
    pub fn take_counted(&mut self) -> Result<Bytes> {
        let length = self.take_count()?;
        self.take_bytes(length)
    }

    pub fn take_bytes(&mut self, length: usize) -> Result<Bytes> {
        self.check(length)?;
        Ok(self.bytes.split_to(length))
    }
}

impl<'a> Decoder<&'a [u8]> {
    pub fn take_counted(&mut self) -> Result<&'a [u8]> {
        split_counted(&mut self.bytes).ok_or_else(|| self.refuse("a count exceeds the remaining bytes"))
    }
}
