//! Early, clear errors for what a kubeconfig does not allow. The session's own view of the daemon enforces the limits.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::{BuildPolicy, Up};
use orc_compose::stack::position::unsupported;

use crate::world::World;

/// Fails if the user is limited to a namespace.
pub(crate) fn require_socket(world: &World, operation: &str) -> Result<()> {
    Error::all(
        world
            .is_scoped()
            .then(|| orc_compose::job::needs_socket(operation)),
    )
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
