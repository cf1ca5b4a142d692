//! Keeps the primaries in the CRUSH bucket that the operator prefers, such as the room of the clients.
//!
//! The OSDs outside that bucket get the least primary affinity above zero. So no data moves, clients of every release
//! follow, and `slow.rs` still has zero for a slow device. An affinity that the operator has lowered stays.

use bytes::Bytes;
use map::{Change, Weight};
use types::{Error, OsdId, Result};

use crate::model::{
    draft::Draft,
    entry::{LogLevel, encode_json},
    hierarchy,
    state::{State, reserved},
};

/// Such an OSD is the primary of one PG in 65,536, unless the PG has no other OSD.
const AVOIDED: Weight = Weight(1);

/// The id of the preferred bucket. The outer `None` means that none was ever set, so no affinity is this module's.
fn stored(record: Option<&Bytes>) -> Result<Option<Option<i32>>> {
    let decode = |bytes| {
        serde_json::from_slice(bytes)
            .map_err(|error| Error::damaged(format!("cannot read the location of the primaries: {error}")))
    };
    record.map(|bytes| decode(bytes)).transpose()
}

pub(crate) fn preferred(state: &State) -> Result<Option<i32>> {
    stored(state.keys().get(reserved::PRIMARY_LOCATION_KEY)).map(Option::flatten)
}

pub(crate) fn prefer(draft: &mut Draft, bucket: Option<i32>) -> Result<()> {
    draft.set_key(reserved::PRIMARY_LOCATION_KEY.to_owned(), Some(encode_json(&bucket)));
    set_affinities(draft, bucket)
}

/// Follows new OSDs and moved hosts.
pub(crate) fn plan_primary_location(state: &State, draft: &mut Draft) -> Result<()> {
    match stored(draft.key(state, reserved::PRIMARY_LOCATION_KEY))? {
        // A later bucket may get the same id.
        Some(Some(bucket)) if draft.map().crush.bucket(bucket).is_none() => {
            draft.log(LogLevel::Info, "the preferred location of the primaries was removed");
            prefer(draft, None)
        }
        Some(bucket) => set_affinities(draft, bucket),
        None => Ok(()),
    }
}

fn set_affinities(draft: &mut Draft, bucket: Option<i32>) -> Result<()> {
    let inside = bucket.map(|bucket| hierarchy::osds_below(&draft.map().crush, bucket));
    let change = |(osd, state): (&OsdId, &map::OsdState)| {
        let is_avoided = inside.as_ref().is_some_and(|inside| !inside.contains(osd));
        let (from, affinity) = if is_avoided { (Weight::ONE, AVOIDED) } else { (AVOIDED, Weight::ONE) };
        (state.primary_affinity == from).then_some(Change::OsdPrimaryAffinity { osd: *osd, affinity })
    };
    let changes: Vec<Change> = draft.map().osds.iter().filter_map(change).collect();
    changes.into_iter().try_for_each(|change| draft.change(change))
}
