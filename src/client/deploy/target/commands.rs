//! The commands that create or remove a project's containers, for either target.

use std::borrow::Cow;

use orc_base::Error;
use orc_commands::exit::{Failure, OK, Outcome, or_interrupted};
use orc_compose::model::Project;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{Down, Goal, Up};

use crate::deploy::execute::ProjectContext;
use crate::deploy::lock::ProjectLock;
use crate::deploy::up;
use crate::handover::journal;
use crate::protection::settings;
use crate::scoped::check::require_socket;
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
    let (project, lock, moved) =
        lock_and_prepare(context, requested, &mut up_options, attachment.is_some()).await?;
    if moved && attachment.is_none() {
        return Ok(OK);
    }
    let context = context.with_project(&project);
    let (up_options, observed) = context.confirm_volume_recreation(up_options, yes).await?;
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
    let deployment = location::find(context.connection, name).await?;
    let is_on_both = deployment == Deployment::Both && requested.is_some();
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
    (up_options.recreate, up_options.recreate_dependencies) = Default::default();
    up_options.renew_anonymous_volumes = false;
    Ok((project, lock, true))
}

/// `create` and `scale`, which record no revision.
pub async fn converge(
    context: &ProjectContext<'_>,
    up_options: Up,
    yes: bool,
    verb: &str,
) -> Outcome {
    let _lock = context.lock().await?;
    let project = providers::resolve_variables(context, &up_options, verb).await?;
    let context = context.with_project(&project);
    let (up_options, observed) = context.confirm_volume_recreation(up_options, yes).await?;
    let (up_options, observed) = context.refresh_images(up_options, observed, verb).await?;
    context
        .apply_from(&Goal::Up(up_options), &observed, verb)
        .await?;
    Ok(OK)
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
    let (project, lock, _) =
        lock_and_prepare(context, requested.filter(|_| !no_up), &mut up_options, true).await?;
    let context = context.with_project(&project);
    watch.add_uploaded_files(&context, &up_options).await?;
    or_interrupted(async {
        if !no_up {
            let (up_options, observed) = context
                .refresh_images(up_options.clone(), context.observe().await?, "up")
                .await?;
            context
                .apply_from(&Goal::Up(up_options), &observed, "up")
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
    context.check_location().await?;
    let needed = Up {
        services: vec![service.to_owned()],
        no_deps: options.no_deps,
        ..Up::default()
    };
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
    if options.volumes && context.target.location() == Location::Cluster && requested.is_none() {
        let name = &context.project.name;
        return Err(Error::invalid(format!(
            "project {name} is on the cluster: add `--cluster` to remove its volumes from all nodes"
        ))
        .into());
    }
    let mut context = context.clone();
    // Scripts for releases 0.1.0 and 0.2.0 use the flag to remove a project wherever it runs.
    if requested == Some(Location::Cluster)
        && location::is_manager(context.connection).await?
        && context.runs_on_other_target().await?
    {
        context.target = implementation(Location::Host);
    }
    let _lock = context.lock().await?;
    let named = options.services.clone();
    context.apply(&Goal::Down(options), "down").await?;
    if !context.options.dry_run {
        let is_down = |service: &str| {
            named.iter().any(|name| name == service)
                || named.is_empty() && !context.project.disabled.contains_key(service)
        };
        journal::remove_entries(context.connection, &context.project.name, is_down).await?;
        if named.is_empty() {
            settings::unregister(&context).await?;
        }
    }
    Ok(OK)
}
