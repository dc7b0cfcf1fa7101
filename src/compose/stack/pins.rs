//! The placement constraint by which release 0.1.0 kept a service with its volumes. Pure.
//!
//! The scheduler does that now. But removing the constraint would restart the service, and a manager
//! of that release still needs it.

use orc_host::swarm::volumes::local_volume;
use orc_host::swarm::{Node, Service, ServiceMode, ServiceSpec};

use crate::stack::deploy::stack_of;

const ON_NODE: &str = "node.hostname==";
/// Marks a service whose file has such a constraint itself, so that it goes when the file drops it.
const FROM_FILE: &str = "orc.dev/constraints-from-file";

/// Whether a service has a volume that keeps it on a node.
pub fn has_local_volume(spec: &ServiceSpec) -> bool {
    let mut mounts = spec.containers().flat_map(|task| &task.container.mounts);
    spec.mode != ServiceMode::Global && mounts.any(|mount| local_volume(mount).is_some())
}

/// The node that a service is pinned to, if it is still in the cluster.
fn pin<'s>(spec: &'s ServiceSpec, nodes: &[Node]) -> Option<&'s str> {
    let [constraint] = &spec.task.constraints[..] else {
        return None;
    };
    let name = constraint.strip_prefix(ON_NODE)?;
    let is_pin = has_local_volume(spec) && !spec.labels.contains_key(FROM_FILE);
    (is_pin && nodes.iter().any(|node| node.name == name)).then_some(name)
}

/// Keeps the pins of the services in `running`.
pub fn keep(wanted: &mut [ServiceSpec], running: &[Service], nodes: &[Node]) {
    for spec in wanted.iter_mut().filter(|spec| has_local_volume(spec)) {
        if spec
            .task
            .constraints
            .iter()
            .any(|text| text.starts_with(ON_NODE))
        {
            spec.labels.insert(FROM_FILE.into(), "true".into());
        } else if spec.task.constraints.is_empty() {
            let before = running
                .iter()
                .find(|service| service.spec.name == spec.name);
            let node = before.and_then(|service| pin(&service.spec, nodes));
            spec.task
                .constraints
                .extend(node.map(|node| format!("{ON_NODE}{node}")));
        }
    }
}

/// Pins the remaining services to the node of their stack's others, or else to `own`.
pub fn add(wanted: &mut [ServiceSpec], running: &[Service], nodes: &[Node], own: &str) {
    for spec in wanted
        .iter_mut()
        .filter(|spec| has_local_volume(spec) && spec.task.constraints.is_empty())
    {
        let others = running.iter().map(|service| &service.spec);
        let mut others = others.filter(|other| stack_of(&other.labels) == stack_of(&spec.labels));
        let node = others.find_map(|other| pin(other, nodes)).unwrap_or(own);
        spec.task.constraints.push(format!("{ON_NODE}{node}"));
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

    /// The constraints after a deployment of a file without any.
    async fn redeployed(running: impl Fn(&str) -> ServiceSpec) -> usize {
        let cluster = FakeCluster::new(Arc::new(SystemClock));
        cluster.init(&InitSpec::default()).await.unwrap();
        let nodes = cluster.nodes().await.unwrap();
        let pin = format!("{ON_NODE}{}", nodes[0].name);
        cluster.create_service(&running(&pin)).await.unwrap();
        let mut wanted = [database(&[])];
        keep(&mut wanted, &cluster.list_services().await.unwrap(), &nodes);
        wanted[0].task.constraints.len()
    }

    #[tokio::test]
    async fn only_a_pin_of_the_previous_release_outlives_the_file() {
        assert_eq!(redeployed(|pin| database(&[pin])).await, 1);
        assert_eq!(redeployed(|_| database(&["node.hostname==gone"])).await, 0);
        let from_file = |pin: &str| {
            let mut specs = [database(&[pin])];
            keep(&mut specs, &[], &[]);
            specs[0].clone()
        };
        assert_eq!(redeployed(from_file).await, 0);
    }
}
