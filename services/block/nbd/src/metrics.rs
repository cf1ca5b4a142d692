//! The server's metrics.

use telemetry::{Counter, CounterBy, Gauge, Histogram, MetricRegistry, exponential_buckets};

#[derive(Debug)]
pub(crate) struct Metrics {
    pub registry: MetricRegistry,
    pub requests: CounterBy,
    pub errors: Counter,
    pub read: Counter,
    pub written: Counter,
    pub latency: Histogram,
    pub connections: Gauge,
}

impl Default for Metrics {
    fn default() -> Self {
        let registry = MetricRegistry::new("ika_nbd");
        let buckets = exponential_buckets(0.000_125, 2.0, 18);
        Self {
            requests: registry.counter_by("requests", "", "command", "Valid requests."),
            errors: registry.counter("errors", "", "Requests that were refused or failed."),
            read: registry.counter("read", "bytes", "Bytes read from images."),
            written: registry.counter("written", "bytes", "Bytes written to images."),
            latency: registry.histogram("request_latency", "seconds", buckets, "Time to execute a valid request."),
            connections: registry.gauge("connections", "", "Open connections."),
            registry,
        }
    }
}
