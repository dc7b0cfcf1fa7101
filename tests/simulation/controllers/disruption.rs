//! PodDisruptionBudgets and evictions.

use orc_kube::kinds::{
    CRD, DAEMON_SET, DEPLOYMENT, DISRUPTION_BUDGET, POD, REPLICATION_CONTROLLER,
};
use orc_kube::{DeleteOptions, Objects as _, Result};

use super::{Cluster, READY, condition, owned_by, target};

const TEMPLATE: &str = "template: {metadata: {labels: {app: web}}, spec: {schedulerName: none, containers: [{name: c, image: x}]}}";

impl Cluster {
    async fn budget(&mut self, name: &str, limit: &str) {
        let spec = format!("spec: {{selector: {{matchLabels: {{app: web}}}}, {limit}}}");
        self.create(&DISRUPTION_BUDGET, name, &spec).await;
        self.settle().await;
    }

    async fn ready_pods(&self, names: &[&str], metadata: &str) {
        for name in names {
            let metadata = format!("{name}, labels: {{app: web}}, {metadata}");
            self.pod(&metadata, "", READY).await;
        }
    }

    async fn evict(&self, pod: &str) -> Result<()> {
        let options = DeleteOptions {
            evict: true,
            ..DeleteOptions::default()
        };
        self.objects
            .delete(&target(&POD, pod), &options)
            .await
            .map(drop)
    }

    /// The expected, desired and healthy pods, the allowed disruptions, and the condition.
    async fn verdict(&self) -> String {
        let budget = self.get(&DISRUPTION_BUDGET, "budget").await;
        let counts = [
            "expectedPods",
            "desiredHealthy",
            "currentHealthy",
            "disruptionsAllowed",
        ]
        .map(|field| budget.number(&["status", field]).unwrap_or(0));
        format!("{counts:?} {}", condition(&budget, "DisruptionAllowed"))
    }
}

#[tokio::test]
async fn a_custom_controller_is_counted_by_its_scale() {
    let mut cluster = Cluster::new().await;
    let versions = |subresources: &str| {
        format!(
            "versions: [{{name: v1, served: true, storage: true, subresources: {{{subresources}}}, \
             schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}}}]"
        )
    };
    let spec = format!(
        "spec: {{group: example.com, scope: Namespaced, names: {{kind: Herd, plural: herds}}, {}}}",
        versions("")
    );
    let definition = cluster.create(&CRD, "herds.example.com", &spec).await;
    let kind = orc_kube::custom::versions(definition.get(&["spec"]))
        .next()
        .unwrap()
        .kind;
    let herd = cluster
        .create(kind, "herd", "spec: {size: {wanted: 3}}")
        .await;
    cluster
        .ready_pods(&["p1", "p2", "p3"], &owned_by(&herd))
        .await;
    cluster.budget("budget", "maxUnavailable: 1").await;
    assert_eq!(cluster.verdict().await, "[0, 0, 0, 0] False SyncFailed");
    assert_eq!(
        cluster.events("budget").await,
        "Warning CalculateExpectedPodCountFailed"
    );
    assert_eq!(cluster.evict("p1").await.unwrap_err().code(), 429);

    let scale = "scale: {specReplicasPath: .spec.size.wanted, statusReplicasPath: .status.size}";
    let patch = format!("{{spec: {{{}}}}}", versions(scale));
    cluster
        .patch(&CRD, "herds.example.com", &patch)
        .await
        .unwrap();
    cluster.settle().await;
    assert_eq!(cluster.verdict().await, "[3, 2, 3, 1] True SufficientPods");
    cluster.evict("p1").await.unwrap();
    assert_eq!(
        cluster.verdict().await,
        "[3, 2, 3, 0] False InsufficientPods"
    );
    cluster.settle().await;
    assert_eq!(
        cluster.verdict().await,
        "[3, 2, 2, 0] False InsufficientPods"
    );
    let refusal = cluster.evict("p2").await.unwrap_err();
    assert_eq!((refusal.code(), refusal.retry_after_seconds()), (429, 0));
    assert_eq!(
        refusal.causes()[0].message,
        "The disruption budget budget needs 2 healthy pods and has 2 currently"
    );

    cluster
        .patch(kind, "herd", "{spec: {size: {wanted: 2}}}")
        .await
        .unwrap();
    cluster.settle().await;
    assert_eq!(cluster.verdict().await, "[2, 1, 2, 1] True SufficientPods");
    cluster
        .patch(kind, "herd", "{spec: {size: null}}")
        .await
        .unwrap();
    cluster.settle().await;
    assert_eq!(cluster.verdict().await, "[2, 1, 2, 0] False SyncFailed");
    let refusal = cluster.evict("p2").await.unwrap_err();
    assert!(
        refusal.causes()[0]
            .message
            .contains("because it failed sync")
    );
}

#[tokio::test]
async fn built_in_controllers_are_counted_by_their_scale() {
    let selector = "selector: {matchLabels: {app: web}}";
    for (kind, selector, limit, expected) in [
        (&DEPLOYMENT, selector, "maxUnavailable: 30%", "[5, 3, 0, 0]"),
        (&DEPLOYMENT, selector, "minAvailable: 30%", "[5, 2, 0, 0]"),
        (&DEPLOYMENT, selector, "maxUnavailable: 9", "[5, 0, 0, 0]"),
        (
            &REPLICATION_CONTROLLER,
            "selector: {app: web}",
            "maxUnavailable: 1",
            "[5, 4, 0, 0]",
        ),
    ] {
        let mut cluster = Cluster::new().await;
        let spec = format!("spec: {{replicas: 5, {selector}, {TEMPLATE}}}");
        cluster.create(kind, "web", &spec).await;
        cluster.settle().await;
        cluster.budget("budget", limit).await;
        assert_eq!(
            cluster.verdict().await,
            format!("{expected} False InsufficientPods")
        );
    }
}

#[tokio::test]
async fn a_controller_without_a_scale_needs_an_integer_minimum() {
    for (limit, expected) in [
        ("maxUnavailable: 1", "[0, 0, 0, 0] False SyncFailed"),
        ("minAvailable: 1", "[2, 1, 2, 1] True SufficientPods"),
    ] {
        let mut cluster = Cluster::new().await;
        // While it is being deleted, it leaves its pods alone.
        let spec = format!("spec: {{selector: {{matchLabels: {{app: web}}}}, {TEMPLATE}}}");
        let set = cluster
            .create(&DAEMON_SET, "web, finalizers: [a.test/hold]", &spec)
            .await;
        cluster.delete(&DAEMON_SET, "web").await;
        cluster.ready_pods(&["p1", "p2"], &owned_by(&set)).await;
        cluster.budget("budget", limit).await;
        assert_eq!(cluster.verdict().await, expected);
    }
}

#[tokio::test]
async fn budgets_explain_themselves() {
    let mut cluster = Cluster::new().await;
    cluster.budget("budget", "maxUnavailable: 1").await;
    assert_eq!(cluster.events("budget").await, "Normal NoPods");
    let budget = cluster.get(&DISRUPTION_BUDGET, "budget").await;
    assert_eq!(
        budget.list(&["status", "conditions"])[0]["observedGeneration"],
        1
    );
    cluster.ready_pods(&["p1"], "").await;
    cluster.settle().await;
    assert_eq!(
        cluster.verdict().await,
        "[0, 0, 1, 0] False InsufficientPods"
    );
    assert_eq!(
        cluster.events("budget").await,
        "Normal NoPods, Warning UnmanagedPods"
    );

    cluster.advance(1).await;
    let evicted = "{disruptedPods: {p1: '2026-01-01T00:00:01Z'}}";
    cluster
        .set_status(&DISRUPTION_BUDGET, "budget", evicted)
        .await;
    cluster.advance(119).await;
    assert_eq!(
        cluster.verdict().await,
        "[0, 0, 0, 0] False InsufficientPods"
    );
    cluster.advance(1).await;
    assert_eq!(
        cluster.verdict().await,
        "[0, 0, 1, 0] False InsufficientPods"
    );
    assert_eq!(cluster.events("p1").await, "Warning NotDeleted");

    cluster.budget("second", "minAvailable: 0").await;
    cluster.ready_pods(&["p2"], "").await;
    cluster.settle().await;
    assert_eq!(
        cluster.events("p2").await,
        "Warning MultiplePodDisruptionBudgets"
    );
    assert_eq!(cluster.evict("p2").await.unwrap_err().code(), 500);
}

#[tokio::test]
async fn which_evictions_a_budget_allows() {
    let unready = "{phase: Running}";
    for (limit, status, is_allowed) in [
        ("minAvailable: 2", READY, false),
        ("minAvailable: 2", "{phase: Pending}", true),
        ("minAvailable: 2", "{phase: Failed}", true),
        ("minAvailable: 2", unready, false),
        ("minAvailable: 1", unready, true),
        (
            "minAvailable: 2, unhealthyPodEvictionPolicy: AlwaysAllow",
            unready,
            true,
        ),
    ] {
        let mut cluster = Cluster::new().await;
        cluster.ready_pods(&["other"], "").await;
        cluster.pod("p, labels: {app: web}", "", status).await;
        cluster.budget("budget", limit).await;
        assert_eq!(
            cluster.evict("p").await.is_ok(),
            is_allowed,
            "{limit} {status}"
        );
    }
}

#[tokio::test]
async fn an_eviction_needs_a_current_and_sound_status() {
    let mut cluster = Cluster::new().await;
    cluster
        .ready_pods(&["p"], "finalizers: [a.test/hold]")
        .await;
    cluster.budget("budget", "minAvailable: 1").await;
    let patch = "{spec: {minAvailable: 0}}";
    cluster
        .patch(&DISRUPTION_BUDGET, "budget", patch)
        .await
        .unwrap();
    let refusal = cluster.evict("p").await.unwrap_err();
    assert_eq!((refusal.code(), refusal.retry_after_seconds()), (429, 10));
    cluster.settle().await;

    let many = Vec::from_iter((0..2001).map(|n| format!("p{n}: '2026-01-01T00:00:00Z'")));
    let status = format!("{{disruptedPods: {{{}}}}}", many.join(", "));
    cluster
        .set_status(&DISRUPTION_BUDGET, "budget", &status)
        .await;
    assert_eq!(cluster.evict("p").await.unwrap_err().code(), 403);
    cluster.settle().await;
    cluster.evict("p").await.unwrap();
    let pod = cluster.get(&POD, "p").await;
    assert_eq!(
        condition(&pod, "DisruptionTarget"),
        "True EvictionByEvictionAPI"
    );
    assert_eq!(
        pod.list(&["status", "conditions"])[1]["message"],
        "Eviction API: evicting"
    );
}

#[tokio::test]
async fn a_disruption_target_is_withdrawn_if_the_pod_stays() {
    for (reason, expected) in [
        ("PreemptionByScheduler", "False "),
        ("TerminationByKubelet", "True TerminationByKubelet"),
    ] {
        let mut cluster = Cluster::new().await;
        let status = format!(
            "{{conditions: [{{type: DisruptionTarget, status: 'True', reason: {reason}, lastTransitionTime: '2026-01-01T00:00:00Z'}}]}}"
        );
        cluster.pod("p", "", &status).await;
        for (seconds, expected) in [(119, &*format!("True {reason}")), (1, expected)] {
            cluster.advance(seconds).await;
            assert_eq!(
                condition(&cluster.get(&POD, "p").await, "DisruptionTarget"),
                expected
            );
        }
    }
}
