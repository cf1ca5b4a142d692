//! Documents: the code map names every folder, nothing else lies beside it, and decision pages have the same four parts.

use std::{fs, path::Path};

use super::{
    Findings,
    workspace::{Workspace, relative},
};

/// Lines of ARCHITECTURE.md: what a newcomer reads in one sitting.
const ARCHITECTURE_LINES_MAX: usize = 400;

/// Files at the root. Whatever else lies there was left by somebody's measurement, and would be committed with the next change.
const TOP_FILES: [&str; 14] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "SECURITY.md",
    "clippy.toml",
    "deny.toml",
    "dev",
    "ruff.toml",
    "rust-toolchain.toml",
    "rustfmt.toml",
];

/// The page that lists the decisions.
const DECISIONS_INDEX: &str = "README.md";

/// The parts of a decision page.
const DECISION_PARTS: [&str; 4] = ["## Problem", "## Choice", "## Alternatives", "## Cost"];

pub(super) fn check(workspace: &Workspace, findings: &mut Findings) {
    check_architecture(workspace, findings);
    check_top_files(&top_level(workspace, Path::is_file), findings);
    check_decisions(workspace, findings);
}

fn check_top_files(files: &[String], findings: &mut Findings) {
    for file in files.iter().filter(|file| !TOP_FILES.contains(&file.as_str())) {
        findings.refuse(
            file,
            "top level",
            "remove it, or give it a folder; what belongs at the root stands in documents.rs",
        );
    }
}

fn check_architecture(workspace: &Workspace, findings: &mut Findings) {
    const FILE: &str = "ARCHITECTURE.md";
    let Ok(text) = fs::read_to_string(workspace.root.join(FILE)) else {
        return findings.refuse(FILE, "code map", "write it: bird's eye, code map, invariants, walks");
    };
    if text.lines().count() > ARCHITECTURE_LINES_MAX {
        findings.refuse(FILE, "code map", format!("more than {ARCHITECTURE_LINES_MAX} lines; details belong in docs/"));
    }
    for folder in top_level(workspace, Path::is_dir) {
        if !mentions(&text, &folder) {
            findings.refuse(FILE, "code map", format!("say what lies in `{folder}/`"));
        }
    }
    for member in &workspace.members {
        if !mentions(&text, &member.path) {
            findings.refuse(FILE, "code map", format!("say what the crate `{}/` is for", member.path));
        }
    }
    for file in named_sources(&text) {
        if !workspace.root.join(file).is_file() {
            findings.refuse(FILE, "code map", format!("`{file}` is not there (any more); say where its task lies now"));
        }
    }
}

/// Rust files that the text names as code.
fn named_sources(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2).filter(|code| code.ends_with(".rs") && code.contains('/') && !code.contains(' '))
}

fn mentions(text: &str, folder: &str) -> bool {
    text.contains(&format!("`{folder}/`"))
}

/// What lies at the root and is of this kind, without what is hidden and what git ignores there.
fn top_level(workspace: &Workspace, is_meant: fn(&Path) -> bool) -> Vec<String> {
    let ignored = fs::read_to_string(workspace.root.join(".gitignore")).unwrap_or_default();
    let is_ignored = |name: &str| {
        let is_of = |line: &str| line.strip_prefix('*').map(|end| name.ends_with(end));
        ignored.lines().any(|line| is_of(line).unwrap_or(line.trim_matches('/') == name))
    };
    let entries = fs::read_dir(&workspace.root).into_iter().flatten().flatten();
    let meant = entries.filter(|entry| is_meant(&entry.path())).map(|entry| relative(&workspace.root, &entry.path()));
    meant.filter(|name| !name.starts_with('.') && !is_ignored(name)).collect()
}

fn check_decisions(workspace: &Workspace, findings: &mut Findings) {
    let directory = workspace.root.join("docs/decisions");
    let index = fs::read_to_string(directory.join(DECISIONS_INDEX)).unwrap_or_default();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let file = relative(&workspace.root, &entry.path());
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == DECISIONS_INDEX {
            continue;
        }
        if !index.contains(&format!("]({name})")) {
            findings.refuse(&file, "decision page", format!("link it from {DECISIONS_INDEX} in the same directory"));
        }
        check_decision(&file, &fs::read_to_string(entry.path()).unwrap_or_default(), findings);
    }
}

fn check_decision(file: &str, text: &str, findings: &mut Findings) {
    let name = file.rsplit('/').next().unwrap_or(file);
    let is_numbered =
        name.split_once('-').is_some_and(|(number, _)| number.len() == 4 && number.parse::<u32>().is_ok());
    if !is_numbered || !name.ends_with(".md") {
        findings.refuse(file, "decision page", "its name is NNNN-what-was-decided.md");
    }
    for part in DECISION_PARTS {
        if !text.lines().any(|line| line == part) {
            findings.refuse(file, "decision page", format!("it has no part `{part}`"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_page_has_a_number_and_four_parts() {
        let mut findings = Findings::default();
        let text = "# T\n## Problem\na\n## Choice\nb\n## Alternatives\nc\n## Cost\nd\n";
        check_decision("docs/decisions/0007-x.md", text, &mut findings);
        assert!(findings.violations.is_empty());
        check_decision("docs/decisions/x.md", "# T\n## Problem\n## Choice\n## Alternatives\n", &mut findings);
        let lines: Vec<String> = findings.violations.iter().map(ToString::to_string).collect();
        assert!(lines[0].contains("NNNN") && lines[1].contains("## Cost"), "{lines:?}");
    }

    #[test]
    fn a_stray_file_at_the_root_is_found() {
        let mut findings = Findings::default();
        check_top_files(&["README.md".to_owned(), "perf.data".to_owned()], &mut findings);
        let lines: Vec<String> = findings.violations.iter().map(ToString::to_string).collect();
        assert!(lines.len() == 1 && lines[0].starts_with("perf.data: [top level]"), "{lines:?}");
    }

    #[test]
    fn named_files_are_found() {
        let text =
            "see `osd/pg/src/pg.rs` and `Event::Tick`, not x/y.rs; `lib.rs`\n```\ncode\n```\nand `map/src/pool.rs`";
        assert_eq!(named_sources(text).collect::<Vec<_>>(), ["osd/pg/src/pg.rs", "map/src/pool.rs"]);
    }

    #[test]
    fn a_folder_is_mentioned_as_code_with_its_slash() {
        assert!(mentions("| `osd/pg/` | one group |", "osd/pg"));
        assert!(!mentions("the folder osd/pg", "osd/pg"));
    }
}
