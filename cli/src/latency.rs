//! Latency statistics in constant memory. Percentiles are accurate to 0.1 %; the mean, minimum and maximum are exact.

use std::time::Duration;

use hdrhistogram::Histogram;

/// The largest latency that percentiles distinguish, in nanoseconds: more than an hour.
const NANOSECONDS_MAX: u64 = 1 << 42;
const SIGNIFICANT_DIGITS: u8 = 3;

/// The latencies of a set of operations.
#[derive(Debug, Clone)]
pub(crate) struct Latencies {
    histogram: Histogram<u64>,
    sum: u128,
    least: u64,
    most: u64,
}

impl Latencies {
    pub fn new() -> Self {
        let histogram = Histogram::new_with_max(NANOSECONDS_MAX, SIGNIFICANT_DIGITS).expect("the bounds are valid");
        Self { histogram, sum: 0, least: u64::MAX, most: 0 }
    }

    pub fn add(&mut self, latency: Duration) {
        let nanoseconds = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.histogram.saturating_record(nanoseconds);
        self.sum += u128::from(nanoseconds);
        self.least = self.least.min(nanoseconds);
        self.most = self.most.max(nanoseconds);
    }

    pub fn count(&self) -> u64 {
        self.histogram.len()
    }

    pub fn mean(&self) -> Duration {
        let mean = self.sum / u128::from(self.count().max(1));
        Duration::from_nanos(u64::try_from(mean).unwrap_or(u64::MAX))
    }

    pub fn least(&self) -> Duration {
        Duration::from_nanos(self.least.min(self.most))
    }

    pub fn most(&self) -> Duration {
        Duration::from_nanos(self.most)
    }

    /// The latency within which this many thousandths of the operations completed.
    pub fn permille(&self, permille: u64) -> Duration {
        let nanoseconds = self.histogram.value_at_quantile(permille as f64 / 1000.0);
        Duration::from_nanos(nanoseconds).clamp(self.least(), self.most())
    }
}

#[cfg(test)]
mod tests {
    use types::SeededRandom;

    use super::*;

    #[test]
    fn a_latency_beyond_the_histogram_is_counted() {
        let mut latencies = Latencies::new();
        let day = Duration::from_secs(86_400);
        latencies.add(day);
        assert_eq!((latencies.count(), latencies.mean(), latencies.permille(500)), (1, day, day));
    }

    #[test]
    fn percentiles_are_near_the_exact_ones() {
        tests_kit::for_each_seed(6..7, |seed| {
            let mut latencies = Latencies::new();
            let mut exact: Vec<u64> = Vec::new();
            let mut random = SeededRandom::new(seed);
            for _ in 0..20_000 {
                let value = 1_000 + random.below(1_000_000) * random.below(100);
                exact.push(value);
                latencies.add(Duration::from_nanos(value));
            }
            exact.sort_unstable();
            for (permille, index) in [(500, 9_999), (950, 18_999), (990, 19_799), (999, 19_979)] {
                let (shown, exact) = (latencies.permille(permille).as_nanos(), u128::from(exact[index]));
                assert!(shown >= exact && shown <= exact + exact / 50, "{permille}: {shown} against {exact}");
            }
            assert_eq!(latencies.most().as_nanos(), u128::from(exact[19_999]));
            assert_eq!(latencies.least().as_nanos(), u128::from(exact[0]));
            assert_eq!(latencies.count(), 20_000);
            assert_eq!(Latencies::new().permille(500), Duration::ZERO);
        });
    }
}
