//! What `./dev bench scaling` is told.

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use super::Along;
use crate::options::Words;

/// OSDs that a cluster of ours has at most, and so the pools that lie on one each.
pub(super) const OSDS_MAX: usize = 8;

/// What is varied, and how much is measured.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub along: Along,
    /// Of each measurement.
    pub seconds: u32,
    /// How often everything is measured.
    pub rounds: u32,
    /// Whether JSON is printed instead of a table.
    pub json: bool,
    /// Where a plot is drawn.
    pub plot: Option<PathBuf>,
    /// How many objects pools hold, the fewest first.
    pub objects: Vec<u32>,
    /// Where the cluster stays.
    pub data: Option<PathBuf>,
}

impl Options {
    /// `depth`, `osds` or `growth`, and options behind it.
    pub fn parse(words: &[&str]) -> Result<Self> {
        let mut words = Words::new(words);
        let along = match words.next() {
            Some("depth") => Along::Depth,
            Some("osds") => Along::Osds,
            Some("growth") => Along::Growth,
            _ => bail!("say `scaling depth`, `scaling osds` or `scaling growth`"),
        };
        let objects = vec![10_000, 100_000, 1_000_000];
        let mut options = Self { along, seconds: 5, rounds: 3, json: false, plot: None, objects, data: None };
        while let Some(word) = words.next() {
            match word {
                "--seconds" => options.seconds = words.number()?,
                "--rounds" => options.rounds = words.number()?,
                "--quick" => (options.seconds, options.rounds) = (2, 1),
                "--json" => options.json = true,
                "--plot" => options.plot = Some(words.value()?.into()),
                "--objects" if along == Along::Growth => options.objects = counts(words.value()?)?,
                "--data" if along == Along::Growth => options.data = Some(words.value()?.into()),
                other => bail!(
                    "`{other}` is none of --seconds N, --rounds N, --quick, --json, --plot FILE, \
                     nor for `growth` --objects N,N,… and --data DIR"
                ),
            }
        }
        Ok(options)
    }
}

fn counts(text: &str) -> Result<Vec<u32>> {
    let counts: Option<Vec<u32>> = text.split(',').map(|word| word.parse().ok().filter(|count| *count > 0)).collect();
    let counts = counts.with_context(|| format!("--objects wants numbers like 10000,1000000, not `{text}`"))?;
    ensure!(counts.is_sorted_by(|few, more| few < more), "--objects wants the fewest first");
    ensure!(counts.len() <= OSDS_MAX, "--objects takes up to {OSDS_MAX} numbers");
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read() {
        let options = Options::parse(&["depth", "--seconds", "3", "--json", "--plot", "depth.svg"]).unwrap();
        assert_eq!((options.along, options.seconds, options.rounds, options.json), (Along::Depth, 3, 3, true));
        assert_eq!(options.plot, Some("depth.svg".into()));
        let options = Options::parse(&["growth", "--objects", "10,2000", "--data", "kept", "--quick"]).unwrap();
        assert_eq!((options.objects, options.data, options.rounds), (vec![10, 2000], Some("kept".into()), 1));
        for wrong in [
            &[][..],
            &["height"],
            &["depth", "--objects", "10"],
            &["growth", "--objects", "20,10"],
            &["growth", "--objects", "0"],
            &["growth", "--objects", "1,2,3,4,5,6,7,8,9"],
            &["osds", "--rounds"],
        ] {
            assert!(Options::parse(wrong).is_err(), "{wrong:?}");
        }
        assert!(Options::parse(&["growth", "--objects", "1,2,3,4,5,6,7,8"]).is_ok());
    }
}
