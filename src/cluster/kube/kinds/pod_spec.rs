//! The relations between the fields of `PodSpec`, in pods and in templates.
//!
//! Follows `k8s.io/kubernetes/pkg/apis/core/validation/validation.go`, and expects that `pod_defaults` has
//! run. Every rule also applies to init and ephemeral containers, so they cannot bypass a check (compare
//! CVE-2023-2727 and CVE-2023-2728).

use std::collections::BTreeSet;

use orc_base::redact;
use serde_json::Value;

use crate::field::{Causes, Path};
use crate::json::{fields, has, is_non_empty, items, text};
use crate::kinds::pod_defaults::{CONTAINER_FIELDS, PROBE_FIELDS};
use crate::kinds::pod_placement;
use crate::names;
use crate::quantity::Quantity;

/// Kubernetes stores such a pod. It can never start, and its status and Events show the login to every viewer.
const NO_LOGIN: &str = "must not hold a login: use imagePullSecrets";

const HANDLERS: [&str; 4] = ["exec", "httpGet", "tcpSocket", "grpc"];

pub(crate) fn validate(spec: &Value, path: &Path, causes: &mut Causes) {
    let volumes = validate_volumes(spec, &path.child("volumes"), causes);
    let mut names = BTreeSet::new();
    let mut host_ports = BTreeSet::new();
    for container_field in CONTAINER_FIELDS {
        for (index, container) in items(spec, container_field).iter().enumerate() {
            let at = path.child(container_field).index(index);
            validate_container_name(container, &mut names, &at, causes);
            validate_container(container, container_field, &volumes, &at, causes);
            let grace = spec["terminationGracePeriodSeconds"].as_i64().unwrap_or(30);
            let sleep = container["lifecycle"]["preStop"]["sleep"]["seconds"].as_i64();
            if let Some(sleep) = sleep.filter(|sleep| !(0..=grace).contains(sleep)) {
                let message = format!(
                    "must be non-negative and less than terminationGracePeriodSeconds ({grace})"
                );
                causes.invalid(&at.child("lifecycle.preStop.sleep"), sleep, &message);
            }
            validate_ports(
                container,
                spec["hostNetwork"] == true,
                &mut host_ports,
                &at,
                causes,
            );
        }
    }
    validate_security_context(
        &spec["securityContext"],
        &path.child("securityContext"),
        causes,
    );
    pod_placement::validate(spec, path, causes);
    if spec["dnsPolicy"] == "None" && items(&spec["dnsConfig"], "nameservers").is_empty() {
        let message = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        causes.required(&path.child("dnsConfig").child("nameservers"), message);
    }
}

fn validate_container_name<'v>(
    container: &'v Value,
    seen: &mut BTreeSet<&'v str>,
    path: &Path,
    causes: &mut Causes,
) {
    let (name, path) = (text(container, "name"), path.child("name"));
    if !name.is_empty() && !seen.insert(name) {
        causes.duplicate(&path, name);
    }
}

fn validate_container(
    container: &Value,
    container_field: &str,
    volumes: &BTreeSet<&str>,
    path: &Path,
    causes: &mut Causes,
) {
    let image = text(container, "image");
    if redact::image_login(image).is_some() {
        causes.invalid(&path.child("image"), redact::image(image), NO_LOGIN);
    } else if image != image.trim() {
        let message = "must not have leading or trailing whitespace";
        causes.invalid(&path.child("image"), image, message);
    }
    validate_env(container, path, causes);
    validate_mounts(container, volumes, &path.child("volumeMounts"), causes);
    validate_resources(&container["resources"], &path.child("resources"), causes);
    validate_security_context(
        &container["securityContext"],
        &path.child("securityContext"),
        causes,
    );
    let restart_policy = text(container, "restartPolicy");
    let sidecar = container_field == "initContainers" && restart_policy == "Always";
    for probe in PROBE_FIELDS {
        if !has(container, probe) {
            continue;
        }
        let at = path.child(probe);
        match container_field {
            "containers" => validate_probe(probe, &container[probe], &at, causes),
            "initContainers" if sidecar => validate_probe(probe, &container[probe], &at, causes),
            "initContainers" => {
                let message = "may not be set for init containers without restartPolicy=Always";
                causes.forbidden(&at, message);
            }
            _ => causes.forbidden(&at, "cannot be set for an Ephemeral Container"),
        }
    }
    for hook in ["postStart", "preStop"] {
        let hooks = &container["lifecycle"];
        if has(hooks, hook) {
            let at = path.child("lifecycle").child(hook);
            match container_field == "containers" || sidecar {
                true => validate_handler(
                    &hooks[hook],
                    &["exec", "httpGet", "tcpSocket", "sleep"],
                    &at,
                    causes,
                ),
                false => causes.forbidden(&at, "may not be set for this type of container"),
            }
        }
    }
}

fn validate_ports<'v>(
    container: &'v Value,
    host_network: bool,
    used_host_ports: &mut BTreeSet<(i64, &'v str, &'v str)>,
    path: &Path,
    causes: &mut Causes,
) {
    let mut names = BTreeSet::new();
    for (index, entry) in items(container, "ports").iter().enumerate() {
        let at = path.child("ports").index(index);
        let number = entry["containerPort"].as_i64().unwrap_or_default();
        let name = text(entry, "name");
        if !name.is_empty() && !names.insert(name) {
            causes.duplicate(&at.child("name"), name);
        }
        let host = entry["hostPort"].as_i64().unwrap_or_default();
        if host != 0 {
            if host_network && host != number {
                causes.invalid(
                    &at.child("containerPort"),
                    number,
                    "must match `hostPort` when `hostNetwork` is true",
                );
            }
            let binding = (host, text(entry, "protocol"), text(entry, "hostIP"));
            if !used_host_ports.insert(binding) {
                let value = format!("{}/{}/{}", binding.1, binding.2, binding.0);
                causes.duplicate(&at.child("hostPort"), value);
            }
        }
    }
}

fn validate_env(container: &Value, path: &Path, causes: &mut Causes) {
    for (index, variable) in items(container, "env").iter().enumerate() {
        let at = path.child("env").index(index);
        let from = &variable["valueFrom"];
        if !has(variable, "valueFrom") {
            continue;
        }
        let at = at.child("valueFrom");
        if !text(variable, "value").is_empty() {
            causes.invalid(&at, "", "may not be specified when `value` is not empty");
        }
        let sources = [
            "fieldRef",
            "resourceFieldRef",
            "configMapKeyRef",
            "secretKeyRef",
            "fileKeyRef",
        ];
        match sources.iter().filter(|source| has(from, source)).count() {
            0 => causes.invalid(
                &at,
                "",
                "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
            ),
            1 => {}
            _ => causes.invalid(&at, "", "may not have more than one field specified at a time"),
        }
        let field = text(&from["fieldRef"], "fieldPath");
        if !field.is_empty() && !is_downward_api_field(field) {
            let message = "error converting fieldPath: field label not supported";
            causes.invalid(&at.child("fieldRef.fieldPath"), field, message);
        }
    }
    for (index, from) in items(container, "envFrom").iter().enumerate() {
        let at = path.child("envFrom").index(index);
        match (has(from, "configMapRef"), has(from, "secretRef")) {
            (false, false) => {
                causes.invalid(
                    &at,
                    "",
                    "must specify one of: `configMapRef` or `secretRef`",
                );
            }
            (true, true) => {
                causes.invalid(
                    &at,
                    "",
                    "may not have more than one field specified at a time",
                );
            }
            _ => {}
        }
    }
}

fn is_downward_api_field(field: &str) -> bool {
    let plain = [
        "metadata.name",
        "metadata.namespace",
        "metadata.uid",
        "spec.nodeName",
        "spec.serviceAccountName",
        "status.hostIP",
        "status.hostIPs",
        "status.podIP",
        "status.podIPs",
    ];
    plain.contains(&field)
        || field.starts_with("metadata.labels['")
        || field.starts_with("metadata.annotations['")
}

fn validate_mounts(container: &Value, volumes: &BTreeSet<&str>, path: &Path, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (index, mount) in items(container, "volumeMounts").iter().enumerate() {
        let at = path.index(index);
        let (name, mount_path) = (text(mount, "name"), text(mount, "mountPath"));
        if !name.is_empty() && !volumes.contains(name) {
            causes.not_found(&at.child("name"), name);
        }
        if !mount_path.is_empty() && !seen.insert(mount_path) {
            causes.invalid(&at.child("mountPath"), mount_path, "must be unique");
        }
        let propagation = at.child("mountPropagation");
        if mount["mountPropagation"] == "Bidirectional"
            && container["securityContext"]["privileged"] != true
        {
            causes.forbidden(
                &propagation,
                "Bidirectional mount propagation is available only to privileged containers",
            );
        }
        if matches!(text(mount, "recursiveReadOnly"), "Enabled" | "IfPossible")
            && mount["readOnly"] != true
        {
            causes.forbidden(
                &at.child("recursiveReadOnly"),
                "may only be specified when readOnly is true",
            );
        }
        if is_non_empty(mount, "subPath") && is_non_empty(mount, "subPathExpr") {
            let value = text(mount, "subPathExpr");
            causes.invalid(
                &at.child("subPathExpr"),
                value,
                "subPathExpr and subPath are mutually exclusive",
            );
        }
    }
}

fn validate_resources(resources: &Value, path: &Path, causes: &mut Causes) {
    let amount = |value: &Value| {
        value
            .as_str()
            .and_then(|text| text.parse::<Quantity>().ok())
    };
    for (name, request) in fields(resources, "requests") {
        let Some(limit) = amount(&resources["limits"][name.as_str()]) else {
            if name.contains('/') && !name.contains("kubernetes.io/") {
                causes.required(
                    &path.child("limits"),
                    "Limit must be set for non overcommitable resources",
                );
            }
            continue;
        };
        if let Some(request) = amount(request).filter(|request| *request > limit) {
            let message = format!("must be less than or equal to {name} limit of {limit}");
            causes.invalid(&path.child("requests"), request.to_string(), &message);
        }
    }
}

fn validate_security_context(context: &Value, path: &Path, causes: &mut Causes) {
    for (index, sysctl) in items(context, "sysctls").iter().enumerate() {
        let name = text(sysctl, "name");
        let is_segment = |part: &str| names::label(&part.replace('_', "-")).is_empty();
        if name.len() > 253 || !name.split(['.', '/']).all(is_segment) {
            let message = "must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
            causes.invalid(
                &path.child("sysctls").index(index).child("name"),
                name,
                message,
            );
        }
    }
    let seccomp = &context["seccompProfile"];
    // With an empty profile path a container could run unconfined (CVE-2023-2431).
    if seccomp["type"] == "Localhost" && text(seccomp, "localhostProfile").is_empty() {
        let at = path.child("seccompProfile.localhostProfile");
        causes.required(&at, "must be set when seccomp type is Localhost");
    }
    if context["privileged"] == true && context["allowPrivilegeEscalation"] == false {
        causes.invalid(
            path,
            context.clone(),
            "cannot set `allowPrivilegeEscalation` to false and `privileged` to true",
        );
    }
}

fn validate_probe(name: &str, probe: &Value, path: &Path, causes: &mut Causes) {
    validate_handler(probe, &HANDLERS, path, causes);
    if name != "readinessProbe"
        && let Some(number) = probe["successThreshold"]
            .as_i64()
            .filter(|number| *number != 1)
    {
        causes.invalid(&path.child("successThreshold"), number, "must be 1");
    }
}

fn validate_handler(handler: &Value, kinds: &[&str], path: &Path, causes: &mut Causes) {
    let found: Vec<&&str> = kinds.iter().filter(|kind| has(handler, kind)).collect();
    match found.as_slice() {
        [] => causes.required(path, "must specify a handler type"),
        [_] => {}
        [_, second, ..] => {
            causes.forbidden(
                &path.child(second),
                "may not specify more than 1 handler type",
            );
        }
    }
}

fn validate_volumes<'v>(spec: &'v Value, path: &Path, causes: &mut Causes) -> BTreeSet<&'v str> {
    let mut names = BTreeSet::new();
    for (index, volume) in items(spec, "volumes").iter().enumerate() {
        let at = path.index(index);
        let name = text(volume, "name");
        if !name.is_empty() && !names.insert(name) {
            causes.duplicate(&at.child("name"), name);
        }
        let sources: Vec<&String> = volume
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(key, value)| *key != "name" && !value.is_null())
            .map(|(key, _)| key)
            .collect();
        match sources.as_slice() {
            [] => causes.required(&at, "must specify a volume type"),
            [_] => {}
            [_, second, ..] => {
                causes.forbidden(&at.child(second), "may not specify more than 1 volume type");
            }
        }
        validate_volume_source(volume, &at, causes);
    }
    names
}

fn validate_volume_source(volume: &Value, path: &Path, causes: &mut Causes) {
    let image = text(&volume["image"], "reference");
    if redact::image_login(image).is_some() {
        let at = path.child("image").child("reference");
        causes.invalid(&at, redact::image(image), NO_LOGIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::pod_defaults::set_defaults;
    use serde_json::json;

    fn errors(mut spec: Value) -> Vec<String> {
        set_defaults(&mut spec);
        let mut causes = Causes::default();
        let mut pod = crate::Object::new("v1", "Pod", "default", "a");
        pod.set(&["spec"], spec.clone());
        crate::rules::check(&crate::kinds::POD, &pod, &mut causes);
        validate(&spec, &Path::new("spec"), &mut causes);
        causes.into_list().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn reports_field_errors() {
        assert_eq!(errors(json!({})), ["spec.containers: Required value"]);
        let spec = json!({
            "restartPolicy": "Sometimes",
            "containers": [
                { "name": "A", "image": "x", "volumeMounts": [{ "name": "nope", "mountPath": "/x" }] },
                { "name": "b", "ports": [{ "containerPort": 70000 }, { "containerPort": 1, "name": "80" }] },
                { "name": "b", "image": "x", "env": [{ "name": "a=b" }, { "name": "E", "value": "v", "valueFrom": { "secretKeyRef": { "name": "s" } } }] },
                { "name": "d", "image": "x", "resources": { "requests": { "cpu": "2" }, "limits": { "cpu": "1" } },
                  "readinessProbe": {} },
            ],
            "volumes": [{ "name": "v", "emptyDir": {}, "hostPath": { "path": "/a/../b" } }],
            "tolerations": [{ "key": "a", "operator": "Exists", "value": "x" }],
        });
        let text = errors(spec).join("\n");
        for expected in [
            "spec.volumes[0].hostPath: Forbidden: may not specify more than 1 volume type",
            "spec.volumes[0].hostPath.path: Invalid value: \"/a/../b\": must not contain '..'",
            "spec.containers[0].name: Invalid value: \"A\": a lowercase RFC 1123 label",
            "spec.containers[0].volumeMounts[0].name: Not found: \"nope\"",
            "spec.containers[1].image: Required value",
            "spec.containers[1].ports[0].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive",
            "spec.containers[1].ports[1].name: Invalid value: \"80\": must contain at least one letter (a-z)",
            "spec.containers[2].name: Duplicate value: \"b\"",
            "spec.containers[2].env[0].name: Invalid value: \"a=b\"",
            "spec.containers[2].env[1].valueFrom: Invalid value: \"\": may not be specified when `value` is not empty",
            "spec.containers[2].env[1].valueFrom.secretKeyRef.key: Required value",
            "spec.containers[3].resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
            "spec.containers[3].readinessProbe: Required value: must specify a handler type",
            "spec.restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"OnFailure\", \"Never\"",
            "spec.tolerations[0].operator: Invalid value: \"x\": value must be empty when `operator` is 'Exists'",
        ] {
            assert!(text.contains(expected), "{expected}\n--- in\n{text}");
        }
    }

    #[test]
    fn refuses_a_login_in_an_image_without_quoting_it() {
        for image in ["mark@h/a", "a:mark/mark@h/a "] {
            let found = errors(json!({
                "containers": [{ "name": "a", "image": image }],
                "initContainers": [{ "name": "b", "image": image }],
                "volumes": [{ "name": "v", "image": { "reference": image } }],
            }));
            assert_eq!(found.len(), 3, "{found:?}");
            assert!(!found.concat().contains("mark"), "{found:?}");
        }
    }

    #[test]
    fn validates_init_and_ephemeral_containers() {
        for container_field in CONTAINER_FIELDS {
            let mut spec = json!({ "containers": [{ "name": "ok", "image": "x" }] });
            spec[container_field] = json!([{ "name": "ok2", "image": "x", "securityContext": { "seccompProfile": { "type": "Localhost" } } }]);
            let text = errors(spec).join("\n");
            let expected = format!(
                "spec.{container_field}[0].securityContext.seccompProfile.localhostProfile: Required value"
            );
            assert!(text.contains(&expected), "{text}");
        }
    }
}
