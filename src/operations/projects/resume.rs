//! Lets a release outlive a restart of its daemon, which plans once more from the stored revision.
//!
//! That plan forces nothing and renews no volume. A release whose rest a revision cannot tell is not resumed.

use std::collections::BTreeSet;

use futures_util::TryStreamExt as _;
use orc_base::Result;
use orc_compose::job::definition::Definition;
use orc_compose::job::request::{Change, Options, Replay, Request};
use orc_compose::model::Project;
use orc_compose::plan::{Plan, Up};
use orc_compose::record::Record;
use orc_docker_api::projects::Projects;

use crate::context::ProjectContext;
use crate::protection::settings;
use crate::protection::standby::Standbys;
use crate::release::verdict;

/// A hook must not run twice, and only the request has the settings of backups.
pub(crate) async fn is_possible(context: &ProjectContext<'_>, up: &Up, plan: &Plan) -> bool {
    let changed = BTreeSet::from_iter(
        plan.operations()
            .iter()
            .filter_map(|step| step.service.as_ref()),
    );
    let has_hooks = changed
        .into_iter()
        .filter_map(|name| context.project.service(name))
        .any(|service| {
            !(service.pre_start.is_empty()
                && service.post_start.is_empty()
                && service.pre_stop.is_empty())
        });
    let keeps_protection = async {
        settings::changes(context)
            .await
            .is_ok_and(|changes| changes.is_empty())
            && Standbys::prepare(context, false)
                .await
                .is_ok_and(|standbys| standbys.changed.is_empty())
    };
    context.world.job.outlives_client
        && up.start
        && !has_hooks
        && (context.revision.is_some() || keeps_protection.await)
}

/// Starts the job that finishes the latest revision of `record`, or goes on judging it. `record` is this daemon's copy.
pub async fn start(projects: &dyn Projects, name: &str, record: &Record) -> Result<()> {
    let (Some(target), Some(latest)) = (record.location, record.revisions.last()) else {
        return Ok(());
    };
    if !record.resumes && !verdict::is_open(record, target) {
        return Ok(());
    }
    // It fails until a cluster has a leader again.
    projects.record(name, target).await?;
    let mut project = Project::default();
    name.clone_into(&mut project.name);
    let request = Request {
        project: Definition::new(&project, Default::default()),
        target,
        change: Change::Replay(Replay::Resume, Up::default()),
        options: Options {
            parallel: orc_compose::converge::MAX_CONCURRENCY,
            user: latest.user.clone(),
            ..Options::default()
        },
        settings: Default::default(),
        inputs: Default::default(),
        after: None,
        is_interrupted: false,
        outlives_client: true,
        keeps_lock: false,
    };
    // Without a client, it yields to a person's command.
    projects
        .submit(name, request)
        .await?
        .try_next()
        .await
        .map(drop)
}
