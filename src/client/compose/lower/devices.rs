//! `devices`, `gpus` and `deploy.resources.reservations.devices`, in the order of Docker Compose.

use orc_host::container::Device;
use orc_host::container::device_request::DeviceRequest;
use orc_notation::cdi::is_qualified_name;

use crate::model::service::{self as model, Service};

/// The `devices` entries that are paths rather than CDI names.
pub(super) fn device_nodes(service: &Service) -> Vec<Device> {
    let paths = service.devices.iter().filter(|device| !is_cdi(device));
    paths
        .map(|device| Device {
            source: device.source.clone(),
            target: device.target.as_ref().unwrap_or(&device.source).clone(),
            permissions: device.permissions.clone().unwrap_or_else(|| "rwm".into()),
        })
        .collect()
}

/// Reserved devices, then the `devices` that are CDI names, then `gpus`.
pub(super) fn requests(service: &Service) -> Vec<DeviceRequest> {
    let resources = service.deploy.iter().flat_map(|deploy| &deploy.resources);
    let reserved = resources.flat_map(|resources| &resources.reservations);
    let reserved = reserved.flat_map(|reservations| &reservations.devices);
    let names = service.devices.iter().filter(|device| is_cdi(device));
    let names = names.map(|device| device.source.clone()).collect();
    reserved
        .map(|device| request(device, None))
        .chain(DeviceRequest::from_cdi_names(names))
        .chain(service.gpus.iter().map(|gpu| request(gpu, Some("gpu"))))
        .collect()
}

fn is_cdi(device: &model::Device) -> bool {
    is_qualified_name(&device.source)
}

fn request(device: &model::DeviceRequest, capability: Option<&str>) -> DeviceRequest {
    let capabilities = device.capabilities.iter().cloned();
    DeviceRequest {
        driver: device.driver.clone(),
        count: device.count,
        ids: device.device_ids.clone(),
        capabilities: vec![capabilities.chain(capability.map(String::from)).collect()],
        options: device.options.clone(),
    }
}
