//! Warnings about a pod or a pod template.

use std::collections::{HashMap, HashSet};

use orc_kube::json::{has, is_non_empty, items, text};
use orc_kube::names;
use serde_json::Value;

use crate::warnings::collect::{Node, Warnings, node_label_advice};

const BYTES: [&str; 2] = ["memory", "ephemeral-storage"];
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
/// How many ports of one number, or files of one volume, are compared with each other.
const MAX_COMPARED: usize = 1000;

impl Warnings {
    pub(super) fn pod(&mut self, pod: &Node<'_>) {
        let spec = pod.at("spec");
        let containers = ["initContainers", "containers"]
            .map(|list| spec.each(list))
            .concat();
        self.placement(&spec);
        self.annotations(pod, &containers);
        for volume in spec.each("volumes") {
            self.claim_spec(&volume.at("ephemeral.volumeClaimTemplate.spec"));
            self.overlapping_paths(volume.value);
        }
        let (aliases, secrets) = (spec.each("hostAliases"), spec.each("imagePullSecrets"));
        self.duplicates(&aliases, "ip");
        self.duplicates(&secrets, "name");
        for secret in secrets
            .iter()
            .filter(|secret| !is_non_empty(secret.value, "name"))
        {
            self.at(&secret.at("name"), "invalid empty name \"\"");
        }
        for resource in BYTES {
            self.fractional_bytes(&spec.at("overhead").key(resource));
        }
        for container in &containers {
            self.container(container);
        }
        self.ports(&containers);
        spec.each("dnsConfig.nameservers")
            .iter()
            .for_each(|server| self.ip(server));
        aliases.iter().for_each(|alias| self.ip(&alias.at("ip")));
    }

    fn placement(&mut self, spec: &Node<'_>) {
        let selector = spec.at("nodeSelector");
        for key in selector.keys() {
            if let Some(advice) = node_label_advice(key) {
                self.at(&selector.key(key), advice);
            }
        }
        let nodes = spec.at("affinity.nodeAffinity");
        for term in nodes.at(REQUIRED).each("nodeSelectorTerms") {
            self.node_selector_term(&term);
        }
        for weighted in nodes.each(PREFERRED) {
            self.node_selector_term(&weighted.at("preference"));
            for value in weighted.each("preference.matchExpressions[].values") {
                for reason in names::label_value(value.text()) {
                    self.at(&value, format!("{} is invalid, {reason}", value.text()));
                }
            }
        }
        let mut terms = spec.each("topologySpreadConstraints");
        terms
            .iter()
            .for_each(|term| self.node_label(&term.at("topologyKey")));
        for affinity in
            ["affinity.podAffinity", "affinity.podAntiAffinity"].map(|field| spec.at(field))
        {
            terms.extend(affinity.each(REQUIRED));
            terms.extend(
                affinity
                    .each(PREFERRED)
                    .iter()
                    .map(|weighted| weighted.at("podAffinityTerm")),
            );
        }
        for term in terms
            .iter()
            .filter(|term| !has(term.value, "labelSelector"))
        {
            self.at(
                &term.at("labelSelector"),
                "a null labelSelector results in matching no pod",
            );
        }
    }

    fn annotations(&mut self, pod: &Node<'_>, containers: &[Node<'_>]) {
        let annotations = pod.at("metadata.annotations");
        let mut replaced = |key: &str, since: &str, field: &str| {
            self.if_set(
                &annotations.key(key),
                format!("{since}; use the {field:?} field instead"),
            );
        };
        replaced(
            "scheduler.alpha.kubernetes.io/critical-pod",
            "non-functional in v1.16+",
            "priorityClassName",
        );
        for key in [
            "security.alpha.kubernetes.io/sysctls",
            "security.alpha.kubernetes.io/unsafe-sysctls",
        ] {
            replaced(key, "non-functional in v1.11+", "sysctls");
        }
        if !has(pod.at("spec.securityContext").value, "seccompProfile") {
            replaced(
                "seccomp.security.alpha.kubernetes.io/pod",
                "non-functional in v1.27+",
                "seccompProfile",
            );
        }
        for container in containers {
            for (prefix, since, field) in [
                (
                    "container.seccomp.security.alpha.kubernetes.io",
                    "non-functional in v1.27+",
                    "seccompProfile",
                ),
                (
                    "container.apparmor.security.beta.kubernetes.io",
                    "deprecated since v1.30",
                    "appArmorProfile",
                ),
            ] {
                if !has(&container.value["securityContext"], field) {
                    replaced(
                        &format!("{prefix}/{}", text(container.value, "name")),
                        since,
                        field,
                    );
                }
            }
        }
    }

    fn container(&mut self, container: &Node<'_>) {
        for resource in BYTES {
            for list in ["resources.limits", "resources.requests"] {
                self.fractional_bytes(&container.at(list).key(resource));
            }
        }
        let mut seen = HashSet::new();
        for variable in container.each("env") {
            let (name, value) = (text(variable.value, "name"), text(variable.value, "value"));
            let reference = format!("$({name})");
            let extends_earlier = value.contains(&reference) && value != reference;
            if !seen.insert(name) && !extends_earlier {
                self.at(&variable, format!("hides previous definition of {name:?}, which may be dropped when using apply"));
            }
        }
    }

    fn ports(&mut self, containers: &[Node<'_>]) {
        let ports = Vec::from_iter(
            containers
                .iter()
                .flat_map(|container| container.each("ports")),
        );
        let (mut by_number, mut by_name) = (HashMap::new(), HashMap::new());
        let host = |port: &Node<'_>| {
            (
                text(port.value, "hostIP").to_owned(),
                port.value["hostPort"].as_i64().unwrap_or_default(),
            )
        };
        for port in &ports {
            if self.is_full() {
                return;
            }
            let (ip, number) = host(port);
            if !ip.is_empty() && number == 0 {
                self.at(port, "hostIP set without hostPort");
            }
            let key = (
                port.value["containerPort"].as_i64(),
                text(port.value, "protocol"),
            );
            let earlier: &mut Vec<&Node<'_>> = by_number.entry(key).or_default();
            for other in earlier.iter().take(MAX_COMPARED) {
                let (other_ip, other_number) = host(other);
                let relation = if ip == other_ip && number == other_number {
                    "duplicate"
                } else if number == 0 || other_number == 0 {
                    "overlapping"
                } else if number == other_number && ip.is_empty() != other_ip.is_empty() {
                    "dangerously ambiguous"
                } else {
                    continue;
                };
                self.at(
                    port,
                    format!("{relation} port definition with {}", other.path),
                );
            }
            earlier.push(port);
        }
        for port in ports.iter().filter(|port| is_non_empty(port.value, "name")) {
            let name = text(port.value, "name");
            let first = *by_name.entry(name).or_insert(&port.path);
            if *first != port.path {
                self.at(port, format!("duplicate port name {name:?} with {first}, services and probes that select ports by name will use {first}"));
            }
        }
    }

    /// Two files of a volume overlap if one's path is, or is inside, the other's.
    fn overlapping_paths(&mut self, volume: &Value) {
        let name = &volume["name"];
        let (description, files) = if has(volume, "projected") {
            let sources = items(&volume["projected"], "sources");
            if sources
                .iter()
                .any(|source| source.as_object().is_none_or(serde_json::Map::is_empty))
            {
                self.push(format!("volume {name} (Projected) has no sources provided"));
            }
            let files = sources
                .iter()
                .map(source_files)
                .flat_map(|(source, paths)| {
                    paths
                        .into_iter()
                        .map(move |path| (path, format!("{path:?} ({source})")))
                });
            ("Projected".to_owned(), Vec::from_iter(files))
        } else {
            let (source, paths) = source_files(volume);
            (
                source,
                Vec::from_iter(paths.into_iter().map(|path| (path, format!("{path:?}")))),
            )
        };
        let contains = |outer: &str, inner: &str| {
            inner
                .strip_prefix(outer)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        for (index, (path, label)) in files.iter().enumerate().take(MAX_COMPARED) {
            for (other, other_label) in &files[..index] {
                if !self.is_full() && (contains(path, other) || contains(other, path)) {
                    self.push(format!("volume {name} ({description}): overlapping paths: {label} with {other_label}"));
                }
            }
        }
    }
}

/// The description of a volume or of a projected source, and the paths of its files.
fn source_files(source: &Value) -> (String, Vec<&str>) {
    let (description, files) = if let Some(map) = source.get("configMap") {
        (format!("ConfigMap {}", map["name"]), items(map, "items"))
    } else if let Some(secret) = source.get("secret") {
        let name = secret.get("secretName").unwrap_or(&secret["name"]);
        (format!("Secret {name}"), items(secret, "items"))
    } else if let Some(token) = source.get("serviceAccountToken") {
        (
            "ServiceAccountToken".to_owned(),
            std::slice::from_ref(token),
        )
    } else {
        (
            "DownwardAPI".to_owned(),
            items(&source["downwardAPI"], "items"),
        )
    };
    let paths = files
        .iter()
        .map(|file| text(file, "path").trim_end_matches('/'));
    (description, paths.filter(|path| !path.is_empty()).collect())
}
