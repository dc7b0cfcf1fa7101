//! A node's applied revision must reach that of every EndpointSlice, or each stop would wait for its bound.

use std::sync::Arc;
use std::time::Duration;

use orc_apiserver::{LocalObjects, Settings};
use orc_base::clock::SystemClock;
use orc_controllers::network::{NetworkWatcher, NodeAddressing};
use orc_kube::kinds::{ENDPOINT_SLICE, NAMESPACE};
use orc_kube::{DeleteOptions, Object, Objects as _, Scope, Target, WriteOptions};
use orc_store::MemoryStore;
use serde_json::json;
use tokio::sync::watch;

async fn create_slice(objects: &LocalObjects, name: &str) -> u64 {
    let mut slice = Object::new("discovery.k8s.io/v1", "EndpointSlice", "shop", name);
    slice.set(&["addressType"], "IPv4");
    slice.set(&["endpoints"], json!([]));
    let (scope, options) = (
        Scope::namespaced(&ENDPOINT_SLICE, "shop"),
        WriteOptions::by("test"),
    );
    objects.create(&scope, slice, &options).await.unwrap();
    let target = Target::new(&ENDPOINT_SLICE, "shop", name);
    let stored = objects.get(&target, "").await.unwrap();
    stored.resource_version().parse().unwrap()
}

async fn settle(watcher: &mut NetworkWatcher, applied: &watch::Sender<u64>) -> u64 {
    while let Ok(update) = tokio::time::timeout(Duration::from_secs(1), watcher.next(applied)).await
    {
        update.unwrap();
    }
    *applied.borrow()
}

#[tokio::test(start_paused = true)]
async fn follows_listed_unused_and_deleted_slices() {
    let store = Arc::new(MemoryStore::default());
    let objects = Arc::new(LocalObjects::new(
        store,
        Arc::new(SystemClock),
        Settings::default(),
    ));
    let namespace = Object::new("v1", "Namespace", "", "shop");
    objects
        .create(
            &Scope::all(&NAMESPACE),
            namespace,
            &WriteOptions::by("test"),
        )
        .await
        .unwrap();
    let listed = create_slice(&objects, "listed").await;
    let addressing = NodeAddressing {
        node: "n1".into(),
        pod_cidr: "10.244.0.0/16".parse().unwrap(),
        data_port: None,
        encrypted: false,
        ipv6: None,
        domain: "cluster.local".into(),
    };
    let mut watcher = NetworkWatcher::open(objects.clone(), addressing)
        .await
        .unwrap();
    // The node was further ahead before the store was restored.
    let applied = watch::Sender::new(u64::MAX);
    assert_eq!(settle(&mut watcher, &applied).await, listed);

    let unused = create_slice(&objects, "unused").await;
    assert_eq!(settle(&mut watcher, &applied).await, unused);

    let older = Target::new(&ENDPOINT_SLICE, "shop", "listed");
    objects
        .delete(&older, &DeleteOptions::default())
        .await
        .unwrap();
    assert!(settle(&mut watcher, &applied).await > unused);
}
