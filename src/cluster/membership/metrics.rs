//! The daemon's Prometheus metrics: those of every crate, plus the process metrics.
//!
//! They are listed in `docs/reference/metrics.md`, which `BLESS=1 cargo test -p orc-membership metrics` generates.

use std::sync::Arc;

use orc_apiserver::server::state::Metrics;
use orc_base::metrics::{Collector, Gauge, encode};
use orc_store::RaftStore;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// The collectors, grouped by crate.
static COLLECTORS: [&[&dyn Collector]; 7] = [
    orc_apiserver::metrics::METRICS,
    orc_controllers::metrics::METRICS,
    orc_kubelet::metrics::METRICS,
    orc_store::metrics::METRICS,
    orc_base::duty::METRICS,
    crate::renewal::METRICS,
    &[&crate::conditions::CONDITIONS, &BUILD, &ProcessCollector],
];

static BUILD: Gauge = Gauge::new("orc_build_info", "Always 1, labeled with the orc version.");

/// The unit of times in `/proc`. Linux reports 100 ticks per second to user space (time(7)).
const USER_HZ: f64 = 100.0;

/// Returns a function that encodes this process's metrics, including those of `store` if there is one.
pub(crate) fn exporter(store: Option<RaftStore>) -> Metrics {
    BUILD.with(&[("version", env!("CARGO_PKG_VERSION"))]).set(1);
    Arc::new(move || {
        store.iter().for_each(RaftStore::update_metrics);
        encode(&COLLECTORS.concat())
    })
}

/// The standard `process_*` metrics, read from `/proc` for each scrape. Unreadable ones are omitted.
#[derive(Debug)]
struct ProcessCollector;

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let read =
            |file: &str| std::fs::read_to_string(format!("/proc/{file}")).unwrap_or_default();
        let number = |text: &str, line: &str, index: usize| -> Option<i64> {
            let line = text
                .lines()
                .find_map(|candidate| candidate.strip_prefix(line))?;
            line.split_whitespace().nth(index)?.parse().ok()
        };
        let mut put = |name: &str, help: &str, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        // The second field is the command name in parentheses, which may contain any character
        // (proc_pid_stat(5)).
        let stat = read("self/stat");
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let ticks =
            |field: usize| number(fields, "", field - 3).map(|ticks| ticks as f64 / USER_HZ);
        if let Some((user, system)) = ticks(14).zip(ticks(15)) {
            let help = "Total user and system CPU time used by the daemon, in seconds.";
            put(
                "process_cpu_seconds",
                help,
                &ConstCounter::new(user + system),
            )?;
        }
        let status = read("self/status");
        let open = std::fs::read_dir("/proc/self/fd");
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Resident memory size of the daemon, in bytes.",
                number(&status, "VmRSS:", 0).map(|kib| kib * 1024),
            ),
            (
                "process_virtual_memory_bytes",
                "Virtual memory size of the daemon, in bytes.",
                number(&status, "VmSize:", 0).map(|kib| kib * 1024),
            ),
            (
                "process_open_fds",
                "Number of open file descriptors.",
                open.ok().map(|open| open.count() as i64),
            ),
            (
                "process_max_fds",
                "Maximum number of open file descriptors.",
                number(&read("self/limits"), "Max open files", 0),
            ),
        ] {
            if let Some(value) = value {
                put(name, help, &ConstGauge::new(value))?;
            }
        }
        if let Some((boot, since)) = number(&read("stat"), "btime", 0).zip(ticks(22)) {
            let help = "Start time of the daemon, in seconds since the Unix epoch.";
            put(
                "process_start_time_seconds",
                help,
                &ConstGauge::new(boot as f64 + since),
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const PAGE_HEADER: &str = include_str!("metrics.md");

    #[test]
    fn reference_page_is_up_to_date() {
        let mut text = PAGE_HEADER.to_owned();
        let scraped =
            exporter(None)() + &orc_telemetry::cadvisor::encode(Vec::new(), Default::default());
        let after = |prefix: &'static str| {
            scraped
                .lines()
                .filter_map(move |line| line.strip_prefix(prefix)?.split_once(' '))
        };
        for ((name, help), (_, kind)) in after("# HELP ").zip(after("# TYPE ")) {
            text += &format!("| `{name}` | {kind} | {help} |\n");
        }
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/metrics.md");
        if std::env::var_os("BLESS").is_some() {
            std::fs::write(&file, &text).unwrap();
        }
        assert!(
            std::fs::read_to_string(&file).unwrap_or_default() == text,
            "docs/reference/metrics.md is out of date: run `BLESS=1 cargo test -p orc-membership metrics`"
        );
    }

    #[test]
    fn exports_process_metrics() {
        let text = exporter(None)();
        for name in [
            "process_cpu_seconds_total",
            "process_resident_memory_bytes",
            "process_open_fds",
            "process_max_fds",
            "process_start_time_seconds",
        ] {
            let value = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            let value: f64 = value.expect(name).parse().expect(name);
            assert!(value >= 0.0, "{name} {value}");
        }
    }
}
