//! How values of this crate become bytes: extensible versioned records.

use serde::{Serialize, de::DeserializeOwned};
use types::{RecordFormat, Result};
use zeroize::Zeroizing;

const FORMAT: RecordFormat = RecordFormat::extensible(1, 1);

/// The value's bytes; they hold secrets, as a rule.
pub(crate) fn encode(value: &impl Serialize) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(FORMAT.encode(value))
}

/// The bytes of a value whose last fields were added in format `version`. Readers of format 1 skip those fields.
pub(crate) fn encode_extended(version: u8, value: &impl Serialize) -> Zeroizing<Vec<u8>> {
    let mut bytes = encode(value);
    bytes[0] = version;
    bytes
}

/// The value of bytes that [`encode`] made, in this or a later version of the program.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    FORMAT.decode(bytes, what)
}
