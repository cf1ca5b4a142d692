//! Every public type of the library has an example, which `cargo test` runs.

use std::{fs, path::Path};

/// Rust files under a folder.
fn sources(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let texts = entries.flat_map(|path| match path.is_dir() {
        true => sources(&path),
        false => vec![fs::read_to_string(path).unwrap()],
    });
    texts.collect()
}

#[test]
fn every_public_type_has_an_example_that_runs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut types = 0;
    for text in [root.join("src"), root.join("testing/src")].iter().flat_map(|folder| sources(folder)) {
        let lines: Vec<&str> = text.lines().collect();
        let is_type =
            |line: &str| ["pub struct ", "pub enum ", "pub trait "].iter().any(|begin| line.starts_with(begin));
        let is_foreign = |line: &str| text.contains("#[doc(inline)]") && line.starts_with("pub use ");
        for (number, line) in lines.iter().enumerate().filter(|(_, line)| is_type(line) || is_foreign(line)) {
            let documented =
                lines[..number].iter().rev().take_while(|line| line.starts_with("///") || line.starts_with("#["));
            let is_covered = |line: &&str| ["/// ```", "#[doc(hidden)]"].contains(line);
            assert!(documented.into_iter().any(is_covered), "`{line}` has no example");
            types += 1;
        }
        assert!(!text.contains("```no_run") && !text.contains("```ignore"), "an example that does not run");
    }
    assert!(types > 50, "only {types} types were found");
}
