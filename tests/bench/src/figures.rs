//! What one measurement found, and how far several of them lie apart.

use std::{fmt, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;

/// A quantity that is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Figure {
    /// In JSON and in `contract.toml`.
    pub name: &'static str,
    /// The head of its column.
    pub title: &'static str,
}

impl Figure {
    pub const RATE: Self = Self { name: "rate", title: "ops/s" };
    pub const THROUGHPUT: Self = Self { name: "throughput", title: "MB/s" };
    pub const MEAN: Self = Self { name: "mean", title: "mean ms" };
    pub const P50: Self = Self { name: "p50", title: "p50 ms" };
    pub const P99: Self = Self { name: "p99", title: "p99 ms" };
    pub const P999: Self = Self { name: "p99.9", title: "p99.9 ms" };
    /// CPU times and counts are per operation, and summed over the processes. This one is of all daemons.
    pub const SERVER_TIME: Self = Self { name: "server_time", title: "server CPU µs" };
    pub const OSD_TIME: Self = Self { name: "osd_time", title: "OSD CPU µs" };
    pub const CLIENT_TIME: Self = Self { name: "client_time", title: "client CPU µs" };
    pub const OTHERS_TIME: Self = Self { name: "others_time", title: "other CPU µs" };
    pub const WRITTEN: Self = Self { name: "written", title: "device bytes/byte" };
    pub const ROUND_TRIPS: Self = Self { name: "round_trips", title: "round trips" };
    pub const SYSTEM_CALLS: Self = Self { name: "system_calls", title: "OSD system calls" };
    /// Memory is that of the largest process.
    pub const MEMORY: Self = Self { name: "memory", title: "OSD memory MiB" };
    pub const PEAK_MEMORY: Self = Self { name: "peak_memory", title: "peak MiB" };
    /// The peak of the anonymous memory of all daemons together.
    pub const SERVER_MEMORY: Self = Self { name: "server_memory", title: "server peak MiB" };
    pub const LIGHT_P99: Self = Self { name: "light_p99", title: "light user's p99 ms" };
    pub const TOTAL_TIME: Self = Self { name: "total_time", title: "CPU ms" };
    pub const FUSE_REQUESTS: Self = Self { name: "fuse_requests", title: "FUSE requests" };
    pub const THREAD_RUNNING: Self = Self { name: "thread_running", title: "thread running, %" };
    pub const THREAD_WAITING: Self = Self { name: "thread_waiting", title: "thread waiting for a CPU, %" };
    pub const THREAD_TIME: Self = Self { name: "thread_time", title: "thread CPU µs" };
    /// The largest CPU time of one thread of the daemons, which limits the rate on a machine with many cores.
    pub const BUSIEST_THREAD: Self = Self { name: "busiest_thread", title: "busiest thread µs" };
    /// The share of the OSDs' CPU time that the busiest thread of each has used.
    pub const OSD_THREAD_SHARE: Self = Self { name: "osd_thread_share", title: "busiest thread of an OSD, %" };
    pub const SLOWEST: Self = Self { name: "slowest", title: "slowest 5 s, ops/s" };
    pub const FLUSHES: Self = Self { name: "flushes", title: "flushes" };
    pub const SEEKS: Self = Self { name: "seeks", title: "seeks" };
    pub const DISK_TIME: Self = Self { name: "disk_time", title: "disk ms" };
    pub const DEVICE_READS: Self = Self { name: "device_reads", title: "device reads per read" };
    pub const DEVICE_KIB: Self = Self { name: "device_kib", title: "KiB per read" };

    /// Over the rounds that have measured it.
    pub fn spread(self, rounds: &[Figures]) -> Option<Spread> {
        Spread::of(rounds.iter().map(|round| round.of(self)))
    }
}

/// The results of one measurement.
#[derive(Debug, Clone, Default)]
pub(crate) struct Figures {
    /// The divisor of the costs.
    pub operations: f64,
    values: Vec<(Figure, f64)>,
}

impl Figures {
    pub fn counted(operations: f64, rate: f64) -> Self {
        Self { operations, values: Vec::new() }.with(Figure::RATE, rate)
    }

    /// Of operations that were timed singly.
    pub fn timed(mut latencies: Vec<Duration>, elapsed: Duration) -> Self {
        latencies.sort_unstable();
        let count = latencies.len() as f64;
        let at = |permille| latencies.get(latencies.len() * permille / 1000).map_or(f64::NAN, Duration::as_secs_f64);
        Self::counted(count, count / elapsed.as_secs_f64())
            .with(Figure::MEAN, latencies.iter().sum::<Duration>().as_secs_f64() * 1e3 / count)
            .with(Figure::P50, at(500) * 1e3)
            .with(Figure::P99, at(990) * 1e3)
            .with(Figure::P999, at(999) * 1e3)
    }

    /// Sets a figure. A value that is not finite removes it.
    pub fn with(mut self, figure: Figure, value: f64) -> Self {
        self.values.retain(|(other, _)| *other != figure);
        self.values.extend(value.is_finite().then_some((figure, value)));
        self
    }

    /// With the latencies of one of ika's reports, whose unit has so many milliseconds.
    pub fn with_latencies(self, latencies: &Value, unit_ms: f64) -> Result<Self> {
        let all = [(Figure::MEAN, "/mean"), (Figure::P50, "/p50"), (Figure::P99, "/p99"), (Figure::P999, "/p99_9")];
        all.into_iter()
            .try_fold(self, |so_far, (figure, path)| Ok(so_far.with(figure, number_at(latencies, path)? * unit_ms)))
    }

    pub fn with_throughput(self, operation_bytes: u64) -> Self {
        let rate = self.of(Figure::RATE);
        self.with(Figure::THROUGHPUT, rate * number(operation_bytes) / 1e6)
    }

    /// Not a number if it was not measured.
    pub fn of(&self, figure: Figure) -> f64 {
        self.iter().find(|(other, _)| *other == figure).map_or(f64::NAN, |(_, value)| value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Figure, f64)> {
        self.values.iter().copied()
    }

    pub fn first(&self) -> Option<(Figure, f64)> {
        self.iter().next()
    }

    pub fn divided_by(&self, others: &Self) -> Self {
        self.iter().fold(Self::default(), |ratios, (figure, value)| ratios.with(figure, value / others.of(figure)))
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
}

/// The median of the values that are numbers; not a number if there are none.
pub(crate) fn median(values: impl Iterator<Item = f64>) -> f64 {
    Spread::of(values).map_or(f64::NAN, |spread| spread.median)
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

    #[test]
    fn timed_figures_are_of_all_operations() {
        let figures = Figures::timed((1..=200).rev().map(Duration::from_millis).collect(), Duration::from_secs(4));
        assert_eq!((figures.of(Figure::RATE), figures.of(Figure::P99)), (50.0, 199.0));
    }
}
