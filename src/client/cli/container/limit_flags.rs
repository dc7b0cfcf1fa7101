//! The resource limit flags shared by `run`, `create` and `update`.

use clap::Args;
use orc_base::{Error, Result};
use orc_host::container::Resources;
use orc_host::container::block_io::BlockIo;
use orc_notation::flags::limits;
use orc_terminal::out;

/// Resource limits that can be set at creation and updated later.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct LimitFlags {
    /// Memory limit
    #[arg(short, long, value_name = "BYTES", help_heading = "Limits")]
    memory: Option<String>,
    /// Memory plus swap limit; -1 for unlimited
    #[arg(
        long,
        value_name = "BYTES",
        allow_hyphen_values = true,
        help_heading = "Limits"
    )]
    memory_swap: Option<String>,
    /// Memory soft limit, applied when the host is low on memory
    #[arg(long, value_name = "BYTES", help_heading = "Limits")]
    memory_reservation: Option<String>,
    #[arg(long, hide = true)]
    kernel_memory: Option<String>,
    /// Number of CPUs, such as 1.5
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    cpus: Option<String>,
    /// CPU shares (relative weight), 1024 by default
    #[arg(short, long, value_name = "WEIGHT", help_heading = "Limits")]
    cpu_shares: Option<u64>,
    /// CPU CFS quota in microseconds
    #[arg(
        long,
        value_name = "US",
        allow_negative_numbers = true,
        help_heading = "Limits"
    )]
    cpu_quota: Option<i64>,
    /// CPU CFS period in microseconds
    #[arg(long, value_name = "US", help_heading = "Limits")]
    cpu_period: Option<u64>,
    /// CPU real-time runtime in microseconds
    #[arg(
        long,
        value_name = "US",
        allow_negative_numbers = true,
        help_heading = "Limits"
    )]
    cpu_rt_runtime: Option<i64>,
    /// CPU real-time period in microseconds
    #[arg(long, value_name = "US", help_heading = "Limits")]
    cpu_rt_period: Option<u64>,
    /// CPUs the container may use, such as 0-2,4
    #[arg(long, value_name = "LIST", help_heading = "Limits")]
    cpuset_cpus: Option<String>,
    /// NUMA memory nodes the container may use
    #[arg(long, value_name = "LIST", help_heading = "Limits")]
    cpuset_mems: Option<String>,
    /// Maximum number of processes and threads; -1 for unlimited
    #[arg(
        long,
        value_name = "NUMBER",
        allow_negative_numbers = true,
        help_heading = "Limits"
    )]
    pids_limit: Option<i64>,
    /// Block I/O weight (relative), 10 to 1000
    #[arg(long, value_name = "WEIGHT", help_heading = "Limits")]
    blkio_weight: Option<u16>,
}

impl LimitFlags {
    /// As in Docker, 0 means that no limit is set.
    pub(crate) fn resources(&self) -> Result<Resources> {
        if self.cpus.is_some() && (self.cpu_quota.is_some() || self.cpu_period.is_some()) {
            return Err(Error::invalid(
                "`--cpus` conflicts with `--cpu-quota` and `--cpu-period`",
            ));
        }
        if self.kernel_memory.is_some() {
            out::warning(
                "`--kernel-memory` is ignored: the kernel has removed this limit, and `--memory` includes kernel memory",
            );
        }
        Ok(Resources {
            memory_bytes: limits::size("memory", self.memory.as_deref())?,
            memory_swap_bytes: self.memory_swap.as_deref().map(limits::swap).transpose()?,
            memory_reservation_bytes: limits::size(
                "memory-reservation",
                self.memory_reservation.as_deref(),
            )?,
            nano_cpus: self.cpus.as_deref().map(limits::cpus).transpose()?,
            cpu_shares: self.cpu_shares,
            cpu_quota_us: self.cpu_quota,
            cpu_period_us: self.cpu_period,
            cpu_realtime_runtime_us: self.cpu_rt_runtime,
            cpu_realtime_period_us: self.cpu_rt_period,
            cpuset_cpus: self.cpuset_cpus.clone(),
            cpuset_mems: self.cpuset_mems.clone(),
            pids: self.pids_limit,
            block_io: BlockIo {
                weight: self.blkio_weight.filter(|weight| *weight > 0),
                ..BlockIo::default()
            },
            ..Resources::default()
        })
    }
}
