//! A small test cluster with a fake clock.
//!
//! The image name decides how a container behaves: `broken` cannot be pulled, `crash` fails immediately,
//! `sick` never becomes healthy, `ends` completes successfully, and all others keep running.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use orc_apiserver::{LocalObjects, Settings as ApiSettings};
use orc_base::clock::FakeClock;
use orc_base::{Clock, Error, Result};
use orc_controllers::driver::{Driver, Settings, WorkResult};
use orc_host::container::{ContainerSpec, RestartPolicy};
use orc_host::swarm::{ServiceSpec, Services as _, Task, TaskSpec, TaskState};
use orc_kube::kinds::{LEASE, NAMESPACE, NODE, POD};
use orc_kube::streams::{
    Connection, ContainerTarget, LogOptions, LogStream, NodeStreams, ProcessIo,
};
use orc_kube::{
    DeleteOptions, ListOptions, Object, Objects, Patch, Scope, Subresource, Target, WriteOptions,
};
use orc_reconcile::heartbeat::NODE_LEASE_NAMESPACE;
use orc_reconcile::object::to_kube;
use orc_store::MemoryStore;
use orc_swarm_api::Swarm;
use serde_json::{Value, json};

const CLOCK_STEP: Duration = Duration::from_millis(500);

pub(super) struct TestCluster {
    pub(super) clock: Arc<FakeClock>,
    pub(super) objects: Arc<LocalObjects>,
    pub(super) swarm: Swarm,
    driver: Option<Driver>,
    /// The nodes that renew their Leases.
    pub(super) nodes: Vec<String>,
}

/// A service that runs `image` and always restarts it.
pub(super) fn service(name: &str, image: &str) -> ServiceSpec {
    ServiceSpec {
        name: name.to_owned(),
        task: TaskSpec {
            container: ContainerSpec {
                image: image.to_owned(),
                restart: RestartPolicy::Always,
                ..ContainerSpec::default()
            },
            ..TaskSpec::default()
        },
        ..ServiceSpec::default()
    }
}

impl TestCluster {
    pub(super) async fn new(nodes: usize) -> Self {
        let clock = Arc::new(FakeClock::at("2026-01-01T00:00:00Z".parse().unwrap()));
        let store = Arc::new(MemoryStore::default());
        let objects = LocalObjects::new(store, clock.clone(), ApiSettings::default());
        let objects = Arc::new(objects);
        let mut cluster = Self {
            swarm: Swarm::new(objects.clone(), Arc::new(FakeStreams), clock.clone()),
            clock,
            objects,
            driver: None,
            nodes: (1..=nodes).map(|number| format!("n{number}")).collect(),
        };
        for name in ["default", "kube-system", NODE_LEASE_NAMESPACE] {
            let object = Object::new("v1", "Namespace", "", name);
            cluster.create(&Scope::all(&NAMESPACE), object).await;
        }
        for name in cluster.nodes.clone() {
            let mut node = Object::new("v1", "Node", "", &name);
            node.set(
                &["metadata", "labels"],
                json!({ "kubernetes.io/hostname": name, "zone": if name == "n1" { "a" } else { "b" } }),
            );
            cluster.create(&Scope::all(&NODE), node).await;
            let lease = Object::new(
                "coordination.k8s.io/v1",
                "Lease",
                NODE_LEASE_NAMESPACE,
                &name,
            );
            cluster
                .create(&Scope::namespaced(&LEASE, NODE_LEASE_NAMESPACE), lease)
                .await;
            let status = json!({
                "allocatable": { "cpu": "4", "memory": "8Gi", "pods": "110" },
                "conditions": [{ "type": "Ready", "status": "True" }],
            });
            cluster
                .patch_status(&Target::new(&NODE, "", &name), status)
                .await;
        }
        let settings = Settings::default();
        let driver = Driver::start(cluster.objects.clone(), cluster.clock.clone(), settings);
        cluster.driver = Some(driver.await.unwrap());
        cluster
    }

    pub(super) async fn create(&self, scope: &Scope, object: Object) {
        let options = WriteOptions::by("town");
        self.objects.create(scope, object, &options).await.unwrap();
    }

    async fn patch_status(&self, target: &Target, status: Value) {
        let target = target.clone().with_subresource(Subresource::Status);
        let patch = Patch::Merge(json!({ "status": status }));
        let options = WriteOptions::by("town");
        self.objects.patch(&target, &patch, &options).await.unwrap();
    }

    /// Advances the clock while running the heartbeats, controllers and pods.
    pub(super) async fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds * 2 {
            self.clock.advance(CLOCK_STEP);
            let time = orc_kube::format_micro_time(self.clock.now());
            for name in &self.nodes {
                let target = Target::new(&LEASE, NODE_LEASE_NAMESPACE, name);
                let patch = Patch::Merge(json!({ "spec": { "renewTime": time } }));
                let options = WriteOptions::by("town");
                self.objects.patch(&target, &patch, &options).await.unwrap();
            }
            self.drive().await;
            self.run_pods().await;
            self.drive().await;
        }
    }

    pub(super) async fn drive(&mut self) {
        let driver = self.driver.as_mut().unwrap();
        for _ in 0..2000 {
            driver.apply_pending().await.unwrap();
            if matches!(driver.work().await, WorkResult::Idle(_)) {
                assert!(!driver.has_panicked());
                return;
            }
        }
        panic!("the controllers never became idle");
    }

    /// Runs one driver iteration and advances the clock by 100 ms.
    pub(super) async fn step_once(&mut self) {
        let driver = self.driver.as_mut().unwrap();
        driver.apply_pending().await.unwrap();
        assert_eq!(driver.work().await, WorkResult::Worked);
        assert!(!driver.has_panicked());
        self.clock.advance(Duration::from_millis(100));
    }

    pub(super) async fn run_pods(&self) {
        let (scope, options) = (Scope::all(&POD), ListOptions::default());
        let all = self.objects.list(&scope, &options).await.unwrap();
        for pod in all.items {
            if pod.text(&["spec", "nodeName"]).is_empty() {
                continue;
            }
            let target = Target::for_object(&POD, &pod);
            if pod.is_being_deleted() {
                let immediately = DeleteOptions {
                    grace_period_seconds: Some(0),
                    ..DeleteOptions::default()
                };
                let _ = self.objects.delete(&target, &immediately).await;
            } else if let Some(status) = self.next_status(&pod) {
                self.patch_status(&target, status).await;
            }
        }
    }

    /// The next status that the node reports for a pod. `None` if nothing changes.
    fn next_status(&self, pod: &Object) -> Option<Value> {
        let phase = pod.text(&["status", "phase"]);
        let container = &pod.list(&["spec", "containers"])[0];
        let image = container["image"].as_str().unwrap();
        let has_status = !pod.list(&["status", "containerStatuses"]).is_empty();
        if matches!(phase, "Succeeded" | "Failed") || has_status && image != "crash" {
            return None;
        }
        let now = to_kube(self.clock.now());
        let never_restarts = pod.text(&["spec", "restartPolicy"]) == "Never"
            || container["restartPolicy"] == "Never";
        let running = json!({ "running": { "startedAt": now } });
        let terminated = |code: i32| json!({ "terminated": { "exitCode": code, "startedAt": now, "finishedAt": now } });
        let may_complete = container["restartPolicy"] == "OnFailure" || never_restarts;
        let restarts = pod.list(&["status", "containerStatuses"]).first();
        let restarts = restarts.and_then(|status| status["restartCount"].as_i64());
        let (phase, ready, state, last) = match image {
            "broken" => {
                let waiting =
                    json!({ "reason": "ErrImagePull", "message": "no such image: broken" });
                ("Pending", false, json!({ "waiting": waiting }), Value::Null)
            }
            "sick" => ("Running", false, running, Value::Null),
            "ends" if may_complete => ("Succeeded", false, terminated(0), Value::Null),
            "crash" if never_restarts => ("Failed", false, terminated(1), Value::Null),
            "crash" => {
                let waiting = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
                ("Running", false, waiting, terminated(1))
            }
            _ => ("Running", true, running, Value::Null),
        };
        if restarts.is_some_and(|count| count >= 3) {
            return None;
        }
        let ready_text = if ready { "True" } else { "False" };
        Some(json!({
            "phase": phase,
            "podIP": "10.244.0.9",
            "conditions": [
                { "type": "PodScheduled", "status": "True" },
                { "type": "Ready", "status": ready_text, "lastTransitionTime": now },
            ],
            "containerStatuses": [{
                "name": container["name"], "image": image, "imageID": "", "ready": ready,
                "containerID": format!("orc://{}", "c".repeat(64)),
                "restartCount": restarts.map_or(0, |count| count + 1),
                "state": state, "lastState": if last.is_null() { json!({}) } else { last },
            }],
        }))
    }

    /// The service's current tasks, sorted by slot and node, as `SLOT STATE IMAGE: ERROR`.
    pub(super) async fn tasks(&self, service: &str) -> Vec<String> {
        let inspected = self.swarm.inspect_service(service).await.unwrap();
        let mut tasks: Vec<Task> = self.swarm.list_tasks().await.unwrap();
        tasks.retain(|task| task.service == inspected.id && task.desired != TaskState::Shutdown);
        tasks.sort_by_key(|task| (task.slot, task.node.clone()));
        let shown = tasks.iter().map(|task| {
            let image = &task.spec.container.image;
            let error = match task.error.as_str() {
                "" => String::new(),
                error => format!(": {error}"),
            };
            format!("{} {:?} {image}{error}", task.slot, task.state)
        });
        shown.collect()
    }

    /// The service's replica counts and update status, as in `2/3 Paused: MESSAGE`.
    pub(super) async fn state(&self, service: &str) -> String {
        let inspected = self.swarm.inspect_service(service).await.unwrap();
        let update = inspected.update.map(|update| {
            let message = update.message.split(" of task ").next().unwrap().to_owned();
            format!(" {:?}: {message}", update.state)
        });
        let update = update.unwrap_or_default();
        let done = match inspected.completed {
            0 => String::new(),
            done => format!(" ({done} done)"),
        };
        format!("{}/{}{done}{update}", inspected.running, inspected.desired)
    }

    /// Updates a service by applying `change` to its spec.
    pub(super) async fn update(
        &self,
        service: &str,
        change: impl Fn(&mut ServiceSpec),
    ) -> Vec<String> {
        let inspected = self.swarm.inspect_service(service).await.unwrap();
        let mut spec = inspected.spec;
        change(&mut spec);
        let updated = self.swarm.update_service(service, inspected.version, &spec);
        updated.await.unwrap()
    }
}

/// Fake node streams, in which every container has logged two lines.
struct FakeStreams;

#[async_trait]
impl NodeStreams for FakeStreams {
    async fn exec(&self, _: &ContainerTarget, _: &[String], _: ProcessIo) -> Result<i32> {
        Err(Error::unsupported("paper runs nothing"))
    }

    async fn attach(&self, _: &ContainerTarget, _: ProcessIo) -> Result<i32> {
        Err(Error::unsupported("paper runs nothing"))
    }

    async fn logs(&self, target: &ContainerTarget, options: &LogOptions) -> Result<LogStream> {
        assert!(options.timestamps);
        let slot = target
            .pod
            .annotation(orc_swarm::keys::SLOT.name)
            .unwrap_or("0");
        let lines: Vec<String> = (1..=2)
            .map(|line| format!("2026-01-01T00:00:0{line}.{slot}Z line {line} of {slot}\n"))
            .collect();
        let tail = options.tail.unwrap_or(2).min(2);
        let lines = lines[2 - usize::try_from(tail).unwrap()..].concat();
        // Split in the middle of a line.
        let (first, second) = lines.split_at(lines.len() / 3);
        let parts = [first.to_owned(), second.to_owned()];
        let parts = stream::iter(parts.map(|part| Ok(part.into())));
        Ok(match options.follow {
            true => parts.chain(stream::pending()).boxed(),
            false => parts.boxed(),
        })
    }

    async fn port_forward(&self, _: &Object, _: u16) -> Result<Box<dyn Connection>> {
        Err(Error::unsupported("paper listens nowhere"))
    }
}
