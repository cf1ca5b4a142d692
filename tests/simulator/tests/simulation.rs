//! Whole clusters from seeds: what must hold in every one of them. More seeds: `./dev sim`.

mod scripted;

use tests_kit::{count, for_each_seed_in_parallel};
use tests_machines::{DirectReads, ERASURE_SEEDS_FROM, Profile, Report, run, run_silently};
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
    for seed in 0..count(5, 200) {
        sum.add(&run(Seed(seed), profile).unwrap_or_else(|failure| panic!("{failure}")));
    }
    assert!(sum.direct_reads > 0 && sum.direct_read_fallbacks > 0, "{sum:?}");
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
fn sparse_objects_keep_their_holes_on_osds_that_fill_and_fail() {
    let thin = Profile::named("thin").expect("there is such a profile");
    for_each_seed_in_parallel(0..count(8, 300), |seed| must_hold(seed, thin));
}

/// A temporary primary outside a complete up set requested an oversized acting set, and the PG stayed in peering.
#[test]
fn a_temporary_primary_yields_to_a_complete_up_set() {
    for seed in [164, 194] {
        must_hold(Seed(seed), Profile::named("thin").expect("there is such a profile"));
    }
}

/// One host does not hear another, for ever: one side of the two goes, and writes go on.
#[test]
fn who_is_not_heard_by_one_host_stops_nobody_for_long() {
    let separated = Profile::named("separated").expect("there is such a profile");
    for_each_seed_in_parallel(0..count(5, 100), |seed| must_hold(seed, separated));
}

/// A primary let the only member of the interval before remove its copy, and died before its disk knew that the new interval had begun:
/// the group waited for that witness for ever. `scripted/peering.rs` holds the rule, should this seed
/// come to tell another story.
#[test]
fn a_primary_that_dies_as_it_lets_strays_go_needs_them_no_more() {
    must_hold(Seed(754), Profile::named("absences").expect("there is such a profile"));
}

/// An OSD that stood still was stopped again for longer, and then heard two writes of one session in the wrong order.
#[test]
fn a_second_standstill_keeps_the_order_of_sessions() {
    must_hold(Seed(357), Profile::named("hasty").expect("there is such a profile"));
}

/// The profile in which the next two seeds were found. Direct reads would give them other traces.
fn hasty_without_direct_reads() -> Profile {
    Profile { direct_reads: DirectReads::Off, ..*Profile::named("hasty").expect("there is such a profile") }
}

/// A backfill target received an object that was newer than its log, and then peering rolled the write back.
#[test]
fn a_backfill_target_is_complete_only_with_the_log_entries_of_what_it_received() {
    must_hold(Seed(ERASURE_SEEDS_FROM + 7), &hasty_without_direct_reads());
}

/// An OSD died as a map gave it a shard, so that interval never had k witnesses.
#[test]
fn peering_does_not_wait_for_a_shard_that_was_never_created() {
    for seed in [135, 196] {
        must_hold(Seed(ERASURE_SEEDS_FROM + seed), &hasty_without_direct_reads());
    }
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

/// These clusters have many OSDs and few PGs, so most OSDs watched only their neighbours.
#[test]
fn a_partition_settles_among_osds_that_share_no_pgs() {
    for seed in [44, 272] {
        must_hold(Seed(seed), Profile::named("two-rooms").expect("there is such a profile"));
    }
}
