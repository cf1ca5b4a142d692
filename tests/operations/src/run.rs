//! The list as a whole: whether it is complete, and its running.

use anyhow::{Result, bail, ensure};
use client::{Cluster, CommandArguments};
use futures::{StreamExt, stream};

use crate::{Case, STEPS, alone, table};

/// Cases under way at once: the cluster is busy, and a case that fails is not lost among hundreds.
const CASES_AT_ONCE: usize = 16;

/// Steps that no case contains.
pub fn uncovered() -> Vec<&'static str> {
    let in_table = table();
    let in_table = in_table.iter().flat_map(Case::covers);
    let covered: Vec<&str> = in_table.chain(alone().iter().flat_map(|case| case.covers.iter().copied())).collect();
    STEPS.iter().map(|(step, _)| *step).filter(|step| !covered.contains(step)).collect()
}

/// Runs the whole list in pools of its own, and answers how many cases there were. All are tried; the failures are told
/// together.
pub async fn run(cluster: &Cluster) -> Result<usize> {
    run_in(cluster, "replicated").await
}

/// Runs the whole list in erasure-coded pools of a profile with these settings, such as `k=4 m=2`.
pub async fn run_erasure_coded(cluster: &Cluster, settings: &str) -> Result<usize> {
    cluster
        .command(&format!("osd erasure-code-profile set operations {settings}"), CommandArguments::new(), "")
        .await?;
    run_in(cluster, "erasure operations").await
}

async fn run_in(cluster: &Cluster, pool_type: &str) -> Result<usize> {
    for pool in ["operations", "operations-snapshots", "operations-own-snapshots"] {
        cluster.command(&format!("osd pool create {pool} 8 {pool_type}"), CommandArguments::new(), "").await?;
        let purpose = [("pool", pool), ("app", "test")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        cluster.command("osd pool application enable", CommandArguments::from(purpose), "").await?;
    }
    let pool = cluster.pool("operations").await?;
    let (cases, alone) = (table(), alone());
    let count = cases.len() + alone.len();
    let rows = stream::iter(cases).map(|case| {
        let pool = pool.clone();
        async move { (case.name, case.run(&pool).await) }
    });
    let mut outcomes: Vec<(&'static str, Result<()>)> = rows.buffer_unordered(CASES_AT_ONCE).collect().await;
    let functions = stream::iter(alone).map(|case| async move { (case.name, (case.run)(cluster.clone()).await) });
    outcomes.extend(functions.buffer_unordered(CASES_AT_ONCE).collect::<Vec<_>>().await);
    ensure!(outcomes.len() == count, "every case has an outcome");
    let failed: Vec<String> =
        outcomes.into_iter().filter_map(|(name, outcome)| Some(format!("{name}: {:#}", outcome.err()?))).collect();
    if failed.is_empty() {
        return Ok(count);
    }
    bail!("{} of {count} cases failed:\n{}", failed.len(), failed.join("\n"))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, path::Path};

    use super::*;

    #[test]
    fn every_step_has_a_case() {
        assert_eq!(uncovered(), [""; 0], "write a row in `table/`, or a function in `alone.rs`");
    }

    /// The page's tables of steps: those whose first column is `Sub-operation`. Each row as its cells.
    fn documented() -> Vec<Vec<String>> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/operations.md");
        let page = fs::read_to_string(path).unwrap();
        let mut rows = Vec::new();
        let mut columns = None;
        for line in page.lines() {
            let cells: Vec<String> = line.split('|').map(|cell| cell.trim().to_owned()).collect();
            match cells.get(1).map(String::as_str) {
                None => columns = None,
                Some("Sub-operation") => columns = Some(cells.len()),
                Some(_) if columns.is_some() => {
                    assert_eq!(Some(cells.len()), columns, "a row with other columns than its table: {line}");
                    rows.push(cells);
                }
                Some(_) => {}
            }
        }
        rows
    }

    #[test]
    fn every_step_has_its_row_in_the_documentation() {
        let rows = documented();
        let words: Vec<&str> = rows.iter().filter_map(|row| row[1].strip_prefix('`')?.split('`').next()).collect();
        for (step, word) in STEPS.iter().filter(|(_, word)| !word.is_empty()) {
            assert!(
                words.contains(word),
                "docs/reference/operations.md has no row `{word}`, which would tell of {step}"
            );
        }
        // `Create` has a row for each of its two ways.
        for word in words.into_iter().filter(|word| *word != "create_exclusive") {
            let is_known = STEPS.iter().any(|(_, known)| *known == word);
            assert!(is_known, "docs/reference/operations.md tells of `{word}`, which is no step");
        }
    }

    #[test]
    fn names_are_given_once() {
        let mut names = BTreeSet::new();
        for name in table().iter().map(|case| case.name).chain(alone().iter().map(|case| case.name)) {
            assert!(names.insert(name), "`{name}` is the name of two cases");
        }
    }
}
