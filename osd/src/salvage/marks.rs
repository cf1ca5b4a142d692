//! What a salvage has lost, among the OSD's own values (decision 0622). The marks enter the store together with the
//! salvaged database, and stay until `replicas.rs` has applied them.
//!
//! ```text
//! repair/maps/               the maps or the list of PGs
//! repair/names/              objects of any PG
//! repair/names/PGID          objects of this PG
//! repair/state/PGID          a part of the PG's info, log or missing set
//! repair/omap/NUMBER         omap entries; the value is a log entry that names the object
//! repair/omap/NUMBER/data    locations of data; the value likewise
//! repair/data/NUMBER         an earlier key of that mark, which is only read
//! ```
//!
//! Release 6 refuses an unknown kind of mark. It reads lost data as lost omap entries, and backfills the replica too.

use types::{Error, LogVersion, ObjectId, Result, ShardedPgId};
use wire::{LogEntry, LogEntryKind, decode_log_entry, encode_log_entry};

pub(super) const MARK_PREFIX: &str = "repair/";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Mark {
    Maps,
    AllNames,
    Names(ShardedPgId),
    State(ShardedPgId),
    Omap(ObjectId),
    Data(ObjectId),
}

fn encode_object(object: &ObjectId) -> Vec<u8> {
    encode_log_entry(&LogEntry::new(LogEntryKind::Modify, object.clone(), LogVersion::ZERO)).to_vec()
}

impl Mark {
    /// The key and the value of the mark at this position of a list.
    pub fn encode(&self, number: usize) -> (Vec<u8>, Vec<u8>) {
        let (key, value) = match self {
            Self::Maps => ("maps/".to_owned(), Vec::new()),
            Self::AllNames => ("names/".to_owned(), Vec::new()),
            Self::Names(pg) => (format!("names/{pg}"), Vec::new()),
            Self::State(pg) => (format!("state/{pg}"), Vec::new()),
            Self::Omap(object) => (format!("omap/{number}"), encode_object(object)),
            Self::Data(object) => (format!("omap/{number}/data"), encode_object(object)),
        };
        (format!("{MARK_PREFIX}{key}").into_bytes(), value)
    }

    pub fn decode(key: &[u8], value: &[u8]) -> Result<Self> {
        let key = String::from_utf8_lossy(key);
        Ok(match key.strip_prefix(MARK_PREFIX).and_then(|rest| rest.split_once('/')) {
            Some(("maps", "")) => Self::Maps,
            Some(("names", "")) => Self::AllNames,
            Some(("names", pg)) => Self::Names(pg.parse()?),
            Some(("state", pg)) => Self::State(pg.parse()?),
            Some(("omap", rest)) if rest.ends_with("/data") => Self::Data(decode_log_entry(value)?.object),
            Some(("omap", _)) => Self::Omap(decode_log_entry(value)?.object),
            Some(("data", _)) => Self::Data(decode_log_entry(value)?.object),
            _ => return Err(Error::damaged(format!("the store has an unknown key `{key}`"))),
        })
    }
}

#[cfg(test)]
#[test]
fn the_keys_of_the_marks_are_fixed() {
    let pg: ShardedPgId = "3.1fs2".parse().unwrap();
    for (mark, expected) in [
        (Mark::Maps, "repair/maps/"),
        (Mark::AllNames, "repair/names/"),
        (Mark::Names(pg), "repair/names/3.1fs2"),
        (Mark::State(pg), "repair/state/3.1fs2"),
        (Mark::Omap(ObjectId::pg_meta(pg.stored())), "repair/omap/7"),
        (Mark::Data(ObjectId::pg_meta(pg.stored())), "repair/omap/7/data"),
    ] {
        let (key, value) = mark.encode(7);
        assert_eq!((&key[..], Mark::decode(&key, &value)), (expected.as_bytes(), Ok(mark)));
    }
    let object = ObjectId::pg_meta(pg.stored());
    assert_eq!(Mark::decode(b"repair/data/7", &encode_object(&object)), Ok(Mark::Data(object)));
}
