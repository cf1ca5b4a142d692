//! A lone monitor that returns from an older copy.

use std::time::Duration;

use tests_machines::Script;
use types::{OsdId, PoolId};

#[test]
fn osds_keep_their_pools_until_the_right_monitor_returns() {
    for osds_restart in [true, false] {
        let mut script = Script::replicated(2);
        let older = script.copy_monitor();
        script.command("osd pool create later 4");
        script.write("object", "newer");
        script.pass(Duration::from_secs(10));
        let replicas = script.replicas_of(PoolId(2));
        assert!(replicas >= 4);
        let stopped: Vec<OsdId> = script.map().osds.keys().copied().filter(|_| osds_restart).collect();
        stopped.iter().for_each(|osd| script.kill(*osd));
        let newer = script.copy_monitor();
        let epoch = script.map().epoch();

        script.restore_monitor(older);
        // Without OSDs to contradict it, the monitor counts past them.
        while osds_restart && script.map().epoch() <= epoch {
            script.command("osd set noscrub");
            script.command("osd unset noscrub");
        }
        stopped.iter().for_each(|osd| script.restart(*osd));
        script.pass(Duration::from_secs(20));
        let frozen = script.map().epoch();
        script.pass(Duration::from_secs(60));
        assert_eq!((script.map().epoch(), script.replicas_of(PoolId(2))), (frozen, replicas));

        script.restore_monitor(newer);
        script.pass(Duration::from_secs(20));
        script.wait_until_healed();
        assert_eq!((script.read("object"), script.replicas_of(PoolId(2))), (Ok("newer".into()), replicas));
    }
}
