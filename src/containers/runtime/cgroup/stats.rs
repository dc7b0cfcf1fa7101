//! Reads a cgroup's resource usage into a format common to v1 and v2.

use orc_base::{Kind, Result};
use orc_host::container::stats::{Stats, Throttling};

use crate::cgroup::layout::{Hierarchy, Layout};

/// v1 reports an unlimited memory limit as the largest page-aligned number, which is above this value.
const NO_LIMIT: u64 = 1 << 62;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Detail {
    Totals,
    All,
}

pub(crate) fn read(
    layout: &Layout,
    detail: Detail,
    read: impl Fn(&Hierarchy, &str) -> Result<String>,
) -> Result<Stats> {
    let file = |controller: &str, v1: &str, v2: &str| -> Result<Option<String>> {
        let Some(hierarchy) = layout.hierarchy_of(controller) else {
            return Ok(None);
        };
        match read(hierarchy, if hierarchy.is_unified() { v2 } else { v1 }) {
            Err(error) if error.kind() == Kind::NotFound => Ok(None),
            other => other.map(Some),
        }
    };
    let extra = |controller: &str, v1: &str, v2: &str| match detail {
        Detail::Totals => Ok(None),
        Detail::All => file(controller, v1, v2),
    };
    let number = |text: Option<String>| text.and_then(|text| text.trim().parse::<u64>().ok());
    let memory_stat = file("memory", "memory.stat", "memory.stat")?.unwrap_or_default();
    let cpu_stat = extra("cpu", "cpu.stat", "cpu.stat")?.unwrap_or_default();
    let counter = |line: &str| {
        let (name, value) = line.split_once(' ')?;
        Some((name.to_owned(), value.parse::<u64>().ok()?))
    };
    let mut stats = Stats {
        throttling: Throttling {
            periods: field(&cpu_stat, "nr_periods").unwrap_or(0),
            throttled_periods: field(&cpu_stat, "nr_throttled").unwrap_or(0),
            throttled_ns: field(&cpu_stat, "throttled_time")
                .or_else(|| Some(field(&cpu_stat, "throttled_usec")?.saturating_mul(1000)))
                .unwrap_or(0),
        },
        memory_counters: memory_stat
            .lines()
            .take_while(|_| detail == Detail::All)
            .filter_map(counter)
            .collect(),
        memory_bytes: number(file("memory", "memory.usage_in_bytes", "memory.current")?),
        memory_inactive_file_bytes: field(&memory_stat, "total_inactive_file")
            .or_else(|| field(&memory_stat, "inactive_file")),
        memory_limit_bytes: number(file("memory", "memory.limit_in_bytes", "memory.max")?)
            .filter(|limit| *limit < NO_LIMIT)
            .unwrap_or(u64::MAX),
        pids: number(extra("pids", "pids.current", "pids.current")?),
        pids_max: number(extra("pids", "pids.max", "pids.max")?),
        ..Stats::default()
    };
    if layout.v1_hierarchy_of("memory").is_some() {
        let name = "memory.max_usage_in_bytes";
        stats.memory_peak_bytes = number(extra("memory", name, name)?);
        stats.swap_bytes = field(&memory_stat, "total_swap");
    } else {
        let name = "memory.swap.current";
        stats.swap_bytes = number(extra("memory", name, name)?);
    }
    if layout.v1_hierarchy_of("cpuacct").is_some() {
        let name = "cpuacct.usage_percpu";
        let per_cpu = extra("cpuacct", name, name)?.unwrap_or_default();
        let per_cpu = per_cpu.split_whitespace();
        stats.per_cpu_ns = per_cpu.filter_map(|ns| ns.parse().ok()).collect();
        let usage = |name: &str| extra("cpuacct", name, name).map(number);
        stats.cpu_ns = number(file("cpuacct", "cpuacct.usage", "")?);
        stats.cpu_user_ns = usage("cpuacct.usage_user")?;
        stats.cpu_system_ns = usage("cpuacct.usage_sys")?;
    } else if let Some(hierarchy) = layout.unified() {
        let text = read(hierarchy, "cpu.stat")?;
        let usage = |name: &str| field(&text, name).map(|micros| micros.saturating_mul(1000));
        stats.cpu_ns = usage("usage_usec");
        stats.cpu_user_ns = usage("user_usec");
        stats.cpu_system_ns = usage("system_usec");
    }
    if let Some(text) = file(
        "blkio",
        "blkio.throttle.io_service_bytes_recursive",
        "io.stat",
    )? {
        stats.read_bytes = Some(sum_v1_io(&text, "Read"));
        stats.written_bytes = Some(sum_v1_io(&text, "Write"));
        let operations = extra("blkio", "blkio.throttle.io_serviced_recursive", "io.stat")?;
        [stats.reads, stats.writes] =
            ["Read", "Write"].map(|name| Some(sum_v1_io(operations.as_ref()?, name)));
    } else if let Some(text) = file("io", "io.stat", "io.stat")? {
        stats.read_bytes = Some(sum_v2_io(&text, "rbytes="));
        stats.written_bytes = Some(sum_v2_io(&text, "wbytes="));
        [stats.reads, stats.writes] = ["rios=", "wios="].map(|key| Some(sum_v2_io(&text, key)));
    }
    Ok(stats)
}

/// Sums v1 lines such as `8:0 Read 4096` over all devices.
fn sum_v1_io(text: &str, operation: &str) -> u64 {
    let number = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        (fields.next()? == operation).then(|| fields.next()?.parse::<u64>().ok())?
    };
    text.lines().filter_map(number).fold(0, u64::saturating_add)
}

/// Sums one key of v2 lines such as `8:0 rbytes=4096 wbytes=0 …` over all devices.
fn sum_v2_io(text: &str, key: &str) -> u64 {
    let fields = text.split_whitespace();
    let numbers = fields.filter_map(|field| field.strip_prefix(key)?.parse::<u64>().ok());
    numbers.fold(0, u64::saturating_add)
}

/// Looks up `name` in a flat-keyed file of `name number` lines.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let (key, value) = line.split_once(' ')?;
        (key == name).then(|| value.trim().parse().ok()).flatten()
    })
}

#[cfg(test)]
mod tests {
    use orc_base::Error;

    use super::*;

    fn stats_from(layout: &Layout, files: &[(&str, &str)]) -> Stats {
        let [all, totals] = [Detail::All, Detail::Totals].map(|detail| {
            read(layout, detail, |_, name| {
                let found = files.iter().find(|(file, _)| *file == name);
                found
                    .map(|(_, text)| text.to_string())
                    .ok_or_else(|| Error::not_found(name))
            })
            .unwrap()
        });
        let used = |stats: &Stats| {
            (
                stats.cpu_ns,
                stats.memory_used_bytes(),
                stats.memory_limit_bytes,
                stats.read_bytes,
                stats.written_bytes,
            )
        };
        assert_eq!(used(&totals), used(&all));
        all
    }

    #[test]
    fn v1_and_v2_yield_the_same_stats() {
        let v2 = stats_from(
            &Layout::fake(&[], Some(&["cpu", "io", "memory", "pids"])),
            &[
                (
                    "io.stat",
                    "8:0 rbytes=4096 wbytes=10 rios=1 wios=1\n8:16 rbytes=1 wbytes=2\n",
                ),
                ("cpu.stat", "usage_usec 30\nuser_usec 10\nsystem_usec 20\n"),
                ("memory.current", "4096\n"),
                ("memory.max", "max\n"),
                ("memory.stat", "anon 1\ninactive_file 1024\n"),
                ("pids.current", "2\n"),
                ("pids.max", "max\n"),
            ],
        );
        let v1 = stats_from(
            &Layout::fake(&["blkio", "cpuacct", "memory", "pids"], None),
            &[
                (
                    "blkio.throttle.io_service_bytes_recursive",
                    "8:0 Read 4096\n8:0 Write 10\n8:0 Total 4106\n8:16 Read 1\n8:16 Write 2\nTotal 4109\n",
                ),
                (
                    "blkio.throttle.io_serviced_recursive",
                    "8:0 Read 1\n8:0 Write 1\nTotal 2\n",
                ),
                ("cpuacct.usage", "30000\n"),
                ("cpuacct.usage_user", "10000\n"),
                ("cpuacct.usage_sys", "20000\n"),
                ("memory.usage_in_bytes", "4096\n"),
                ("memory.limit_in_bytes", "9223372036854771712\n"),
                ("memory.stat", "inactive_file 5\ntotal_inactive_file 1024\n"),
                ("pids.current", "2\n"),
                ("pids.max", "max\n"),
            ],
        );
        // Only `memory.stat` is passed through unchanged.
        assert_eq!(v2.memory_counters["anon"], 1);
        let memory_counters = v1.memory_counters.clone();
        assert_eq!(
            v1,
            Stats {
                memory_counters,
                ..v2
            }
        );
        assert_eq!(
            (v1.cpu_ns, v1.memory_bytes, v1.pids, v1.pids_max),
            (Some(30_000), Some(4096), Some(2), None)
        );
        assert_eq!((v1.read_bytes, v1.written_bytes), (Some(4097), Some(12)));
    }
}
