//! The members of a create request that `inspect` repeats as the client wrote them.
//!
//! This is a stored format: its JSON is `ContainerSpec::verbatim`.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::wire::host_config::{Device, Mount, PortBinding};
use crate::wire::json::{Empty, Ordered, is_zero};

wire! {
    /// An empty member is derived from the spec instead.
    Verbatim {
        /// `AttachStdin`, `AttachStdout` and `AttachStderr`.
        attach: [bool; 3],
        #[serde(skip_serializing_if = "is_zero")]
        volumes: Ordered<Empty>,
        #[serde(skip_serializing_if = "is_zero")]
        on_build: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        network_disabled: bool,
        #[serde(skip_serializing_if = "is_zero")]
        stop_timeout: Option<i64>,
        /// Members of `Config` that have no effect.
        #[serde(skip_serializing_if = "is_zero")]
        config: BTreeMap<String, Value>,
        #[serde(skip_serializing_if = "is_zero")]
        binds: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        tmpfs: Ordered<String>,
        #[serde(skip_serializing_if = "is_zero")]
        mounts: Vec<Mount>,
        #[serde(skip_serializing_if = "is_zero")]
        volumes_from: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        port_bindings: Ordered<Vec<PortBinding>>,
        #[serde(skip_serializing_if = "is_zero")]
        devices: Vec<Device>,
        #[serde(skip_serializing_if = "is_zero")]
        security_opt: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        ipc_mode: String,
        #[serde(skip_serializing_if = "is_zero")]
        init: Option<bool>,
        /// Members of `HostConfig` that have no effect.
        #[serde(skip_serializing_if = "is_zero")]
        host_config: BTreeMap<String, Value>,
    }
}
