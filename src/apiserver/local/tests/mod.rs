//! What [`LocalObjects`] does beyond the contract of its seam.

mod claims;
mod kinds;
mod managed;
mod model;
mod namespaces;
mod past;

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

struct World {
    objects: LocalObjects,
    store: Arc<MemoryStore>,
    clock: Arc<FakeClock>,
}

/// An empty cluster with the namespace `a`.
async fn world(limits: Limits) -> World {
    let store = Arc::new(MemoryStore::new(limits));
    let clock = Arc::new(FakeClock::at(Time::from_secs(1_000_000_000)));
    let settings = Settings {
        bookmarks: Duration::ZERO,
        patience: Duration::from_millis(50),
        ..Settings::default()
    };
    let objects = LocalObjects::new(store.clone(), clock.clone(), settings);
    let world = World {
        objects,
        store,
        clock,
    };
    world.namespace("a").await;
    world
}

impl World {
    async fn namespace(&self, name: &str) {
        let object = Object::new("v1", "Namespace", "", name);
        let made = self
            .objects
            .create(&Scope::all(&NAMESPACE), object, &options())
            .await;
        made.unwrap();
    }

    /// Creates an object of JSON, in the namespace `a` when it has none.
    async fn create(&self, object: Value) -> orc_kube::Result<Object> {
        let object = Object::from_value(object).unwrap();
        let kind = orc_kube::kinds::by_kind(object.api_version(), object.kind()).unwrap();
        let namespace = match (kind.namespaced, object.namespace()) {
            (false, _) => "",
            (true, "") => "a",
            (true, own) => own,
        }
        .to_owned();
        let scope = Scope::inside(kind, &namespace);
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
async fn keeps_the_contract() {
    let world = world(Limits::default()).await;
    orc_kube::contract::check(&world.objects, "a").await;
    orc_kube::contract::check_transactions(&world.objects, "a").await;
}

#[tokio::test]
async fn restores_the_status_of_a_quota() {
    use orc_kube::{Patch, Subresource, Target};
    let world = world(Limits::default()).await;
    let quota = json!({ "apiVersion": "v1", "kind": "ResourceQuota", "metadata": { "name": "q" }, "spec": { "hard": { "cpu": "1" } } });
    let target = Target::of(
        &orc_kube::kinds::RESOURCE_QUOTA,
        &world.create(quota).await.unwrap(),
    );
    let patch = Patch::Merge(json!({ "status": { "hard": { "cpu": "2" } } }));
    let status = target.clone().below(Subresource::Status);
    let written = world
        .objects
        .patch(&status, &patch, &options())
        .await
        .unwrap();
    assert_eq!(written.object.text(&["status", "hard", "cpu"]), "2");
    world.objects.restore_quotas().await.unwrap();
    let quota = world.objects.get(&target, "").await.unwrap();
    assert_eq!(quota.text(&["status", "hard", "cpu"]), "1");
}
