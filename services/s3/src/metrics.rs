//! What the gateway counts.
//!
//! Latencies end at the headers of the reply. The first 1,000 buckets that get a request have their own series, and the
//! rest count as `other`.

use std::{sync::Mutex, time::Duration};

use telemetry::{Counter, CounterBy, Gauge, Histogram, MetricRegistry, exponential_buckets};

/// First bound of the latencies, in seconds: a read from memory is about there.
const LATENCY_FIRST: f64 = 0.000_25;

/// The gateway's figures.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub registry: MetricRegistry,
    pub requests: CounterBy,
    pub errors: CounterBy,
    pub responses: CounterBy,
    pub failures: Counter,
    pub admission_waiting: Gauge,
    pub log_records: CounterBy,
    /// By existing bucket. The registry counts all buckets after the first 1,000 as `other`.
    bucket_requests: CounterBy,
    bucket_client_errors: CounterBy,
    bucket_server_errors: CounterBy,
    pub received: Counter,
    pub sent: Counter,
    pub latency: Histogram,
    pub connections: Gauge,
    /// The value of `connections`.
    pub open_connections: Mutex<i32>,
    pub broken_connections: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        let registry = MetricRegistry::new("ika_s3");
        Self {
            requests: registry.counter_by("requests", "", "operation", "Authenticated requests by operation."),
            errors: registry.counter_by("errors", "", "code", "Authenticated requests that failed, by S3 error code."),
            responses: registry.counter_by("responses", "", "status", "Responses by HTTP status."),
            failures: registry.counter("failures", "", "Responses with InternalError or ServiceUnavailable."),
            admission_waiting: registry.gauge("admission_waiting", "", "Requests that wait for admission."),
            log_records: registry.counter_by("access_log_records", "", "outcome", "Access log records by outcome."),
            bucket_requests: registry.counter_by("bucket_requests", "", "bucket", "Requests by bucket."),
            bucket_client_errors: registry.counter_by(
                "bucket_client_errors",
                "",
                "bucket",
                "Responses with status 4xx by bucket.",
            ),
            bucket_server_errors: registry.counter_by(
                "bucket_server_errors",
                "",
                "bucket",
                "Responses with status 5xx by bucket.",
            ),
            received: registry.counter("received", "bytes", "Bytes of object data received."),
            sent: registry.counter("sent", "bytes", "Bytes of object data in responses."),
            latency: registry.histogram(
                "request_latency",
                "seconds",
                exponential_buckets(LATENCY_FIRST, 2.0, 18),
                "Time from the start of an operation to its response headers.",
            ),
            connections: registry.gauge("connections", "", "Open connections."),
            open_connections: Mutex::new(0),
            broken_connections: registry.counter(
                "broken_connections",
                "",
                "Connections that ended with a protocol error, a timeout or a reset.",
            ),
            registry,
        }
    }
}

/// A way to write figures down, as a reader of `/metrics` asks for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// OpenMetrics 1.0.
    OpenMetrics,
    /// Prometheus's older text format, 0.0.4: what everybody reads.
    Text,
}

impl Format {
    /// What a request's `Accept` asks for. Prometheus itself asks for OpenMetrics.
    pub fn accepted(accept: Option<&str>) -> Self {
        match accept {
            Some(kinds) if kinds.contains("application/openmetrics-text") => Self::OpenMetrics,
            _ => Self::Text,
        }
    }

    /// Converts OpenMetrics text to this format.
    pub fn convert(self, text: String) -> String {
        match self {
            Self::OpenMetrics => text,
            Self::Text => older_text(&text),
        }
    }

    /// For the answer's head.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// The older format says a counter's name with its `_total` in the comments too, and knows neither units nor an end.
fn older_text(open_metrics: &str) -> String {
    let lines: Vec<&str> = open_metrics.lines().collect();
    let is_counter =
        |name: &str| lines.iter().any(|line| line.strip_prefix("# TYPE ") == Some(&format!("{name} counter")));
    let mut text = String::with_capacity(open_metrics.len());
    for line in &lines {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some("UNIT" | "EOF"), ..) => continue,
            (Some("#"), Some(kind), Some(name), Some(rest)) if is_counter(name) => {
                text += &format!("# {kind} {name}_total {rest}");
            }
            _ => text += line,
        }
        text.push('\n');
    }
    text
}

impl Metrics {
    pub fn note_bucket(&self, bucket: &str, status: u16) {
        self.bucket_requests.with(bucket).increment();
        match status {
            400..500 => self.bucket_client_errors.with(bucket).increment(),
            500.. => self.bucket_server_errors.with(bucket).increment(),
            _ => {}
        }
    }

    /// Notes an answered request.
    pub fn note(&self, operation: &'static str, latency: Duration, error: Option<&str>) {
        self.requests.with(operation).increment();
        self.latency.observe(latency.as_secs_f64());
        if let Some(code) = error {
            self.errors.with(code).increment();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_get_the_format_that_they_ask_for() {
        let metrics = Metrics::default();
        metrics.note("PutObject", Duration::from_millis(3), Some("NoSuchBucket"));
        for status in [200, 403, 404, 503] {
            metrics.note_bucket("photos", status);
        }
        let open = Format::accepted(Some("application/openmetrics-text;version=1.0.0,text/plain"))
            .convert(metrics.registry.render());
        assert!(open.contains("# TYPE ika_s3_requests counter\n") && open.ends_with("# EOF\n"), "{open}");
        let older = Format::accepted(Some("text/plain")).convert(metrics.registry.render());
        for line in [
            "# TYPE ika_s3_requests_total counter",
            "# HELP ika_s3_requests_total Authenticated requests by operation.",
            "ika_s3_requests_total{operation=\"PutObject\"} 1",
            "ika_s3_errors_total{code=\"NoSuchBucket\"} 1",
            "# TYPE ika_s3_request_latency_seconds histogram",
            "# TYPE ika_s3_connections gauge",
            "ika_s3_bucket_requests_total{bucket=\"photos\"} 4",
            "ika_s3_bucket_client_errors_total{bucket=\"photos\"} 2",
            "ika_s3_bucket_server_errors_total{bucket=\"photos\"} 1",
        ] {
            assert!(older.lines().any(|other| other == line), "{line}\nis not in\n{older}");
        }
        assert!(!older.contains("# UNIT") && !older.contains("# EOF"), "{older}");
        assert_eq!(Format::accepted(None), Format::Text);
    }
}
