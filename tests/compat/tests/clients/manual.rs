//! The manual's pages: their shell blocks work, and print what the pages show. `python/manual` is the runner.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use tests_compat::{Tool, Tools, Unpacked};

use crate::{fs::fixture::can_mount, libraries::source};

/// Runs a module of the runner with the Python that has the AWS CLI.
fn python(module: &str, arguments: &[&str]) -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let mut runner = Command::new("setpriv");
    runner.args(["--pdeathsig", "KILL"]).arg(python).args(["-B", "-m", module]).args(arguments);
    // The runner imports the helpers of `tests/situations`.
    runner.current_dir(source("python")).env("PYTHONPATH", source(".."));
    let status = runner.status().context("start the runner")?;
    ensure!(status.success(), "{module} {arguments:?} failed ({status})");
    Ok(())
}

fn program() -> Result<String> {
    Ok(tests_daemons::program()?.display().to_string())
}

/// Follows a page, or with `usual` or `long` the pages of that list in `python/manual/guides.py`.
fn follow(pages: &str) -> Result<()> {
    if !Command::new("unshare").args(["--net", "--mount", "--pid", "--fork", "true"]).status()?.success() {
        tests_kit::skip("namespaces are unavailable");
        return Ok(());
    }
    let tools = Tools::new()?;
    if !can_mount() || [Tool::Curl, Tool::QemuImg].into_iter().any(|tool| tools.find(tool).is_none()) {
        return Ok(());
    }
    python("manual", &[pages, "--program", &program()?])
}

#[test]
fn every_page_runs_or_has_a_reason_and_the_tutorial_is_brief() -> Result<()> {
    python("manual.checks", &[])
}

#[test]
fn the_page_of_settings_is_current() -> Result<()> {
    python("manual.settings", &[&program()?])
}

#[test]
fn the_readme_and_the_first_guides_work() -> Result<()> {
    follow("usual")
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn the_other_guides_work() -> Result<()> {
    let tools = Tools::new()?;
    let clients = (tools.find(Tool::Rclone), tools.conda(&["minio-client", "restic"]), tools.javascript_sdk());
    let (Some(_), Some(_), Some(_)) = clients else { return Ok(()) };
    // The pages of the C libraries run these, with the libraries that `./dev test` builds beside the program.
    let needed = [Tool::Ceph, Tool::Fio, Tool::PkgConfig, Tool::PythonRados].map(|tool| tools.find(tool));
    let ([Some(_), Some(_), Some(_), Some(_)], Some(_)) = (needed, Unpacked::qemu(&tools)) else { return Ok(()) };
    follow("long")
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn the_tutorial_keeps_every_acknowledged_write() -> Result<()> {
    follow("docs/tutorial.md")
}
