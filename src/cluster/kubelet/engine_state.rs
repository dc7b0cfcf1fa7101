//! Lists what the container engine has of each pod, for a worker that starts without any state.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::volume::csi;

use crate::attempt::Attempt;
use crate::mailbox::ObservedPod;
use crate::naming;

/// The sandboxes, containers and volumes in the engine, by pod UID.
pub(crate) async fn observe(host: &dyn Host) -> Result<BTreeMap<String, ObservedPod>> {
    let mut pods: BTreeMap<String, ObservedPod> = BTreeMap::new();
    for sandbox in host.list_sandboxes().await? {
        if let Some(uid) = sandbox.spec.labels.get(naming::UID).cloned() {
            pods.entry(uid).or_default().sandbox = Some(sandbox);
        }
    }
    for container in containers(host).await? {
        let uid = container.spec.labels.get(naming::UID);
        if let (Some(uid), Some(attempt)) = (uid, Attempt::from_container(&container)) {
            pods.entry(uid.clone()).or_default().attempts.push(attempt);
        }
    }
    for volume in host.list_known_volumes().await? {
        if let Some(uid) = volume.labels.get(naming::UID) {
            let pod = pods.entry(uid.clone()).or_default();
            pod.has_volumes = true;
            pod.has_csi_volumes |= volume.driver == csi::DRIVER;
        }
    }
    Ok(pods)
}

pub(crate) async fn containers(host: &dyn Host) -> Result<Vec<orc_host::container::Container>> {
    let filter = ContainerFilter {
        all: true,
        labels: vec![(naming::UID.to_owned(), None)],
        ..ContainerFilter::default()
    };
    host.list_containers(&filter).await
}
