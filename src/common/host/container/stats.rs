//! Resource usage counters of a container. Rates are computed from two samples.

use std::collections::BTreeMap;

use orc_base::Time;

use crate::container::origin::Origin;

/// One sample of a container's counters. `None` means that the host does not account for that resource.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stats {
    /// When the sample was taken.
    pub read_at: Time,
    /// Total CPU time since the container started.
    pub cpu_ns: Option<u64>,
    /// CPU time in user mode.
    pub cpu_user_ns: Option<u64>,
    /// CPU time in kernel mode.
    pub cpu_system_ns: Option<u64>,
    /// CPU time on each CPU; cgroup v1 only.
    pub per_cpu_ns: Vec<u64>,
    pub throttling: Throttling,
    /// CPU time of the whole host since boot, including idle time.
    pub host_cpu_ns: u64,
    /// The number of CPUs on the host.
    pub cpus: u32,
    /// Memory, page cache included.
    pub memory_bytes: Option<u64>,
    /// The part of `memory_bytes` that is inactive, reclaimable page cache.
    pub memory_inactive_file_bytes: Option<u64>,
    /// Peak memory use; cgroup v1 only.
    pub memory_peak_bytes: Option<u64>,
    /// The counters of the cgroup's `memory.stat`.
    pub memory_counters: BTreeMap<String, u64>,
    /// The host's total memory if there is no limit.
    pub memory_limit_bytes: u64,
    /// Processes and threads.
    pub pids: Option<u64>,
    /// `None` if unlimited.
    pub pids_max: Option<u64>,
    /// Bytes read from block devices.
    pub read_bytes: Option<u64>,
    /// Bytes written to block devices.
    pub written_bytes: Option<u64>,
    /// Read operations on block devices.
    pub reads: Option<u64>,
    pub writes: Option<u64>,
    pub swap_bytes: Option<u64>,
    /// Keyed by interface name in the container. Empty with host networking.
    pub networks: BTreeMap<String, NetworkStats>,
}

/// The counters of one run of a container, with the labels for its metrics.
#[derive(Debug, Clone, Default)]
pub struct ContainerStats {
    pub origin: Origin,
    /// The image name.
    pub image: String,
    pub cgroup: String,
    /// The container labels that name its project and service.
    pub labels: Vec<(&'static str, String)>,
    /// When this run started.
    pub started: Time,
    /// The host-wide fields are not set. An unlimited memory limit is `u64::MAX`.
    pub stats: Stats,
}

/// The counters of the CPU bandwidth controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Throttling {
    /// Enforcement periods that have elapsed.
    pub periods: u64,
    /// Periods in which the quota was used up.
    pub throttled_periods: u64,
    /// Total time spent throttled.
    pub throttled_ns: u64,
}

/// Counters of one network interface since its creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NetworkStats {
    pub received_bytes: u64,
    pub received_packets: u64,
    pub receive_errors: u64,
    pub receive_dropped: u64,
    pub sent_bytes: u64,
    pub sent_packets: u64,
    pub send_errors: u64,
    pub send_dropped: u64,
}

impl Stats {
    /// Memory in use, without page cache that can be dropped, as Docker's `stats` shows it.
    pub fn memory_used_bytes(&self) -> u64 {
        let inactive = self.memory_inactive_file_bytes.unwrap_or(0);
        let all = self.memory_bytes.unwrap_or(0);
        all.checked_sub(inactive).unwrap_or(all)
    }

    /// CPU usage since `before`, in percent of one CPU: 200 means two full CPUs.
    pub fn cpu_percent_since(&self, before: &Self) -> f64 {
        let used = self.cpu_ns.unwrap_or(0);
        let used = used.saturating_sub(before.cpu_ns.unwrap_or(0));
        match self.read_at.since(before.read_at).as_nanos() {
            0 => 0.0,
            elapsed => used as f64 / elapsed as f64 * 100.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(seconds: i64, cpu_ns: u64) -> Stats {
        Stats {
            read_at: Time::from_secs(seconds),
            cpu_ns: Some(cpu_ns),
            cpu_user_ns: None,
            cpu_system_ns: None,
            host_cpu_ns: 0,
            cpus: 2,
            memory_bytes: Some(1000),
            memory_inactive_file_bytes: Some(300),
            memory_limit_bytes: 4000,
            pids: None,
            pids_max: None,
            read_bytes: None,
            written_bytes: None,
            ..Stats::default()
        }
    }

    #[test]
    fn cpu_percent_uses_two_samples() {
        let (first, second) = (stats(10, 1_000_000_000), stats(12, 4_000_000_000));
        assert_eq!(second.cpu_percent_since(&first), 150.0);
        assert_eq!(first.cpu_percent_since(&first), 0.0);
        // The container restarted in between.
        assert_eq!(stats(13, 5).cpu_percent_since(&second), 0.0);
    }

    #[test]
    fn used_memory_excludes_inactive_cache() {
        assert_eq!(stats(0, 0).memory_used_bytes(), 700);
        let odd = Stats {
            memory_inactive_file_bytes: Some(5000),
            ..stats(0, 0)
        };
        assert_eq!(odd.memory_used_bytes(), 1000);
    }
}
