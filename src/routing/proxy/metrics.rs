//! The request counters of a route: totals for Prometheus, and rates over roughly the last minute for the
//! daemon.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use orc_host::ingress::traffic::{LATENCY_BOUNDS, RouteTraffic};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const SAMPLES: usize = 12;

pub(crate) struct Metrics {
    pub(crate) active: AtomicI64,
    totals: Mutex<Totals>,
    /// Oldest first, and never empty.
    samples: Mutex<VecDeque<(Instant, Counts)>>,
}

#[derive(Debug, Clone, Default)]
struct Totals {
    codes: BTreeMap<u16, u64>,
    seconds: f64,
    counts: Counts,
}

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    errors: u64,
    latency: [u64; LATENCY_BOUNDS.len() + 1],
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            active: AtomicI64::new(0),
            totals: Mutex::default(),
            samples: Mutex::new([(Instant::now(), Counts::default())].into()),
        }
    }
}

impl Metrics {
    pub(crate) fn record(&self, code: u16, latency: Duration) {
        let seconds = latency.as_secs_f64();
        let bucket = LATENCY_BOUNDS.partition_point(|&bound| bound < seconds);
        let mut totals = self.totals.lock();
        *totals.codes.entry(code).or_default() += 1;
        totals.seconds += seconds;
        totals.counts.latency[bucket] += 1;
        totals.counts.errors += u64::from(code >= 500);
    }

    pub(crate) fn sample(&self, now: Instant) {
        let mut samples = self.samples.lock();
        if samples
            .back()
            .is_some_and(|(last, _)| now - *last >= SAMPLE_INTERVAL)
        {
            if samples.len() == SAMPLES {
                samples.pop_front();
            }
            samples.push_back((now, self.totals.lock().counts));
        }
    }

    pub(crate) fn traffic(&self, now: Instant) -> RouteTraffic {
        let (since, before) = self.samples.lock()[0];
        let counts = self.totals.lock().counts;
        let seconds = (now - since).as_secs_f64().max(1.0);
        let buckets = counts.latency.iter().zip(before.latency);
        let latency: Vec<u64> = buckets.map(|(total, before)| total - before).collect();
        RouteTraffic {
            requests: latency.iter().sum::<u64>() as f64 / seconds,
            errors: (counts.errors - before.errors) as f64 / seconds,
            latency,
        }
    }
}

/// The name, totals and active requests of each route.
#[derive(Debug)]
struct Scrape(Vec<(String, Totals, i64)>);

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Requests by route and status code.";
        let mut family =
            encoder.encode_descriptor("orc_route_requests", help, None, MetricType::Counter)?;
        for (route, totals, _) in &self.0 {
            for (code, count) in &totals.codes {
                let labels = [("route", route.clone()), ("code", code.to_string())];
                family
                    .encode_family(&labels)?
                    .encode_counter::<NoLabelSet, _, u64>(count, None)?;
            }
        }
        let (name, help) = (
            "orc_route_request_duration_seconds",
            "Time until the response headers.",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (
            route,
            Totals {
                seconds, counts, ..
            },
            _,
        ) in &self.0
        {
            let bounds = LATENCY_BOUNDS.into_iter().chain([f64::MAX]);
            let buckets: Vec<_> = bounds.zip(counts.latency).collect();
            let (labels, count) = ([("route", route.as_str())], counts.latency.iter().sum());
            family
                .encode_family(&labels)?
                .encode_histogram::<NoLabelSet>(*seconds, count, &buckets, None)?;
        }
        let (name, help) = (
            "orc_route_active_requests",
            "Requests in progress, including streams and WebSockets.",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (route, _, active) in &self.0 {
            family
                .encode_family(&[("route", route.as_str())])?
                .encode_gauge(active)?;
        }
        Ok(())
    }
}

pub(crate) fn encode<'a>(routes: impl Iterator<Item = (&'a String, &'a Metrics)>) -> String {
    let routes = routes.map(|(name, metrics)| {
        let active = metrics.active.load(Ordering::Relaxed);
        (name.clone(), metrics.totals.lock().clone(), active)
    });
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(Scrape(routes.collect())));
    prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
    text
}
