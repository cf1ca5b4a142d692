//! The table and the plot of `ika-bench services`.

use super::workloads::Goal;
use crate::{
    figures::{Spread, median_cell},
    plot::{Ratio, draw_ratios},
};

const IKA: usize = 0;
const CEPH: usize = 1;
pub(super) const MINIO: usize = 2;

/// One round of one workload on one system.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub rate: f64,
    /// Not a number if the operations are not timed singly.
    pub p99_ms: f64,
}

pub(super) struct Row {
    goal: Goal,
    /// The rounds of ika, Ceph and MinIO.
    pub samples: [Vec<Sample>; 3],
}

impl Row {
    pub fn new(goal: Goal) -> Self {
        Self { goal, samples: Default::default() }
    }

    fn median(&self, system: usize, of: impl Fn(&Sample) -> f64) -> String {
        median_cell(self.samples[system].iter().map(of))
    }

    /// The peers that were measured, each with its index.
    fn ratios(&self) -> impl Iterator<Item = (usize, &'static str, Ratio)> {
        let peers = [(CEPH, "Ceph", self.goal.ceph), (MINIO, "MinIO", self.goal.minio)];
        peers.into_iter().filter_map(|(peer, name, target)| {
            let rounds = self.samples[IKA].iter().zip(&self.samples[peer]);
            let spread = Spread::of(rounds.map(|(own, other)| own.rate / other.rate))?;
            Some((peer, name, Ratio { name: format!("{} / {name}", self.goal.name), spread, target }))
        })
    }
}

/// A ratio is bold if no round reached the target.
pub(super) fn table(rows: &[Row]) -> String {
    let mut lines = vec![
        "| Workload | ika, per s | p99 ms | Peer | Peer, per s | p99 ms | Ratio (min–max) | Target |".to_owned(),
        format!("|{}", " --- |".repeat(8)),
    ];
    for row in rows {
        let results = |system| format!("{} | {}", row.median(system, |s| s.rate), row.median(system, |s| s.p99_ms));
        let own = format!("| {} | {}", row.goal.name, results(IKA));
        if row.samples[CEPH].is_empty() {
            lines.push(format!("{own} |{}", " – |".repeat(5)));
        }
        lines.extend(row.ratios().map(|(peer, name, Ratio { spread, target, .. })| {
            let shown = target.map_or("–".to_owned(), |target| target.to_string());
            format!("{own} | {name} | {} | {} | {shown} |", results(peer), spread.against(target))
        }));
    }
    lines.join("\n") + "\n"
}

pub(super) fn plot(rows: &[Row]) -> String {
    draw_ratios(&rows.iter().flat_map(Row::ratios).map(|(.., ratio)| ratio).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_within_a_round_and_a_miss_is_bold() {
        let rounds = |rates: [f64; 3]| rates.map(|rate| Sample { rate, p99_ms: 2.0 }).to_vec();
        let goal = Goal { name: "PUT", ceph: Some(4.0), minio: Some(3.0) };
        let samples = [rounds([400.0, 200.0, 300.0]), rounds([100.0; 3]), rounds([200.0, 400.0, 300.0])];
        let text = table(&[Row { goal, samples }]);
        assert_eq!(
            text.lines().skip(2).collect::<Vec<_>>(),
            [
                "| PUT | 300 | 2.00 | Ceph | 100 | 2.00 | 3.00 (2.00–4.00) | 4 |",
                "| PUT | 300 | 2.00 | MinIO | 300 | 2.00 | **1.00 (0.50–2.00)** | 3 |",
            ]
        );
    }
}
