//! Normalizes and validates the objects that clients submit, by the Go types of their fields.
//!
//! Writes of controllers and of the Swarm API are exempt: they copy templates that were stored under earlier rules, and
//! a template in another form would start a rollout. `orc_kube::validation` has the checks that bind them too.

mod normalize;
mod relations;
#[cfg(test)]
mod tests;

use orc_kube::field::Causes;
use orc_kube::rules::{content, descend, rules_of, short_name, visit_content};
use orc_kube::{Object, ObjectKind, Result, Status};

pub(crate) use crate::fields::normalize::{drop_empty_metadata, keep_form, normalize};

/// The kinds that are compared with a real kube-apiserver.
const KINDS: &str = "CSIDriver ClusterRole ClusterRoleBinding ConfigMap CronJob DaemonSet Deployment EndpointSlice \
    Endpoints HorizontalPodAutoscaler Ingress IngressClass Job LimitRange MutatingWebhookConfiguration NetworkPolicy \
    PersistentVolume PersistentVolumeClaim Pod PodDisruptionBudget PriorityClass ReplicaSet ReplicationController \
    ResourceQuota Role RoleBinding RuntimeClass Secret Service ServiceAccount StatefulSet StorageClass \
    ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration";

pub(crate) fn applies_to(kind: &ObjectKind) -> bool {
    !kind.custom && KINDS.split(' ').any(|name| name == kind.kind)
}

fn review(kind: &ObjectKind, object: &Object) -> (Causes, Vec<String>) {
    let (mut causes, mut warnings, mut object) = (Causes::default(), Vec::new(), object.clone());
    normalize(kind, &mut object, None);
    visit_content(kind, &object, &mut |name, value, path| {
        // Kubernetes validates these only when it creates the claims.
        if path.to_string().starts_with("spec.volumeClaimTemplates") {
            return;
        }
        for rule in rules_of(name).filter(|rule| !rule.binds_controllers) {
            descend(value, &rule.parents, path, &mut |parent, path| {
                rule.check(parent, path, &mut causes);
                if rule.is_unsupported(parent) {
                    warnings.push(format!(
                        "{}: orc does not support this field",
                        path.child(rule.field)
                    ));
                }
            });
        }
        relations::check(kind, short_name(name), value, path, &mut causes);
    });
    (causes, warnings)
}

/// Returns warnings about unsupported fields. Errors that `old` already has are not reported.
pub(crate) fn validate(
    kind: &ObjectKind,
    object: &Object,
    old: Option<&Object>,
) -> Result<Vec<String>> {
    let (new, previous) = (content(object), old.map(content));
    if previous.as_ref() == Some(&new) {
        return Ok(Vec::new());
    }
    let (mut causes, warnings) = review(kind, object);
    if let Some(old) = old.filter(|_| !causes.is_empty()) {
        causes.remove_known(&review(kind, old).0);
    }
    if let Some(old) = previous {
        for rule in rules_of(kind.kind) {
            rule.check_update([&new, &old], &mut causes);
        }
        relations::check_update(kind, &new["spec"], &old["spec"], &mut causes);
    }
    Status::check(kind, object.name(), causes).map(|()| warnings)
}
