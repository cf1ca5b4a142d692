//! Bytes of what the consensus library keeps and sends: a version, then the value in postcard.

use serde::{Serialize, de::DeserializeOwned};
use types::{RecordFormat, Result};

/// The version is raised when the library's values change their form.
const FORMAT: RecordFormat = RecordFormat::exact(1);

pub(super) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    FORMAT.try_encode(value)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    FORMAT.decode(bytes, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_encoded_is_decoded_and_anything_else_is_refused() {
        let bytes = encode(&(7u64, "x".to_owned())).unwrap();
        assert_eq!(decode::<(u64, String)>(&bytes, "pair").unwrap(), (7, "x".to_owned()));
        assert!(decode::<(u64, String)>(&bytes[..2], "pair").is_err());
        assert!(decode::<(u64, String)>(&[], "pair").is_err());
        assert_eq!(
            decode::<u64>(&[9, 1], "number").unwrap_err().message,
            "cannot decode number: unsupported version 9, expected 1"
        );
    }
}
