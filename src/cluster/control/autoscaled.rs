//! Keeps a HorizontalPodAutoscaler for each Deployment whose labels ask for one, as those of `x-orc-autoscale` do.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use orc_base::Time;
use orc_host::swarm::autoscale::Autoscale;
use serde_json::{Value, json};

use crate::autoscale::REQUESTS_METRIC;
use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::control::claim::reference;
use crate::control::replica_set::owners_of;
use crate::object::Facts;
use crate::operation::{Action, Decision};
use crate::reference::{Kind, Ref};

/// The settings that an autoscaler was made from. Others may add a `behavior`.
const SETTINGS: &str = "orc.dev/autoscale";

/// The controller.
#[derive(Debug, Default)]
pub struct Autoscaled;

impl Controller for Autoscaled {
    fn name(&self) -> &'static str {
        "autoscale-label-controller"
    }

    fn concerns(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind {
            own if own == Kind::of::<Deployment>() => vec![change.target.clone()],
            scaler if scaler == Kind::of::<HorizontalPodAutoscaler>() => {
                owners_of(change, Kind::of::<Deployment>())
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, me: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(owner) = cache.seen(me).filter(|owner| !owner.is_leaving()) else {
            return decision;
        };
        let target = Ref::to::<HorizontalPodAutoscaler>(&me.namespace, &me.name);
        let wanted = Autoscale::of(owner.labels())
            .ok()
            .flatten()
            .map(|wanted| spec(me, wanted));
        let action = match (cache.seen(&target), wanted) {
            (None, Some(spec)) => Action::Create {
                object: json!({
                    "apiVersion": target.kind.api_version(),
                    "kind": target.kind.name,
                    "metadata": {
                        "name": me.name,
                        "namespace": me.namespace,
                        "annotations": { SETTINGS: spec.to_string() },
                        "ownerReferences": [reference(me, &**owner)],
                    },
                    "spec": spec,
                }),
                target,
            },
            (Some(scaler), wanted)
                if scaler.is_governed_by(owner.uid()) && !scaler.is_leaving() =>
            {
                match (scaler.annotations().get(SETTINGS), wanted) {
                    (Some(_), None) => Action::delete(target, &**scaler),
                    (Some(old), Some(spec))
                        if serde_json::from_str::<Value>(old).ok().as_ref() != Some(&spec) =>
                    {
                        let metadata = json!({ "annotations": { SETTINGS: spec.to_string() } });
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

fn spec(me: &Ref, wanted: Autoscale) -> Value {
    let metrics = wanted.targets().map(|(name, percent)| {
        json!({ "type": "Resource", "resource": { "name": name, "target": { "type": "Utilization", "averageUtilization": percent } } })
    });
    let requests = wanted.requests.map(|rate| {
        json!({ "type": "Pods", "pods": { "metric": { "name": REQUESTS_METRIC }, "target": { "type": "AverageValue", "averageValue": rate.to_string() } } })
    });
    json!({
        "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": me.name },
        "minReplicas": wanted.min,
        "maxReplicas": wanted.max,
        "metrics": metrics.chain(requests).collect::<Value>(),
    })
}
