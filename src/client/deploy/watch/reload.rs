//! Applies edits of a watched project's definition, as `up` would.
//!
//! Nobody is asked, and no consent that the command was started with carries over. If an edit cannot be applied, the
//! watch goes on with the project as it was.

use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Error, Result};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::{Change, Command, Origin, Query};
use orc_compose::load::consulted::{Consulted, Texts};
use orc_compose::load::files::Files as _;
use orc_compose::model::Project;
use orc_compose::model::service::Build;
use orc_compose::plan::{BuildPolicy, PullPolicy, Recreate, Stop, Up};
use orc_compose::record::Location;
use orc_compose::record::paths::relative_path;
use orc_terminal::{escape, out, terminal};
use tokio::sync::watch::Sender;

use crate::context::ProjectContext;
use crate::submit::unexpected_reply;
use crate::watch::backend::RebuildOptions;
use crate::watch::cluster::ClusterBackend;
use crate::watch::host::HostBackend;
use crate::watch::runner::{Runner, Watch, print_status};

/// The files are few, and are read rather than watched: that also covers symlinks, and missing paths that turn out to
/// be directories of data.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Loads the project again, with the flags of the command.
#[async_trait(?Send)]
pub trait Loader {
    async fn load(&self) -> Result<Project>;

    /// The files that its loads have used.
    fn files(&self) -> &Consulted;
}

#[derive(Clone)]
pub(crate) struct Versions {
    pub(crate) applied: Rc<Project>,
    /// A later one that is being applied, or has failed. Some of its containers may run.
    pub(crate) attempted: Option<Rc<Project>>,
}

/// A project whose definition may change.
pub(crate) struct Watched<'a> {
    context: &'a ProjectContext<'a>,
    loader: &'a dyn Loader,
    up: Up,
    rebuilds: RebuildOptions,
    pub(crate) versions: Sender<Versions>,
}

impl<'a> Watched<'a> {
    pub(crate) fn new(
        context: &'a ProjectContext<'a>,
        loader: &'a dyn Loader,
        up: Up,
        rebuilds: RebuildOptions,
    ) -> Self {
        let versions = Sender::new(Versions {
            applied: Rc::new(context.project.clone()),
            attempted: None,
        });
        Self {
            context,
            loader,
            up,
            rebuilds,
            versions,
        }
    }

    pub(crate) fn project(&self) -> Rc<Project> {
        self.versions.borrow().applied.clone()
    }

    pub(crate) fn start(&self) -> Result<Watch> {
        Watch::start(&self.project(), &self.up.services)
    }

    /// Applies changes of files to the running project, until the file watcher fails or the daemon is gone.
    pub(crate) async fn follow(&self, mut watch: Watch) -> Error {
        loop {
            let project = self.project();
            let edits = match self.until_edited(&project, &mut watch).await {
                Ok(edits) => edits,
                Err(error) => return error,
            };
            let names = Vec::from_iter(edits.keys().map(|path| relative_path(&project, path)));
            print_status(false, &format!("up  ({} changed)", names.join(", ")));
            self.loader.files().accept(edits);
            match Box::pin(self.reload(&project)).await {
                Ok(next) => watch.continue_with(next),
                Err(error) => {
                    out::note(&escape::text(&format!("error: {error}")));
                    let text = "up failed: watching goes on with the previous definition";
                    print_status(false, text);
                }
            }
        }
    }

    async fn until_edited(&self, project: &Project, watch: &mut Watch) -> Result<Texts> {
        let context = &self.context.with_project(project);
        let (up, edited) = (self.up.clone(), self.edited());
        match context.location {
            Location::Host => {
                let backend = HostBackend::new(context, up, self.rebuilds);
                Runner::new(context, backend, watch).run(edited).await
            }
            Location::Cluster => {
                let backend = ClusterBackend::new(context, up, self.rebuilds);
                Runner::new(context, backend, watch).run(edited).await
            }
        }
    }

    /// Waits for edits that stay the same for one interval, since editors truncate or rename a file before they write.
    async fn edited(&self) -> Texts {
        if self.context.project.as_docker {
            return std::future::pending().await;
        }
        let mut before = Texts::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let edits = self.loader.files().edits();
            if !edits.is_empty() && edits == before {
                return edits;
            }
            before = edits;
        }
    }

    /// Returns the watch of the new rules.
    async fn reload(&self, old: &Project) -> Result<Watch> {
        terminal::stop_prompting();
        let mut project = self.loader.load().await?;
        if project.name != old.name {
            return Err(Error::invalid(format!(
                "the project's name changed from {} to {}: start the command again to run that project",
                old.name, project.name
            )));
        }
        let has_failed = self.versions.borrow().attempted.is_some();
        build_changed(&mut project, old, has_failed);
        let (project, up) = (Rc::new(project), without_force(&self.up));
        let mut context = self.context.with_project(&project);
        (context.yes, context.is_target_chosen) = (false, false);
        context.options = self.rebuilds.run_options(context.options);
        refuse_hazards(&context, &up).await?;
        let mut watch = Watch::restart(&project, &up.services)?;
        watch.add_uploaded_files(&context, &up).await?;
        self.versions
            .send_modify(|versions| versions.attempted = Some(project.clone()));
        let change = Change::Apply(up.clone(), Command::Up);
        if let Err(error) = context.submit(change).await {
            // From now on, the repair of a Dockerfile applies the edit too.
            let builds = project.services.values().flat_map(|service| &service.build);
            for path in builds.filter_map(Build::dockerfile_path) {
                let _ = self.loader.files().read(&path);
            }
            return Err(error);
        }
        self.versions.send_replace(Versions {
            applied: project.clone(),
            attempted: None,
        });
        // The command has started them, and would no longer stop them when it ends.
        let mut left = up.scope(old)?;
        left.retain(|name| !project.services.contains_key(name));
        if !left.is_empty() && !up.remove_orphans {
            let stop = Change::Stop(Stop {
                services: left.into_iter().collect(),
                timeout: up.timeout,
            });
            if let Err(error) = context.with_project(old).submit(stop).await {
                out::warning(&format!("removed services keep running: {error}"));
            }
        }
        Ok(watch)
    }
}

/// An editor may save a file that is half written, so what `up` only warns about is refused, as it is for a Git source.
async fn refuse_hazards(context: &ProjectContext<'_>, up: &Up) -> Result<()> {
    let mut strict = context.clone();
    strict.origin = Origin::Source;
    let query = Change::Query(Query::Hazards(up.clone()));
    match strict.submit(query).await? {
        Reply::Hazards(hazards) if hazards.is_empty() => Ok(()),
        Reply::Hazards(hazards) => Err(Error::conflict(format!(
            "{}\nif that is intended, stop watching and run `orc up`",
            hazards.join("\n")
        ))),
        _ => Err(unexpected_reply()),
    }
}

/// Builds the services whose `build` or `develop` section has changed. The other watched ones keep their image, since
/// their rules have seen every change. An edit that `has_failed` may have replaced any image.
fn build_changed(project: &mut Project, old: &Project, has_failed: bool) {
    for service in project.services.values_mut() {
        let is_watched = service.develop.is_some();
        let is_changed = has_failed
            || old.services.get(&service.name).map_or(is_watched, |old| {
                old.build != service.build || is_watched && old.develop != service.develop
            });
        if service.build.is_some() && (is_changed || is_watched) {
            service.pull_policy = Some(if is_changed { "build" } else { "never" }.into());
        }
    }
}

/// The options that select and restrict, without those that were meant for one time.
fn without_force(up: &Up) -> Up {
    let unforced = |recreate| match recreate {
        Recreate::Force => Recreate::Diverged,
        other => other,
    };
    Up {
        recreate: unforced(up.recreate),
        recreate_dependencies: unforced(up.recreate_dependencies),
        pull: up.pull.filter(|policy| *policy != PullPolicy::Always),
        build: match up.build {
            BuildPolicy::Always => BuildPolicy::Missing,
            other => other,
        },
        services: up.services.clone(),
        scale: up.scale.clone(),
        no_deps: up.no_deps,
        remove_orphans: up.remove_orphans,
        all_resources: up.all_resources,
        timeout: up.timeout,
        ..Up::default()
    }
}
