//! The warnings of each kind.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_kube::field::Path;
use orc_kube::json::{has, is_non_empty, text};
use orc_kube::resources::parse_list;
use orc_kube::{Object, ObjectKind, meta, names};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde_json::Value;

use crate::custom::unknown_formats;
use crate::warnings::collect::{Node, Warnings, node_label_advice};

const STORAGE_CLASS: (&str, &str) = (
    "volume.beta.kubernetes.io/storage-class",
    "deprecated since v1.8; use \"storageClassName\" attribute instead",
);
const MOUNT_OPTIONS: (&str, &str) = (
    "volume.beta.kubernetes.io/mount-options",
    "deprecated since v1.31; use \"mountOptions\" attribute instead",
);
const MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";

const DEPRECATED_VOLUMES: [(&str, &str); 6] = [
    (
        "photonPersistentDisk",
        "deprecated in v1.11, non-functional in v1.16+",
    ),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// The warnings for creating `object`, or for updating it from `old`.
pub(crate) fn for_write(kind: &ObjectKind, object: &Object, old: Option<&Object>) -> Vec<String> {
    if kind.custom {
        return finalizers(object, old);
    }
    let value = object.clone().into_value();
    let root = Node {
        value: &value,
        path: Path::new(""),
    };
    let (spec, annotations) = (root.at("spec"), root.at("metadata.annotations"));
    let mut warnings = Warnings::default();
    if old.is_none() {
        warnings.name(kind, object.name());
    }
    let has_new_spec = old.is_none_or(|old| old.generation() != object.generation());
    match kind.kind {
        "Pod" if old.is_none() => warnings.pod(&root),
        "PodTemplate" if has_new_spec => warnings.pod(&root.at("template")),
        "DaemonSet" | "Deployment" | "ReplicaSet" | "ReplicationController" if has_new_spec => {
            warnings.pod(&spec.at("template"));
        }
        "StatefulSet" => warnings.stateful_set(&spec, has_new_spec),
        "Job" if has_new_spec => warnings.job(&spec),
        "CronJob" if has_new_spec => warnings.job(&spec.at("jobTemplate.spec")),
        "Service" => warnings.service(&root),
        "Endpoints" => {
            for list in ["subsets[].addresses", "subsets[].notReadyAddresses"] {
                root.each(list)
                    .iter()
                    .for_each(|address| warnings.ip(&address.at("ip")));
            }
        }
        "EndpointSlice" => {
            if old.is_none() && value["addressType"] == "FQDN" {
                warnings.push("spec.addressType: FQDN endpoints are deprecated");
            }
            root.each("endpoints[].addresses")
                .iter()
                .for_each(|address| warnings.ip(address));
        }
        "Ingress"
            if old.is_none()
                && !has(spec.value, "ingressClassName")
                && has(annotations.value, "kubernetes.io/ingress.class") =>
        {
            warnings.push("annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead");
        }
        "NetworkPolicy" => {
            for peer in [spec.each("ingress[].from"), spec.each("egress[].to")].concat() {
                warnings.cidr(&peer.at("ipBlock.cidr"));
                peer.each("ipBlock.except")
                    .iter()
                    .for_each(|range| warnings.cidr(range));
            }
        }
        "Node" => {
            warnings.if_set(&spec.at("configSource"), "the feature is removed");
            warnings.if_set(
                &spec.at("externalID"),
                "this field is deprecated, and is unused by Kubernetes",
            );
            spec.each("podCIDRs")
                .iter()
                .for_each(|range| warnings.cidr(range));
        }
        "PersistentVolume" => warnings.volume(&root),
        "PersistentVolumeClaim" => {
            warnings.if_set(&annotations.key(STORAGE_CLASS.0), STORAGE_CLASS.1);
            warnings.claim_spec(&spec);
        }
        "StorageClass" => {
            for key in root
                .each("allowedTopologies[].matchLabelExpressions")
                .iter()
                .map(|term| term.at("key"))
            {
                node_label_advice(key.text())
                    .into_iter()
                    .for_each(|advice| warnings.at(&key, advice));
            }
        }
        "CSIStorageCapacity" => {
            warnings.node_selector_term(&root.at("nodeTopology"));
            let labels = root.at("nodeTopology.matchLabels");
            for key in labels.keys() {
                node_label_advice(key)
                    .into_iter()
                    .for_each(|advice| warnings.at(&labels.at(key), advice));
            }
        }
        "CSIDriver"
            if is_non_empty(spec.value, "tokenRequests")
                && !has(spec.value, "serviceAccountTokenInSecrets")
                && old.is_none_or(|old| {
                    *old.get(&["spec", "tokenRequests"]) != spec.value["tokenRequests"]
                }) =>
        {
            warnings.push("spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible logging of tokens in volume attributes");
        }
        "RuntimeClass" => {
            let selector = root.at("scheduling.nodeSelector");
            selector
                .keys()
                .filter_map(|key| node_label_advice(key))
                .for_each(|advice| warnings.at(&selector, advice));
        }
        "ResourceQuota" if old.is_none() => warnings.quota(spec.value),
        "ResourceSlice" if spec.at("driver").text().contains(char::is_uppercase) => {
            let driver = spec.at("driver");
            warnings.at(
                &driver,
                format!(
                    "driver names should be lowercase; {} contains uppercase characters",
                    driver.value
                ),
            );
        }
        "Secret" if value["type"] == "kubernetes.io/tls" => warnings
            .0
            .extend(key_pair_problem(&value["data"]).map(|problem| format!("tls: {problem}"))),
        "ServiceAccount" if old.is_none_or(|old| old.annotation(MOUNTABLE_SECRETS).is_none()) => {
            let advice = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
            warnings.if_set(&annotations.key(MOUNTABLE_SECRETS), advice);
        }
        "CustomResourceDefinition" if has_new_spec => {
            let known = old.map(unknown_formats).unwrap_or_default();
            for format in unknown_formats(object)
                .iter()
                .filter(|format| !known.contains(format))
            {
                warnings.push(format!("unrecognized format {format:?}"));
            }
        }
        _ => {}
    }
    warnings.0
}

fn finalizers(object: &Object, old: Option<&Object>) -> Vec<String> {
    let known = old.map(Object::finalizers).unwrap_or_default();
    let mut added = object.finalizers();
    added.retain(|name| !known.contains(name) && !meta::is_qualified_finalizer(name));
    added.sort_unstable();
    let warning = |name: &str| {
        let path = if name.contains('.') {
            " including a path (/)"
        } else {
            ""
        };
        format!(
            "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{path} to avoid accidental conflicts with other finalizer writers"
        )
    };
    added.into_iter().map(warning).collect()
}

fn key_pair_problem(data: &Value) -> Option<&'static str> {
    let [certificate, key] = ["tls.crt", "tls.key"]
        .map(|name| BASE64_STANDARD.decode(text(data, name)).unwrap_or_default());
    let Ok(certificate) = CertificateDer::from_pem_slice(&certificate) else {
        return Some("failed to find any PEM data in certificate input");
    };
    let Ok(key) = PrivateKeyDer::from_pem_slice(&key) else {
        return Some("failed to find any PEM data in key input");
    };
    let pair = CertifiedKey::from_der(vec![certificate], key, &orc_tls::provider());
    matches!(pair, Err(rustls::Error::InconsistentKeys(_)))
        .then_some("private key does not match public key")
}

impl Warnings {
    fn name(&mut self, kind: &ObjectKind, name: &str) {
        let usage = match kind.kind {
            "Pod" => "the Pod's hostname",
            "CronJob" | "Deployment" | "Job" | "ReplicaSet" | "ReplicationController" => {
                "Pod names and hostnames"
            }
            _ => return,
        };
        let mut reasons = Vec::from_iter(
            name.contains('.')
                .then(|| "must not contain dots".to_owned()),
        );
        reasons.splice(..0, names::label(&name.replace('.', "-")));
        if !reasons.is_empty() {
            self.push(format!("metadata.name: this is used in {usage}, which can result in surprising behavior; a DNS label is recommended: [{}]", reasons.join(" ")));
        }
    }

    fn stateful_set(&mut self, spec: &Node<'_>, has_new_spec: bool) {
        if has_new_spec {
            self.pod(&spec.at("template"));
        }
        for Node { value, path } in spec.each("volumeClaimTemplates") {
            self.claim_spec(&Node {
                value: &value["spec"],
                path,
            });
        }
        let limit = spec.at("revisionHistoryLimit");
        if limit.value.as_i64().is_some_and(i64::is_negative) {
            self.at(
                &limit,
                "a negative value retains all historical revisions; a value >= 0 is recommended",
            );
        }
    }

    fn job(&mut self, spec: &Node<'_>) {
        let exceeds = |field: &str, limit| spec.value[field].as_i64() > Some(limit);
        if spec.value["completionMode"] == "Indexed"
            && exceeds("completions", 100_000)
            && exceeds("parallelism", 10_000)
        {
            self.at(spec, "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail");
        }
        self.pod(&spec.at("template"));
    }

    fn service(&mut self, service: &Node<'_>) {
        let (spec, hints) = (
            service.at("spec"),
            "service.kubernetes.io/topology-aware-hints",
        );
        if has(service.at("metadata.annotations").value, hints) {
            self.push(format!("annotation {hints} is deprecated, please use service.kubernetes.io/topology-mode instead"));
        }
        spec.each("clusterIPs")
            .iter()
            .for_each(|address| self.ip(address));
        if spec.value["clusterIP"] == "None" {
            if is_non_empty(spec.value, "loadBalancerIP") {
                self.push("spec.loadBalancerIP is ignored for headless services");
            }
            if spec.value["sessionAffinity"] == "ClientIP" {
                self.push("spec.SessionAffinity is ignored for headless services");
            }
        }
        self.ip(&spec.at("loadBalancerIP"));
        spec.each("loadBalancerSourceRanges")
            .iter()
            .for_each(|range| self.cidr(range));
        if spec.value["type"] != "ExternalName" && is_non_empty(spec.value, "externalName") {
            self.push("spec.externalName is ignored when spec.type is not \"ExternalName\"");
        }
        if spec.value["trafficDistribution"] == "PreferClose" {
            self.push(
                "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
            );
        }
    }

    fn volume(&mut self, volume: &Node<'_>) {
        for (key, advice) in [STORAGE_CLASS, MOUNT_OPTIONS] {
            self.if_set(&volume.at("metadata.annotations").key(key), advice);
        }
        let policy = volume.at("spec.persistentVolumeReclaimPolicy");
        if policy.text() == "Recycle" {
            self.at(&policy, "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.");
        }
        for term in volume.each("spec.nodeAffinity.required.nodeSelectorTerms") {
            self.node_selector_term(&term);
        }
        for (field, message) in DEPRECATED_VOLUMES {
            self.if_set(&volume.at("spec").at(field), message);
        }
    }

    fn quota(&mut self, spec: &Value) {
        let hard = parse_list(spec, "hard");
        for resource in ["cpu", "memory", "storage", "ephemeral-storage"] {
            let short = hard
                .get_key_value(resource)
                .filter(|_| matches!(resource, "cpu" | "memory"));
            if let Some((name, request)) = hard
                .get_key_value(&format!("requests.{resource}"))
                .or(short)
                && let Some(limit) = hard
                    .get(&format!("limits.{resource}"))
                    .filter(|limit| request > *limit)
            {
                self.push(format!("ResourceQuota {name} ({request}) should be less than limits.{resource} ({limit})"));
            }
        }
    }
}
