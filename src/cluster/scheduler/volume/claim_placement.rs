//! Finds the nodes that can serve a pod's PersistentVolumeClaims. Performs no I/O.
//!
//! An external provisioner may fail on the chosen node. So the scheduler first names that node on the claim,
//! and binds the pod only once the volume exists.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use orc_kube::volume_keys::LOCAL_PROVISIONER;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Action;
use orc_reconcile::pods;
use orc_reconcile::reference::Ref;
use orc_reconcile::volume::claims::{
    self, SELECTED_NODE, bound_volume, candidates, is_bound, is_reachable, pod_claims,
};
use orc_reconcile::volume::csi;
use orc_swarm::keys::SERVICE;
use serde_json::json;

use crate::{CLAIM_PREFIX, PodInfo};

/// Restricts `pod_info` to the nodes that can serve the pod's claims, or returns why the pod must wait.
pub(crate) fn constrain(cache: &Cache, pod: &Pod, pod_info: &mut PodInfo) -> Result<(), String> {
    for volume in claims::volumes(pod) {
        let Some(name) = claims::claim_name(pod, volume) else {
            continue;
        };
        let nodes = match cache.claims.get(pod.namespace(), &name) {
            None => Err("not found".to_owned()),
            Some(claim) if claim.is_terminating() => Err("is being deleted".to_owned()),
            Some(claim) if !claims::may_use(pod, volume, claim) => {
                Err("was not created for this pod".to_owned())
            }
            Some(claim) => eligible_nodes(cache, pod, claim),
        };
        if let Some(nodes) =
            nodes.map_err(|text| format!("persistentvolumeclaim {name:?} {text}"))?
        {
            pod_info
                .volumes
                .push((format!("{CLAIM_PREFIX}{name}"), nodes));
        }
    }
    Ok(())
}

/// `None` for a new local volume, which any node can have.
fn eligible_nodes(
    cache: &Cache,
    pod: &Pod,
    claim: &PersistentVolumeClaim,
) -> Result<Option<Vec<String>>, String> {
    const UNREACHABLE: &str = "has no volume that a node of the cluster can reach";
    let others = Vec::from_iter(
        claims::users(cache, claim)
            .filter(|other| other.uid() != pod.uid() && !pods::is_terminated(other)),
    );
    let mut modes = claim
        .spec
        .iter()
        .flat_map(|spec| &spec.access_modes)
        .flatten();
    if let Some(other) = others
        .first()
        .filter(|_| modes.any(|mode| mode == "ReadWriteOncePod"))
    {
        return Err(format!(
            "is ReadWriteOncePod and in use by pod {}",
            other.name()
        ));
    }
    let mut nodes = Vec::from_iter(cache.nodes.all());
    let mut require = |predicate: &dyn Fn(&Node) -> bool, problem: &str| {
        nodes.retain(|node| predicate(node));
        if nodes.is_empty() {
            Err(problem.to_owned())
        } else {
            Ok(())
        }
    };
    let driver = driver(cache, claim);
    if let Some(driver) = driver {
        require(
            &|node| csi::registration(cache, node.name(), driver).is_some(),
            &format!("needs CSI driver {driver}, which no node has registered"),
        )?;
        require(
            &|node| is_within_limit(cache, pod, node.name(), driver),
            "exceeds the volume limit of every node",
        )?;
    }
    if is_bound(claim) {
        let volume = bound_volume(cache, claim).ok_or(UNREACHABLE)?;
        require(&|node| is_reachable(volume, node), UNREACHABLE)?;
        // Another node would wait for the attachment forever. Tasks follow the rule of their local volumes.
        let holds_volume = |other: &&&Pod| {
            pod.labels().contains_key(SERVICE)
                || !other.is_terminating()
                    && driver.is_some_and(|driver| csi::needs_attach(cache, driver))
        };
        if let Some(holder) = others
            .iter()
            .find(holds_volume)
            .filter(|_| csi::is_single_node(volume))
        {
            require(
                &|node| pods::node(holder) == Some(node.name()),
                &format!("is in use by pod {} on another node", holder.name()),
            )?;
        }
    } else if let Some(node) = claims::selected_node(cache, claim) {
        return Err(format!("is being provisioned for node {}", node.name()));
    } else if !others.is_empty() || awaited_class(cache, claim).is_none() {
        return Err("is not bound".to_owned());
    } else if let Some(class) = provisioning_class(cache, claim) {
        if class.provisioner == LOCAL_PROVISIONER {
            return claims::unprovisionable_reason(claim).map_or(Ok(None), |reason| {
                Err(format!("cannot be provisioned: {reason}"))
            });
        }
        require(
            &|node| csi::is_allowed_topology(class, node),
            "has no node in the allowedTopologies of its class",
        )?;
        require(
            &|node| csi::has_capacity(cache, class, node, claims::requested_bytes(claim)),
            "exceeds the free storage of every node",
        )?;
    } else {
        let volumes = candidates(cache, claim);
        require(
            &|node| volumes.iter().any(|volume| is_reachable(volume, node)),
            UNREACHABLE,
        )?;
    }
    Ok(Some(
        nodes.iter().map(|node| node.name().to_owned()).collect(),
    ))
}

/// The class of a claim that is bound only once a pod has a node.
fn awaited_class<'c>(cache: &'c Cache, claim: &PersistentVolumeClaim) -> Option<&'c StorageClass> {
    claims::class(cache, claim)
        .filter(|class| claims::waits_for_pod(class) && claims::volume_name(claim).is_none())
}

/// The same, if the claim then gets a new volume.
fn provisioning_class<'c>(
    cache: &'c Cache,
    claim: &PersistentVolumeClaim,
) -> Option<&'c StorageClass> {
    awaited_class(cache, claim).filter(|class| {
        class.provisioner != "kubernetes.io/no-provisioner" && candidates(cache, claim).is_empty()
    })
}

fn driver<'c>(cache: &'c Cache, claim: &PersistentVolumeClaim) -> Option<&'c str> {
    if let Some(volume) = bound_volume(cache, claim) {
        return Some(&csi::source(volume)?.driver);
    }
    let provisioner = &claims::class(cache, claim)?.provisioner;
    csi::is_driver(cache, provisioner).then_some(provisioner)
}

fn is_within_limit(cache: &Cache, pod: &Pod, node: &str, name: &str) -> bool {
    csi::volume_limit(cache, node, name).is_none_or(|limit| {
        let running = cache
            .pods_on(node)
            .map(|pod| &**pod)
            .filter(|pod| !pods::is_terminated(pod));
        let provisioning = cache.claims.all().map(|claim| &**claim).filter(|claim| {
            !is_bound(claim)
                && claim
                    .annotations()
                    .get(SELECTED_NODE)
                    .is_some_and(|selected| selected == node)
        });
        let all = running
            .chain([pod])
            .flat_map(|pod| pod_claims(cache, pod))
            .chain(provisioning);
        BTreeSet::from_iter(
            all.filter(|claim| driver(cache, claim) == Some(name))
                .map(ResourceExt::uid),
        )
        .len()
            <= limit
    })
}

/// Asks external provisioners for the pod's missing volumes. The pod can be bound if there are none.
pub fn select_node(cache: &Cache, pod: &Pod, node: &str) -> Vec<Action> {
    let mut seen = BTreeSet::new();
    let missing = pod_claims(cache, pod).filter(|claim| {
        seen.insert(claim.name())
            && provisioning_class(cache, claim)
                .is_some_and(|class| class.provisioner != LOCAL_PROVISIONER)
    });
    let annotate = |claim: &PersistentVolumeClaim| {
        let target = Ref::new::<PersistentVolumeClaim>(claim.namespace(), claim.name());
        Action::patch(
            target,
            claim,
            json!({ "metadata": { "annotations": { SELECTED_NODE: node } } }),
        )
    };
    missing.map(annotate).collect()
}

/// What scheduling this pod may consume. No other pod in the same batch may rely on it.
pub(crate) fn contended_resources(cache: &Cache, pod: &Pod) -> Vec<String> {
    let mut contended = Vec::new();
    for claim in pod_claims(cache, pod) {
        contended.push(format!("claim {}", claim.uid()));
        if !is_bound(claim) {
            contended.extend(
                candidates(cache, claim)
                    .iter()
                    .map(|volume| format!("volume {}", volume.uid())),
            );
        }
        let has_limit = |driver: &&str| {
            cache
                .nodes
                .all()
                .any(|node| csi::volume_limit(cache, node.name(), driver).is_some())
        };
        contended.extend(
            driver(cache, claim)
                .filter(has_limit)
                .map(|driver| format!("driver {driver}")),
        );
    }
    contended
}
