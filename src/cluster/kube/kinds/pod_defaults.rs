//! Defaults for `PodSpec`, in pods and in templates.
//!
//! Follows `k8s.io/kubernetes/pkg/apis/core/v1/defaults.go`. Defaulting is idempotent.

use serde_json::{Value, json};

use crate::json::{items_mut, set_default, text};

pub(crate) const CONTAINER_FIELDS: [&str; 3] =
    ["initContainers", "containers", "ephemeralContainers"];
pub(crate) const PROBE_FIELDS: [&str; 3] = ["livenessProbe", "readinessProbe", "startupProbe"];
/// Octal `0644`.
const DEFAULT_FILE_MODE: i64 = 420;

/// Applies the defaults that pods and templates share.
pub(crate) fn set_defaults(spec: &mut Value) {
    if !spec.is_object() {
        return;
    }
    set_default(spec, "restartPolicy", "Always");
    set_default(spec, "dnsPolicy", "ClusterFirst");
    set_default(spec, "schedulerName", "default-scheduler");
    set_default(spec, "terminationGracePeriodSeconds", 30);
    set_default(spec, "securityContext", json!({}));
    if let Some(account) = spec
        .get("serviceAccountName")
        .cloned()
        .filter(|name| *name != "")
    {
        set_default(spec, "serviceAccount", account.as_str().unwrap_or_default());
    } else if let Some(account) = spec
        .get("serviceAccount")
        .cloned()
        .filter(|name| *name != "")
    {
        set_default(
            spec,
            "serviceAccountName",
            account.as_str().unwrap_or_default(),
        );
    }
    for container_field in CONTAINER_FIELDS {
        for container in items_mut(spec, container_field) {
            default_container(container);
        }
    }
    for volume in items_mut(spec, "volumes") {
        default_volume(volume);
    }
    for constraint in items_mut(spec, "topologySpreadConstraints") {
        set_default(constraint, "whenUnsatisfiable", "DoNotSchedule");
    }
}

/// Applies all defaults of a pod. Templates must not get these: a request copied from a limit would remain
/// when the limit is lowered.
pub fn default_pod(spec: &mut Value) {
    set_defaults(spec);
    set_default(spec, "enableServiceLinks", true);
    let host_network = spec["hostNetwork"] == true;
    for container_field in CONTAINER_FIELDS {
        for container in items_mut(spec, container_field) {
            let limits = container["resources"]["limits"].as_object().cloned();
            for (name, limit) in limits.unwrap_or_default() {
                set_default(&mut container["resources"], "requests", json!({}));
                set_default(&mut container["resources"]["requests"], &name, limit);
            }
            for port in items_mut(container, "ports") {
                if host_network && let Some(number) = port.get("containerPort").cloned() {
                    set_default(port, "hostPort", number);
                }
            }
        }
    }
}

pub fn default_pull_policy(image: &str) -> &'static str {
    if is_latest(image) {
        "Always"
    } else {
        "IfNotPresent"
    }
}

fn default_container(container: &mut Value) {
    set_default(container, "terminationMessagePath", "/dev/termination-log");
    set_default(container, "terminationMessagePolicy", "File");
    let policy = default_pull_policy(text(container, "image"));
    set_default(container, "imagePullPolicy", policy);
    set_default(container, "resources", json!({}));
    for port in items_mut(container, "ports") {
        set_default(port, "protocol", "TCP");
    }
    for variable in items_mut(container, "env") {
        if let Some(field) = variable
            .get_mut("valueFrom")
            .and_then(|from| from.get_mut("fieldRef"))
        {
            set_default(field, "apiVersion", "v1");
        }
        if let Some(field) = variable
            .get_mut("valueFrom")
            .and_then(|from| from.get_mut("resourceFieldRef"))
        {
            set_default(field, "divisor", "0");
        }
    }
    for probe in PROBE_FIELDS {
        if let Some(probe) = container.get_mut(probe) {
            default_probe(probe);
        }
    }
    for hook in ["postStart", "preStop"] {
        if let Some(handler) = container
            .get_mut("lifecycle")
            .and_then(|hooks| hooks.get_mut(hook))
        {
            default_http(handler);
        }
    }
}

fn default_probe(probe: &mut Value) {
    for (name, number) in [
        ("timeoutSeconds", 1),
        ("periodSeconds", 10),
        ("successThreshold", 1),
        ("failureThreshold", 3),
    ] {
        if probe[name].as_i64().unwrap_or_default() == 0
            && let Value::Object(probe) = probe
        {
            probe.insert(name.to_owned(), number.into());
        }
    }
    default_http(probe);
    if let Some(grpc) = probe.get_mut("grpc") {
        set_default(grpc, "service", "");
    }
}

fn default_http(handler: &mut Value) {
    if let Some(get) = handler.get_mut("httpGet") {
        set_default(get, "path", "/");
        set_default(get, "scheme", "HTTP");
    }
}

fn default_volume(volume: &mut Value) {
    let has_no_source = volume
        .as_object()
        .is_some_and(|map| map.keys().all(|key| key == "name"));
    if has_no_source {
        set_default(volume, "emptyDir", json!({}));
    }
    for source in ["secret", "configMap", "downwardAPI", "projected"] {
        if let Some(source) = volume.get_mut(source) {
            set_default(source, "defaultMode", DEFAULT_FILE_MODE);
            default_downward_api_items(source);
            for part in items_mut(source, "sources") {
                if let Some(downward) = part.get_mut("downwardAPI") {
                    default_downward_api_items(downward);
                }
                if let Some(token) = part.get_mut("serviceAccountToken") {
                    set_default(token, "expirationSeconds", 3600);
                }
            }
        }
    }
    if let Some(path) = volume.get_mut("hostPath") {
        set_default(path, "type", "");
    }
}

fn default_downward_api_items(source: &mut Value) {
    for item in items_mut(source, "items") {
        if let Some(field) = item.get_mut("fieldRef") {
            set_default(field, "apiVersion", "v1");
        }
    }
}

/// Whether the image has no digest and is untagged or tagged `latest`.
fn is_latest(image: &str) -> bool {
    if image.contains('@') {
        return false;
    }
    let name = image.rsplit('/').next().unwrap_or_default();
    name.split_once(':').is_none_or(|(_, tag)| tag == "latest")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_match_kube_apiserver() {
        let mut spec = json!({
            "containers": [{
                "name": "a", "image": "nginx",
                "ports": [{ "containerPort": 80 }],
                "resources": { "limits": { "cpu": "1" } },
                "livenessProbe": { "httpGet": { "port": 80 } },
            }],
            "volumes": [{ "name": "v" }, { "name": "s", "secret": { "secretName": "x" } }],
        });
        default_pod(&mut spec);
        let expected = json!({
            "containers": [{
                "name": "a", "image": "nginx", "imagePullPolicy": "Always",
                "ports": [{ "containerPort": 80, "protocol": "TCP" }],
                "resources": { "limits": { "cpu": "1" }, "requests": { "cpu": "1" } },
                "livenessProbe": {
                    "httpGet": { "port": 80, "path": "/", "scheme": "HTTP" },
                    "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3,
                },
                "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
            }],
            "volumes": [
                { "name": "v", "emptyDir": {} },
                { "name": "s", "secret": { "secretName": "x", "defaultMode": 420 } },
            ],
            "restartPolicy": "Always", "dnsPolicy": "ClusterFirst", "schedulerName": "default-scheduler",
            "terminationGracePeriodSeconds": 30, "securityContext": {}, "enableServiceLinks": true,
        });
        assert_eq!(spec, expected);
        let once = spec.clone();
        default_pod(&mut spec);
        assert_eq!(spec, once);
    }
}
