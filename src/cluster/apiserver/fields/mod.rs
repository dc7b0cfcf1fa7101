//! Normalizes and validates the objects that clients submit, by the Go types of their fields.
//!
//! Writes of controllers and of the Swarm API are exempt: they copy templates that were stored under earlier rules, and
//! a template in another form would start a rollout.

mod normalize;
mod relations;
mod rule;
#[cfg(test)]
mod tests;

use orc_kube::field::{Causes, Path};
use orc_kube::{Object, ObjectKind, Result, Status};
use serde_json::Value;

pub(crate) use crate::fields::normalize::normalize;
use crate::fields::rule::{rules_of, short_name};
use crate::protobuf::schema::{Cardinality, Type, message};

/// The kinds that are compared with a real kube-apiserver.
const KINDS: &str = "CSIDriver ClusterRole ClusterRoleBinding ConfigMap CronJob DaemonSet Deployment EndpointSlice \
    Endpoints HorizontalPodAutoscaler Ingress IngressClass Job LimitRange MutatingWebhookConfiguration NetworkPolicy \
    PersistentVolume PersistentVolumeClaim Pod PodDisruptionBudget PriorityClass ReplicaSet ReplicationController \
    ResourceQuota Role RoleBinding RuntimeClass Secret Service ServiceAccount StatefulSet StorageClass \
    ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration";

type Visitor<'a> = &'a mut dyn FnMut(&str, &mut Value, &Path);

pub(crate) fn applies_to(kind: &ObjectKind) -> bool {
    !kind.custom && KINDS.split(' ').any(|name| name == kind.kind)
}

/// Whether this module covers a top-level field. For most kinds, that is only `spec`.
fn is_content(key: &str) -> bool {
    !matches!(key, "apiVersion" | "kind" | "metadata" | "status")
}

fn content(object: &Object) -> Value {
    let fields = object.as_map().iter().filter(|(key, _)| is_content(key));
    fields
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// Visits an object's [`content`], parents first, and returns it.
fn visit_content(kind: &ObjectKind, object: &Object, visit: Visitor<'_>) -> Value {
    let group = kind
        .group
        .split('.')
        .find(|part| !part.is_empty())
        .unwrap_or("core");
    let mut root = content(object);
    walk(
        &format!("{group}.{}.{}", kind.version, kind.kind),
        &mut root,
        &Path::new(""),
        visit,
    );
    root
}

fn walk(name: &str, value: &mut Value, path: &Path, visit: Visitor<'_>) {
    visit(name, value, path);
    for field in message(name)
        .into_iter()
        .flat_map(|message| message.fields.values())
    {
        if let Type::Message(inner) = field.value
            && field.cardinality != Cardinality::Map
        {
            descend(value, field.name.as_slice(), path, &mut |value, path| {
                walk(inner, value, path, visit);
            });
        }
    }
}

/// Calls `each` for the objects at `fields`, through any lists.
fn descend(
    value: &mut Value,
    fields: &[&str],
    path: &Path,
    each: &mut dyn FnMut(&mut Value, &Path),
) {
    match (value, fields) {
        (Value::Array(items), _) => items
            .iter_mut()
            .enumerate()
            .for_each(|(index, item)| descend(item, fields, &path.index(index), each)),
        (value @ Value::Object(_), []) => each(value, path),
        (Value::Object(map), [field, rest @ ..]) => map
            .get_mut(*field)
            .into_iter()
            .for_each(|value| descend(value, rest, &path.child(field), each)),
        _ => {}
    }
}

fn review(kind: &ObjectKind, object: &Object) -> (Causes, Vec<String>) {
    let (mut causes, mut warnings, mut object) = (Causes::default(), Vec::new(), object.clone());
    normalize(kind, &mut object, None);
    visit_content(kind, &object, &mut |name, value, path| {
        // Kubernetes validates these only when it creates the claims.
        if path.to_string().starts_with("spec.volumeClaimTemplates") {
            return;
        }
        for rule in rules_of(name) {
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
