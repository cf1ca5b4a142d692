//! Whole clusters from seeds: what must hold in every one of them. More seeds: `./dev sim`.

mod scripted;

use tests_kit::{count, for_each_seed, for_each_seed_in_parallel};
use tests_machines::{Crossing, DirectReads, ERASURE_SEEDS_FROM, Fault, Profile, Report, Scenario, run, run_silently};
use types::Seed;

fn must_hold(seed: Seed, profile: &Profile) {
    if let Err(failure) = run(seed, profile) {
        panic!("{failure}");
    }
}

#[test]
fn nothing_acknowledged_is_lost_whatever_happens() {
    for_each_seed_in_parallel(0..count(50, 2000), |seed| must_hold(seed, Profile::of_seed(seed.0)));
}

/// The profiles that are not among the default ones, with erasure-coded pools only.
#[test]
fn erasure_coded_pools_survive_rot_separation_short_faults_and_long_absences() {
    for_each_seed_in_parallel(ERASURE_SEEDS_FROM..ERASURE_SEEDS_FROM + count(15, 300), |seed| {
        let name = ["rotting", "separated", "hasty", "hasty", "absences"][usize::try_from(seed.0 % 5).expect("small")];
        must_hold(seed, Profile::named(name).expect("there is such a profile"));
    });
}

#[test]
fn direct_reads_and_their_fallbacks_are_linearizable() {
    let profile = Profile::named("direct-reads").expect("there is such a profile");
    let mut sum = Report::default();
    for_each_seed(0..count(5, 200), |seed| {
        sum.add(&run(seed, profile).unwrap_or_else(|failure| panic!("{failure}")));
    });
    assert!(sum.direct_reads > 0 && sum.direct_read_fallbacks > 0, "{sum:?}");
}

#[test]
fn reads_from_the_nearest_replica_are_linearizable() {
    let profile = Profile::named("near-reads").expect("there is such a profile");
    let mut sum = Report::default();
    for_each_seed(0..count(8, 300), |seed| {
        sum.add(&run(seed, profile).unwrap_or_else(|failure| panic!("{failure}")));
    });
    assert!(sum.direct_reads > 0 && sum.direct_read_fallbacks > 0, "{sum:?}");
}

#[test]
fn writes_through_relays_between_rooms_lose_nothing() {
    for name in ["relays", "hasty-relays", "slow-relays"] {
        let profile = Profile::named(name).expect("there is such a profile");
        let sum = std::sync::Mutex::new(Report::default());
        for_each_seed_in_parallel(0..count(4, 300), |seed| {
            let report = run(seed, profile).unwrap_or_else(|failure| panic!("{failure}"));
            sum.lock().unwrap().add(&report);
        });
        let relays = sum.into_inner().unwrap().relays;
        // The faults of the other profiles are too short to break a link often.
        assert!(relays.writes > 0 && (relays.broken_links > 0 || name != "relays"), "{name}: {relays:?}");
    }
}

#[test]
fn a_planted_stale_direct_read_is_found() {
    let sound = Profile::named("quiet").expect("there is such a profile");
    let planted = Profile { direct_reads: DirectReads::Stale, ..*sound };
    let failure = |seed| Some((Seed(seed), run_silently(Seed(seed), &planted).err()?));
    let (seed, reason) = (ERASURE_SEEDS_FROM..ERASURE_SEEDS_FROM + 5).find_map(failure).expect("five seeds suffice");
    println!("seed {seed}: {reason}");
    must_hold(seed, sound);
}

/// Blocks rot under clients, deaths and scrubs; in the end every byte was read again and is right.
#[test]
fn what_rots_is_found_and_repaired() {
    let rotting = Profile::named("rotting").expect("there is such a profile");
    for_each_seed_in_parallel(0..count(10, 300), |seed| must_hold(seed, rotting));
}

#[test]
fn pgs_peer_again_after_a_member_skips_maps_while_it_is_up() {
    let report = run(Seed(1647), Profile::named("churn").expect("there is such a profile"));
    assert!(report.unwrap_or_else(|failure| panic!("{failure}")).crossings.contains_key(&Crossing::MapsSkipped));
}

#[test]
fn a_change_of_only_the_repeated_positions_of_pg_temp_starts_an_interval() {
    must_hold(Seed(731_000), Profile::named("rot-and-crashes").expect("there is such a profile"));
}

#[test]
fn sparse_objects_keep_their_holes_on_osds_that_fill_and_fail() {
    let thin = Profile::named("thin").expect("there is such a profile");
    for_each_seed_in_parallel(0..count(8, 300), |seed| must_hold(seed, thin));
}

/// One host does not hear another, for ever: one side of the two goes, and writes go on.
#[test]
fn who_is_not_heard_by_one_host_stops_nobody_for_long() {
    let separated = Profile::named("separated").expect("there is such a profile");
    for_each_seed_in_parallel(0..count(5, 100), |seed| must_hold(seed, separated));
}

#[test]
fn one_seed_run_twice_is_one_story() {
    for_each_seed_in_parallel(0..count(3, 20), |seed| {
        let profile = Profile::named("everything").expect("there is such a profile");
        let first = run(seed, profile).unwrap_or_else(|failure| panic!("{failure}"));
        let second = run(seed, profile).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(first, second);
    });
}

#[test]
fn the_rules_hold_on_small_devices_across_two_rooms_with_wrong_clocks_and_under_fencing() {
    for name in ["small-devices", "two-rooms", "clock-steps", "fencing"] {
        let profile = Profile::named(name).expect("there is such a profile");
        for_each_seed_in_parallel(0..count(3, 100), |seed| must_hold(seed, profile));
    }
}

/// Most OSDs of these clusters have no PG, so they watch only their neighbours and a sample of the cluster.
#[test]
fn a_partition_settles_among_osds_that_share_no_pgs() {
    let profile = Profile::named("two-rooms").expect("there is such a profile");
    for seed in [44, 272].map(Seed) {
        let Scenario { osds, pg_num, size, .. } = Scenario::draw(profile, seed);
        assert!(
            osds.len() >= 20 && 2 * (pg_num * size) as usize <= osds.len(),
            "choose another seed: seed {seed} has {} OSDs for {pg_num} PGs of size {size}",
            osds.len()
        );
        let report = run(seed, profile).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(report.faults.contains_key(&Fault::TwoRooms), "choose another seed: seed {seed} has no partition");
    }
}

#[test]
fn hung_devices_and_a_wrong_mtu_lose_nothing_and_make_no_osd_flap() {
    let profile = Profile::named("gray").expect("there is such a profile");
    for_each_seed_in_parallel(0..count(12, 300), |seed| must_hold(seed, profile));
}

#[test]
fn slow_disks_busy_cpus_and_lossy_links_under_load_cause_no_false_alarm() {
    let profile = Profile::named("overload").expect("there is such a profile");
    for_each_seed_in_parallel(0..count(8, 300), |seed| must_hold(seed, profile));
}

#[test]
fn full_links_take_no_osd_down_and_carry_no_payload_twice() {
    let profile = Profile::named("full-links").expect("there is such a profile");
    // In this seed, a client's timer expires just after a long backlog has left.
    must_hold(Seed(49), profile);
    for_each_seed_in_parallel(0..count(8, 300), |seed| must_hold(seed, profile));
}

#[test]
fn maps_that_wait_for_placement_jobs_lose_nothing() {
    let profile = Profile::named("placement-jobs").expect("there is such a profile");
    for_each_seed_in_parallel(0..count(6, 300), |seed| must_hold(seed, profile));
}

#[test]
fn outages_older_disks_and_rot_during_recovery_lose_nothing_and_cross_every_limit() {
    let sum = std::sync::Mutex::new(Report::default());
    for_each_seed_in_parallel(0..count(8, 300), |seed| {
        for name in ["outages", "older-disks", "rot-and-crashes"] {
            let profile = Profile::named(name).expect("there is such a profile");
            let report = run(seed, profile).unwrap_or_else(|failure| panic!("{failure}"));
            sum.lock().unwrap().add(&report);
        }
    });
    let crossings = sum.into_inner().unwrap().crossings;
    assert_eq!(Vec::from_iter(crossings.into_keys()), Crossing::ALL, "these seeds do not cross every limit");
}
