//! The commands that create or remove a project's containers, for either target.

use std::borrow::Cow;

use orc_base::Error;
use orc_commands::exit::{Failure, OK, Outcome, or_interrupted};
use orc_compose::model::Project;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{BuildPolicy, Down, Goal, Restart, Start, Up};
use orc_terminal::{out, status};

use crate::data::{journal, writers};
use crate::deploy::execute::ProjectContext;
use crate::deploy::lock::ProjectLock;
use crate::deploy::state::RecordedState;
use crate::deploy::{record, up};
use crate::handover::replicas;
use crate::protection::{environment, settings, standby};
use crate::scoped::check::require_socket;
use crate::source::control;
use crate::target::attached::AttachOptions;
use crate::target::location::{self, Deployment, Location};
use crate::target::select::implementation;
use crate::watch::backend::RebuildOptions;
use crate::watch::runner::Watch;
use crate::{handover, providers};

/// `up`: detached unless there is an `attachment`. `yes` confirms all prompts.
pub async fn up(
    context: &ProjectContext<'_>,
    requested: Option<Location>,
    mut up_options: Up,
    yes: bool,
    attachment: Option<AttachOptions>,
) -> Outcome {
    let target = implementation(context.target.location());
    if let Some(attachment) = &attachment {
        target.check(&attachment.options)?;
    }
    environment::confirm_release(context, &up_options, yes).await?;
    let (project, lock, moved) =
        lock_and_prepare(context, requested, &mut up_options, attachment.is_some()).await?;
    if moved && attachment.is_none() {
        return Ok(OK);
    }
    let context = context.with_project(&project);
    let (up_options, observed) = context.confirm_volume_recreation(up_options, yes).await?;
    Box::pin(crate::from_docker::hint::check(
        &context,
        &up_options,
        &observed,
    ))
    .await?;
    match attachment {
        Some(mut attachment) => {
            if let Some(watch) = &mut attachment.watch {
                watch.add_uploaded_files(&context, &up_options).await?;
            }
            target
                .foreground(&context, up_options, observed, lock, attachment)
                .await
        }
        None => up::run_interruptible(&context, up_options, observed).await,
    }
}

/// Locks the project, runs its providers, and hands it over to the target if that was `requested`. The
/// returned flag reports a handover; `up_options` then holds what an `attached` command still has to do.
async fn lock_and_prepare<'a>(
    context: &ProjectContext<'a>,
    requested: Option<Location>,
    up_options: &mut Up,
    attached: bool,
) -> Result<(Cow<'a, Project>, ProjectLock, bool), Failure> {
    let lock = context.lock_unchecked().await?;
    let (name, location) = (&context.project.name, context.target.location());
    if context.project.remote.is_cached && up_options.build == BuildPolicy::Missing {
        // The existing images were built from another commit.
        let record = record::read_or_empty(context).await?;
        if record
            .good()
            .next()
            .is_some_and(|last| last.working_dir != context.project.working_dir)
        {
            up_options.build = BuildPolicy::Always;
        }
    }
    let deployment = location::find(context.connection, name).await?;
    let is_on_both = deployment == Deployment::Both && requested.is_some();
    if deployment == Deployment::None {
        handover::certificates::follow(context).await?;
    }
    if !is_on_both && deployment != Deployment::Only(location.other()) {
        return Ok((
            providers::resolve_variables(context, up_options, "up").await?,
            lock,
            false,
        ));
    }
    if requested.is_none() {
        return Err(location::wrong_target_error(name, location).into());
    }
    let source = ProjectContext {
        target: implementation(location.other()),
        ..context.clone()
    };
    let project = providers::resolve_variables(&source, up_options, "up").await?;
    let first = Up {
        // An attached `up` on the host attaches to containers before it starts them.
        start: up_options.start && !(attached && location == Location::Host),
        ..up_options.clone()
    };
    handover::hand_over(
        &source.with_project(&project),
        &context.with_project(&project),
        first,
        is_on_both,
    )
    .await?;
    control::follow_project(context).await;
    (up_options.recreate, up_options.recreate_dependencies) = Default::default();
    up_options.renew_anonymous_volumes = false;
    Ok((project, lock, true))
}

/// `create` and `scale`.
pub async fn converge(
    context: &ProjectContext<'_>,
    up_options: Up,
    yes: bool,
    verb: &str,
) -> Outcome {
    environment::confirm_release(context, &up_options, yes).await?;
    let _lock = context.lock().await?;
    handover::certificates::follow(context).await?;
    let project = providers::resolve_variables(context, &up_options, verb).await?;
    let context = context.with_project(&project);
    let (up_options, observed) = context.confirm_volume_recreation(up_options, yes).await?;
    up::converge(&context, up_options, observed, verb).await?;
    Ok(OK)
}

/// `start`, `stop`, `restart`, `kill` and `rm`.
pub async fn change_state(
    context: &ProjectContext<'_>,
    goal: &Goal,
    verb: &str,
) -> orc_base::Result<()> {
    // `stop` and `kill` skip the project lock, so that they can end a hung command that holds it.
    let _lock = match goal {
        Goal::Stop(_) | Goal::Kill(_) => context.check_location().await.map(|()| None)?,
        _ => Some(context.lock().await?),
    };
    if let Goal::Start(Start { services, .. }) | Goal::Restart(Restart { services, .. }) = goal {
        journal::check_start(context, false).await?;
        crate::data::paths::warn_before_start(context, services).await;
    }
    let observed = context.observe().await?;
    let plan = context.plan_from(goal, &observed).await?;
    if matches!(goal, Goal::Start(_) | Goal::Restart(_)) {
        Box::pin(writers::check_start(context, &observed, &plan)).await?;
    }
    context.execute(&plan, verb).await?;
    context.finish(goal).await?;
    if plan.is_empty() && matches!(goal, Goal::Kill(_)) && context.options.events.as_docker {
        status::line("No container to kill");
    }
    Ok(())
}

/// [`change_state`] without the project's files: jobs, hooks and dependencies are those of the last good revision.
pub async fn change_recorded_state(
    context: &ProjectContext<'_>,
    goal: &Goal,
    verb: &str,
) -> orc_base::Result<()> {
    let record = record::read_or_empty(context).await?;
    let Some(revision) = record
        .good()
        .next()
        .filter(|revision| revision.author.is_none())
    else {
        return change_state(context, goal, verb).await;
    };
    let project = revision.definition(
        &context.project.name,
        &crate::deploy::options::environment(),
    )?;
    change_state(
        &context.with_project(&handover::whole_project(&project)),
        goal,
        verb,
    )
    .await
}

/// `watch`: brings the project up unless `no_up` is set, and runs until it is interrupted.
pub async fn watch(
    context: &ProjectContext<'_>,
    requested: Option<Location>,
    mut up_options: Up,
    no_up: bool,
    mut watch: Watch,
    rebuilds: RebuildOptions,
) -> Outcome {
    require_socket(context.connection, "`watch`")?;
    environment::confirm_release(context, &up_options, false).await?;
    let (project, lock, _) =
        lock_and_prepare(context, requested.filter(|_| !no_up), &mut up_options, true).await?;
    let context = context.with_project(&project);
    watch.add_uploaded_files(&context, &up_options).await?;
    or_interrupted(async {
        if !no_up {
            up::converge(
                &context,
                up_options.clone(),
                context.observe().await?,
                "watch",
            )
            .await?;
        }
        drop(lock);
        match implementation(context.target.location())
            .watch(&context, up_options, watch, rebuilds)
            .await? {}
    })
    .await
}

/// `run`: starts the service's dependencies, and then a one-off container.
pub async fn run(
    context: &ProjectContext<'_>,
    service: &str,
    options: RunOptions,
    detach: bool,
    quiet_pull: bool,
) -> Outcome {
    require_socket(context.connection, "`run`")?;
    journal::check_start(context, false).await?;
    context.check_location().await?;
    crate::deploy::release::check_member(context, &record::read_or_empty(context).await?)?;
    let needed = Up {
        services: vec![service.to_owned()],
        no_deps: options.no_deps,
        ..Up::default()
    };
    environment::confirm_release(context, &needed, false).await?;
    let project = providers::resolve_variables(context, &needed, "run").await?;
    implementation(context.target.location())
        .run(
            &context.with_project(&project),
            service,
            options,
            detach,
            quiet_pull,
        )
        .await
}

/// `down`. The volumes of a cluster are removed only if that target was `requested`.
pub async fn down(
    context: &ProjectContext<'_>,
    requested: Option<Location>,
    options: Down,
) -> Outcome {
    if options.volumes || options.images.is_some() {
        require_socket(context.connection, "removing volumes or images")?;
    }
    let mut context = context.clone();
    if options.volumes
        && context.target.location() == Location::Cluster
        && requested.is_none()
        && location::find(context.connection, &context.project.name).await? == Deployment::None
    {
        // All that is left of it is on this host.
        context.target = implementation(Location::Host);
    }
    if options.volumes && context.target.location() == Location::Cluster && requested.is_none() {
        let name = &context.project.name;
        return Err(Error::invalid(format!(
            "project {name} is on the cluster: add `--cluster` to remove its volumes from all nodes"
        ))
        .into());
    }
    let _lock = context.lock().await?;
    let named = options.services.clone();
    if named.is_empty()
        && let Err(error) = control::pause(&context, "down").await
    {
        out::warning(&format!(
            "the next commit may start the project again: {error}"
        ));
    }
    let removes_all = options.volumes && named.is_empty();
    let removes_host_volumes = options.volumes && context.target.location() == Location::Host;
    let observed = context.observe().await?;
    // Only the services know where their data is. But nothing must keep the user from removing them.
    let remembered = async {
        let mut state = RecordedState::open(&context, observed.clone()).await?;
        state.forget(&context, &options);
        state.try_save(&context).await
    };
    if let Err(error) = remembered.await {
        out::warning(&format!(
            "the location of the project's data was not saved: {error}"
        ));
    }
    context
        .apply_from(&Goal::Down(options), &observed, "down")
        .await?;
    if !context.options.dry_run {
        let is_down = |service: &str| {
            named.iter().any(|name| name == service)
                || named.is_empty() && !context.project.disabled.contains_key(service)
        };
        replicas::remove_entries(context.connection, &context.project.name, is_down).await?;
        if removes_host_volumes {
            standby::forget_removed(&context).await?;
        }
        if removes_all {
            journal::forget(&context).await?;
        }
        if named.is_empty() {
            settings::unregister(&context).await?;
        }
    }
    Ok(OK)
}
