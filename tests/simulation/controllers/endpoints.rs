//! Endpoints, EndpointSlices and mirroring.

use orc_kube::Object;
use orc_kube::json::{items, text};
use orc_kube::kinds::{ENDPOINT_SLICE, ENDPOINTS, SERVICE};

use super::{Cluster, yaml};

const WEB: &str = "spec: {selector: {app: web}, ports: [{port: 80}]}";

impl Cluster {
    async fn backend(&self, number: u8, container: &str) {
        let name = format!("p{number}");
        let metadata = format!("{name}, labels: {{app: web}}");
        self.try_pod(&metadata, container, "").await.unwrap();
        let status =
            format!("{{podIP: 10.0.0.{number}, conditions: [{{type: Ready, status: 'True'}}]}}");
        self.set_status(&orc_kube::kinds::POD, &name, &status).await;
    }

    async fn only_slice(&mut self) -> Object {
        self.settle().await;
        let [slice] = self.list(&ENDPOINT_SLICE).await.try_into().unwrap();
        slice
    }
}

#[tokio::test]
async fn labels_follow_the_service() {
    let mut cluster = Cluster::new().await;
    cluster.create(&SERVICE, "web, labels: {old: x}", WEB).await;
    cluster.settle().await;
    let patch = "{metadata: {labels: {old: null, new: x, service.kubernetes.io/headless: ''}}}";
    cluster.patch(&SERVICE, "web", patch).await.unwrap();
    assert_eq!(
        *cluster.only_slice().await.get(&["metadata", "labels"]),
        yaml(
            "{new: x, kubernetes.io/service-name: web, endpointslice.kubernetes.io/managed-by: endpointslice-controller.k8s.io}"
        )
    );
    assert_eq!(
        *cluster
            .get(&ENDPOINTS, "web")
            .await
            .get(&["metadata", "labels"]),
        yaml("{new: x, endpoints.kubernetes.io/managed-by: endpoint-controller}")
    );
}

#[tokio::test]
async fn an_external_name_has_no_endpoints() {
    let mut cluster = Cluster::new().await;
    let spec = "spec: {type: ExternalName, externalName: example.com, selector: {app: web}}";
    cluster.create(&SERVICE, "web", spec).await;
    cluster.settle().await;
    assert!(!cluster.exists(&ENDPOINTS, "web").await);
    assert!(cluster.list(&ENDPOINT_SLICE).await.is_empty());
}

#[tokio::test]
async fn a_terminating_service_follows_its_pods() {
    let mut cluster = Cluster::new().await;
    cluster
        .create(&SERVICE, "web, finalizers: [a.test/hold]", WEB)
        .await;
    cluster.delete(&SERVICE, "web").await;
    cluster.backend(1, "").await;
    assert_eq!(cluster.only_slice().await.list(&["endpoints"]).len(), 1);
}

#[tokio::test]
async fn subsets_group_the_ports_of_the_same_pods() {
    let mut cluster = Cluster::new().await;
    let spec = "spec: {selector: {app: web}, ports: [{name: a, port: 1, targetPort: a}, {name: b, port: 2, targetPort: b}]}";
    cluster.create(&SERVICE, "web", spec).await;
    cluster
        .backend(
            1,
            "ports: [{name: a, containerPort: 80}, {name: b, containerPort: 81}]",
        )
        .await;
    cluster
        .backend(2, "ports: [{name: a, containerPort: 80}]")
        .await;
    cluster.backend(3, "").await;
    cluster.settle().await;
    let endpoints = cluster.get(&ENDPOINTS, "web").await;
    let subsets = endpoints.list(&["subsets"]).iter().map(|subset| {
        let ports = items(subset, "ports").iter().map(|port| text(port, "name"));
        let addresses = items(subset, "addresses")
            .iter()
            .map(|address| text(address, "ip"));
        Vec::from_iter(ports.chain(addresses)).join(" ")
    });
    assert_eq!(
        Vec::from_iter(subsets),
        ["b 10.0.0.1", "a 10.0.0.1 10.0.0.2"]
    );
}

#[tokio::test]
async fn manual_endpoints_are_mirrored_and_go_with_their_service() {
    let mut cluster = Cluster::new().await;
    let subsets = "subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 80}]}, \
        {addresses: [{ip: 10.0.0.1}], notReadyAddresses: [{ip: 10.0.0.2}], ports: [{port: 80}]}]";
    let metadata = "db, labels: {l: x}, annotations: {a: x, kubectl.kubernetes.io/last-applied-configuration: x}";
    cluster.create(&ENDPOINTS, metadata, subsets).await;
    cluster.settle().await;
    assert!(cluster.list(&ENDPOINT_SLICE).await.is_empty());
    cluster
        .create(&SERVICE, "db", "spec: {ports: [{port: 80}]}")
        .await;
    let slice = cluster.only_slice().await;
    assert_eq!(
        *slice.get(&["endpoints"]),
        yaml(
            "[{addresses: [10.0.0.1], conditions: {ready: true}}, {addresses: [10.0.0.2], conditions: {ready: false}}]"
        )
    );
    assert_eq!(slice.label("l"), Some("x"));
    assert_eq!(*slice.get(&["metadata", "annotations"]), yaml("{a: x}"));

    let patch = "{metadata: {labels: null, annotations: null}}";
    cluster.patch(&ENDPOINTS, "db", patch).await.unwrap();
    let slice = cluster.only_slice().await;
    assert_eq!((slice.label("l"), slice.annotation("a")), (None, None));
    for skipped in [
        "{labels: {endpointslice.kubernetes.io/skip-mirror: 'true'}}",
        "{labels: null, annotations: {control-plane.alpha.kubernetes.io/leader: x}}",
    ] {
        let patch = format!("{{metadata: {skipped}}}");
        cluster.patch(&ENDPOINTS, "db", &patch).await.unwrap();
        cluster.settle().await;
        assert!(cluster.list(&ENDPOINT_SLICE).await.is_empty(), "{skipped}");
    }

    cluster.delete(&SERVICE, "db").await;
    cluster.settle().await;
    assert!(!cluster.exists(&ENDPOINTS, "db").await);
}
