//! Converts `HostConfig.DeviceRequests`.

use orc_host::container::device_request::DeviceRequest;

use crate::convert::mapping::{field, mapping};
use crate::wire::device_request as wire;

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
