//! Rewrites the host's memory and CPU files with the values of one cgroup: proc_meminfo(5), proc_stat(5).

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use orc_base::Result;
use orc_host::container::stats::Stats;

use crate::cgroup::Cgroup;

/// The files that are replaced in the container.
pub(crate) const FILES: [&str; 4] = [
    "/proc/meminfo",
    "/proc/cpuinfo",
    "/proc/stat",
    "/sys/devices/system/cpu/online",
];
/// `USER_HZ` is 100.
const TICK_NS: u64 = 10_000_000;

pub(super) struct View {
    cgroup: Cgroup,
    start: Instant,
    /// The highest idle count reported so far. A decreasing counter would confuse `top`.
    idle: AtomicU64,
}

/// In bytes.
struct Memory {
    total: u64,
    free: u64,
    cached: u64,
    shared: u64,
    anonymous: u64,
}

impl Memory {
    fn from_stats(stats: &Stats, host_total: u64) -> Self {
        // `names` is the cgroup v1 name, then the v2 name.
        let counter = |names: [&str; 2]| {
            let found = names
                .iter()
                .find_map(|name| stats.memory_counters.get(*name));
            found.copied().unwrap_or(0)
        };
        let total = stats.memory_limit_bytes.min(host_total);
        let used = stats.memory_bytes.unwrap_or(0).min(total);
        let cached = counter(["total_cache", "file"]).min(used);
        Self {
            total,
            free: total - used,
            cached,
            shared: counter(["total_shmem", "shmem"]).min(cached),
            anonymous: counter(["total_rss", "anon"]),
        }
    }
}

impl View {
    pub(super) fn new(cgroup: Cgroup) -> Self {
        Self {
            cgroup,
            start: Instant::now(),
            idle: AtomicU64::new(0),
        }
    }

    /// Renders one of [`FILES`].
    pub(super) fn render(&self, path: &str) -> Result<String> {
        let (host, stats) = (std::fs::read_to_string(path)?, self.cgroup.stats()?);
        let cpus = || self.cgroup.visible_cpus();
        Ok(match path {
            "/proc/meminfo" if stats.memory_bytes.is_some() => meminfo(&host, &stats),
            "/proc/cpuinfo" => cpuinfo(&host, &cpus()),
            "/proc/stat" if stats.cpu_ns.is_some() => self.stat(&host, &stats, &cpus()),
            "/sys/devices/system/cpu/online" => {
                let cpus = cpus();
                let ranges = cpus
                    .chunk_by(|cpu, next| cpu + 1 == *next)
                    .map(|run| match run {
                        [first, .., last] => format!("{first}-{last}"),
                        _ => run[0].to_string(),
                    });
                Vec::from_iter(ranges).join(",") + "\n"
            }
            _ => host,
        })
    }

    pub(super) fn sysinfo(&self, info: &mut libc::sysinfo) {
        let Some(stats) = self
            .cgroup
            .stats()
            .ok()
            .filter(|stats| stats.memory_bytes.is_some())
        else {
            return;
        };
        let unit = u64::from(info.mem_unit.max(1));
        let memory = Memory::from_stats(&stats, info.totalram * unit);
        (info.totalram, info.freeram) = (memory.total / unit, memory.free / unit);
        (info.sharedram, info.bufferram) = (memory.shared / unit, 0);
        (info.totalswap, info.freeswap) = (0, 0);
    }

    /// The cgroup's time is spread evenly over the CPUs.
    fn stat(&self, host: &str, stats: &Stats, cpus: &[usize]) -> String {
        let count = cpus.len().max(1) as u64;
        let [user, system] =
            [stats.cpu_user_ns, stats.cpu_system_ns].map(|ns| ns.unwrap_or(0) / TICK_NS);
        let elapsed = self.start.elapsed().as_nanos() as u64 / TICK_NS * count;
        let idle = elapsed.saturating_sub(user + system);
        let idle = self.idle.fetch_max(idle, Ordering::Relaxed).max(idle);
        let line = |name: &str, parts: u64| {
            let [user, system, idle] = [user, system, idle].map(|ticks| ticks / parts);
            format!("cpu{name} {user} 0 {system} {idle} 0 0 0 0 0 0\n")
        };
        let mut text = line(" ", 1);
        text.extend(cpus.iter().map(|cpu| line(&cpu.to_string(), count)));
        text.extend(
            host.split_inclusive('\n')
                .filter(|line| !line.starts_with("cpu")),
        );
        text
    }
}

/// Keeps the host's lines and their order. Values that a cgroup does not track are 0.
fn meminfo(host: &str, stats: &Stats) -> String {
    let total = host
        .split_whitespace()
        .nth(1)
        .and_then(|kib| kib.parse::<u64>().ok());
    let memory = Memory::from_stats(stats, total.unwrap_or(0) << 10);
    let mut text = String::new();
    for line in host.lines() {
        let (name, _) = line.split_once(':').unwrap_or_default();
        let bytes = match name {
            "MemTotal" | "CommitLimit" => memory.total,
            "MemFree" => memory.free,
            "MemAvailable" => memory.free + memory.cached - memory.shared,
            "Cached" => memory.cached,
            "Shmem" => memory.shared,
            "AnonPages" => memory.anonymous,
            _ if name.starts_with("Huge") || name == "VmallocTotal" || !line.ends_with("kB") => {
                text.extend([line, "\n"]);
                continue;
            }
            _ => 0,
        };
        let _ = writeln!(text, "{:15} {:8} kB", format!("{name}:"), bytes >> 10);
    }
    text
}

fn cpuinfo(host: &str, cpus: &[usize]) -> String {
    let is_shown = |section: &&str| {
        let number = section
            .lines()
            .next()
            .and_then(|line| line.strip_prefix("processor"));
        let number = number.and_then(|rest| rest.trim_start_matches(['\t', ' ', ':']).parse().ok());
        number.is_none_or(|number| cpus.contains(&number))
    };
    host.split_inclusive("\n\n").filter(is_shown).collect()
}
