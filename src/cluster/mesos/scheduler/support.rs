//! Which fields of a framework or a task are refused, and which are accepted with a warning.

use orc_marathon::input::{Invalid, OtherFields, ensure};

use crate::scheduler::wire::{HealthCheck, Subscribe, TaskInfo};

const CAPABILITIES: [&str; 4] = [
    "MULTI_ROLE",
    "PARTITION_AWARE",
    "RESERVATION_REFINEMENT",
    "TASK_KILLING_STATE",
];

pub(super) fn subscription_warnings(call: &Subscribe) -> Vec<Invalid> {
    let info = &call.framework_info;
    let mut warnings = Vec::new();
    for (field, value) in [
        ("offer_constraints", call.offer_constraints),
        ("framework_info.labels", info.labels),
        ("framework_info.offer_filters", info.offer_filters),
        ("framework_info.principal", info.principal),
        ("framework_info.webui_url", info.webui_url),
    ] {
        warnings.extend(value.map(|_| Invalid::without_effect(field)));
    }
    for capability in &info.capabilities {
        let name = capability["type"].as_str().unwrap_or("UNKNOWN");
        if !CAPABILITIES.contains(&name) {
            warnings.push(Invalid::without_effect(name).within("framework_info.capabilities"));
        }
    }
    warnings
}

/// Returns the warnings.
pub(super) fn check_task(task: &TaskInfo) -> Result<Vec<Invalid>, Invalid> {
    let mut warnings = Vec::new();
    let mut check = |other: &OtherFields, prefix: &str, ignored: &str, harmless: &str| {
        warnings.extend(other.warnings(prefix, harmless));
        other.reject(prefix, &format!("{ignored} {harmless}"))
    };
    let container = &task.container;
    check(&task.other, "", "labels discovery data", "slave_id")?;
    check(&task.command.other, "command.", "", "")?;
    check(&container.other, "container.", "", "")?;
    check(&container.docker.other, "container.docker.", "", "")?;
    for resource in &task.resources {
        check(
            &resource.other,
            "resources.",
            "role",
            "type allocation_info",
        )?;
    }
    for variable in &task.command.environment.variables {
        check(
            &variable.other,
            "command.environment.variables.",
            "",
            "type",
        )?;
    }
    for volume in &container.volumes {
        check(&volume.other, "container.volumes.", "", "")?;
    }
    for network in &container.network_infos {
        check(
            &network.other,
            "container.network_infos.",
            "name labels",
            "",
        )?;
        let field = "container.network_infos.ip_addresses";
        ensure(
            network.ip_addresses.len() <= 1,
            field,
            "only one address is supported",
        )?;
        for address in &network.ip_addresses {
            check(&address.other, &format!("{field}."), "", "")?;
            ensure(
                matches!(address.protocol.as_deref(), None | Some("IPv4")),
                &format!("{field}.protocol"),
                "only IPv4 is supported",
            )?;
        }
    }
    if container.network_infos.len() > 1 {
        warnings.push(Invalid::new(
            "container.network_infos",
            "a task has only one network",
        ));
    }
    let image = &container.mesos["image"];
    ensure(
        image["type"] != "APPC",
        "container.mesos.image.appc",
        "only Docker images are supported",
    )?;
    for name in ["config", "credential"] {
        if !image["docker"][name].is_null() {
            warnings.push(Invalid::new(
                format!("container.mesos.image.docker.{name}"),
                "has no effect: add imagePullSecrets to the namespace's default ServiceAccount",
            ));
        }
    }
    warnings.extend(task.health_check.iter().flat_map(health_check_warnings));
    Ok(warnings)
}

fn health_check_warnings(check: &HealthCheck) -> Vec<Invalid> {
    let mut warnings = check.other.warnings("health_check.", "type");
    if let Some(http) = &check.http {
        warnings.extend(http.other.warnings("health_check.http.", ""));
    }
    if let Some(tcp) = &check.tcp {
        warnings.extend(tcp.other.warnings("health_check.tcp.", ""));
    }
    if let Some(command) = &check.command {
        warnings.extend(command.other.warnings("health_check.command.", ""));
        if command.user.is_some() {
            warnings.push(Invalid::without_effect("health_check.command.user"));
        }
        if !command.environment.variables.is_empty() {
            warnings.push(Invalid::without_effect("health_check.command.environment"));
        }
    }
    warnings
}
