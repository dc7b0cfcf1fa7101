//! Parses a cluster state from text, with one object per line.
//!
//! A line is `kind namespace/name field…`. A field is a token such as `replicas=3`, `label:app=web` or
//! `ready`, or, for anything else, `spec:path.to.it=value` or `status:…`. The UID is `kind-name`. Workloads
//! select `app=<name>` and run `image=`. The line `heard NODE SECONDS` sets the age of a node's last
//! heartbeat.

use std::time::Duration;

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{
    ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet,
};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod,
    ReplicationController, Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::storage::v1::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment,
};
use orc_base::Time;
use serde_json::{Value, json};

use crate::cache::Cache;
use crate::object::to_kube;
use crate::reference::{Kind, Ref};

/// The current time in every test.
pub const NOW: &str = "2026-01-01T00:10:00Z";

const KINDS: [(&str, Kind, bool); 24] = [
    ("ns", kind_of::<Namespace>(), false),
    ("node", kind_of::<Node>(), false),
    ("pod", kind_of::<Pod>(), true),
    ("rs", kind_of::<ReplicaSet>(), true),
    ("rc", kind_of::<ReplicationController>(), true),
    ("deploy", kind_of::<Deployment>(), true),
    ("ds", kind_of::<DaemonSet>(), true),
    ("sts", kind_of::<StatefulSet>(), true),
    ("pv", kind_of::<PersistentVolume>(), false),
    ("pvc", kind_of::<PersistentVolumeClaim>(), true),
    ("sc", kind_of::<StorageClass>(), false),
    ("csidriver", kind_of::<CSIDriver>(), false),
    ("csinode", kind_of::<CSINode>(), false),
    ("capacity", kind_of::<CSIStorageCapacity>(), true),
    ("va", kind_of::<VolumeAttachment>(), false),
    ("rev", kind_of::<ControllerRevision>(), true),
    ("job", kind_of::<Job>(), true),
    ("cj", kind_of::<CronJob>(), true),
    ("svc", kind_of::<Service>(), true),
    ("ep", kind_of::<Endpoints>(), true),
    ("slice", kind_of::<EndpointSlice>(), true),
    ("cm", kind_of::<ConfigMap>(), true),
    ("sa", kind_of::<ServiceAccount>(), true),
    ("lease", kind_of::<Lease>(), true),
];

const fn kind_of<T: Resource>() -> Kind {
    Kind::of::<T>()
}

/// Builds the cache that `text` describes.
pub fn cache(text: &str) -> Cache {
    let mut cache = Cache::new(KINDS.map(|(_, kind, namespaced)| (kind, namespaced)));
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(rest) = line.strip_prefix("heard ") {
            let (node, ago) = rest.split_once(' ').expect("expected `heard NODE SECONDS`");
            cache.heartbeats.insert(node.to_owned(), seconds_ago(ago));
        } else {
            let (kind, value) = object(line);
            cache.set(kind, &value).expect(line);
        }
    }
    cache
}

/// Parses a reference such as `rs default/web`.
pub fn reference(text: &str) -> Ref {
    let (kind, path) = text.split_once(' ').expect("expected `KIND NAME`");
    let (_, kind, _) = KINDS
        .iter()
        .find(|row| row.0 == kind)
        .expect("unknown kind");
    let (namespace, name) = path.split_once('/').unwrap_or(("", path));
    Ref {
        kind: *kind,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

/// Parses one line into an object.
pub fn object(line: &str) -> (Kind, Value) {
    let mut tokens = line.split_whitespace();
    let short_kind = tokens.next().expect("unknown kind");
    let target = reference(&format!(
        "{short_kind} {}",
        tokens.next().expect("missing object name")
    ));
    let mut object = json!({
        "apiVersion": target.kind.api_version(),
        "kind": target.kind.name,
        "metadata": {
            "name": target.name,
            "uid": format!("{short_kind}-{}", target.name),
            "resourceVersion": "1",
            "generation": 1,
            "creationTimestamp": to_kube(seconds_ago("60")),
        },
    });
    if !target.namespace.is_empty() {
        object["metadata"]["namespace"] = json!(target.namespace);
    }
    set_defaults(short_kind, &target.name, &mut object);
    for token in tokens {
        set_field(&mut object, short_kind, token);
    }
    (target.kind, object)
}

/// Sets the default fields of a kind.
fn set_defaults(short_kind: &str, name: &str, object: &mut Value) {
    let labels = json!({ "app": name });
    let template = json!({
        "metadata": { "labels": labels },
        "spec": { "containers": [{ "name": "main", "image": "web:1" }] },
    });
    match short_kind {
        "deploy" | "ds" | "rs" | "sts" => {
            object["spec"] = json!({ "selector": { "matchLabels": labels }, "template": template });
            object["metadata"]["labels"] = labels;
        }
        "rc" => object["spec"] = json!({ "selector": labels, "template": template }),
        "job" => object["spec"] = json!({ "template": template }),
        "cj" => {
            let job = json!({ "spec": { "template": template } });
            object["spec"] = json!({ "schedule": "*/4 * * * *", "jobTemplate": job });
        }
        "pod" => object["spec"] = json!({ "containers": [{ "name": "main" }] }),
        "slice" => {
            *object =
                json!({ "addressType": "IPv4", "endpoints": [], "metadata": object["metadata"] });
        }
        "rev" => object["revision"] = json!(1),
        "pv" | "pvc" => {
            let size = json!({ "storage": "1Gi" });
            object["spec"] = json!({ "accessModes": ["ReadWriteOnce"], "capacity": size, "resources": { "requests": size } });
        }
        "sc" => object["provisioner"] = json!(name),
        _ => {}
    }
}

fn set_field(object: &mut Value, short_kind: &str, token: &str) {
    let (key, value) = token.split_once('=').unwrap_or((token, ""));
    let meta = |object: &mut Value, field: &str, value: Value| object["metadata"][field] = value;
    match key.split_once(':') {
        Some(("label", key)) => object["metadata"]["labels"][key] = json!(value),
        Some(("annotation", key)) => object["metadata"]["annotations"][key] = json!(value),
        Some(("select", key)) => object["spec"]["nodeSelector"][key] = json!(value),
        Some(("pick", key)) => object["spec"]["selector"][key] = json!(value),
        Some(("condition", kind)) => push(
            &mut object["status"]["conditions"],
            json!({
                "type": kind, "status": value, "lastTransitionTime": to_kube(seconds_ago("60")),
            }),
        ),
        Some(("taint", rest)) => {
            let value = match value {
                "" => String::new(),
                value => format!("={value}"),
            };
            push(
                &mut object["spec"]["taints"],
                taint(&format!("{rest}{value}")),
            );
        }
        Some(("tolerate", rest)) => push(
            &mut object["spec"]["tolerations"],
            json!({
                "key": rest, "operator": "Exists",
                "tolerationSeconds": value.parse::<i64>().ok(),
            }),
        ),
        Some(("", field)) => {
            object[field] = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
        }
        Some((part, path)) => {
            let value = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
            let path =
                path.split('.')
                    .fold(&mut object[part], |at, name| match name.parse::<usize>() {
                        Ok(index) => &mut at[index],
                        Err(_) => &mut at[name],
                    });
            *path = value;
        }
        None => match key {
            "generation" => meta(object, "generation", json!(value.parse::<i64>().unwrap())),
            "age" => meta(
                object,
                "creationTimestamp",
                json!(to_kube(seconds_ago(value))),
            ),
            "uid" => meta(object, "uid", json!(value)),
            "version" => meta(object, "resourceVersion", json!(value)),
            "leaving" => meta(
                object,
                "deletionTimestamp",
                json!(to_kube(seconds_ago("1"))),
            ),
            "finalizer" => push(&mut object["metadata"]["finalizers"], json!(value)),
            "owner" => push(&mut object["metadata"]["ownerReferences"], owner(value)),
            "node" => object["spec"]["nodeName"] = json!(value),
            "priority" => object["spec"]["priority"] = json!(value.parse::<i32>().unwrap()),
            "unschedulable" => object["spec"]["unschedulable"] = json!(true),
            "replicas" | "paused" | "parallelism" | "completions" | "suspend" => {
                object["spec"][key] = serde_json::from_str(value).unwrap_or(json!(true));
            }
            "phase" => object["status"]["phase"] = json!(value),
            "ip" => object["status"]["podIP"] = json!(value),
            "ready" => push(
                &mut object["status"]["conditions"],
                json!({
                    "type": "Ready", "status": "True",
                    "lastTransitionTime": to_kube(seconds_ago(if value.is_empty() { "30" } else { value })),
                }),
            ),
            "ended" => push(
                &mut object["status"]["containerStatuses"],
                json!({
                    "name": "main", "image": "", "imageID": "", "ready": false, "restartCount": 0,
                    "state": { "terminated": { "exitCode": 1, "finishedAt": to_kube(seconds_ago(value)) } },
                }),
            ),
            "restarts" => push(
                &mut object["status"]["containerStatuses"],
                json!({
                    "name": "main", "image": "", "imageID": "", "ready": false,
                    "restartCount": value.parse::<i32>().unwrap(),
                }),
            ),
            "image" => object["spec"]["template"]["spec"]["containers"][0]["image"] = json!(value),
            "hash" => {
                object["spec"]["template"]["metadata"]["labels"]["pod-template-hash"] =
                    json!(value);
                object["metadata"]["labels"]["pod-template-hash"] = json!(value);
            }
            "app" => {
                object["spec"]["selector"]["matchLabels"]["app"] = json!(value);
                object["spec"]["template"]["metadata"]["labels"]["app"] = json!(value);
                object["metadata"]["labels"]["app"] = json!(value);
            }
            "cpu" | "memory" | "pods" => match short_kind {
                "node" => object["status"]["allocatable"][key] = json!(value),
                _ => object["spec"]["containers"][0]["resources"]["requests"][key] = json!(value),
            },
            "port" => push(
                &mut object["spec"]["containers"][0]["ports"],
                json!({
                    "containerPort": 80, "hostPort": value.parse::<i32>().unwrap(),
                }),
            ),
            "serves" => {
                let (port, target) = value.split_once(':').unwrap_or((value, value));
                let target = target
                    .parse::<i32>()
                    .map_or(json!(target), |number| json!(number));
                push(
                    &mut object["spec"]["ports"],
                    json!({
                        "port": port.parse::<i32>().unwrap(), "targetPort": target, "protocol": "TCP",
                    }),
                );
            }
            "together" | "apart" => {
                let (label, topology) = value
                    .split_once('@')
                    .expect("expected `LABEL=VALUE@TOPOLOGY`");
                let (name, label) = label.split_once('=').expect("expected `LABEL=VALUE`");
                let field = if key == "apart" {
                    "podAntiAffinity"
                } else {
                    "podAffinity"
                };
                let path = "requiredDuringSchedulingIgnoredDuringExecution";
                push(
                    &mut object["spec"]["affinity"][field][path],
                    json!({
                        "labelSelector": { "matchLabels": { name: label } }, "topologyKey": topology,
                    }),
                );
            }
            "spread" => {
                let (label, topology) = value
                    .split_once('@')
                    .expect("expected `LABEL=VALUE@TOPOLOGY`");
                let (name, label) = label.split_once('=').expect("expected `LABEL=VALUE`");
                push(
                    &mut object["spec"]["topologySpreadConstraints"],
                    json!({
                        "labelSelector": { "matchLabels": { name: label } }, "topologyKey": topology,
                        "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
                    }),
                );
            }
            _ => panic!("unknown field {token}"),
        },
    }
}

fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(list) => list.push(item),
        None => *list = json!([item]),
    }
}

/// Parses `key=value:Effect` or `key:Effect`, optionally followed by `@seconds` for the taint's age.
fn taint(text: &str) -> Value {
    let (text, since) = text.split_once('@').unwrap_or((text, "0"));
    let (pair, effect) = text.rsplit_once(':').expect("expected `KEY:EFFECT`");
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    let mut taint =
        json!({ "key": key, "effect": effect, "timeAdded": to_kube(seconds_ago(since)) });
    if !value.is_empty() {
        taint["value"] = json!(value);
    }
    taint
}

/// Parses an owner reference. `rs/web` is the controller, `rs/web/` is a plain owner, and `rs/web!` is the
/// controller with `blockOwnerDeletion`.
fn owner(text: &str) -> Value {
    let blocks_deletion = text.ends_with('!');
    let text = text.trim_end_matches('!');
    let (short_kind, name) = text.split_once('/').expect("expected `KIND/NAME`");
    let is_controller = !name.ends_with('/');
    let name = name.trim_end_matches('/');
    let kind = KINDS.iter().find(|row| row.0 == short_kind);
    let (api_version, kind) = kind.map_or(("example.com/v1".to_owned(), short_kind), |row| {
        (row.1.api_version(), row.1.name)
    });
    json!({
        "apiVersion": api_version, "kind": kind, "name": name,
        "uid": format!("{short_kind}-{name}"), "controller": is_controller, "blockOwnerDeletion": blocks_deletion,
    })
}

fn seconds_ago(seconds: &str) -> Time {
    let now: Time = NOW.parse().unwrap();
    let seconds: u64 = seconds.parse().expect("expected a number of seconds");
    Time::from_nanos(now.nanos() - i64::try_from(Duration::from_secs(seconds).as_nanos()).unwrap())
}
