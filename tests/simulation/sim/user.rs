//! Simulated user actions: create, update, scale, pause and delete.

use orc_apiserver::LocalObjects;
use orc_kube::kinds::{DAEMON_SET, DEPLOYMENT, JOB, NODE, POD, SERVICE};
use orc_kube::{
    DeleteOptions, Object, ObjectKind, Objects, Patch, Propagation, Scope, Target, WriteOptions,
};
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use serde_json::{Value, json};

use super::chaos::Rng;

/// The names of the Deployments and Services.
const NAMES: [&str; 3] = ["web", "api", "db"];

/// Creates the objects that every run starts with.
pub(super) async fn create_initial_objects(objects: &LocalObjects, rng: &mut Rng) {
    for name in &NAMES[..2] {
        let replicas = 2 + rng.below(6);
        let object = deployment_object(rng, name, "web:1", replicas);
        create(objects, &DEPLOYMENT, object).await;
    }
    create(objects, &SERVICE, service(NAMES[0])).await;
    create(objects, &DAEMON_SET, daemon_set("agent:1")).await;
    let object = job(rng, "job-1");
    create(objects, &JOB, object).await;
}

/// Performs one random action.
pub(super) async fn act(objects: &LocalObjects, cache: &Cache, rng: &mut Rng, fault_free: bool) {
    let name = NAMES[usize::try_from(rng.below(3)).unwrap()];
    let deployment = Target::new(&DEPLOYMENT, "default", name);
    let image = format!("web:{}", rng.below(4));
    let replicas = 1 + rng.below(8);
    match rng.below(if fault_free { 30 } else { 100 }) {
        0..15 => {
            create(
                objects,
                &DEPLOYMENT,
                deployment_object(rng, name, &image, replicas),
            )
            .await;
        }
        15..30 => {
            let containers = json!([{ "name": "main", "image": image, "resources": requests() }]);
            let patch = json!({ "spec": { "template": { "spec": { "containers": containers } } } });
            merge_patch(objects, &deployment, patch).await;
        }
        30..40 => {
            let patch = json!({ "spec": { "replicas": replicas } });
            merge_patch(objects, &deployment, patch).await;
        }
        40..45 => {
            let paused = rng.chance(50);
            merge_patch(
                objects,
                &deployment,
                json!({ "spec": { "paused": paused } }),
            )
            .await;
        }
        45..55 => {
            let pods: Vec<_> = cache.pods.in_namespace("default").collect();
            let index = usize::try_from(rng.below(pods.len().max(1) as u64)).unwrap();
            if let Some(pod) = pods.get(index) {
                delete(objects, &Target::new(&POD, "default", pod.name()), None).await;
            }
        }
        55..60 => {
            let policies = [Propagation::Background, Propagation::Foreground];
            delete(
                objects,
                &deployment,
                Some(policies[usize::from(rng.chance(50))]),
            )
            .await;
        }
        60..75 => {
            let name = format!("job-{}", rng.below(20));
            create(objects, &JOB, job(rng, &name)).await;
        }
        75..80 => {
            let name = format!("job-{}", rng.below(20));
            delete(
                objects,
                &Target::new(&JOB, "default", &name),
                Some(Propagation::Background),
            )
            .await;
        }
        80..88 => {
            create(objects, &DAEMON_SET, daemon_set(&image)).await;
            let containers = json!([{ "name": "main", "image": image }]);
            let patch = json!({ "spec": { "template": { "spec": { "containers": containers } } } });
            merge_patch(
                objects,
                &Target::new(&DAEMON_SET, "default", "agent"),
                patch,
            )
            .await;
        }
        88..94 => create(objects, &SERVICE, service(name)).await,
        _ => {
            let nodes: Vec<_> = cache.nodes.all().collect();
            let index = usize::try_from(rng.below(nodes.len().max(1) as u64)).unwrap();
            if let Some(node) = nodes.get(index) {
                let patch = json!({ "spec": { "unschedulable": rng.chance(50) } });
                merge_patch(objects, &Target::new(&NODE, "", node.name()), patch).await;
            }
        }
    }
}

/// Unpauses Deployments and uncordons nodes, so that the cluster can converge.
pub(super) async fn unblock(objects: &LocalObjects, cache: &Cache) {
    for deployment in cache.deployments.in_namespace("default") {
        let target = Target::new(&DEPLOYMENT, "default", deployment.name());
        merge_patch(objects, &target, json!({ "spec": { "paused": false } })).await;
    }
    for node in cache.nodes.all() {
        let target = Target::new(&NODE, "", node.name());
        merge_patch(
            objects,
            &target,
            json!({ "spec": { "unschedulable": false } }),
        )
        .await;
    }
}

fn requests() -> Value {
    json!({ "requests": { "cpu": "100m", "memory": "64Mi" } })
}

fn deployment_object(rng: &mut Rng, name: &str, image: &str, replicas: u64) -> Value {
    let bounds = [
        ("25%", "25%"),
        ("1", "0"),
        ("0", "1"),
        ("2", "2"),
        ("100%", "0"),
    ];
    let (surge, unavailable) = bounds[usize::try_from(rng.below(5)).unwrap()];
    let bound = |text: &str| {
        text.parse::<i32>()
            .map_or(json!(text), |number| json!(number))
    };
    let strategy = match rng.chance(15) {
        true => json!({ "type": "Recreate" }),
        false => json!({ "type": "RollingUpdate", "rollingUpdate": {
            "maxSurge": bound(surge), "maxUnavailable": bound(unavailable) } }),
    };
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": name, "namespace": "default" },
        "spec": {
            "replicas": replicas,
            "strategy": strategy,
            "revisionHistoryLimit": 2,
            "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name } },
                "spec": { "containers": [{ "name": "main", "image": image, "resources": requests() }] },
            },
        },
    })
}

fn job(rng: &mut Rng, name: &str) -> Value {
    let indexed = rng.chance(40);
    json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": { "name": name, "namespace": "default" },
        "spec": {
            "completions": 1 + rng.below(5),
            "parallelism": 1 + rng.below(3),
            "backoffLimit": 3,
            "completionMode": if indexed { "Indexed" } else { "NonIndexed" },
            "template": { "spec": {
                "restartPolicy": "Never",
                "containers": [{ "name": "main", "image": "job:1" }],
            } },
        },
    })
}

fn daemon_set(image: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet",
        "metadata": { "name": "agent", "namespace": "default" },
        "spec": {
            "selector": { "matchLabels": { "app": "agent" } },
            "template": {
                "metadata": { "labels": { "app": "agent" } },
                "spec": { "containers": [{ "name": "main", "image": image }] },
            },
        },
    })
}

fn service(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": name, "namespace": "default" },
        "spec": { "selector": { "app": name }, "ports": [{ "port": 80 }] },
    })
}

async fn create(objects: &LocalObjects, kind: &'static ObjectKind, object: Value) {
    let object = Object::from_value(object).unwrap();
    let scope = Scope::namespaced(kind, object.namespace());
    let result = objects
        .create(&scope, object, &WriteOptions::by("user"))
        .await;
    assert_valid(result.map(|_| ()));
}

async fn merge_patch(objects: &LocalObjects, target: &Target, patch: Value) {
    let result = objects
        .patch(target, &Patch::Merge(patch), &WriteOptions::by("user"))
        .await;
    assert_valid(result.map(|_| ()));
}

async fn delete(objects: &LocalObjects, target: &Target, propagation: Option<Propagation>) {
    let options = DeleteOptions {
        propagation,
        ..DeleteOptions::default()
    };
    assert_valid(objects.delete(target, &options).await.map(|_| ()));
}

/// A user may act on stale state, which gives 404 or 409, but never sends an invalid object.
fn assert_valid(result: orc_kube::Result<()>) {
    if let Err(status) = result {
        assert!(
            matches!(status.code(), 404 | 409),
            "{} {:?}",
            status.message(),
            status.causes()
        );
    }
}
