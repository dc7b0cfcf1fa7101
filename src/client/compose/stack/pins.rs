//! Handles the placement constraint with which release 0.1.0 pinned a service to the node of its volumes.
//! Does no I/O.
//!
//! The scheduler makes the pin unnecessary, but removing it would restart the service.

use orc_host::swarm::volumes::local_volume;
use orc_host::swarm::{Node, Service, ServiceMode, ServiceSpec};

const HOSTNAME_CONSTRAINT: &str = "node.hostname==";
/// Marks a service whose hostname constraint comes from its Compose file, so that the constraint is removed
/// when the file drops it.
const FROM_FILE_LABEL: &str = "orc.dev/constraints-from-file";

/// Whether a service has a volume that ties it to one node.
pub fn has_local_volume(spec: &ServiceSpec) -> bool {
    let mut mounts = spec.containers().flat_map(|task| &task.container.mounts);
    spec.mode != ServiceMode::Global && mounts.any(|mount| local_volume(mount).is_some())
}

/// Returns the node that a service is pinned to, if that node is still in the cluster.
fn pinned_node<'s>(spec: &'s ServiceSpec, nodes: &[Node]) -> Option<&'s str> {
    let [constraint] = &spec.task.constraints[..] else {
        return None;
    };
    let name = constraint.strip_prefix(HOSTNAME_CONSTRAINT)?;
    let is_pin = has_local_volume(spec) && !spec.labels.contains_key(FROM_FILE_LABEL);
    (is_pin && nodes.iter().any(|node| node.name == name)).then_some(name)
}

/// Copies the pins of the services in `running` to their desired specs.
pub fn preserve_existing(desired: &mut [ServiceSpec], running: &[Service], nodes: &[Node]) {
    for spec in desired.iter_mut().filter(|spec| has_local_volume(spec)) {
        if spec
            .task
            .constraints
            .iter()
            .any(|text| text.starts_with(HOSTNAME_CONSTRAINT))
        {
            spec.labels.insert(FROM_FILE_LABEL.into(), "true".into());
        } else if spec.task.constraints.is_empty() {
            let existing = running
                .iter()
                .find(|service| service.spec.name == spec.name);
            let node = existing.and_then(|service| pinned_node(&service.spec, nodes));
            spec.task
                .constraints
                .extend(node.map(|node| format!("{HOSTNAME_CONSTRAINT}{node}")));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::SystemClock;
    use orc_host::container::Mount;
    use orc_host::fake::cluster::FakeCluster;
    use orc_host::swarm::{InitSpec, Membership, Services};

    use super::*;

    fn database(constraints: &[&str]) -> ServiceSpec {
        let mut spec = ServiceSpec {
            name: "db".into(),
            ..ServiceSpec::default()
        };
        spec.task.container.image = "postgres".into();
        spec.task.constraints = constraints.iter().map(|text| (*text).into()).collect();
        spec.task.container.mounts.push(Mount::Volume {
            name: "data".into(),
            target: "/data".into(),
            read_only: false,
            no_copy: false,
            subpath: None,
            labels: Default::default(),
            driver: String::new(),
            options: Default::default(),
        });
        spec
    }

    /// Deploys the service that `running` returns, then returns the number of constraints left after
    /// redeploying a file that has none.
    async fn constraints_after_redeploy(running: impl Fn(&str) -> ServiceSpec) -> usize {
        let cluster = FakeCluster::new(Arc::new(SystemClock));
        cluster.init(&InitSpec::default()).await.unwrap();
        let nodes = cluster.nodes().await.unwrap();
        let pin = format!("{HOSTNAME_CONSTRAINT}{}", nodes[0].name);
        cluster.create_service(&running(&pin)).await.unwrap();
        let mut desired = [database(&[])];
        preserve_existing(
            &mut desired,
            &cluster.list_services().await.unwrap(),
            &nodes,
        );
        desired[0].task.constraints.len()
    }

    #[tokio::test]
    async fn only_legacy_pin_survives_redeploy() {
        assert_eq!(constraints_after_redeploy(|pin| database(&[pin])).await, 1);
        assert_eq!(
            constraints_after_redeploy(|_| database(&["node.hostname==gone"])).await,
            0
        );
        let from_file = |pin: &str| {
            let mut specs = [database(&[pin])];
            preserve_existing(&mut specs, &[], &[]);
            specs[0].clone()
        };
        assert_eq!(constraints_after_redeploy(from_file).await, 0);
    }
}
