//! Builds the Node's status (capacity, conditions, addresses and images) and the patch that updates it. No
//! I/O.

use std::collections::BTreeSet;

use orc_base::Time;
use orc_host::image::Image;
use orc_host::image::platform::architecture;
use orc_host::system::Info;
use orc_host::volume::{Volume, csi};
use orc_kube::json::{fields, items, text};
use orc_kube::{Quantity, format_time};
use serde_json::{Map, Value, json};

use crate::config::AgentDeps;
use crate::node::limits::{NodeLimits, Resource};
use crate::shared::Capacity;
use crate::translate::inputs::Allocatable;

/// The maximum number of images in the status. The newest are listed.
const MAX_REPORTED_IMAGES: usize = 1000;
/// The kubelet version that the agent reports.
const KUBELET_VERSION: &str = "v1.36.0+orc";

/// A snapshot of the host.
#[derive(Debug, Clone)]
pub(crate) struct HostSnapshot {
    pub(crate) info: Info,
    pub(crate) images: Vec<Image>,
    /// Whether the pod network exists.
    pub(crate) has_pod_network: bool,
}

pub(crate) fn capacity(info: &Info) -> Capacity {
    Capacity {
        cpu_milli: i64::try_from(info.cpus).unwrap_or(1) * 1000,
        memory_bytes: i64::try_from(info.memory_bytes).unwrap_or(i64::MAX),
    }
}

/// The amounts of `status.allocatable`, which counts bytes in whole KiB.
pub(crate) fn allocatable(capacity: Capacity, info: &Info, limits: &NodeLimits) -> Allocatable {
    let bytes = |resource| (limits.allocatable(resource, info) & !1023).cast_signed();
    Allocatable {
        cpu_milli: capacity
            .cpu_milli
            .min(limits.allocatable_cpu(info).cast_signed()),
        memory_bytes: bytes(Resource::Memory),
        disk_bytes: bytes(Resource::Disk),
    }
}

/// The complete desired status. `old` provides the conditions' transition times.
pub(crate) fn status(observed: &HostSnapshot, deps: &AgentDeps, old: &Value, now: Time) -> Value {
    let info = &observed.info;
    let limits = &deps.settings.limits;
    let resources = |cpu_milli: u64, disk: u64, memory: u64| {
        let cpu = match cpu_milli % 1000 {
            0 => (cpu_milli / 1000).to_string(),
            _ => format!("{cpu_milli}m"),
        };
        json!({
            "cpu": cpu,
            "ephemeral-storage": format!("{}Ki", disk >> 10),
            "memory": format!("{}Ki", memory >> 10),
            "pods": deps.settings.max_pods.to_string(),
        })
    };
    let mut capacity = resources(info.cpus as u64 * 1000, info.disk_bytes, info.memory_bytes);
    let mut allocatable = resources(
        limits.allocatable_cpu(info),
        limits.allocatable(Resource::Disk, info),
        limits.allocatable(Resource::Memory, info),
    );
    // An administrator adds and removes extended resources in the capacity.
    for (name, _) in fields(old, "capacity")
        .chain(fields(old, "allocatable"))
        .filter(|(name, _)| name.contains('/'))
    {
        allocatable[name] = old["capacity"][name].clone();
    }
    for (name, counts) in deps
        .services
        .iter()
        .flat_map(|services| services.device_counts())
    {
        [capacity[&name], allocatable[&name]] = counts.map(|count| count.to_string().into());
    }
    let (name, address) = (&deps.node, deps.address.to_string());
    let machine = deps
        .services
        .as_ref()
        .map(|services| services.machine())
        .unwrap_or_default();
    let handlers = ["", "orc"]
        .into_iter()
        .chain(info.runtimes.keys().map(String::as_str));
    let handlers = BTreeSet::from_iter(handlers).into_iter().map(|name| {
        json!({ "name": name, "features": { "recursiveReadOnlyMounts": true, "userNamespaces": matches!(name, "" | "orc") } })
    });
    let mut status = json!({
        "features": { "supplementalGroupsPolicy": true },
        "runtimeHandlers": Vec::from_iter(handlers),
        "capacity": capacity,
        "allocatable": allocatable,
        "conditions": conditions(observed, old, now),
        "addresses": [
            { "type": "InternalIP", "address": address },
            { "type": "Hostname", "address": name },
        ],
        "daemonEndpoints": { "kubeletEndpoint": { "Port": deps.kubelet_port } },
        "nodeInfo": {
            "architecture": architecture(&info.architecture),
            "bootID": machine.boot_id,
            "containerRuntimeVersion": format!("orc://{}", orc_base::commit::append_to(&info.version)),
            "kernelVersion": info.kernel,
            "kubeProxyVersion": "",
            "kubeletVersion": KUBELET_VERSION,
            "machineID": machine.machine_id,
            "operatingSystem": "linux",
            "osImage": info.operating_system,
            "systemUUID": machine.system_uuid,
        },
        "images": observed.images.iter().take(MAX_REPORTED_IMAGES).map(image).collect::<Vec<_>>(),
    });
    status["nodeInfo"]["swap"] =
        json!((machine.swap_bytes > 0).then(|| json!({ "capacity": machine.swap_bytes })));
    status
}

/// The reasons of the Events for the conditions that differ between two statuses.
pub(crate) fn transitions(old: &Value, new: &Value) -> Vec<String> {
    let changed = items(new, "conditions").iter().filter(|condition| {
        let mut before = items(old, "conditions").iter();
        before.any(|before| {
            before["type"] == condition["type"] && before["status"] != condition["status"]
        })
    });
    Vec::from_iter(changed.map(|condition| text(condition, "reason").replace("Kubelet", "Node")))
}

/// The CSI volumes that may be mounted, and so must not be detached.
pub(crate) fn volumes_in_use(volumes: &[Volume]) -> Value {
    let names: BTreeSet<String> = volumes
        .iter()
        .filter(|volume| volume.driver == csi::DRIVER)
        .filter_map(|volume| csi::Publication::from_options(&volume.options).ok())
        .filter(|publication| publication.mode != csi::Mode::Inline)
        .map(|publication| csi::unique_name(&publication.driver, &publication.handle))
        .collect();
    json!((!names.is_empty()).then_some(names))
}

/// An entry of `status.images`.
fn image(image: &Image) -> Value {
    json!({ "names": orc_host::image_owner::names(image), "sizeBytes": image.size_bytes })
}

fn conditions(observed: &HostSnapshot, old: &Value, now: Time) -> Vec<Value> {
    let ready = match observed.has_pod_network {
        true => ("True", "KubeletReady", "orc is ready to run pods"),
        false => ("False", "KubeletNotReady", "the pod network is not ready"),
    };
    let pressure = observed.info.pressure;
    let memory = if pressure.memory {
        (
            "True",
            "KubeletHasInsufficientMemory",
            "the node is low on memory and takes no new tasks: find the cause with `orc stats` there, and set memory limits",
        )
    } else {
        (
            "False",
            "KubeletHasSufficientMemory",
            "the node has sufficient memory",
        )
    };
    let disk = if pressure.disk {
        (
            "True",
            "KubeletHasDiskPressure",
            "the data root is low on space or inodes, so the node takes no new tasks: see `orc system df` there, then prune or enlarge the disk",
        )
    } else {
        (
            "False",
            "KubeletHasNoDiskPressure",
            "the node has no disk pressure",
        )
    };
    let pids = if pressure.pids {
        (
            "True",
            "KubeletHasInsufficientPID",
            "the node is low on process IDs and takes no new tasks: find the cause with `orc stats` there, and set PID limits",
        )
    } else {
        (
            "False",
            "KubeletHasSufficientPID",
            "the node has sufficient process IDs",
        )
    };
    let all = [
        ("MemoryPressure", memory),
        ("DiskPressure", disk),
        ("PIDPressure", pids),
        ("Ready", ready),
    ];
    let to_condition = |(kind, (status, reason, message))| {
        let mut before = old["conditions"].as_array().into_iter().flatten();
        let before = before.find(|before| before["type"] == kind && before["status"] == status);
        let since = before.map(|before| before["lastTransitionTime"].clone());
        json!({
            "type": kind,
            "status": status,
            "reason": reason,
            "message": message,
            "lastHeartbeatTime": format_time(now),
            "lastTransitionTime": since.unwrap_or_else(|| json!(format_time(now))),
        })
    };
    all.into_iter().map(to_condition).collect()
}

/// A strategic merge patch of the changed fields, or `None` if there are none. Condition timestamps alone do
/// not count as a change.
pub(crate) fn patch(old: &Value, new: &Value) -> Option<Value> {
    let mut changed = Map::new();
    for (field, value) in new.as_object().into_iter().flatten() {
        if !is_unchanged(field, &old[field], value) {
            changed.insert(field.clone(), value.clone());
        }
    }
    (!changed.is_empty()).then_some(Value::Object(changed))
}

fn is_unchanged(field: &str, old: &Value, new: &Value) -> bool {
    let (Some(before), Some(new_items)) = (old.as_array(), new.as_array()) else {
        // The API server may store a quantity in another form, such as `1Mi` for `1024Ki`.
        if let ("capacity" | "allocatable", Some(amounts)) = (field, new.as_object()) {
            let millis = |amount: &Value| Quantity::from_json(amount).map(Quantity::millis);
            return amounts
                .iter()
                .all(|(name, amount)| millis(&old[name]) == millis(amount));
        }
        if let ("nodeInfo", Some(members)) = (field, new.as_object()) {
            // A null stands for an absent member.
            return members.iter().all(|(name, value)| old[name] == *value);
        }
        return old == new;
    };
    let fields = match field {
        "conditions" => &["status", "reason", "message"][..],
        "addresses" => &["address"],
        _ => return old == new,
    };
    new_items.iter().all(|item| {
        let mut before = before.iter();
        let before = before.find(|before| before["type"] == item["type"]);
        before.is_some_and(|before| fields.iter().all(|name| before[*name] == item[*name]))
    })
}
