//! The page of releases: the comments of the constants of `Release`, the newest first.

use std::fmt::Write;

use anyhow::Result;

use super::source;

pub(super) const DECLARATION: &str = "foundation/types/src/release.rs";

const INTRODUCTION: &str = "# Compatibility between releases

This page matters only during an [upgrade](../operating/upgrading.md), and for backups of an older release. Read the
sections of all releases after the one that you run.
";

pub(super) fn page() -> Result<String> {
    let mut page = INTRODUCTION.to_owned();
    for release in source::members(&source::read(DECLARATION)?, "impl Release {")?.iter().rev() {
        let number = release.constant().and_then(|(_, value)| value.strip_prefix("Self(")?.strip_suffix(')'));
        if let Some(number) = number {
            write!(page, "\n## Release {number}\n\n{}\n", release.comment.join("\n"))?;
        }
    }
    Ok(page)
}
