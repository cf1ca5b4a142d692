//! Gray failures: clients wait once, the map settles, and a cluster that is merely slow is left alone.

use std::time::Duration;

use map::Weight;
use tests_machines::{DeviceFault, Script};
use types::OsdId;
use wire::{PgStateFlags, SubOp};

const FAULT_LASTS: Duration = Duration::from_secs(120);
/// The rule of tests/README.md.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// The OSD goes down, and the primary's `up_thru` follows. An erasure-coded PG may also change its primary.
const EPOCHS_MAX: u32 = 4;

/// Fills a stripe, so that every shard takes part and every message exceeds the MTU.
fn write() -> SubOp {
    SubOp::WriteFull(vec![7; 16 << 10].into())
}

/// Runs an operation, repeating it after each map change as a client does. Returns the time that it took.
fn complete(script: &mut Script, op: &SubOp) -> Duration {
    let began = script.now();
    loop {
        let epoch = script.map().epoch();
        let request = script.send("o", vec![op.clone()]);
        script.wait_until(|script| script.has_reply(request) || script.map().epoch() != epoch);
        if script.has_reply(request) && script.reply(request).is_ok() {
            return script.now().since(began);
        }
    }
}

/// Runs an operation twice a second. Returns the sum of the waits that exceed a slow flush of the simulated disks.
fn load(script: &mut Script, op: &SubOp, duration: Duration) -> Duration {
    let end = script.now() + duration;
    let mut stalled = Duration::ZERO;
    while script.now() < end {
        let wait = complete(script, op);
        if wait > Duration::from_secs(2) {
            stalled += wait;
        }
        script.pass(Duration::from_millis(500));
    }
    stalled
}

/// Applies a fault to the OSDs at these acting positions in turn, in a replicated and in an erasure-coded pool.
fn check_clients_wait_once(positions: &[usize], op: &SubOp, fault: impl Fn(&mut Script, OsdId)) {
    for mut script in [Script::replicated(3), Script::erasure(2, 2)] {
        for position in positions {
            complete(&mut script, &write());
            let victim = script.acting()[*position];
            let before = script.map().epoch();
            fault(&mut script, victim);
            let stalled = load(&mut script, op, FAULT_LASTS - Duration::from_secs(5));
            let epochs = script.map().epoch().0 - before.0;
            println!("position {position}: clients waited for {stalled:?}, and the map changed {epochs} times");
            assert!(!script.map().is_up(victim) && stalled <= WAIT_MAX && epochs <= EPOCHS_MAX);
            script.wait_until(|script| script.map().is_up(victim));
            script.wait_until_healed();
        }
    }
}

#[test]
fn an_osd_with_a_hung_device_stays_down_until_the_device_works() {
    check_clients_wait_once(&[0, 1], &write(), |script, osd| script.spoil(osd, DeviceFault::HungWrites, FAULT_LASTS));
}

#[test]
fn other_osds_serve_the_reads_that_hang() {
    check_clients_wait_once(&[0], &Script::READ, |script, osd| script.spoil(osd, DeviceFault::HungReads, FAULT_LASTS));
}

#[test]
fn an_osd_with_a_wrong_mtu_stays_down_until_large_packets_arrive() {
    check_clients_wait_once(&[0, 1], &write(), |script, osd| script.shrink_mtu(osd, FAULT_LASTS));
}

#[test]
fn an_idle_cluster_finds_a_wrong_mtu_and_a_restart_does_not_hide_it() {
    let mut script = Script::replicated(3);
    let victim = script.acting()[1];
    script.shrink_mtu(victim, FAULT_LASTS);
    script.pass(Duration::from_secs(45));
    let down_at = script.map().osds[&victim].down_at;
    assert!(!script.map().is_up(victim));
    script.kill(victim);
    script.start(victim);
    assert_eq!(load(&mut script, &write(), Duration::from_secs(60)), Duration::ZERO);
    assert!(!script.map().is_up(victim) && script.map().osds[&victim].down_at == down_at);
    script.wait_until(|script| script.map().is_up(victim));
}

#[test]
fn an_osd_behind_a_repaired_link_is_held_down_only_until_a_pg_needs_it() {
    let mut script = Script::replicated(3);
    script.command("osd pool set p min_size 2");
    let [one, other, third] = script.acting()[..] else { panic!("the pool has three replicas") };
    script.cut(one, other, Duration::from_secs(20));
    script.pass(Duration::from_secs(25));
    let victim = if script.map().is_up(one) { other } else { one };
    let why = script.output(&format!("why osd {victim}"));
    assert!(why.contains("although it runs: it could not exchange heartbeats with"), "{why}");
    script.kill(third);
    assert!(complete(&mut script, &write()) <= WAIT_MAX);
}

#[test]
fn a_pg_that_needs_an_osd_does_not_bring_it_back_while_its_link_is_broken() {
    let mut script = Script::replicated(3);
    script.command("osd pool set p min_size 2");
    let [one, other, third] = script.acting()[..] else { panic!("the pool has three replicas") };
    script.cut(one, other, FAULT_LASTS);
    script.pass(Duration::from_secs(25));
    script.kill(third);
    script.pass(Duration::from_secs(5));
    let epoch = script.map().epoch();
    script.pass(Duration::from_secs(80));
    assert_eq!((script.map().epoch(), script.acting().len()), (epoch, 1));
    script.wait_for(PgStateFlags::ACTIVE);
}

#[test]
fn an_osd_whose_reads_hang_serves_while_a_pg_needs_it() {
    let mut script = Script::replicated(2);
    script.write("o", "data");
    let [victim, other] = script.acting()[..] else { panic!("the pool has two replicas") };
    script.spoil(victim, DeviceFault::HungReads, Duration::from_secs(600));
    complete(&mut script, &Script::READ);
    assert!(!script.map().is_up(victim));
    script.kill(other);
    script.pass(Duration::from_secs(5));
    let epoch = script.map().osds[&victim].up_from;
    script.pass(Duration::from_secs(60));
    assert!(script.map().is_up(victim) && script.map().osds[&victim].up_from == epoch);
}

#[test]
fn an_osd_whose_reads_hang_stays_up_while_it_has_the_only_current_replica() {
    let mut script = Script::replicated(2);
    let [victim, other] = script.acting()[..] else { panic!("the pool has two replicas") };
    script.kill(other);
    complete(&mut script, &write());
    script.spoil(victim, DeviceFault::HungReads, FAULT_LASTS);
    let read = script.send("o", vec![Script::READ]);
    let down_at = script.map().osds[&victim].down_at;
    script.restart(other);
    script.pass(Duration::from_secs(60));
    assert!(!script.has_reply(read));
    assert_eq!(script.map().osds[&victim].down_at, down_at);
}

#[test]
fn of_two_shards_whose_reads_hang_only_one_goes_down() {
    let mut script = Script::erasure(2, 2);
    complete(&mut script, &write());
    let victims = [script.acting()[0], script.acting()[1]];
    victims.iter().for_each(|osd| script.spoil(*osd, DeviceFault::HungReads, FAULT_LASTS));
    // The primary has the object's metadata in memory, and reads both data shards.
    script.send("o", vec![Script::READ]);
    script.pass(Duration::from_secs(90));
    let map = script.map();
    assert_eq!(victims.iter().filter(|osd| map.osds[osd].down_at.0 > 0).count(), 1);
}

#[test]
fn a_stalling_device_stops_being_primary_within_a_minute() {
    let mut script = Script::replicated(3);
    let victim = script.acting()[0];
    script.spoil(victim, DeviceFault::Stalls, FAULT_LASTS);
    load(&mut script, &write(), Duration::from_secs(55));
    assert_eq!(script.map().osds[&victim].primary_affinity, Weight::ZERO);
    assert!(script.map().is_up(victim) && script.acting()[0] != victim);
}

#[test]
fn a_draining_osd_is_not_the_primary_of_a_temporary_set() {
    for mut script in [Script::replicated(2), Script::erasure(2, 2)] {
        script.write("o", "data");
        script.command("osd set nobackfill");
        // By default the first shard is the primary, or the replica on the OSD with the lowest id.
        let mut members = script.acting();
        let is_replicated = members.len() == 2;
        if is_replicated {
            members.sort_unstable();
        }
        let slow = members[0];
        script.command(&format!("osd primary-affinity {slow} 0"));
        script.wait_until_healed();
        script.command(&format!("osd out {slow}"));
        if is_replicated {
            // No OSD of the up set has the data then.
            script.command(&format!("osd out {}", members[1]));
        }
        script.wait_for(PgStateFlags(PgStateFlags::ACTIVE.0 | PgStateFlags::REMAPPED.0));
        script.write("o", "more");
        let epoch = script.map().epoch();
        script.pass(Duration::from_secs(20));
        assert!(script.acting().contains(&slow) && script.map().epoch() == epoch);
        assert_ne!(script.map().place(script.primary().expect("the PG is active").id()).acting_primary, Some(slow));
        script.command("osd unset nobackfill");
        script.wait_until_healed();
        assert!(!script.acting().contains(&slow) && script.map().primary_temp.is_empty());
        assert_eq!(script.read("o"), Ok("more".into()));
    }
}

#[test]
fn an_osd_that_pauses_again_and_again_is_not_blamed_on_its_links() {
    let mut script = Script::replicated(3);
    let victim = script.acting()[1];
    for _ in 0..40 {
        script.pause(victim, Duration::from_millis(1_400));
        script.pass(Duration::from_secs(3));
        let health = script.output("health detail");
        assert!(!health.contains("OSD_SLOW"), "{health}");
    }
}

#[test]
fn a_lossy_link_is_named_within_a_minute_and_changes_nothing_in_the_map() {
    for mut script in [Script::replicated(3), Script::erasure(2, 2)] {
        let victim = script.acting()[1];
        let epoch = script.map().epoch();
        script.lose_packets(victim, FAULT_LASTS);
        let stalled = load(&mut script, &write(), Duration::from_secs(57));
        let health = script.output("health detail");
        assert!(health.contains("OSD_SLOW_PING_TIME_BACK") && health.contains(&format!("host{victim}")), "{health}");
        assert!(script.output(&format!("why osd {victim}")).contains("a link may be losing packets"));
        assert!(stalled <= WAIT_MAX, "{stalled:?}");
        load(&mut script, &write(), Duration::from_secs(95));
        assert!(!script.output("health detail").contains("OSD_SLOW_PING_TIME_BACK"));
        assert_eq!(script.map().epoch(), epoch);
    }
}

#[test]
fn loss_on_all_links_names_no_host() {
    // The first half minute is the hardest, and each delay gives it other losses.
    for delay in 0..tests_kit::count(6, 100) {
        let steps = if delay == 0 { 12 } else { 4 };
        let mut script = Script::replicated(3);
        script.pass(Duration::from_secs(delay));
        let before = script.map();
        before.osds.keys().for_each(|osd| script.lose_packets(*osd, 2 * FAULT_LASTS));
        for _ in 0..steps {
            load(&mut script, &write(), Duration::from_secs(10));
            let health = script.output("health detail");
            assert!(!health.contains("OSD_SLOW"), "after a delay of {delay} s: {health}");
        }
        assert_eq!(script.map().epoch(), before.epoch());
    }
}

/// Half of the OSDs are idle, and so never stall.
#[test]
fn uniformly_slow_devices_change_nothing_in_the_map() {
    let mut script = Script::replicated(3);
    let before = script.map();
    for osd in before.osds.keys() {
        script.slow_down(*osd, 2 * FAULT_LASTS);
    }
    load(&mut script, &write(), FAULT_LASTS);
    load(&mut script, &Script::READ, FAULT_LASTS / 2);
    assert_eq!(script.map().epoch(), before.epoch());
}
