//! Turns a container's device requests into the qualified names of CDI devices.

use std::path::PathBuf;

use orc_base::{Error, Result};
use orc_host::container::device_request::{CDI_DRIVER, DeviceRequest, NVIDIA_RUNTIME};

use crate::config::cdi::registry::{Edits, Registry};
use crate::state::records::ContainerRecord;

/// Each GPU driver and its CDI kind. A request without a driver gets the first that has a spec.
const GPU_KINDS: [(&str, &str); 2] = [("nvidia", "nvidia.com/gpu"), ("amd", "amd.com/gpu")];
/// The capabilities that a GPU's CDI spec satisfies.
const GPU_CAPABILITIES: &str = "gpu nvidia amd compute compat32 graphics utility video display";
/// Limits how many device names a count expands to. The first missing device is an error.
const MAX_COUNT: i64 = 1024;

/// The edits of all devices that a container requests. Reads no file if there are none.
pub(crate) fn resolve(directories: &[PathBuf], record: &ContainerRecord) -> Result<Vec<Edits>> {
    let visible = visible_devices(record);
    let requests: Vec<_> = record.spec.device_requests.iter().chain(&visible).collect();
    if requests.is_empty() {
        return Ok(Vec::new());
    }
    let registry = Registry::load(directories);
    let mut names = Vec::new();
    for request in requests {
        names.extend(device_names(&registry, request)?);
    }
    registry.edits(&names)
}

/// The additional groups for an exec, which must still work after a spec was removed.
pub(crate) fn groups(directories: &[PathBuf], record: &ContainerRecord) -> Vec<String> {
    let edits = resolve(directories, record).unwrap_or_default();
    edits.iter().flat_map(Edits::groups).collect()
}

/// The request that NVIDIA's runtime would derive from `NVIDIA_VISIBLE_DEVICES`. An explicit GPU request
/// overrides the variable.
fn visible_devices(record: &ContainerRecord) -> Option<DeviceRequest> {
    let (spec, env) = (&record.spec, &record.effective.env);
    let has_gpus = spec
        .device_requests
        .iter()
        .any(|item| item.driver != CDI_DRIVER);
    if spec.runtime.as_deref() != Some(NVIDIA_RUNTIME) || has_gpus {
        return None;
    }
    let value = env
        .iter()
        .find_map(|item| item.strip_prefix("NVIDIA_VISIBLE_DEVICES="))?;
    (!matches!(value, "" | "void" | "none")).then(|| DeviceRequest {
        driver: "nvidia".into(),
        ids: value.split(',').map(|id| id.trim().into()).collect(),
        ..DeviceRequest::default()
    })
}

fn device_names(registry: &Registry, request: &DeviceRequest) -> Result<Vec<String>> {
    if request.count != 0 && (request.driver == CDI_DRIVER || !request.ids.is_empty()) {
        return Err(Error::invalid(
            "a device request with a count cannot have device IDs or the cdi driver",
        ));
    }
    if request.driver == CDI_DRIVER {
        return Ok(request.ids.clone());
    }
    let kind = gpu_kind(registry, request)?;
    let ids = match request.count {
        ..0 => vec!["all".into()],
        0 => request.ids.clone(),
        // On WSL 2, the spec has no numbered devices.
        1 if !registry.has_device(&format!("{kind}=0")) => vec!["all".into()],
        count => (0..count.min(MAX_COUNT)).map(|n| n.to_string()).collect(),
    };
    let qualify = |id: String| {
        if id.contains('=') {
            id
        } else {
            format!("{kind}={id}")
        }
    };
    Ok(ids.into_iter().map(qualify).collect())
}

fn gpu_kind(registry: &Registry, request: &DeviceRequest) -> Result<&'static str> {
    let is_known = |name: &String| GPU_CAPABILITIES.split(' ').any(|known| known == name);
    let wants_gpu = request
        .capabilities
        .iter()
        .any(|set| set.iter().all(is_known));
    let mut kinds = GPU_KINDS
        .into_iter()
        .filter(|(driver, _)| request.driver == *driver || (request.driver.is_empty() && wants_gpu))
        .map(|(_, kind)| kind)
        .peekable();
    if kinds.peek().is_none() {
        return Err(Error::invalid(format!(
            "could not select device driver {:?} with capabilities {:?}: use the driver cdi, nvidia or amd, or the capability gpu",
            request.driver, request.capabilities
        )));
    }
    let kind = kinds.find(|kind| registry.has_kind(kind));
    kind.ok_or_else(|| registry.not_found("GPU"))
}
