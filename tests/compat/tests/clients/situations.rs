//! Every service in every bad situation. `tests/situations` is the harness, and `tests/README.md` has the
//! rules. `IKA_SITUATIONS` selects rows by name, or all if it is empty. `IKA_SEED` repeats the choices of a run.
//!
//! With `--long`, each test runs the selected rows of one group. `tests/situations/rows` gives every row its group.

use std::{env, process::Command};

use anyhow::{Context, Result, ensure};
use tests_compat::{Tool, Tools, Unpacked};

use crate::{
    fs::fixture::can_mount,
    is_long,
    libraries::{directory, source},
};

/// The rows of `./dev test`. The others depend more on chance and on the machine's load, and run with `--long`.
const USUAL_ROWS: &str = "checker guards";

#[test]
fn every_service_keeps_the_rules_of_the_selected_situations() -> Result<()> {
    run_harness(is_long().then_some("general"))
}

#[test]
#[ignore = "takes half an hour: ./dev test --long"]
fn every_service_keeps_the_rules_of_gray_failures() -> Result<()> {
    run_harness(Some("gray"))
}

#[test]
#[ignore = "takes half an hour: ./dev test --long"]
fn every_service_keeps_the_rules_of_copied_and_lost_hosts() -> Result<()> {
    run_harness(Some("identity"))
}

#[test]
#[ignore = "takes a quarter of an hour: ./dev test --long"]
fn every_service_keeps_the_rules_of_racks_and_of_two_hosts() -> Result<()> {
    run_harness(Some("shapes"))
}

#[test]
#[ignore = "takes about an hour: ./dev test --long"]
fn an_old_server_keeps_its_data_and_its_costs() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let Some(s5cmd) = Tools::new()?.conda(&["s5cmd"]) else { return Ok(()) };
    let mut harness = Command::new("/usr/bin/python3");
    harness.args(["-B", "-m", "situations.old_server", "--program"]).arg(tests_daemons::program()?);
    harness.current_dir(source("..")).env("PATH", format!("{}/bin:{}", s5cmd.display(), env::var("PATH")?));
    let status = harness.status().context("start the harness")?;
    ensure!(status.success(), "the harness failed ({status})");
    Ok(())
}

#[test]
#[ignore = "takes ten minutes: ./dev test --long"]
fn operations_keep_their_round_trips_and_their_bytes_between_hosts() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let tools = Tools::new()?;
    let [Some(_), Some(_)] = [Tool::PythonRados, Tool::PythonRbd].map(|tool| tools.find(tool)) else { return Ok(()) };
    let mut harness = Command::new("/usr/bin/python3");
    harness.args(["-B", "-m", "situations.distance.laws", "--program"]).arg(tests_daemons::program()?);
    let status = harness.arg("--libraries").arg(directory()?).current_dir(source("..")).status();
    let status = status.context("start the harness")?;
    ensure!(status.success(), "the harness failed ({status}); its table names the operation");
    Ok(())
}

/// Runs the selected rows of `long_group` in the long form, or else all selected rows in the short form.
fn run_harness(long_group: Option<&str>) -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    if !Command::new("unshare").args(["--net", "--mount", "--pid", "--fork", "true"]).status()?.success() {
        tests_kit::skip("namespaces are unavailable");
        return Ok(());
    }
    let tools = Tools::new()?;
    let bindings = [Tool::PythonRados, Tool::PythonRbd].map(|tool| tools.find(tool));
    let ([Some(_), Some(_)], Some(nfs)) = (bindings, Unpacked::nfs(&tools)) else { return Ok(()) };

    // Debian's Python has the bindings. It ends with this test, and takes the clusters with it.
    let mut harness = Command::new("setpriv");
    harness.args(["--pdeathsig", "KILL", "/usr/bin/python3", "-B", "-m", "situations"]).current_dir(source(".."));
    let default_rows = if long_group.is_some() { "" } else { USUAL_ROWS };
    let rows = env::var("IKA_SITUATIONS").unwrap_or_else(|_| default_rows.to_owned());
    harness.args(rows.split_whitespace());
    harness.arg("--program").arg(tests_daemons::program()?).arg("--libraries").arg(directory()?);
    harness.arg("--nfs-packages").arg(nfs.path(""));
    if let Some(group) = long_group {
        harness.args(["--long", "--group", group]);
    } else if rows != USUAL_ROWS {
        // Most short rows wait for timeouts, so two clusters share them. The usual rows cost less than a second one.
        harness.arg("--clusters=2");
    }
    harness.args(env::var("IKA_SEED").map(|seed| format!("--seed={seed}")));
    harness.args(env::var_os("IKA_KEEP").map(|_| "--keep"));
    let status = harness.status().context("start the harness")?;
    ensure!(status.success(), "the harness failed ({status}); its output names the row and the seed");
    Ok(())
}
