//! Prometheus metrics as `static`s, on top of `prometheus-client`.
//!
//! Each crate declares its metrics in its `metrics.rs` and lists them there. [`encode`] writes text format 0.0.4,
//! not OpenMetrics. A metric has no samples until it is first recorded.

use std::fmt::{self, Debug};
use std::sync::LazyLock;
use std::time::Duration;

pub use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, prometheus_text};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::{MetricType, TypedMetric, counter, gauge, histogram};
use prometheus_client::registry::Registry;

/// The media type of a scrape response.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The upper bounds of a histogram's buckets, in seconds.
const BUCKETS: [f64; 15] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0,
];

/// A counter. Its name must end in `_total`.
pub type Counter = Metric<counter::Counter>;
pub type Gauge = Metric<gauge::Gauge>;
/// A histogram of durations.
pub type Histogram = Metric<histogram::Histogram>;

/// A metric with one series for each set of labels.
#[derive(Debug)]
pub struct Metric<M> {
    name: &'static str,
    help: &'static str,
    series: LazyLock<Series<M>>,
}

type Series<M> = Family<Vec<(&'static str, String)>, M>;

impl<M: Default> Metric<M> {
    /// Declares a counter or a gauge.
    pub const fn new(name: &'static str, help: &'static str) -> Self {
        let series: LazyLock<Series<M>> = LazyLock::new(Family::default);
        Self { name, help, series }
    }
}

impl<M: Clone> Metric<M> {
    /// The series with these labels.
    pub fn with(&self, labels: &[(&'static str, &str)]) -> M {
        let labels = labels.iter().map(|&(name, value)| (name, value.to_owned()));
        self.series.get_or_create_owned(&labels.collect())
    }
}

impl Gauge {
    /// Increments the gauge until the guard is dropped.
    pub fn track(&self, labels: &[(&'static str, &str)]) -> GaugeGuard {
        let gauge = self.with(labels);
        gauge.inc();
        GaugeGuard(gauge)
    }
}

/// Decrements its gauge on drop. Returned by [`Gauge::track`].
pub struct GaugeGuard(gauge::Gauge);

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Histogram {
    /// Declares a histogram whose name ends in `_seconds`.
    pub const fn seconds(name: &'static str, help: &'static str) -> Self {
        let series: LazyLock<Series<_>> =
            LazyLock::new(|| Series::new_with_constructor(|| histogram::Histogram::new(BUCKETS)));
        Self { name, help, series }
    }

    pub fn observe(&self, labels: &[(&'static str, &str)], time: Duration) {
        self.with(labels).observe(time.as_secs_f64());
    }
}

impl<M: EncodeMetric + TypedMetric + Debug + Send + Sync + 'static> Collector for Metric<M> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // The encoder appends `_total` to the name of every counter.
        let name = match M::TYPE {
            MetricType::Counter => self.name.trim_end_matches("_total"),
            _ => self.name,
        };
        self.series
            .encode(encoder.encode_descriptor(name, self.help, None, M::TYPE)?)
    }
}

/// An adapter for `static` metrics, as the registry must own its collectors.
#[derive(Debug)]
struct StaticCollector(&'static dyn Collector);

impl Collector for StaticCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.encode(encoder)
    }
}

/// Renders the body of a scrape response.
pub fn encode(metrics: &[&'static dyn Collector]) -> String {
    let (mut registry, mut text) = (Registry::default(), String::new());
    for metric in metrics {
        registry.register_collector(Box::new(StaticCollector(*metric)));
    }
    prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    static COUNTER: Counter = Counter::new("asked_total", "Questions.");
    static GAUGE: Gauge = Gauge::new("open", "Doors that are open.");
    static HISTOGRAM: Histogram = Histogram::seconds("waits_seconds", "Waits for an answer.");

    #[test]
    fn encodes_the_prometheus_text_format() {
        COUNTER
            .with(&[("by", "a \"b\"\n"), ("code", "200")])
            .inc_by(2);
        let guard = GAUGE.track(&[]);
        drop(GAUGE.track(&[]));
        HISTOGRAM.observe(&[], Duration::from_millis(20));
        HISTOGRAM.observe(&[], Duration::from_secs(60));
        let text = encode(&[&COUNTER, &GAUGE, &HISTOGRAM]);
        drop(guard);
        assert!(!text.contains("# EOF"), "{text}");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[..6],
            [
                "# HELP asked_total Questions.",
                "# TYPE asked_total counter",
                "asked_total{by=\"a \\\"b\\\"\\n\",code=\"200\"} 2",
                "# HELP open Doors that are open.",
                "# TYPE open gauge",
                "open 1",
            ]
        );
        for line in [
            "waits_seconds_bucket{le=\"0.0005\"} 0",
            "waits_seconds_bucket{le=\"0.01\"} 0",
            "waits_seconds_bucket{le=\"0.025\"} 1",
            "waits_seconds_bucket{le=\"10\"} 1",
            "waits_seconds_bucket{le=\"+Inf\"} 2",
            "waits_seconds_sum 60.02",
            "waits_seconds_count 2",
        ] {
            assert!(lines.contains(&line), "{line} is not in\n{text}");
        }
    }
}
