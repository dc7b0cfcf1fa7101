//! The operations of `watch` that differ between a single host and a cluster.

use std::collections::BTreeSet;

use orc_base::{Result, os};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::{Change, Query};
use orc_compose::model::Project;
use orc_compose::model::develop::WatchAction;
use orc_compose::plan::Up;
use orc_compose::record::paths;
use orc_compose::watch::rule::Rule;
use orc_host::stream::Stream;
use orc_terminal::progress::Mode;

use crate::context::ProjectContext;
use crate::options::RunOptions;
use crate::submit::unexpected_reply;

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

/// See [`Backend::rebuild`].
pub(super) async fn rebuild(
    context: &ProjectContext<'_>,
    services: &BTreeSet<String>,
    up: Up,
    prune: bool,
) -> Result<bool> {
    let reply = context
        .submit(Change::Rebuild {
            services: services.iter().cloned().collect(),
            up,
            prune,
        })
        .await?;
    Ok(matches!(reply, Reply::Changed(true)))
}

/// Rules that redeploy a service when a read-only file that was sent as a copy changes. A real bind mount would show the
/// change immediately.
pub(super) async fn rules_for_sent_files(
    context: &ProjectContext<'_>,
    up: &Up,
) -> Result<Vec<Rule>> {
    let (project, mut rules) = (context.project, Vec::new());
    let Reply::SentFiles(sent) = context
        .submit(Change::Query(Query::SentFiles(up.clone())))
        .await?
    else {
        return Err(unexpected_reply());
    };
    for service in up
        .scope(project)?
        .iter()
        .filter_map(|name| project.services.get(name))
    {
        for (path, _) in paths::binds(project, service).filter(|(_, mount)| mount.read_only) {
            let tree = sent.iter().find(|tree| tree.path == os::daemon_path(path));
            rules.extend(
                tree.zip(os::canonicalize(path).ok())
                    .map(|(tree, path)| Rule {
                        service: service.name.clone(),
                        path,
                        action: WatchAction::Rebuild,
                        target: None,
                        exec: None,
                        initial_sync: false,
                        ignore: tree.hidden.iter().map(os::to_slash).collect(),
                        include: Vec::new(),
                        context: None,
                        definition_files: Vec::new(),
                        key_files: Default::default(),
                    }),
            );
        }
    }
    Ok(rules)
}
