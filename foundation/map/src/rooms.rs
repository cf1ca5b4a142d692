//! Which OSDs are in different rooms (decisions 0820 and 0824). The link between two rooms counts as scarce.
//!
//! A *room* here is any CRUSH bucket of the type `room`, `datacenter`, `zone` or `region`.

use std::collections::{BTreeMap, BTreeSet};

use crush::CrushMap;
use types::OsdId;

use crate::PublishedMap;

/// The smallest payload that takes one more hop within a room to avoid the link between rooms. At 1 Gbit/s, it occupies
/// that link for half a millisecond, which is more than the hop takes.
pub const ROOM_DETOUR_BYTES_MIN: u64 = 64 << 10;

/// From the largest to the smallest.
const ROOM_TYPES: [&str; 4] = ["region", "zone", "datacenter", "room"];

/// The rooms that contain each OSD, the largest first. An OSD outside all rooms has no entry.
#[derive(Debug)]
pub(crate) struct Rooms(BTreeMap<OsdId, Vec<i32>>);

impl Rooms {
    fn of(crush: &CrushMap) -> Self {
        let mut rooms = BTreeMap::<OsdId, Vec<i32>>::new();
        for type_id in ROOM_TYPES.into_iter().filter_map(|name| crush.type_by_name(name)) {
            let of_type = crush.buckets().filter(|bucket| i32::from(bucket.type_id()) == type_id);
            for room in of_type.map(|bucket| bucket.id()).filter(|id| !crush.is_shadow(*id)) {
                let (mut pending, mut seen) = (vec![room], BTreeSet::new());
                while let Some(item) = pending.pop() {
                    match u32::try_from(item) {
                        _ if !seen.insert(item) => {}
                        Ok(osd) => rooms.entry(OsdId(osd)).or_default().push(room),
                        Err(_) => pending.extend(crush.bucket(item).into_iter().flat_map(|bucket| bucket.items())),
                    }
                }
            }
        }
        Self(rooms)
    }
}

impl PublishedMap {
    fn rooms(&self) -> &BTreeMap<OsdId, Vec<i32>> {
        &self.rooms.get_or_init(|| Rooms::of(&self.crush)).0
    }

    /// Whether any OSD is in a room, data center, zone or region.
    pub fn has_rooms(&self) -> bool {
        !self.rooms().is_empty()
    }

    /// The CRUSH id of the largest room, data center, zone or region that contains `far` but not `near`.
    pub fn far_room(&self, near: OsdId, far: OsdId) -> Option<i32> {
        let own = self.rooms().get(&near).map_or(&[][..], Vec::as_slice);
        self.rooms().get(&far)?.iter().copied().find(|room| !own.contains(room))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::sample;

    /// Host N has osd.2N and its successor, and the Nth location.
    fn map_of(locations: &[&[(&str, &str)]]) -> Arc<PublishedMap> {
        let mut map = sample::with_osds(2 * u32::try_from(locations.len()).unwrap());
        for (host, location) in locations.iter().enumerate() {
            let location = [location, &[("root", "default")][..]].concat();
            let host = map.crush.item_by_name(&format!("host{host}")).unwrap();
            Arc::make_mut(&mut map.crush).move_bucket(host, &location).unwrap();
        }
        PublishedMap::new(map).unwrap()
    }

    #[test]
    fn the_far_room_is_the_largest_that_separates_two_osds() {
        let map = map_of(&[
            &[("room", "a"), ("datacenter", "north")],
            &[("room", "b"), ("datacenter", "north")],
            &[("room", "c"), ("datacenter", "south")],
            &[],
        ]);
        let name = |near, far| map.far_room(OsdId(near), OsdId(far)).and_then(|room| map.crush.name(room));
        assert!(map.has_rooms());
        assert_eq!([1, 2, 4, 6].map(|far| name(0, far)), [None, Some("b"), Some("south"), None]);
        assert_eq!(name(6, 0), Some("north"));
    }

    #[test]
    fn racks_are_no_rooms() {
        let map = map_of(&[&[("rack", "a")], &[("rack", "b")]]);
        assert_eq!((map.has_rooms(), map.far_room(OsdId(0), OsdId(2))), (false, None));
    }
}
