//! Client-side checks that give an early, clear error for operations that a kubeconfig does not allow. The
//! manager enforces the actual limits.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::{BuildPolicy, Up};
use orc_compose::stack::position::unsupported;
use orc_swarm::names::label;

use crate::connection::Connection;

/// Fails if the connection is limited to a namespace.
pub fn require_socket(connection: &dyn Connection, operation: &str) -> Result<()> {
    if connection.is_scoped() {
        return Err(Error::denied(format!(
            "{operation} is not available with a kubeconfig: it needs the daemon's socket"
        )));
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

/// The project with all builds removed, so that every image is pulled. Fails if a selected service must be
/// built.
pub(crate) fn without_builds(project: &Project, up: &Up) -> Result<Project> {
    let (scope, mut pulled) = (up.scope(project)?, project.clone());
    let errors = pulled.services.values_mut().filter_map(|service| {
        service.build.take()?;
        let is_built = service.image.is_none() || up.build == BuildPolicy::Always;
        let text =
            "cannot build with a kubeconfig: push the image to a registry, and name it in `image`";
        (is_built && scope.contains(&service.name))
            .then(|| unsupported(project, &service.name, "build", text))
    });
    Error::all(errors)?;
    Ok(pulled)
}
