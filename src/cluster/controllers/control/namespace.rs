//! The namespace controller: creates each namespace's default ServiceAccount and CA ConfigMap, and deletes
//! the content of terminating namespaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, ServiceAccount};
use orc_base::Time;
use orc_kube::kinds;
use orc_reconcile::cache::{Cache, Change, Metadata};
use orc_reconcile::conditions::{ConditionUpdate, Conditions, diff_patch};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, PatchSubresource, Preconditions};
use orc_reconcile::reference::{Kind, Ref};
use serde_json::{Value, json};

use crate::control::Controller;

const NAME: &str = "namespace-controller";
const FINALIZER: &str = "kubernetes";
const DEFAULT_ACCOUNT: &str = "default";
const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";
const DESCRIPTION: &str = "kubernetes.io/description";

/// The namespace controller.
#[derive(Debug, Clone, Default)]
pub struct NamespaceController {
    /// The API server's CA certificate, as PEM. If it is empty, no CA ConfigMap is created.
    pub root_certificate: String,
}

impl Controller for NamespaceController {
    fn name(&self) -> &'static str {
        NAME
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
        let annotations = json!({ DESCRIPTION: "Contains a CA bundle that can be used to verify the kube-apiserver." });
        match cache.config_maps.get(&object_ref.name, ROOT_CA_CONFIG_MAP) {
            None => {
                let object = json!({
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {
                        "name": ROOT_CA_CONFIG_MAP,
                        "namespace": object_ref.name,
                        "annotations": annotations,
                    },
                    "data": data,
                });
                decision.push(
                    Action::Create { target, object },
                    "required in every namespace",
                );
            }
            Some(existing) if json!(existing.data) != data => {
                let mut patch = json!({ "data": data });
                let keys = existing.data.iter().flat_map(BTreeMap::keys);
                for key in keys.filter(|key| data.get(key).is_none()) {
                    patch["data"][key] = Value::Null;
                }
                decision.push(
                    Action::patch(target, &**existing, patch),
                    "CA certificate changed",
                );
            }
            Some(existing)
                if existing
                    .annotations()
                    .get(DESCRIPTION)
                    .is_none_or(String::is_empty) =>
            {
                let patch = json!({ "metadata": { "annotations": annotations } });
                decision.push(
                    Action::patch(target, &**existing, patch),
                    "description is missing",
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
    let refusal = cache.create_errors.get(&(NAME, object_ref.clone()));
    sync_status(object_ref, namespace, &content, refusal, now, decision);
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

/// Describes how often each name occurs, or returns `None` if there are none.
fn tally(names: impl Iterator<Item = String>, verb: &str) -> Option<String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for name in names {
        *counts.entry(name).or_default() += 1;
    }
    let parts = counts
        .iter()
        .map(|(name, count)| format!("{name} {verb} {count} resource instances"));
    (!counts.is_empty()).then(|| Vec::from_iter(parts).join(", "))
}

fn sync_status(
    object_ref: &Ref,
    namespace: &Namespace,
    content: &[(&Ref, &Arc<Metadata>)],
    refusal: Option<&String>,
    now: Time,
    decision: &mut Decision,
) {
    let resources = content.iter().filter_map(|(Ref { kind, .. }, _)| {
        let kind = kind
            .custom
            .or_else(|| kinds::by_kind(&kind.api_version(), kind.name))?;
        Some(format!("{}.{}", kind.plural, kind.group))
    });
    let finalizers = content
        .iter()
        .flat_map(|(_, metadata)| metadata.meta.finalizers.iter().flatten().cloned());
    let remaining = tally(resources, "has").map(|text| {
        let message = format!("Some resources are remaining: {text}");
        ("SomeResourcesRemain", message)
    });
    let finalizing = tally(finalizers, "in").map(|text| {
        let message = format!("Some content in the namespace has finalizers remaining: {text}");
        ("SomeFinalizersRemain", message)
    });
    let is_due = content.iter().any(|(_, object)| !object.is_terminating());
    let refused = refusal.filter(|_| is_due).map(|error| {
        let message = format!("Failed to delete all resource types: {error}");
        ("ContentDeletionFailed", message)
    });
    let old = namespace.status.clone().unwrap_or_default();
    let mut conditions = Conditions::new(old.conditions.as_ref());
    // The type, the reason and message while it is false, and those of the problem.
    for (kind, reason, message, problem) in [
        (
            "NamespaceDeletionDiscoveryFailure",
            "ResourcesDiscovered",
            "All resources successfully discovered",
            None,
        ),
        (
            "NamespaceDeletionGroupVersionParsingFailure",
            "ParsedGroupVersions",
            "All legacy kube types successfully parsed",
            None,
        ),
        (
            "NamespaceDeletionContentFailure",
            "ContentDeleted",
            "All content successfully deleted, may be waiting on finalization",
            refused,
        ),
        (
            "NamespaceContentRemaining",
            "ContentRemoved",
            "All content successfully removed",
            remaining,
        ),
        (
            "NamespaceFinalizersRemaining",
            "ContentHasNoFinalizers",
            "All content-preserving finalizers finished",
            finalizing,
        ),
    ] {
        let (status, reason, message) = match &problem {
            Some((reason, message)) => ("True", *reason, message.as_str()),
            None => ("False", reason, message),
        };
        let condition = ConditionUpdate {
            kind,
            status,
            reason,
            message,
        };
        conditions.set(condition, now);
    }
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
