//! Encodes the keys and values of a transfer as whole byte strings. serde handles a `Vec<u8>` one byte at a time, which
//! gives the same postcard at many times the cost.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

type Record = (Vec<u8>, Option<Vec<u8>>);

struct ByteString<'a>(&'a [u8]);

impl Serialize for ByteString<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

pub(super) fn serialize<S: Serializer>(records: &[Record], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(records.iter().map(|(key, value)| (ByteString(key), value.as_deref().map(ByteString))))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Record>, D::Error> {
    if deserializer.is_human_readable() {
        return Vec::deserialize(deserializer);
    }
    let records = Vec::<(&[u8], Option<&[u8]>)>::deserialize(deserializer)?;
    Ok(records.into_iter().map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))).collect())
}

#[cfg(test)]
#[test]
fn the_encoding_is_that_of_plain_vectors() {
    use super::{Transfer, Usage, decode, encode};

    let records = vec![(vec![0xff; 200], None), (Vec::new(), Some((0..=255_u8).collect::<Vec<_>>()))];
    let plain = encode(&(7_u64, None::<u8>, Usage::default(), &records, None::<u8>));
    let transfer = Transfer { version: 7, high: None, usage: Usage::default(), records, cursor: None };
    assert_eq!(encode(&transfer), plain);
    assert_eq!(decode::<Transfer>(&plain).unwrap(), transfer);
}
