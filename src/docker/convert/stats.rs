//! A moment's use in Docker's words, and back.

use orc_base::{Error, Result};
use orc_host::container::Container;
use orc_host::stats::{NetworkUse, Stats, Throttling};

use crate::convert::mapping::{decode, encode, mapping};
use crate::convert::time;
use crate::wire::stats as wire;

/// The counter of `memory_stats.stats` that clients subtract from the usage.
const INACTIVE_FILE: &str = "inactive_file";

/// What is told of a container: `now` is none when it does not run, `before` when nobody looked
/// earlier.
pub(crate) fn to_wire(
    container: &Container,
    now: Option<&Stats>,
    before: Option<&Stats>,
) -> wire::Stats {
    let none = wire::Stats {
        name: format!("/{}", container.name),
        id: container.id.clone(),
        read: time::NEVER.into(),
        preread: time::or_never(before.map(|before| before.read)),
        ..wire::Stats::default()
    };
    let Some(now) = now else {
        return none;
    };
    let part = |op: &str, value: Option<u64>| {
        value.map(|value| wire::BlockUse {
            op: op.into(),
            value,
            ..wire::BlockUse::default()
        })
    };
    let blocks = [
        part("read", now.read_bytes),
        part("write", now.written_bytes),
    ];
    let blocks: Vec<_> = blocks.into_iter().flatten().collect();
    let mut counters = now.memory_counters.clone();
    counters.extend(
        now.memory_inactive_file_bytes
            .map(|bytes| (INACTIVE_FILE.to_owned(), bytes)),
    );
    wire::Stats {
        read: time::stamp(now.read),
        pids_stats: wire::Pids {
            current: now.pids,
            limit: now.pids_max,
        },
        blkio_stats: wire::BlockIo {
            io_service_bytes_recursive: (!blocks.is_empty()).then_some(blocks),
        },
        cpu_stats: cpu(now),
        precpu_stats: before.map(cpu).unwrap_or_default(),
        memory_stats: wire::Memory {
            usage: now.memory_bytes,
            max_usage: now.memory_peak_bytes,
            stats: counters,
            limit: Some(now.memory_limit_bytes),
        },
        networks: now
            .networks
            .iter()
            .map(|(name, used)| (name.clone(), encode(used)))
            .collect(),
        ..none
    }
}

fn cpu(stats: &Stats) -> wire::Cpu {
    wire::Cpu {
        cpu_usage: wire::CpuUse {
            total_usage: stats.cpu_ns.unwrap_or(0),
            usage_in_kernelmode: stats.cpu_system_ns.unwrap_or(0),
            usage_in_usermode: stats.cpu_user_ns.unwrap_or(0),
            percpu_usage: stats.per_cpu_ns.clone(),
        },
        throttling_data: encode(&stats.throttling),
        system_cpu_usage: Some(stats.machine_cpu_ns),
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
    NetworkUse => wire::Network {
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

/// The other way. `Internal` when the container did not run: the server of orc's own client says that
/// as an error.
pub(crate) fn from_wire(stats: wire::Stats) -> Result<Stats> {
    let read = time::known(&stats.read)?
        .ok_or_else(|| Error::internal("the daemon's stats response has no timestamp"))?;
    let cpu = &stats.cpu_stats;
    let blocks = stats.blkio_stats.io_service_bytes_recursive;
    let block = |op: &str| {
        let found = blocks.iter().flatten().filter(|used| used.op == op);
        let mut values = found.map(|used| used.value).peekable();
        values.peek()?;
        Some(values.sum())
    };
    let networks = stats
        .networks
        .iter()
        .map(|(name, used)| Ok((name.clone(), decode(used)?)));
    Ok(Stats {
        read,
        cpu_ns: Some(cpu.cpu_usage.total_usage),
        cpu_user_ns: Some(cpu.cpu_usage.usage_in_usermode),
        cpu_system_ns: Some(cpu.cpu_usage.usage_in_kernelmode),
        per_cpu_ns: cpu.cpu_usage.percpu_usage.clone(),
        throttling: decode(&cpu.throttling_data)?,
        machine_cpu_ns: cpu.system_cpu_usage.unwrap_or(0),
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
