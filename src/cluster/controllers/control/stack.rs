//! Deletes a namespace that was created for a stack once it is empty, unless someone has labelled or annotated it.
//!
//! An empty namespace is first annotated, and deleted only after a delay, so that an immediate redeployment
//! can reuse it. Creating an object in it clears the annotation. The deletion is guarded by the resource
//! version, so it fails if that happens first.

use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, ServiceAccount};
use orc_base::Time;
use orc_kube::annotation::or_warn;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, DeletionPropagation, Preconditions};
use orc_reconcile::reference::{Kind, Ref};
use orc_swarm::keys::{CREATED_FOR, EMPTY_SINCE};
use serde_json::json;

use crate::control::Controller;

/// How long an empty namespace is kept.
const EMPTY_NAMESPACE_TTL: Duration = Duration::from_secs(10);

/// The controller for stack namespaces.
#[derive(Debug, Default)]
pub struct StackController;

impl Controller for StackController {
    fn name(&self) -> &'static str {
        "stack-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let name = match change.target.kind == Kind::of::<Namespace>() {
            true => &change.target.name,
            false => &change.target.namespace,
        };
        let namespace = cache.namespaces.get("", name);
        let is_for_stack =
            namespace.is_some_and(|found| found.annotations().contains_key(CREATED_FOR));
        let target = is_for_stack.then(|| Ref::new::<Namespace>("", name));
        target.into_iter().collect()
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(namespace) = cache.namespaces.get("", &object_ref.name) else {
            return decision;
        };
        if namespace.is_terminating() {
            return decision;
        }
        let since = or_warn(EMPTY_SINCE.get(&**namespace));
        let mark = |text: Option<String>| {
            let patch = json!({ "metadata": { "annotations": { EMPTY_SINCE: text } } });
            Action::patch(object_ref.clone(), &**namespace, patch)
        };
        match (
            is_unchanged(namespace) && is_empty(cache, object_ref),
            since,
        ) {
            (false, None) => {}
            (false, Some(_)) => decision.push(mark(None), "namespace is in use"),
            (true, None) => decision.push(mark(Some(now.to_string())), "namespace is empty"),
            (true, Some(since)) if now < since.plus(EMPTY_NAMESPACE_TTL) => {
                decision.schedule_requeue(since.plus(EMPTY_NAMESPACE_TTL));
            }
            (true, Some(_)) => {
                let action = Action::Delete {
                    target: object_ref.clone(),
                    preconditions: Preconditions::unchanged(&**namespace),
                    grace_seconds: None,
                    propagation: DeletionPropagation::Background,
                    disruption: None,
                    absent_owners: Vec::new(),
                };
                decision.push(action, "stack was removed");
            }
        }
        decision
    }
}

/// Whether the namespace contains only the default objects.
fn is_empty(cache: &Cache, object_ref: &Ref) -> bool {
    let is_default = |target: &Ref| {
        target.kind == Kind::of::<ServiceAccount>() && target.name == "default"
            || target.kind == Kind::of::<ConfigMap>() && target.name == "kube-root-ca.crt"
    };
    cache
        .in_namespace(&object_ref.name)
        .all(|(target, _)| is_default(target))
}

/// Labels and annotations hold an administrator's guards and grants, which the next deployment must find.
fn is_unchanged(namespace: &Namespace) -> bool {
    let own = ["kubernetes.io/metadata.name", CREATED_FOR, EMPTY_SINCE.name];
    let mut keys = namespace
        .labels()
        .keys()
        .chain(namespace.annotations().keys());
    keys.all(|key| own.contains(&key.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guard_or_grant_keeps_the_namespace() {
        let is_removed = |label: &str, annotation: &str| {
            let object = json!({ "metadata": { "labels": { label: "a" }, "annotations": { annotation: "a" } } });
            is_unchanged(&serde_json::from_value(object).unwrap())
        };
        assert!(is_removed("kubernetes.io/metadata.name", CREATED_FOR));
        assert!(!is_removed(
            "pod-security.kubernetes.io/enforce",
            CREATED_FOR
        ));
        assert!(!is_removed(
            "kubernetes.io/metadata.name",
            "orc.dev/allowed-ports"
        ));
    }
}
