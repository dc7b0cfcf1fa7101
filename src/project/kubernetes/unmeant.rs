//! What a Compose file says of a service and Kubernetes has no word for, as a table: one row a key.

use serde_json::Value;

use crate::kubernetes::notes::Notes;

const NODE: &str = "ignored: determined by the node";
const CLUSTER: &str = "ignored: determined by the cluster";
const OF_POD: &str = "ignored: Kubernetes has no such limit for pods";
const CLASS: &str = "ignored: Kubernetes has no equivalent";

/// Keys that are left out, and why. Others are meant, or have nothing to do with where it runs.
const UNMEANT: &[(&str, &str)] = &[
    (
        "annotations",
        "ignored: these annotations are for the container runtime",
    ),
    ("blkio_config", OF_POD),
    ("cgroup", NODE),
    ("cgroup_parent", NODE),
    (
        "container_name",
        "ignored: pod names are generated; use the service name for DNS",
    ),
    ("cpu_count", OF_POD),
    ("cpu_percent", OF_POD),
    ("cpu_period", OF_POD),
    ("cpu_quota", "ignored: use `cpus`"),
    ("cpu_rt_period", OF_POD),
    ("cpu_rt_runtime", OF_POD),
    (
        "cpu_shares",
        "ignored: use `deploy.resources.reservations.cpus`",
    ),
    ("cpuset", NODE),
    ("credential_spec", CLASS),
    ("device_cgroup_rules", NODE),
    (
        "devices",
        "ignored: devices are provided by the cluster's device plugins",
    ),
    ("domainname", CLUSTER),
    ("external_links", CLASS),
    (
        "gpus",
        "ignored: request the device plugin's resource when deploying",
    ),
    ("isolation", CLASS),
    (
        "links",
        "ignored: services are reached by their names and aliases",
    ),
    ("logging", CLUSTER),
    ("mac_address", CLUSTER),
    ("mem_swappiness", OF_POD),
    ("memswap_limit", OF_POD),
    ("models", CLASS),
    ("oom_kill_disable", OF_POD),
    ("oom_score_adj", OF_POD),
    ("pids_limit", NODE),
    ("runtime", "ignored: set a RuntimeClass when deploying"),
    (
        "stop_signal",
        "ignored: the image's stop signal, or SIGTERM, is sent",
    ),
    ("storage_opt", CLASS),
    ("ulimits", NODE),
    (
        "use_api_socket",
        "ignored: a cluster has no Docker API socket",
    ),
    ("userns_mode", CLUSTER),
    ("uts", CLASS),
    ("volumes_from", "ignored: mount the volumes by name"),
];

/// The same inside `deploy`.
const UNMEANT_DEPLOY: &[(&[&str], &str)] = &[
    (
        &["labels"],
        "ignored: these labels are for a Swarm service, which is not created",
    ),
    (
        &["placement", "preferences"],
        "ignored: the scheduler spreads pods itself",
    ),
    (&["placement", "max_replicas_per_node"], CLUSTER),
    (&["resources", "limits", "pids"], NODE),
    (
        &["resources", "reservations", "devices"],
        "ignored: devices are provided by the cluster's device plugins",
    ),
    (&["resources", "reservations", "generic_resources"], CLASS),
    (
        &["rollback_config"],
        "ignored: `kubectl rollout undo` uses the update strategy",
    ),
    (
        &["update_config", "delay"],
        "ignored: a rollout proceeds as pods become ready",
    ),
    (
        &["update_config", "failure_action"],
        "ignored: a failed rollout stops without further action",
    ),
    (
        &["update_config", "max_failure_ratio"],
        "ignored: a rollout stops at the first pod that is not ready",
    ),
    (&["restart_policy", "delay"], CLUSTER),
    (&["restart_policy", "window"], CLUSTER),
];

/// Keys of a service's place on a network that are left out.
const UNMEANT_NETWORK: &[&str] = &[
    "driver_opts",
    "gw_priority",
    "interface_name",
    "ipv4_address",
    "ipv6_address",
    "link_local_ips",
    "mac_address",
    "priority",
];

/// Says what is left out of a service; `facts` is its canonical form.
pub(super) fn tell(service: &str, facts: &Value, notes: &mut Notes) {
    for (key, why) in UNMEANT {
        if asks(&facts[*key]) {
            notes.service(service, key, why);
        }
    }
    for (path, why) in UNMEANT_DEPLOY {
        let found = path.iter().fold(&facts["deploy"], |node, key| &node[*key]);
        if asks(found) {
            notes.service(service, &format!("deploy.{}", path.join(".")), why);
        }
    }
    let networks = facts["networks"].as_object();
    for (network, place) in networks.into_iter().flatten() {
        for key in UNMEANT_NETWORK.iter().filter(|key| asks(&place[**key])) {
            notes.service(service, &format!("networks.{network}.{key}"), CLUSTER);
        }
    }
    for key in ["network_mode", "ipc", "pid"] {
        let mode = facts[key].as_str().unwrap_or_default();
        if mode.contains(':') || (key == "network_mode" && mode == "none") {
            let text = format!("`{mode}` is ignored: each pod has its own namespaces and network");
            notes.service(service, key, &text);
        }
    }
}

/// `false`, nothing and empty ask for nothing.
fn asks(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
        Value::String(text) => !text.is_empty(),
        _ => true,
    }
}
