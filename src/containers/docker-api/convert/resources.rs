//! Converts container resource limits to and from `HostConfig`, where 0 means unlimited.

use orc_base::{Error, Result};
use orc_host::container::block_io::{BlockIo, DeviceRate, DeviceWeight};
use orc_host::container::{Resources, Ulimit};

use crate::convert::mapping::{Field, decode, mapping};
use crate::wire::host_config::{self as wire, HostConfig};

mapping! {
    Resources => HostConfig {
        memory_bytes => memory,
        memory_swap_bytes => memory_swap,
        memory_reservation_bytes => memory_reservation,
        nano_cpus => nano_cpus,
        cpu_shares => cpu_shares,
        cpu_quota_us => cpu_quota,
        cpu_period_us => cpu_period,
        cpuset_cpus => cpuset_cpus,
        cpuset_mems => cpuset_mems,
        pids => pids_limit,
        oom_kill_disable => oom_kill_disable,
        cpu_realtime_runtime_us => cpu_realtime_runtime,
        cpu_realtime_period_us => cpu_realtime_period,
    } except {
        memory_swappiness, block_io,
    }
}

mapping! {
    BlockIo => HostConfig {
        weight => blkio_weight,
        device_weights => blkio_weight_device,
        read_bytes => blkio_device_read_bps,
        write_bytes => blkio_device_write_bps,
        read_operations => blkio_device_read_iops,
        write_operations => blkio_device_write_iops,
    }
}

mapping! { DeviceWeight => wire::WeightDevice { path => path, weight => weight, } }
mapping! { DeviceRate => wire::ThrottleDevice { path => path, rate => rate, } }
mapping! { Ulimit => wire::Ulimit { name => name, soft => soft, hard => hard, } }

pub(crate) fn to_wire(resources: &Resources, config: &mut HostConfig) {
    resources.write(config);
    resources.block_io.write(config);
    config.memory_swappiness = resources
        .memory_swappiness
        .map(|value| i64::try_from(value).unwrap_or(i64::MAX));
}

/// The inverse of [`to_wire`].
pub(crate) fn from_wire(config: &HostConfig) -> Result<Resources> {
    Ok(Resources {
        pids: config.pids_limit.filter(|pids| *pids != 0),
        memory_swappiness: match config.memory_swappiness {
            // In Docker, -1 means the host's default.
            None | Some(-1) => None,
            Some(value) => Some(u64::try_from(value).map_err(|_| {
                Error::invalid(format!(
                    "`HostConfig.MemorySwappiness`: {value} is not between 0 and 100"
                ))
            })?),
        },
        block_io: decode(config)?,
        ..decode(config)?
    })
}

pub(crate) fn non_empty(value: &str) -> Option<String> {
    (!value.is_empty()).then(|| value.to_owned())
}
