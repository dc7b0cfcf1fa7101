//! Restores a project or single services from the revision history.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::{Goal, Recreate, Up};
use orc_compose::state::history::Revision;
use orc_compose::state::observe::Observed;
use orc_compose::state::replay;
use orc_host::ingress::replacement;
use orc_terminal::out;

use crate::deploy::execute::ProjectContext;
use crate::deploy::options::environment;
use crate::deploy::revisions;
use crate::protection::settings;
use crate::providers;
use crate::scoped::confined::ConfinedConnection;
use crate::target::location::Location;

/// The project as it was at `revision`, with the images that ran then.
pub(crate) async fn project_at(
    context: &ProjectContext<'_>,
    revision: &Revision,
) -> Result<Project> {
    if context.connection.is_scoped() {
        let deployed = context.services().await?.list_services().await?;
        return replay::project(
            revision,
            context.project,
            &deployed,
            &context.target.observe(context).await?,
        );
    }
    revision.project(
        &context.project.name,
        &environment(),
        &context.target.observe(context).await?,
    )
}

/// Returns `context` restricted to the permissions of the revision's author. `connection` holds the
/// restricted connection that the result borrows.
async fn with_permissions_of<'a>(
    context: &ProjectContext<'a>,
    revision: &Revision,
    connection: &'a mut Option<ConfinedConnection>,
) -> Result<ProjectContext<'a>> {
    let mut context = context.clone();
    if revision.author.is_some()
        && !context.connection.is_scoped()
        && context.target.location() == Location::Cluster
    {
        context.connection = &*connection
            .insert(ConfinedConnection::open(context.connection, &context.project.name).await?);
        context.host = context.connection.host().await?;
    }
    Ok(context)
}

/// Rolls a project back to a revision, by default the previous one, and returns its number.
pub async fn roll_back(context: &ProjectContext<'_>, number: Option<u64>, up: Up) -> Result<u64> {
    let _lock = context.lock().await?;
    let history = revisions::read(context).await?;
    let revision = history.find(number)?;
    let mut connection = None;
    let context = &with_permissions_of(context, revision, &mut connection).await?;
    let mut project = apply_revision(
        context,
        revision,
        Up {
            rollback: true,
            ..up
        },
        "rollback",
    )
    .await?;
    if !context.options.dry_run {
        // The paths in the recorded file are still those of the revision.
        project.working_dir.clone_from(&revision.working_dir);
        revisions::record(
            &context.with_project(&project),
            &format!("rollback to {}", revision.number),
            false,
        )
        .await;
        settings::update_definition(&context.with_project(&project)).await?;
    }
    Ok(revision.number)
}

/// Scales a service of the last revision, for a client that does not have the project's files.
pub async fn scale(context: &ProjectContext<'_>, service: &str, replicas: u64) -> Result<()> {
    let _lock = context.lock().await?;
    let history = revisions::read(context).await?;
    let revision = history.revisions.last().ok_or_else(|| {
        Error::not_found(format!(
            "project {} has no recorded revision: run `orc up` in its directory once",
            context.project.name
        ))
    })?;
    let up = Up {
        services: vec![service.to_owned()],
        scale: [(service.to_owned(), replicas)].into(),
        no_deps: true,
        recreate: Recreate::Never,
        ..Up::default()
    };
    let mut connection = None;
    let context = &with_permissions_of(context, revision, &mut connection).await?;
    apply_revision(context, revision, up, "scale")
        .await
        .map(drop)
}

async fn apply_revision(
    context: &ProjectContext<'_>,
    revision: &Revision,
    up: Up,
    verb: &str,
) -> Result<Project> {
    let mut project = project_at(context, revision).await?;
    if !context.options.dry_run && providers::has_providers(&project) {
        providers::run_all(context, &mut project, &up, verb).await?;
    }
    context
        .with_project(&project)
        .apply(&Goal::Up(up), verb)
        .await?;
    Ok(project)
}

/// Rolls back each service whose update failed, according to its `rollback_config`. Returns `failure` with
/// the result of each rollback added.
pub(crate) async fn roll_back_failed(
    context: &ProjectContext<'_>,
    before: &Observed,
    services: &[(String, Option<String>)],
    failure: Error,
) -> Error {
    let mut failure = failure;
    for (service, previous_hash) in services {
        failure = match roll_back_service(context, service, previous_hash.as_deref()).await {
            Ok(number) => failure.within(format!("{service} was rolled back to revision {number}")),
            Err(_) if is_untouched(context, before, service).await => {
                failure.within(format!("{service} keeps its previous version"))
            }
            Err(error) => {
                let text = format!("cannot roll back {service}: {error}");
                Error::new(failure.kind(), format!("{failure}\n{text}"))
            }
        };
    }
    failure
}

/// Whether a service still runs the same containers, as after a failed canary. If so, it needs no revision to
/// roll back to.
async fn is_untouched(context: &ProjectContext<'_>, before: &Observed, service: &str) -> bool {
    let running = |observed: &Observed| -> Vec<String> {
        let all = observed.service_containers(service).into_iter();
        all.filter(|container| container.state.is_active() && !replacement::is_pending(container))
            .map(|container| container.id.clone())
            .collect()
    };
    let stable = running(before);
    !stable.is_empty()
        && context
            .target
            .observe(context)
            .await
            .is_ok_and(|now| running(&now) == stable)
}

async fn roll_back_service(
    context: &ProjectContext<'_>,
    service: &str,
    previous_hash: Option<&str>,
) -> Result<u64> {
    let unknown = || Error::not_found("previous revision not found (see `orc compose history`)");
    let history = revisions::read(context).await?;
    let hash = previous_hash.ok_or_else(unknown)?;
    let revision = history.with_service(service, hash).ok_or_else(unknown)?;
    let mut project = project_at(context, revision).await?;
    project
        .provider_outputs
        .clone_from(&context.project.provider_outputs);
    let before = context.with_project(&project);
    let up = Up {
        services: vec![service.to_owned()],
        no_deps: true,
        rollback: true,
        ..Up::default()
    };
    out::note(&format!(
        "Rolling back {service} to revision {}",
        revision.number
    ));
    before.apply(&Goal::Up(up), "rollback").await?;
    Ok(revision.number)
}
