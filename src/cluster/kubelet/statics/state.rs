//! The static pods of this node with their status, and their mirror pods as last seen in the API.

use std::collections::BTreeMap;

use orc_kube::Object;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::sync::Notify;

/// Pods by namespace and name.
pub(crate) type PodsByName = BTreeMap<(String, String), Object>;

#[derive(Default, Clone)]
pub(crate) struct State {
    pub(crate) pods: PodsByName,
    pub(crate) mirrors: PodsByName,
}

#[derive(Default)]
pub(crate) struct StaticPods {
    state: Mutex<State>,
    /// Notified after each [`StaticPods::change`].
    pub(crate) changed: Notify,
}

impl StaticPods {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_one();
        result
    }

    /// Stores a pod's status, and returns the next version of the pod.
    pub(crate) fn set_status(&self, uid: &str, mut status: Value) -> Option<Object> {
        self.change(|state| {
            let pod = state.pods.values_mut().find(|pod| pod.uid() == uid)?;
            status["qosClass"] = pod.get(&["status", "qosClass"]).clone();
            Some(set_and_bump_version(pod, &["status"], status))
        })
    }
}

/// Sets a field and increments `resourceVersion`, as the API server would.
pub(crate) fn set_and_bump_version(
    pod: &mut Object,
    path: &[&str],
    value: impl Into<Value>,
) -> Object {
    let version = pod.revision().map_or(0, |revision| revision.0) + 1;
    pod.set(path, value);
    pod.set(&["metadata", "resourceVersion"], version.to_string());
    pod.clone()
}
