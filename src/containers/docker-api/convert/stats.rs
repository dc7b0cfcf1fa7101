//! Converts a sample of container resource usage to and from the JSON of `docker stats`.

use orc_base::{Error, Result};
use orc_host::container::Container;
use orc_host::container::stats::{NetworkStats, Stats, Throttling};

use crate::convert::mapping::{decode, encode, mapping};
use crate::convert::time;
use crate::wire::stats as wire;

/// The counter of `memory_stats.stats` that clients subtract from the usage.
const INACTIVE_FILE: &str = "inactive_file";

/// `current` is `None` if the container is not running, and `previous` is `None` for the first sample.
pub(crate) fn to_wire(
    container: &Container,
    current: Option<&Stats>,
    previous: Option<&Stats>,
) -> wire::Stats {
    let empty = wire::Stats {
        name: format!("/{}", container.name),
        id: container.id.clone(),
        read: time::ZERO_TIME.into(),
        preread: time::format_optional(previous.map(|previous| previous.read_at)),
        ..wire::Stats::default()
    };
    let Some(current) = current else {
        return empty;
    };
    let io_entry = |op: &str, value: Option<u64>| {
        value.map(|value| wire::BlockIoEntry {
            op: op.into(),
            value,
            ..wire::BlockIoEntry::default()
        })
    };
    let blocks = [
        io_entry("read", current.read_bytes),
        io_entry("write", current.written_bytes),
    ];
    let blocks: Vec<_> = blocks.into_iter().flatten().collect();
    let mut counters = current.memory_counters.clone();
    counters.extend(
        current
            .memory_inactive_file_bytes
            .map(|bytes| (INACTIVE_FILE.to_owned(), bytes)),
    );
    wire::Stats {
        read: time::rfc3339_nano_fixed(current.read_at),
        pids_stats: wire::Pids {
            current: current.pids,
            limit: current.pids_max,
        },
        blkio_stats: wire::BlockIo {
            io_service_bytes_recursive: (!blocks.is_empty()).then_some(blocks),
        },
        cpu_stats: cpu_to_wire(current),
        precpu_stats: previous.map(cpu_to_wire).unwrap_or_default(),
        memory_stats: wire::Memory {
            usage: current.memory_bytes,
            max_usage: current.memory_peak_bytes,
            stats: counters,
            limit: Some(current.memory_limit_bytes),
        },
        networks: current
            .networks
            .iter()
            .map(|(name, usage)| (name.clone(), encode(usage)))
            .collect(),
        ..empty
    }
}

fn cpu_to_wire(stats: &Stats) -> wire::Cpu {
    wire::Cpu {
        cpu_usage: wire::CpuUsage {
            total_usage: stats.cpu_ns.unwrap_or(0),
            usage_in_kernelmode: stats.cpu_system_ns.unwrap_or(0),
            usage_in_usermode: stats.cpu_user_ns.unwrap_or(0),
            percpu_usage: stats.per_cpu_ns.clone(),
        },
        throttling_data: encode(&stats.throttling),
        system_cpu_usage: Some(stats.host_cpu_ns),
        online_cpus: Some(stats.cpus),
    }
}

mapping! {
    Throttling => wire::Throttling {
        periods => periods,
        throttled_periods => throttled_periods,
        throttled_ns => throttled_time,
    }
}

mapping! {
    NetworkStats => wire::Network {
        received_bytes => rx_bytes,
        received_packets => rx_packets,
        receive_errors => rx_errors,
        receive_dropped => rx_dropped,
        sent_bytes => tx_bytes,
        sent_packets => tx_packets,
        send_errors => tx_errors,
        send_dropped => tx_dropped,
    }
}

/// The inverse of [`to_wire`]. Fails with `Internal` if the container was not running: the daemon reports
/// that case to orc's own client as an error instead.
pub(crate) fn from_wire(stats: wire::Stats) -> Result<Stats> {
    let read = time::parse_optional(&stats.read)?
        .ok_or_else(|| Error::internal("the daemon's stats response has no timestamp"))?;
    let cpu = &stats.cpu_stats;
    let blocks = stats.blkio_stats.io_service_bytes_recursive;
    let block = |op: &str| {
        let found = blocks.iter().flatten().filter(|usage| usage.op == op);
        let mut values = found.map(|usage| usage.value).peekable();
        values.peek()?;
        Some(values.sum())
    };
    let networks = stats
        .networks
        .iter()
        .map(|(name, usage)| Ok((name.clone(), decode(usage)?)));
    Ok(Stats {
        read_at: read,
        swap_bytes: None,
        reads: None,
        writes: None,
        cpu_ns: Some(cpu.cpu_usage.total_usage),
        cpu_user_ns: Some(cpu.cpu_usage.usage_in_usermode),
        cpu_system_ns: Some(cpu.cpu_usage.usage_in_kernelmode),
        per_cpu_ns: cpu.cpu_usage.percpu_usage.clone(),
        throttling: decode(&cpu.throttling_data)?,
        host_cpu_ns: cpu.system_cpu_usage.unwrap_or(0),
        cpus: cpu.online_cpus.unwrap_or(1),
        memory_bytes: stats.memory_stats.usage,
        memory_inactive_file_bytes: stats.memory_stats.stats.get(INACTIVE_FILE).copied(),
        memory_peak_bytes: stats.memory_stats.max_usage,
        memory_counters: stats.memory_stats.stats,
        memory_limit_bytes: stats.memory_stats.limit.unwrap_or(0),
        pids: stats.pids_stats.current,
        pids_max: stats.pids_stats.limit,
        read_bytes: block("read"),
        written_bytes: block("write"),
        networks: networks.collect::<Result<_>>()?,
    })
}
