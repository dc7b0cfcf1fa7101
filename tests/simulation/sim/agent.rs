//! A fake node that starts and stops pods after random delays and reports their status. It can be partitioned
//! or crash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use orc_apiserver::LocalObjects;
use orc_base::Time;
use orc_kube::kinds::{LEASE, NODE, POD};
use orc_kube::{DeleteOptions, Object, Objects, Patch, Scope, Subresource, Target, WriteOptions};
use orc_reconcile::cache::Cache;
use orc_reconcile::heartbeat::NODE_LEASE_NAMESPACE;
use orc_reconcile::object::{ResourceExt, to_kube};
use serde_json::{Value, json};

use super::chaos::Rng;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// The state of a pod on its node.
#[derive(Debug, Clone, Copy, PartialEq)]
enum PodStage {
    Starting(Time),
    Running { exit: Option<(Time, bool)> },
    Stopping(Time),
    Terminated,
}

/// A fake node.
pub(super) struct FakeAgent {
    pub(super) name: String,
    number: u64,
    /// Whether the node is running.
    pub(super) alive: bool,
    /// Whether the node can reach the API server.
    pub(super) connected: bool,
    /// Disables random pod failures, except in Jobs.
    pub(super) fault_free: bool,
    next_heartbeat: Time,
    pods: BTreeMap<String, PodStage>,
    /// The number of pods started so far.
    pub(super) pods_started: u64,
    addresses: u64,
}

impl FakeAgent {
    pub(super) fn new(number: u64, fault_free: bool) -> Self {
        Self {
            name: format!("n{number}"),
            number,
            alive: true,
            connected: true,
            fault_free,
            next_heartbeat: Time::EPOCH,
            pods: BTreeMap::new(),
            pods_started: 0,
            addresses: 0,
        }
    }

    /// Registers the Node and its Lease.
    pub(super) async fn join(&self, objects: &LocalObjects, now: Time) {
        let options = WriteOptions::by("kubelet");
        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": { "name": self.name, "labels": {
                "kubernetes.io/hostname": self.name,
                "topology.kubernetes.io/zone": format!("z{}", self.number % 2),
            } },
        });
        let node = Object::from_value(node).unwrap();
        objects
            .create(&Scope::all(&NODE), node, &options)
            .await
            .unwrap();
        self.report_ready(objects, now).await;
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": { "name": self.name, "namespace": NODE_LEASE_NAMESPACE },
            "spec": { "holderIdentity": self.name, "leaseDurationSeconds": 8 },
        });
        let lease = Object::from_value(lease).unwrap();
        objects
            .create(
                &Scope::namespaced(&LEASE, NODE_LEASE_NAMESPACE),
                lease,
                &options,
            )
            .await
            .unwrap();
    }

    /// Crashes the node, which loses all its pods.
    pub(super) fn crash(&mut self) {
        self.alive = false;
        self.pods.clear();
    }

    /// Sends a heartbeat if one is due, and syncs the node's pods.
    pub(super) async fn tick(
        &mut self,
        objects: &LocalObjects,
        cache: &Cache,
        rng: &mut Rng,
        now: Time,
    ) {
        if !self.alive || !self.connected {
            return;
        }
        if now >= self.next_heartbeat {
            self.next_heartbeat = now.plus(HEARTBEAT_INTERVAL);
            let time = microseconds(now);
            let patch = json!({ "spec": { "renewTime": time } });
            let target = Target::new(&LEASE, NODE_LEASE_NAMESPACE, &self.name);
            write(objects, &target, patch).await;
        }
        let node = cache.nodes.get("", &self.name);
        if node.is_some_and(|node| !orc_reconcile::conditions::is_node_ready(node)) {
            self.report_ready(objects, now).await;
        }
        let pods: Vec<Arc<Pod>> = cache.pods_on(&self.name).cloned().collect();
        self.pods
            .retain(|uid, _| pods.iter().any(|pod| pod.uid() == uid));
        for pod in pods {
            self.sync_pod(objects, &pod, rng, now).await;
        }
    }

    async fn report_ready(&self, objects: &LocalObjects, now: Time) {
        let time = to_kube(now);
        let status = json!({ "status": {
            "capacity": { "cpu": "4", "memory": "8Gi", "pods": "110" },
            "allocatable": { "cpu": "4", "memory": "8Gi", "pods": "110" },
            "conditions": [{
                "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "ready",
                "lastHeartbeatTime": time, "lastTransitionTime": time,
            }],
        } });
        let target = Target::new(&NODE, "", &self.name).with_subresource(Subresource::Status);
        write(objects, &target, status).await;
    }

    async fn sync_pod(&mut self, objects: &LocalObjects, pod: &Pod, rng: &mut Rng, now: Time) {
        let soon = |rng: &mut Rng| now.plus(Duration::from_millis(50 + rng.below(1500)));
        let uid = pod.uid().to_owned();
        let stage = *self
            .pods
            .entry(uid.clone())
            .or_insert_with(|| match is_terminated(pod) {
                true => PodStage::Terminated,
                false => PodStage::Starting(soon(rng)),
            });
        let next = match stage {
            PodStage::Stopping(at) if at <= now => {
                let options = DeleteOptions {
                    grace_period_seconds: Some(0),
                    uid: Some(uid.clone()),
                    ..DeleteOptions::default()
                };
                let target = Target::new(&POD, pod.namespace(), pod.name());
                let _ = objects.delete(&target, &options).await;
                PodStage::Stopping(now.plus(Duration::from_secs(1)))
            }
            PodStage::Stopping(_) => stage,
            _ if pod.is_terminating() => PodStage::Stopping(soon(rng)),
            PodStage::Starting(at) if at <= now => {
                self.pods_started += 1;
                self.addresses += 1;
                let job = pod.controller().is_some_and(|owner| owner.kind == "Job");
                self.report_running(objects, pod, now).await;
                let duration = Duration::from_millis(200 + rng.below(4000));
                let fails = rng.chance(20);
                let crashes = !self.fault_free && rng.chance(3);
                let ends = match (job, crashes) {
                    (true, _) => Some((now.plus(duration), !fails)),
                    (false, true) => Some((now.plus(duration), false)),
                    (false, false) => None,
                };
                PodStage::Running { exit: ends }
            }
            PodStage::Running {
                exit: Some((at, succeeded)),
            } if at <= now => {
                report_terminated(objects, pod, succeeded, now).await;
                PodStage::Terminated
            }
            // The node controller has marked the pod as not ready in the meantime.
            PodStage::Running { .. } if !orc_reconcile::pods::is_ready(pod) => {
                self.report_running(objects, pod, now).await;
                stage
            }
            other => other,
        };
        self.pods.insert(uid, next);
    }

    async fn report_running(&self, objects: &LocalObjects, pod: &Pod, now: Time) {
        let address = format!(
            "10.{}.{}.{}",
            self.number,
            self.addresses / 250,
            self.addresses % 250
        );
        let time = to_kube(now);
        let status = json!({
            "phase": "Running", "podIP": address, "podIPs": [{ "ip": address }],
            "startTime": time,
            "conditions": [{ "type": "Ready", "status": "True", "lastTransitionTime": time }],
        });
        patch_status(objects, pod, status).await;
    }
}

fn is_terminated(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

async fn report_terminated(objects: &LocalObjects, pod: &Pod, succeeded: bool, now: Time) {
    let time = to_kube(now);
    let status = json!({
        "phase": if succeeded { "Succeeded" } else { "Failed" },
        "conditions": [{ "type": "Ready", "status": "False", "lastTransitionTime": time }],
        "containerStatuses": [{
            "name": "main", "image": "web:1", "imageID": "", "ready": false, "restartCount": 0,
            "state": { "terminated": { "exitCode": i32::from(!succeeded), "finishedAt": time } },
        }],
    });
    patch_status(objects, pod, status).await;
}

async fn patch_status(objects: &LocalObjects, pod: &Pod, status: Value) {
    let target =
        Target::new(&POD, pod.namespace(), pod.name()).with_subresource(Subresource::Status);
    let patch = json!({ "metadata": { "uid": pod.uid() }, "status": status });
    write(objects, &target, patch).await;
}

async fn write(objects: &LocalObjects, target: &Target, patch: Value) {
    let written = objects
        .patch(target, &Patch::Merge(patch), &WriteOptions::by("kubelet"))
        .await;
    if let Err(status) = written {
        assert!(
            matches!(status.code(), 404 | 409),
            "{}: {}",
            target.name,
            status.message()
        );
    }
}

fn microseconds(time: Time) -> String {
    orc_kube::format_micro_time(time)
}
