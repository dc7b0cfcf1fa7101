//! The settings that `docker update` can change on an existing container.
//!
//! An update lists only the fields to change. Applying it is a pure function, shared by every implementation
//! of [`crate::Host`].

use serde::{Deserialize, Serialize};

use crate::container::block_io::BlockIo;
use crate::container::{ContainerSpec, Resources, RestartPolicy};

/// A partial update. `None` and empty lists keep the current value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerUpdate {
    pub resources: Resources,
    pub restart: Option<RestartPolicy>,
}

impl ContainerUpdate {
    /// Returns `spec` with the update applied.
    pub fn apply_to(&self, spec: &ContainerSpec) -> ContainerSpec {
        ContainerSpec {
            resources: merge_resources(&spec.resources, &self.resources),
            restart: self.restart.unwrap_or(spec.restart),
            ..spec.clone()
        }
    }
}

fn merge_resources(current: &Resources, change: &Resources) -> Resources {
    let text = |change: &Option<String>, current: &Option<String>| {
        change.as_ref().or(current.as_ref()).cloned()
    };
    Resources {
        memory_bytes: change.memory_bytes.or(current.memory_bytes),
        memory_swap_bytes: change.memory_swap_bytes.or(current.memory_swap_bytes),
        memory_reservation_bytes: change
            .memory_reservation_bytes
            .or(current.memory_reservation_bytes),
        nano_cpus: change.nano_cpus.or(current.nano_cpus),
        cpu_shares: change.cpu_shares.or(current.cpu_shares),
        cpu_quota_us: change.cpu_quota_us.or(current.cpu_quota_us),
        cpu_period_us: change.cpu_period_us.or(current.cpu_period_us),
        cpuset_cpus: text(&change.cpuset_cpus, &current.cpuset_cpus),
        cpuset_mems: text(&change.cpuset_mems, &current.cpuset_mems),
        pids: change.pids.or(current.pids),
        memory_swappiness: change.memory_swappiness.or(current.memory_swappiness),
        oom_kill_disable: change.oom_kill_disable.or(current.oom_kill_disable),
        cpu_realtime_runtime_us: change
            .cpu_realtime_runtime_us
            .or(current.cpu_realtime_runtime_us),
        cpu_realtime_period_us: change
            .cpu_realtime_period_us
            .or(current.cpu_realtime_period_us),
        block_io: merge_block_io(&current.block_io, &change.block_io),
    }
}

fn merge_block_io(current: &BlockIo, change: &BlockIo) -> BlockIo {
    fn list<T: Clone>(change: &[T], current: &[T]) -> Vec<T> {
        if change.is_empty() { current } else { change }.to_vec()
    }
    BlockIo {
        weight: change.weight.or(current.weight),
        device_weights: list(&change.device_weights, &current.device_weights),
        read_bytes: list(&change.read_bytes, &current.read_bytes),
        write_bytes: list(&change.write_bytes, &current.write_bytes),
        read_operations: list(&change.read_operations, &current.read_operations),
        write_operations: list(&change.write_operations, &current.write_operations),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_fields_are_kept() {
        let spec = ContainerSpec {
            image: "x".into(),
            restart: RestartPolicy::Always,
            resources: Resources {
                memory_bytes: Some(1),
                pids: Some(2),
                ..Resources::default()
            },
            ..ContainerSpec::default()
        };
        assert_eq!(ContainerUpdate::default().apply_to(&spec), spec);
        let change = ContainerUpdate {
            resources: Resources {
                pids: Some(3),
                cpuset_cpus: Some("0".into()),
                ..Resources::default()
            },
            restart: Some(RestartPolicy::No),
        };
        let changed = change.apply_to(&spec);
        assert_eq!(changed.resources.memory_bytes, Some(1));
        assert_eq!(changed.resources.pids, Some(3));
        assert_eq!(changed.resources.cpuset_cpus.as_deref(), Some("0"));
        assert_eq!(changed.restart, RestartPolicy::No);
    }
}
