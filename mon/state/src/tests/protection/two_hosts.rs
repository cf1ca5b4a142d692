//! Two storage hosts and a tie-breaker.

use super::*;

impl Fleet {
    /// Stores the report of host c, which has no OSD and runs these roles, or automatic ones.
    pub(super) fn add_diskless_host(&mut self, roles: &Value) {
        let status = json!({
            "address": "192.0.2.3:3300", "has_cluster_key": true, "monitor": "c", "reported_ms": self.rig.wall_ms,
            "roles": roles, "daemons": {}, "disks": [{ "path": "/d1", "daemons": ["mon.c"] }],
        });
        let mut request = self.rig.command_request("config-key set host/c/status");
        request.input = status.to_string().into();
        assert!(matches!(self.rig.ask(admin(), ControlRequest::Command(request)), ControlReply::Answer(_)));
    }

    fn settle_fully(&mut self) -> String {
        (0..4).for_each(|_| self.settle());
        self.layout("p")
    }
}

fn two_hosts(disks: [usize; 2]) -> Fleet {
    let mut fleet = Fleet::server(&[1, 2, 3], &vec![1; disks[0]]);
    fleet.add_host("b", &vec![1; disks[1]], 100 * GIB);
    fleet
}

#[test]
fn two_hosts_with_any_disks_get_one_replica_each_and_keep_serving_without_any_machine() {
    for (disks, is_goal_first) in [[1, 1], [1, 2], [2, 2], [3, 3]].into_iter().flat_map(|it| [(it, true), (it, false)])
    {
        let mut fleet = two_hosts(disks);
        if is_goal_first {
            fleet.run("protection set host");
        }
        fleet.settle_fully();
        fleet.add_diskless_host(&json!(["mon"]));
        fleet.settle();
        if !is_goal_first {
            fleet.run("protection set host");
        }
        assert_eq!(fleet.settle_fully(), "2 1 replicated_rule", "{disks:?}");
        assert_eq!((fleet.survives().as_str(), fleet.warnings()), ("any 1 disk or host", Vec::new()), "{disks:?}");
        assert_eq!(fleet.json("protection")["replicas_during_outage"], 1);
        fleet.run("osd pool create new 8");
        assert_eq!(fleet.layout("new"), "2 1 replicated_rule");
        assert!(fleet.refusal("protection set host --erasure").contains("at least 3 hosts"));

        fleet.add_host("d", &[1, 1], 100 * GIB);
        assert_eq!(fleet.settle_fully(), "3 2 replicated_rule", "{disks:?}");
        assert_eq!(fleet.json("protection")["replicas_during_outage"], Value::Null);
    }
}

#[test]
fn the_third_replica_stays_without_the_goal_without_a_chosen_tie_breaker_or_without_space() {
    let mut fleet = two_hosts([3, 3]);
    fleet.add_diskless_host(&json!(["mon"]));
    assert_eq!(fleet.settle_fully(), "3 2 replicated_osd");
    fleet.add_diskless_host(&Value::Null);
    fleet.settle();
    fleet.run("protection set host");
    assert_eq!(fleet.settle_fully(), "3 2 replicated_osd");
    assert!(fleet.missing().contains("ika join --tie-breaker"));

    let mut fleet = Fleet::server(&[1, 2, 3], &[1, 1, 1]);
    fleet.add_host("b", &[1], GIB);
    fleet.add_diskless_host(&json!(["mon"]));
    fleet.settle();
    fleet.run("protection set host");
    assert_eq!(fleet.settle_fully(), "3 2 replicated_osd");
    assert!(fleet.missing().contains("too small"), "{}", fleet.missing());
}

#[test]
fn the_loss_of_a_third_storage_host_lowers_no_size() {
    let mut fleet = two_hosts([2, 2]);
    fleet.add_host("d", &[1], 100 * GIB);
    fleet.add_diskless_host(&json!(["mon"]));
    fleet.settle_fully();
    fleet.run("protection set host");
    assert_eq!(fleet.settle_fully(), "3 2 replicated_rule");
    fleet.run("osd down 4");
    fleet.run("osd purge 4 --force --yes-i-really-mean-it");
    fleet.capacities.pop();
    assert_eq!(fleet.settle_fully(), "3 2 replicated_rule");
}
