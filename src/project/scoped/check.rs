//! Explains early what a kubeconfig cannot do. The manager enforces it.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::{BuildPolicy, Up};
use orc_compose::stack::position::refusal;
use orc_swarm::names::label;

use crate::connection::Connection;

/// Fails if the connection is limited to a namespace.
pub(crate) fn needs_socket(session: &dyn Connection, what: &str) -> Result<()> {
    if session.is_scoped() {
        return Err(Error::denied(format!(
            "{what} is not available with a kubeconfig: it needs the daemon's socket"
        )));
    }
    Ok(())
}

pub(crate) fn project_name(project: &str, namespace: &str) -> Result<()> {
    if label(project) == namespace {
        return Ok(());
    }
    Err(Error::denied(format!(
        "the kubeconfig is for namespace {namespace}, not for project {project}: select its project with `-p {namespace}`"
    )))
}

/// The project with every image taken from its registry.
pub(crate) fn without_builds(project: &Project, wanted: &Up) -> Result<Project> {
    let (scope, mut pulled) = (wanted.scope(project)?, project.clone());
    let errors = pulled.services.values_mut().filter_map(|service| {
        service.build.take()?;
        let is_built = service.image.is_none() || wanted.build == BuildPolicy::Always;
        let text =
            "cannot build with a kubeconfig: push the image to a registry, and name it in `image`";
        (is_built && scope.contains(&service.name))
            .then(|| refusal(project, &service.name, "build", text))
    });
    Error::all(errors)?;
    Ok(pulled)
}
