//! The table and the plot that compare ika's rates with those of its peers.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use clap::Args;

use crate::{
    figures::{Spread, median_cell, number},
    plot::{Ratio, draw_ratios},
};

#[derive(Debug, Clone, Args)]
#[group(id = "comparison")]
pub(crate) struct Options {
    /// Send cluster traffic in the clear, as `ika up` does, instead of encrypted, as `ika init` does
    #[arg(long)]
    pub unencrypted: bool,
    /// Write an SVG plot of the ratios to this file
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

/// One round of one workload on one system.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub rate: f64,
    /// Not a number if the operations are not timed singly.
    pub p99_ms: f64,
    /// CPU time of the daemons per operation. Not a number if it is not measured.
    pub cpu_us: f64,
}

impl Sample {
    pub fn new(rate: f64, p99_ms: f64) -> Self {
        Self { rate, p99_ms, cpu_us: f64::NAN }
    }

    pub fn of(operations: usize, elapsed: Duration, mut latencies_ms: Vec<f64>) -> Self {
        latencies_ms.sort_by(f64::total_cmp);
        let p99_ms = latencies_ms.get(latencies_ms.len() * 99 / 100).copied().unwrap_or(f64::NAN);
        Self::new(number(operations as u64) / elapsed.as_secs_f64(), p99_ms)
    }
}

/// The system whose rounds are the numerators of a row's ratios.
pub(crate) const IKA: &str = "ika";

struct Peer {
    name: String,
    /// For ika's rate, as a multiple of this peer's.
    target: Option<f64>,
    samples: Vec<Sample>,
}

/// The rounds of one workload.
pub(crate) struct Row {
    name: String,
    own: Vec<Sample>,
    peers: Vec<Peer>,
}

impl Row {
    pub fn new(name: impl Into<String>, targets: &[(&str, Option<f64>)]) -> Self {
        let peers = targets.iter().map(|&(name, target)| Peer { name: name.to_owned(), target, samples: Vec::new() });
        Self { name: name.into(), own: Vec::new(), peers: peers.collect() }
    }

    /// Adds the next round of [`IKA`] or of a peer, and shows it as progress.
    pub fn add(&mut self, system: &str, sample: Sample) {
        eprintln!("bench: {}: {system}: {:.1}/s, p99 {:.2} ms", self.name, sample.rate, sample.p99_ms);
        let peer = self.peers.iter_mut().find(|peer| peer.name == system);
        assert!(peer.is_some() || system == IKA, "{system} is not a peer in the row `{}`", self.name);
        peer.map_or(&mut self.own, |peer| &mut peer.samples).push(sample);
    }

    /// The peers that were measured.
    fn ratios(&self) -> impl Iterator<Item = (&Peer, Ratio)> {
        self.peers.iter().filter_map(|peer| {
            let spread = Spread::of(self.own.iter().zip(&peer.samples).map(|(own, other)| own.rate / other.rate))?;
            Some((peer, Ratio { name: format!("{} / {}", self.name, peer.name), spread }))
        })
    }
}

pub(crate) fn print(rows: &[Row]) {
    print!("{}", table(rows));
}

/// Prints the table, and writes the plot if the options name a file.
pub(crate) fn report(rows: &[Row], options: &Options) -> Result<()> {
    print(rows);
    let Some(path) = &options.plot else { return Ok(()) };
    let ratios: Vec<Ratio> = rows.iter().flat_map(Row::ratios).map(|(_, ratio)| ratio).collect();
    fs::write(path, draw_ratios(&ratios)).with_context(|| format!("write {}", path.display()))
}

/// A ratio is bold if no round reached the target.
fn table(rows: &[Row]) -> String {
    let mut lines = vec![
        "| Workload | ika, per s | p99 ms | CPU µs | Peer | Peer, per s | p99 ms | CPU µs | Ratio (min–max) | Target |"
            .to_owned(),
        format!("|{}", " --- |".repeat(10)),
    ];
    let medians = |samples: &[Sample]| {
        let columns: [fn(&Sample) -> f64; 3] = [|sample| sample.rate, |sample| sample.p99_ms, |sample| sample.cpu_us];
        columns.map(|column| median_cell(samples.iter().map(column))).join(" | ")
    };
    for row in rows {
        let own = format!("| {} | {}", row.name, medians(&row.own));
        if row.ratios().next().is_none() {
            lines.push(format!("{own} |{}", " – |".repeat(6)));
        }
        lines.extend(row.ratios().map(|(peer, Ratio { spread, .. })| {
            let target = peer.target;
            let shown = target.map_or("–".to_owned(), |target| target.to_string());
            format!("{own} | {} | {} | {} | {shown} |", peer.name, medians(&peer.samples), spread.against(target))
        }));
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_within_a_round_and_a_miss_is_bold() {
        let mut row = Row::new("PUT", &[("Ceph", Some(4.0)), ("absent", None), ("MinIO", Some(3.0))]);
        for (system, rates) in [(IKA, [400.0, 200.0, 300.0]), ("Ceph", [100.0; 3]), ("MinIO", [200.0, 400.0, 300.0])] {
            for rate in rates {
                row.add(system, Sample { rate, p99_ms: 2.0, cpu_us: 50.0 });
            }
        }
        assert_eq!(
            table(&[row]).lines().skip(2).collect::<Vec<_>>(),
            [
                "| PUT | 300 | 2.00 | 50.0 | Ceph | 100 | 2.00 | 50.0 | 3.00 (2.00–4.00) | 4 |",
                "| PUT | 300 | 2.00 | 50.0 | MinIO | 300 | 2.00 | 50.0 | **1.00 (0.50–2.00)** | 3 |",
            ]
        );
    }
}
