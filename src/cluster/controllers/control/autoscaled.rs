//! Maintains a HorizontalPodAutoscaler for each Deployment with autoscale labels, such as those from
//! `x-orc-autoscale`.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use orc_base::Time;
use orc_host::swarm::autoscale::Autoscale;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};
use serde_json::{Value, json};

use crate::autoscale::{REQUESTS_METRIC, label_settings};
use crate::control::Controller;
use crate::control::ownership::controller_reference;
use crate::control::replica_set::owners_of;

/// The annotation with the spec that the autoscaler was generated from. Users may add a `behavior`.
const SETTINGS_ANNOTATION: &str = "orc.dev/autoscale";

/// Creates, updates and deletes label-driven autoscalers.
#[derive(Debug, Default)]
pub struct AutoscaleLabelController;

impl Controller for AutoscaleLabelController {
    fn name(&self) -> &'static str {
        "autoscale-label-controller"
    }

    fn affected(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind {
            kind if kind == Kind::of::<Deployment>() => vec![change.target.clone()],
            scaler if scaler == Kind::of::<HorizontalPodAutoscaler>() => {
                owners_of(change, Kind::of::<Deployment>())
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(owner) = cache
            .metadata(object_ref)
            .filter(|owner| !owner.is_terminating())
        else {
            return decision;
        };
        let target = Ref::new::<HorizontalPodAutoscaler>(&object_ref.namespace, &object_ref.name);
        let desired = label_settings(&**owner).map(|desired| spec(object_ref, &desired));
        let action = match (cache.metadata(&target), desired) {
            (None, Some(spec)) => Action::Create {
                object: json!({
                    "apiVersion": target.kind.api_version(),
                    "kind": target.kind.name,
                    "metadata": {
                        "name": object_ref.name,
                        "namespace": object_ref.namespace,
                        "annotations": { SETTINGS_ANNOTATION: spec.to_string() },
                        "ownerReferences": [controller_reference(object_ref, &**owner)],
                    },
                    "spec": spec,
                }),
                target,
            },
            (Some(scaler), desired)
                if scaler.is_controlled_by(owner.uid()) && !scaler.is_terminating() =>
            {
                match (scaler.annotations().get(SETTINGS_ANNOTATION), desired) {
                    (Some(_), None) => Action::delete(target, &**scaler),
                    (Some(old), Some(spec))
                        if serde_json::from_str::<Value>(old).ok().as_ref() != Some(&spec) =>
                    {
                        let metadata =
                            json!({ "annotations": { SETTINGS_ANNOTATION: spec.to_string() } });
                        Action::patch(
                            target,
                            &**scaler,
                            json!({ "metadata": metadata, "spec": spec }),
                        )
                    }
                    _ => return decision,
                }
            }
            _ => return decision,
        };
        decision.push(action, "the autoscale labels changed");
        decision
    }
}

fn spec(object_ref: &Ref, desired: &Autoscale) -> Value {
    let metrics = desired.targets().map(|(name, percent)| {
        json!({ "type": "Resource", "resource": { "name": name, "target": { "type": "Utilization", "averageUtilization": percent } } })
    });
    let requests = desired
        .requests
        .map(|rate| (REQUESTS_METRIC, f64::from(rate)));
    let scraped = desired
        .metric
        .as_ref()
        .map(|metric| (&*metric.selector.name, metric.target));
    let custom = requests.into_iter().chain(scraped).map(|(name, target)| {
        json!({ "type": "Pods", "pods": { "metric": { "name": name }, "target": { "type": "AverageValue", "averageValue": target.to_string() } } })
    });
    json!({
        "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": object_ref.name },
        "minReplicas": desired.min,
        "maxReplicas": desired.max,
        "metrics": metrics.chain(custom).collect::<Value>(),
    })
}
