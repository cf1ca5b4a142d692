//! Versioned records: a header, then a value in postcard's encoding. The callers own the values and their versions.
//!
//! ```text
//! exact                extensible
//! 0  1  version        0  1  version of the writer
//! 1  …  the fields     1  1  oldest version of a reader that understands the record
//!                      2  …  the fields; a later version appends fields, which an older reader skips
//! ```

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// The header of a family of records, and the errors for records that cannot be read.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct RecordFormat {
    version: u8,
    oldest_reader: Option<u8>,
    malformed: fn(String) -> Error,
    unsupported: fn(String) -> Error,
}

impl RecordFormat {
    /// A format that reads only its own version.
    pub const fn exact(version: u8) -> Self {
        Self { version, oldest_reader: None, malformed: Error::damaged, unsupported: Error::invalid }
    }

    /// A format that readers of version `oldest_reader` and later understand.
    pub const fn extensible(version: u8, oldest_reader: u8) -> Self {
        Self { oldest_reader: Some(oldest_reader), ..Self::exact(version) }
    }

    /// Replaces the errors, which are `Damaged` for malformed bytes and `Invalid` for an unsupported version.
    #[must_use]
    pub const fn with_errors(self, malformed: fn(String) -> Error, unsupported: fn(String) -> Error) -> Self {
        Self { malformed, unsupported, ..self }
    }

    /// Encodes plain data. Panics if the value's `Serialize` fails.
    pub fn encode(&self, value: &impl Serialize) -> Vec<u8> {
        self.try_encode(value).expect("records hold only types that postcard supports")
    }

    /// Encodes a value whose `Serialize` may fail.
    pub fn try_encode(&self, value: &impl Serialize) -> Result<Vec<u8>> {
        let mut bytes = self.oldest_reader.map_or_else(|| vec![self.version], |oldest| vec![self.version, oldest]);
        postcard::to_extend(value, &mut bytes)
            .map_err(|error| Error::internal(format!("cannot encode a record: {error}")))?;
        Ok(bytes)
    }

    /// Decodes a record, which errors call `what`. Only a record of a later version may have trailing bytes.
    pub fn decode<'a, T: Deserialize<'a>>(&self, bytes: &'a [u8], what: &str) -> Result<T> {
        let (value, rest) = self.decode_with_rest(bytes, what)?;
        if !rest.is_empty() && bytes[0] <= self.version {
            return Err(self.malformed(what, &format_args!("{} unexpected trailing bytes", rest.len())));
        }
        Ok(value)
    }

    /// Decodes a record, and returns the bytes after it too.
    pub fn decode_with_rest<'a, T: Deserialize<'a>>(&self, bytes: &'a [u8], what: &str) -> Result<(T, &'a [u8])> {
        postcard::take_from_bytes(self.body(bytes, what)?).map_err(|error| self.malformed(what, &error))
    }

    fn body<'a>(&self, bytes: &'a [u8], what: &str) -> Result<&'a [u8]> {
        let own = self.version;
        let cause = match (self.oldest_reader, bytes) {
            (None, [version, body @ ..]) if *version == own => return Ok(body),
            (None, [version, ..]) => format!("unsupported version {version}, expected {own}"),
            (Some(_), [_, oldest, body @ ..]) if (1..=own).contains(oldest) => return Ok(body),
            (Some(_), [_, oldest, ..]) => format!("it requires format {oldest}, and this release reads up to {own}"),
            _ => return Err(self.malformed(what, &format_args!("it is truncated at {} bytes", bytes.len()))),
        };
        Err((self.unsupported)(format!("cannot decode {what}: {cause}")))
    }

    fn malformed(&self, what: &str, cause: &dyn fmt::Display) -> Error {
        (self.malformed)(format!("cannot decode {what}: {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind::{self, Damaged, Invalid};

    fn assert_decodes(format: RecordFormat, records: &[&[u8]], expected: std::result::Result<u8, ErrorKind>) {
        for bytes in records {
            assert_eq!(format.decode(bytes, "a number").map_err(|error| error.kind), expected, "{bytes:?}");
        }
    }

    #[test]
    fn an_exact_format_reads_only_its_version() {
        let format = RecordFormat::exact(2);
        assert_eq!(format.encode(&(300_u32, "x")), [2, 0xac, 2, 1, b'x']);
        assert_eq!(format.decode_with_rest(&[2, 7, 8], "a number").unwrap(), (7_u8, &[8][..]));
        assert_decodes(format, &[&[2, 7]], Ok(7));
        let swapped = format.with_errors(Error::invalid, Error::damaged);
        for (format, malformed, unsupported) in [(format, Damaged, Invalid), (swapped, Invalid, Damaged)] {
            assert_decodes(format, &[&[], &[2], &[2, 7, 8]], Err(malformed));
            assert_decodes(format, &[&[1, 7], &[3, 7]], Err(unsupported));
        }
    }

    #[test]
    fn an_extensible_format_skips_the_fields_of_later_versions() {
        let format = RecordFormat::extensible(2, 1);
        assert_eq!(format.encode(&7_u8), [2, 1, 7]);
        assert_decodes(format, &[&[1, 1, 7], &[2, 1, 7], &[3, 2, 7, 8]], Ok(7));
        assert_decodes(format, &[&[], &[2], &[2, 1], &[2, 1, 7, 8]], Err(Damaged));
        assert_decodes(format, &[&[3, 3, 7], &[2, 0, 7]], Err(Invalid));
    }
}
