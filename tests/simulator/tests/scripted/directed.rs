//! The scripts that find planted bugs pass without them.

use tests_machines::directed;

#[test]
fn a_request_of_an_earlier_interval_does_not_overtake_a_refused_one() {
    directed::a_request_of_an_earlier_interval_does_not_overtake_a_refused_one();
}

#[test]
fn a_client_rejects_corrupt_bytes_that_it_has_offered_to_check() {
    directed::a_client_rejects_corrupt_bytes_that_it_has_offered_to_check();
}

#[test]
fn the_monitors_keep_the_maps_of_osds_that_are_out() {
    directed::the_monitors_keep_the_maps_of_osds_that_are_out();
}

#[test]
fn a_commit_floor_overrules_the_activation_of_a_rolled_back_disk() {
    directed::a_commit_floor_overrules_the_activation_of_a_rolled_back_disk();
}

#[test]
fn an_outdated_replica_is_no_source_for_a_pull() {
    directed::an_outdated_replica_is_no_source_for_a_pull();
}

#[test]
fn the_lease_of_a_frozen_primary_ends_before_its_successor_writes() {
    directed::the_lease_of_a_frozen_primary_ends_before_its_successor_writes();
}

#[test]
fn a_request_is_remembered_beyond_the_log() {
    directed::a_request_is_remembered_beyond_the_log();
}

#[test]
fn a_divergent_write_stays_undone() {
    directed::a_divergent_write_stays_undone();
}

#[test]
fn both_halves_of_a_split_recover_their_missing_objects() {
    directed::both_halves_of_a_split_recover_their_missing_objects();
}

#[test]
fn a_merge_with_an_incomplete_half_is_backfilled() {
    directed::a_merge_with_an_incomplete_half_is_backfilled();
}

#[test]
fn a_merge_needs_both_halves_at_rest_in_one_epoch() {
    directed::a_merge_needs_both_halves_at_rest_in_one_epoch();
}

#[test]
fn an_osd_requests_up_thru_only_with_all_its_new_pgs_on_disk() {
    directed::an_osd_requests_up_thru_only_with_all_its_new_pgs_on_disk();
}

#[test]
fn a_merged_pg_honours_the_leases_of_both_halves() {
    directed::a_merged_pg_honours_the_leases_of_both_halves();
}

#[test]
fn a_repeated_command_gets_its_first_reply() {
    directed::a_repeated_command_gets_its_first_reply();
}

#[test]
fn a_returning_primary_serves_and_keeps_nothing_outdated() {
    directed::a_returning_primary_serves_and_keeps_nothing_outdated();
}

#[test]
fn an_outdated_or_incomplete_replica_does_not_serve_alone() {
    directed::an_outdated_or_incomplete_replica_does_not_serve_alone();
}

#[test]
fn a_write_that_reached_one_shard_is_rolled_back() {
    directed::a_write_that_reached_one_shard_is_rolled_back();
}

#[test]
fn an_osd_stays_down_while_it_loses_large_packets() {
    directed::an_osd_stays_down_while_it_loses_large_packets();
}

#[test]
fn a_shard_refuses_a_read_that_a_write_has_overtaken() {
    directed::a_shard_refuses_a_read_that_a_write_has_overtaken();
}

#[test]
fn a_write_waits_for_the_map_of_its_client() {
    directed::a_write_waits_for_the_map_of_its_client();
}

#[test]
fn an_outdated_shard_is_not_read() {
    directed::an_outdated_shard_is_not_read();
}
