//! Container metrics for Prometheus, with the names and labels of cAdvisor and the kubelet.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use orc_base::Result;
use orc_base::metrics::Collector;
use orc_base::task::blocking;
use orc_engine::Engine;
use orc_host::container::stats::{ContainerStats, NetworkStats};
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge};
use prometheus_client::registry::Registry;

use crate::machine::Machine;

/// A metric's name, type and help. The encoder appends `_total` to the name of a counter.
type MetricFamily<T> = (
    &'static str,
    MetricType,
    &'static str,
    fn(&T) -> Option<f64>,
);

fn seconds(ns: Option<u64>) -> Option<f64> {
    ns.map(|ns| ns as f64 / 1e9)
}

fn count(number: impl Into<Option<u64>>) -> Option<f64> {
    number.into().map(|number| number as f64)
}

/// An entry of `memory.stat`, by its names in cgroup v1 and v2.
fn memory_stat(sample: &ContainerStats, names: [&str; 2]) -> Option<f64> {
    let counters = &sample.stats.memory_counters;
    count(names.iter().find_map(|name| counters.get(*name).copied()))
}

#[rustfmt::skip]
const CONTAINER_METRICS: [MetricFamily<ContainerStats>; 19] = [
    ("container_cpu_usage_seconds", Counter, "CPU time consumed, in seconds.", |r| seconds(r.stats.cpu_ns)),
    ("container_cpu_user_seconds", Counter, "User CPU time consumed, in seconds.", |r| seconds(r.stats.cpu_user_ns)),
    ("container_cpu_system_seconds", Counter, "System CPU time consumed, in seconds.", |r| seconds(r.stats.cpu_system_ns)),
    ("container_cpu_cfs_periods", Counter, "Elapsed periods of the CPU quota.", |r| count(r.stats.throttling.periods)),
    ("container_cpu_cfs_throttled_periods", Counter, "Periods in which the CPU quota ran out.", |r| count(r.stats.throttling.throttled_periods)),
    ("container_cpu_cfs_throttled_seconds", Counter, "Time spent throttled, in seconds.", |r| seconds(Some(r.stats.throttling.throttled_ns))),
    ("container_memory_usage_bytes", Gauge, "Memory in use, including the page cache.", |r| count(r.stats.memory_bytes)),
    ("container_memory_working_set_bytes", Gauge, "Memory in use, without the inactive page cache.", |r| count(r.stats.memory_bytes.map(|_| r.stats.memory_used_bytes()))),
    ("container_memory_rss", Gauge, "Anonymous memory, in bytes.", |r| memory_stat(r, ["total_rss", "anon"])),
    ("container_memory_cache", Gauge, "Page cache, in bytes.", |r| memory_stat(r, ["total_cache", "file"])),
    ("container_memory_swap", Gauge, "Swap in use, in bytes.", |r| count(r.stats.swap_bytes)),
    ("container_spec_memory_limit_bytes", Gauge, "The memory limit, or 0 if there is none.", |r| count(if r.stats.memory_limit_bytes == u64::MAX { 0 } else { r.stats.memory_limit_bytes })),
    ("container_fs_reads_bytes", Counter, "Bytes read from all block devices.", |r| count(r.stats.read_bytes)),
    ("container_fs_writes_bytes", Counter, "Bytes written to all block devices.", |r| count(r.stats.written_bytes)),
    ("container_fs_reads", Counter, "Reads from all block devices.", |r| count(r.stats.reads)),
    ("container_fs_writes", Counter, "Writes to all block devices.", |r| count(r.stats.writes)),
    ("container_threads", Gauge, "Number of threads.", |r| count(r.stats.pids)),
    ("container_start_time_seconds", Gauge, "Start time, in seconds since the Unix epoch.", |r| Some(r.started.secs() as f64)),
    ("container_last_seen", Gauge, "Time of this scrape, in seconds since the Unix epoch.", |r| Some(r.stats.read_at.secs() as f64)),
];

#[rustfmt::skip]
const NETWORK_METRICS: [MetricFamily<NetworkStats>; 8] = [
    ("container_network_receive_bytes", Counter, "Bytes received, by interface.", |n| count(n.received_bytes)),
    ("container_network_receive_packets", Counter, "Packets received.", |n| count(n.received_packets)),
    ("container_network_receive_errors", Counter, "Errors while receiving.", |n| count(n.receive_errors)),
    ("container_network_receive_packets_dropped", Counter, "Packets dropped while receiving.", |n| count(n.receive_dropped)),
    ("container_network_transmit_bytes", Counter, "Bytes transmitted, by interface.", |n| count(n.sent_bytes)),
    ("container_network_transmit_packets", Counter, "Packets transmitted.", |n| count(n.sent_packets)),
    ("container_network_transmit_errors", Counter, "Errors while transmitting.", |n| count(n.send_errors)),
    ("container_network_transmit_packets_dropped", Counter, "Packets dropped while transmitting.", |n| count(n.send_dropped)),
];

#[rustfmt::skip]
const MACHINE_METRICS: [MetricFamily<Machine>; 2] = [
    ("machine_cpu_cores", Gauge, "Number of logical CPU cores of the host.", |m| count(u64::from(m.cpus))),
    ("machine_memory_bytes", Gauge, "Main memory of the host.", |m| count(m.memory_bytes)),
];

type Labels<'a> = Vec<(String, &'a str)>;

/// Samples all running containers and encodes their metrics.
pub async fn scrape(engine: Arc<Engine>) -> Result<String> {
    blocking(move || Ok(encode(engine.container_stats(), Machine::read()?))).await
}

/// The body of a response to a scrape.
pub fn encode(samples: Vec<ContainerStats>, machine: Machine) -> String {
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(Scrape { samples, machine }));
    prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
    text
}

#[derive(Debug)]
struct Scrape {
    samples: Vec<ContainerStats>,
    machine: Machine,
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let containers: Vec<_> = self
            .samples
            .iter()
            .map(|sample| (labels(sample), sample))
            .collect();
        let (mut interfaces, mut pods) = (Vec::new(), HashSet::new());
        for (labels, ContainerStats { origin, stats, .. }) in &containers {
            // The containers of a pod share its interfaces, so report them once to keep sums correct.
            if origin.pod.is_empty() || pods.insert((&origin.namespace, &origin.pod)) {
                for (name, counters) in &stats.networks {
                    let mut labels = labels.clone();
                    labels.retain(|(key, _)| key != "container");
                    labels.push(("interface".into(), name));
                    interfaces.push((labels, counters));
                }
            }
        }
        encode_families(&mut encoder, &CONTAINER_METRICS, &containers)?;
        encode_families(&mut encoder, &NETWORK_METRICS, &interfaces)?;
        encode_families(
            &mut encoder,
            &MACHINE_METRICS,
            &[(Vec::new(), &self.machine)],
        )
    }
}

fn encode_families<T>(
    encoder: &mut DescriptorEncoder<'_>,
    families: &[MetricFamily<T>],
    series: &[(Labels<'_>, &T)],
) -> fmt::Result {
    for (name, kind, help, value) in families {
        let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
        for (labels, source) in series {
            let Some(value) = value(source) else { continue };
            let mut labels = std::borrow::Cow::Borrowed(labels);
            if *name == CONTAINER_METRICS[0].0 {
                labels.to_mut().push(("cpu".into(), "total"));
            }
            let mut sample = family.encode_family(&*labels)?;
            match kind {
                Counter => sample.encode_counter::<[(&str, &str); 0], _, f64>(&value, None)?,
                _ => sample.encode_gauge(&value)?,
            }
        }
    }
    Ok(())
}

fn labels(sample: &ContainerStats) -> Labels<'_> {
    let standard = [
        ("id", &sample.cgroup),
        ("name", &sample.origin.name),
        ("image", &sample.image),
        ("namespace", &sample.origin.namespace),
        ("pod", &sample.origin.pod),
        ("container", &sample.origin.container),
    ];
    let standard = standard.map(|(key, value)| (key.to_owned(), value.as_str()));
    let user_labels = sample.labels.iter().map(|(key, value)| {
        let key = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        (format!("container_label_{key}"), value.as_str())
    });
    standard
        .into_iter()
        .chain(user_labels)
        .filter(|(_, value)| !value.is_empty())
        .collect()
}
