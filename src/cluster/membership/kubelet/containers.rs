//! Lists the containers of pods.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::network::cluster::{POD_CONTAINER, POD_NAME, POD_NAMESPACE, POD_UID};
use serde_json::{Value, json};

pub(crate) async fn pod_containers(host: &dyn Host) -> Result<Vec<Container>> {
    let filter = ContainerFilter {
        all: true,
        labels: vec![(POD_UID.to_owned(), None)],
        ..ContainerFilter::default()
    };
    host.list_containers(&filter).await
}

/// The pods that have a running container, whatever the API says, with only what the runtime knows of them.
pub(super) async fn running_pods(host: &dyn Host) -> Result<Vec<Value>> {
    let mut pods = BTreeMap::<_, Vec<_>>::new();
    for container in pod_containers(host).await? {
        if container.state.as_str() == "running" {
            let [namespace, pod, uid, name] = [POD_NAMESPACE, POD_NAME, POD_UID, POD_CONTAINER]
                .map(|label| container.labels.get(label).cloned());
            let containers = pods.entry((namespace, pod, uid)).or_default();
            containers.push(json!({ "name": name, "image": container.spec.image }));
        }
    }
    let pods = pods
        .into_iter()
        .map(|((namespace, name, uid), containers)| {
            let metadata = json!({ "name": name, "namespace": namespace, "uid": uid });
            json!({ "metadata": metadata, "spec": { "containers": containers }, "status": {} })
        });
    Ok(pods.collect())
}
