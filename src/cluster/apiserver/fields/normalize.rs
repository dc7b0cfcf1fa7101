//! Gives an object the form that a round trip through Kubernetes' Go types gives it.

use orc_kube::json::{fields, set_default, text};
use orc_kube::kinds::{POD, default_pull_policy};
use orc_kube::rules::{
    content, descend, drop_zero_values, is_content, rules_of, short_name, visit_content,
};
use orc_kube::{Object, ObjectKind, resources};
use serde_json::{Value, json};

/// Drops zero values and adds defaults. What means the same as in `old` keeps the form that it has there.
pub(crate) fn normalize(kind: &ObjectKind, object: &mut Object, old: Option<&Object>) {
    let mut normal = normal_content(kind, object);
    if let Some(old) = old {
        keep_form(&mut normal, &content(old), &normal_content(kind, old));
    }
    let fields = object.as_map_mut();
    fields.retain(|key, _| !is_content(key));
    if let Value::Object(normal) = normal {
        fields.extend(normal);
    }
}

/// Every kind's metadata has a Go type, which omits empty maps and lists.
pub(crate) fn drop_empty_metadata(object: &mut Object) {
    if let Some(Value::Object(metadata)) = object.field_mut("metadata") {
        metadata.retain(|_, value| *value != json!({}) && *value != json!([]));
    }
}

fn normal_content(kind: &ObjectKind, object: &Object) -> Value {
    visit_content(kind, object, &mut |name, value, path| {
        drop_zero_values(name, value);
        for rule in rules_of(name).filter(|rule| rule.name == "default") {
            let default: Value = rule.arguments[0].parse().expect("a default is JSON");
            descend(value, &rule.parents, path, &mut |parent, _| {
                if parent[rule.field].is_null() {
                    parent[rule.field] = default.clone();
                }
            });
        }
        match short_name(name) {
            "ImageVolumeSource" => {
                let policy = default_pull_policy(text(value, "reference"));
                set_default(value, "pullPolicy", policy);
            }
            "ServiceSpec" if value["sessionAffinity"] != "ClientIP" => {
                value
                    .as_object_mut()
                    .and_then(|map| map.remove("sessionAffinityConfig"));
            }
            "JobSpec"
                if value["selector"]
                    .as_object()
                    .is_some_and(serde_json::Map::is_empty)
                    && kind == &orc_kube::kinds::JOB =>
            {
                value.as_object_mut().and_then(|map| map.remove("selector"));
            }
            "PodSpec" => {
                if value["terminationGracePeriodSeconds"]
                    .as_i64()
                    .is_some_and(i64::is_negative)
                {
                    value["terminationGracePeriodSeconds"] = 1.into();
                }
                if kind == &POD {
                    default_pod_requests(value);
                }
            }
            _ => {}
        }
    })
}

/// A pod's own requests default to those of its containers, or else to its limits.
fn default_pod_requests(spec: &mut Value) {
    let limits = Vec::from_iter(
        fields(&spec["resources"], "limits").map(|(name, limit)| (name.clone(), limit.clone())),
    );
    for (name, limit) in limits {
        if spec["resources"]["requests"][&name].is_null() {
            let total = container_total(spec, "requests")
                .remove(&name)
                .or_else(|| container_total(spec, "limits").remove(&name));
            spec["resources"]["requests"][&name] =
                total.map_or(limit, |total| total.to_string().into());
        }
    }
}

pub(super) fn container_total(spec: &Value, list: &str) -> resources::ResourceList {
    resources::pod_total(
        &Value::from_iter(["containers", "initContainers"].map(|key| (key, spec[key].clone()))),
        list,
    )
}

/// Gives what is the same in `new` and `normal` the form that it has in `stored`, of which `normal` is another form.
pub(crate) fn keep_form(new: &mut Value, stored: &Value, normal: &Value) {
    match (new, stored, normal) {
        _ if stored == normal => {}
        (Value::Object(new), Value::Object(stored), Value::Object(normal)) => {
            for key in stored
                .keys()
                .chain(normal.keys().filter(|key| !stored.contains_key(*key)))
            {
                if new.get(key) == normal.get(key) {
                    new.remove(key);
                    new.extend(stored.get(key).map(|value| (key.clone(), value.clone())));
                } else if let (Some(new), Some(stored), Some(normal)) =
                    (new.get_mut(key), stored.get(key), normal.get(key))
                {
                    keep_form(new, stored, normal);
                }
            }
        }
        (Value::Array(new), Value::Array(stored), Value::Array(normal)) => {
            for ((new, stored), normal) in new
                .iter_mut()
                .zip(stored)
                .zip(normal)
                .filter(|((new, _), normal)| new["name"] == normal["name"])
            {
                keep_form(new, stored, normal);
            }
        }
        _ => {}
    }
}
