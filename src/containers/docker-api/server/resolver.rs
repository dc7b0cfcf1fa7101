//! Lets a manager's clients address containers on other nodes by ID, as if they were local.
//!
//! This is transparent to handlers, which receive the other node as their [`Host`].

use std::collections::VecDeque;
use std::sync::Arc;

use orc_base::{Kind, Result};
use orc_host::Host;
use orc_host::swarm::Membership;
use parking_lot::{Mutex, MutexGuard};

/// How many remote execs are remembered. The oldest is evicted first.
const MAX_EXECS: usize = 1024;
/// The same for debug sessions whose exit code nobody has read. Each may hold an idle connection.
const MAX_DEBUG_SESSIONS: usize = 64;
/// The shortest ID prefix that is looked up in the cluster. Names are usually shorter, or not hexadecimal.
const MIN_ID_PREFIX_LEN: usize = 12;

/// Finds the host that must serve a request.
pub(crate) struct HostResolver {
    local: Arc<dyn Host>,
    membership: Arc<dyn Membership>,
    /// The (exec ID, container ID) pairs of execs on other nodes, oldest first.
    execs: Mutex<VecDeque<(String, String)>>,
    /// The debug sessions on other nodes, oldest first. They can outlast their containers.
    debug_sessions: Mutex<VecDeque<(String, Arc<dyn Host>)>>,
}

impl HostResolver {
    pub(crate) fn new(local: Arc<dyn Host>, membership: Arc<dyn Membership>) -> Self {
        Self {
            local,
            membership,
            execs: Mutex::default(),
            debug_sessions: Mutex::default(),
        }
    }

    /// Returns the host that has the object `name` of the route `pattern`. Defaults to the local host.
    pub(crate) async fn resolve(&self, pattern: &str, name: &str) -> Result<Arc<dyn Host>> {
        let container = if pattern.starts_with("/exec/{}") {
            if let Some((_, host)) = self.debug_sessions.lock().iter().find(|(id, _)| id == name) {
                return Ok(host.clone());
            }
            self.container_of(name)
        } else if pattern.contains("/containers/{}") && self.is_remote_id(name).await {
            Some(name.to_owned())
        } else {
            None
        };
        let remote = match container {
            Some(container) => self.membership.host_running(&container).await?,
            None => None,
        };
        Ok(remote.unwrap_or_else(|| self.local.clone()))
    }

    /// Returns the host that has a container.
    pub(crate) async fn host_of(&self, container: &str) -> Result<Arc<dyn Host>> {
        self.resolve("/containers/{}", container).await
    }

    pub(crate) fn record_debug_session(&self, host: Arc<dyn Host>, exec: &str) {
        if Arc::ptr_eq(&host, &self.local) {
            return;
        }
        let mut sessions = self.debug_sessions.lock();
        if sessions.len() == MAX_DEBUG_SESSIONS {
            sessions.pop_front();
        }
        sessions.push_back((exec.to_owned(), host));
    }

    pub(crate) fn forget_debug_session(&self, exec: &str) {
        self.debug_sessions.lock().retain(|(id, _)| id != exec);
    }

    /// Records the container of a remote exec, because an exec ID does not identify its container.
    pub(crate) fn record_exec(&self, host: &Arc<dyn Host>, exec: &str, container: &str) {
        if Arc::ptr_eq(host, &self.local) {
            return;
        }
        let mut execs = self.execs();
        if execs.len() == MAX_EXECS {
            execs.pop_front();
        }
        execs.push_back((exec.to_owned(), container.to_owned()));
    }

    async fn is_remote_id(&self, name: &str) -> bool {
        if name.len() < MIN_ID_PREFIX_LEN || !name.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return false;
        }
        let found = self.local.inspect_container(name).await;
        found.is_err_and(|error| error.kind() == Kind::NotFound)
    }

    fn container_of(&self, exec: &str) -> Option<String> {
        let execs = self.execs();
        let (_, container) = execs.iter().find(|(id, _)| id == exec)?;
        Some(container.clone())
    }

    fn execs(&self) -> MutexGuard<'_, VecDeque<(String, String)>> {
        self.execs.lock()
    }
}
