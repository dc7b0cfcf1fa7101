//! `HostConfig.DeviceRequests`, and the value of `HostConfig.Runtime` that also requests GPUs.

use orc_host::container::ContainerSpec;
use orc_host::device_request::{DeviceRequest, NVIDIA_RUNTIME};

use crate::convert::mapping::{field, mapping};
use crate::wire::device_request as wire;
use crate::wire::host_config::HostConfig;

const RUNTIME: &str = "Runtime";

mapping! {
    DeviceRequest => wire::DeviceRequest {
        driver => driver,
        count => count,
        ids => device_ids,
        capabilities => capabilities,
        options => options,
    }
}

field! {
    Vec<String> => Option<Vec<String>>,
    |words| (!words.is_empty()).then(|| words.clone()),
    |wire, _| Ok(wire.clone().unwrap_or_default()),
}

/// Other accepted runtimes are names for the built-in one, and are not kept.
pub(crate) fn runtime_from_wire(host: &HostConfig) -> Option<String> {
    let mut members = host.other.iter();
    members
        .any(|(name, value)| name.eq_ignore_ascii_case(RUNTIME) && value == NVIDIA_RUNTIME)
        .then(|| NVIDIA_RUNTIME.into())
}

pub(crate) fn runtime_to_wire(spec: &ContainerSpec, host: &mut HostConfig) {
    if let Some(runtime) = &spec.runtime {
        host.other.insert(RUNTIME.into(), runtime.as_str().into());
    }
}
