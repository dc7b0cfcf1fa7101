//! ResourceQuotas and LimitRanges.

use orc_kube::kinds::{self, LIMIT_RANGE, PERSISTENT_VOLUME_CLAIM, POD, RESOURCE_QUOTA, SERVICE};
use serde_json::Value;

use super::{Cluster, yaml};

impl Cluster {
    async fn with_quota(spec: &str) -> Self {
        let cluster = Self::new().await;
        cluster
            .create(&RESOURCE_QUOTA, "q", &format!("spec: {{{spec}}}"))
            .await;
        cluster
    }

    async fn used(&self) -> Value {
        self.get(&RESOURCE_QUOTA, "q")
            .await
            .get(&["status", "used"])
            .clone()
    }

    async fn with_range(limit: &str) -> Self {
        let cluster = Self::new().await;
        cluster
            .create(
                &LIMIT_RANGE,
                "range",
                &format!("spec: {{limits: [{{{limit}}}]}}"),
            )
            .await;
        cluster
    }
}

#[tokio::test]
async fn a_quota_tracks_only_known_resources() {
    let cluster = Cluster::with_quota(
        "hard: {requests.a.io/gpu: 2, limits.a.io/gpu: 0, a.io/gpu: 0, count/absent.a.io: 0, hugepages-2Mi: 4Mi, limits.memory: 1Gi}",
    )
    .await;
    let limits = "resources: {limits: {a.io/gpu: 2, hugepages-2Mi: 2Mi, memory: 1Mi}}";
    cluster.try_pod("p", limits, "").await.unwrap();
    assert_eq!(
        cluster.used().await,
        yaml("{requests.a.io/gpu: '2', hugepages-2Mi: 2Mi, limits.memory: 1Mi}")
    );
    assert_eq!(
        cluster
            .try_pod("more", limits, "")
            .await
            .unwrap_err()
            .code(),
        403
    );
}

#[tokio::test]
async fn a_pod_with_resources_of_its_own_needs_none_in_its_containers() {
    let cluster = Cluster::with_quota("hard: {cpu: 1, limits.memory: 1Gi}").await;
    let refusal = cluster.try_pod("p", "", "").await.unwrap_err();
    assert!(
        refusal
            .message()
            .ends_with("must specify cpu for: c; limits.memory for: c")
    );
    cluster
        .try_pod("p", "", "resources: {requests: {cpu: 100m}}")
        .await
        .unwrap();
    assert_eq!(
        cluster.used().await,
        yaml("{cpu: 100m, limits.memory: '0'}")
    );
}

#[tokio::test]
async fn a_pod_stops_counting_when_it_ends_or_is_stuck() {
    let cluster = Cluster::with_quota("hard: {pods: 1, count/pods: 9}").await;
    cluster.pod("done", "", "{phase: Succeeded}").await;
    assert_eq!(cluster.used().await, yaml("{pods: '0', count/pods: '1'}"));
    cluster
        .pod(
            "stuck",
            "nodeName: lost, terminationGracePeriodSeconds: 30",
            "{}",
        )
        .await;
    cluster.delete(&POD, "stuck").await;
    for (seconds, is_admitted) in [(60, false), (1, true)] {
        cluster
            .clock
            .advance(std::time::Duration::from_secs(seconds));
        assert_eq!(cluster.try_pod("new", "", "").await.is_ok(), is_admitted);
    }
    assert_eq!(cluster.used().await, yaml("{pods: '1', count/pods: '3'}"));
}

#[tokio::test]
async fn scopes_select_pods() {
    let expression = |text: &str| {
        format!("scopeSelector: {{matchExpressions: [{{scopeName: PriorityClass, {text}}}]}}")
    };
    let affinity = "affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: k, namespaces: [b]}]}}";
    let (deadline, priority) = ("activeDeadlineSeconds: 9", "priorityClassName: high");
    let burstable = "initContainers: [{name: i, image: x, resources: {requests: {cpu: 1}}}]";
    for (scope, inside, outside) in [
        ("scopes: [Terminating]", deadline, ""),
        ("scopes: [NotTerminating]", "", deadline),
        ("scopes: [BestEffort]", "", burstable),
        ("scopes: [NotBestEffort]", burstable, ""),
        ("scopes: [CrossNamespacePodAffinity]", affinity, ""),
        (&expression("operator: Exists"), priority, ""),
        (&expression("operator: NotIn, values: [high]"), "", priority),
    ] {
        let cluster = Cluster::with_quota(&format!("hard: {{pods: 0}}, {scope}")).await;
        cluster
            .create(&kinds::PRIORITY_CLASS, "high", "value: 1")
            .await;
        assert_eq!(
            cluster.try_pod("p", "", inside).await.unwrap_err().code(),
            403,
            "{scope}"
        );
        cluster.try_pod("p", "", outside).await.unwrap();
    }
}

#[tokio::test]
async fn services_count_their_node_ports() {
    let cluster = Cluster::with_quota(
        "hard: {services: 9, services.nodeports: 2, services.loadbalancers: 1}",
    )
    .await;
    let spec = |kind: &str| {
        format!("spec: {{type: {kind}, ports: [{{name: a, port: 1}}, {{name: b, port: 2}}]}}")
    };
    cluster.create(&SERVICE, "one", &spec("NodePort")).await;
    assert!(
        cluster
            .try_create(&SERVICE, "two", &spec("LoadBalancer"))
            .await
            .is_err()
    );
    cluster
        .create(
            &SERVICE,
            "two",
            &spec("LoadBalancer, allocateLoadBalancerNodePorts: false"),
        )
        .await;
    assert_eq!(
        cluster.used().await,
        yaml("{services: '2', services.nodeports: '2', services.loadbalancers: '1'}")
    );
}

#[tokio::test]
async fn a_claim_counts_with_what_its_status_reports() {
    let storage = "gold.storageclass.storage.k8s.io/requests.storage";
    let cluster = Cluster::with_quota(&format!("hard: {{{storage}: 3Gi}}")).await;
    cluster.try_claim("other", "").await.unwrap();
    cluster
        .try_claim("c", "storageClassName: gold")
        .await
        .unwrap();
    assert_eq!(cluster.used().await[storage], "2Gi");
    cluster
        .set_status(
            &PERSISTENT_VOLUME_CLAIM,
            "c",
            "{allocatedResources: {storage: 4Gi}}",
        )
        .await;
    assert_eq!(cluster.used().await[storage], "4Gi");

    let scope = "scopeSelector: {matchExpressions: [{scopeName: VolumeAttributesClass, operator: In, values: [old]}]}";
    let cluster =
        Cluster::with_quota(&format!("hard: {{persistentvolumeclaims: 0}}, {scope}")).await;
    cluster
        .try_claim("c", "volumeAttributesClassName: new")
        .await
        .unwrap();
    cluster
        .set_status(
            &PERSISTENT_VOLUME_CLAIM,
            "c",
            "{currentVolumeAttributesClassName: old}",
        )
        .await;
    assert_eq!(cluster.used().await["persistentvolumeclaims"], "1");
}

#[tokio::test]
async fn resource_claims_count_their_devices() {
    let devices = "gpu.deviceclass.resource.k8s.io/devices";
    let cluster = Cluster::with_quota(&format!("hard: {{{devices}: 99}}")).await;
    let spec = "spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, allocationMode: All}}, \
        {name: b, firstAvailable: [{name: c, deviceClassName: gpu, count: 3}, {name: d, deviceClassName: gpu}]}]}}";
    let kind = kinds::by_kind("resource.k8s.io/v1", "ResourceClaim").unwrap();
    cluster.create(kind, "c", spec).await;
    assert_eq!(cluster.used().await[devices], "35");
}

#[tokio::test]
async fn a_range_records_the_defaults_that_it_sets() {
    let cluster = Cluster::with_range("type: Container, default: {cpu: 1, memory: 1Gi}").await;
    let init = "initContainers: [{name: i, image: x, resources: {limits: {cpu: 2}}}]";
    let pod = cluster.try_pod("p", "", init).await.unwrap();
    assert_eq!(
        pod.annotation("kubernetes.io/limit-ranger").unwrap(),
        "LimitRanger plugin set: cpu, memory request for container c; cpu, memory limit for container c; \
         memory request for init container i; memory limit for init container i"
    );
}

#[tokio::test]
async fn a_range_checks_requests_and_limits() {
    // The second container has a request, but no limit.
    let init = "initContainers: [{name: i, image: x, resources: {requests: {cpu: 3}}}]";
    let (limit, ratio) = (
        "limits: {cpu: 1}",
        "type: Container, maxLimitRequestRatio: {cpu: 2}",
    );
    for (range, resources, spec, expected) in [
        ("type: Pod, max: {cpu: 2}", limit, "", ""),
        (
            "type: Pod, max: {cpu: 2}",
            "",
            "",
            "maximum cpu usage per Pod is 2.  No limit is specified",
        ),
        (
            "type: Pod, max: {cpu: 2}",
            limit,
            init,
            "maximum cpu usage per Pod is 2, but request is 3",
        ),
        (
            "type: Pod, min: {cpu: 2}",
            limit,
            init,
            "minimum cpu usage per Pod is 2, but limit is 1",
        ),
        (
            "type: Pod, max: {cpu: 1}",
            limit,
            "runtimeClassName: heavy",
            "",
        ),
        (ratio, "", "", "but no request is specified or request is 0"),
        (
            ratio,
            "requests: {cpu: 1}",
            "",
            "but no limit is specified or limit is 0",
        ),
        (
            ratio,
            "requests: {cpu: 1}, limits: {cpu: 3}",
            "",
            "but provided ratio is 3.000000",
        ),
        ("type: example.com/Image, max: {storage: 1}", "", "", ""),
    ] {
        let cluster = Cluster::with_range(range).await;
        cluster
            .create(
                &kinds::RUNTIME_CLASS,
                "heavy",
                "handler: runc, overhead: {podFixed: {cpu: 1}}",
            )
            .await;
        match cluster
            .try_pod("p", &format!("resources: {{{resources}}}"), spec)
            .await
        {
            Ok(_) => assert_eq!(expected, "", "{range}"),
            Err(refusal) => assert!(
                !expected.is_empty() && refusal.message().ends_with(expected),
                "{}",
                refusal.message()
            ),
        }
    }
}

#[tokio::test]
async fn a_range_also_bounds_the_expansion_of_a_claim() {
    let cluster = Cluster::with_range(
        "type: PersistentVolumeClaim, min: {storage: 2Gi}, max: {storage: 3Gi}",
    )
    .await;
    cluster
        .create(&kinds::STORAGE_CLASS, "local", "provisioner: local.orc.dev")
        .await;
    assert!(
        cluster
            .try_claim("c", "resources: {requests: {storage: 1Gi}}")
            .await
            .is_err()
    );
    cluster
        .try_claim("c", "storageClassName: local")
        .await
        .unwrap();
    cluster.resize("3Gi").await.unwrap();
    let refusal = cluster.resize("4Gi").await.unwrap_err();
    assert!(refusal.message().ends_with("is 3Gi, but request is 4Gi"));
}
