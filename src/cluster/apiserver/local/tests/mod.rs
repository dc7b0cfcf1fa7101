//! Tests of [`LocalObjects`]: the contract suite of `Objects`, and the behaviour beyond it.

mod claims;
mod compaction;
mod kinds;
mod managed;
mod model;
mod namespaces;

use std::sync::Arc;
use std::time::Duration;

use orc_base::Time;
use orc_base::clock::FakeClock;
use orc_store::{Limits, MemoryStore};
use serde_json::{Value, json};

use crate::local::{LocalObjects, Settings};
use orc_kube::Object;
use orc_kube::kinds::NAMESPACE;
use orc_kube::{Objects, Scope, WriteOptions};

struct Fixture {
    objects: LocalObjects,
    store: Arc<MemoryStore>,
    clock: Arc<FakeClock>,
}

/// An empty cluster with the namespace `a`.
async fn fixture(limits: Limits) -> Fixture {
    let store = Arc::new(MemoryStore::new(limits));
    let clock = Arc::new(FakeClock::at(Time::from_secs(1_000_000_000)));
    let settings = Settings {
        bookmark_interval: Duration::ZERO,
        version_timeout: Duration::from_millis(50),
        ..Settings::default()
    };
    let objects = LocalObjects::new(store.clone(), clock.clone(), settings);
    let fixture = Fixture {
        objects,
        store,
        clock,
    };
    fixture.create_namespace("a").await;
    fixture
}

impl Fixture {
    async fn create_namespace(&self, name: &str) {
        let object = Object::new("v1", "Namespace", "", name);
        let result = self
            .objects
            .create(&Scope::all(&NAMESPACE), object, &options())
            .await;
        result.unwrap();
    }

    /// Creates an object from JSON. The namespace defaults to `a`.
    async fn create(&self, object: Value) -> orc_kube::Result<Object> {
        let object = Object::from_value(object).unwrap();
        let kind = orc_kube::kinds::by_kind(object.api_version(), object.kind()).unwrap();
        let namespace = match (kind.namespaced, object.namespace()) {
            (false, _) => "",
            (true, "") => "a",
            (true, namespace) => namespace,
        }
        .to_owned();
        let scope = Scope::namespaced(kind, &namespace);
        Ok(self
            .objects
            .create(&scope, object, &options())
            .await?
            .object)
    }
}

fn options() -> WriteOptions {
    WriteOptions::by("test")
}

fn config_map(name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } })
}

#[tokio::test]
async fn passes_contract_suite() {
    let fixture = fixture(Limits::default()).await;
    orc_kube::contract::check(&fixture.objects, "a").await;
    orc_kube::contract::check_transactions(&fixture.objects, "a").await;
}

#[tokio::test]
async fn restores_the_status_of_a_quota() {
    use orc_kube::{Patch, Subresource, Target};
    let fixture = fixture(Limits::default()).await;
    let quota = json!({ "apiVersion": "v1", "kind": "ResourceQuota", "metadata": { "name": "q" }, "spec": { "hard": { "cpu": "1" } } });
    let target = Target::for_object(
        &orc_kube::kinds::RESOURCE_QUOTA,
        &fixture.create(quota).await.unwrap(),
    );
    let patch = Patch::Merge(json!({ "status": { "hard": { "cpu": "2" } } }));
    let status = target.clone().with_subresource(Subresource::Status);
    let written = fixture
        .objects
        .patch(&status, &patch, &options())
        .await
        .unwrap();
    assert_eq!(written.object.text(&["status", "hard", "cpu"]), "2");
    fixture.objects.restore_quotas().await.unwrap();
    let quota = fixture.objects.get(&target, "").await.unwrap();
    assert_eq!(quota.text(&["status", "hard", "cpu"]), "1");
}
