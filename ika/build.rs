//! Sets `IKA_COMMIT`, the commit that `ika --version` names.
//!
//! A release build follows every commit. A development build names the commit at which the program's sources last
//! changed, so that a commit alone compiles nothing.

use std::{env, fs, path::Path, process::Command};

/// `git archive` writes the commit into this file, as `.gitattributes` requests.
const ARCHIVE_FILE: &str = "archive-commit";
const DIGITS: usize = 12;

/// The files from which the program is compiled, as git pathspecs.
const SOURCES: [&str; 8] = [
    "*.rs",
    "*Cargo.toml",
    "Cargo.lock",
    ":!*tests/*",
    ":!*tests.rs",
    ":!bindings",
    ":!kubernetes/operator",
    ":!xtask",
];

fn main() {
    println!("cargo::rerun-if-changed={ARCHIVE_FILE}");
    let archived = fs::read_to_string(ARCHIVE_FILE).ok().and_then(|text| abbreviate(&text));
    let commit = archived.or_else(|| commit_of_checkout(Path::new("..")));
    println!("cargo::rustc-env=IKA_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

fn commit_of_checkout(root: &Path) -> Option<String> {
    // Git would otherwise describe a repository that merely contains a copy of the sources.
    if !root.join(".git").exists() {
        return None;
    }
    let git = |arguments: &[&str]| {
        let output = Command::new("git").arg("--no-optional-locks").args(arguments).current_dir(root).output().ok()?;
        String::from_utf8(output.stdout).ok().filter(|_| output.status.success())
    };
    // `cargo install --git` works without the git program.
    let Some(head) = git(&["rev-parse", "HEAD"]) else { return read_head(&root.join(".git")) };
    let mut watched = git(&[&["ls-files", "--"][..], &SOURCES].concat())?;
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        // Every commit and every checkout appends to the reference log.
        watched += &git(&["rev-parse", "--git-path", "HEAD", "--git-path", "logs/HEAD"])?;
    }
    // Cargo would run the script for every build if a watched file were missing.
    for path in watched.lines().map(|path| root.join(path)).filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    let changes = git(&[&["status", "--porcelain", "--untracked-files=no", "--"][..], &SOURCES].concat())?;
    Some(abbreviate(&head)? + if changes.is_empty() { "" } else { "-modified" })
}

fn read_head(repository: &Path) -> Option<String> {
    let read = |name: &str| {
        let path = repository.join(name);
        let text = fs::read_to_string(&path).ok()?;
        println!("cargo::rerun-if-changed={}", path.display());
        Some(text)
    };
    let head = read("HEAD")?;
    match head.trim().strip_prefix("ref: ") {
        Some(branch) => abbreviate(&read(branch)?),
        None => abbreviate(&head),
    }
}

fn abbreviate(hash: &str) -> Option<String> {
    hash.get(..DIGITS).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit())).map(str::to_owned)
}
