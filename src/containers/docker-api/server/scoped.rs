//! The allowlist of routes for a user who is restricted to one namespace. All other routes are denied.

use orc_base::Error;

/// Route patterns with their allowed methods.
const ALLOWED: &[(&str, &str)] = &[
    ("/_ping", "GET"),
    ("/version", "GET"),
    ("/info", "GET"),
    ("/auth", "POST"),
    ("/orc/cluster", "GET"),
    ("/orc/v1/cluster/projects/{}/history", "GET PUT"),
    ("/orc/v1/cluster/projects/{}/state", "GET"),
    ("/orc/v1/cluster/projects/{}/changes", "GET"),
    ("/orc/v1/cluster/projects/{}/lock", "POST"),
    ("/orc/v1/backups/deployments/{..}", "GET"),
    ("/orc/v1/backups/policies/{..}", "GET"),
    ("/orc/v1/cluster/standbys", "GET"),
    ("/orc/v1/cluster/volumes", "GET"),
    ("/orc/v1/cluster/volumes/prepare", "POST"),
    ("/orc/v1/routes", "GET"),
    ("/containers/{}/json", "GET"),
    ("/containers/{}/logs", "GET"),
    ("/containers/{}/stop", "POST"),
    ("/distribution/{..}/json", "GET"),
    ("/images/json", "GET"),
    ("/images/create", "POST"),
    ("/images/{..}/json", "GET"),
    ("/networks", "GET"),
    ("/networks/create", "POST"),
    ("/networks/{}", "GET DELETE"),
    ("/nodes", "GET"),
    ("/services", "GET"),
    ("/services/create", "POST"),
    ("/services/{}", "GET DELETE"),
    ("/services/{}/update", "POST"),
    ("/services/{}/logs", "GET"),
    ("/tasks", "GET"),
    ("/tasks/{}/logs", "GET"),
    ("/secrets", "GET"),
    ("/secrets/create", "POST"),
    ("/secrets/{}", "DELETE"),
    ("/secrets/{}/update", "POST"),
    ("/configs", "GET"),
    ("/configs/create", "POST"),
    ("/configs/{}", "DELETE"),
    ("/configs/{}/update", "POST"),
];

pub(crate) fn allows(method: &str, pattern: &str) -> bool {
    ALLOWED.iter().any(|(allowed, methods)| {
        *allowed == pattern
            && methods
                .split(' ')
                .any(|allowed_method| allowed_method == method)
    })
}

/// The error for a route that is not on the allowlist.
pub fn denied() -> Error {
    Error::denied(
        "permission denied: a kubeconfig can only deploy and view the project of its namespace; this needs the daemon's socket",
    )
}
