//! Collects a container's resource usage from its cgroup, its network interfaces and the host's CPU counters.

use std::collections::BTreeMap;

use orc_base::{Result, Time};
use orc_host::container::stats::{NetworkStats, Stats};
use orc_runtime::cgroup::Cgroup;

use crate::system::host_file::read;
use crate::system::info;

/// The maximum number of interfaces reported for one container.
const MAX_INTERFACES: usize = 1000;
/// The length of a procfs clock tick: 10 ms on all supported architectures (time(7)).
const TICK_NS: u64 = 10_000_000;

/// Reads a container's counters. `pid` is its init process, or `None` if it uses the host's network.
pub(crate) fn sample(cgroup: &Cgroup, pid: Option<i32>, now: Time) -> Result<Stats> {
    let usage = cgroup.stats()?;
    let (machine_cpu_ns, cpus) = parse_cpu_times(&read("/proc/stat"));
    Ok(Stats {
        read_at: now,
        host_cpu_ns: machine_cpu_ns,
        cpus,
        memory_limit_bytes: usage.memory_limit_bytes.min(info::memory_bytes()),
        networks: interface_stats(pid),
        ..usage
    })
}

/// The counters of the interfaces in a process's network namespace.
pub(crate) fn interface_stats(pid: Option<i32>) -> BTreeMap<String, NetworkStats> {
    let table = pid.map(|pid| read(format!("/proc/{pid}/net/dev")));
    parse_net_dev(&table.unwrap_or_default())
}

/// Returns the total CPU time in nanoseconds and the number of CPUs (proc_stat(5)). Guest time is skipped,
/// because user time includes it.
fn parse_cpu_times(stat: &str) -> (u64, u32) {
    let mut lines = stat.lines();
    let total = lines.next().and_then(|line| line.strip_prefix("cpu "));
    let ticks = total
        .into_iter()
        .flat_map(|line| line.split_whitespace().take(8));
    let ticks: u64 = ticks.filter_map(|field| field.parse::<u64>().ok()).sum();
    let cpu_count = lines.take_while(|line| line.starts_with("cpu")).count();
    (
        ticks.saturating_mul(TICK_NS),
        u32::try_from(cpu_count).unwrap_or(1).max(1),
    )
}

/// Parses the counters of all interfaces except loopback (proc_pid_net(5)).
fn parse_net_dev(dev: &str) -> BTreeMap<String, NetworkStats> {
    let row = |line: &str| {
        let (name, counters) = line.split_once(':')?;
        let numbers: Vec<u64> = counters
            .split_whitespace()
            .map_while(|field| field.parse().ok())
            .collect();
        let [rx, rxp, rxe, rxd, _, _, _, _, tx, txp, txe, txd, ..] = numbers[..] else {
            return None;
        };
        let usage = NetworkStats {
            received_bytes: rx,
            received_packets: rxp,
            receive_errors: rxe,
            receive_dropped: rxd,
            sent_bytes: tx,
            sent_packets: txp,
            send_errors: txe,
            send_dropped: txd,
        };
        Some((name.trim().to_owned(), usage))
    };
    dev.lines()
        .filter_map(row)
        .filter(|(name, _)| name != "lo")
        .take(MAX_INTERFACES)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proc_counters() {
        let stat = "cpu  10 1 20 300 4 0 5 0 7 7\ncpu0 5 1 10 150 2 0 3 0 0 0\ncpu1 5 0 10 150 2 0 2 0 0 0\nintr 5\n";
        assert_eq!(parse_cpu_times(stat), (340 * TICK_NS, 2));
        assert_eq!(parse_cpu_times("torn"), (0, 1));
        let dev = "Inter-|   Receive                            |  Transmit\n face |bytes packets errs\n    lo: 9 1 0 0 0 0 0 0 9 1 0 0 0 0 0 0\n  eth0: 100 2 3 4 0 0 0 0 200 5 6 7 0 0 0 0\n bad: 1 2\n";
        let found = parse_net_dev(dev);
        assert_eq!(found.keys().collect::<Vec<_>>(), ["eth0"]);
        let eth0 = found["eth0"];
        assert_eq!(
            (
                eth0.received_bytes,
                eth0.receive_dropped,
                eth0.sent_bytes,
                eth0.send_errors
            ),
            (100, 4, 200, 6)
        );
    }

    #[test]
    fn reads_host_cpu_times() {
        let (total_ns, cpus) = parse_cpu_times(&read("/proc/stat"));
        assert!(total_ns > 0 && cpus > 0);
    }
}
