//! Normalizes and validates the specs that clients submit, by the Go types of their fields.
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

const KINDS: [&str; 14] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "HorizontalPodAutoscaler",
    "Ingress",
    "Job",
    "NetworkPolicy",
    "PersistentVolumeClaim",
    "Pod",
    "PodDisruptionBudget",
    "ReplicaSet",
    "ReplicationController",
    "Service",
    "StatefulSet",
];

type Visitor<'a> = &'a mut dyn FnMut(&str, &mut Value, &Path);

pub(crate) fn applies_to(kind: &ObjectKind) -> bool {
    !kind.custom && KINDS.contains(&kind.kind)
}

/// Visits a copy of an object's spec, parents first, and returns it.
fn visit_spec(kind: &ObjectKind, object: &Object, visit: Visitor<'_>) -> Value {
    let group = kind
        .group
        .split('.')
        .find(|part| !part.is_empty())
        .unwrap_or("core");
    let mut root = Value::from_iter([("spec", object.get(&["spec"]).clone())]);
    walk(
        &format!("{group}.{}.{}", kind.version, kind.kind),
        &mut root,
        &Path::new(""),
        visit,
    );
    root["spec"].take()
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
    visit_spec(kind, &object, &mut |name, value, path| {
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
    if old.is_some_and(|old| old.at(&["spec"]) == object.at(&["spec"])) {
        return Ok(Vec::new());
    }
    let (mut causes, warnings) = review(kind, object);
    if let Some(old) = old.filter(|_| !causes.is_empty()) {
        causes.remove_known(&review(kind, old).0);
    }
    Status::check(kind, object.name(), causes).map(|()| warnings)
}
