//! A container's block I/O limits (Compose's `blkio_config`).
//!
//! Rates are absolute throttles for each device. Weights are relative shares under contention.

use serde::{Deserialize, Serialize};

/// Block I/O limits. The default is unlimited.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockIo {
    /// The relative weight on all devices, from 10 to 1000. 500 is typical.
    pub weight: Option<u16>,
    /// Weights for individual devices.
    pub device_weights: Vec<DeviceWeight>,
    /// Bytes read per second.
    pub read_bytes: Vec<DeviceRate>,
    /// Bytes written per second.
    pub write_bytes: Vec<DeviceRate>,
    /// Read operations per second.
    pub read_operations: Vec<DeviceRate>,
    /// Write operations per second.
    pub write_operations: Vec<DeviceRate>,
}

impl BlockIo {
    /// The device paths of all weights and rates.
    pub fn paths(&self) -> impl Iterator<Item = &String> {
        let rates = self.read_bytes.iter().chain(&self.write_bytes);
        let rates = rates
            .chain(&self.read_operations)
            .chain(&self.write_operations);
        let weights = self.device_weights.iter().map(|device| &device.path);
        weights.chain(rates.map(|device| &device.path))
    }
}

/// The weight on one device.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceWeight {
    /// The device node on the host, such as `/dev/sda`.
    pub path: String,
    /// 10 to 1000.
    pub weight: u16,
}

/// A rate limit on one device.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceRate {
    /// The device node on the host, such as `/dev/sda`.
    pub path: String,
    /// Bytes or operations per second.
    pub rate: u64,
}
