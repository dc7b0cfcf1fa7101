//! On which node a container of the cluster is.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_kube::kinds::POD;
use orc_kube::{ListOptions, Object, Objects, Scope};

/// The name of the node that has a container, found by the beginning of its id. It answers from what this manager
/// has heard, so also without a leader. `Invalid` when several say that they have it: none is believed then.
pub async fn node_of(objects: &dyn Objects, container: &str) -> Result<Option<String>> {
    let heard = ListOptions {
        version: "0".into(),
        ..ListOptions::default()
    };
    let pods = objects.list(&Scope::all(&POD), &heard).await?.items;
    let pods = pods.iter().filter(|pod| has(pod, container));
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

/// Whether it is a container of the pod now, or was before the last restart.
fn has(pod: &Object, container: &str) -> bool {
    let lists = ["containerStatuses", "initContainerStatuses"].into_iter();
    let statuses = lists.flat_map(|list| pod.list(&["status", list]));
    let runs = statuses.flat_map(|status| [status, &status["lastState"]["terminated"]]);
    runs.filter_map(|run| run["containerID"].as_str()?.split_once("://"))
        .any(|(_, id)| id.starts_with(container))
}
