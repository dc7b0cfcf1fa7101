//! Single controllers and admission plugins against the real API server. There are no node agents.
//!
//! The expected values are those of Kubernetes 1.36.

mod autoscaler;
mod claims;
mod disruption;
mod endpoints;
mod garbage;
mod quota;

use std::sync::Arc;
use std::time::Duration;

use orc_apiserver::LocalObjects;
use orc_base::clock::FakeClock;
use orc_controllers::driver::{Driver, Settings, WorkResult};
use orc_kube::kinds::{self, CORE_EVENT, POD};
use orc_kube::{
    DeleteOptions, ListOptions, Object, ObjectKind, Objects, Patch, Result, Scope, Subresource,
    Target, WriteOptions,
};
use orc_store::MemoryStore;
use serde_json::Value;

/// The namespace of all objects that name none.
const NAMESPACE: &str = "a";
const READY: &str = "{phase: Running, conditions: [{type: Ready, status: 'True'}]}";

/// The controllers run only in [`Cluster::settle`].
struct Cluster {
    clock: Arc<FakeClock>,
    objects: Arc<LocalObjects>,
    driver: Driver,
}

fn yaml(text: &str) -> Value {
    orc_kube::json::from_yaml(text).expect(text)
}

fn options() -> WriteOptions {
    WriteOptions::by("test")
}

fn target(kind: &'static ObjectKind, name: &str) -> Target {
    Target::new(kind, if kind.namespaced { NAMESPACE } else { "" }, name)
}

/// The `ownerReferences` field of an object that `owner` controls.
fn owned_by(owner: &Object) -> String {
    format!(
        "ownerReferences: [{{apiVersion: {}, kind: {}, name: {}, uid: '{}', controller: true}}]",
        owner.api_version(),
        owner.kind(),
        owner.name(),
        owner.uid()
    )
}

/// The status and the reason of a condition.
fn condition(object: &Object, kind: &str) -> String {
    let mut all = object.list(&["status", "conditions"]).iter();
    let found = all.find(|condition| condition["type"] == kind);
    let field = |name| found.map_or("", |condition| orc_kube::json::text(condition, name));
    format!("{} {}", field("status"), field("reason"))
}

impl Cluster {
    async fn new() -> Self {
        let clock = Arc::new(FakeClock::at("2026-01-01T00:00:00Z".parse().unwrap()));
        let store = Arc::new(MemoryStore::default());
        let objects = Arc::new(LocalObjects::new(store, clock.clone(), Default::default()));
        let mut settings = Settings::default();
        settings.namespaces.root_certificate = "PEM".to_owned();
        let driver = Driver::start(objects.clone(), clock.clone(), settings);
        let mut cluster = Self {
            driver: driver.await.unwrap(),
            clock,
            objects,
        };
        for name in [NAMESPACE, "default"] {
            cluster.create(&kinds::NAMESPACE, name, "").await;
        }
        cluster.settle().await;
        cluster
    }

    /// Runs the controllers until they are idle.
    async fn settle(&mut self) {
        for _ in 0..2000 {
            tokio::task::yield_now().await;
            let has_changed = self.driver.apply_pending().await.unwrap();
            if matches!(self.driver.work().await, WorkResult::Idle(_)) && !has_changed {
                return assert!(!self.driver.has_panicked());
            }
        }
        panic!("the controllers never became idle");
    }

    async fn advance(&mut self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
        self.settle().await;
    }

    /// `metadata` is the name and further fields, and `body` has the other top-level fields, as flow YAML.
    async fn try_create(
        &self,
        kind: &'static ObjectKind,
        metadata: &str,
        body: &str,
    ) -> Result<Object> {
        let mut object =
            Object::from_value(yaml(&format!("{{metadata: {{name: {metadata}}}, {body}}}")))
                .unwrap();
        object.set(&["apiVersion"], kind.api_version());
        object.set(&["kind"], kind.kind);
        let scope = match object.namespace() {
            "" => Scope::namespaced(kind, &target(kind, "").namespace),
            namespace => Scope::namespaced(kind, namespace),
        };
        Ok(self
            .objects
            .create(&scope, object, &options())
            .await?
            .object)
    }

    async fn create(&self, kind: &'static ObjectKind, metadata: &str, body: &str) -> Object {
        self.try_create(kind, metadata, body).await.unwrap()
    }

    /// Creates a pod that no scheduler places, with further fields of its container and of its spec.
    async fn try_pod(&self, metadata: &str, container: &str, spec: &str) -> Result<Object> {
        let body = format!(
            "spec: {{schedulerName: none, containers: [{{name: c, image: x, {container}}}], {spec}}}"
        );
        self.try_create(&POD, metadata, &body).await
    }

    async fn pod(&self, metadata: &str, spec: &str, status: &str) {
        let pod = self.try_pod(metadata, "", spec).await.unwrap();
        self.set_status(&POD, pod.name(), status).await;
    }

    async fn patch(&self, kind: &'static ObjectKind, name: &str, patch: &str) -> Result<Object> {
        let (target, patch) = (target(kind, name), Patch::Merge(yaml(patch)));
        Ok(self
            .objects
            .patch(&target, &patch, &options())
            .await?
            .object)
    }

    async fn set_status(&self, kind: &'static ObjectKind, name: &str, status: &str) {
        let target = target(kind, name).with_subresource(Subresource::Status);
        let patch = Patch::Merge(yaml(&format!("{{status: {status}}}")));
        self.objects
            .patch(&target, &patch, &options())
            .await
            .unwrap();
    }

    async fn delete(&self, kind: &'static ObjectKind, name: &str) {
        let (target, options) = (target(kind, name), DeleteOptions::default());
        self.objects.delete(&target, &options).await.unwrap();
    }

    async fn get(&self, kind: &'static ObjectKind, name: &str) -> Object {
        self.objects.get(&target(kind, name), "").await.unwrap()
    }

    async fn exists(&self, kind: &'static ObjectKind, name: &str) -> bool {
        self.objects.get(&target(kind, name), "").await.is_ok()
    }

    async fn list(&self, kind: &'static ObjectKind) -> Vec<Object> {
        let (scope, options) = (Scope::all(kind), ListOptions::default());
        self.objects.list(&scope, &options).await.unwrap().items
    }

    /// The distinct types and reasons of the Events of the objects with this name, sorted.
    async fn events(&self, name: &str) -> String {
        let all = self.list(&CORE_EVENT).await;
        let found: std::collections::BTreeSet<String> = all
            .iter()
            .filter(|event| event.text(&["involvedObject", "name"]) == name)
            .map(|event| format!("{} {}", event.text(&["type"]), event.text(&["reason"])))
            .collect();
        Vec::from_iter(found).join(", ")
    }
}
