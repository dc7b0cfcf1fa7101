//! The variables of Swarm templates. Those of the service are known at creation, and those of the node and
//! task where it runs.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

use crate::id;
use crate::keys::{SERVICE, SLOT};

/// Values by variable name, such as `.Task.Slot`.
pub type Variables = BTreeMap<String, String>;

/// The variables that are known only on the task's node.
pub(crate) const TASK_VARIABLES: [&str; 7] = [
    ".Node.ID",
    ".Node.Hostname",
    ".Node.Platform.Architecture",
    ".Node.Platform.OS",
    ".Task.ID",
    ".Task.Name",
    ".Task.Slot",
];

/// The `.Service.*` variables.
pub fn for_service(id: &str, name: &str, labels: &BTreeMap<String, String>) -> Variables {
    let builtin = [(".Service.ID", id), (".Service.Name", name)];
    let builtin = builtin.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let labels = labels.iter();
    let labels = labels.map(|(key, value)| (format!(".Service.Labels.{key}"), value.clone()));
    builtin.into_iter().chain(labels).collect()
}

/// The `.Node.*` and `.Task.*` variables of a pod on `node`.
pub fn for_task(pod: &Pod, node: &str) -> Variables {
    let meta = &pod.metadata;
    let slot = meta.annotations.as_ref().and_then(|all| all.get(SLOT.name));
    let node_id = id::from_uid(node);
    let task = id::from_uid(meta.uid.as_deref().unwrap_or_default());
    let service = meta.labels.as_ref().and_then(|all| all.get(SERVICE));
    let service = service.map_or("", String::as_str);
    // A global task has no slot, so its name uses the node ID.
    let slot_or_node = slot.unwrap_or(&node_id);
    let values = [
        node_id.clone(),
        node.to_owned(),
        std::env::consts::ARCH.to_owned(),
        std::env::consts::OS.to_owned(),
        task.clone(),
        format!("{service}.{slot_or_node}.{task}"),
        slot.cloned().unwrap_or_else(|| "0".to_owned()),
    ];
    let names = TASK_VARIABLES.into_iter().map(str::to_owned);
    names.zip(values).collect()
}
