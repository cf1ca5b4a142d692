//! Links: every relative link in a Markdown page, and every page that a source file cites, resolves, anchor included.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use super::{
    Findings,
    workspace::{Workspace, relative},
};

pub(super) fn check(workspace: &Workspace, findings: &mut Findings) {
    let root = &workspace.root;
    let top_pages = ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"];
    let mut pages = top_pages.map(|name| root.join(name)).to_vec();
    pages.extend(["tests/README.md", "tests/BENCHMARKS.md"].map(|name| root.join(name)));
    collect_pages(&root.join("docs"), &mut pages);
    for page in pages {
        let file = relative(root, &page);
        let Ok(text) = fs::read_to_string(&page) else {
            findings.refuse(&file, "link", "the page cannot be read as UTF-8 text");
            continue;
        };
        for (number, line) in prose_lines(&text) {
            for link in links(line) {
                let (path, anchor) = split_anchor(link);
                let target = if path.is_empty() { page.clone() } else { page.with_file_name(path) };
                check_target(&target, anchor, (&file, number, link), findings);
            }
            check_citations(root, (&file, number), line, findings);
        }
    }
    // The rules' own tests cite pages that do not exist.
    for member in workspace.members.iter().filter(|member| member.name() != "ika-xtask") {
        for source in &member.sources {
            for (index, line) in source.text.lines().enumerate() {
                check_citations(root, (&source.path, index + 1), line, findings);
            }
        }
    }
}

fn check_citations(root: &Path, (file, number): (&str, usize), line: &str, findings: &mut Findings) {
    for citation in citations(line) {
        let (path, anchor) = split_anchor(citation);
        check_target(&root.join(path), anchor, (file, number, citation), findings);
    }
}

fn check_target(target: &Path, anchor: Option<&str>, (file, line, link): (&str, usize, &str), findings: &mut Findings) {
    let lacks = |anchor| fs::read_to_string(target).is_ok_and(|text| !anchors(&text).contains(anchor));
    if !target.exists() {
        findings.refuse_line(file, line, "link", format!("`{link}` names no file"));
    } else if anchor.is_some_and(lacks) {
        findings.refuse_line(file, line, "link", format!("`{link}` names no heading of that page"));
    }
}

pub(super) fn collect_pages(directory: &Path, pages: &mut Vec<PathBuf>) {
    for path in fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            collect_pages(&path, pages);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
}

/// The lines outside fenced code blocks, numbered from one.
fn prose_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        !is_fenced && !is_fence
    })
}

/// The relative targets of the inline links in a line.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let outside_code = line.match_indices("](").filter(|(at, _)| line[..*at].matches('`').count().is_multiple_of(2));
    let targets = outside_code.filter_map(|(at, _)| line[at + 2..].split([')', ' ']).next());
    targets.filter(|target| !target.contains(':'))
}

/// The paths of the form `docs/….md`, with their anchors, in a line.
fn citations(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c));
    let words = words.map(|word| word.trim_end_matches('.'));
    words.filter(|word| word.starts_with("docs/") && split_anchor(word).0.ends_with(".md"))
}

fn split_anchor(link: &str) -> (&str, Option<&str>) {
    link.split_once('#').map_or((link, None), |(path, anchor)| (path, Some(anchor)))
}

/// The anchors that GitHub derives from the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose_lines(text).filter_map(|(_, line)| line.strip_prefix('#'));
    let slug = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        title.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "").replace(' ', "-")
    };
    headings.map(slug).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_citations_are_found_outside_code() {
        let line = "[a](a.md#x), `v[0](y)`, ![b](../b.png \"title\"), [c](https://example.org), see docs/c.md#top.";
        assert_eq!(links(line).collect::<Vec<_>>(), ["a.md#x", "../b.png"]);
        assert_eq!(citations(line).collect::<Vec<_>>(), ["docs/c.md#top"]);
    }

    #[test]
    fn anchors_come_from_headings_outside_code() {
        let found = anchors("# Read lease\n```sh\n# a comment\n```\n## `osd df`: columns, I/O\n");
        assert_eq!(found, ["read-lease", "osd-df-columns-io"].map(str::to_owned).into());
    }

    #[test]
    fn a_missing_file_and_a_missing_heading_are_refused() {
        let readme = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("README.md");
        let mut findings = Findings::default();
        check_target(&readme, Some("ika"), ("page", 1, "good"), &mut findings);
        check_target(&readme, Some("absent"), ("page", 2, "heading"), &mut findings);
        check_target(&readme.with_file_name("ABSENT.md"), None, ("page", 3, "file"), &mut findings);
        let lines: Vec<_> = findings.violations.iter().map(|violation| violation.line).collect();
        assert_eq!(lines, [Some(2), Some(3)]);
    }
}
