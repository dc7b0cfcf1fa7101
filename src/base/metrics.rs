//! What a process counts, as Prometheus reads it.
//!
//! A figure is a `static` in the `figures.rs` of the layer that counts, and stands in the list there. Each has a
//! value for every set of labels that was counted with. Counting is a short lock; text (format 0.0.4,
//! <https://prometheus.io/docs/instrumenting/exposition_formats/>) is only made when somebody asks.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Anything that [`page`] writes.
pub trait Metric: Sync {
    /// Its name and what it says, in a sentence.
    fn about(&self) -> About;
    /// Writes its samples, a line each.
    fn write(&self, page: &mut String);
}

/// What a figure is called, and what it means.
#[derive(Debug, Clone, Copy)]
pub struct About {
    /// As in `process_open_fds`.
    pub name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub sort: &'static str,
    /// A sentence for people.
    pub help: &'static str,
}

/// All figures of some lists as text.
pub fn page(lists: &[&[&dyn Metric]]) -> String {
    let mut page = String::new();
    for figure in lists.iter().copied().flatten() {
        let About { name, sort, help } = figure.about();
        let _ = writeln!(page, "# HELP {name} {help}\n# TYPE {name} {sort}");
        figure.write(&mut page);
    }
    page
}

/// Labels as a figure takes them: `verb="GET",code="200"`.
pub fn labels(pairs: &[(&str, &str)]) -> String {
    let mut text = String::new();
    for (name, value) in pairs {
        let comma = if text.is_empty() { "" } else { "," };
        let value = value.replace('\\', r"\\").replace('"', "\\\"");
        let _ = write!(text, "{comma}{name}=\"{}\"", value.replace('\n', "\\n"));
    }
    text
}

/// A number: one that only grows, or one that is what it is now.
pub struct Number {
    about: About,
    values: Mutex<BTreeMap<String, f64>>,
}

impl Number {
    /// One that only grows.
    pub const fn counter(name: &'static str, help: &'static str) -> Self {
        Self::new(name, "counter", help)
    }

    /// One that goes up and down.
    pub const fn gauge(name: &'static str, help: &'static str) -> Self {
        Self::new(name, "gauge", help)
    }

    const fn new(name: &'static str, sort: &'static str, help: &'static str) -> Self {
        Self {
            about: About { name, sort, help },
            values: Mutex::new(BTreeMap::new()),
        }
    }

    /// Adds to what was counted with these labels.
    pub fn add(&self, labels: &str, more: f64) {
        let mut values = lock(&self.values);
        match values.get_mut(labels) {
            Some(value) => *value += more,
            None => drop(values.insert(labels.to_owned(), more)),
        }
    }

    /// Replaces it.
    pub fn set(&self, labels: &str, value: f64) {
        lock(&self.values).insert(labels.to_owned(), value);
    }

    /// Counts one until the answer is dropped.
    pub fn hold(&'static self, labels: String) -> Held {
        self.add(&labels, 1.0);
        Held {
            number: self,
            labels,
        }
    }
}

impl Metric for Number {
    fn about(&self) -> About {
        self.about
    }

    fn write(&self, page: &mut String) {
        for (labels, value) in &*lock(&self.values) {
            sample(page, self.about.name, labels, *value);
        }
    }
}

/// Something that is there now, and counted.
pub struct Held {
    number: &'static Number,
    labels: String,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.number.add(&self.labels, -1.0);
    }
}

/// The upper bounds of a histogram's buckets, in seconds.
const BOUNDS: [f64; 14] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// How long something takes.
pub struct Times {
    about: About,
    values: Mutex<BTreeMap<String, Buckets>>,
}

#[derive(Default)]
struct Buckets {
    counts: [u64; BOUNDS.len()],
    count: u64,
    seconds: f64,
}

impl Times {
    /// By its name, which ends in `_seconds`.
    pub const fn new(name: &'static str, help: &'static str) -> Self {
        let sort = "histogram";
        Self {
            about: About { name, sort, help },
            values: Mutex::new(BTreeMap::new()),
        }
    }

    /// It took this long once more.
    pub fn took(&self, labels: &str, time: Duration) {
        let seconds = time.as_secs_f64();
        let mut values = lock(&self.values);
        if !values.contains_key(labels) {
            values.insert(labels.to_owned(), Buckets::default());
        }
        let Some(buckets) = values.get_mut(labels) else {
            return;
        };
        if let Some(at) = BOUNDS.iter().position(|bound| seconds <= *bound) {
            buckets.counts[at] += 1;
        }
        buckets.count += 1;
        buckets.seconds += seconds;
    }
}

impl Metric for Times {
    fn about(&self) -> About {
        self.about
    }

    fn write(&self, page: &mut String) {
        let name = self.about.name;
        let bucket = format!("{name}_bucket");
        for (labels, buckets) in &*lock(&self.values) {
            let comma = if labels.is_empty() { "" } else { "," };
            let mut below = 0;
            for (bound, count) in BOUNDS.iter().zip(buckets.counts) {
                below += count;
                let labels = format!("{labels}{comma}le=\"{bound}\"");
                sample(page, &bucket, &labels, below as f64);
            }
            let all = format!("{labels}{comma}le=\"+Inf\"");
            sample(page, &bucket, &all, buckets.count as f64);
            sample(page, &format!("{name}_sum"), labels, buckets.seconds);
            sample(page, &format!("{name}_count"), labels, buckets.count as f64);
        }
    }
}

fn sample(page: &mut String, name: &str, labels: &str, value: f64) {
    let _ = match labels {
        "" => writeln!(page, "{name} {value}"),
        labels => writeln!(page, "{name}{{{labels}}} {value}"),
    };
}

fn lock<T>(values: &Mutex<T>) -> MutexGuard<'_, T> {
    values.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    static ASKED: Number = Number::counter("asked_total", "Questions.");
    static OPEN: Number = Number::gauge("open", "Doors that are open.");
    static WAITS: Times = Times::new("waits_seconds", "Waits for an answer.");

    #[test]
    fn reads_as_prometheus_wants_it() {
        ASKED.add(&labels(&[("by", "a \"b\"\n"), ("code", "200")]), 2.0);
        let held = OPEN.hold(String::new());
        drop(OPEN.hold(String::new()));
        WAITS.took("", Duration::from_millis(20));
        WAITS.took("", Duration::from_secs(60));
        let text = page(&[&[&ASKED, &OPEN], &[&WAITS]]);
        drop(held);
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
