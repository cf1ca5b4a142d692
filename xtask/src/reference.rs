//! The pages of the reference that follow from declarations and their comments. A test fails while one is stale, and
//! `UPDATE=1 ./dev test -p ika-xtask reference` writes them.
//!
//! Owns: which declarations each page shows, and its layout. The sources are read as text, so private constants can be
//! shown, and no crate of the product has to be built.

mod errors;
mod limits;
mod object_operations;
mod quantity;
mod releases;
mod s3_operations;
mod source;

use std::{env, fs, path::Path};

use anyhow::{Context, Result, ensure};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies in the workspace's directory")
}

/// Compares a page with `text`, or writes it.
fn check_page(name: &str, origin: &str, text: &str) -> Result<()> {
    const UPDATE: &str = "`UPDATE=1 ./dev test -p ika-xtask reference`";
    let path = root().join("docs/reference").join(name);
    let page = format!("<!-- Generated from {origin} by {UPDATE}. -->\n{text}");
    if env::var_os("UPDATE").is_some() {
        fs::write(&path, &page)?;
    }
    let stored = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(stored == page, "docs/reference/{name} is not what the sources say; {UPDATE} writes it");
    Ok(())
}

#[test]
fn the_page_of_limits_is_current() -> Result<()> {
    check_page("limits.md", "the constants that xtask/src/reference/limits.rs names", &limits::page()?)
}

#[test]
fn the_page_of_s3_operations_is_current() -> Result<()> {
    check_page("s3-operations.md", s3_operations::TABLE, &s3_operations::page()?)
}

#[test]
fn the_page_of_object_operations_is_current() -> Result<()> {
    check_page("operations.md", object_operations::DECLARATION, &object_operations::page()?)
}

#[test]
fn the_page_of_errors_is_current() -> Result<()> {
    check_page("errors.md", "ErrorKind and ErrorCode in foundation/types", &errors::page()?)
}

#[test]
fn the_page_of_releases_is_current() -> Result<()> {
    check_page("releases.md", releases::DECLARATION, &releases::page()?)
}
