//! Translates resource limits into cgroup v1 or v2 file writes. Does no I/O.

use std::fmt;

use orc_base::{Error, Result};
use orc_host::container::block_io::BlockIo;

use crate::cgroup::layout::Layout;
use crate::spec::{BlockDevices, Resources};

/// The default CFS period.
const DEFAULT_PERIOD_US: u64 = 100_000;
/// The kernel's minimum CFS quota.
const MIN_QUOTA_US: u64 = 1_000;
/// A cgroup can have real-time runtime only if its ancestors do.
pub(crate) const RT_RUNTIME_FILE: &str = "cpu.rt_runtime_us";
/// Newer kernels accept any value for this file and ignore it.
pub(crate) const SOFT_LIMIT_FILE: &str = "memory.soft_limit_in_bytes";

/// A value to write to one cgroup file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LimitWrite {
    pub(crate) controller: &'static str,
    pub(crate) file: &'static str,
    pub(crate) value: String,
    /// An equivalent file and value to use if `file` does not exist.
    pub(crate) fallback: Option<(&'static str, String)>,
    pub(crate) requirement: Requirement,
}

/// How a failed write is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// The start fails.
    Required,
    /// The start fails, but a missing file is only a warning.
    IfSupported,
    /// Any failure is only a warning.
    BestEffort,
}

impl fmt::Display for LimitWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.file, self.value)
    }
}

/// The writes that apply `resources`, in order.
pub(crate) fn plan_writes(
    layout: &Layout,
    resources: &Resources,
    devices: &BlockDevices,
) -> Result<Vec<LimitWrite>> {
    let unified = |controller| {
        layout
            .hierarchy_of(controller)
            .is_none_or(|hierarchy| hierarchy.is_unified())
    };
    let mut writes = Vec::new();
    plan_memory(resources, unified("memory"), &mut writes)?;
    plan_cpu(resources, unified("cpu"), &mut writes)?;
    for (file, value) in [
        ("cpuset.cpus", &resources.cpuset_cpus),
        ("cpuset.mems", &resources.cpuset_mems),
    ] {
        if let Some(value) = value.as_deref().filter(|value| !value.is_empty()) {
            writes.push(required("cpuset", file, validate_cpuset(value)?));
        }
    }
    if let Some(limit) = resources.pids {
        let value = match limit {
            1.. => limit.to_string(),
            _ => "max".into(),
        };
        writes.push(LimitWrite {
            requirement: Requirement::BestEffort,
            ..required("pids", "pids.max", value)
        });
    }
    let unified_io = layout.v1_hierarchy_of("blkio").is_none();
    plan_block_io(&resources.block_io, devices, unified_io, &mut writes)?;
    Ok(writes)
}

fn plan_memory(resources: &Resources, unified: bool, writes: &mut Vec<LimitWrite>) -> Result<()> {
    let limit = resources.memory_bytes.filter(|bytes| *bytes > 0);
    let swap = resources.memory_swap_bytes.filter(|bytes| *bytes != 0);
    if let Some(memory_plus_swap) = swap.and_then(|bytes| u64::try_from(bytes).ok())
        && limit.is_none_or(|limit| memory_plus_swap < limit)
    {
        return Err(Error::invalid(format!(
            "a memory+swap limit of {memory_plus_swap} bytes requires a memory limit of at most that size"
        )));
    }
    let names = match unified {
        true => ["memory.max", "memory.low"],
        false => ["memory.limit_in_bytes", SOFT_LIMIT_FILE],
    };
    if let Some(limit) = limit {
        writes.push(required("memory", names[0], limit.to_string()));
    }
    if let Some(reservation) = resources
        .memory_reservation_bytes
        .filter(|bytes| *bytes > 0)
    {
        writes.push(if_supported("memory", names[1], reservation.to_string()));
    }
    if let Some(swap) = swap {
        let (file, value) = match (unified, u64::try_from(swap)) {
            (true, Ok(memory_plus_swap)) => (
                "memory.swap.max",
                (memory_plus_swap - limit.unwrap_or(0)).to_string(),
            ),
            (true, Err(_)) => ("memory.swap.max", "max".into()),
            (false, Ok(memory_plus_swap)) => {
                ("memory.memsw.limit_in_bytes", memory_plus_swap.to_string())
            }
            (false, Err(_)) => ("memory.memsw.limit_in_bytes", "-1".into()),
        };
        // The kernel may be built or booted without swap accounting.
        writes.push(LimitWrite {
            requirement: Requirement::BestEffort,
            ..required("memory", file, value)
        });
    }
    // cgroup v2 supports neither swappiness nor disabling the OOM killer.
    if let Some(swappiness) = resources.memory_swappiness {
        let value = swappiness.to_string();
        writes.push(if_supported("memory", "memory.swappiness", value));
    }
    if resources.oom_kill_disable == Some(true) {
        writes.push(if_supported("memory", "memory.oom_control", "1".into()));
    }
    Ok(())
}

fn plan_cpu(resources: &Resources, unified: bool, writes: &mut Vec<LimitWrite>) -> Result<()> {
    if let Some((quota, period)) = quota(resources)? {
        if unified {
            let quota = quota.map_or("max".into(), |quota| quota.to_string());
            writes.push(required("cpu", "cpu.max", format!("{quota} {period}")));
        } else {
            let quota = quota.map_or("-1".into(), |quota| quota.to_string());
            writes.push(required("cpu", "cpu.cfs_period_us", period.to_string()));
            writes.push(required("cpu", "cpu.cfs_quota_us", quota));
        }
    }
    if let Some(shares) = resources.cpu_shares.filter(|shares| *shares > 0) {
        let shares = shares.clamp(2, 262_144);
        writes.push(if unified {
            required("cpu", "cpu.weight", cpu_weight(shares).to_string())
        } else {
            required("cpu", "cpu.shares", shares.to_string())
        });
    }
    // cgroup v2 has no real-time settings.
    if let Some(period) = resources
        .cpu_realtime_period_us
        .filter(|period| *period > 0)
    {
        writes.push(if_supported("cpu", "cpu.rt_period_us", period.to_string()));
    }
    if let Some(runtime) = resources
        .cpu_realtime_runtime_us
        .filter(|runtime| *runtime != 0)
    {
        writes.push(if_supported("cpu", RT_RUNTIME_FILE, runtime.to_string()));
    }
    Ok(())
}

/// Converts v1 shares to a v2 weight on the curve of runc and crun, which maps minimum, default and
/// maximum (2, 1024, 262144) to their counterparts (1, 100, 10000).
fn cpu_weight(shares: u64) -> u64 {
    let log = (shares as f64).log2();
    10_f64.powf((log - 1.0) * (log + 126.0) / 612.0).ceil() as u64
}

/// Weights have one file per I/O scheduler; throttling is independent of the scheduler.
fn plan_block_io(
    limits: &BlockIo,
    devices: &BlockDevices,
    unified: bool,
    writes: &mut Vec<LimitWrite>,
) -> Result<()> {
    let BlockIo {
        weight,
        device_weights,
        read_bytes,
        write_bytes,
        read_operations,
        write_operations,
    } = limits;
    let number = |path: &String| match devices.get(path) {
        Some((major, minor)) => Ok(format!("{major}:{minor}")),
        None => Err(Error::internal(format!("no device number for {path}"))),
    };
    if let Some(weight) = weight.filter(|weight| *weight > 0) {
        writes.push(io_weight(None, weight, unified));
    }
    for entry in device_weights {
        writes.push(io_weight(Some(number(&entry.path)?), entry.weight, unified));
    }
    for (v1_file, v2_key, rates) in [
        ("blkio.throttle.read_bps_device", "rbps", read_bytes),
        ("blkio.throttle.write_bps_device", "wbps", write_bytes),
        ("blkio.throttle.read_iops_device", "riops", read_operations),
        (
            "blkio.throttle.write_iops_device",
            "wiops",
            write_operations,
        ),
    ] {
        for entry in rates {
            let (device, rate) = (number(&entry.path)?, entry.rate);
            writes.push(if unified {
                if_supported("io", "io.max", format!("{device} {v2_key}={rate}"))
            } else {
                if_supported("blkio", v1_file, format!("{device} {rate}"))
            });
        }
    }
    Ok(())
}

/// The weight for one device, or the default weight if `device` is `None`.
fn io_weight(device: Option<String>, weight: u16, unified: bool) -> LimitWrite {
    if unified {
        let device = device.unwrap_or_else(|| "default".into());
        // Map 10..=1000 onto 1..=10000, as other OCI runtimes do.
        let scaled = 1 + u32::from(weight).saturating_sub(10) * 9_999 / 990;
        return LimitWrite {
            fallback: Some(("io.weight", format!("{device} {scaled}"))),
            ..if_supported("io", "io.bfq.weight", format!("{device} {weight}"))
        };
    }
    let (file, bfq_file, value) = match device {
        None => ("blkio.weight", "blkio.bfq.weight", weight.to_string()),
        Some(device) => (
            "blkio.weight_device",
            "blkio.bfq.weight_device",
            format!("{device} {weight}"),
        ),
    };
    LimitWrite {
        fallback: Some((bfq_file, value.clone())),
        ..if_supported("blkio", file, value)
    }
}

/// Returns the CFS quota (`None` if unlimited) and period, or `None` if neither is set.
fn quota(resources: &Resources) -> Result<Option<(Option<u64>, u64)>> {
    if let Some(nanos) = resources.nano_cpus.filter(|nanos| *nanos > 0) {
        let quota = u128::from(nanos) * u128::from(DEFAULT_PERIOD_US) / 1_000_000_000;
        let quota = u64::try_from(quota).unwrap_or(u64::MAX);
        if quota < MIN_QUOTA_US {
            return Err(Error::invalid(format!(
                "CPU limit {} is too low: the minimum is 0.01",
                nanos as f64 / 1e9
            )));
        }
        return Ok(Some((Some(quota), DEFAULT_PERIOD_US)));
    }
    let quota = resources.cpu_quota_us.filter(|quota| *quota != 0);
    let period = resources.cpu_period_us.filter(|period| *period > 0);
    if quota.is_none() && period.is_none() {
        return Ok(None);
    }
    let quota = quota.and_then(|quota| u64::try_from(quota).ok());
    if quota.is_some_and(|quota| quota < MIN_QUOTA_US) {
        return Err(Error::invalid(format!(
            "CPU quota must be at least {MIN_QUOTA_US} microseconds"
        )));
    }
    Ok(Some((quota, period.unwrap_or(DEFAULT_PERIOD_US))))
}

/// Validates a list such as `0-2,4` before it is passed to the kernel.
fn validate_cpuset(text: &str) -> Result<String> {
    let is_valid = text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || matches!(byte, b',' | b'-'));
    if !is_valid || text.len() > 1024 {
        return Err(Error::invalid(format!(
            "invalid cpuset `{}`: expected a list of CPUs or memory nodes such as 0-2,4",
            text.escape_default()
        )));
    }
    Ok(text.into())
}

fn required(controller: &'static str, file: &'static str, value: String) -> LimitWrite {
    LimitWrite {
        controller,
        file,
        value,
        fallback: None,
        requirement: Requirement::Required,
    }
}

fn if_supported(controller: &'static str, file: &'static str, value: String) -> LimitWrite {
    LimitWrite {
        requirement: Requirement::IfSupported,
        ..required(controller, file, value)
    }
}

#[cfg(test)]
mod tests {
    use orc_host::container::block_io::{DeviceRate, DeviceWeight};

    use super::*;

    const V1: &[&str] = &[
        "cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "pids", "blkio",
    ];
    const V2: &[&str] = &["cpuset", "cpu", "io", "memory", "pids"];

    fn writes(layout: &Layout, resources: &Resources) -> Result<Vec<LimitWrite>> {
        super::plan_writes(layout, resources, &[("/dev/sdb".into(), (8, 16))].into())
    }

    fn check(resources: &Resources, v1: &str, v2: &str) {
        let render = |layout: &Layout| match writes(layout, resources) {
            Ok(writes) => writes
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" | "),
            Err(error) => format!("error: {error}"),
        };
        assert_eq!(render(&Layout::fake(V1, Some(&["hugetlb"]))), v1);
        assert_eq!(render(&Layout::fake(&[], Some(V2))), v2);
    }

    #[test]
    fn unset_limits_write_nothing() {
        check(&Resources::default(), "", "");
        // In Docker's API, zero means unset.
        let mut zeros = Resources {
            memory_bytes: Some(0),
            memory_swap_bytes: Some(0),
            memory_reservation_bytes: Some(0),
            nano_cpus: Some(0),
            cpu_shares: Some(0),
            cpu_quota_us: Some(0),
            cpu_period_us: Some(0),
            cpuset_cpus: Some(String::new()),
            cpuset_mems: Some(String::new()),
            oom_kill_disable: Some(false),
            cpu_realtime_runtime_us: Some(0),
            cpu_realtime_period_us: Some(0),
            ..Resources::default()
        };
        zeros.block_io.weight = Some(0);
        check(&zeros, "", "");
    }

    #[test]
    fn memory_and_pids_limits() {
        let resources = Resources {
            memory_bytes: Some(64 << 20),
            memory_swap_bytes: Some(128 << 20),
            memory_reservation_bytes: Some(32 << 20),
            pids: Some(2048),
            ..Resources::default()
        };
        check(
            &resources,
            "memory.limit_in_bytes=67108864 | memory.soft_limit_in_bytes=33554432 | memory.memsw.limit_in_bytes=134217728 | pids.max=2048",
            "memory.max=67108864 | memory.low=33554432 | memory.swap.max=67108864 | pids.max=2048",
        );
        let unlimited = Resources {
            memory_swap_bytes: Some(-1),
            pids: Some(-1),
            ..Resources::default()
        };
        check(
            &unlimited,
            "memory.memsw.limit_in_bytes=-1 | pids.max=max",
            "memory.swap.max=max | pids.max=max",
        );
    }

    #[test]
    fn cpu_limits() {
        let resources = Resources {
            nano_cpus: Some(1_500_000_000),
            cpu_shares: Some(1024),
            cpuset_cpus: Some("0-1".into()),
            cpuset_mems: Some("0".into()),
            ..Resources::default()
        };
        check(
            &resources,
            "cpu.cfs_period_us=100000 | cpu.cfs_quota_us=150000 | cpu.shares=1024 | cpuset.cpus=0-1 | cpuset.mems=0",
            "cpu.max=150000 100000 | cpu.weight=100 | cpuset.cpus=0-1 | cpuset.mems=0",
        );
        let unlimited = Resources {
            cpu_quota_us: Some(-1),
            cpu_period_us: Some(50_000),
            cpu_shares: Some(u64::MAX),
            ..Resources::default()
        };
        check(
            &unlimited,
            "cpu.cfs_period_us=50000 | cpu.cfs_quota_us=-1 | cpu.shares=262144",
            "cpu.max=max 50000 | cpu.weight=10000",
        );
    }

    #[test]
    fn block_io_limits() {
        let device_rate = |rate| DeviceRate {
            path: "/dev/sdb".into(),
            rate,
        };
        let resources = Resources {
            block_io: BlockIo {
                weight: Some(300),
                device_weights: vec![DeviceWeight {
                    path: "/dev/sdb".into(),
                    weight: 1000,
                }],
                read_bytes: vec![device_rate(1 << 20)],
                write_bytes: vec![device_rate(2 << 20)],
                read_operations: vec![device_rate(100)],
                write_operations: vec![device_rate(200)],
            },
            ..Resources::default()
        };
        check(
            &resources,
            "blkio.weight=300 | blkio.weight_device=8:16 1000 | blkio.throttle.read_bps_device=8:16 1048576 | blkio.throttle.write_bps_device=8:16 2097152 | blkio.throttle.read_iops_device=8:16 100 | blkio.throttle.write_iops_device=8:16 200",
            "io.bfq.weight=default 300 | io.bfq.weight=8:16 1000 | io.max=8:16 rbps=1048576 | io.max=8:16 wbps=2097152 | io.max=8:16 riops=100 | io.max=8:16 wiops=200",
        );
        let fallbacks = |layout: &Layout| -> Vec<_> {
            let writes = writes(layout, &resources).unwrap();
            writes
                .into_iter()
                .filter_map(|write| write.fallback)
                .collect()
        };
        assert_eq!(
            fallbacks(&Layout::fake(V1, None)),
            [
                ("blkio.bfq.weight", "300".into()),
                ("blkio.bfq.weight_device", "8:16 1000".into())
            ]
        );
        assert_eq!(
            fallbacks(&Layout::fake(&[], Some(V2))),
            [
                ("io.weight", "default 2930".into()),
                ("io.weight", "8:16 10000".into())
            ]
        );
    }

    #[test]
    fn v1_only_limits_are_attempted_on_v2() {
        let resources = Resources {
            memory_swappiness: Some(0),
            oom_kill_disable: Some(true),
            cpu_realtime_period_us: Some(1_000_000),
            cpu_realtime_runtime_us: Some(5_000),
            ..Resources::default()
        };
        let all = "memory.swappiness=0 | memory.oom_control=1 | cpu.rt_period_us=1000000 | cpu.rt_runtime_us=5000";
        check(&resources, all, all);
        let writes = writes(&Layout::fake(V1, None), &resources).unwrap();
        assert!(
            writes
                .iter()
                .all(|write| write.requirement == Requirement::IfSupported)
        );
    }

    #[test]
    fn rejects_invalid_limits() {
        let assert_rejected = |resources: Resources, text: &str| {
            let error = writes(&Layout::fake(V1, None), &resources).unwrap_err();
            assert!(error.to_string().contains(text), "{error}");
        };
        assert_rejected(
            Resources {
                nano_cpus: Some(5),
                ..Resources::default()
            },
            "too low",
        );
        assert_rejected(
            Resources {
                memory_bytes: Some(2 << 20),
                memory_swap_bytes: Some(1 << 20),
                ..Resources::default()
            },
            "requires a memory limit of at most",
        );
        assert_rejected(
            Resources {
                cpuset_cpus: Some("0\n1".into()),
                ..Resources::default()
            },
            "expected a list",
        );
    }

    #[test]
    fn swap_and_pids_limits_are_optional() {
        let resources = Resources {
            memory_bytes: Some(1 << 30),
            memory_swap_bytes: Some(2 << 30),
            nano_cpus: Some(1_000_000_000),
            pids: Some(2048),
            ..Resources::default()
        };
        let optional: Vec<&str> = writes(&Layout::fake(V1, None), &resources)
            .unwrap()
            .iter()
            .filter(|write| write.requirement != Requirement::Required)
            .map(|write| write.file)
            .collect();
        assert_eq!(optional, ["memory.memsw.limit_in_bytes", "pids.max"]);
    }

    #[test]
    fn cpu_weights_match_runc() {
        let weights = [2, 512, 1024, 2048, 262_144].map(cpu_weight);
        assert_eq!(weights, [1, 59, 100, 174, 10_000]);
    }
}
