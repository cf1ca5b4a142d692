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
