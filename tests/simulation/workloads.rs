//! Runs the workload controllers against the API server, without nodes: what they write must be accepted, and
//! must come to rest.

use std::sync::Arc;
use std::time::Duration;

use orc_apiserver::{LocalObjects, Settings as ApiSettings};
use orc_base::clock::FakeClock;
use orc_controllers::driver::{Driver, Settings, WorkResult};
use orc_kube::kinds::{self, CORE_EVENT, CRON_JOB, DEPLOYMENT, JOB, POD};
use orc_kube::{ListOptions, Object, ObjectKind, Objects, Scope, WriteOptions};
use orc_store::MemoryStore;
use serde_json::{Value, json};

/// More iterations of the driver at one time indicate an endless loop.
const MAX_ITERATIONS: usize = 2000;

struct Cluster {
    clock: Arc<FakeClock>,
    objects: Arc<LocalObjects>,
    driver: Driver,
}

impl Cluster {
    async fn start() -> Self {
        let clock = Arc::new(FakeClock::at("2026-01-01T00:00:30Z".parse().unwrap()));
        let store = Arc::new(MemoryStore::default());
        let objects = Arc::new(LocalObjects::new(
            store,
            clock.clone(),
            ApiSettings::default(),
        ));
        let driver = Driver::start(objects.clone(), clock.clone(), Settings::default());
        let driver = driver.await.unwrap();
        let mut cluster = Self {
            clock,
            objects,
            driver,
        };
        cluster
            .create("v1", "Namespace", json!({ "name": "default" }), json!({}))
            .await;
        cluster
    }

    async fn create(&mut self, api_version: &str, kind: &str, metadata: Value, spec: Value) {
        let object =
            json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec });
        let kind = kinds::by_kind(api_version, kind).unwrap();
        let scope = Scope::namespaced(kind, if kind.namespaced { "default" } else { "" });
        let (object, options) = (
            Object::from_value(object).unwrap(),
            WriteOptions::by("test"),
        );
        self.objects.create(&scope, object, &options).await.unwrap();
        self.advance(0).await;
    }

    /// Moves the clock, and runs the controllers until they are idle.
    async fn advance(&mut self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
        for _ in 0..MAX_ITERATIONS {
            tokio::task::yield_now().await;
            let has_changed = self.driver.apply_pending().await.unwrap();
            if matches!(self.driver.work().await, WorkResult::Idle(_)) && !has_changed {
                return assert!(!self.driver.has_panicked());
            }
        }
        panic!("the controllers never became idle");
    }

    async fn list(&self, kind: &'static ObjectKind) -> Vec<Object> {
        let (scope, options) = (Scope::all(kind), ListOptions::default());
        self.objects.list(&scope, &options).await.unwrap().items
    }

    /// The distinct Events of a kind of object, as sorted `SOURCE REASON`.
    async fn events(&self, kind: &str) -> Vec<String> {
        let mut events = self.list(&CORE_EVENT).await;
        events.retain(|event| event.text(&["involvedObject", "kind"]) == kind);
        let mut texts = Vec::from_iter(events.iter().map(|event| {
            format!(
                "{} {}",
                event.text(&["source", "component"]),
                event.text(&["reason"])
            )
        }));
        texts.sort();
        texts.dedup();
        texts
    }
}

fn template(restart_policy: &str) -> Value {
    json!({
        "metadata": { "labels": { "app": "web" } },
        "spec": { "restartPolicy": restart_policy, "containers": [{ "name": "main", "image": "web:1" }] },
    })
}

fn selecting() -> Value {
    json!({ "selector": { "matchLabels": { "app": "web" } }, "template": template("Always") })
}

#[tokio::test]
async fn cron_job_replaces_only_its_own_jobs() {
    let mut cluster = Cluster::start().await;
    let job = json!({ "template": template("Never") });
    let spec = json!({ "schedule": "* * * * *", "concurrencyPolicy": "Replace", "jobTemplate": { "spec": job } });
    cluster
        .create("batch/v1", "CronJob", json!({ "name": "c" }), spec)
        .await;
    let cron = cluster.list(&CRON_JOB).await.remove(0);
    let owner = json!({ "apiVersion": "batch/v1", "kind": "CronJob", "name": "c", "uid": cron.uid(), "controller": true });
    let metadata = json!({ "name": "manual", "ownerReferences": [owner] });
    cluster.create("batch/v1", "Job", metadata, job).await;
    for run in ["c-29453761", "c-29453762"] {
        cluster.advance(60).await;
        let jobs = cluster.list(&JOB).await;
        assert_eq!(
            Vec::from_iter(jobs.iter().map(Object::name)),
            [run, "manual"]
        );
        let cron = cluster.list(&CRON_JOB).await.remove(0);
        let active = cron.list(&["status", "active"]).iter();
        assert_eq!(
            Vec::from_iter(active.map(|entry| &entry["uid"])),
            [jobs[0].uid()]
        );
    }
    let reasons = ["SuccessfulCreate", "SuccessfulDelete", "UnexpectedJob"];
    assert_eq!(
        cluster.events("CronJob").await,
        reasons.map(|reason| format!("cronjob-controller {reason}"))
    );
}

#[tokio::test]
async fn job_past_its_deadline_counts_its_pod_as_failed() {
    let mut cluster = Cluster::start().await;
    let spec = json!({
        "completionMode": "Indexed", "completions": 1, "backoffLimitPerIndex": 1, "activeDeadlineSeconds": 5,
        "template": template("Never"),
    });
    cluster
        .create("batch/v1", "Job", json!({ "name": "j" }), spec)
        .await;
    assert_eq!(cluster.list(&POD).await.len(), 1);
    cluster.advance(5).await;
    let status = cluster.list(&JOB).await[0].get(&["status"]).clone();
    assert_eq!(status["conditions"][1]["type"], "Failed", "{status}");
    assert_eq!(
        (&status["failed"], &status["failedIndexes"]),
        (&json!(1), &json!(""))
    );
    assert_eq!(status["uncountedTerminatedPods"], json!({}));
    assert!(cluster.list(&POD).await.is_empty());
}

#[tokio::test]
async fn deployment_reports_a_refused_replica_set() {
    let mut cluster = Cluster::start().await;
    let quota = json!({ "hard": { "count/replicasets.apps": "0" } });
    cluster
        .create("v1", "ResourceQuota", json!({ "name": "q" }), quota)
        .await;
    cluster
        .create(
            "apps/v1",
            "Deployment",
            json!({ "name": "web" }),
            selecting(),
        )
        .await;
    cluster.advance(1).await;
    let status = cluster.list(&DEPLOYMENT).await[0].get(&["status"]).clone();
    assert_eq!(
        status["conditions"][1]["reason"], "ReplicaSetCreateError",
        "{status}"
    );
    assert_eq!(status["terminatingReplicas"], 0);
    assert_eq!(
        cluster.events("Deployment").await,
        ["deployment-controller ReplicaSetCreateError"]
    );
}

#[tokio::test]
async fn events_name_their_controller() {
    for (kind, source) in [
        ("ReplicaSet", "replicaset"),
        ("StatefulSet", "statefulset"),
        ("DaemonSet", "daemonset"),
    ] {
        let mut cluster = Cluster::start().await;
        cluster
            .create("v1", "Node", json!({ "name": "n1" }), json!({}))
            .await;
        let mut spec = selecting();
        spec["template"]["spec"]["tolerations"] = json!([{ "operator": "Exists" }]);
        cluster
            .create("apps/v1", kind, json!({ "name": "web" }), spec)
            .await;
        assert_eq!(
            cluster.events(kind).await,
            [format!("{source}-controller SuccessfulCreate")]
        );
    }
}
