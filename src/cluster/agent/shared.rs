//! What all pods of a node share: the machine, what is known of services, and who tells events.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use orc_base::Time;
use orc_host::system::Info;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;

use crate::agent::images::pull::Images;
use crate::agent::lower::links::links;
use crate::agent::node::limits::Resource;
use crate::agent::parts::Parts;
use crate::agent::statics::state::Statics;
use crate::agent::unit::DesiredPod;
use crate::object::Facts;
use crate::operation::EventSpec;
use crate::reference::Ref;

/// Events that wait to be told, at most; the others are dropped, as nobody decides by them.
const NOTES: usize = 1000;

/// What the machine has.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Capacity {
    /// Thousandths of processors.
    pub(crate) cpu_milli: i64,
    /// Bytes of memory.
    pub(crate) memory_bytes: i64,
}

/// What all pods of a node share.
pub(crate) struct Shared {
    /// What the agent is made of.
    pub(crate) parts: Parts,
    /// Brings images here.
    pub(crate) images: Images,
    /// Who makes sandboxes and containers takes one.
    pub(crate) turns: Semaphore,
    pub(crate) statics: Statics,
    /// The last measurement of the host.
    pub(crate) measured: watch::Sender<Info>,
    held_pressure: Mutex<BTreeMap<Resource, Option<Instant>>>,
    services: Mutex<BTreeMap<(String, String), Arc<Service>>>,
    capacity: Mutex<Capacity>,
    notes: mpsc::Sender<(EventSpec, Time)>,
}

impl Shared {
    /// For an agent; what is to be told of comes out of the second one.
    pub(crate) fn new(parts: Parts) -> (Self, mpsc::Receiver<(EventSpec, Time)>) {
        let (notes, told) = mpsc::channel(NOTES);
        let shared = Self {
            images: Images::new(parts.clone()),
            turns: Semaphore::new(parts.settings.parallel.max(1)),
            statics: Statics::default(),
            measured: watch::Sender::new(Info::default()),
            held_pressure: Mutex::default(),
            services: Mutex::default(),
            capacity: Mutex::default(),
            notes,
            parts,
        };
        (shared, told)
    }

    /// The time.
    pub(crate) fn now(&self) -> Time {
        self.parts.clock.now()
    }

    /// What the machine has.
    pub(crate) fn capacity(&self) -> Capacity {
        *self.capacity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers what the machine has.
    pub(crate) fn set_capacity(&self, capacity: Capacity) {
        *self.capacity.lock().unwrap_or_else(PoisonError::into_inner) = capacity;
    }

    /// Keeps a pressure condition after an eviction, until a time or until the next call.
    pub(crate) fn hold_pressure(&self, resource: Resource, until: Option<Instant>) {
        let mut held = self
            .held_pressure
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        held.insert(resource, until);
    }

    /// Whether the node reports pressure.
    pub(crate) fn has_pressure(&self, resource: Resource, info: &Info) -> bool {
        let held = self
            .held_pressure
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        self.parts.settings.limits.has_pressure(resource, info)
            || held
                .get(&resource)
                .is_some_and(|until| until.is_none_or(|until| Instant::now() < until))
    }

    /// Remembers a service, or that it is gone.
    pub(crate) fn set_service(&self, namespace: &str, name: &str, service: Option<Service>) {
        let mut services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (namespace.to_owned(), name.to_owned());
        match service {
            Some(service) => services.insert(key, Arc::new(service)),
            None => services.remove(&key),
        };
    }

    /// The variables by which a pod finds services.
    pub(crate) fn links(&self, wish: &DesiredPod) -> BTreeMap<String, String> {
        let wanted = wish.spec().enable_service_links != Some(false);
        let services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        let all = services.values().map(|service| &**service);
        links(all, wish.pod.namespace(), wanted)
    }

    /// Records a warning event of the node. Its uid is the name, as with the kubelet.
    pub(crate) fn warn_of_node(&self, reason: &str, message: String) {
        let event = EventSpec {
            about: Ref::to::<Node>("", &self.parts.node),
            uid: self.parts.node.clone(),
            warning: true,
            reason: reason.to_owned(),
            message,
        };
        let _ = self.notes.try_send((event, self.now()));
    }

    /// Tells something about a pod.
    pub(crate) fn note(&self, pod: &Pod, warning: bool, reason: &str, message: impl Into<String>) {
        let note = EventSpec {
            about: Ref::to::<Pod>(pod.namespace(), pod.name()),
            uid: pod.uid().to_owned(),
            warning,
            reason: reason.to_owned(),
            message: message.into(),
        };
        let _ = self.notes.try_send((note, self.now()));
    }
}
