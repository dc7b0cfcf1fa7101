//! The Deployment controller: rolls out a new template through a succession of ReplicaSets.
//!
//! Each reconciliation takes one step. Its writes trigger the next reconciliation, which takes the next step:
//! annotations and revisions first, then replica counts, then the status. The steps and messages match
//! Kubernetes' controller, because `kubectl rollout` reads them.

mod adoption;
pub(crate) mod canary;
mod scaling;
pub(crate) mod sets;
mod status;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use orc_base::Time;
use orc_kube::selector;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};

use crate::control::Controller;
use crate::control::deployment::sets::Rollout;
use crate::control::ownership::{claim_objects, orphan_labels};
use crate::control::replacement::{self, Feasibility};
use crate::control::replica_set::owners_of;

/// The Deployment controller.
#[derive(Debug, Default)]
pub struct DeploymentController;

impl Controller for DeploymentController {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let kind = Kind::of::<Deployment>();
        let namespace = &change.target.namespace;
        match change.target.kind {
            changed if changed == kind => vec![change.target.clone()],
            set if set == Kind::of::<ReplicaSet>() => {
                let adopters = orphan_labels(change).into_iter().flat_map(|labels| {
                    let all = cache.deployments.in_namespace(namespace);
                    all.filter(|d| {
                        let spec = d.spec.as_ref();
                        spec.is_some_and(|spec| selector::matches(&spec.selector, labels))
                    })
                    .map(|d| Ref::new::<Deployment>(d.namespace(), d.name()))
                    .collect::<Vec<_>>()
                });
                owners_of(change, kind)
                    .into_iter()
                    .chain(adopters)
                    .collect()
            }
            // The `Recreate` strategy waits for the last old pod to terminate.
            pod if pod == Kind::of::<k8s_openapi::api::core::v1::Pod>() => {
                let sets = owners_of(change, Kind::of::<ReplicaSet>());
                let sets = sets.iter().filter_map(|set| cache.metadata(set));
                sets.filter_map(|set| {
                    let owner = set.controller()?;
                    (owner.kind == kind.name)
                        .then(|| Ref::new::<Deployment>(namespace, &owner.name))
                })
                .collect()
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(deployment) = cache
            .deployments
            .get(&object_ref.namespace, &object_ref.name)
        else {
            return decision;
        };
        let Some(spec) = &deployment.spec else {
            return decision;
        };
        let candidates =
            cache.owned_or_orphans::<ReplicaSet>(deployment.uid(), &object_ref.namespace);
        let candidates =
            candidates.filter_map(|set| cache.replica_sets.get(&set.namespace, &set.name));
        let owned = claim_objects(
            object_ref,
            &**deployment,
            &spec.selector,
            candidates,
            &mut decision,
        );
        let rollout = Rollout::new(object_ref, deployment, spec, owned);
        if !deployment.is_terminating() {
            let feasibility = step(cache, &rollout, &mut decision);
            if decision.operations.is_empty() {
                let conditions = deployment
                    .status
                    .as_ref()
                    .and_then(|status| status.conditions.as_ref());
                replacement::sync_condition(
                    feasibility,
                    object_ref,
                    &**deployment,
                    conditions,
                    now,
                    &mut decision,
                );
            }
        }
        // Any write triggers another reconciliation, so the status is updated only when there is nothing else
        // to do.
        if decision.operations.is_empty() {
            status::sync_status(&rollout, None, now, &mut decision);
        } else if let Some(error) = cache.create_errors.get(&(self.name(), object_ref.clone()))
            && let [Action::Create { target, .. }] = &decision.operations[0].actions[..]
        {
            // The refused creation aborts the rest of the decision, so it is reported first.
            let message = format!(
                "Failed to create new replica set \"{}\": {error}",
                target.name
            );
            let operations = std::mem::take(&mut decision.operations);
            status::sync_status(&rollout, Some(&message), now, &mut decision);
            decision.operations.extend(operations);
        }
        decision
    }
}

/// Takes the next step of the rollout.
fn step(cache: &Cache, rollout: &Rollout<'_>, decision: &mut Decision) -> Feasibility {
    if let Some(operation) = adoption::update_in_place(cache, rollout) {
        decision.operations.push(operation);
        return Ok(());
    }
    let wait_for_pods = rollout.is_recreate() && sets::old_pods_remain(cache, rollout);
    rollout.sync_revision(decision);
    if !decision.operations.is_empty() {
        return Ok(());
    }
    if !rollout.is_paused() && canary::hold(cache, rollout, decision) {
        return Ok(());
    }
    if rollout.is_paused() || rollout.was_scaled() {
        scaling::scale(rollout, decision);
    } else if rollout.is_recreate() {
        scaling::recreate(cache, rollout, wait_for_pods, decision)?;
    } else {
        scaling::rolling_update(cache, rollout, decision)?;
    }
    if decision.operations.is_empty() {
        rollout.prune_history(decision);
    }
    Ok(())
}

/// A Deployment's replicas, `maxSurge` and `maxUnavailable`.
pub fn rollout_bounds(deployment: &Deployment) -> (i32, i32, i32) {
    let object_ref = Ref::new::<Deployment>(deployment.namespace(), deployment.name());
    let spec = deployment.spec.clone().unwrap_or_default();
    let rollout = Rollout::new(&object_ref, deployment, &spec, Vec::new());
    let (surge, unavailable) = rollout.bounds();
    (rollout.replicas(), surge, unavailable)
}
