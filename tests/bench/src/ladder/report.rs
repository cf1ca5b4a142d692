//! What the ladder found: every round's figures, their ratios, and both as tables and as JSON.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde_json::{Map, Value, json};

use super::load::{Load, Rung};
use crate::figures::{Figure, Figures, median_cell, number, spread_cell};

/// What the ratio of a single write to its floor is called.
const OVER_FLOOR: &str = "one write, over the floor";
/// And that of the times from the start of the daemons until the cluster is healthy.
const START: &str = "start";

/// Whose figures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Ika,
    Ceph,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Ika { "ika" } else { "Ceph" })
    }
}

/// A name, and the figures of each round.
pub(crate) type Row = (String, Vec<Figures>);

#[derive(Debug, Default)]
pub(crate) struct Report {
    rounds: BTreeMap<(Side, Load), Vec<Figures>>,
    starts: BTreeMap<Side, Vec<Figures>>,
}

impl Report {
    /// The next round of a load.
    pub fn add(&mut self, load: Load, side: Side, figures: Figures) {
        let (rounds, rate) = (self.rounds.entry((side, load)).or_default(), figures.of(Figure::Rate));
        rounds.push(figures.with(Figure::Throughput, rate * number(load.blocks.bytes) / 1e6));
        if rate.is_finite() {
            eprintln!("bench: round {}: {load}: {side}: {rate:.0}/s", rounds.len());
        }
    }

    pub fn add_start(&mut self, side: Side, time: Duration) {
        self.starts.entry(side).or_default().push(Figures::default().with(Figure::Mean, time.as_secs_f64() * 1e3));
    }

    fn rows(&self, side: Side) -> Vec<Row> {
        let loads = self.rounds.iter().filter(|((of, _), _)| *of == side);
        let start = self.starts.get(&side).map(|start| (START.to_owned(), start.clone()));
        loads.map(|((_, load), rounds)| (load.to_string(), rounds.clone())).chain(start).collect()
    }

    /// Ours divided by Ceph's of the same round, for all that both did; and a single write divided by its floor.
    pub fn ratios(&self) -> Vec<Row> {
        let divide = |ours: &[Figures], others: &[Figures]| -> Vec<Figures> {
            ours.iter().zip(others).map(|(ours, others)| ours.divided_by(others)).collect()
        };
        let theirs = BTreeMap::from_iter(self.rows(Side::Ceph));
        let ratio = |(name, ours): Row| theirs.get(&name).map(|theirs| (name, divide(&ours, theirs)));
        let single = |rung| self.rounds.get(&(Side::Ika, Load::SINGLE_WRITE.at(rung)));
        let over_floor = single(Rung::ThreeCopies).zip(single(Rung::Floor));
        let over_floor = over_floor.map(|(ours, floor)| (OVER_FLOOR.to_owned(), divide(ours, floor)));
        self.rows(Side::Ika).into_iter().filter_map(ratio).chain(over_floor).collect()
    }

    /// In Markdown: medians of each side, and ratios with their least and most.
    pub fn tables(&self) -> String {
        let median = |values: Vec<f64>| median_cell(values.into_iter());
        let sides = [Side::Ika, Side::Ceph].map(|side| table(&format!("{side}: median"), &self.rows(side), median));
        let ratios = table("ratio: median (min–max)", &self.ratios(), |values| spread_cell(values.into_iter()));
        sides.into_iter().chain([ratios]).flatten().collect::<Vec<_>>().join("\n")
    }

    /// By side, load and figure, the value of every round.
    pub fn json(&self) -> Value {
        let of = |rows: Vec<Row>| Map::from_iter(rows.into_iter().map(|(name, rounds)| (name, json_of(&rounds))));
        json!({ "ika": of(self.rows(Side::Ika)), "ceph": of(self.rows(Side::Ceph)), "ratio": of(self.ratios()) })
    }
}

fn json_of(rounds: &[Figures]) -> Value {
    let found = Figure::ALL.into_iter().filter_map(|figure| {
        let values: Vec<f64> = rounds.iter().map(|round| round.of(figure)).filter(|value| !value.is_nan()).collect();
        (!values.is_empty()).then(|| (figure.name(), values))
    });
    found.collect()
}

/// With the columns that any row has a figure for; `None` without any.
fn table(title: &str, rows: &[Row], cell: impl Fn(Vec<f64>) -> String) -> Option<String> {
    let is_found = |figure: &Figure| rows.iter().any(|(_, rounds)| figure.spread(rounds).is_some());
    let columns: Vec<Figure> = Figure::ALL.into_iter().filter(is_found).collect();
    let line = |first: &str, cell: &dyn Fn(&Figure) -> String| {
        format!("| {first} | {} |\n", columns.iter().map(cell).collect::<Vec<_>>().join(" | "))
    };
    let mut text = line(title, &|figure| figure.title().to_owned()) + &line("---", &|_| "---".to_owned());
    for (name, rounds) in rows {
        text += &line(name, &|figure| cell(rounds.iter().map(|round| round.of(*figure)).collect()));
    }
    (!columns.is_empty()).then_some(text)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// One in which everything was measured.
    pub fn whole() -> Report {
        let mut report = Report::default();
        let ones = Figure::ALL.into_iter().fold(Figures::default(), |figures, figure| figures.with(figure, 1.0));
        for side in [Side::Ika, Side::Ceph] {
            let writes = Load::SHAPES.into_iter().flat_map(|shape| Rung::ALL.map(|rung| Load::write(shape, rung)));
            writes.flat_map(Load::and_read).for_each(|load| report.add(load, side, ones));
            report.add_start(side, Duration::from_secs(1));
        }
        report
    }

    #[test]
    fn ratios_are_made_within_a_round() {
        let mean = |milliseconds: f64| Figures::default().with(Figure::Mean, milliseconds);
        let mut report = Report::default();
        for (ours, theirs, floor) in [(1.0, 4.0, 0.5), (10.0, 80.0, 10.0), (2.0, 8.0, 0.5)] {
            report.add(Load::SINGLE_WRITE, Side::Ika, mean(ours));
            report.add(Load::SINGLE_WRITE, Side::Ceph, mean(theirs));
            report.add(Load::SINGLE_WRITE.at(Rung::Floor), Side::Ika, mean(floor));
        }
        let expected = "\
| ika: median | mean ms |
| --- | --- |
| write 4 KiB, 1 in flight, floor | 0.500 |
| write 4 KiB, 1 in flight, three-copies | 2.00 |

| Ceph: median | mean ms |
| --- | --- |
| write 4 KiB, 1 in flight, three-copies | 8.00 |

| ratio: median (min–max) | mean ms |
| --- | --- |
| write 4 KiB, 1 in flight, three-copies | 0.250 (0.125–0.250) |
| one write, over the floor | 2.00 (1.00–4.00) |
";
        assert_eq!(report.tables(), expected);
        assert_eq!(report.json()["ratio"][OVER_FLOOR], json!({ "mean": [2.0, 1.0, 4.0] }));
    }
}
