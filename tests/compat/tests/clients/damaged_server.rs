//! A server whose files are damaged, lost or outdated. `python/hosts` has the scenarios.

use anyhow::Result;

use crate::{fs::fixture::can_mount, hosts::run_with};

fn run_on_loop_devices(scenario: &str) -> Result<()> {
    if can_mount() { run_with(scenario, &[], &[]) } else { Ok(()) }
}

#[test]
fn a_server_survives_a_sample_of_damaged_files() -> Result<()> {
    run_with("damaged-files-sample", &[], &[])
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn a_server_serves_or_names_its_data_after_damage_to_any_file() -> Result<()> {
    run_with("damaged-files", &[], &[])
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn a_mirrored_server_serves_all_data_after_damage_to_any_file_of_a_disk() -> Result<()> {
    run_with("damaged-files-mirror", &[], &[])
}

#[test]
fn a_bad_sector_heals_in_every_file_that_has_parity_or_a_copy() -> Result<()> {
    run_on_loop_devices("covered-sectors")
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn a_server_serves_or_names_its_data_after_a_bad_sector_in_any_other_file() -> Result<()> {
    run_on_loop_devices("other-sectors")
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn a_server_starts_while_one_of_its_three_disks_is_full() -> Result<()> {
    run_on_loop_devices("full-disk")
}

#[test]
fn images_keys_and_files_fail_after_lost_omap_entries_until_their_repairs() -> Result<()> {
    run_with("salvaged-services", &[], &[])
}

#[test]
fn a_salvaged_disk_serves_what_is_left() -> Result<()> {
    run_with("salvaged-disk", &[], &[])
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn a_salvaged_replica_is_backfilled_or_marked_complete() -> Result<()> {
    run_with("salvaged-mirror", &[], &[])
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn a_store_is_salvaged_without_its_journal_or_manifest() -> Result<()> {
    run_with("lost-store-files", &[], &[])
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn a_shard_without_its_log_is_backfilled_or_its_pg_is_given_up() -> Result<()> {
    run_with("shard-without-log", &[], &[])
}

#[test]
fn an_object_that_was_given_up_does_not_read_as_zeros() -> Result<()> {
    run_with("unfound-object", &[], &[])
}

#[test]
fn the_data_of_lost_keys_is_saved_and_freed() -> Result<()> {
    run_with("lost-keys", &[], &[])
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn a_server_without_its_root_user_waits_for_the_repair() -> Result<()> {
    run_with("lost-root-user", &[], &[])
}

#[test]
#[ignore = "starts many servers: ./dev test --long"]
fn the_last_write_survives_a_disk_from_an_older_copy() -> Result<()> {
    run_with("older-disk", &[], &[])
}

#[test]
#[ignore = "starts a cluster three times: ./dev test --long"]
fn the_last_write_before_an_orderly_stop_survives_a_disk_from_an_older_copy() -> Result<()> {
    run_with("older-disk-after-stop", &[], &[])
}
