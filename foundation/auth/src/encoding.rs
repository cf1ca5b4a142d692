//! How values of this crate become bytes: two versions in front, then postcard's encoding.
//!
//! ```text
//! 0  1  version of the writer's format
//! 1  1  oldest version of a reader that understands it
//! 2  …  the fields in order
//! ```
//!
//! A later version adds fields at the end, which an older reader leaves unread.

use serde::{Serialize, de::DeserializeOwned};
use types::{Error, Result};
use zeroize::Zeroizing;

/// The format that this program writes.
const VERSION: u8 = 1;
/// The oldest format whose readers understand what this program writes.
const OLDEST_READER: u8 = 1;

/// The value's bytes; they hold secrets, as a rule.
pub(crate) fn encode(value: &impl Serialize) -> Zeroizing<Vec<u8>> {
    let head = vec![VERSION, OLDEST_READER];
    Zeroizing::new(postcard::to_extend(value, head).expect("a vector takes every byte, and no type here refuses"))
}

/// The bytes of a value whose last fields were added in format `version`. Readers of format 1 skip those fields.
pub(crate) fn encode_extended(version: u8, value: &impl Serialize) -> Zeroizing<Vec<u8>> {
    let mut bytes = encode(value);
    bytes[0] = version;
    bytes
}

/// The value of bytes that [`encode`] made, in this or a later version of the program.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    let [version, oldest_reader, body @ ..] = bytes else {
        return Err(Error::damaged(format!("{what} of {} bytes is too short", bytes.len())));
    };
    if *oldest_reader > VERSION || *oldest_reader == 0 {
        return Err(Error::invalid(format!(
            "{what} needs a program that reads format {oldest_reader}; this one reads up to {VERSION}"
        )));
    }
    let (value, rest) = postcard::take_from_bytes(body).map_err(|error| Error::damaged(format!("{what}: {error}")))?;
    if !rest.is_empty() && *version <= VERSION {
        return Err(Error::damaged(format!("{what} has {} bytes too many", rest.len())));
    }
    Ok(value)
}
