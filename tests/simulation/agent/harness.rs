//! The agent test harness: a fake host, an in-memory API server and a simulated clock.
//!
//! The clock is tokio's paused clock, which advances only when all tasks are idle, so a five-minute wait
//! takes no real time.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use orc_apiserver::{LocalObjects, Settings as ApiSettings};
use orc_base::{Clock, Error, Result, Time};
use orc_host::container::ContainerFilter;
use orc_host::fake::FakeHost;
use orc_host::image::ImageConfig;
use orc_host::network::NetworkSpec;
use orc_host::stream::{Bytes, Stream};
use orc_host::{Containers as _, Networks as _, Sandboxes as _};
use orc_kube::kinds::{CORE_EVENT, NAMESPACE, NODE, POD};
use orc_kube::{
    DeleteOptions, ListOptions, Object, ObjectKind, Objects, Patch, Scope, Subresource, Target,
    WatchOptions, WriteOptions,
};
use orc_kubelet::{Agent, AgentDeps, Peers, Settings};
use orc_store::MemoryStore;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub(super) const NODE_NAME: &str = "n1";

/// A `Clock` based on tokio's time, which tests can pause.
struct PausedClock(tokio::time::Instant, Time);

impl Clock for PausedClock {
    fn now(&self) -> Time {
        self.1.plus(self.0.elapsed())
    }
}

/// Fake peer nodes, of which `n2` has the image `built:1`.
struct FakePeers;

#[async_trait]
impl Peers for FakePeers {
    async fn image(&self, node: &str, name: &str) -> Result<Stream<Bytes>> {
        match (node, name) {
            ("n2", "built:1") => {
                let tar = Ok(Bytes::from("built:1"));
                Ok(Box::pin(futures_util::stream::iter([tar])))
            }
            _ => Err(Error::not_found("no such image")),
        }
    }
}

/// A node agent and its cluster.
pub(super) struct Harness {
    pub(super) host: FakeHost,
    pub(super) objects: Arc<LocalObjects>,
    pub(super) clock: Arc<dyn Clock>,
    /// The agent's heartbeat interval.
    pub(super) heartbeat: watch::Sender<Duration>,
    running: Option<(Arc<Agent>, JoinHandle<()>)>,
}

/// A container that runs until it is stopped.
pub(super) fn sleep_container(name: &str) -> Value {
    json!({ "name": name, "image": "busybox:1", "command": ["sleep", "1000000"] })
}

/// A container that runs a shell command.
pub(super) fn shell_container(name: &str, line: &str) -> Value {
    json!({ "name": name, "image": "busybox:1", "command": ["sh", "-c", line] })
}

/// The names of a pod's running containers.
pub(super) async fn running_containers(host: &FakeHost, pod: &str) -> Vec<String> {
    let running = host.list_containers(&ContainerFilter::default()).await;
    let names = running.unwrap().into_iter().map(|container| container.name);
    names
        .filter(|name| name.split('_').nth(2) == Some(pod))
        .collect()
}

impl Harness {
    /// A single-node cluster with the `busybox:1` image and a running agent.
    pub(super) async fn new() -> Self {
        let start = "2026-01-01T00:00:00Z".parse().unwrap();
        let clock: Arc<dyn Clock> = Arc::new(PausedClock(tokio::time::Instant::now(), start));
        let host = FakeHost::new(clock.clone());
        host.add_image("busybox:1", ImageConfig::default());
        let network = NetworkSpec {
            name: "orc-pods".into(),
            ..NetworkSpec::default()
        };
        host.create_network(&network).await.unwrap();
        let store = Arc::new(MemoryStore::default());
        let objects = LocalObjects::new(store, clock.clone(), ApiSettings::default());
        let mut harness = Self {
            host,
            objects: Arc::new(objects),
            clock,
            heartbeat: watch::Sender::new(Duration::from_secs(2)),
            running: None,
        };
        for name in ["default", "kube-node-lease"] {
            let namespace = json!({ "metadata": { "name": name } });
            harness.create(&NAMESPACE, "", namespace).await;
        }
        let node = json!({ "metadata": { "name": NODE_NAME } });
        harness.create(&NODE, "", node).await;
        harness.host.clear_calls();
        harness.start();
        harness
    }

    pub(super) fn start(&mut self) {
        self.start_with(self.objects.clone());
    }

    /// Starts the agent with the given API client.
    pub(super) fn start_with(&mut self, objects: Arc<dyn Objects>) {
        let agent = Agent::new(AgentDeps {
            node: NODE_NAME.into(),
            address: [192, 0, 2, 1].into(),
            kubelet_port: 10250,
            services: None,
            objects,
            host: Arc::new(self.host.clone()),
            clock: self.clock.clone(),
            peers: Arc::new(FakePeers),
            heartbeat: self.heartbeat.subscribe(),
            settings: Settings::default(),
        });
        let runner = agent.clone();
        let task = async move { runner.run(tokio::sync::mpsc::channel(1).1).await.unwrap() };
        self.running = Some((agent, tokio::spawn(task)));
    }

    /// The running agent.
    pub(super) fn agent(&self) -> &Agent {
        &self.running.as_ref().unwrap().0
    }

    /// Aborts the agent without a clean shutdown.
    pub(super) async fn kill(&mut self) {
        if let Some((_, task)) = self.running.take() {
            task.abort();
            let _ = task.await;
        }
    }

    pub(super) async fn create(
        &self,
        kind: &'static ObjectKind,
        namespace: &str,
        mut object: Value,
    ) -> Object {
        object["apiVersion"] = kind.api_version().into();
        object["kind"] = kind.kind.into();
        let object = Object::from_value(object).unwrap();
        let scope = Scope::namespaced(kind, namespace);
        let created = self
            .objects
            .create(&scope, object, &WriteOptions::by("test"))
            .await;
        created.unwrap().object
    }

    /// Creates a pod that is bound to the node.
    pub(super) async fn create_pod(&self, name: &str, mut spec: Value) -> Object {
        spec["nodeName"] = NODE_NAME.into();
        // The harness issues no service account tokens.
        spec["automountServiceAccountToken"] = false.into();
        let pod = json!({ "metadata": { "name": name }, "spec": spec });
        self.create(&POD, "default", pod).await
    }

    /// The current state of a pod.
    pub(super) async fn get(&self, name: &str) -> Option<Object> {
        let target = Target::new(&POD, "default", name);
        self.objects.get(&target, "").await.ok()
    }

    /// Waits until a pod satisfies `predicate`, for at most an hour of simulated time.
    pub(super) async fn wait_for_pod(
        &self,
        name: &str,
        predicate: impl Fn(&Object) -> bool,
    ) -> Object {
        self.wait_for_object(&POD, "default", name, |object| {
            object.is_some_and(&predicate)
        })
        .await
        .unwrap()
    }

    /// Waits until a pod is deleted.
    pub(super) async fn wait_for_deletion(&self, name: &str) {
        self.wait_for_object(&POD, "default", name, |object| object.is_none())
            .await;
    }

    /// Waits until an object satisfies `predicate`, which gets `None` if the object does not exist.
    pub(super) async fn wait_for_object(
        &self,
        kind: &'static ObjectKind,
        namespace: &str,
        name: &str,
        predicate: impl Fn(Option<&Object>) -> bool,
    ) -> Option<Object> {
        let target = Target::new(kind, namespace, name);
        let options = WatchOptions::default();
        let scope = Scope::namespaced(kind, namespace);
        let mut changes = self.objects.watch(&scope, &options).await.unwrap();
        let timeout = tokio::time::sleep(Duration::from_secs(3600));
        tokio::pin!(timeout);
        loop {
            let found = self.objects.get(&target, "").await.ok();
            if predicate(found.as_ref()) {
                return found;
            }
            tokio::select! {
                change = changes.next() => drop(change.unwrap().unwrap()),
                () = &mut timeout => {
                    let calls = self.host.calls();
                    let found = found.map(Object::into_value);
                    panic!("timed out waiting for {name}: {found:#?}\n{calls:#?}\n{:#?}", self.events().await);
                }
            }
        }
    }

    pub(super) async fn delete(&self, name: &str, grace_s: Option<i64>) {
        let options = DeleteOptions {
            grace_period_seconds: grace_s,
            ..DeleteOptions::default()
        };
        let target = Target::new(&POD, "default", name);
        self.objects.delete(&target, &options).await.unwrap();
    }

    /// Applies a merge patch to an object.
    pub(super) async fn patch(
        &self,
        kind: &'static ObjectKind,
        namespace: &str,
        name: &str,
        patch: Value,
    ) {
        self.write(Target::new(kind, namespace, name), patch).await;
    }

    /// Applies a merge patch to an object's status.
    pub(super) async fn patch_status(
        &self,
        kind: &'static ObjectKind,
        namespace: &str,
        name: &str,
        patch: Value,
    ) {
        let target = Target::new(kind, namespace, name).with_subresource(Subresource::Status);
        self.write(target, patch).await;
    }

    /// Applies a strategic merge patch to a subresource of a pod.
    pub(super) async fn patch_pod(&self, name: &str, subresource: Subresource, patch: Value) {
        let target = Target::new(&POD, "default", name).with_subresource(subresource);
        let (patch, options) = (Patch::Strategic(patch), WriteOptions::by("test"));
        self.objects.patch(&target, &patch, &options).await.unwrap();
    }

    /// Creates a pod, and waits until it is ready.
    pub(super) async fn run_pod(&self, name: &str, spec: Value) -> Object {
        self.create_pod(name, spec).await;
        self.wait_for_pod(name, |pod| has_condition(pod, "Ready"))
            .await
    }

    pub(super) async fn wait_for_phase(&self, name: &str, phase: &str) -> Object {
        self.wait_for_pod(name, |pod| pod.text(&["status", "phase"]) == phase)
            .await
    }

    /// The pod after this many seconds.
    pub(super) async fn pod_after(&self, name: &str, seconds: u64) -> Object {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        self.get(name).await.unwrap()
    }

    /// Makes a container exit, as soon as it runs.
    pub(super) async fn exit(&self, pod: &str, name: &str, code: i32) {
        let is_running = |pod: &Object| container(pod, name)["state"]["running"].is_object();
        let pod = self.wait_for_pod(pod, is_running).await;
        self.host.exit(container_id(&pod, name), code).unwrap();
    }

    /// The host calls with this verb, as in `web#0`.
    pub(super) fn calls_of(&self, verb: &str, pod: &str) -> Vec<String> {
        let (calls, prefix) = (self.calls(), format!("{verb} {pod}/"));
        let names = calls.iter().filter_map(|call| call.strip_prefix(&prefix));
        names.map(str::to_owned).collect()
    }

    async fn write(&self, target: Target, patch: Value) {
        let options = WriteOptions::by("test");
        let patch = Patch::Merge(patch);
        let written = self.objects.patch(&target, &patch, &options);
        written.await.unwrap();
    }

    /// The name of the pod's most recently started container.
    pub(super) fn container(&self, pod: &str) -> String {
        let calls = self.host.calls().into_iter().rev();
        let mut names = calls.filter_map(|call| call.strip_prefix("start ").map(str::to_owned));
        names
            .find(|name| name.split('_').nth(2) == Some(pod))
            .unwrap()
    }

    /// Responds to every connection to a pod's port with `response`.
    pub(super) async fn serve(
        &self,
        pod: &str,
        port: u16,
        response: &'static str,
    ) -> JoinHandle<()> {
        let all = self.host.list_sandboxes().await.unwrap();
        let named = |name: &str| name.split('_').nth(1) == Some(pod);
        let sandbox = all
            .iter()
            .find(|sandbox| named(&sandbox.spec.name))
            .unwrap();
        let mut connections = self.host.listen(&sandbox.id, port).unwrap();
        tokio::spawn(async move {
            while let Some(mut connection) = connections.recv().await {
                let _ = connection.write_all(response.as_bytes()).await;
                let _ = connection.read(&mut [0; 512]).await;
            }
        })
    }

    /// Waits until the calls made to the host satisfy `predicate`.
    pub(super) async fn wait_for_calls(&self, predicate: impl Fn(&[String]) -> bool) {
        for _ in 0..10_000 {
            if predicate(&self.calls()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("timed out waiting for host calls: {:#?}", self.calls());
    }

    /// The recorded Events, as in `spec.containers{web} Normal Started Container started`.
    pub(super) async fn events(&self) -> Vec<String> {
        let scope = Scope::namespaced(&CORE_EVENT, "default");
        let all = self.objects.list(&scope, &ListOptions::default()).await;
        let all = all.unwrap().items.into_iter();
        all.map(|event| {
            let text = |field| event.text(&[field]).to_owned();
            let path = event.text(&["involvedObject", "fieldPath"]);
            format!(
                "{path} {} {} {}",
                text("type"),
                text("reason"),
                text("message")
            )
        })
        .collect()
    }

    /// Waits until an Event contains `text`. Events are written in batches.
    pub(super) async fn wait_for_event(&self, text: &str) {
        for _ in 0..100 {
            if self.events().await.iter().any(|event| event.contains(text)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!(
            "timed out waiting for event `{text}`: {:#?}",
            self.events().await
        );
    }

    /// The calls made to the host, without the parts that vary between runs.
    pub(super) fn calls(&self) -> Vec<String> {
        let calls = self.host.calls().into_iter();
        let calls = calls.map(|call| {
            let words = call.split(' ').map(|word| {
                let parts: Vec<&str> = word.split('_').collect();
                match parts.as_slice() {
                    ["k8s", container, pod, _, _, number] => format!("{pod}/{container}#{number}"),
                    ["k8s", pod, _, _] => (*pod).to_owned(),
                    _ => word.to_owned(),
                }
            });
            words.collect::<Vec<_>>().join(" ")
        });
        calls.collect()
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        if let Some((_, task)) = &self.running {
            task.abort();
        }
    }
}

/// Whether a pod or node condition is `True`.
pub(super) fn has_condition(object: &Object, condition: &str) -> bool {
    let mut all = object.list(&["status", "conditions"]).iter();
    all.any(|entry| entry["type"] == condition && entry["status"] == "True")
}

/// A pod's condition, or null.
pub(super) fn condition<'p>(pod: &'p Object, kind: &str) -> &'p Value {
    let mut all = pod.list(&["status", "conditions"]).iter();
    all.find(|entry| entry["type"] == kind)
        .unwrap_or(&Value::Null)
}

/// The status of a container.
pub(super) fn container<'p>(pod: &'p Object, name: &str) -> &'p Value {
    let lists = [
        "initContainerStatuses",
        "containerStatuses",
        "ephemeralContainerStatuses",
    ];
    let mut all = lists.iter().flat_map(|list| pod.list(&["status", list]));
    all.find(|status| status["name"] == name)
        .unwrap_or(&Value::Null)
}

/// The engine's ID of a container.
pub(super) fn container_id<'p>(pod: &'p Object, name: &str) -> &'p str {
    let id = container(pod, name)["containerID"].as_str().unwrap();
    id.trim_start_matches("orc://")
}

/// Whether a container is waiting with this reason.
pub(super) fn is_waiting(pod: &Object, name: &str, reason: &str) -> bool {
    container(pod, name)["state"]["waiting"]["reason"] == reason
}

/// A container that runs until it is stopped, with further fields.
pub(super) fn container_with(name: &str, mut fields: Value) -> Value {
    for (key, value) in sleep_container(name).as_object().unwrap() {
        if fields[key].is_null() {
            fields[key] = value.clone();
        }
    }
    fields
}

/// The spec of a pod with one such container, `web`.
pub(super) fn web_with(fields: Value) -> Value {
    json!({ "containers": [container_with("web", fields)] })
}
