//! Allocation of cluster IPs and node ports: each has one owner and is released with its Service.

#![expect(
    clippy::needless_pass_by_value,
    reason = "tests pass json! literals by value"
)]

use std::collections::BTreeSet;

use orc_store::{Consistency, Limits, Range, Store as _};
use serde_json::{Value, json};

use super::{Fixture, fixture, options};
use orc_kube::kinds::SERVICE;
use orc_kube::{DeleteOptions, Objects as _, Patch, Target};

fn service(name: &str, spec: Value) -> Value {
    let mut service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": name }, "spec": spec,
    });
    if service["spec"].get("ports").is_none() {
        service["spec"]["ports"] = json!([{ "port": 80 }]);
    }
    service
}

async fn claims(fixture: &Fixture) -> Vec<String> {
    let range = Range {
        prefix: "/registry/claims/".to_owned(),
        ..Range::default()
    };
    let listing = fixture
        .store
        .list(&range, Consistency::Latest)
        .await
        .unwrap();
    let describe = |entry: &orc_store::Entry| {
        let value = String::from_utf8_lossy(&entry.value).into_owned();
        format!(
            "{} {value}",
            &entry.key.as_str()["/registry/claims/".len()..]
        )
    };
    listing.entries.iter().map(describe).collect()
}

#[tokio::test]
async fn allocates_and_releases_cluster_ips_and_node_ports() {
    let fixture = fixture(Limits::default()).await;
    let created = fixture
        .create(service("web", json!({ "type": "NodePort" })))
        .await
        .unwrap();
    let address = created.text(&["spec", "clusterIP"]).to_owned();
    let port = created.list(&["spec", "ports"])[0]["nodePort"]
        .as_i64()
        .unwrap();
    assert!(address.starts_with("10.96.") && (30_000..=32_767).contains(&port));
    assert_eq!(created.at(&["spec", "clusterIPs"]), Some(&json!([address])));
    let expected = [
        format!("addresses/{address} a/web"),
        format!("ports/{port} a/web"),
    ];
    assert_eq!(claims(&fixture).await, expected);
    // An update that omits the allocated values keeps them.
    let target = Target::new(&SERVICE, "a", "web");
    let mut without_allocations = created.clone();
    for field in ["clusterIP", "clusterIPs"] {
        without_allocations.remove(&["spec", field]);
    }
    without_allocations.set(&["spec", "ports"], json!([{ "port": 80, "name": "http" }]));
    let updated = fixture
        .objects
        .update(&target, without_allocations, &options())
        .await
        .unwrap()
        .object;
    assert_eq!(updated.text(&["spec", "clusterIP"]), address);
    assert_eq!(updated.list(&["spec", "ports"])[0]["nodePort"], port);
    let patch = Patch::Merge(json!({ "spec": { "type": "ClusterIP" } }));
    let cluster_ip_only = fixture
        .objects
        .patch(&target, &patch, &options())
        .await
        .unwrap()
        .object;
    assert_eq!(
        cluster_ip_only.list(&["spec", "ports"])[0].get("nodePort"),
        None
    );
    assert_eq!(claims(&fixture).await, expected[..1]);
    fixture
        .objects
        .delete(&target, &DeleteOptions::default())
        .await
        .unwrap();
    assert!(claims(&fixture).await.is_empty());
}

#[tokio::test]
async fn rejects_taken_or_invalid_ips_and_ports() {
    let fixture = fixture(Limits::default()).await;
    let requested = json!({ "clusterIP": "10.96.0.10", "type": "NodePort", "ports": [{ "port": 80, "nodePort": 30080 }] });
    fixture
        .create(service("one", requested.clone()))
        .await
        .unwrap();
    for (spec, expected) in [
        (
            requested,
            "spec.clusterIPs: Invalid value: [\"10.96.0.10\"]: failed to allocate IP 10.96.0.10: provided IP is already allocated",
        ),
        (
            json!({ "clusterIP": "192.0.2.1" }),
            "is not in the valid range. The range of valid IPs is 10.96.0.0/16",
        ),
        (
            json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": 30080 }] }),
            "spec.ports[0].nodePort: Invalid value: 30080: provided port is already allocated",
        ),
        (
            json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": 2377 }] }),
            "provided port is reserved for use by the cluster's nodes",
        ),
        (
            json!({ "ports": [{ "port": 80, "nodePort": 30081 }] }),
            "spec.ports[0].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'",
        ),
    ] {
        let status = fixture.create(service("two", spec)).await.unwrap_err();
        assert_eq!(status.code(), 422);
        assert!(status.message().contains(expected), "{status}");
    }
    let low_port = json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": 80 }] });
    fixture.create(service("low", low_port)).await.unwrap();
    let headless = fixture
        .create(service("three", json!({ "clusterIP": "None" })))
        .await
        .unwrap();
    assert_eq!(headless.at(&["spec", "clusterIPs"]), Some(&json!(["None"])));
    let status = fixture
        .create(service("four", json!({ "externalIPs": ["192.0.2.1"] })))
        .await;
    assert!(
        status
            .unwrap_err()
            .message()
            .contains("external IPs are disabled")
    );
}

#[tokio::test]
async fn concurrent_allocations_are_unique() {
    let fixture = fixture(Limits::default()).await;
    let requests = (0..40).map(|index| {
        let spec = json!({ "type": "NodePort" });
        fixture.create(service(&format!("s{index}"), spec))
    });
    let created = futures_util::future::join_all(requests).await;
    let addresses: BTreeSet<String> = created
        .iter()
        .map(|created| {
            created
                .as_ref()
                .unwrap()
                .text(&["spec", "clusterIP"])
                .to_owned()
        })
        .collect();
    assert_eq!((addresses.len(), claims(&fixture).await.len()), (40, 80));
}
