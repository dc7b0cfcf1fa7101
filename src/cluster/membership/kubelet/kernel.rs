//! The node's identifiers, and the kernel's counters that only the kubelet API reports. What cannot be read is
//! empty or zero.

use orc_kubelet::MachineInfo;

const MAX_FILE_BYTES: u64 = 1 << 20;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    pub(super) anonymous_bytes: u64,
    pub(super) page_faults: u64,
    pub(super) major_page_faults: u64,
    pub(super) swap_bytes: u64,
    pub(super) free_swap_bytes: u64,
    pub(super) threads: u64,
    pub(super) max_threads: u64,
}

fn read(path: &str) -> String {
    let bytes = orc_base::fs::read_limited(path.as_ref(), MAX_FILE_BYTES).unwrap_or_default();
    String::from_utf8_lossy(&bytes).trim().to_owned()
}

impl Counters {
    pub(super) fn read() -> Self {
        Self::parse(read)
    }

    fn parse(read: impl Fn(&str) -> String) -> Self {
        let number = |text: &str| text.split_whitespace().next()?.parse::<u64>().ok();
        let entry = |text: &str, name: &str| {
            let mut lines = text.lines();
            lines
                .find_map(|line| number(line.strip_prefix(name)?))
                .unwrap_or(0)
        };
        let (memory, events, load) = (
            read("/proc/meminfo"),
            read("/proc/vmstat"),
            read("/proc/loadavg"),
        );
        let limits = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"];
        Self {
            anonymous_bytes: entry(&memory, "AnonPages:") << 10,
            page_faults: entry(&events, "pgfault "),
            major_page_faults: entry(&events, "pgmajfault "),
            swap_bytes: entry(&memory, "SwapTotal:") << 10,
            free_swap_bytes: entry(&memory, "SwapFree:") << 10,
            threads: load
                .split_once('/')
                .and_then(|(_, all)| number(all))
                .unwrap_or(0),
            max_threads: limits
                .into_iter()
                .filter_map(|path| number(&read(path)))
                .min()
                .unwrap_or(0),
        }
    }

    pub(super) fn used_swap_bytes(&self) -> u64 {
        self.swap_bytes.saturating_sub(self.free_swap_bytes)
    }
}

pub(super) fn machine() -> MachineInfo {
    let first = |paths: [&str; 2]| {
        paths
            .into_iter()
            .map(read)
            .find(|text| !text.is_empty())
            .unwrap_or_default()
    };
    MachineInfo {
        boot_id: read("/proc/sys/kernel/random/boot_id"),
        machine_id: first(["/etc/machine-id", "/var/lib/dbus/machine-id"]),
        system_uuid: first(["/sys/class/dmi/id/product_uuid", "/etc/machine-id"]),
        swap_bytes: Counters::read().swap_bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kernel_counters() {
        let counters = Counters::parse(|path| {
            String::from(match path.rsplit('/').next().unwrap() {
                "meminfo" => "SwapCached: 9 kB\nAnonPages:   3 kB\nSwapTotal: 8 kB\nSwapFree: 6 kB",
                "vmstat" => "pgfault 70\npgmajfault 5",
                "loadavg" => "0.10 0.20 0.30 2/345 6789",
                "pid_max" => "32768",
                _ => "20000",
            })
        });
        let expected = Counters {
            anonymous_bytes: 3072,
            page_faults: 70,
            major_page_faults: 5,
            swap_bytes: 8192,
            free_swap_bytes: 6144,
            threads: 345,
            max_threads: 20_000,
        };
        assert_eq!(counters, expected);
    }

    #[test]
    fn reads_the_boot_id() {
        assert_eq!(machine().boot_id.split('-').count(), 5);
    }
}
