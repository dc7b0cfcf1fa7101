//! Records where a Compose service writes to paths of the host, so that the scheduler still knows when its tasks are gone.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_host::swarm::COMPOSE;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::volume::paths::{is_pinned, written_path};
use orc_swarm::keys::PATH_NODES;
use serde_json::json;

use crate::control::Controller;
use crate::control::replica_set::owners_of;

/// Maintains [`PATH_NODES`].
#[derive(Debug, Default)]
pub struct PathNodesController;

impl Controller for PathNodesController {
    fn name(&self) -> &'static str {
        "path-nodes-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        // The status of a Deployment changes when one of its pods starts or stops.
        let mut found = match change.target.kind {
            kind if kind == Kind::of::<Deployment>() => vec![change.target.clone()],
            kind if kind == Kind::of::<ReplicaSet>() => owners_of(change, Kind::of::<Deployment>()),
            _ => Vec::new(),
        };
        found.retain(|target| {
            cache
                .metadata(target)
                .is_some_and(|found| found.labels().contains_key(COMPOSE))
        });
        found
    }

    fn decide(&self, cache: &Cache, target: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(deployment) = cache.deployments.get(&target.namespace, &target.name) else {
            return decision;
        };
        let sets = cache
            .dependents(deployment.uid())
            .filter_map(|set| cache.metadata(set));
        let tasks: Vec<&Pod> = sets
            .flat_map(|set| cache.dependents(set.uid()))
            .filter_map(|pod| Some(&**cache.pods.get(&pod.namespace, &pod.name)?))
            .filter(|pod| pods::is_active(pod) && written_path(pod).is_some())
            .collect();
        let nodes = BTreeSet::from_iter(tasks.iter().filter_map(|pod| pods::node(pod)));
        let known = BTreeSet::from_iter(PATH_NODES.items(&**deployment));
        // A drain may gather the tasks of a spread service on one node.
        let stays_spread = known.len() > 1 && !tasks.iter().all(|pod| is_pinned(pod));
        if !nodes.is_empty() && nodes != known && !stays_spread {
            let value = PATH_NODES.encode(&nodes.into_iter().map(str::to_owned).collect());
            let patch = json!({ "metadata": { "annotations": { PATH_NODES: value } } });
            decision.push(
                Action::patch(target.clone(), &**deployment, patch),
                "its tasks write to paths of these nodes",
            );
        }
        decision
    }
}
