//! Describes the host as BuildKit's only worker.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orc_host::Host;
use orc_host::network::{HOST_GATEWAY_OPTION, NetworkSpec};
use orc_registry::oci::emulation;

use crate::proto::control::{BuildkitVersion, Platform, WorkerRecord};

/// The release of BuildKit whose API is implemented.
const API_RELEASE: &str = "v0.25.0";
const LABEL_PREFIX: &str = "org.mobyproject.buildkit.worker";

pub(crate) fn version() -> BuildkitVersion {
    BuildkitVersion {
        package: "orc".into(),
        version: format!("{API_RELEASE}+orc"),
    }
}

/// What buildx substitutes for `host-gateway` in `--add-host`.
fn host_gateway(bridge: &NetworkSpec) -> Option<String> {
    let mut gateways = bridge.ipam.iter().filter_map(|pool| pool.gateway);
    let configured = bridge.options.get(HOST_GATEWAY_OPTION).cloned();
    configured.or_else(|| Some(gateways.find(IpAddr::is_ipv4)?.to_string()))
}

pub(crate) async fn describe(host: &dyn Host) -> WorkerRecord {
    // Only with this label does buildx allow several platforms, cache exports and image archives. It then
    // also leaves pushing to the exporter.
    let mut labels = BTreeMap::from([(format!("{LABEL_PREFIX}.snapshotter"), "overlayfs".into())]);
    if let Ok(bridge) = host.inspect_network("bridge").await
        && let Some(gateway) = host_gateway(&bridge.spec)
    {
        labels.insert(format!("{LABEL_PREFIX}.moby.host-gateway-ip"), gateway);
    }
    let platforms = emulation::executable_platforms().into_iter();
    let platforms = platforms.map(|platform| Platform {
        architecture: platform.architecture,
        os: platform.os,
        variant: platform.variant,
    });
    WorkerRecord {
        id: "orc".into(),
        labels,
        platforms: platforms.collect(),
        buildkit_version: Some(version()),
    }
}
