//! Namespaces: what every one of them has, and the end of one with all that is in it.

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, ServiceAccount};
use orc_base::Time;
use serde_json::json;

use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::control::conditions::{Conditions, Says, difference};
use crate::object::Facts;
use crate::operation::{Action, Decision, Guard, Part};
use crate::reference::{Kind, Ref};

const FINALIZER: &str = "kubernetes";
const ACCOUNT: &str = "default";
const ROOT: &str = "kube-root-ca.crt";

/// The rule.
#[derive(Debug, Clone, Default)]
pub struct Namespaces {
    /// The certificate that pods trust the API by, as PEM. Nothing is given to namespaces when it is empty.
    pub root_certificate: String,
}

impl Controller for Namespaces {
    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn concerns(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let target = &change.target;
        let namespace = || Ref::to::<Namespace>("", &target.namespace);
        let leaving = || {
            let own = cache.namespaces.get("", &target.namespace);
            own.is_some_and(|own| own.is_leaving())
        };
        match target.kind {
            own if own == Kind::of::<Namespace>() => vec![target.clone()],
            _ if target.namespace.is_empty() => Vec::new(),
            own if own == Kind::of::<ServiceAccount>() && target.name == ACCOUNT => {
                vec![namespace()]
            }
            own if own == Kind::of::<ConfigMap>() && target.name == ROOT => vec![namespace()],
            _ if leaving() => vec![namespace()],
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, me: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(namespace) = cache.namespaces.get("", &me.name) else {
            return decision;
        };
        match namespace.is_leaving() {
            false => self.furnish(cache, me, &mut decision),
            true => empty(cache, me, namespace, now, &mut decision),
        }
        decision
    }
}

impl Namespaces {
    /// Gives a namespace its service account and the root certificate.
    fn furnish(&self, cache: &Cache, me: &Ref, decision: &mut Decision) {
        let account = Ref::to::<ServiceAccount>(&me.name, ACCOUNT);
        if cache.seen(&account).is_none() {
            let object = json!({
                "apiVersion": "v1",
                "kind": "ServiceAccount",
                "metadata": { "name": ACCOUNT, "namespace": me.name },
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
        let target = Ref::to::<ConfigMap>(&me.name, ROOT);
        let data = json!({ "ca.crt": self.root_certificate });
        match cache.config_maps.get(&me.name, ROOT) {
            None => {
                let object = json!({
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {
                        "name": ROOT,
                        "namespace": me.name,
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
            Some(there) if json!(there.data) != data => {
                let patch = json!({ "data": data });
                decision.push(
                    Action::patch(target, &**there, patch),
                    "CA certificate changed",
                );
            }
            Some(_) => {}
        }
    }
}

/// Deletes everything in a namespace, and lets it go when nothing is left.
fn empty(cache: &Cache, me: &Ref, namespace: &Namespace, now: Time, decision: &mut Decision) {
    let inside: Vec<_> = cache.inside(&me.name).collect();
    // Pods go first: they must not outlive the policies that restrict them, nor what they need to shut down.
    let is_pod = |target: &Ref| target.kind == Kind::of::<Pod>();
    let has_pods = inside.iter().any(|(target, _)| is_pod(target));
    let due = inside
        .iter()
        .filter(|(target, _)| is_pod(target) || !has_pods);
    for (target, seen) in due.filter(|(_, seen)| !seen.is_leaving()) {
        let action = Action::delete((*target).clone(), &***seen);
        decision.push(action, format!("namespace {} is being deleted", me.name));
    }
    let waiting: Vec<String> = inside
        .iter()
        .filter(|(_, seen)| seen.meta.finalizers.as_ref().is_some_and(|f| !f.is_empty()))
        .map(|(target, _)| target.to_string())
        .collect();
    report(me, namespace, inside.len(), &waiting, now, decision);
    let spec = namespace.spec.as_ref();
    let finalizers = spec.and_then(|spec| spec.finalizers.as_ref());
    let holds = finalizers.is_some_and(|all| all.iter().any(|name| name == FINALIZER));
    if inside.is_empty() && holds {
        decision.push(
            Action::Sweep { target: me.clone() },
            "all other content is deleted",
        );
        let rest: Vec<_> = finalizers
            .into_iter()
            .flatten()
            .filter(|f| *f != FINALIZER)
            .collect();
        let action = Action::Patch {
            target: me.clone(),
            part: Part::Finalize,
            guard: Guard::same(namespace),
            patch: json!({ "spec": { "finalizers": rest } }),
        };
        decision.push(action, "namespace is empty");
    }
}

fn report(
    me: &Ref,
    namespace: &Namespace,
    left: usize,
    waiting: &[String],
    now: Time,
    decision: &mut Decision,
) {
    let old = namespace.status.clone().unwrap_or_default();
    let mut conditions = Conditions::of(old.conditions.as_ref());
    let kind = "NamespaceContentRemaining";
    let some = format!("Some resources are remaining: {left}");
    match left {
        0 => conditions.set(
            Says {
                kind,
                status: "False",
                reason: "ContentRemoved",
                message: "All content successfully removed",
            },
            now,
        ),
        _ => conditions.set(
            Says {
                kind,
                status: "True",
                reason: "SomeResourcesRemain",
                message: &some,
            },
            now,
        ),
    };
    let kind = "NamespaceFinalizersRemaining";
    let first: Vec<&str> = waiting.iter().take(10).map(String::as_str).collect();
    let some = format!(
        "Some content in the namespace has finalizers remaining: {}",
        first.join(", ")
    );
    match waiting.is_empty() {
        true => conditions.set(
            Says {
                kind,
                status: "False",
                reason: "ContentHasNoFinalizers",
                message: "All content-preserving finalizers finished",
            },
            now,
        ),
        false => conditions.set(
            Says {
                kind,
                status: "True",
                reason: "SomeFinalizersRemain",
                message: &some,
            },
            now,
        ),
    };
    let says = Says {
        kind: "NamespaceDeletionContentFailure",
        status: "False",
        reason: "ContentDeleted",
        message: "All content successfully deleted, may be waiting on finalization",
    };
    conditions.set(says, now);
    let wanted = json!({ "phase": "Terminating", "conditions": conditions.to_json() });
    if let Some(status) = difference(&old, wanted) {
        let action = Action::Patch {
            target: me.clone(),
            part: Part::Status,
            guard: Guard::same(namespace),
            patch: json!({ "status": status }),
        };
        decision.push(action, "namespace is terminating");
    }
}
