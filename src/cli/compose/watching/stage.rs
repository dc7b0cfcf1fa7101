//! Where a watched project runs: all that watching does in another way on a cluster than on one machine.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_compose::model::Project;
use orc_host::stream::Stream;

use crate::cli::project::ProjectFlags;
use crate::ui::progress::Mode;

/// A container of a service.
pub(crate) struct Replica {
    /// By which the daemon finds it.
    pub(crate) id: String,
    /// For people: `web-1`.
    pub(crate) name: String,
    /// Its service, as the files call it.
    pub(crate) service: String,
    /// Whether its program runs.
    pub(crate) runs: bool,
}

/// Where the containers of a project are.
pub(crate) trait Stage {
    /// All that may be sent something, in order of name.
    async fn replicas(&self) -> Result<Vec<Replica>>;

    /// Those that start from now on, each at least once.
    async fn starts(&self) -> Result<Stream<Replica>>;

    /// Builds, then replaces the containers whose image is another one now. Whether there are such.
    async fn rebuild(&self, services: &BTreeSet<String>) -> Result<bool>;

    /// Starts the programs of services anew, in the containers that they have.
    async fn restart(&self, services: &BTreeSet<String>) -> Result<()>;
}

/// How images are built anew.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rebuilds {
    /// Remove images that a rebuild took the name of.
    pub(crate) prune: bool,
    /// No progress.
    pub(crate) quiet: bool,
}

impl Rebuilds {
    /// The flags for them: live lines would be drawn over by those of containers.
    pub(super) fn flags(self, flags: &ProjectFlags) -> ProjectFlags {
        ProjectFlags {
            progress: if self.quiet { Mode::Quiet } else { Mode::Plain },
            ..flags.clone()
        }
    }
}

/// These services, and those that want to start anew with one of them.
pub(super) fn with_followers(project: &Project, services: &BTreeSet<String>) -> Vec<String> {
    let followers = project.services.values().filter(|service| {
        let mut needed = service.depends_on.iter();
        !services.contains(&service.name)
            && needed.any(|(other, dependency)| dependency.restart && services.contains(other))
    });
    let followers = followers.map(|service| &service.name);
    services.iter().chain(followers).cloned().collect()
}
