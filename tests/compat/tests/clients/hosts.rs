//! Managed hosts with keepalived and Ganesha, and the manual's procedures. `python/hosts` has the scenarios.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use tests_compat::{Tool, Tools, Unpacked};

use crate::{
    fs::fixture::can_mount,
    libraries::{directory, source},
};

fn run(scenario: &str, packages: &[fn(&Tools) -> Option<Unpacked>]) -> Result<()> {
    run_with(scenario, packages, &[])
}

pub(crate) fn run_with(
    scenario: &str,
    packages: &[fn(&Tools) -> Option<Unpacked>],
    variables: &[(&str, &Path)],
) -> Result<()> {
    if !Command::new("unshare").args(["--net", "--mount", "--pid", "--fork", "true"]).status()?.success() {
        tests_kit::skip("namespaces are unavailable");
        return Ok(());
    }
    let tools = Tools::new()?;
    let packages = packages.iter().map(|unpack| unpack(&tools)).collect::<Option<Vec<_>>>();
    let (Some(packages), Some(_), Some(_)) = (packages, tools.find(Tool::Curl), tools.find(Tool::Openssl)) else {
        return Ok(());
    };
    let mut harness = Command::new("setpriv");
    harness.args(["--pdeathsig", "KILL", "python3", "-B", "-m", "hosts", scenario]).current_dir(source("python"));
    // The scenarios import the helpers of `tests/situations`.
    harness.env("PYTHONPATH", source("..")).envs(variables.iter().copied());
    harness.arg("--program").arg(tests_daemons::program()?);
    for package in packages {
        harness.arg("--packages").arg(package.path(""));
    }
    let status = harness.status().context("start the harness")?;
    ensure!(status.success(), "the scenario {scenario} failed ({status})");
    Ok(())
}

/// The NFS servers find the libraries beside the program.
fn run_with_nfs(scenario: &str) -> Result<()> {
    directory()?;
    if can_mount() { run(scenario, &[Unpacked::nfs, Unpacked::keepalived]) } else { Ok(()) }
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn s3_and_nfs_clients_continue_when_the_serving_host_fails() -> Result<()> {
    run_with_nfs("floating-address")
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn an_nfs_client_reclaims_its_lock_after_a_restart() -> Result<()> {
    run_with_nfs("nfs-restart")
}

#[test]
#[ignore = "takes a minute: ./dev test --long"]
fn an_ipv6_address_leaves_a_host_without_a_gateway() -> Result<()> {
    run("ipv6", &[Unpacked::keepalived])
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn a_server_grows_to_two_hosts_whose_floating_address_follows_a_partition() -> Result<()> {
    run("two-hosts-server", &[Unpacked::keepalived])
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn two_hosts_from_a_file_keep_serving_when_a_firewall_rejects_their_traffic() -> Result<()> {
    run("two-hosts-file", &[Unpacked::keepalived, Unpacked::cloud_init])
}

#[test]
#[ignore = "waits ten minutes: ./dev test --long"]
fn roles_move_away_from_a_dead_host() -> Result<()> {
    run("lost-host", &[])
}

#[test]
fn smart_data_feeds_health_and_the_disk_lists() -> Result<()> {
    run("smart", &[])
}

#[test]
fn every_shell_block_of_the_host_pages_has_a_test() -> Result<()> {
    run("manual-blocks", &[])
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn the_shell_blocks_of_the_pages_install_and_hosts_work() -> Result<()> {
    run("manual-hosts", &[Unpacked::keepalived])
}

#[test]
fn the_shell_blocks_of_the_page_monitors_work() -> Result<()> {
    run("manual-monitors", &[])
}
