//! Tests of the file system map.

use super::*;
use crate::{Change, ClusterMap, sample};

fn volume(id: u64, subvolume: Option<&str>) -> Volume {
    Volume {
        id: VolumeId(id),
        file_system: "a".to_owned(),
        subvolume: subvolume.map(str::to_owned),
        metadata_pool: PoolId(1),
        data_pool: PoolId(2),
        quota_bytes: 1 << 30,
        uid: 3,
        gid: 4,
        mode: 0o755,
        created_ms: 5,
        is_removed: false,
        owner: Some("x".to_owned()),
        barrier: Epoch(6),
    }
}

fn example() -> FsMap {
    let entry = FileSystemEntry {
        name: "a".to_owned(),
        root: VolumeId(1),
        metadata_pool: PoolId(1),
        data_pools: vec![PoolId(2)],
        max_mds: 2,
        standby_count_wanted: 1,
        created_ms: 5,
    };
    let daemon = MdsEntry { name: "x".to_owned(), address: "127.0.0.1:1".parse().unwrap(), client: ClientId(7) };
    FsMap {
        file_systems: [("a".to_owned(), entry)].into(),
        volumes: [volume(1, None), volume(2, Some("s"))].map(|volume| (volume.id, volume)).into(),
        daemons: [("x".to_owned(), daemon)].into(),
        volume_next: VolumeId(3),
    }
}

fn stored(fs_map: &FsMap) -> ClusterMap {
    let map = sample::changed(&sample::empty(), vec![Change::Gates { protocol_min: 1, require_osd_release: 3 }]);
    sample::changed(&map, fs_map.changes(&map).unwrap())
}

#[test]
fn the_stored_bytes_are_fixed() {
    let map = stored(&example());
    let text = |name: &str| map.extensions[name].iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    assert_eq!(text("fs"), "01080312100a0161100118012201022802300138051a120a0178120b3132372e302e302e313a311807");
    assert_eq!(text("fs.volumes.2"), "010a2308021201611a0173200128023100000040000000003803400448ed0350056201786806");
    assert_eq!(FsMap::of(&map).unwrap(), example());
    assert_eq!(example().changes(&map).unwrap(), []);
}

#[test]
fn the_setting_nowsync_is_stored_beside_the_volumes() {
    let set = |map: &ClusterMap, id, value| {
        sample::changed(map, vec![example().set_deferral(map, VolumeId(id), value).unwrap()])
    };
    let map = set(&set(&stored(&example()), 9, true), 2, true);
    assert_eq!(map.extensions["fs.nowsync"][..], [1, 0x0a, 1, 2]);
    assert_eq!([1, 2].map(|id| volume(id, None).defers_metadata(&map).unwrap()), [false, true]);
    assert_eq!(example().changes(&map).unwrap(), []);
    assert!(!set(&map, 2, false).extensions.contains_key("fs.nowsync"));
}

#[test]
fn the_largest_number_of_volumes_with_the_longest_names_fits() {
    let name = "n".repeat(NAME_BYTES_MAX);
    let long = |id| Volume { file_system: name.clone(), owner: Some("o".repeat(64)), ..volume(id, Some(&name)) };
    let volumes = (1..).take(VOLUMES_MAX).map(|id| (VolumeId(id), long(id))).collect();
    let fs_map = FsMap { volumes, ..example() };
    assert_eq!(FsMap::of(&stored(&fs_map)).unwrap(), fs_map);
}

#[test]
fn paths_resolve_to_volumes() {
    let fs_map = example();
    let resolve = |path| fs_map.resolve("a", path).map(|(volume, rest)| (volume.id.0, rest));
    assert_eq!(resolve("/"), Ok((1, "/")));
    assert_eq!(resolve("/volumes/"), Ok((1, "/volumes/")));
    assert_eq!(resolve("/volumesx/s"), Ok((1, "/volumesx/s")));
    assert_eq!(resolve("/volumes/s"), Ok((2, "/")));
    assert_eq!(resolve("//volumes//s/x/y"), Ok((2, "/x/y")));
    assert!(resolve("/volumes/t").is_err() && fs_map.resolve("b", "/").is_err());
}

#[test]
fn a_volume_is_marked_as_formatted_once() {
    let mark = |map: &ClusterMap, id| example().mark_formatted(map, |volume| volume == VolumeId(id)).unwrap();
    let formatted = |map: &ClusterMap| [1, 2, 3].map(|id| volume(id, None).is_formatted(map).unwrap());
    let map = stored(&example());
    let map = sample::changed(&map, vec![mark(&map, 2).unwrap()]);
    assert_eq!(map.extensions["fs.formatted"][..], [1, 0x08, 3, 0x12, 1, 1]);
    assert_eq!((formatted(&map), mark(&map, 2)), ([false, true, false], None));
    assert_eq!(formatted(&sample::changed(&map, vec![mark(&map, 1).unwrap()])), [true, true, false]);
}
