//! PGs whose OSDs have all missed more maps than the monitors keep.

use std::time::Duration;

use store::ObjectStore;
use tests_machines::Script;
use types::OsdId;
use wire::PgStateFlags;

use super::peering::query;

const KEPT: usize = 10;
const MISSED: u32 = 20;

fn assert_blocked_by(script: &mut Script, osds: &[OsdId]) {
    script.pass(Duration::from_secs(20));
    assert!(script.state().contains(PgStateFlags::DOWN), "{}", script.state());
    assert_eq!(query(script)["recovery_state"][0]["blocked_by"], serde_json::json!(osds));
}

#[test]
fn a_pg_serves_once_every_osd_has_replied_or_is_marked_lost() {
    for is_lost in [false, true] {
        for script in [Script::replicated(2), Script::erasure(2, 1)] {
            let mut script = script.keeping_maps(KEPT, KEPT);
            script.write("object", "data");
            let (acting, map) = (script.acting(), script.map());
            let spare = *map.osds.keys().find(|osd| !acting.contains(osd)).unwrap();
            script.kill_all();
            script.publish_maps(MISSED);
            map.osds.keys().filter(|osd| **osd != spare).for_each(|osd| script.restart(*osd));
            assert_blocked_by(&mut script, &[spare]);

            if is_lost {
                script.mark_lost(spare)
            } else {
                script.restart(spare)
            }
            script.wait_until_healed();
            assert_eq!(script.read("object"), Ok("data".into()));
        }
    }
}

#[test]
fn a_stale_replica_waits_for_the_osds_that_have_served_in_the_gap() {
    return_stale_replica(|_, _| {});
}

/// Leaves a stopped OSD as an import does: its replica is older than all its maps.
fn keep_only_the_newest_map(script: &mut Script, osd: OsdId) {
    let (store, map) = (script.copy_osd(osd), script.map());
    let stored = store.list_config(osd_state::map_key_range()).expect("the store lists its maps");
    let mut changes: Vec<_> = stored.into_iter().map(|(key, _)| (key, None)).collect();
    changes.push((osd_state::full_map_key(map.epoch()), Some(map::encode_map(map.map()))));
    store.apply_config(&changes);
    script.restore_osd(osd, &store);
}

#[test]
fn an_imported_replica_that_is_older_than_the_maps_serves_only_if_no_osd_has_newer_writes() {
    return_stale_replica(keep_only_the_newest_map);

    let mut script = Script::replicated(2).keeping_maps(KEPT, KEPT);
    script.write("object", "data");
    let (imported, dead) = (script.acting()[0], script.acting()[1]);
    script.kill_all();
    script.publish_maps(MISSED);
    keep_only_the_newest_map(&mut script, imported);
    script.map().osds.keys().filter(|osd| **osd != dead).for_each(|osd| script.restart(*osd));
    assert_blocked_by(&mut script, &[dead]);
    script.mark_lost(dead);
    assert_eq!(script.read("object"), Ok("data".into()));
}

fn return_stale_replica(prepare: fn(&mut Script, OsdId)) {
    let mut script = Script::replicated(2).keeping_maps(KEPT, KEPT);
    script.write("object", "old");
    let (former, map) = (script.acting(), script.map());
    let successors: Vec<OsdId> = map.osds.keys().copied().filter(|osd| !former.contains(osd)).collect();
    script.kill(former[0]);
    script.command(&format!("osd pg-upmap 1.0 {} {}", successors[0], successors[1]));
    script.wait_until_healed();
    script.write("object", "new");
    script.kill_all();
    script.command(&format!("osd pg-upmap 1.0 {} {}", former[0], former[1]));
    script.publish_maps(MISSED);

    prepare(&mut script, former[0]);
    former.iter().for_each(|osd| script.restart(*osd));
    assert_blocked_by(&mut script, &successors);
    successors.iter().for_each(|osd| script.restart(*osd));
    script.wait_until_healed();
    assert_eq!(script.read("object"), Ok("new".into()));
}
