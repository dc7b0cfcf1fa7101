//! `run`: starts a service's dependencies, and creates a one-off container or job. The client attaches to it.

use orc_base::{Error, Result};
use orc_compose::job::notice::Report;
use orc_compose::job::reply::Reply;
use orc_compose::one_off::{RunOptions, hooks, one_off};
use orc_compose::plan::{Recreate, Up};
use orc_compose::stack::job::Job;
use orc_compose::stack::release::plan_job;
use orc_compose::state::observe::Observed;

use crate::context::ProjectContext;
use crate::data::{docker, journal};
use crate::protection::environment;
use crate::release::replay::{self, Replayed};
use crate::release::revision::check_member;
use crate::release::state::RecordedState;
use crate::scoped::check::require_socket;
use crate::stack::release;
use crate::{files, record};

/// For a project that has only a name: the revision in which `service` runs.
async fn recorded(context: &ProjectContext<'_>, service: &str) -> Result<Option<Replayed>> {
    if !context.project.services.is_empty() || !context.project.files.is_empty() {
        return Ok(None);
    }
    let state = RecordedState::open(context, context.observe().await?).await?;
    let revision = state
        .record
        .version_of(service, &state.running)
        .or_else(|| {
            state
                .record
                .good()
                .find(|good| good.services.contains_key(service))
        });
    let revision = revision.ok_or_else(|| {
        Error::not_found(format!(
            "project {} has deployed no service {service}: run the command in its directory",
            context.project.name
        ))
    })?;
    let others = revision
        .services
        .keys()
        .filter(|name| *name != service)
        .cloned()
        .collect();
    Box::pin(replay::load(
        context,
        &state,
        &replay::with_started(revision.clone(), service),
        &others,
    ))
    .await
    .map(Some)
}

pub(crate) async fn create(
    context: &ProjectContext<'_>,
    service: String,
    options: RunOptions,
    slug: String,
) -> Result<Reply> {
    require_socket(context.world, "`run`")?;
    journal::check_start(context, false).await?;
    context.check_location().await?;
    let replayed = recorded(context, &service).await?;
    let context = &replayed
        .as_ref()
        .map_or_else(|| context.clone(), |replayed| replayed.context(context));
    check_member(context, &record::read_or_empty(context).await?)?;
    let up = options.scope(&service);
    if replayed.is_none() {
        environment::confirm_release(context, &up).await?;
        if context.options.has_dockerd {
            docker::check(context, &up, &context.observe().await?).await?;
        }
    }
    context.run_providers(&up, "run").await?;
    let job = Job {
        service,
        slug,
        options,
    };
    context.target.create_one_off(context, up, &job).await
}

pub(crate) async fn on_host(context: &ProjectContext<'_>, up: &Up, job: &Job) -> Result<Reply> {
    let observed = context.observe().await?;
    let (project, transfer) = files::prepare_for_host(context, up, &observed, true).await?;
    context.warn_all(&transfer.warnings);
    let context = &context.with_project(&project);
    let plan = |observed: &Observed| {
        one_off(
            context.project,
            &transfer.complete(observed),
            &job.service,
            &job.options,
            &job.slug,
        )
    };
    let mut planned = plan(&context.observe().await?)?;
    // An `up` may be waiting for this container's work, so take the lock only if the plan changes something.
    if !context.remaining(planned.plan.clone()).is_empty() {
        context.lock().await?;
        planned = plan(&context.observe().await?)?;
    }
    context.warn_all(&planned.plan.warnings);
    context.execute(&planned.plan, "run").await?;
    context.turn.unlock();
    let mut id = String::new();
    if !context.options.dry_run {
        let created = context
            .world
            .host
            .create_container(Some(&planned.name), &planned.spec)
            .await?;
        context.warn_all(&created.warnings);
        id = created.id;
    }
    Ok(Reply::OneOff {
        name: planned.name,
        id,
        has_hooks: !planned.hooks.is_empty(),
    })
}

pub(crate) async fn run_hooks(
    context: &ProjectContext<'_>,
    service: &str,
    container: &str,
) -> Result<()> {
    let replayed = recorded(context, service).await?;
    let project = replayed
        .as_ref()
        .map_or(context.project, |replayed| &replayed.project);
    context
        .execute_silently(&hooks(project, service, container)?)
        .await
}

/// Creates the job once its dependencies meet their conditions.
pub(crate) async fn on_cluster(context: &ProjectContext<'_>, up: Up, job: &Job) -> Result<Reply> {
    let options = &job.options;
    if options.name.is_some() || !options.ports.is_empty() {
        return Err(Error::unsupported(
            "`--name` and `--publish` apply only to a single host",
        ));
    }
    let up = Up {
        remove_orphans: options.remove_orphans,
        pull: options.pull,
        build: options.build,
        recreate_dependencies: Recreate::Never,
        ..up
    };
    let mut observed = context.observe().await?;
    let up = context.refresh_images(up, &mut observed, "run").await?;
    let plan = async || {
        let (project, stack, deployed) =
            release::prepare(context, &up, &observed, Some(job)).await?;
        plan_job(&project, &stack, &deployed, &up, job)
    };
    let mut planned = plan().await?;
    // An `up` may be waiting for this command's work, so take the lock only if the plan changes more than the job.
    if planned
        .operations()
        .iter()
        .filter(|step| step.action.verb() != "wait")
        .count()
        > 1
    {
        context.lock().await?;
        planned = plan().await?;
    }
    context.warn_all(&planned.warnings);
    context.execute(&planned, "run").await?;
    Ok(Reply::OneOff {
        name: job.name(&context.project.name),
        id: String::new(),
        has_hooks: false,
    })
}
