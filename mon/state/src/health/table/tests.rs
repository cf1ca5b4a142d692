//! Every code in the sources has a row, and the manual's page of checks is current. `UPDATE=1` writes that page.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use super::{CONDITIONS, Condition};
use crate::health::Source;

const PAGE: &str = "docs/reference/health-checks.md";
const COLUMNS: usize = 120;
const HEAD: &str = "\
<!-- Generated from mon/state/src/health/table.rs by `UPDATE=1 ./dev test -p ika-mon-state page_of_health_checks`. -->
# Health checks

`ika health detail` lists the checks that are raised now, and `ika why CODE` explains one as this page does.
`ika health mute CODE 4h` keeps a check out of the cluster's status for that time.
[Troubleshooting](../operating/troubleshooting.md) starts from symptoms instead. An OSD is the daemon of one disk, and a
placement group (PG) is a share of a pool's objects.
";

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Adds the string literals of a source file, or of all below a directory, that have the form of a check's code.
fn collect_codes(path: &Path, codes: &mut BTreeSet<String>) {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|entry| collect_codes(&entry.unwrap().path(), codes));
    }
    let is_code = |text: &&str| {
        text.contains('_')
            && text.starts_with(|c: char| c.is_ascii_uppercase())
            && text.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
            && !["HEALTH_", "CARGO_", "IKA_"].iter().any(|prefix| text.starts_with(prefix))
    };
    codes.extend(fs::read_to_string(path).unwrap().split('"').filter(is_code).map(str::to_owned));
}

#[test]
fn the_rows_are_in_order_and_every_code_in_the_sources_has_one() {
    let rows: Vec<&str> = CONDITIONS.iter().map(|condition| condition.code).collect();
    let mut named = BTreeSet::new();
    for source in [
        "mon/state/src/health",
        "mon/state/src/commands",
        "mgr/src/standing.rs",
        "foundation/wire/src/control_message.rs",
    ] {
        collect_codes(&repository(source), &mut named);
    }
    assert_eq!(rows, Vec::from_iter(&named));
}

#[test]
fn every_reported_check_has_a_row_of_permissions() {
    let table = fs::read_to_string(repository("mon/state/tests/permissions.txt")).unwrap();
    let reported = CONDITIONS.iter().filter(|row| matches!(row.source, Source::Reported(..))).map(|row| row.code);
    let missing: Vec<&str> = reported.filter(|code| !table.contains(&format!("    raise {code} "))).collect();
    assert!(missing.is_empty(), "add `raise CODE SUBJECT` to mon/state/tests/permissions.txt for {missing:?}");
}

fn list_item(text: &str) -> String {
    let mut lines = vec!["-".to_owned()];
    for word in text.split(' ') {
        let line = lines.last_mut().unwrap();
        if line.len() + 1 + word.len() > COLUMNS {
            lines.push(format!("  {word}"));
        } else {
            line.push(' ');
            line.push_str(word);
        }
    }
    lines.join("\n") + "\n"
}

fn section(Condition { code, severity, cause, effect, remedy, next, guide, .. }: &Condition) -> String {
    let (initial, rest) = effect.split_at(1);
    let link = guide.strip_prefix("docs/").unwrap();
    let items = [
        format!("**Cause** ({}): {cause}", severity.name()),
        format!("**Effect:** {}{rest}.", initial.to_uppercase()),
        format!("**Remedy:** {remedy}"),
        format!("**Start with** `{next}`, and see the [guide](../{link})."),
    ];
    format!("\n## {code}\n\n{}", items.map(|item| list_item(&item)).concat())
}

#[test]
fn the_page_of_health_checks_is_current() {
    let page = HEAD.to_owned() + &CONDITIONS.iter().map(section).collect::<String>();
    if env::var_os("UPDATE").is_some() {
        fs::write(repository(PAGE), &page).unwrap();
    }
    let written = fs::read_to_string(repository(PAGE)).unwrap_or_default();
    assert!(written == page, "{PAGE} is stale; `UPDATE=1 ./dev test -p ika-mon-state health_checks` writes it");
}
