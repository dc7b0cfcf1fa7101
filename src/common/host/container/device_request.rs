//! Requests for devices that a driver resolves when the container starts: GPUs and CDI devices.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The driver whose device IDs are qualified CDI names.
pub const CDI_DRIVER: &str = "cdi";
/// The runtime that selects GPUs by the variable `NVIDIA_VISIBLE_DEVICES`.
pub const NVIDIA_RUNTIME: &str = "nvidia";

/// An entry of Docker's `HostConfig.DeviceRequests`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceRequest {
    /// `cdi`, `nvidia` or `amd`; if empty, the capabilities select it.
    pub driver: String,
    /// The number of devices; -1 means all.
    pub count: i64,
    /// Specific devices, as an alternative to `count`.
    pub ids: Vec<String>,
    /// Alternative sets of capabilities, such as `[["gpu", "compute"]]`.
    pub capabilities: Vec<Vec<String>>,
    /// Options of the driver. The API distinguishes `null` from `{}`.
    pub options: Option<BTreeMap<String, String>>,
}

impl DeviceRequest {
    /// Requests CDI devices by qualified name. Returns `None` if `names` is empty.
    pub fn from_cdi_names(names: Vec<String>) -> Option<Self> {
        (!names.is_empty()).then(|| Self {
            driver: CDI_DRIVER.into(),
            ids: names,
            ..Self::default()
        })
    }
}
