//! Restores a project or single services from the revision history.

use orc_base::{Context as _, Error, Result};
use orc_compose::plan::{Goal, Pull, Recreate, Stop, Up};
use orc_compose::record::{Revision, untrusted};
use orc_docker_api::sources::{Action, Request, is_in_checkout};
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::data::journal;
use crate::deploy::execute::ProjectContext;
use crate::deploy::lock::ProjectLock;
use crate::deploy::replay;
use crate::deploy::state::RecordedState;
use crate::protection::settings;
use crate::providers;
use crate::routes;
use crate::scoped::confined::ConfinedConnection;
use crate::source::control;
use crate::target::location::Location;

/// Returns `context` restricted to the permissions of the revision's author. `connection` holds the
/// restricted connection that the result borrows.
pub(super) async fn with_permissions_of<'a>(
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

/// Rolls a project back to a revision, by default the last good one before the current, and returns its number.
pub async fn roll_back(context: &ProjectContext<'_>, number: Option<u64>, up: Up) -> Result<u64> {
    let lock = context.lock().await?;
    let state = RecordedState::open(context, context.observe().await?).await?;
    let record = &state.record;
    let revision = number
        .map_or_else(|| record.rollback_target(), |number| record.find(number))?
        .clone();
    if !revision.outcome.is_good() {
        out::warning(&format!(
            "revision {} has the status `{}`",
            revision.number,
            revision.outcome.as_str()
        ));
    }
    control::pause(context, "rollback").await?;
    let Some(_lock) = unless_from_source(context, lock, Action::Rollback, &revision, &up).await?
    else {
        return Ok(revision.number);
    };
    let up = Up {
        rollback: true,
        unchanged: revision.unchanged_services(&state.running),
        remove: record.added_since(&revision, &state.running),
        ..up
    };
    apply_revision(context, state, &revision, up, "rollback").await?;
    Ok(revision.number)
}

/// Pulls the images of the last good revision, and replaces its containers. Needs no checkout.
pub async fn redeploy(context: &ProjectContext<'_>, up: Up) -> Result<()> {
    let lock = context.lock().await?;
    let mut state = RecordedState::open(context, context.observe().await?).await?;
    let revision = state.record.good().next().cloned();
    let mut revision =
        revision.ok_or_else(|| Error::not_found("no good revision to deploy again"))?;
    let Some(_lock) = unless_from_source(context, lock, Action::Redeploy, &revision, &up).await?
    else {
        return Ok(());
    };
    let mut pulled = untrusted::definition(&revision, &context.project.name)?;
    // The name of a local image may be someone else's on a registry.
    pulled.services.retain(|name, service| {
        service.build.is_none()
            && revision.author.is_none()
            && revision
                .services
                .get(name)
                .is_some_and(|recorded| !recorded.digests.is_empty())
    });
    let pull = Goal::Pull(Pull::default());
    context
        .with_project(&pulled)
        .apply_from(&pull, &state.observed, "pull")
        .await?;
    state.observe_images(context).await?;
    for (name, service) in &mut revision.services {
        if let Some(image) = state
            .observed
            .image(&service.image)
            .filter(|_| pulled.services.contains_key(name))
        {
            (service.image_id, service.digests) = (image.id.clone(), image.digests.clone());
        }
    }
    let up = Up {
        rollback: true,
        recreate: Recreate::Force,
        remove: state.record.added_since(&revision, &state.running),
        ..up
    };
    apply_revision(context, state, &revision, up, "redeploy").await
}

/// Only a project's source has the secrets of its commits, so it replays them. Otherwise returns the lock.
async fn unless_from_source(
    context: &ProjectContext<'_>,
    lock: ProjectLock,
    action: Action,
    revision: &Revision,
    up: &Up,
) -> Result<Option<ProjectLock>> {
    if is_in_checkout(&revision.working_dir)
        && let Some((sources, source)) = control::find(context).await?
    {
        drop(lock);
        let request = Request {
            action,
            revision: Some(revision.number),
            scale: up.scale.clone().pop_first(),
            allow_empty_volumes: up.allow_empty_volumes,
            ..Request::default()
        };
        let output = |line: &str| {
            if context.options.progress != Mode::Quiet || line.starts_with("warning: ") {
                out::note(line);
            }
        };
        return control::run(&*sources, &source.project.parse()?, request, output)
            .await
            .map(|_| None);
    }
    Ok(Some(lock))
}

/// Scales a service as it runs, for a client that does not have the project's files.
pub async fn scale(context: &ProjectContext<'_>, service: &str, replicas: u64) -> Result<()> {
    let lock = context.lock().await?;
    let state = RecordedState::open(context, context.observe().await?).await?;
    let revision = state
        .record
        .version_of(service, &state.running)
        .or(state.record.good().next());
    let revision = revision.cloned().ok_or_else(|| {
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
    let Some(_lock) = unless_from_source(context, lock, Action::Scale, &revision, &up).await?
    else {
        return Ok(());
    };
    apply_revision(
        context,
        state,
        &replay::with_started(revision, service),
        up,
        "scale",
    )
    .await
}

async fn apply_revision(
    context: &ProjectContext<'_>,
    mut state: RecordedState,
    revision: &Revision,
    mut up: Up,
    verb: &str,
) -> Result<()> {
    journal::check_start(context, up.allow_empty_volumes).await?;
    // Otherwise a restricted connection would become the author of what was reconciled.
    state.save(context).await;
    let mut connection = None;
    let context = &with_permissions_of(context, revision, &mut connection).await?;
    let by = if verb == "rollback" {
        format!("rollback to {}", revision.number)
    } else {
        verb.to_owned()
    };
    replay::fetch_images(context, &mut state, revision).await?;
    let (mut project, mut intent) = replay::load(context, &state, revision).await?;
    if up.rollback {
        replay::skip_completed_tools(&mut project, &state.record.completed);
    }
    up.remove.retain(|name| project.service(name).is_none());
    if !context.options.dry_run && providers::has_providers(&project) {
        providers::run_all(context, &mut project, &up, verb).await?;
        state.observed = context.observe().await?;
    }
    let (context, goal) = (&context.with_project(&project), Goal::Up(up.clone()));
    let mut observed = state.observed.clone();
    if up.rollback {
        replay::restore_data(context, &state, &up, &mut observed).await?;
    }
    let mut plan = context.plan_from(&goal, &observed).await?;
    replay::check_files(context, &mut intent, &up, &plan).await?;
    // A service that was stopped then, and has been deployed since.
    let is_newer = |name: &&String| {
        !up.unchanged.contains(*name)
            && state
                .running
                .services
                .get(*name)
                .is_some_and(|found| found.is_up)
    };
    let services = Vec::from_iter(project.disabled.keys().filter(is_newer).cloned());
    if up.rollback && !services.is_empty() {
        plan = context
            .plan_from(
                &Goal::Stop(Stop {
                    services,
                    timeout: up.timeout,
                }),
                &state.observed,
            )
            .await?
            .then(plan);
    }
    for (name, service) in &mut intent.services {
        (service.fingerprint, service.stopped) = (None, false);
        service.replicas = service
            .replicas
            .or(project.service(name).map(|defined| defined.replicas()));
    }
    // Earlier releases did not list the services that had no container.
    for (name, service) in
        Revision::describe(&project, &state.observed, intent.time, verb)?.services
    {
        intent.services.entry(name).or_insert(service);
    }
    let intent = Revision {
        time: context.connection.now(),
        by,
        repeats: false,
        incomplete: false,
        ..intent
    };
    let has_definition = up.rollback && !context.options.dry_run && intent.is_deployable_file();
    let was_down = state.running.services.is_empty();
    state.execute(context, &up, &plan, intent, verb).await?;
    context.finish(&goal).await?;
    if has_definition {
        settings::after_rollback(context, was_down).await?;
    }
    if up.wait && !context.options.dry_run {
        routes::check_certificates(context)
            .await
            .context(|| format!("revision {} runs again", revision.number))?;
    }
    Ok(())
}
