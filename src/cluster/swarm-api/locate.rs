//! Finds the node on which a cluster container runs.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_kube::Object;

/// The node of the pod that has a container with this ID prefix. Fails with `Invalid` if several nodes report
/// one.
pub fn node_of(pods: &[Object], container: &str) -> Result<Option<String>> {
    let pods = pods.iter().filter(|pod| has_container(pod, container));
    let nodes: BTreeSet<&str> = pods.map(|pod| pod.text(&["spec", "nodeName"])).collect();
    match Vec::from_iter(nodes).as_slice() {
        [] => Ok(None),
        [node] => Ok(Some((*node).to_owned())),
        several => Err(Error::invalid(format!(
            "container {container} exists on multiple nodes ({}): run the command on the intended node",
            several.join(", ")
        ))),
    }
}

/// Whether the container is a current one of the pod, or the one before its last restart.
fn has_container(pod: &Object, container: &str) -> bool {
    let lists = ["containerStatuses", "initContainerStatuses"].into_iter();
    let statuses = lists.flat_map(|list| pod.list(&["status", list]));
    let runs = statuses.flat_map(|status| [status, &status["lastState"]["terminated"]]);
    runs.filter_map(|run| run["containerID"].as_str()?.split_once("://"))
        .any(|(_, id)| id.starts_with(container))
}
