//! The namespace controller: creates each namespace's default ServiceAccount and CA ConfigMap, and deletes
//! the content of terminating namespaces.

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, ServiceAccount};
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{ConditionUpdate, Conditions, diff_patch};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, PatchSubresource, Preconditions};
use orc_reconcile::reference::{Kind, Ref};
use serde_json::json;

use crate::control::Controller;

const FINALIZER: &str = "kubernetes";
const DEFAULT_ACCOUNT: &str = "default";
const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";

/// The namespace controller.
#[derive(Debug, Clone, Default)]
pub struct NamespaceController {
    /// The API server's CA certificate, as PEM. If it is empty, no CA ConfigMap is created.
    pub root_certificate: String,
}

impl Controller for NamespaceController {
    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let target = &change.target;
        let namespace = || Ref::new::<Namespace>("", &target.namespace);
        let is_terminating = || {
            let found = cache.namespaces.get("", &target.namespace);
            found.is_some_and(|found| found.is_terminating())
        };
        match target.kind {
            found if found == Kind::of::<Namespace>() => vec![target.clone()],
            _ if target.namespace.is_empty() => Vec::new(),
            found if found == Kind::of::<ServiceAccount>() && target.name == DEFAULT_ACCOUNT => {
                vec![namespace()]
            }
            found if found == Kind::of::<ConfigMap>() && target.name == ROOT_CA_CONFIG_MAP => {
                vec![namespace()]
            }
            _ if is_terminating() => vec![namespace()],
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(namespace) = cache.namespaces.get("", &object_ref.name) else {
            return decision;
        };
        match namespace.is_terminating() {
            false => self.ensure_defaults(cache, object_ref, &mut decision),
            true => delete_content(cache, object_ref, namespace, now, &mut decision),
        }
        decision
    }
}

impl NamespaceController {
    /// Creates the default ServiceAccount, and creates or updates the CA ConfigMap.
    fn ensure_defaults(&self, cache: &Cache, object_ref: &Ref, decision: &mut Decision) {
        let account = Ref::new::<ServiceAccount>(&object_ref.name, DEFAULT_ACCOUNT);
        if cache.metadata(&account).is_none() {
            let object = json!({
                "apiVersion": "v1",
                "kind": "ServiceAccount",
                "metadata": { "name": DEFAULT_ACCOUNT, "namespace": object_ref.name },
            });
            decision.push(
                Action::Create {
                    target: account,
                    object,
                },
                "required in every namespace",
            );
        }
        if self.root_certificate.is_empty() {
            return;
        }
        let target = Ref::new::<ConfigMap>(&object_ref.name, ROOT_CA_CONFIG_MAP);
        let data = json!({ "ca.crt": self.root_certificate });
        match cache.config_maps.get(&object_ref.name, ROOT_CA_CONFIG_MAP) {
            None => {
                let object = json!({
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {
                        "name": ROOT_CA_CONFIG_MAP,
                        "namespace": object_ref.name,
                        "annotations": {
                            "kubernetes.io/description": "Contains a CA bundle that can be used to verify the kube-apiserver.",
                        },
                    },
                    "data": data,
                });
                decision.push(
                    Action::Create { target, object },
                    "required in every namespace",
                );
            }
            Some(existing) if json!(existing.data) != data => {
                let patch = json!({ "data": data });
                decision.push(
                    Action::patch(target, &**existing, patch),
                    "CA certificate changed",
                );
            }
            Some(_) => {}
        }
    }
}

/// Deletes all objects in a namespace, and removes its finalizer when none is left.
fn delete_content(
    cache: &Cache,
    object_ref: &Ref,
    namespace: &Namespace,
    now: Time,
    decision: &mut Decision,
) {
    let content: Vec<_> = cache.in_namespace(&object_ref.name).collect();
    // Pods are deleted first: they must not outlive the policies that restrict them, nor the objects that
    // they need to shut down.
    let is_pod = |target: &Ref| target.kind == Kind::of::<Pod>();
    let has_pods = content.iter().any(|(target, _)| is_pod(target));
    let due = content
        .iter()
        .filter(|(target, _)| is_pod(target) || !has_pods);
    for (target, metadata) in due.filter(|(_, metadata)| !metadata.is_terminating()) {
        let action = Action::delete((*target).clone(), &***metadata);
        decision.push(
            action,
            format!("namespace {} is being deleted", object_ref.name),
        );
    }
    let finalizing: Vec<String> = content
        .iter()
        .filter(|(_, metadata)| {
            metadata
                .meta
                .finalizers
                .as_ref()
                .is_some_and(|f| !f.is_empty())
        })
        .map(|(target, _)| target.to_string())
        .collect();
    sync_status(
        object_ref,
        namespace,
        content.len(),
        &finalizing,
        now,
        decision,
    );
    let spec = namespace.spec.as_ref();
    let finalizers = spec.and_then(|spec| spec.finalizers.as_ref());
    let has_finalizer = finalizers.is_some_and(|all| all.iter().any(|name| name == FINALIZER));
    if content.is_empty() && has_finalizer {
        decision.push(
            Action::DeleteCollection {
                target: object_ref.clone(),
            },
            "all other content is deleted",
        );
        let rest: Vec<_> = finalizers
            .into_iter()
            .flatten()
            .filter(|f| *f != FINALIZER)
            .collect();
        let action = Action::Patch {
            target: object_ref.clone(),
            subresource: PatchSubresource::Finalize,
            preconditions: Preconditions::same_uid(namespace),
            patch: json!({ "spec": { "finalizers": rest } }),
        };
        decision.push(action, "namespace is empty");
    }
}

fn sync_status(
    object_ref: &Ref,
    namespace: &Namespace,
    remaining: usize,
    finalizing: &[String],
    now: Time,
    decision: &mut Decision,
) {
    let old = namespace.status.clone().unwrap_or_default();
    let mut conditions = Conditions::new(old.conditions.as_ref());
    let kind = "NamespaceContentRemaining";
    let message = format!("Some resources are remaining: {remaining}");
    match remaining {
        0 => conditions.set(
            ConditionUpdate {
                kind,
                status: "False",
                reason: "ContentRemoved",
                message: "All content successfully removed",
            },
            now,
        ),
        _ => conditions.set(
            ConditionUpdate {
                kind,
                status: "True",
                reason: "SomeResourcesRemain",
                message: &message,
            },
            now,
        ),
    };
    let kind = "NamespaceFinalizersRemaining";
    let first: Vec<&str> = finalizing.iter().take(10).map(String::as_str).collect();
    let message = format!(
        "Some content in the namespace has finalizers remaining: {}",
        first.join(", ")
    );
    match finalizing.is_empty() {
        true => conditions.set(
            ConditionUpdate {
                kind,
                status: "False",
                reason: "ContentHasNoFinalizers",
                message: "All content-preserving finalizers finished",
            },
            now,
        ),
        false => conditions.set(
            ConditionUpdate {
                kind,
                status: "True",
                reason: "SomeFinalizersRemain",
                message: &message,
            },
            now,
        ),
    };
    let condition = ConditionUpdate {
        kind: "NamespaceDeletionContentFailure",
        status: "False",
        reason: "ContentDeleted",
        message: "All content successfully deleted, may be waiting on finalization",
    };
    conditions.set(condition, now);
    let desired = json!({ "phase": "Terminating", "conditions": conditions.to_json() });
    if let Some(status) = diff_patch(&old, desired) {
        let action = Action::Patch {
            target: object_ref.clone(),
            subresource: PatchSubresource::Status,
            preconditions: Preconditions::same_uid(namespace),
            patch: json!({ "status": status }),
        };
        decision.push(action, "namespace is terminating");
    }
}
