//! The conditions and Events of HorizontalPodAutoscalers.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use orc_base::{Error, Result};
use orc_controllers::autoscale::{MetricSources, RequestRates, autoscale};
use orc_kube::Object;
use orc_kube::kinds::{AUTOSCALER, DEPLOYMENT, POD};
use orc_kube::streams::{
    Connection, ContainerTarget, LogOptions, LogStream, NodeStreams, ProcessIo,
};
use orc_kube::usage::{NodeUsage, Usage, UsageSource};

use super::{Cluster, condition};

/// A node on which each pod has a container `c` that uses 100m of CPU, and which opens no streams.
struct Node(Vec<Object>);

#[async_trait]
impl UsageSource for Node {
    async fn usage(&self, _: &str) -> Result<NodeUsage> {
        let usage = Usage {
            cpu_nanocores: 100_000_000,
            memory_bytes: 0,
        };
        let of_pod = |pod: &Object| (pod.uid().to_owned(), [("c".to_owned(), usage)].into());
        Ok(NodeUsage {
            pods: self.0.iter().map(of_pod).collect(),
            ..NodeUsage::default()
        })
    }
}

#[async_trait]
impl NodeStreams for Node {
    async fn exec(&self, _: &ContainerTarget, _: &[String], _: ProcessIo) -> Result<i32> {
        Err(Error::unsupported("no streams"))
    }

    async fn attach(&self, _: &ContainerTarget, _: ProcessIo) -> Result<i32> {
        Err(Error::unsupported("no streams"))
    }

    async fn logs(&self, _: &ContainerTarget, _: &LogOptions) -> Result<LogStream> {
        Err(Error::unsupported("no streams"))
    }

    async fn port_forward(&self, _: &Object, _: u16) -> Result<Box<dyn Connection>> {
        Err(Error::unsupported("no streams"))
    }
}

fn cpu(percent: u32) -> String {
    format!(
        "{{type: Resource, resource: {{name: cpu, target: {{type: Utilization, averageUtilization: {percent}}}}}}}"
    )
}

impl Cluster {
    /// A cluster with the Deployment `web`, whose pods use exactly their CPU request.
    async fn with_replicas(replicas: u8) -> Self {
        let cluster = Self::new().await;
        let spec = format!(
            "spec: {{replicas: {replicas}, selector: {{matchLabels: {{app: web}}}}, \
             template: {{metadata: {{labels: {{app: web}}}}, spec: {{containers: [{{name: c, image: x}}]}}}}}}"
        );
        cluster.create(&DEPLOYMENT, "web", &spec).await;
        for number in 0..replicas {
            let (metadata, requests) = (
                format!("p{number}, labels: {{app: web}}"),
                "resources: {requests: {cpu: 100m}}",
            );
            let pod = cluster
                .try_pod(&metadata, requests, "nodeName: n1")
                .await
                .unwrap();
            let status = "{phase: Running, startTime: '2025-01-01T00:00:00Z', conditions: [{type: Ready, status: 'True'}]}";
            cluster.set_status(&POD, pod.name(), status).await;
        }
        cluster
    }

    /// The target has a version that is no longer served.
    async fn autoscaler(&self, name: &str, metrics: &str, fields: &str) {
        let spec = format!(
            "spec: {{scaleTargetRef: {{apiVersion: apps/v1beta2, kind: Deployment, name: web}}, metrics: [{metrics}], {fields}}}"
        );
        self.create(&AUTOSCALER, name, &spec).await;
    }

    /// Evaluates each autoscaler once. Returns the replica count, and the conditions of the one called `hpa`.
    async fn evaluate(&self) -> String {
        let (node, rates) = (Node(self.list(&POD).await), RequestRates::default());
        let sources = MetricSources {
            usage: &node,
            rates: &rates,
            pods: &node,
            adapters: &|_, _| async { Err(Error::not_found("no adapter")) }.boxed(),
        };
        let running = autoscale(&*self.objects, sources, &*self.clock);
        tokio::time::timeout(Duration::from_secs(7), running)
            .await
            .unwrap_err();
        let (deployment, hpa) = (
            self.get(&DEPLOYMENT, "web").await,
            self.get(&AUTOSCALER, "hpa").await,
        );
        let conditions =
            ["AbleToScale", "ScalingActive", "ScalingLimited"].map(|kind| condition(&hpa, kind));
        let known = Vec::from_iter(conditions.into_iter().filter(|text| text != " "));
        format!(
            "{}: {}",
            deployment.get(&["spec", "replicas"]),
            known.join(", ")
        )
    }
}

#[tokio::test(start_paused = true)]
async fn conditions_explain_each_decision() {
    const RESCALED: &str = "Normal SuccessfulRescale";
    let external =
        "{type: External, external: {metric: {name: m}, target: {type: Value, value: 1}}}";
    let container = "{type: ContainerResource, containerResource: {name: cpu, container: typo, target: {type: Utilization, averageUtilization: 50}}}";
    let (max, at_once) = (
        "maxReplicas: 9",
        "maxReplicas: 9, behavior: {scaleDown: {stabilizationWindowSeconds: 0}}",
    );
    let slow = "maxReplicas: 9, behavior: {scaleDown: {stabilizationWindowSeconds: 0, policies: [{type: Pods, value: 1, periodSeconds: 60}]}}";
    for (replicas, metrics, fields, expected, events) in [
        (
            2,
            cpu(100),
            max,
            "2: True ReadyForNewScale, True ValidMetricFound, False DesiredWithinRange",
            "",
        ),
        (
            2,
            cpu(50),
            max,
            "4: True SucceededRescale, True ValidMetricFound, False DesiredWithinRange",
            RESCALED,
        ),
        (
            2,
            cpu(10),
            max,
            "4: True SucceededRescale, True ValidMetricFound, True ScaleUpLimit",
            RESCALED,
        ),
        (
            2,
            cpu(10),
            "maxReplicas: 3",
            "3: True SucceededRescale, True ValidMetricFound, True TooManyReplicas",
            RESCALED,
        ),
        (
            2,
            cpu(200),
            max,
            "2: True ScaleDownStabilized, True ValidMetricFound, False DesiredWithinRange",
            "",
        ),
        (
            2,
            cpu(50),
            "maxReplicas: 9, behavior: {scaleUp: {stabilizationWindowSeconds: 60}}",
            "2: True ScaleUpStabilized, True ValidMetricFound, False DesiredWithinRange",
            "",
        ),
        (
            2,
            cpu(80),
            "maxReplicas: 9, behavior: {scaleUp: {tolerance: 300m}}",
            "2: True ReadyForNewScale, True ValidMetricFound, False DesiredWithinRange",
            "",
        ),
        (
            4,
            cpu(400),
            slow,
            "3: True SucceededRescale, True ValidMetricFound, True ScaleDownLimit",
            RESCALED,
        ),
        (
            2,
            cpu(200),
            &*format!("minReplicas: 2, {at_once}"),
            "2: True ReadyForNewScale, True ValidMetricFound, True TooFewReplicas",
            "",
        ),
        (
            0,
            cpu(50),
            max,
            "0: True SucceededGetScale, False ScalingDisabled",
            "",
        ),
        (
            3,
            external.to_owned(),
            "maxReplicas: 2",
            "2: True SucceededRescale",
            RESCALED,
        ),
        (
            1,
            external.to_owned(),
            "minReplicas: 2, maxReplicas: 2",
            "2: True SucceededRescale",
            RESCALED,
        ),
        (
            2,
            format!("{external}, {}", cpu(50)),
            max,
            "4: True SucceededRescale, True ValidMetricFound, False DesiredWithinRange",
            "Normal SuccessfulRescale, Warning FailedGetExternalMetric",
        ),
        (
            2,
            format!("{external}, {}", cpu(200)),
            at_once,
            "2: True SucceededGetScale, False FailedGetExternalMetric",
            "Warning FailedComputeMetricsReplicas, Warning FailedGetExternalMetric",
        ),
        (
            2,
            container.to_owned(),
            max,
            "2: True SucceededGetScale, False FailedGetContainerResourceMetric",
            "Warning FailedComputeMetricsReplicas, Warning FailedGetContainerResourceMetric",
        ),
    ] {
        let cluster = Cluster::with_replicas(replicas).await;
        cluster.autoscaler("hpa", &metrics, fields).await;
        assert_eq!(cluster.evaluate().await, expected, "{metrics} {fields}");
        assert_eq!(cluster.events("hpa").await, events, "{metrics} {fields}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rescale_is_recorded_with_its_metric() {
    let cluster = Cluster::with_replicas(2).await;
    cluster.autoscaler("hpa", &cpu(50), "maxReplicas: 9").await;
    cluster.evaluate().await;
    assert_eq!(
        cluster.list(&orc_kube::kinds::CORE_EVENT).await[0].text(&["message"]),
        "New size: 4; reason: cpu resource utilization (percentage of request) above target"
    );
    let hpa = cluster.get(&AUTOSCALER, "hpa").await;
    let counts = ["currentReplicas", "desiredReplicas"].map(|field| hpa.number(&["status", field]));
    assert_eq!(counts, [Some(2), Some(4)]);
    assert_eq!(
        hpa.text(&["status", "lastScaleTime"]),
        "2026-01-01T00:00:00Z"
    );
    let current = &hpa.list(&["status", "currentMetrics"])[0]["resource"]["current"];
    assert_eq!(
        *current,
        super::yaml("{averageUtilization: 100, averageValue: 100m}")
    );
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_needs_a_target_of_its_own() {
    let cluster = Cluster::with_replicas(2).await;
    cluster
        .autoscaler("first", &cpu(100), "maxReplicas: 9")
        .await;
    cluster.autoscaler("hpa", &cpu(50), "maxReplicas: 9").await;
    assert_eq!(
        cluster.evaluate().await,
        "2: True SucceededGetScale, False AmbiguousSelector"
    );
    let patch = "{spec: {scaleTargetRef: {name: absent}}}";
    cluster.patch(&AUTOSCALER, "hpa", patch).await.unwrap();
    assert!(
        cluster
            .evaluate()
            .await
            .starts_with("2: False FailedGetScale")
    );
    assert_eq!(
        cluster.events("hpa").await,
        "Warning AmbiguousSelector, Warning FailedComputeMetricsReplicas, Warning FailedGetScale"
    );
}
