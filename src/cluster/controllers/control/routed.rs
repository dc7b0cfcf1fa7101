//! Maintains an Ingress for each route with a host in a Service's route annotation, such as those from
//! `x-orc-route`.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::Ingress;
use orc_base::Time;
use orc_host::ingress::hosts::one_per_host;
use orc_host::ingress::settings::{ROUTE, RouteSettings, Tls, entries};
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};
use orc_swarm::keys::{INGRESS_CLASS, MADE_FROM};
use serde_json::{Value, json};

use crate::control::Controller;
use crate::control::ownership::controller_reference;
use crate::control::replica_set::owners_of;

/// Creates, updates and deletes the generated Ingresses.
#[derive(Debug, Default)]
pub struct RouteAnnotationController;

impl Controller for RouteAnnotationController {
    fn name(&self) -> &'static str {
        "route-annotation-controller"
    }

    fn affected(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind {
            kind if kind == Kind::of::<Service>() => vec![change.target.clone()],
            ingress if ingress == Kind::of::<Ingress>() => owners_of(change, Kind::of::<Service>()),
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
        let value = owner
            .annotations()
            .get(ROUTE)
            .map_or(Ok(json!([])), |text| orc_kube::json::from_yaml(text));
        // The ingress controller reports an invalid annotation. The existing Ingresses stay until it is
        // corrected.
        let Some((routes, expanded)) = value.ok().and_then(|value| {
            Some((
                RouteSettings::parse_all(&value).ok()?,
                one_per_host(entries(&value)).ok()?,
            ))
        }) else {
            return decision;
        };
        let mut targets = Vec::new();
        for (route, entry) in routes
            .iter()
            .zip(&expanded)
            .filter(|(route, _)| route.host.is_some())
        {
            let suffix = if targets.is_empty() {
                String::new()
            } else {
                format!("-{}", targets.len() + 1)
            };
            let target = Ref::new::<Ingress>(
                &object_ref.namespace,
                &format!("{}-route{suffix}", object_ref.name),
            );
            let mut object = ingress(&object_ref.name, route, entry);
            match cache.metadata(&target) {
                None => {
                    (object["apiVersion"], object["kind"]) =
                        (target.kind.api_version().into(), target.kind.name.into());
                    let metadata = &mut object["metadata"];
                    (metadata["name"], metadata["namespace"]) = (
                        target.name.as_str().into(),
                        object_ref.namespace.as_str().into(),
                    );
                    metadata["ownerReferences"] =
                        json!([controller_reference(object_ref, &**owner)]);
                    decision.push(
                        Action::Create {
                            target: target.clone(),
                            object,
                        },
                        "new route",
                    );
                }
                Some(old)
                    if old.is_controlled_by(owner.uid())
                        && old.annotations().get(MADE_FROM) != Some(&entry.to_string()) =>
                {
                    decision.push(
                        Action::patch(target.clone(), &**old, object),
                        "the route changed",
                    );
                }
                Some(_) => {}
            }
            targets.push(target);
        }
        for target in cache
            .dependents(owner.uid())
            .filter(|target| !targets.contains(target))
        {
            if let Some(old) = cache
                .metadata(target)
                .filter(|old| old.annotations().contains_key(MADE_FROM) && !old.is_terminating())
            {
                decision.push(
                    Action::delete(target.clone(), &**old),
                    "the route was removed",
                );
            }
        }
        decision
    }
}

/// Builds the annotations and the spec of a route's Ingress.
fn ingress(service: &str, route: &RouteSettings, entry: &Value) -> Value {
    let mut rest = entry.as_object().cloned().unwrap_or_default();
    rest.retain(|key, _| match key.as_str() {
        "host" | "port" | "path" | "internal" | "canary" | "idle_timeout" => false,
        "tls" => route.tls == Some(Tls::Auto),
        _ => true,
    });
    let tls = route.tls.as_ref().map(|tls| match tls {
        Tls::Auto => json!({ "hosts": [route.host] }),
        Tls::Secret(name) => json!({ "hosts": [route.host], "secretName": name }),
    });
    let backend = json!({ "service": { "name": service, "port": { "number": route.port.unwrap_or_default().0 } } });
    let path = json!({ "path": route.path.as_deref().unwrap_or("/"), "pathType": "Prefix", "backend": backend });
    json!({
        "metadata": { "annotations": { MADE_FROM: entry.to_string(), ROUTE: Value::from(rest).to_string() } },
        "spec": {
            "ingressClassName": INGRESS_CLASS,
            "rules": [{ "host": route.host, "http": { "paths": [path] } }],
            "tls": tls.as_slice(),
        },
    })
}
