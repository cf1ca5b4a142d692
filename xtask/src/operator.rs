//! Checks and tests the Kubernetes operator, which is a cargo workspace of its own.

#[cfg(test)]
mod sidecars;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::steps;

const MANIFEST: &str = "--manifest-path=kubernetes/operator/Cargo.toml";

fn target_option() -> Result<String> {
    Ok(format!("--target-dir={}", steps::target_folder()?.join("operator").display()))
}

/// Checks the chart, formatting and lints.
pub(crate) fn check(root: &Path) -> Result<()> {
    check_chart(root)?;
    // `--all` would format the main workspace again, because the operator depends on two of its crates.
    steps::cargo(root, &["fmt", MANIFEST, "--package=ika-operator", "--package=ika-reconciler", "--check"])?;
    let clippy = ["clippy", MANIFEST, "--workspace", "--all-targets", "--locked", &target_option()?];
    steps::cargo(root, &[&clippy[..], &["--", "-D", "warnings"]].concat())
}

/// Renders the chart without values, with the manual's example, and with its optional parts.
fn check_chart(root: &Path) -> Result<()> {
    let image = concat!("localhost/ika:", env!("CARGO_PKG_VERSION"));
    let cases: [(&[&str], &[&str]); 4] = [
        (
            &[],
            &[
                "name: ika-operator",
                image,
                "name: block.csi",
                "name: file.csi",
                "provisioner: block.csi",
                "provisioner: file.csi",
                "kind: ResourceQuota",
                "type: spc_t",
            ],
        ),
        (&["--values=kubernetes/example/values.yaml"], &["kind: IkaCluster", "kind: IkaPool", "kind: IkaBucket"]),
        (
            &["--set=monitoring.enabled=true,csi.snapshots=true"],
            &["alert: IkaHealthError", "kind: VolumeSnapshotClass"],
        ),
        (
            &[
                "--set=csi.fsGroupPolicy=None,csi.controllerNodeSelector.role=storage,operator.tolerations=null",
                r#"--set-json=csi.storageClasses.ika-file={"driver":"file","parameters":{},"mountOptions":["noatime"]}"#,
                "--set=csi.storageClasses.ika-block.default=true",
                "--set=csi.storageClasses.ika-block.volumeBindingMode=WaitForFirstConsumer",
            ],
            &[
                "fsGroupPolicy: None",
                "--no-mount-group",
                r#"nodeSelector: {"role":"storage"}"#,
                r#"mountOptions: ["noatime"]"#,
                "is-default-class",
                "volumeBindingMode: WaitForFirstConsumer",
            ],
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
