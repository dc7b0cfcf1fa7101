//! The checks that compare distant fields, which `rules.txt` cannot express.

use orc_kube::field::{Causes, Path};
use orc_kube::json::{has, items, text};
use orc_kube::kinds::{POD, STATEFUL_SET};
use orc_kube::resources::parse_list;
use orc_kube::{ObjectKind, names};
use serde_json::Value;

use crate::fields::normalize::container_total;
use orc_kube::messages::message;

/// Above this number of completions, a Job with a backoff limit per index must limit its failed indexes.
const MAX_INDEXES: i64 = 100_000;

struct Check<'a>(&'a mut Causes);

pub(super) fn check(
    kind: &ObjectKind,
    type_name: &str,
    value: &Value,
    path: &Path,
    causes: &mut Causes,
) {
    let mut check = Check(causes);
    match type_name {
        "PodSpec" => {
            check.pod_resources(value, &path.child("resources"));
            for list in ["containers", "initContainers"] {
                for (container, path) in each(value, list, path) {
                    check.container(kind, value, container, &path);
                    check.that(
                        list == "containers" || container["restartPolicy"] == "Always",
                        container,
                        &path,
                        "lifecycle",
                        "may not be set for init containers without restartPolicy=Always",
                    );
                }
            }
            check.that(
                kind != &POD || has(value, "runtimeClassName"),
                value,
                path,
                "overhead",
                "may only be set by a RuntimeClass",
            );
        }
        "ResourceRequirements" => {
            let limits = parse_list(value, "limits");
            for (name, request) in parse_list(value, "requests") {
                let is_extended = name.contains('/') && !name.contains("kubernetes.io/");
                let is_valid = !is_extended
                    || (limits.get(&name) == Some(&request) && request.millis() % 1000 == 0);
                check.that(
                    is_valid,
                    &value["requests"],
                    &path.child("requests"),
                    &name,
                    "must be an integer, and equal to the limit",
                );
            }
        }
        "ResourceFieldSelector" => {
            let units = if text(value, "resource").ends_with(".cpu") {
                "0 1m 1"
            } else {
                "0 1 1k 1M 1G 1T 1P 1E 1Ki 1Mi 1Gi 1Ti 1Pi 1Ei"
            };
            check.that(
                units.split(' ').any(|unit| value["divisor"] == unit),
                value,
                path,
                "divisor",
                &format!("must be one of {units}"),
            );
        }
        "NodeSelectorRequirement" if matches!(text(value, "operator"), "Gt" | "Lt") => check.that(
            items(value, "values").len() == 1,
            value,
            path,
            "values",
            "must be a single value when `operator` is Gt or Lt",
        ),
        "ImageVolumeSource" if kind == &POD && !has(value, "reference") => {
            check.0.required(&path.child("reference"), "");
        }
        "JobSpec" => check.job(value, path),
        "PersistentVolumeSource" => {
            let sources = message("core.v1.PersistentVolumeSource")
                .into_iter()
                .flat_map(|source| source.fields.values());
            if sources
                .filter_map(|field| field.name)
                .filter(|name| has(value, name))
                .count()
                != 1
            {
                check
                    .0
                    .required(path, "must specify exactly one volume type");
            }
        }
        "Subject" if value["kind"] == "ServiceAccount" => {
            let name = text(value, "name");
            check
                .0
                .check(&path.child("name"), name, names::subdomain(name));
        }
        _ => {}
    }
}

/// Compares the spec of an update with the stored one.
pub(super) fn check_update(kind: &ObjectKind, new: &Value, old: &Value, causes: &mut Causes) {
    let (field, may_change, error) = match kind.kind {
        "Job" => (
            "completions",
            new["completions"] == new["parallelism"],
            "can only be modified in tandem with spec.parallelism",
        ),
        "Service" => (
            "healthCheckNodePort",
            !has(old, "healthCheckNodePort"),
            "field is immutable",
        ),
        _ => return,
    };
    Check(causes).that(
        may_change || new[field] == old[field],
        new,
        &Path::new("spec"),
        field,
        error,
    );
}

fn each<'a>(
    parent: &'a Value,
    list: &str,
    path: &Path,
) -> impl Iterator<Item = (&'a Value, Path)> + use<'a> {
    let path = path.child(list);
    items(parent, list)
        .iter()
        .enumerate()
        .map(move |(index, item)| (item, path.index(index)))
}

fn named<'a>(parent: &'a Value, list: &str, name: &Value) -> &'a Value {
    items(parent, list)
        .iter()
        .find(|item| item["name"] == *name)
        .unwrap_or_default()
}

impl Check<'_> {
    /// Reports a dotted `field` of `parent` if it is set and not valid.
    fn that(&mut self, is_valid: bool, parent: &Value, path: &Path, field: &str, error: &str) {
        let value = parent
            .get(field)
            .unwrap_or_else(|| field.split('.').fold(parent, |value, key| &value[key]));
        if !is_valid && !value.is_null() {
            self.0.invalid(&path.child(field), value.clone(), error);
        }
    }

    fn container(&mut self, kind: &ObjectKind, pod: &Value, container: &Value, path: &Path) {
        self.that(
            false,
            container,
            path,
            "readinessProbe.terminationGracePeriodSeconds",
            "must not be set for readiness probes",
        );
        let sleep = container["lifecycle"]["postStart"]["sleep"]["seconds"].as_i64();
        self.that(
            sleep <= pod["terminationGracePeriodSeconds"].as_i64(),
            container,
            path,
            "lifecycle.postStart.sleep.seconds",
            "must not exceed terminationGracePeriodSeconds",
        );
        self.that(
            container["securityContext"]["procMount"] != "Unmasked" || pod["hostUsers"] == false,
            container,
            path,
            "securityContext.procMount",
            "`hostUsers` must be false to use `Unmasked`",
        );
        for (policy, path) in each(container, "resizePolicy", path) {
            self.that(
                pod["restartPolicy"] != "Never" || policy["restartPolicy"] == "NotRequired",
                policy,
                &path,
                "restartPolicy",
                "must be NotRequired when the pod's `restartPolicy` is Never",
            );
        }
        for (claim, path) in each(&container["resources"], "claims", &path.child("resources")) {
            self.that(
                named(pod, "resourceClaims", &claim["name"]).is_object(),
                claim,
                &path,
                "name",
                "must be one of the names in `resourceClaims`",
            );
        }
        for (variable, path) in each(container, "env", path) {
            let volume = named(
                pod,
                "volumes",
                &variable["valueFrom"]["fileKeyRef"]["volumeName"],
            );
            self.that(
                has(volume, "emptyDir"),
                variable,
                &path,
                "valueFrom.fileKeyRef.volumeName",
                "must name an emptyDir volume",
            );
        }
        for (device, path) in each(container, "volumeDevices", path) {
            let volume = named(pod, "volumes", &device["name"]);
            self.that(
                kind == &STATEFUL_SET
                    || has(volume, "persistentVolumeClaim")
                    || has(volume, "ephemeral"),
                device,
                &path,
                "name",
                "must name a persistentVolumeClaim or ephemeral volume",
            );
            self.that(
                items(container, "volumeMounts")
                    .iter()
                    .all(|mount| mount["mountPath"] != device["devicePath"]),
                device,
                &path,
                "devicePath",
                "must not be a path of `volumeMounts`",
            );
        }
        let own = parse_list(&container["resources"], "limits");
        for (name, limit) in parse_list(&pod["resources"], "limits") {
            self.that(
                own.get(&name) <= Some(&limit),
                container,
                path,
                &format!("resources.limits.{name}"),
                "must not exceed the pod's limit",
            );
        }
    }

    fn pod_resources(&mut self, pod: &Value, path: &Path) {
        let Some(resources) = pod.get("resources") else {
            return;
        };
        self.that(false, resources, path, "claims", "may not be set for a pod");
        let (total, limits) = (
            container_total(pod, "requests"),
            parse_list(resources, "limits"),
        );
        for list in ["limits", "requests"] {
            for (name, amount) in parse_list(resources, list) {
                let mut that = |is_valid, error| {
                    self.that(is_valid, &resources[list], &path.child(list), &name, error);
                };
                that(
                    name == "cpu" || name == "memory" || name.starts_with("hugepages-"),
                    "a pod can only have cpu, memory and hugepages",
                );
                that(
                    total.get(&name) <= Some(&amount),
                    "must not be less than the requests of the containers",
                );
                that(
                    limits.get(&name).is_none_or(|limit| amount <= *limit),
                    "must not exceed the limit",
                );
            }
        }
    }

    fn job(&mut self, job: &Value, path: &Path) {
        let (completions, pod) = (
            job["completions"].as_i64().or(Some(1)),
            &job["template"]["spec"],
        );
        self.that(
            job["manualSelector"] != true || has(job, "selector"),
            job,
            path,
            "manualSelector",
            "requires `selector`",
        );
        self.that(
            job["maxFailedIndexes"].as_i64() <= completions,
            job,
            path,
            "maxFailedIndexes",
            "must not exceed `completions`",
        );
        self.that(
            completions <= Some(MAX_INDEXES) || has(job, "maxFailedIndexes"),
            job,
            path,
            "backoffLimitPerIndex",
            "requires `maxFailedIndexes` with this many completions",
        );
        for (rule, path) in each(&job["successPolicy"], "rules", &path.child("successPolicy")) {
            let last = text(rule, "succeededIndexes")
                .split([',', '-'])
                .filter_map(|index| index.parse().ok())
                .max();
            self.that(
                last < completions,
                rule,
                &path,
                "succeededIndexes",
                "must be less than `completions`",
            );
            self.that(
                rule["succeededCount"].as_i64() <= completions,
                rule,
                &path,
                "succeededCount",
                "must not exceed `completions`",
            );
        }
        for (rule, path) in each(
            &job["podFailurePolicy"],
            "rules",
            &path.child("podFailurePolicy"),
        ) {
            let codes = &rule["onExitCodes"];
            let is_known = ["containers", "initContainers"]
                .iter()
                .any(|list| named(pod, list, &codes["containerName"]).is_object());
            self.that(
                is_known,
                rule,
                &path,
                "onExitCodes.containerName",
                "must name a container of the pod template",
            );
            self.that(
                codes["operator"] != "In" || !items(codes, "values").contains(&0.into()),
                rule,
                &path,
                "onExitCodes.values",
                "must not include 0 for the In operator",
            );
        }
    }
}
