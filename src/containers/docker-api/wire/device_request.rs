//! `HostConfig.DeviceRequests`. Docker reports lists that were not set as `null`.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

wire! {
    DeviceRequest {
        driver: String,
        count: i64,
        #[serde(rename = "DeviceIDs", serialize_with = "null_if_empty")]
        device_ids: Vec<String>,
        /// Compose sends `[null]` for a device without capabilities.
        #[serde(serialize_with = "null_if_empty")]
        capabilities: Vec<Option<Vec<String>>>,
        options: Option<BTreeMap<String, String>>,
    }
}

pub(crate) fn null_if_empty<T: Serialize, S: Serializer>(
    items: &[T],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    (!items.is_empty()).then_some(items).serialize(serializer)
}
