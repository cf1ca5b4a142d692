//! Backups and jobs on real processes, with MinIO as the remote and restic as the independent reader.

use std::process::Command;

use anyhow::{Context, Result};
use tests_compat::{Guest, Tool, Tools, run};
use tests_daemons::{Processes, program, temporary_folder};

use crate::{
    fs::fixture::{MountPoint, can_mount},
    libraries::source,
};

/// Runs one scenario of `backups.py`, which starts its own clusters.
fn scenario(name: &str) -> Result<()> {
    script("backups.py", &[name])
}

fn script(file: &str, arguments: &[&str]) -> Result<()> {
    let tools = Tools::new()?;
    let (Some(python), Some(restic), Some(minio), true) =
        (tools.find(Tool::Boto3), tools.find(Tool::Restic), tools.conda(&["minio-server", "restic"]), can_mount())
    else {
        return Ok(());
    };
    let scratch = temporary_folder()?;
    let at = |name: &str| scratch.path().join(name);
    let _clusters = ["a", "b"].map(|name| Processes { folder: at(name) });
    let _mounts = ["mount", "tiny"].map(|name| MountPoint(at(name)));
    let mut command = Command::new(python);
    command.arg("-B").arg(source("python").join(file)).args(arguments).current_dir(scratch.path());
    command.env("NEW_RESTIC", minio.join("bin/restic")).env("FILES", "1000000");
    let output = run(command.env("IKA", program()?).env("RESTIC", restic).env("MINIO", minio.join("bin/minio")))?;
    print!("{}", String::from_utf8_lossy(&output.stdout));
    Ok(())
}

/// Runs one scenario of `remotes.py`. Each program is a variable and a file of the conda package.
fn with_service(name: &str, package: &str, programs: &[(&str, &str)]) -> Result<()> {
    let tools = Tools::new()?;
    let (Some(python), Some(service)) = (tools.find(Tool::Boto3), tools.conda(&[package])) else { return Ok(()) };
    let scratch = temporary_folder()?;
    let _clusters = ["a", "b"].map(|name| Processes { folder: scratch.path().join(name) });
    let mut command = Command::new(python);
    command.arg("-B").arg(source("python").join("remotes.py")).arg(name).current_dir(scratch.path());
    command.envs(programs.iter().map(|(variable, file)| (variable, service.join(file))));
    run(command.env("IKA", program()?)).map(drop)
}

#[test]
fn a_key_that_cannot_delete_extends_object_lock_and_another_key_prunes() -> Result<()> {
    with_service("locked", "minio-server", &[("MINIO", "bin/minio"), ("MC", "bin/mc")])
}

#[test]
#[ignore = "starts two clusters and MinIO"]
fn a_resumed_cluster_replicates_what_clients_have_written_since_the_restore() -> Result<()> {
    with_service("resumed", "minio-server", &[("MINIO", "bin/minio")])
}

#[test]
#[ignore = "boots an emulated machine"]
fn a_schedule_runs_under_the_packaged_systemd_units() -> Result<()> {
    let Some(guest) = Guest::find(&Tools::new()?) else { return Ok(()) };
    let scratch = temporary_folder()?;
    let program = program()?;
    let build = program.parent().context("the program has no directory")?;
    run(Command::new(source("../../deploy/stage")).arg(build).arg(scratch.path().join("usr")))?;
    run(Command::new("cp").arg("-r").arg(source("../../deploy")).arg(scratch.path()))?;
    guest.run(scratch.path(), &[], include_str!("backups_under_systemd.sh")).map(drop)
}

#[test]
#[ignore = "needs Garage"]
fn migration_backups_and_replication_work_with_garage() -> Result<()> {
    with_service("garage", "garage", &[("GARAGE", "bin/garage")])
}

#[test]
#[ignore = "starts two clusters, and waits for the session of a killed client to end"]
fn the_continuation_of_a_restore_keeps_a_file_that_a_client_has_changed() -> Result<()> {
    scenario("interrupted")
}

#[test]
#[ignore = "creates a million files"]
fn a_backup_of_a_million_files_stays_within_512_mib() -> Result<()> {
    scenario("many")
}

#[test]
fn a_destroyed_cluster_is_restored_by_ika_and_by_restic() -> Result<()> {
    scenario("drill")
}

#[test]
fn a_destroyed_server_is_restored_by_one_command_and_the_old_keys_work() -> Result<()> {
    scenario("server")
}

#[test]
fn jobs_continue_after_their_worker_is_killed() -> Result<()> {
    scenario("jobs")
}

#[test]
fn noncurrent_versions_and_delete_markers_are_restored_in_order() -> Result<()> {
    scenario("versions")
}

#[test]
fn after_restics_repair_only_whole_files_are_restored_and_the_others_are_named() -> Result<()> {
    scenario("repair")
}

#[test]
#[ignore = "takes minutes"]
fn earlier_backups_survive_failures_of_the_remote_and_kills() -> Result<()> {
    scenario("failures")
}

#[test]
#[ignore = "takes minutes"]
fn backups_take_at_most_twice_the_requests_and_bytes_of_restic() -> Result<()> {
    script("backup_costs.py", &[])
}
