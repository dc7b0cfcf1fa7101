//! Pod Security admission: enforces the level in a namespace's label, always in its `latest` version.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_kube::kinds::{NAMESPACE, POD};
use orc_kube::{Object, Result, Target};
use orc_store::Consistency;
use orc_swarm::keys::EXTRAS;
use serde_json::Value;

use crate::auth::decision::{ADAPTER, SESSION};
use crate::local::admission::extras;
use crate::local::admission::request::{Plugin, Request};

pub(super) const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
const WARN: &str = "pod-security.kubernetes.io/warn";
const LEVELS: [&str; 3] = ["privileged", "baseline", "restricted"];
const APPARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
const SYSCTLS: &str = "kernel.shm_rmid_forced net.ipv4.ip_local_port_range net.ipv4.ip_local_reserved_ports \
    net.ipv4.ip_unprivileged_port_start net.ipv4.ping_group_range net.ipv4.tcp_fin_timeout net.ipv4.tcp_keepalive_intvl \
    net.ipv4.tcp_keepalive_probes net.ipv4.tcp_keepalive_time net.ipv4.tcp_rmem net.ipv4.tcp_syncookies net.ipv4.tcp_wmem";
const SELINUX_TYPES: &str = "container_t container_init_t container_kvm_t container_engine_t";
const VOLUMES: &str = "name configMap csi downwardAPI emptyDir ephemeral image persistentVolumeClaim projected secret";
const PROFILES: &str = "RuntimeDefault Localhost";
const HANDLERS: [&str; 5] = [
    "/livenessProbe",
    "/readinessProbe",
    "/startupProbe",
    "/lifecycle/postStart",
    "/lifecycle/preStop",
];

pub(super) struct PodSecurity;

#[async_trait]
impl Plugin for PodSecurity {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind == &POD || request.kind == &NAMESPACE
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        if request.kind == &NAMESPACE {
            let is_new = request
                .old
                .is_none_or(|old| old.label(ENFORCE) != object.label(ENFORCE));
            return match object.label(ENFORCE) {
                Some(level) if is_new && !LEVELS.contains(&level) => request.forbid(
                    object,
                    &format!("label {ENFORCE} must be one of {}", LEVELS.join(", ")),
                ),
                Some(level) if is_new => warn_of_existing_pods(request, object.name(), level).await,
                _ => Ok(()),
            };
        }
        if request.old.is_some_and(|old| is_same(old, object)) {
            return Ok(());
        }
        let namespace = request
            .objects
            .get(&Target::new(&NAMESPACE, "", object.namespace()), "")
            .await?;
        if let Some(violation_message) = violation(namespace.label(ENFORCE), object) {
            return request.forbid(object, &format!("violates {violation_message}"));
        }
        if let Some(violation_message) = violation(namespace.label(WARN), object) {
            request.warn(format!("would violate {violation_message}"));
        }
        Ok(())
    }
}

/// Whether an update leaves alone what affects security. A pod that predates the level keeps running.
pub(super) fn is_same(old: &Object, new: &Object) -> bool {
    old.annotation(EXTRAS) == new.annotation(EXTRAS)
        && apparmor_annotations(old).eq(apparmor_annotations(new))
        && containers(old).eq(containers(new))
}

/// Emits one warning per distinct set of violations, worded as in kube-apiserver.
async fn warn_of_existing_pods(request: &Request<'_>, namespace: &str, level: &str) -> Result<()> {
    let pods = request
        .cluster
        .list_stored(&POD, namespace, Consistency::Latest)
        .await?;
    let mut groups = BTreeMap::<String, Vec<&str>>::new();
    for pod in &pods {
        if let Some((_, checks)) = failed_checks(Some(level), pod) {
            groups.entry(checks).or_default().push(pod.name());
        }
    }
    if !groups.is_empty() {
        request.warn(format!("existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{level}:latest\""));
    }
    for (checks, names) in groups {
        let others = match names.len() - 1 {
            0 => String::new(),
            1 => " (and 1 other pod)".to_owned(),
            count => format!(" (and {count} other pods)"),
        };
        request.warn(format!("{}{others}: {checks}", names[0]));
    }
    Ok(())
}

/// Describes the checks of `level` that the pod fails, if any.
pub(super) fn violation(level: Option<&str>, pod: &Object) -> Option<String> {
    failed_checks(level, pod)
        .map(|(level, checks)| format!("PodSecurity \"{level}:latest\": {checks}"))
}

fn failed_checks(level: Option<&str>, pod: &Object) -> Option<(&'static str, String)> {
    let level = match level? {
        "privileged" => return None,
        "baseline" => "baseline",
        _ => "restricted",
    };
    let stricter = restricted(pod)
        .into_iter()
        .filter(|_| level == "restricted");
    let checks = baseline(pod)
        .into_iter()
        .chain(extras::baseline(pod))
        .chain(stricter);
    let violations: Vec<String> = checks
        .filter(|(_, violated)| *violated)
        .map(|(name, _)| match name {
            extras::HOST_ACCESS => format!("{name} ({})", extras::host_access(pod).join(", ")),
            _ => name.to_owned(),
        })
        .collect();
    (!violations.is_empty()).then(|| (level, violations.join(", ")))
}

/// Warns about a workload's pod template. Enforcement applies to the pods.
pub(super) struct TemplateSecurity;

#[async_trait]
impl Plugin for TemplateSecurity {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.user.is_some()
            && request.subresource.is_empty()
            && matches!(request.kind.group, "apps" | "batch")
    }

    async fn validate(&self, request: &Request<'_>, workload: &Object) -> Result<()> {
        let template = workload
            .at(&["spec", "jobTemplate", "spec", "template"])
            .or_else(|| workload.at(&["spec", "template"]));
        let Some(mut pod) = template.and_then(|template| Object::from_value(template.clone()).ok())
        else {
            return Ok(());
        };
        pod.set(&["metadata", "namespace"], workload.namespace());
        let namespace = request
            .objects
            .get(&Target::new(&NAMESPACE, "", workload.namespace()), "")
            .await
            .unwrap_or_default();
        // `orc up` and Marathon would otherwise stop tasks for pods that are never created.
        let enforced = match request.user {
            Some(user) if user.extra.contains_key(SESSION) => {
                namespace.label(ENFORCE).or(Some("baseline"))
            }
            Some(user) if user.extra.contains_key(ADAPTER) => namespace.label(ENFORCE),
            _ => None,
        };
        if request
            .old
            .is_none_or(|old| old.at(&["spec", "template"]) != template)
            && let Some(violation_message) = violation(enforced, &pod)
        {
            return request.forbid(workload, &format!("violates {violation_message}"));
        }
        if let Some(violation_message) =
            violation(namespace.label(WARN).or(namespace.label(ENFORCE)), &pod)
        {
            request.warn(format!("would violate {violation_message}"));
        }
        Ok(())
    }
}

fn containers(pod: &Object) -> impl Iterator<Item = &Value> {
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    lists.into_iter().flat_map(|list| pod.list(&["spec", list]))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn keys(object: &Value) -> impl Iterator<Item = &str> {
    let members = object.as_object().into_iter().flatten();
    members
        .filter(|(_, value)| !value.is_null())
        .map(|(key, _)| key.as_str())
}

fn is_in(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|item| item == word)
}

pub(super) fn is_safe_sysctl(name: &str) -> bool {
    SYSCTLS.split(' ').any(|safe| safe == name)
}

/// Whether `value` is a non-empty string that is not in `allowed`.
fn is_disallowed(value: &Value, allowed: &str) -> bool {
    value
        .as_str()
        .is_some_and(|text| !text.is_empty() && !is_in(allowed, text))
}

fn apparmor_annotations(pod: &Object) -> impl Iterator<Item = (&str, &str)> {
    pod.annotations()
        .into_iter()
        .filter(|(key, _)| key.starts_with(APPARMOR))
}

/// The name of each check, and whether the pod violates it.
fn baseline(pod: &Object) -> [(&'static str, bool); 11] {
    let spec = pod.at(&["spec"]).unwrap_or(&Value::Null);
    let contexts = || {
        containers(pod)
            .chain([spec])
            .map(|item| &item["securityContext"])
    };
    let handlers = || {
        containers(pod)
            .flat_map(|container| HANDLERS.iter().filter_map(|path| container.pointer(path)))
    };
    let mut ports = containers(pod).flat_map(|container| items(&container["ports"]));
    let mut added = contexts().flat_map(|context| items(&context["capabilities"]["add"]));
    let is_custom = |label: &Value| {
        is_disallowed(&label["type"], SELINUX_TYPES)
            || is_disallowed(&label["user"], "")
            || is_disallowed(&label["role"], "")
    };
    [
        (
            "forbidden AppArmor profile",
            contexts().any(|context| is_disallowed(&context["appArmorProfile"]["type"], PROFILES))
                || apparmor_annotations(pod).any(|(_, profile)| {
                    !matches!(profile, "" | "runtime/default") && !profile.starts_with("localhost/")
                }),
        ),
        (
            "non-default capabilities",
            added.any(|name| is_disallowed(name, CAPABILITIES)),
        ),
        (
            "host namespaces",
            ["hostNetwork", "hostPID", "hostIPC"]
                .iter()
                .any(|field| spec[field] == true),
        ),
        (
            "hostPath volumes",
            items(&spec["volumes"]).any(|volume| !volume["hostPath"].is_null()),
        ),
        (
            "hostPort",
            ports.any(|port| port["hostPort"].as_i64().is_some_and(|number| number != 0)),
        ),
        (
            "probe or lifecycle host",
            handlers().any(|item| {
                is_disallowed(&item["httpGet"]["host"], "")
                    || is_disallowed(&item["tcpSocket"]["host"], "")
            }),
        ),
        (
            "privileged",
            contexts().any(|context| context["privileged"] == true),
        ),
        (
            "procMount",
            contexts().any(|context| is_disallowed(&context["procMount"], "Default")),
        ),
        (
            "seLinuxOptions",
            contexts().any(|context| is_custom(&context["seLinuxOptions"])),
        ),
        (
            "seccompProfile",
            contexts().any(|context| is_disallowed(&context["seccompProfile"]["type"], PROFILES)),
        ),
        (
            "forbidden sysctls",
            items(&spec["securityContext"]["sysctls"])
                .any(|item| !is_safe_sysctl(orc_kube::json::text(item, "name"))),
        ),
    ]
}

fn restricted(pod: &Object) -> [(&'static str, bool); 7] {
    let pod_context = pod.at(&["spec", "securityContext"]).unwrap_or(&Value::Null);
    let contexts = || containers(pod).map(|container| &container["securityContext"]);
    let effective = |field: &'static str| {
        contexts().map(move |context| {
            if context[field].is_null() {
                &pod_context[field]
            } else {
                &context[field]
            }
        })
    };
    let is_confined = |capabilities: &Value| {
        items(&capabilities["drop"]).any(|name| name == "ALL")
            && items(&capabilities["add"]).all(|name| name == "NET_BIND_SERVICE")
    };
    [
        (
            "allowPrivilegeEscalation != false",
            contexts().any(|context| context["allowPrivilegeEscalation"] != false),
        ),
        (
            "unrestricted capabilities",
            !contexts().all(|context| is_confined(&context["capabilities"])),
        ),
        (
            "restricted volume types",
            pod.list(&["spec", "volumes"])
                .iter()
                .flat_map(keys)
                .any(|key| !is_in(VOLUMES, key)),
        ),
        (
            "runAsNonRoot != true",
            pod_context["runAsNonRoot"] == false
                || effective("runAsNonRoot").any(|value| *value != true),
        ),
        (
            "runAsUser=0",
            contexts()
                .chain([pod_context])
                .any(|context| context["runAsUser"] == 0),
        ),
        (
            "seccompProfile",
            effective("seccompProfile").any(Value::is_null),
        ),
        ("user in orc.dev/extras", extras::sets_user(pod)),
    ]
}
