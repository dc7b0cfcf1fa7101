//! Tracks the updates of Compose services. As on one host, requests wait while such a service has no task to take them.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::Time;
use orc_host::swarm::{COMPOSE, UpdateState, UpdateStatus};
use orc_kube::Object;
use orc_swarm::keys::UPDATE;

/// An update is complete once its tasks run. They may take this much longer to listen.
const LISTEN_TIME: Duration = Duration::from_secs(60);

/// The last update of each Compose service that has replicas, by namespace and name.
#[derive(Default)]
pub(super) struct Updates {
    by_service: BTreeMap<(String, String), UpdateStatus>,
    pub(super) now: Option<Time>,
}

/// For a Service or a Deployment.
pub(super) fn is_compose(object: &Object) -> bool {
    object.label(COMPOSE) == Some("true")
}

impl Updates {
    /// Returns whether anything has changed.
    pub(super) fn set(&mut self, deployment: &Object) -> bool {
        let (namespace, name) = (deployment.namespace(), deployment.name());
        let has_replicas = deployment.number(&["spec", "replicas"]) != Some(0);
        let status = UPDATE.get(deployment).ok().flatten();
        let Some(status) = status.filter(|_| has_replicas && is_compose(deployment)) else {
            return self.remove(namespace, name);
        };
        let key = (namespace.to_owned(), name.to_owned());
        self.by_service.insert(key, status.clone()) != Some(status)
    }

    pub(super) fn remove(&mut self, namespace: &str, name: &str) -> bool {
        let key = (namespace.to_owned(), name.to_owned());
        self.by_service.remove(&key).is_some()
    }

    /// Whether a new task of the Service is about to accept connections. After a failed update, none is.
    pub(super) fn is_starting(&self, service: &Object) -> bool {
        let key = (service.namespace().to_owned(), service.name().to_owned());
        self.by_service
            .get(&key)
            .is_some_and(|status| match status.state {
                UpdateState::Updating | UpdateState::RollbackStarted => true,
                UpdateState::Paused | UpdateState::RollbackPaused => false,
                UpdateState::Completed | UpdateState::RollbackCompleted => self
                    .now
                    .zip(status.completed)
                    .is_some_and(|(now, at)| now.since(at) < LISTEN_TIME),
            })
    }
}
