//! The release builds of `ika`: the default one, and the one with profile-guided optimization (PGO).
//!
//! A small write runs once through the code of a whole cluster, so the CPU mostly waits for instructions. PGO puts code
//! that runs in sequence side by side (docs/internals/tuning.md#pgo).

use std::{
    env, fs,
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use crate::{steps, test_run};

/// What the programs are seen at: whole objects of both common sizes, written and read, as between hosts and as on one, the same
/// over S3, and listings and notifications.
const WORK: [&[&str]; 4] = [
    &["ladder", "--quick", "--rungs", "store,three-copies"],
    &["ladder", "--quick", "--rungs", "three-copies", "--local-sockets"],
    &["s3", "--quick"],
    &["client", "--quick"],
];
/// How the file of a profile ends.
const PROFILE_EXTENSION: &str = "profdata";

/// Which profile the programs are compiled with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// An earlier one, if this toolchain has made one: code that changed since is compiled as if nobody had watched it.
    Kept,
    /// One of the sources as they are.
    Renewed,
}

/// The toolchain at hand.
struct Toolchain {
    /// `1.95.0`.
    release: String,
    /// `x86_64-unknown-linux-gnu`.
    host: String,
}

/// Builds the `ika` that `./dev package` builds by default, and returns its path.
pub(crate) fn build_without_pgo(root: &Path) -> Result<PathBuf> {
    let build = ["build", "--locked", "--release", "--bins", steps::SHARED_FEATURES, "--package=ika"];
    steps::cargo_for_release(root, &build)?;
    Ok(steps::target_folder()?.join("release/ika"))
}

/// The program that the last `./dev release` built and tested.
pub(crate) fn last_shipped() -> Result<PathBuf> {
    let program = steps::target_folder()?.join("shipped/ika");
    ensure!(program.exists(), "{} does not exist; run `./dev release` first", program.display());
    Ok(program)
}

/// Builds `ika` with a new profile and runs the process tests with it. Only a program that passes is put at the
/// returned path.
pub(crate) fn ship(root: &Path) -> Result<PathBuf> {
    let built = build(root, Profile::Renewed)?.join("ika");
    test_run::run_with_program(root, &built)?;
    let folder = steps::target_folder()?.join("shipped");
    make_empty(&folder)?;
    let (part, shipped) = (folder.join("ika.part"), folder.join("ika"));
    fs::copy(&built, &part).with_context(|| format!("write {}", part.display()))?;
    fs::rename(&part, &shipped).with_context(|| format!("name {}", shipped.display()))?;
    Ok(shipped)
}

/// Builds `ika` and `ika-bench`; gives back the folder in which they are.
pub(crate) fn build(root: &Path, wanted: Profile) -> Result<PathBuf> {
    let toolchain = Toolchain::at_hand(root)?;
    let target = steps::target_folder()?;
    let compiled = target.join(&toolchain.host).join("release");
    let profiles = target.join(format!("profiles-{}", toolchain.release));
    fs::create_dir_all(&profiles).with_context(|| format!("make {}", profiles.display()))?;
    let kept = kept_profile(&profiles)?;
    let profile = match kept.filter(|_| wanted == Profile::Kept) {
        Some(kept) => kept,
        None => watch(root, &toolchain, &compiled, &profiles)?,
    };
    let profile = format!("-Cprofile-use={}", profile.display());
    // Functions that changed since are compiled without a profile; each one would be a warning.
    compile(root, &toolchain, &[&profile, "-Cllvm-args=-no-pgo-warn-mismatch"])?;
    Ok(compiled)
}

impl Toolchain {
    fn at_hand(root: &Path) -> Result<Self> {
        let told = steps::output_of(root, "rustc", &["-vV"])?;
        let value = |name: &str| {
            let line = told.lines().find_map(|line| line.strip_prefix(name));
            line.map(str::to_owned).with_context(|| format!("`rustc -vV` says nothing of `{name}`"))
        };
        Ok(Self { release: value("release: ")?, host: value("host: ")? })
    }

    /// The program that makes a profile of what was counted; it must know this compiler's form of it.
    fn profile_tool(&self, root: &Path) -> Result<PathBuf> {
        let sysroot = steps::output_of(root, "rustc", &["--print", "sysroot"])?;
        let tool = Path::new(sysroot.trim()).join("lib/rustlib").join(&self.host).join("bin/llvm-profdata");
        if !tool.exists() {
            steps::output_of(root, "rustup", &["component", "add", "llvm-tools"])
                .context("install the compiler's own llvm-profdata, which a release needs")?;
        }
        ensure!(tool.exists(), "`rustup component add llvm-tools` has not brought {}", tool.display());
        Ok(tool)
    }
}

fn kept_profile(profiles: &Path) -> Result<Option<PathBuf>> {
    let is_profile = |path: &PathBuf| path.extension().is_some_and(|extension| extension == PROFILE_EXTENSION);
    Ok(files_in(profiles)?.into_iter().find(is_profile))
}

/// Compiles programs that count what they do, lets them work, and makes a profile of it, the only one that is kept.
fn watch(root: &Path, toolchain: &Toolchain, programs: &Path, profiles: &Path) -> Result<PathBuf> {
    let tool = toolchain.profile_tool(root)?;
    let counts = profiles.join("counts");
    make_empty(&counts)?;
    compile(root, toolchain, &[&format!("-Cprofile-generate={}", counts.display())])?;
    work(programs)?;
    let (files, merged) = (files_in(&counts)?, profiles.join("merged"));
    let status = Command::new(tool).args(["merge", "--sparse", "--output"]).arg(&merged).args(files).status();
    ensure!(status.context("start llvm-profdata")?.success(), "llvm-profdata could not put the counts together");
    // Cargo compiles anew what another name of the profile is given for, and only that.
    let profile = profiles.join(format!("{}.{PROFILE_EXTENSION}", digest_of(&merged)?));
    while let Some(old) = kept_profile(profiles)? {
        fs::remove_file(&old).with_context(|| format!("remove {}", old.display()))?;
    }
    fs::rename(&merged, &profile).with_context(|| format!("name {}", profile.display()))?;
    fs::remove_dir_all(&counts).with_context(|| format!("remove {}", counts.display()))?;
    Ok(profile)
}

/// Both programs at once: each package alone would want other features of what they share, and have it built again. For a named
/// target, since the flags are for the programs and not for what only runs while they are compiled.
fn compile(root: &Path, toolchain: &Toolchain, flags: &[&str]) -> Result<()> {
    ensure!(env::var_os("RUSTFLAGS").is_none(), "RUSTFLAGS is set and would replace the flags of a release; unset it");
    let flags = format!("target.'cfg(all())'.rustflags={flags:?}");
    let programs = ["--bin", "ika", "--bin", "ika-bench"];
    let build = ["--config", &flags, "build", "--release", "--locked", "--target", &toolchain.host];
    steps::cargo_for_release(root, &[&build[..], &programs].concat())
}

/// Lets the programs of this folder do the [`WORK`].
fn work(programs: &Path) -> Result<()> {
    for words in WORK {
        let shown = format!("ika-bench {}", words.join(" "));
        eprintln!("dev: {shown}, to see what runs");
        // Its figures are those of programs that count.
        let status = Command::new(programs.join("ika-bench")).args(words).stdout(Stdio::null()).status();
        ensure!(status.with_context(|| format!("start {shown}"))?.success(), "`{shown}` failed");
    }
    Ok(())
}

fn files_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let files = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    files.with_context(|| format!("read {}", folder.display()))
}

fn make_empty(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("remove {}", folder.display()))?;
    }
    fs::create_dir_all(folder).with_context(|| format!("make {}", folder.display()))
}

/// A short name for what a file holds.
fn digest_of(file: &Path) -> Result<String> {
    let mut hasher = DefaultHasher::new();
    fs::read(file).with_context(|| format!("read {}", file.display()))?.hash(&mut hasher);
    Ok(format!("{:016x}", hasher.finish()))
}
