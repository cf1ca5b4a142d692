//! The ratios that are promised, in `tests/bench/contract.toml`, and whether a run kept them.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::{
    figures::{Figure, Spread},
    report::Series,
    workloads::LADDER,
};

/// What is promised.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contract {
    promise: Vec<Promise>,
}

/// Ours divided by the peer's, for one load and figure: the median of the rounds.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Promise {
    load: String,
    figure: String,
    at_least: Option<f64>,
    at_most: Option<f64>,
}

impl Contract {
    /// The one of this checkout.
    pub fn read() -> Result<Self> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("contract.toml");
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("parse {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let contract: Self = toml::from_str(text)?;
        for promise in &contract.promise {
            ensure!(promise.find().is_some(), "unknown metric `{}`", promise.figure);
            ensure!(
                promise.at_least.is_some() != promise.at_most.is_some(),
                "expected exactly one of at_least and at_most"
            );
        }
        Ok(contract)
    }

    /// Prints each promise with what was measured; fails when one is missed or was not measured.
    pub fn check(&self, ratios: &[Series]) -> Result<()> {
        eprintln!();
        let missed = self.promise.iter().filter(|promise| !promise.is_kept(ratios)).count();
        ensure!(missed == 0, "{missed} of {} performance targets were missed", self.promise.len());
        Ok(())
    }
}

impl Promise {
    fn find(&self) -> Option<Figure> {
        LADDER.columns.iter().copied().find(|figure| figure.name == self.figure)
    }

    fn measured(&self, ratios: &[Series]) -> Option<Spread> {
        self.find()?.spread(&ratios.iter().find(|(load, _)| *load == self.load)?.1)
    }

    fn is_kept(&self, ratios: &[Series]) -> bool {
        let ratio = self.measured(ratios);
        let (is_kept, bound) = match (self.at_least, self.at_most) {
            (Some(least), _) => (ratio.is_some_and(|ratio| ratio.median >= least), format!("at least {least}")),
            (_, most) => {
                let most = most.expect("checked when it was read");
                (ratio.is_some_and(|ratio| ratio.median <= most), format!("at most {most}"))
            }
        };
        let measured = ratio.map_or_else(|| "not measured".to_owned(), |ratio| ratio.to_string());
        eprintln!("{} {}: {}: {measured}, {bound}", if is_kept { "met   " } else { "MISSED" }, self.load, self.figure);
        is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        figures::Figures,
        options::parse,
        suite::{Group, select},
        workloads::OVER_FLOOR,
    };

    #[test]
    fn every_promise_is_of_something_that_is_measured() {
        let groups = select(&LADDER, &parse("--targets").unwrap());
        for promise in Contract::read().unwrap().promise {
            assert!(
                groups.iter().flat_map(Group::names).chain([OVER_FLOOR]).any(|name| name == promise.load),
                "{promise:?}"
            );
        }
    }

    #[test]
    fn the_contract_can_be_read_and_both_sides_of_a_bound_count() {
        let contract = Contract::read().unwrap();
        assert!(!contract.promise.is_empty());
        let text = "[[promise]]\nload = \"write\"\nfigure = \"rate\"\nat_least = 6\n";
        let contract = Contract::parse(text).unwrap();
        let ratio = |median: f64| [("write".to_owned(), vec![Figures::default().with(Figure::RATE, median)])];
        assert!(contract.check(&ratio(6.0)).is_ok() && contract.check(&ratio(5.99)).is_err());
        assert!(contract.check(&[]).is_err(), "what was not measured is not kept");
        assert!(Contract::parse(&text.replace("rate", "colour")).is_err());
        assert!(Contract::parse(&text.replace("at_least = 6", "")).is_err());
    }
}
