//! Validation of `PodSpec`, in pods and in templates.
//!
//! Follows `k8s.io/kubernetes/pkg/apis/core/validation/validation.go`, and expects that `pod_defaults` has
//! run. Every rule also applies to init and ephemeral containers, so they cannot bypass a check (compare
//! CVE-2023-2727 and CVE-2023-2728).

use std::collections::BTreeSet;

use orc_base::redact;
use serde_json::Value;

use crate::field::{Causes, Path};
use crate::json::{fields, has, is_non_empty, items, text};
use crate::kinds::checks::{
    one_of, validate_ip, validate_non_negative, validate_port, validate_port_num_or_name,
};
use crate::kinds::pod_defaults::{CONTAINER_FIELDS, PROBE_FIELDS};
use crate::kinds::pod_placement;
use crate::names;
use crate::quantity::Quantity;

/// Kubernetes stores such a pod. It can never start, and its status and Events show the login to every viewer.
const NO_LOGIN: &str = "must not hold a login: use imagePullSecrets";

const HANDLERS: [&str; 4] = ["exec", "httpGet", "tcpSocket", "grpc"];

pub(crate) fn validate(spec: &Value, path: &Path, causes: &mut Causes) {
    let volumes = validate_volumes(spec, &path.child("volumes"), causes);
    if items(spec, "containers").is_empty() {
        causes.required(&path.child("containers"), "");
    }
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
    one_of(
        &spec["restartPolicy"],
        &["Always", "OnFailure", "Never"],
        &path.child("restartPolicy"),
        causes,
    );
    one_of(
        &spec["dnsPolicy"],
        &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"],
        &path.child("dnsPolicy"),
        causes,
    );
    validate_non_negative(
        &spec["terminationGracePeriodSeconds"],
        &path.child("terminationGracePeriodSeconds"),
        causes,
    );
    if let Some(seconds) = spec["activeDeadlineSeconds"]
        .as_i64()
        .filter(|seconds| *seconds < 1)
    {
        let message = "must be between 1 and 2147483647, inclusive";
        causes.invalid(&path.child("activeDeadlineSeconds"), seconds, message);
    }
    for (field, check) in [
        ("nodeName", names::subdomain as fn(&str) -> Vec<String>),
        ("serviceAccountName", names::subdomain),
        ("hostname", names::label),
        ("subdomain", names::label),
    ] {
        let name = text(spec, field);
        if !name.is_empty() {
            for message in check(name) {
                causes.invalid(&path.child(field), name, &message);
            }
        }
    }
    crate::meta::validate_labels(
        spec.get("nodeSelector"),
        &path.child("nodeSelector"),
        causes,
    );
    validate_security_context(
        &spec["securityContext"],
        &path.child("securityContext"),
        causes,
    );
    pod_placement::validate(spec, path, causes);
    for (index, server) in items(&spec["dnsConfig"], "nameservers").iter().enumerate() {
        let at = path.child("dnsConfig.nameservers").index(index);
        validate_ip(server.as_str().unwrap_or_default(), &at, causes);
    }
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
    if name.is_empty() {
        return causes.required(&path, "");
    }
    causes.check(&path, name, names::label(name));
    if !seen.insert(name) {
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
    if image.is_empty() {
        causes.required(&path.child("image"), "");
    } else if redact::image_login(image).is_some() {
        causes.invalid(&path.child("image"), redact::image(image), NO_LOGIN);
    } else if image != image.trim() {
        let message = "must not have leading or trailing whitespace";
        causes.invalid(&path.child("image"), image, message);
    }
    one_of(
        &container["imagePullPolicy"],
        &["Always", "IfNotPresent", "Never"],
        &path.child("imagePullPolicy"),
        causes,
    );
    one_of(
        &container["terminationMessagePolicy"],
        &["File", "FallbackToLogsOnError"],
        &path.child("terminationMessagePolicy"),
        causes,
    );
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
        match number {
            0 => causes.required(&at.child("containerPort"), ""),
            number => validate_port(number, &at.child("containerPort"), causes),
        }
        let name = text(entry, "name");
        if !name.is_empty() {
            causes.check(&at.child("name"), name, names::port_name(name));
            if !names.insert(name) {
                causes.duplicate(&at.child("name"), name);
            }
        }
        one_of(
            &entry["protocol"],
            &["SCTP", "TCP", "UDP"],
            &at.child("protocol"),
            causes,
        );
        let host = entry["hostPort"].as_i64().unwrap_or_default();
        if host != 0 {
            validate_port(host, &at.child("hostPort"), causes);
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
        let name = text(variable, "name");
        match name {
            "" => causes.required(&at.child("name"), ""),
            name => {
                causes.check(&at.child("name"), name, names::env_name(name));
            }
        }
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
        for source in ["configMapKeyRef", "secretKeyRef"] {
            if has(from, source) {
                validate_key_ref(&from[source], &at.child(source), causes);
            }
        }
        let field = text(&from["fieldRef"], "fieldPath");
        if has(from, "fieldRef") && !is_downward_api_field(field) {
            let path = at.child("fieldRef").child("fieldPath");
            match field {
                "" => causes.required(&path, ""),
                field => causes.invalid(
                    &path,
                    field,
                    "error converting fieldPath: field label not supported",
                ),
            }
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

fn validate_key_ref(key_ref: &Value, path: &Path, causes: &mut Causes) {
    for field in ["name", "key"] {
        if text(key_ref, field).is_empty() {
            causes.required(&path.child(field), "");
        }
    }
    let key = text(key_ref, "key");
    if !key.is_empty() {
        causes.check(&path.child("key"), key, names::config_key(key));
    }
}

fn validate_mounts(container: &Value, volumes: &BTreeSet<&str>, path: &Path, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (index, mount) in items(container, "volumeMounts").iter().enumerate() {
        let at = path.index(index);
        match text(mount, "name") {
            "" => causes.required(&at.child("name"), ""),
            name if !volumes.contains(name) => causes.not_found(&at.child("name"), name),
            _ => {}
        }
        match text(mount, "mountPath") {
            "" => causes.required(&at.child("mountPath"), ""),
            mount_path if !seen.insert(mount_path) => {
                causes.invalid(&at.child("mountPath"), mount_path, "must be unique");
            }
            _ => {}
        }
        for field in ["subPath", "subPathExpr"] {
            let sub_path = text(mount, field);
            validate_relative_path(sub_path, &at.child(field), causes);
        }
        let propagation = at.child("mountPropagation");
        one_of(
            &mount["mountPropagation"],
            &["Bidirectional", "HostToContainer", "None"],
            &propagation,
            causes,
        );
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

/// Checks for a relative path without `..`.
fn validate_relative_path(path: &str, at: &Path, causes: &mut Causes) {
    if path.starts_with('/') {
        causes.invalid(at, path, "must be a relative path");
    }
    if path.split('/').any(|part| part == "..") {
        causes.invalid(at, path, "must not contain '..'");
    }
}

fn validate_resources(resources: &Value, path: &Path, causes: &mut Causes) {
    let amount = |value: &Value| {
        value
            .as_str()
            .and_then(|text| text.parse::<Quantity>().ok())
    };
    for list in ["limits", "requests"] {
        for (name, value) in fields(resources, list) {
            let at = path.child(list).key(name);
            causes.check(&at, name, names::qualified(name));
            let standard = ["cpu", "memory", "ephemeral-storage"].contains(&name.as_str())
                || name.starts_with("hugepages-");
            if !name.contains('/') && !standard {
                causes.invalid(
                    &at,
                    name.as_str(),
                    "must be a standard resource for containers",
                );
            }
            if amount(value).is_some_and(|amount| amount.nanos() < 0) {
                causes.invalid(&at, value.clone(), "must be greater than or equal to 0");
            }
        }
    }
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
    for field in ["runAsUser", "runAsGroup", "fsGroup"] {
        if let Some(id) = context[field]
            .as_i64()
            .filter(|id| i32::try_from(*id).is_err() || *id < 0)
        {
            causes.invalid(
                &path.child(field),
                id,
                "must be between 0 and 2147483647, inclusive",
            );
        }
    }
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
    if has(context, "seccompProfile") {
        let at = path.child("seccompProfile");
        match text(seccomp, "type") {
            "" => causes.required(&at.child("type"), ""),
            // With an empty profile path a container could run unconfined (CVE-2023-2431).
            "Localhost" if text(seccomp, "localhostProfile").is_empty() => {
                causes.required(
                    &at.child("localhostProfile"),
                    "must be set when seccomp type is Localhost",
                );
            }
            _ => one_of(
                &seccomp["type"],
                &["Localhost", "RuntimeDefault", "Unconfined"],
                &at.child("type"),
                causes,
            ),
        }
        validate_relative_path(
            text(seccomp, "localhostProfile"),
            &at.child("localhostProfile"),
            causes,
        );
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
    for field in [
        "initialDelaySeconds",
        "timeoutSeconds",
        "periodSeconds",
        "successThreshold",
        "failureThreshold",
    ] {
        validate_non_negative(&probe[field], &path.child(field), causes);
    }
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
        [] => return causes.required(path, "must specify a handler type"),
        [_] => {}
        [_, second, ..] => {
            causes.forbidden(
                &path.child(second),
                "may not specify more than 1 handler type",
            );
        }
    }
    if has(handler, "exec") && items(&handler["exec"], "command").is_empty() {
        causes.required(&path.child("exec").child("command"), "");
    }
    for kind in ["httpGet", "tcpSocket"] {
        if has(handler, kind) {
            validate_port_num_or_name(
                &handler[kind]["port"],
                &path.child(kind).child("port"),
                causes,
            );
        }
    }
    if has(handler, "httpGet") {
        one_of(
            &handler["httpGet"]["scheme"],
            &["HTTP", "HTTPS"],
            &path.child("httpGet").child("scheme"),
            causes,
        );
    }
}

fn validate_volumes<'v>(spec: &'v Value, path: &Path, causes: &mut Causes) -> BTreeSet<&'v str> {
    let mut names = BTreeSet::new();
    for (index, volume) in items(spec, "volumes").iter().enumerate() {
        let at = path.index(index);
        let name = text(volume, "name");
        if name.is_empty() {
            causes.required(&at.child("name"), "");
        } else {
            causes.check(&at.child("name"), name, names::label(name));
            if !names.insert(name) {
                causes.duplicate(&at.child("name"), name);
            }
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
    if has(volume, "hostPath") {
        let at = path.child("hostPath").child("path");
        match text(&volume["hostPath"], "path") {
            "" => causes.required(&at, ""),
            file_path if file_path.split('/').any(|part| part == "..") => {
                causes.invalid(&at, file_path, "must not contain '..'");
            }
            _ => {}
        }
    }
    let types = [
        "",
        "BlockDevice",
        "CharDevice",
        "Directory",
        "DirectoryOrCreate",
        "File",
        "FileOrCreate",
        "Socket",
    ];
    one_of(
        &volume["hostPath"]["type"],
        &types,
        &path.child("hostPath.type"),
        causes,
    );
    for (index, source) in items(&volume["projected"], "sources").iter().enumerate() {
        let seconds = source["serviceAccountToken"]["expirationSeconds"].as_i64();
        if let Some(seconds) = seconds.filter(|seconds| *seconds < 600) {
            let at = path
                .child("projected.sources")
                .index(index)
                .child("serviceAccountToken.expirationSeconds");
            causes.invalid(
                &at,
                seconds,
                "may not specify a duration less than 10 minutes",
            );
        }
    }
    for (source, name) in [("secret", "secretName"), ("configMap", "name")] {
        if has(volume, source) {
            let at = path.child(source);
            if text(&volume[source], name).is_empty() {
                causes.required(&at.child(name), "");
            }
            for (index, item) in items(&volume[source], "items").iter().enumerate() {
                let at = at.child("items").index(index);
                if text(item, "key").is_empty() {
                    causes.required(&at.child("key"), "");
                }
                match text(item, "path") {
                    "" => causes.required(&at.child("path"), ""),
                    file_path => validate_relative_path(file_path, &at.child("path"), causes),
                }
            }
            validate_file_mode(
                &volume[source]["defaultMode"],
                &at.child("defaultMode"),
                causes,
            );
        }
    }
}

fn validate_file_mode(value: &Value, path: &Path, causes: &mut Causes) {
    if let Some(mode) = value.as_i64().filter(|mode| !(0..=0o777).contains(mode)) {
        let message = "must be a number between 0 and 0777 (octal), both inclusive";
        causes.invalid(path, mode, message);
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
