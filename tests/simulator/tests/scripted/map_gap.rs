//! PGs whose OSDs have all missed more maps than the monitors keep.

use std::time::Duration;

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

    former.iter().for_each(|osd| script.restart(*osd));
    assert_blocked_by(&mut script, &successors);
    successors.iter().for_each(|osd| script.restart(*osd));
    script.wait_until_healed();
    assert_eq!(script.read("object"), Ok("new".into()));
}
