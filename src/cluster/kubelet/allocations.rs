//! The requests and host ports that the node has granted to its pods.
//!
//! The API watch releases them, in the order of its events. So a pod that the scheduler has put in the place of
//! another never finds that place taken. A terminating pod holds nothing.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use orc_kube::pod_rules::is_static;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::is_active;
use orc_scheduler::{PodInfo, Resources};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::admission::{self, Rejection};
use crate::desired::DesiredPod;

/// The pod condition that is present while a resize is not granted.
pub(crate) const RESIZE_PENDING: &str = "PodResizePending";

/// The active pods by UID. `None` for one that is not admitted yet.
type Pods = BTreeMap<String, Option<PodInfo>>;

#[derive(Default)]
pub(crate) struct Allocations(Mutex<Pods>);

impl Allocations {
    /// Applies a new version of a pod. Higher requests are not granted here, but by [`Allocations::resize`].
    pub(crate) fn observe(&self, desired: &DesiredPod) {
        let (uid, mut pods) = (desired.pod.uid(), self.0.lock());
        if !is_active(&desired.pod) {
            pods.remove(uid);
            return;
        }
        match pods.entry(uid.to_owned()).or_default() {
            Some(PodInfo { resources, .. }) if desired.pod.generation() > 1 => {
                let wanted = Resources::pod_requests(desired.spec());
                resources.cpu_milli = resources.cpu_milli.min(wanted.cpu_milli);
                resources.memory_bytes = resources.memory_bytes.min(wanted.memory_bytes);
            }
            entry @ None
                if desired.is_task()
                    || is_static(uid)
                    || desired.container_statuses().next().is_some() =>
            {
                let granted = before_pending_resize(desired);
                *entry = Some(PodInfo::new(&granted.as_ref().unwrap_or(desired).pod));
            }
            _ => {}
        }
    }

    /// Releases what the pods hold that fail the predicate, which gets the UID.
    pub(crate) fn retain(&self, is_kept: impl Fn(&str) -> bool) {
        self.0.lock().retain(|uid, _| is_kept(uid));
    }

    pub(crate) fn release(&self, uid: &str) {
        self.0.lock().remove(uid);
    }

    pub(crate) fn admit(&self, desired: &DesiredPod, node: &Node) -> Result<(), Rejection> {
        self.grant(desired, |others| admission::check(desired, node, others))
    }

    /// Grants a pod's new CPU and memory requests. What is not higher than in `old` always fits.
    pub(crate) fn resize(
        &self,
        old: &DesiredPod,
        new: &DesiredPod,
        allocatable: &Resources,
    ) -> Result<(), Rejection> {
        let [had, wanted] = [old, new].map(|pod| Resources::pod_requests(pod.spec()));
        let if_higher = |wanted, had| if wanted > had { wanted } else { 0 };
        let raised = Resources {
            cpu_milli: if_higher(wanted.cpu_milli, had.cpu_milli),
            memory_bytes: if_higher(wanted.memory_bytes, had.memory_bytes),
            ..Resources::default()
        };
        self.grant(new, |others| {
            admission::check_resources(&raised, others, allocatable)
        })
    }

    fn grant(
        &self,
        desired: &DesiredPod,
        check: impl FnOnce(&[&PodInfo]) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        let (uid, mut pods) = (desired.pod.uid(), self.0.lock());
        let others = pods.values().flatten().filter(|other| other.uid != uid);
        check(&Vec::from_iter(others))?;
        // The pod may have been deleted meanwhile.
        if let Some(entry) = pods.get_mut(uid) {
            *entry = Some(PodInfo::new(&desired.pod));
        }
        Ok(())
    }
}

/// Whether two versions of a pod differ in their requests or limits.
pub(crate) fn is_resized(old: &DesiredPod, new: &DesiredPod) -> bool {
    let mut pairs = old.containers.iter().zip(&new.containers);
    old.spec().resources != new.spec().resources
        || pairs.any(|(old, new)| old.spec.resources != new.spec.resources)
}

/// `new` with the requests and limits of `old`.
pub(crate) fn with_resources_of(new: &DesiredPod, old: &DesiredPod) -> Option<DesiredPod> {
    let of_container = |name: &str| Some(json!(old.container(name)?.spec.resources));
    with_resources(new, json!(old.spec().resources), of_container)
}

/// The pod with the resources that its status reports, if that says that a resize is pending.
pub(crate) fn before_pending_resize(desired: &DesiredPod) -> Option<DesiredPod> {
    desired.condition(RESIZE_PENDING)?;
    let of_container = |name: &str| {
        let mut statuses = desired.container_statuses();
        let status = statuses.find(|status| status.name == name)?;
        status.resources.as_ref().map(|resources| json!(resources))
    };
    let of_pod = desired.spec().resources.as_ref();
    let of_pod = of_pod.map(|wanted| desired.status().resources.as_ref().unwrap_or(wanted));
    with_resources(desired, json!(of_pod), of_container)
}

fn with_resources(
    desired: &DesiredPod,
    of_pod: Value,
    of_container: impl Fn(&str) -> Option<Value>,
) -> Option<DesiredPod> {
    let mut object = desired.object.clone();
    object["spec"]["resources"] = of_pod;
    for list in ["initContainers", "containers"] {
        let containers = object["spec"].get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            if let Some(resources) = container["name"].as_str().and_then(&of_container) {
                container["resources"] = resources;
            }
        }
    }
    DesiredPod::from_object(object).ok()
}
