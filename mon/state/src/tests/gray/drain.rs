//! The drain of an OSD whose device stays slow.

use map::Weight;
use types::{OsdId, StoreUsage};
use wire::PgStateFlags;

use super::{Cluster, Rig, stalls};

const SLOW: u32 = 3;

/// All PGs are clean, the devices are a quarter full, and one of them has just become slow.
fn with_a_slow_device(rig: Rig) -> Cluster {
    let mut cluster = Cluster::of(rig);
    cluster.pg_state = Some(PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN));
    cluster.usage = StoreUsage { total_bytes: 1 << 40, used_bytes: 1 << 38, ..StoreUsage::default() };
    cluster.stored_bytes = 1 << 38;
    cluster.slow = vec![(SLOW, 50_000)];
    cluster
}

fn is_in(cluster: &Cluster) -> bool {
    cluster.rig.map().osds[&OsdId(SLOW)].is_in()
}

#[track_caller]
fn assert_changes_after(cluster: &mut Cluster, seconds: u32) {
    let was_in = is_in(cluster);
    cluster.pass(seconds - 5);
    assert_eq!(is_in(cluster), was_in, "too early");
    for _ in 0..10 {
        if is_in(cluster) == was_in {
            cluster.pass(1);
        }
    }
    assert_ne!(is_in(cluster), was_in, "too late: {}", cluster.ask("health detail"));
}

#[test]
fn a_slow_osd_is_drained_and_tried_again_after_growing_pauses() {
    let mut cluster = with_a_slow_device(Rig::new());
    cluster.ask("osd reweight 3 0.5");
    assert_changes_after(&mut cluster, 60);
    for line in ["health detail", "why slow", "why osd 3"] {
        let step = "ika has marked osd.3 out because its device is slow, and tries it again in 10 min";
        let output = cluster.ask(line);
        assert!(output.contains(step) && !output.contains("already out"), "{output}");
    }
    let why = cluster.ask("why osd 3");
    assert!(why.contains("`ika disk replace 3`") && !why.contains("\"ika osd out 3\""), "{why}");
    cluster.pgs_left = 2;
    cluster.pass(700);
    assert!(!is_in(&cluster), "the trial waits for the backfill");
    cluster.pgs_left = 0;
    assert_changes_after(&mut cluster, 600);
    cluster.pg_state = Some(PgStateFlags::ACTIVE.with(PgStateFlags::BACKFILLING));
    assert_changes_after(&mut cluster, 60);
    cluster.slow.clear();
    assert_changes_after(&mut cluster, 2400);
    cluster.pass(305);
    let state = &cluster.rig.map().osds[&OsdId(SLOW)];
    assert_eq!((state.weight, state.primary_affinity), (Weight(Weight::ONE.0 / 2), Weight::ONE));
    assert!(!cluster.ask("health detail").contains("OSD_SLOW_DEVICE"));
}

#[test]
fn a_drain_ends_when_the_cluster_needs_the_osd() {
    let mut cluster = with_a_slow_device(Rig::new());
    assert_changes_after(&mut cluster, 60);
    cluster.ask("osd down 0");
    assert_changes_after(&mut cluster, 300);

    let mut cluster = with_a_slow_device(Rig::new());
    assert_changes_after(&mut cluster, 60);
    cluster.usage.used_bytes = (1 << 40) / 100 * 86;
    cluster.pass(3);
    assert!(is_in(&cluster));
    cluster.pass(70);
    assert!(is_in(&cluster));
}

#[test]
fn a_drain_outlasts_a_restart_but_not_a_long_absence() {
    let mut cluster = with_a_slow_device(Rig::new());
    assert_changes_after(&mut cluster, 60);
    cluster.pass(2);
    cluster.ask("osd down 3");
    cluster.pass(10);
    assert!(cluster.boots(SLOW, 2));
    assert!(!is_in(&cluster));
    assert_changes_after(&mut cluster, 600);

    assert_changes_after(&mut cluster, 60);
    cluster.slow.clear();
    cluster.ask("osd down 3");
    cluster.pass(305);
    assert!(cluster.ask("log last 20").contains("its device has not been reported as slow for 5 min"));
    assert!(cluster.boots(SLOW, 3));
    assert!(is_in(&cluster));
}

#[test]
fn a_slow_osd_that_was_marked_out_for_being_down_is_marked_in_when_it_boots() {
    let mut cluster = with_a_slow_device(Rig::new());
    cluster.ask("config set mon mon_osd_down_out_interval 60s");
    cluster.pass(3);
    cluster.ask("osd down 3");
    cluster.pass(65);
    assert!(!is_in(&cluster));
    assert!(cluster.boots(SLOW, 2));
    assert!(is_in(&cluster));
}

#[test]
fn a_failed_trial_needs_space_for_what_the_osd_has_received() {
    let mut cluster = with_a_slow_device(Rig::new());
    assert_changes_after(&mut cluster, 60);
    assert_changes_after(&mut cluster, 600);
    cluster.usage.used_bytes = (1 << 40) / 100 * 84;
    cluster.pass(70);
    assert!(is_in(&cluster));
    assert!(cluster.ask("health detail").contains("because another OSD would become nearly full"));
    cluster.last_used_bytes = Some(1 << 30);
    cluster.pass(60);
    assert!(!is_in(&cluster));
}

#[test]
fn a_stalling_osd_is_drained() {
    let mut cluster = with_a_slow_device(Rig::new());
    cluster.slow.clear();
    for _ in 0..35 {
        cluster.report(SLOW, &stalls(6));
        cluster.pass(2);
    }
    assert!(!is_in(&cluster));
}

#[test]
fn an_osd_that_the_operator_marks_out_stays_out() {
    let mut cluster = with_a_slow_device(Rig::new());
    assert_changes_after(&mut cluster, 60);
    cluster.ask("osd out 3");
    cluster.pass(700);
    assert!(!is_in(&cluster));
}

#[test]
fn a_device_that_has_recovered_or_is_idle_is_not_drained() {
    let mut cluster = with_a_slow_device(Rig::new());
    cluster.pass(50);
    cluster.slow = vec![(SLOW, 120)];
    cluster.pass(70);
    cluster.slow = vec![(SLOW, 50_000)];
    cluster.device_cost_microseconds = 0;
    cluster.pass(70);
    assert!(is_in(&cluster));
}

#[track_caller]
fn assert_stays_in(rig: Rig, obstacle: &str, prepare: impl FnOnce(&mut Cluster)) {
    let mut cluster = with_a_slow_device(rig);
    prepare(&mut cluster);
    cluster.pass(70);
    assert!(is_in(&cluster), "{obstacle}");
    let health = cluster.ask("health detail");
    assert!(health.contains(&format!("ika does not mark osd.3 out, because {obstacle}")), "{health}");
}

#[test]
fn health_names_what_prevents_a_drain() {
    for (line, obstacle) in [
        ("osd set noout", "noout"),
        ("osd set-group noout osd.3", "noout"),
        ("osd set norebalance", "noout, nobackfill, norebalance"),
        ("config set mon mon_osd_down_out_interval 0", "mon_osd_down_out_interval"),
        ("config set mon mon_osd_min_in_ratio 0.9", "fewer OSDs"),
        ("osd pool set p size 4", "some replicas"),
    ] {
        assert_stays_in(Rig::new(), obstacle, |cluster| drop(cluster.ask(line)));
    }
    assert_stays_in(Rig::of_first_release(), "require_osd_release", |_| {});
    assert_stays_in(Rig::new(), "not all PGs", |cluster| cluster.pg_state = Some(PgStateFlags::ACTIVE));
    assert_stays_in(Rig::new(), "another OSD would", |cluster| cluster.usage.used_bytes = (1 << 40) / 100 * 84);
    assert_stays_in(Rig::new(), "more than a quarter", |cluster| {
        cluster.pass(2);
        cluster.slow.push((0, 50_000));
    });
}
