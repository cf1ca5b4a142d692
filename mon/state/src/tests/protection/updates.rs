//! The manager's statistics as a stream of changes: when the leader accepts them, and when it trusts them.

use types::Epoch;
use wire::{ControlMessage, DigestScope, DigestUpdate, MessageReply};

use super::*;

fn manager() -> EntityName {
    EntityName::new(EntityKind::Mgr, "x")
}

/// Sends the rows of `Fleet::unclean`, as a manager does.
#[derive(Default)]
struct Stream {
    sequence: u64,
    sent: Option<ClusterDigest>,
}

impl Stream {
    fn next(&mut self, fleet: &Fleet, epoch: Epoch, outdated: &[PgId]) -> Vec<ControlMessage> {
        let mut digest = ClusterDigest { pgs_not_clean: fleet.unclean.clone(), ..ClusterDigest::default() };
        let pgs: u32 = fleet.rig.map().pools.values().map(|pool| pool.pg_num).sum();
        let unclean = u32::try_from(fleet.unclean.len()).unwrap();
        digest.pg_states = fleet.unclean.first().map(|row| (row.state, unclean)).into_iter().collect();
        digest.pg_states.push((CLEAN, pgs - unclean));
        let mut scope = DigestScope::default();
        (scope.epoch, scope.outdated_pgs) = (epoch, outdated.to_vec());
        let updates = DigestUpdate::between(self.sent.as_ref(), (&digest, scope), (BootNonce(1), self.sequence));
        (self.sequence, self.sent) = (self.sequence + updates.len() as u64, Some(digest));
        updates.into_iter().map(|update| ControlMessage::Statistics(Box::new(update))).collect()
    }

    /// Sends a digest for the present map, and lets the leader count all PGs.
    fn send(&mut self, fleet: &mut Fleet, outdated: &[PgId]) {
        for update in self.next(fleet, fleet.rig.map().epoch, outdated) {
            assert_eq!(reply(fleet, update), MessageReply::Done);
        }
        fleet.rig.wait(Duration::from_secs(1));
        while fleet.rig.leader.deadline() < fleet.rig.now + Duration::from_millis(100) {
            fleet.rig.wait(Duration::from_millis(50));
        }
    }
}

fn reply(fleet: &mut Fleet, update: ControlMessage) -> MessageReply {
    fleet.rig.message(&manager(), update).try_into().unwrap()
}

fn verdict(fleet: &mut Fleet, pool: &str) -> String {
    fleet.json("protection")["pools"][pool]["levels"]["host"]["verdict"].as_str().unwrap_or("unknown").to_owned()
}

/// Reports these PGs as active on the OSDs of the map, but not as clean.
fn report_active(fleet: &mut Fleet, pgs: impl IntoIterator<Item = PgId>) {
    fleet.report(PgStateFlags::default(), &[], 0);
    let (row, map) = (fleet.unclean.remove(0), Arc::clone(fleet.rig.states[0].map().unwrap()));
    let placed = |pg| {
        let place = map.place(pg);
        PgStatistics { pg, up: place.up_osds().collect(), acting: place.acting_osds().collect(), ..row.clone() }
    };
    fleet.unclean = pgs.into_iter().map(placed).collect();
}

/// Four hosts, and the pools `p` and `q`, which are placed by host.
fn two_pools(pgs: u32) -> (Fleet, PoolId) {
    let mut fleet = three_hosts();
    fleet.add_host("d", &[1], 100 * GIB);
    fleet.run("config set global mon_max_pg_per_osd 5000");
    fleet.run(&format!("osd pool create q {pgs} --autoscale_mode off"));
    fleet.settle();
    fleet.settle();
    assert_eq!([verdict(&mut fleet, "p"), verdict(&mut fleet, "q")], ["keeps_serving"; 2]);
    let pool = *fleet.rig.map().pools.keys().next_back().unwrap();
    (fleet, pool)
}

#[test]
fn thousands_of_unclean_pgs_leave_all_states_known() {
    let ((mut fleet, pool), mut stream) = (two_pools(4096), Stream::default());
    report_active(&mut fleet, (0..3000).map(|seed| PgId { pool, seed }));
    stream.send(&mut fleet, &[]);
    assert_eq!([verdict(&mut fleet, "p"), verdict(&mut fleet, "q")], ["keeps_serving"; 2]);
    assert!(fleet.run("osd ok-to-stop 0").contains("are ok to stop"));

    fleet.unclean[2999].acting.pop();
    stream.send(&mut fleet, &[]);
    assert_eq!([verdict(&mut fleet, "p"), verdict(&mut fleet, "q")], ["keeps_serving", "loses_nothing"]);
    let needed = fleet.unclean[2999].acting[0];
    assert!(fleet.run(&format!("osd ok-to-stop {needed}")).contains("1 PGs are or would become inactive"));

    fleet.unclean.clear();
    stream.send(&mut fleet, &[]);
    assert_eq!(verdict(&mut fleet, "q"), "keeps_serving");
}

#[test]
fn a_change_makes_only_its_own_pgs_unknown_and_only_until_they_report() {
    let ((mut fleet, pool), mut stream) = (two_pools(8), Stream::default());
    let (pg, before) = (PgId { pool, seed: 0 }, fleet.rig.map().epoch);
    stream.send(&mut fleet, &[]);
    report_active(&mut fleet, [pg]);
    let turned: Vec<String> = fleet.unclean[0].up.iter().rev().map(ToString::to_string).collect();
    fleet.run(&format!("osd pg-temp {pg} {}", turned.join(" ")));

    // However long a manager repeats it, a digest of an earlier placement proves nothing.
    for _ in 0..SETTLING_SECONDS {
        fleet.tick_osds();
        let beacon = ControlRequest::ManagerBeacon {
            name: "x".to_owned(),
            address: address(7000),
            nonce: BootNonce(1),
            digest: None,
        };
        fleet.rig.ask(manager(), beacon);
        let update = stream.next(&fleet, before, &[]).remove(0);
        assert_eq!(reply(&mut fleet, update), MessageReply::Done);
        assert_eq!(verdict(&mut fleet, "p"), "unknown");
        assert!(fleet.run("osd ok-to-stop 0").contains("is unknown"));
    }
    stream.send(&mut fleet, &[pg]);
    assert_eq!([verdict(&mut fleet, "p"), verdict(&mut fleet, "q")], ["keeps_serving", "unknown"]);
    assert!(fleet.run("osd ok-to-stop 0").contains("the state of 1 PGs is unknown"));
    fleet.unclean.clear();
    stream.send(&mut fleet, &[]);
    assert_eq!(verdict(&mut fleet, "q"), "keeps_serving");
    assert!(fleet.run("osd ok-to-stop 0").contains("are ok to stop"));
}

#[test]
fn the_leader_takes_only_an_update_that_continues_what_it_has() {
    let ((mut fleet, pool), mut stream) = (two_pools(8), Stream::default());
    let epoch = fleet.rig.map().epoch;
    let [first, second, third, fourth] = [1, 2, 3, 4].map(|count| {
        report_active(&mut fleet, (0..count).map(|seed| PgId { pool, seed }));
        stream.next(&fleet, epoch, &[]).remove(0)
    });
    let refusal = fleet.rig.message(&admin(), first.clone());
    assert!(matches!(refusal, ControlReply::Failed(error) if error.message.contains("not the active manager")));
    let (done, differs) = (MessageReply::Done, MessageReply::Differs);
    for (update, expected, rows) in [
        (&second, &differs, 0),
        (&first, &done, 1),
        (&third, &differs, 1),
        (&second, &done, 2),
        (&second, &done, 2),
        (&first, &differs, 2),
        (&third, &done, 3),
    ] {
        assert_eq!(&reply(&mut fleet, update.clone()), expected);
        let listed = fleet.json("pg ls")["pg_stats"].take();
        assert_eq!(listed.as_array().unwrap().iter().filter(|row| row["state"] == "active").count(), rows);
    }
    fleet.rig.elect();
    assert_eq!(reply(&mut fleet, fourth), differs);
    assert_eq!(verdict(&mut fleet, "p"), "unknown");
    stream.sent = None;
    stream.send(&mut fleet, &[]);
    assert_eq!(verdict(&mut fleet, "p"), "keeps_serving");
}

#[test]
fn an_update_adds_and_removes_rows_between_those_that_stay() {
    let ((mut fleet, pool), mut stream) = (two_pools(8), Stream::default());
    for seeds in [&[2, 5][..], &[0, 2, 3, 7], &[0, 3], &[1, 3, 4]] {
        report_active(&mut fleet, seeds.iter().map(|seed| PgId { pool, seed: *seed }));
        stream.send(&mut fleet, &[]);
        let listed = fleet.json("pg ls")["pg_stats"].take();
        let active = listed.as_array().unwrap().iter().filter(|row| row["state"] == "active");
        let found: Vec<&str> = active.map(|row| row["pgid"].as_str().unwrap()).collect();
        assert_eq!(found, Vec::from_iter(fleet.unclean.iter().map(|row| row.pg.to_string())));
    }
}

#[test]
fn a_large_cluster_serves_its_waiting_requests_between_two_slow_rounds_of_a_count() {
    let ((mut fleet, pool), mut stream) = (two_pools(8192), Stream::default());
    for id in 0..300 {
        fleet.run(&format!("osd new 00000000-0000-4000-8000-{id:012}"));
    }
    report_active(&mut fleet, (0..8192).map(|seed| PgId { pool, seed }));
    fleet.unclean.iter_mut().for_each(|row| row.acting.truncate(2));
    let update = stream.next(&fleet, fleet.rig.map().epoch, &[]).remove(0);
    assert_eq!(reply(&mut fleet, update), MessageReply::Done);
    // The first round has taken this long.
    fleet.rig.wait(Duration::from_millis(200));
    for _ in 0..3 {
        assert_eq!(verdict(&mut fleet, "q"), "unknown");
    }
    fleet.rig.wait(Duration::from_millis(50));
    assert_eq!(verdict(&mut fleet, "q"), "loses_nothing");
}
