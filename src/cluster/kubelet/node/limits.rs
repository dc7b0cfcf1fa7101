//! A node's reserved resources and its eviction and image GC thresholds: the `node` key of the daemon
//! configuration, which uses the kubelet's names.

use std::time::Duration;

use orc_base::{Error, Result, units};
use orc_host::system::{Info, Pressure};
use orc_kube::Quantity;
use serde::{Deserialize, Deserializer, de};
use serde_json::Value;

/// By default, tasks are evicted only when the disk is almost full, well after the node has stopped accepting
/// new ones.
const MAX_DISK_EVICTION_BYTES: u64 = 256 << 20;

/// What a node keeps free, and when it reclaims disk space and memory.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct NodeLimits {
    system_reserved: Reserved,
    eviction_hard: EvictionSignals,
    /// How long a pressure condition stays after an eviction.
    #[serde(
        rename = "eviction-pressure-transition-period",
        deserialize_with = "deserialize_duration"
    )]
    pub(crate) transition: Duration,
    image_gc_high_threshold: u8,
    image_gc_low_threshold: u8,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct Reserved {
    cpu: Option<Amount>,
    memory: Option<Amount>,
    ephemeral_storage: Option<Amount>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct EvictionSignals {
    #[serde(rename = "memory.available")]
    memory: Option<Amount>,
    #[serde(rename = "nodefs.available")]
    disk: Option<Amount>,
}

/// `500Mi` or `5%`.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
enum Amount {
    Thousandths(u64),
    Percent(f64),
}

impl TryFrom<String> for Amount {
    type Error = String;

    fn try_from(text: String) -> std::result::Result<Self, String> {
        let amount = match text.strip_suffix('%') {
            Some(number) => number
                .parse::<f64>()
                .ok()
                .filter(|percent| (0.0..100.0).contains(percent))
                .map(Self::Percent),
            None => text
                .parse::<Quantity>()
                .ok()
                .and_then(|quantity| u64::try_from(quantity.millis()).ok())
                .map(Self::Thousandths),
        };
        amount.ok_or_else(|| {
            format!("{text:?} is neither a quantity such as 500Mi nor a percentage below 100%")
        })
    }
}

impl Amount {
    fn resolve(self, capacity: u64) -> u64 {
        match self {
            Self::Thousandths(amount) => amount / 1000,
            Self::Percent(percent) => (capacity as f64 * percent / 100.0) as u64,
        }
    }
}

fn deserialize_duration<'de, D: Deserializer<'de>>(
    text: D,
) -> std::result::Result<Duration, D::Error> {
    units::parse_duration(&String::deserialize(text)?).map_err(de::Error::custom)
}

/// A resource whose shortage causes evictions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    Memory,
    Disk,
}

impl Resource {
    /// The free bytes. A resource that cannot be measured counts as unlimited.
    pub(crate) fn free(self, info: &Info) -> u64 {
        let free = match self {
            Self::Memory => info.pressure.free_memory_bytes,
            Self::Disk => info.pressure.free_disk_bytes,
        };
        free.unwrap_or(u64::MAX)
    }
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            system_reserved: Reserved::default(),
            eviction_hard: EvictionSignals::default(),
            transition: Duration::from_secs(60),
            image_gc_high_threshold: 85,
            image_gc_low_threshold: 80,
        }
    }
}

impl NodeLimits {
    /// Parses and validates the value of the `node` key.
    pub fn parse(value: &Value) -> Result<Self> {
        let limits = Self::deserialize(value).map_err(|error| Error::invalid(error.to_string()))?;
        let (low, high) = (
            limits.image_gc_low_threshold,
            limits.image_gc_high_threshold,
        );
        if low >= high || high > 100 {
            return Err(Error::invalid(format!(
                "image-gc-high-threshold ({high}) must be above image-gc-low-threshold ({low}) and at most 100"
            )));
        }
        let (reserved, hard) = (limits.system_reserved, limits.eviction_hard);
        let sizes = [
            reserved.memory,
            reserved.ephemeral_storage,
            hard.memory,
            hard.disk,
        ];
        // In Docker, `512m` means mebibytes. As a Kubernetes quantity it is half a byte.
        if sizes
            .iter()
            .any(|size| matches!(size, Some(Amount::Thousandths(1..1_000_000))))
        {
            return Err(Error::invalid(
                "a size is less than a kilobyte: write mebibytes as 512Mi",
            ));
        }
        Ok(limits)
    }

    /// With fewer free bytes, the node takes no new tasks.
    fn pressure_threshold(&self, resource: Resource, info: &Info) -> u64 {
        let (configured, capacity, default) = match resource {
            Resource::Memory => (
                self.eviction_hard.memory,
                info.memory_bytes,
                Pressure::MIN_MEMORY_BYTES,
            ),
            Resource::Disk => (
                self.eviction_hard.disk,
                info.disk_bytes,
                Pressure::min_disk_bytes(info.disk_bytes),
            ),
        };
        configured.map_or(default, |amount| amount.resolve(capacity))
    }

    /// With fewer free bytes, the node evicts tasks.
    pub(crate) fn eviction_threshold(&self, resource: Resource, info: &Info) -> u64 {
        let threshold = self.pressure_threshold(resource, info);
        if resource == Resource::Disk && self.eviction_hard.disk.is_none() {
            (threshold / 2).min(MAX_DISK_EVICTION_BYTES)
        } else {
            threshold
        }
    }

    pub(crate) fn has_pressure(&self, resource: Resource, info: &Info) -> bool {
        resource.free(info) < self.pressure_threshold(resource, info)
            || resource == Resource::Disk && info.pressure.inodes
    }

    /// The bytes that tasks may reserve.
    pub(crate) fn allocatable(&self, resource: Resource, info: &Info) -> u64 {
        let (capacity, reserved) = match resource {
            Resource::Memory => (info.memory_bytes, self.system_reserved.memory),
            Resource::Disk => (info.disk_bytes, self.system_reserved.ephemeral_storage),
        };
        capacity
            .saturating_sub(reserved.map_or(0, |amount| amount.resolve(capacity)))
            .saturating_sub(self.pressure_threshold(resource, info))
    }

    /// The allocatable CPU in millicores.
    pub(crate) fn allocatable_cpu(&self, info: &Info) -> u64 {
        let capacity = info.cpus as u64 * 1000;
        capacity.saturating_sub(match self.system_reserved.cpu {
            Some(Amount::Thousandths(reserved)) => reserved,
            share => share.map_or(0, |share| share.resolve(capacity)),
        })
    }

    /// Whether images should be collected.
    pub(crate) fn is_image_gc_due(&self, info: &Info) -> bool {
        let high = self.image_gc_high_threshold;
        high < 100 && (bytes_above(high, info) > 0 || self.has_pressure(Resource::Disk, info))
    }

    /// The bytes to free by removing unreferenced images.
    pub(crate) fn image_gc_bytes(&self, info: &Info) -> u64 {
        bytes_above(self.image_gc_low_threshold, info).max(self.disk_shortfall(info))
    }

    /// The bytes to free so that the next deployment causes no disk pressure. These justify removing build
    /// cache or redundant copies.
    pub(crate) fn disk_shortfall(&self, info: &Info) -> u64 {
        if info.pressure.inodes {
            return u64::MAX;
        }
        let margin = (info.disk_bytes / 10).min(3 << 30);
        (self.pressure_threshold(Resource::Disk, info) + margin)
            .saturating_sub(Resource::Disk.free(info))
    }
}

fn bytes_above(percent: u8, info: &Info) -> u64 {
    (info.disk_bytes / 100 * u64::from(100 - percent)).saturating_sub(Resource::Disk.free(info))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn host(disk_mib: u64, free_mib: u64) -> Info {
        Info {
            cpus: 2,
            memory_bytes: 4 << 30,
            disk_bytes: disk_mib << 20,
            pressure: Pressure {
                free_disk_bytes: Some(free_mib << 20),
                ..Pressure::default()
            },
            ..Info::default()
        }
    }

    #[test]
    fn filling_disk_crosses_thresholds_in_order() {
        let limits = NodeLimits::default();
        for (disk, free, reached) in [
            (500_000, 80_000, 0),
            (500_000, 50_000, 1),
            (500_000, 5_000, 1),
            (500_000, 2_000, 2),
            (500_000, 257, 3),
            (500_000, 255, 4),
            (400, 81, 0),
            (400, 59, 2),
            (400, 39, 3),
            (400, 19, 4),
        ] {
            let info = host(disk, free);
            let stages = [
                limits.is_image_gc_due(&info),
                limits.disk_shortfall(&info) > 0,
                limits.has_pressure(Resource::Disk, &info),
                Resource::Disk.free(&info) < limits.eviction_threshold(Resource::Disk, &info),
            ];
            assert_eq!(
                stages,
                [0, 1, 2, 3].map(|stage| stage < reached),
                "{free} MiB free of {disk} MiB"
            );
        }
    }

    #[test]
    fn allocatable_is_capacity_less_reserve_and_threshold() {
        let limits = NodeLimits::parse(&json!({
            "system-reserved": {"cpu": "250m", "memory": "25%", "ephemeral-storage": "100Mi"},
            "eviction-hard": {"memory.available": "1Gi", "nodefs.available": "20%"},
        }));
        let (limits, info) = (limits.unwrap(), host(1000, 1000));
        assert_eq!(limits.allocatable_cpu(&info), 1750);
        assert_eq!(limits.allocatable(Resource::Memory, &info), 2 << 30);
        assert_eq!(limits.allocatable(Resource::Disk, &info), 700 << 20);
    }

    #[test]
    fn rejects_invalid_settings() {
        for bad in [
            json!({"image-gc-high-threshold": 70}),
            json!({"image-gc-high-threshold": 101}),
            json!({"system-reserved": {"memory": "512m"}}),
            json!({"system-reserved": {"cpu": "-1"}}),
            json!({"eviction-hard": {"memory.available": "100%"}}),
            json!({"eviction-hard": {"memory": "1Gi"}}),
            json!({"eviction-pressure-transition-period": "soon"}),
        ] {
            assert!(NodeLimits::parse(&bad).is_err(), "{bad}");
        }
    }
}
