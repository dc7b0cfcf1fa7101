//! Client-side checks that give an early, clear error for operations that a kubeconfig does not allow. The
//! manager enforces the actual limits.

use orc_base::{Error, Result};
use orc_swarm::names::label;

use crate::connection::Connection;

/// Fails if the connection is limited to a namespace.
pub fn require_socket(connection: &dyn Connection, operation: &str) -> Result<()> {
    if connection.is_scoped() {
        return Err(orc_compose::job::needs_socket(operation));
    }
    Ok(())
}

pub(crate) fn check_project_name(project: &str, namespace: &str) -> Result<()> {
    if label(project) == namespace {
        return Ok(());
    }
    Err(Error::denied(format!(
        "the kubeconfig is for namespace {namespace}, not for project {project}: select its project with `-p {namespace}`"
    )))
}
