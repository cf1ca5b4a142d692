//! Checks and tests the Kubernetes operator, which is a cargo workspace of its own.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::steps;

const MANIFEST: &str = "--manifest-path=kubernetes/operator/Cargo.toml";
/// The variable that names the directory with the Kubernetes programs, etcd and helm.
const TOOLS_VARIABLE: &str = "IKA_KUBERNETES_TOOLS";
const TOOLS: [&str; 4] = ["kubernetes-server=1.34", "kubernetes-client=1.34", "kubernetes-helm", "etcd"];

fn target_option() -> Result<String> {
    Ok(format!("--target-dir={}", steps::target_folder()?.join("operator").display()))
}

/// Checks the chart, formatting and lints.
pub(crate) fn check(root: &Path) -> Result<()> {
    check_chart(root)?;
    steps::cargo(root, &["fmt", MANIFEST, "--all", "--check"])?;
    let clippy = ["clippy", MANIFEST, "--workspace", "--all-targets", "--locked", &target_option()?];
    steps::cargo(root, &[&clippy[..], &["--", "-D", "warnings"]].concat())
}

/// Renders the chart without values, with the manual's example, and with its optional parts.
fn check_chart(root: &Path) -> Result<()> {
    let image = concat!("localhost/ika:", env!("CARGO_PKG_VERSION"));
    let cases: [(&[&str], &[&str]); 3] = [
        (
            &[],
            &[
                "name: ika-operator",
                image,
                "name: block.csi",
                "name: file.csi",
                "provisioner: block.csi",
                "provisioner: file.csi",
            ],
        ),
        (&["--values=kubernetes/example/values.yaml"], &["kind: IkaCluster", "kind: IkaPool", "kind: IkaBucket"]),
        (
            &["--set=monitoring.enabled=true,csi.snapshots=true"],
            &["alert: IkaHealthError", "kind: VolumeSnapshotClass"],
        ),
    ];
    for (options, expected) in cases {
        let output =
            Command::new("helm").args(["template", "ika", "kubernetes/chart"]).args(options).current_dir(root).output();
        let output = output.context("start helm, which ./dev check installs")?;
        ensure!(output.status.success(), "helm template {options:?}: {}", String::from_utf8_lossy(&output.stderr));
        for text in expected {
            ensure!(String::from_utf8_lossy(&output.stdout).contains(text), "helm template {options:?} lacks `{text}`");
        }
    }
    Ok(())
}

/// Builds the operator and returns its path.
pub(crate) fn build(root: &Path, is_release: bool) -> Result<PathBuf> {
    let (profile, directory) = if is_release { ("--profile=release", "release") } else { ("--profile=dev", "debug") };
    steps::cargo(root, &["build", MANIFEST, "--locked", &target_option()?, profile, "--package=ika-operator"])?;
    Ok(steps::target_folder()?.join("operator").join(directory).join("ika-operator"))
}

/// The command that tests the reconciler, which does not need kube to be compiled.
pub(crate) fn unit_tests(root: &Path) -> Result<Command> {
    let mut command = steps::cargo_command();
    command.args(["test", MANIFEST, "--locked", &target_option()?, "--package=ika-reconciler"]).current_dir(root);
    Ok(command)
}

/// The command that tests the chart and the operator on a real control plane. It needs root.
pub(crate) fn lifecycle_test(root: &Path) -> Result<Command> {
    let mut command = steps::cargo_command();
    command.args(["test", MANIFEST, "--locked", &target_option()?, "--test=lifecycle", "--", "--ignored"]);
    let program = env::var_os("IKA_PROGRAM").map(PathBuf::from).unwrap_or(steps::target_folder()?.join("debug/ika"));
    command.env("IKA_PROGRAM", program).env(TOOLS_VARIABLE, provide_tools()?).current_dir(root);
    Ok(command)
}

fn provide_tools() -> Result<PathBuf> {
    if let Some(directory) = env::var_os(TOOLS_VARIABLE) {
        return Ok(directory.into());
    }
    let prefix = steps::target_folder()?.join("kubernetes-tools");
    if !prefix.join("bin/kube-apiserver").exists() {
        let mut install = Command::new("micromamba");
        install.args(["create", "--quiet", "--yes", "--override-channels", "-c", "conda-forge", "--prefix"]);
        let status = install.arg(&prefix).args(TOOLS).status();
        let status = status.with_context(|| format!("start micromamba; install it, or set {TOOLS_VARIABLE}"))?;
        ensure!(status.success(), "micromamba could not install {}", TOOLS.join(", "));
    }
    Ok(prefix.join("bin"))
}
