//! State shared by the agent's tasks and pod workers: the dependencies, cached Services, node measurements
//! and the Event queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use orc_base::Time;
use orc_host::system::Info;
use orc_reconcile::events::Origin;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::EventSpec;
use orc_reconcile::reference::Ref;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::time::Instant;

use crate::allocations::Allocations;
use crate::config::AgentDeps;
use crate::desired::{DesiredPod, PodContainer};
use crate::images::pull::ImagePuller;
use crate::node::limits::Resource;
use crate::snapshot::PodSnapshot;
use crate::statics::state::StaticPods;
use crate::translate::links::service_links;

/// Further Events are dropped when the queue is full. No decision depends on them.
const MAX_QUEUED_EVENTS: usize = 1000;

pub(crate) type RecordedEvent = (Origin, EventSpec, Time);

/// The node's capacity.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Capacity {
    /// In millicores.
    pub(crate) cpu_milli: i64,
    pub(crate) memory_bytes: i64,
}

pub(crate) struct Shared {
    pub(crate) deps: AgentDeps,
    pub(crate) images: ImagePuller,
    /// Limits concurrent sandbox and container creations.
    pub(crate) create_permits: Semaphore,
    pub(crate) static_pods: StaticPods,
    pub(crate) allocations: Allocations,
    /// The last measurement of the host.
    pub(crate) host_info: watch::Sender<Info>,
    /// Signals that a pod has mounted the kubelet's directory, so that a CSI driver may register.
    pub(crate) kubelet_dir_used: Notify,
    held_pressure: Mutex<BTreeMap<Resource, Option<Instant>>>,
    services: Mutex<BTreeMap<(String, String), Arc<Service>>>,
    capacity: Mutex<Capacity>,
    pods: Mutex<BTreeMap<String, PodSnapshot>>,
    events: mpsc::Sender<RecordedEvent>,
}

impl Shared {
    /// Also returns the receiver of the recorded Events.
    pub(crate) fn new(deps: AgentDeps) -> (Self, mpsc::Receiver<RecordedEvent>) {
        let (events, receiver) = mpsc::channel(MAX_QUEUED_EVENTS);
        let shared = Self {
            images: ImagePuller::new(deps.clone()),
            create_permits: Semaphore::new(deps.settings.max_concurrent_creates.max(1)),
            static_pods: StaticPods::default(),
            allocations: Allocations::default(),
            host_info: watch::Sender::new(Info::default()),
            kubelet_dir_used: Notify::new(),
            held_pressure: Mutex::default(),
            services: Mutex::default(),
            capacity: Mutex::default(),
            pods: Mutex::default(),
            events,
            deps,
        };
        (shared, receiver)
    }

    pub(crate) fn now(&self) -> Time {
        self.deps.clock.now()
    }

    /// By UID.
    pub(crate) fn pods(&self) -> MutexGuard<'_, BTreeMap<String, PodSnapshot>> {
        self.pods.lock()
    }

    pub(crate) fn capacity(&self) -> Capacity {
        *self.capacity.lock()
    }

    pub(crate) fn set_capacity(&self, capacity: Capacity) {
        *self.capacity.lock() = capacity;
    }

    /// Keeps a pressure condition set after an eviction: until `until`, or with `None` until the next call.
    pub(crate) fn hold_pressure(&self, resource: Resource, until: Option<Instant>) {
        let mut held = self.held_pressure.lock();
        held.insert(resource, until);
    }

    /// Whether the node reports pressure.
    pub(crate) fn has_pressure(&self, resource: Resource, info: &Info) -> bool {
        let held = self.held_pressure.lock();
        self.deps.settings.limits.has_pressure(resource, info)
            || held
                .get(&resource)
                .is_some_and(|until| until.is_none_or(|until| Instant::now() < until))
    }

    /// Caches a Service, or removes it if `service` is `None`.
    pub(crate) fn set_service(&self, namespace: &str, name: &str, service: Option<Service>) {
        let mut services = self.services.lock();
        let key = (namespace.to_owned(), name.to_owned());
        match service {
            Some(service) => services.insert(key, Arc::new(service)),
            None => services.remove(&key),
        };
    }

    /// The names of the Services that select a pod, or whose endpoints are not managed by a selector.
    /// A terminating Service is left out, because its slices are no longer updated.
    pub(crate) fn possible_services(&self, pod: &Pod) -> Vec<String> {
        let services = self.services.lock();
        let matching = services.iter().filter(|((namespace, _), service)| {
            let mut selector = service
                .spec
                .iter()
                .flat_map(|spec| &spec.selector)
                .flatten();
            namespace == pod.namespace()
                && !service.is_terminating()
                && selector.all(|(key, value)| pod.labels().get(key) == Some(value))
        });
        matching.map(|((_, name), _)| name.clone()).collect()
    }

    /// The Service environment variables for a pod.
    pub(crate) fn service_links(&self, desired: &DesiredPod) -> BTreeMap<String, String> {
        let enabled = desired.spec().enable_service_links != Some(false);
        let services = self.services.lock();
        let all = services.values().map(|service| &**service);
        service_links(all, desired.pod.namespace(), enabled)
    }

    /// Records a warning Event for the node. As in the kubelet, the node's name serves as the UID.
    pub(crate) fn record_node_warning(&self, reason: &str, message: String) {
        let event = EventSpec {
            involved: Ref::new::<Node>("", &self.deps.node),
            uid: self.deps.node.clone(),
            warning: true,
            reason: reason.to_owned(),
            message,
        };
        self.send_event(String::new(), event);
    }

    /// Records an Event for a pod.
    pub(crate) fn record_event(
        &self,
        pod: &Pod,
        warning: bool,
        reason: &str,
        message: impl Into<String>,
    ) {
        self.send_event(String::new(), pod_event(pod, warning, reason, message));
    }

    /// Records an Event for one container of a pod.
    pub(crate) fn record_container_event(
        &self,
        pod: &Pod,
        container: &PodContainer,
        warning: bool,
        reason: &str,
        message: impl Into<String>,
    ) {
        let event = pod_event(pod, warning, reason, message);
        self.send_event(container.field_path(), event);
    }

    fn send_event(&self, field_path: String, event: EventSpec) {
        let node = self.deps.node.clone();
        let origin = Origin { node, field_path };
        let _ = self.events.try_send((origin, event, self.now()));
    }
}

fn pod_event(pod: &Pod, warning: bool, reason: &str, message: impl Into<String>) -> EventSpec {
    EventSpec {
        involved: Ref::new::<Pod>(pod.namespace(), pod.name()),
        uid: pod.uid().to_owned(),
        warning,
        reason: reason.to_owned(),
        message: orc_base::redact::logins(message),
    }
}
