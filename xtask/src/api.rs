//! Compares the public API of the library crates with that of earlier releases, using cargo-semver-checks.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::steps::{self, SHARED_FEATURES};

/// A package name and a library name.
type Library = (&'static str, &'static str);

/// The commit of each release, oldest first, and the libraries that it added.
const RELEASES: [(&str, &[Library]); 4] = [
    ("f6ee2f9c", &LIBRARIES_OF_RELEASE_3),
    // The mirroring functions of `ika-block-transfer` return its types.
    ("60413d40", &[("ika-mirror-state", "mirror_state")]),
    ("2c9d0cad", &[]),
    ("9a9e7493", &[]),
];

/// The libraries that the manual offers and the crates that they re-export.
const LIBRARIES_OF_RELEASE_3: [Library; 15] = [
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

const TOOLCHAIN_FILE: &str = "rust-toolchain.toml";

/// The enums of the MDS's protocol and store. `ika-fs` does not re-export them, and each release may add variants.
const MDS_INTERNALS: [&str; 4] = ["ClientMessage", "Key", "Operation", "ServerMessage"];

/// Fails if a program that compiles with one of the releases may not compile with this checkout.
pub(crate) fn check(root: &Path) -> Result<()> {
    let current = steps::target_folder()?.join("api/current");
    let all: Vec<Library> = RELEASES.iter().flat_map(|(_, added)| added.iter().copied()).collect();
    describe(root, steps::cargo_command().current_dir(root), &all, &current)?;
    let mut libraries = Vec::new();
    let mut failed = Vec::new();
    for (commit, added) in RELEASES {
        libraries.extend_from_slice(added);
        let baseline = provide_baseline(root, commit, &libraries)?;
        hide_enums(&description(&baseline, "ika-mds-state"), &MDS_INTERNALS)?;
        for (package, _) in &libraries {
            let mut command = steps::cargo_command();
            command.args(["semver-checks", "--release-type=minor"]);
            command.arg("--baseline-rustdoc").arg(description(&baseline, package));
            command.arg("--current-rustdoc").arg(description(&current, package));
            let comparison = format!("{package} against {commit}");
            if let Err(error) = steps::run(&format!("cargo semver-checks {comparison}"), &mut command) {
                eprintln!("dev: {error:#}");
                failed.push(comparison);
            }
        }
    }
    ensure!(failed.is_empty(), "the API check failed for {}", failed.join(", "));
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

/// Describes the libraries of a release, once for each toolchain. Returns the directory of the descriptions.
fn provide_baseline(root: &Path, commit: &str, libraries: &[Library]) -> Result<PathBuf> {
    let rustdoc = steps::output_of(root, "rustdoc", &["--version"])?;
    let version = rustdoc.split(' ').nth(1).context("rustdoc printed no version")?;
    let directory = steps::target_folder()?.join(format!("api/{commit}-{version}"));
    if libraries.iter().all(|(package, _)| description(&directory, package).exists()) {
        return Ok(directory);
    }
    let tree = steps::unpack_commit(root, commit)?;
    // The release's own toolchain would write another version of rustdoc's format.
    fs::copy(root.join(TOOLCHAIN_FILE), tree.path().join(TOOLCHAIN_FILE)).context("select the checkout's toolchain")?;
    let mut cargo = steps::cargo_command();
    // The wrapper's name is part of the output's names, so a release shares only dependencies with the checkout.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "env").current_dir(tree.path());
    cargo.args(["--config=profile.dev.debug=false", r#"--config=profile.dev.package."*".codegen-units=1"#]);
    describe(root, &mut cargo, libraries, &directory).map(|()| directory)
}

/// Writes rustdoc's JSON description of each library into `directory`.
fn describe(root: &Path, cargo: &mut Command, libraries: &[Library], directory: &Path) -> Result<()> {
    let target = steps::target_folder()?;
    cargo.args(["doc", "--locked", "--no-deps", "--lib", SHARED_FEATURES]);
    cargo.args(libraries.iter().map(|(package, _)| format!("--package={package}")));
    steps::run("cargo doc", cargo.env("RUSTDOC", root.join("xtask/rustdoc-json")).env("CARGO_TARGET_DIR", &target))?;
    fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
    for (package, library) in libraries {
        let output = target.join(format!("doc/{library}.json"));
        fs::rename(&output, description(directory, package)).with_context(|| format!("move {}", output.display()))?;
    }
    Ok(())
}
