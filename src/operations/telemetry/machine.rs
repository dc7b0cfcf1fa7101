//! The CPU and memory of the whole host, from procfs.

use orc_base::Result;

/// `USER_HZ` is 100 on all supported architectures.
const TICK_NS: u64 = 10_000_000;

/// The host's capacity and usage counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Machine {
    /// Online CPU cores.
    pub cpus: u32,
    /// Busy CPU time since boot.
    pub cpu_ns: u64,
    /// Total memory.
    pub memory_bytes: u64,
    /// Memory that is neither free nor inactive file cache, as the kubelet counts it.
    pub working_set_bytes: u64,
    /// Memory that is not free.
    pub used_bytes: u64,
    /// In seconds since the Unix epoch.
    pub boot_time: u64,
}

impl Machine {
    pub fn read() -> Result<Self> {
        let read = std::fs::read_to_string;
        Ok(Self::parse(&read("/proc/stat")?, &read("/proc/meminfo")?))
    }

    fn parse(stat: &str, memory: &str) -> Self {
        let numbers = |text: &str, start: &str| -> Vec<u64> {
            let line = text.lines().find(|line| line.starts_with(start));
            let words = line.unwrap_or_default().split_whitespace();
            words.filter_map(|word| word.parse().ok()).collect()
        };
        let ticks = numbers(stat, "cpu ");
        // user, nice, system, irq and softirq; not idle, iowait or steal.
        let busy = [0, 1, 2, 5, 6]
            .iter()
            .filter_map(|column| ticks.get(*column));
        let bytes = |name| numbers(memory, name).first().map_or(0, |kib| kib << 10);
        let cores = stat
            .lines()
            .skip(1)
            .take_while(|line| line.starts_with("cpu"));
        Self {
            cpus: cores.count() as u32,
            cpu_ns: busy.sum::<u64>() * TICK_NS,
            memory_bytes: bytes("MemTotal:"),
            used_bytes: bytes("MemTotal:").saturating_sub(bytes("MemFree:")),
            boot_time: numbers(stat, "btime ").pop().unwrap_or_default(),
            working_set_bytes: bytes("MemTotal:")
                .saturating_sub(bytes("MemFree:") + bytes("Inactive(file):")),
        }
    }
}
