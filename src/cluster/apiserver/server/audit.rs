//! Audit lines for every write and stream: the user, the request and the result. Bodies are never logged.

use std::fmt;

/// One line of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub user: String,
    /// For example `create`.
    pub verb: String,
    /// For example `deployments.apps` or `pods/exec`.
    pub resource: String,
    /// Empty for cluster-scoped requests.
    pub namespace: String,
    /// Empty for collections, and for an object that has no name yet.
    pub name: String,
    /// The HTTP status code.
    pub code: u16,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            user,
            verb,
            resource,
            namespace,
            name,
            code,
        } = self;
        write!(f, "{code} {user:?} {verb} {resource}")?;
        match (namespace.as_str(), name.as_str()) {
            ("", "") => Ok(()),
            ("", name) => write!(f, " {name}"),
            (namespace, name) => write!(f, " {namespace}/{name}"),
        }
    }
}

/// Receives audit lines.
pub type Sink = Box<dyn Fn(&Line) + Send + Sync>;

/// A sink that writes to the daemon's log. Nodes' requests are logged at debug level unless forbidden,
/// because heartbeats and status updates would flood it.
pub fn to_log() -> Sink {
    Box::new(|line| {
        if line.user.starts_with("system:node:") && line.code != 403 {
            tracing::debug!(target: "audit", "{line}");
        } else {
            tracing::info!(target: "audit", "{line}");
        }
    })
}
