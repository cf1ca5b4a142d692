//! What one measurement found, and how far several of them lie apart.

use std::fmt;

use anyhow::{Context, Result};
use serde_json::Value;

/// What is looked at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Figure {
    /// Operations per second.
    Rate,
    /// Millions of bytes per second.
    Throughput,
    /// Milliseconds of an operation, as the client sees it.
    Mean,
    /// What half of the operations stay below.
    P50,
    /// What 99 of 100 operations stay below.
    P99,
    /// What 999 of 1,000 stay below.
    P999,
    /// Microseconds of processor time that all OSDs together spend on an operation, or whatever stands in their place.
    OsdTime,
    /// The same of the client.
    ClientTime,
    /// The same of all other daemons.
    OthersTime,
    /// Bytes that all OSDs together write to devices for a client's byte.
    Written,
    /// Of an operation, between all who take part.
    RoundTrips,
    /// Of all OSDs together, for an operation.
    SystemCalls,
    /// MiB in memory of the OSD that has most.
    Memory,
}

impl Figure {
    pub const ALL: [Self; 13] = [
        Self::Rate,
        Self::Throughput,
        Self::Mean,
        Self::P50,
        Self::P99,
        Self::P999,
        Self::OsdTime,
        Self::ClientTime,
        Self::OthersTime,
        Self::Written,
        Self::RoundTrips,
        Self::SystemCalls,
        Self::Memory,
    ];

    /// Over the rounds that have found it.
    pub fn spread(self, rounds: &[Figures]) -> Option<Spread> {
        Spread::of(rounds.iter().map(|round| round.of(self)))
    }

    /// The column's head.
    pub fn title(self) -> &'static str {
        match self {
            Self::Rate => "ops/s",
            Self::Throughput => "MB/s",
            Self::Mean => "mean ms",
            Self::P50 => "p50 ms",
            Self::P99 => "p99 ms",
            Self::P999 => "p99.9 ms",
            Self::OsdTime => "OSD CPU µs",
            Self::ClientTime => "client CPU µs",
            Self::OthersTime => "other CPU µs",
            Self::Written => "device bytes/byte",
            Self::RoundTrips => "round trips",
            Self::SystemCalls => "OSD system calls",
            Self::Memory => "OSD memory MiB",
        }
    }

    /// How the contract and JSON name it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rate => "rate",
            Self::Throughput => "throughput",
            Self::Mean => "mean",
            Self::P50 => "p50",
            Self::P99 => "p99",
            Self::P999 => "p99.9",
            Self::OsdTime => "osd_time",
            Self::ClientTime => "client_time",
            Self::OthersTime => "others_time",
            Self::Written => "written",
            Self::RoundTrips => "round_trips",
            Self::SystemCalls => "system_calls",
            Self::Memory => "memory",
        }
    }
}

/// All figures of one measurement; not a number where nothing was found.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Figures {
    values: [f64; Figure::ALL.len()],
}

impl Default for Figures {
    fn default() -> Self {
        Self { values: [f64::NAN; Figure::ALL.len()] }
    }
}

impl Figures {
    pub fn with(mut self, figure: Figure, value: f64) -> Self {
        self.values[figure as usize] = value;
        self
    }

    pub fn of(&self, figure: Figure) -> f64 {
        self.values[figure as usize]
    }

    /// With the latencies of one of ika's reports, whose unit has so many milliseconds.
    pub fn with_latencies(self, latencies: &Value, unit_ms: f64) -> Result<Self> {
        let all = [(Figure::Mean, "/mean"), (Figure::P50, "/p50"), (Figure::P99, "/p99"), (Figure::P999, "/p99_9")];
        all.into_iter()
            .try_fold(self, |so_far, (figure, path)| Ok(so_far.with(figure, number_at(latencies, path)? * unit_ms)))
    }

    /// Each by its like; nothing where that is zero.
    pub fn divided_by(&self, others: &Self) -> Self {
        let quotients: [f64; _] = std::array::from_fn(|at| self.values[at] / others.values[at]);
        Self { values: quotients.map(|quotient| if quotient.is_finite() { quotient } else { f64::NAN }) }
    }
}

#[expect(clippy::cast_precision_loss, reason = "figures for humans; 53 bits are more than they read")]
pub(crate) fn number(value: u64) -> f64 {
    value as f64
}

/// The number at a JSON pointer.
pub(crate) fn number_at(report: &Value, path: &str) -> Result<f64> {
    report.pointer(path).and_then(Value::as_f64).with_context(|| format!("there is no number at {path} in {report}"))
}

/// Median, least and most.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Spread {
    pub median: f64,
    pub least: f64,
    pub most: f64,
}

impl Spread {
    /// Of those that are numbers, if any are.
    pub fn of(values: impl Iterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values.filter(|value| !value.is_nan()).collect();
        values.sort_by(f64::total_cmp);
        let (least, most) = (*values.first()?, *values.last()?);
        Some(Self { median: values[values.len() / 2], least, most })
    }

    /// As the cell of a table, in bold if no round reached the target.
    pub fn against(self, target: Option<f64>) -> String {
        if target.is_some_and(|target| self.most < target) { format!("**{self}**") } else { self.to_string() }
    }
}

/// The median of the values that are numbers; not a number if there are none.
pub(crate) fn median(values: impl Iterator<Item = f64>) -> f64 {
    Spread::of(values).map_or(f64::NAN, |spread| spread.median)
}

/// Only the median of some values, as the cell of a table.
pub(crate) fn median_cell(values: impl Iterator<Item = f64>) -> String {
    spread_cell(std::iter::once(median(values)))
}

/// The spread of some values as the cell of a table.
pub(crate) fn spread_cell(values: impl Iterator<Item = f64>) -> String {
    Spread::of(values).map_or("–".to_owned(), |spread| spread.to_string())
}

/// One cell for each column of the rounds, separated as in a Markdown table.
pub(crate) fn spread_cells<const N: usize>(rounds: &[[f64; N]]) -> String {
    (0..N).map(|column| spread_cell(rounds.iter().map(|round| round[column]))).collect::<Vec<_>>().join(" | ")
}

impl fmt::Display for Spread {
    /// With three digits that say something.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = match self.median {
            value if value >= 100.0 => 0,
            value if value >= 10.0 => 1,
            value if value >= 1.0 => 2,
            _ => 3,
        };
        write!(f, "{:.digits$}", self.median)?;
        if self.least < self.most {
            write!(f, " ({:.digits$}–{:.digits$})", self.least, self.most)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_leaves_out_what_is_missing() {
        assert_eq!(Spread::of([f64::NAN].into_iter()), None);
        let spread = Spread::of([3.0, f64::NAN, 1.0, 2.0].into_iter()).unwrap();
        assert_eq!(spread, Spread { median: 2.0, least: 1.0, most: 3.0 });
        assert_eq!(spread.to_string(), "2.00 (1.00–3.00)");
        assert_eq!(Spread::of([1234.6].into_iter()).unwrap().to_string(), "1235");
    }
}
