//! The chart, the operator and the CSI drivers with Kubernetes' own programs. `kubernetes/tests` has the scenarios.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests_compat::{Guest, Tool, Tools, Unpacked, run};
use tests_daemons::{program, released_program};

use crate::libraries::source;

const PACKAGES: [&str; 5] = ["kubernetes-server", "kubernetes-node", "kubernetes-client", "kubernetes-helm", "etcd"];
const RELEASE_3: &str = "f6ee2f9c";
const SCRATCH: &str = env!("CARGO_TARGET_TMPDIR");

fn cargo_in(workspace: &Path) -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(workspace);
    // Build scripts watch the variables that describe this test's package, and would run again.
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// Builds the operator of a source tree, which is a cargo workspace of its own.
fn build_operator(tree: &Path, target: &Path) -> Result<PathBuf> {
    let mut cargo = cargo_in(&tree.join("kubernetes/operator"));
    run(cargo.args(["build", "--locked", "--target-dir"]).arg(target)).map(|_| target.join("debug/ika-operator"))
}

/// Builds the test binary of `kubernetes/csi/tests/driver`.
fn build_driver_tests() -> Result<PathBuf> {
    let arguments = "test --locked --no-run --message-format=json -p ika-features -p ika-csi --test=driver";
    let built = run(cargo_in(&source("../..")).args(arguments.split(' ')))?;
    let messages = String::from_utf8(built.stdout)?;
    let executable = |line: &str| serde_json::from_str::<Value>(line).ok()?["executable"].as_str().map(PathBuf::from);
    messages.lines().find_map(executable).context("cargo has named no test binary")
}

/// The command that runs `script`, with the arguments that all scripts take. `None` if the test is skipped.
fn scenario(script: &str) -> Result<Option<Command>> {
    if !Command::new("unshare").args(["--net", "--mount", "--pid", "--fork", "true"]).status()?.success() {
        tests_kit::skip("namespaces are unavailable");
        return Ok(None);
    }
    let tools = Tools::new()?;
    let found = (tools.conda(&PACKAGES), tools.find(Tool::Curl), tools.find(Tool::Openssl));
    let (Some(kubernetes), Some(_), Some(_)) = found else { return Ok(None) };
    let operator = build_operator(&source("../.."), &Path::new(SCRATCH).with_file_name("operator"))?;
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "python3", "-B"]).arg(source("../../kubernetes/tests").join(script));
    command.args([program()?, operator, kubernetes.join("bin")]);
    Ok(Some(command))
}

fn play(scenario: &mut Command) -> Result<()> {
    let status = scenario.status().context("start the scenario")?;
    ensure!(status.success(), "the scenario failed ({status})");
    Ok(())
}

#[test]
#[ignore = "takes minutes and needs root: ./dev test --long"]
fn a_cluster_lives_on_a_real_control_plane() -> Result<()> {
    scenario("lifecycle.py")?.as_mut().map_or(Ok(()), play)
}

#[test]
#[ignore = "takes minutes and needs root: ./dev test --long"]
fn an_upgrade_with_wait_does_not_wait_for_the_mounters() -> Result<()> {
    scenario("helm_wait.py")?.as_mut().map_or(Ok(()), play)
}

#[test]
#[ignore = "needs root: ./dev test --long"]
fn a_backup_schedule_runs_with_the_role_and_the_proxy_of_the_spec() -> Result<()> {
    scenario("backups.py")?.as_mut().map_or(Ok(()), play)
}

#[test]
#[ignore = "builds release 3 and needs root: ./dev test --long"]
fn resources_and_volumes_of_release_3_survive_the_upgrade_of_the_chart() -> Result<()> {
    let Some(mut scenario) = scenario("upgrade.py")? else { return Ok(()) };
    let tree = Path::new(SCRATCH).join(format!("{RELEASE_3}-kubernetes"));
    fs::create_dir_all(&tree)?;
    let extract = format!(r#"git archive {RELEASE_3} | tar -xC "$0""#);
    run(Command::new("bash").args(["-o", "pipefail", "-c", &extract]).arg(&tree).current_dir(source("../..")))?;
    scenario.arg(released_program(RELEASE_3, "IKA_THIRD_RELEASE")?);
    play(scenario.args([build_operator(&tree, &tree.join("target"))?, tree.join("kubernetes/chart")]))
}

#[test]
#[ignore = "boots an emulated machine and needs root: ./dev test --long"]
fn pods_keep_their_data_on_a_real_kubelet() -> Result<()> {
    let (Some(mut scenario), tools) = (scenario("volumes.py")?, Tools::new()?) else { return Ok(()) };
    let (Some(guest), Some(runtime)) = (Guest::find(&tools), Unpacked::containerd(&tools)) else { return Ok(()) };
    let directory = tempfile::tempdir()?.keep();
    let script = fs::read_to_string(source("../../kubernetes/tests/real_node.sh"))?;
    scenario.args([&runtime.path(""), &guest.busybox(), &directory]);
    scenario.args(guest.command_line(&directory, &directory, &script)?);
    play(&mut scenario).with_context(|| format!("the node's logs are in {}", directory.display()))?;
    Ok(fs::remove_dir_all(directory)?)
}

/// These tests need the kernel's NBD, which many hosts lack. `./dev nightly` runs them only here.
#[test]
#[ignore = "boots an emulated machine"]
fn the_csi_tests_of_block_volumes_pass_on_a_kernel_with_nbd() -> Result<()> {
    let Some(guest) = Guest::find(&Tools::new()?) else { return Ok(()) };
    let (tests, program, directory) = (build_driver_tests()?, program()?, tempfile::tempdir()?);
    // With CI=true, a test that would be skipped fails.
    let script = format!(
        "modprobe --all crc32c_generic nbd ext4 xfs
         CI=true TMPDIR=/run IKA_PROGRAM={program:?} {tests:?} --include-ignored --test-threads=1 node::"
    );
    let output = guest.run(directory.path(), &[], &script)?;
    ensure!(output.contains("test node::"), "no test has run: {output}");
    Ok(())
}
