//! The rounds of all workloads, as tables, JSON and a plot. Ratios are computed within a round.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::{
    figures::{Figure, Figures, Spread, spread_cell},
    options::{Options, STANDARD_OUTPUT},
    plot::{Ratio, draw_ratios},
    workloads::{CEPH, FLOOR, IKA, OVER_FLOOR, SINGLE_WRITE},
};

/// The name of a system or a workload, and the figures of each round.
pub(crate) type Series = (String, Vec<Figures>);

#[derive(Clone)]
pub(crate) struct Row {
    pub name: String,
    targets: Vec<(&'static str, f64)>,
    /// In the order of the setup.
    pub systems: Vec<Series>,
}

#[derive(Default)]
pub(crate) struct Report {
    pub rows: Vec<Row>,
}

fn divide(numerators: &[Figures], denominators: &[Figures]) -> Vec<Figures> {
    numerators.iter().zip(denominators).map(|(numerator, denominator)| numerator.divided_by(denominator)).collect()
}

impl Row {
    fn rounds(&self, system: &str) -> Option<&[Figures]> {
        self.systems.iter().find(|(name, _)| name == system).map(|(_, rounds)| &rounds[..])
    }

    /// ika's figures over those of a peer. If no system is named so, the system's figures over the first system's.
    pub fn ratio(&self, system: &str) -> Option<Vec<Figures>> {
        match self.rounds(IKA) {
            Some(own) => Some(divide(own, self.rounds(system).filter(|_| system != IKA)?)),
            None => Some(divide(self.rounds(system)?, &self.systems[0].1)),
        }
    }
}

impl Report {
    /// Adds the next round.
    pub fn add(&mut self, name: &str, targets: &[(&'static str, f64)], system: &str, figures: Figures) {
        let at = self.rows.iter().position(|row| row.name == name).unwrap_or_else(|| {
            self.rows.push(Row { name: name.to_owned(), targets: targets.to_vec(), systems: Vec::new() });
            self.rows.len() - 1
        });
        let systems = &mut self.rows[at].systems;
        match systems.iter_mut().find(|(name, _)| name == system) {
            Some((_, rounds)) => rounds.push(figures),
            None => systems.push((system.to_owned(), vec![figures])),
        }
    }

    /// ika over a peer by workload. The list for Ceph ends with a single write over its floor, as the targets expect.
    pub fn ratios(&self, peer: &str) -> Vec<Series> {
        let own = |name| self.rows.iter().find(|row| row.name == name)?.rounds(IKA);
        let floor = own(SINGLE_WRITE).zip(own(FLOOR)).filter(|_| peer == CEPH);
        let floor = floor.map(|(write, floor)| (OVER_FLOOR.to_owned(), divide(write, floor)));
        self.rows.iter().filter_map(|row| Some((row.name.clone(), row.ratio(peer)?))).chain(floor).collect()
    }

    /// Medians, and the ratio of the first column with its range. A ratio is bold if no round reached the target.
    pub fn table(&self, columns: &[Figure]) -> String {
        let mut lines = vec![head(&["Workload", "System"], columns, &["Ratio", "Min", "Max", "Target"])];
        for row in &self.rows {
            for (system, rounds) in &row.systems {
                let mut line = vec![row.name.clone(), system.clone()];
                line.extend(columns.iter().map(|figure| cell(figure.spread(rounds).map(|spread| spread.median))));
                let ratio = row.ratio(system).filter(|_| row.systems.len() > 1);
                let ratio = ratio.and_then(|ratios| columns[0].spread(&ratios));
                let target = row.targets.iter().find(|(peer, _)| peer == system).map(|(_, target)| *target);
                let is_missed = ratio.zip(target).is_some_and(|(ratio, target)| ratio.most < target);
                let median = cell(ratio.map(|ratio| ratio.median));
                line.push(if is_missed { format!("**{median}**") } else { median });
                line.extend([ratio.map(|ratio| ratio.least), ratio.map(|ratio| ratio.most), target].map(cell));
                lines.push(line);
            }
        }
        markdown(&lines)
    }

    /// The ratios of all columns.
    pub fn ratio_table(&self, peer: &str, columns: &[Figure]) -> String {
        let line = |(name, rounds): Series| -> Vec<String> {
            let cells = columns.iter().map(|figure| spread_cell(rounds.iter().map(|round| round.of(*figure))));
            [name].into_iter().chain(cells).collect()
        };
        let lines = [head(&["Ratio: median (min–max)"], columns, &[])].into_iter();
        markdown(&lines.chain(self.ratios(peer).into_iter().map(line)).collect::<Vec<_>>())
    }

    /// By system, workload and figure, the value of every round. `ratio` has ika over Ceph.
    fn json(&self) -> Value {
        let mut all = json!({ "ika": {}, "ceph": {}, "ratio": {} });
        for row in &self.rows {
            for (system, rounds) in &row.systems {
                all[system.to_lowercase()][&row.name] = json_of(rounds);
            }
        }
        for (name, rounds) in self.ratios(CEPH) {
            all["ratio"][name] = json_of(&rounds);
        }
        all
    }

    fn plot(&self) -> String {
        let mut ratios = Vec::new();
        for row in self.rows.iter().filter(|row| row.systems.len() > 1) {
            ratios.extend(row.systems.iter().filter_map(|(system, _)| {
                let spread = Figure::RATE.spread(&row.ratio(system)?)?;
                Some(Ratio { name: format!("{} / {system}", row.name), spread })
            }));
        }
        draw_ratios(&ratios)
    }

    pub fn write(&self, options: &Options) -> Result<()> {
        write_outputs(options, &self.json(), &self.plot())
    }
}

/// Writes what `--json` and `--plot` ask for.
pub(crate) fn write_outputs(options: &Options, json: &Value, plot: &str) -> Result<()> {
    let write = |path: &Path, text: &str| fs::write(path, text).with_context(|| format!("write {}", path.display()));
    match &options.json {
        Some(path) if path.as_os_str() == STANDARD_OUTPUT => println!("{json:#}"),
        Some(path) => write(path, &format!("{json:#}\n"))?,
        None => {}
    }
    options.plot.as_ref().map_or(Ok(()), |path| write(path, plot))
}

fn json_of(rounds: &[Figures]) -> Value {
    let mut values = BTreeMap::<_, Vec<f64>>::new();
    for (figure, value) in rounds.iter().flat_map(Figures::iter) {
        values.entry(figure.name).or_default().push(value);
    }
    json!(values)
}

fn cell(value: Option<f64>) -> String {
    value.map_or(EMPTY.to_owned(), |value| Spread { median: value, least: value, most: value }.to_string())
}

const EMPTY: &str = "–";

fn head(before: &[&str], columns: &[Figure], after: &[&str]) -> Vec<String> {
    let titles = columns.iter().map(|figure| &figure.title);
    before.iter().chain(titles).chain(after).map(|title| (*title).to_owned()).collect()
}

/// A head and its rows, without the columns that are empty in every row.
fn markdown(lines: &[Vec<String>]) -> String {
    let shown: Vec<usize> = (0..lines[0].len()).filter(|at| lines[1..].iter().any(|line| line[*at] != EMPTY)).collect();
    let format = |line: &Vec<String>| shown.iter().map(|at| format!("| {} ", line[*at])).collect::<String>() + "|\n";
    let rule = vec!["---".to_owned(); lines[0].len()];
    if shown.is_empty() {
        String::new()
    } else {
        [&lines[0], &rule].into_iter().chain(&lines[1..]).map(format).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_within_a_round_and_a_miss_is_bold() {
        let mut report = Report::default();
        for (system, rates) in [(IKA, [400.0, 200.0, 300.0]), (CEPH, [100.0; 3]), ("MinIO", [200.0, 400.0, 300.0])] {
            for rate in rates {
                report.add("PUT", &[(CEPH, 4.0), ("MinIO", 3.0)], system, Figures::counted(1.0, rate));
            }
        }
        let expected = "\
| Workload | System | ops/s | Ratio | Min | Max | Target |
| --- | --- | --- | --- | --- | --- | --- |
| PUT | ika | 300 | – | – | – | – |
| PUT | Ceph | 100 | 3.00 | 2.00 | 4.00 | 4.00 |
| PUT | MinIO | 300 | **1.00** | 0.500 | 2.00 | 3.00 |
";
        assert_eq!(report.table(&[Figure::RATE, Figure::P99]), expected);
    }

    #[test]
    fn json_has_every_round_and_the_ratio_to_the_floor() {
        let mean = |milliseconds: f64| Figures::default().with(Figure::MEAN, milliseconds);
        let mut report = Report::default();
        for (own, peer, floor) in [(1.0, 4.0, 0.5), (10.0, 80.0, 10.0)] {
            report.add(SINGLE_WRITE, &[], IKA, mean(own));
            report.add(SINGLE_WRITE, &[], CEPH, mean(peer));
            report.add(FLOOR, &[], IKA, mean(floor));
        }
        let expected = json!({
            "ika": { SINGLE_WRITE: { "mean": [1.0, 10.0] }, FLOOR: { "mean": [0.5, 10.0] } },
            "ceph": { SINGLE_WRITE: { "mean": [4.0, 80.0] } },
            "ratio": { SINGLE_WRITE: { "mean": [0.25, 0.125] }, OVER_FLOOR: { "mean": [2.0, 1.0] } },
        });
        assert_eq!(report.json(), expected);
    }
}
