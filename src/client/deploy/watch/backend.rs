//! The operations of `watch` that differ between a single host and a cluster.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_compose::model::Project;
use orc_host::stream::Stream;
use orc_terminal::progress::Mode;

use crate::deploy::options::RunOptions;

/// A container of a service.
pub struct Replica {
    /// The container ID.
    pub id: String,
    /// The display name, such as `web-1`.
    pub name: String,
    /// The service name in the Compose file.
    pub service: String,
    pub is_running: bool,
}

/// Lists, rebuilds and restarts the containers of a watched project.
#[expect(
    async_fn_in_trait,
    reason = "a watch runs on its caller's task, so no `Send` bound is needed"
)]
pub trait Backend {
    /// All containers that can receive a sync, sorted by name.
    async fn replicas(&self) -> Result<Vec<Replica>>;

    /// The containers that start from now on. Each is yielded at least once.
    async fn watch_starts(&self) -> Result<Stream<Replica>>;

    /// Builds the images, then replaces the containers whose image changed. Returns whether there were any.
    async fn rebuild(&self, services: &BTreeSet<String>) -> Result<bool>;

    /// Restarts the services' existing containers.
    async fn restart(&self, services: &BTreeSet<String>) -> Result<()>;
}

/// Options for the rebuilds that `watch` triggers.
#[derive(Debug, Clone, Copy)]
pub struct RebuildOptions {
    /// Remove the images that a rebuild leaves untagged.
    pub prune: bool,
    /// Hide build progress.
    pub quiet: bool,
}

impl RebuildOptions {
    /// The run options for a rebuild. Progress is plain, because container logs would overwrite a live
    /// display.
    pub fn run_options(self, options: RunOptions) -> RunOptions {
        RunOptions {
            progress: if self.quiet { Mode::Quiet } else { Mode::Plain },
            ..options
        }
    }
}

/// `services`, plus those that depend on one of them with `restart: true`.
pub(super) fn with_dependents(project: &Project, services: &BTreeSet<String>) -> Vec<String> {
    let dependents = project.services.values().filter(|service| {
        let mut needed = service.depends_on.iter();
        !services.contains(&service.name)
            && needed.any(|(other, dependency)| dependency.restart && services.contains(other))
    });
    let dependents = dependents.map(|service| &service.name);
    services.iter().chain(dependents).cloned().collect()
}

/// Makes `up` build every watched service that has a `build`, so that its image includes the changes since
/// the last run.
pub fn always_build_watched(project: &mut Project) {
    for service in project.services.values_mut() {
        if service.build.is_some() && service.develop.is_some() {
            service.pull_policy = Some("build".into());
        }
    }
}
