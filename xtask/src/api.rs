//! Compares the public API of the library crates with the last release's, using cargo-semver-checks.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::steps::{self, SHARED_FEATURES};

/// The commit of the last release.
const BASELINE: &str = "f6ee2f9c";

/// The libraries that the manual offers and the crates that they re-export, by package name and library name.
const LIBRARIES: [(&str, &str); 15] = [
    ("ika-auth", "auth"),
    ("ika-block", "block"),
    ("ika-block-transfer", "block_transfer"),
    ("ika-client", "client"),
    ("ika-client-ops", "client_ops"),
    ("ika-crush", "crush"),
    ("ika-fs", "filesystem"),
    ("ika-index", "index"),
    ("ika-map", "map"),
    ("ika-mds-state", "mds_state"),
    ("ika-net", "net"),
    ("ika-osd-classes", "osd_classes"),
    ("ika-testing", "testing"),
    ("ika-types", "types"),
    ("ika-wire", "wire"),
];

/// The enums of the MDS's protocol and store. `ika-fs` does not re-export them, and each release may add variants.
const MDS_INTERNALS: [&str; 4] = ["ClientMessage", "Key", "Operation", "ServerMessage"];

/// Fails if a program that compiles with the last release may not compile with this checkout.
pub(crate) fn check(root: &Path) -> Result<()> {
    let baseline = provide_baseline(root)?;
    hide_enums(&description(&baseline, "ika-mds-state"), &MDS_INTERNALS)?;
    let current = steps::target_folder()?.join("api/current");
    describe(root, steps::cargo_command().current_dir(root), &current)?;
    let mut failed = Vec::new();
    for (package, _) in LIBRARIES {
        let mut command = steps::cargo_command();
        command.args(["semver-checks", "--release-type=minor"]);
        command.arg("--baseline-rustdoc").arg(description(&baseline, package));
        command.arg("--current-rustdoc").arg(description(&current, package));
        if let Err(error) = steps::run(&format!("cargo semver-checks {package}"), &mut command) {
            eprintln!("dev: {error:#}");
            failed.push(package);
        }
    }
    ensure!(failed.is_empty(), "the API check against {BASELINE} failed for {}", failed.join(", "));
    Ok(())
}

fn description(directory: &Path, package: &str) -> PathBuf {
    directory.join(format!("{package}.json"))
}

/// Marks enums as private in a description, which exempts them from the comparison.
fn hide_enums(path: &Path, names: &[&str]) -> Result<()> {
    let bytes = fs::read(path).with_context(|| format!("read {}", path.display()))?;
    let mut description: serde_json::Value = serde_json::from_slice(&bytes).context("parse rustdoc's output")?;
    for item in description["index"].as_object_mut().context("rustdoc's output has no index")?.values_mut() {
        if item["inner"].get("enum").is_some() && names.iter().any(|name| item["name"] == *name) {
            item["visibility"] = "crate".into();
        }
    }
    fs::write(path, description.to_string()).with_context(|| format!("write {}", path.display()))
}

/// Describes the baseline's libraries, once for each toolchain. Returns the directory of the descriptions.
fn provide_baseline(root: &Path) -> Result<PathBuf> {
    let rustdoc = steps::output_of(root, "rustdoc", &["--version"])?;
    let version = rustdoc.split(' ').nth(1).context("rustdoc printed no version")?;
    let directory = steps::target_folder()?.join(format!("api/{BASELINE}-{version}"));
    if LIBRARIES.iter().all(|(package, _)| description(&directory, package).exists()) {
        return Ok(directory);
    }
    let tree = tempfile::tempdir().context("create a temporary directory")?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", r#"git archive "$0" | tar --extract --touch --directory "$1""#, BASELINE]);
    steps::run(&format!("git archive {BASELINE}"), unpack.arg(tree.path()).current_dir(root))
        .context("the API check needs the repository's history; in a shallow clone, run `git fetch --unshallow`")?;
    let mut cargo = steps::cargo_command();
    // The wrapper's name is part of the output's names, so the two trees share only their dependencies.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "env").current_dir(tree.path());
    cargo.args(["--config=profile.dev.debug=false", r#"--config=profile.dev.package."*".codegen-units=1"#]);
    describe(root, &mut cargo, &directory).map(|()| directory)
}

/// Writes rustdoc's JSON description of each library into `directory`.
fn describe(root: &Path, cargo: &mut Command, directory: &Path) -> Result<()> {
    let target = steps::target_folder()?;
    cargo.args(["doc", "--locked", "--no-deps", "--lib", SHARED_FEATURES]);
    cargo.args(LIBRARIES.map(|(package, _)| format!("--package={package}")));
    steps::run("cargo doc", cargo.env("RUSTDOC", root.join("xtask/rustdoc-json")).env("CARGO_TARGET_DIR", &target))?;
    fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
    for (package, library) in LIBRARIES {
        let output = target.join(format!("doc/{library}.json"));
        fs::rename(&output, description(directory, package)).with_context(|| format!("move {}", output.display()))?;
    }
    Ok(())
}
