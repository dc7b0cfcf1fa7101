//! The commands that deploy the user's files, for either target.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_compose::job::reply::{Deployment, Reply};
use orc_compose::job::request::Command;
use orc_compose::plan::{Build, BuildPolicy, Goal, Recreate, Up};
use orc_compose::record::Location;

use crate::context::ProjectContext;
use crate::data::docker;
use crate::protection::environment;
use crate::release::revision::Released;
use crate::release::up;
use crate::scoped::check::require_socket;
use crate::target::{location, select};
use crate::{handover, record};

pub(crate) async fn apply(
    context: &ProjectContext<'_>,
    mut options: Up,
    command: Command,
) -> Result<Reply> {
    // A host attaches to containers before it starts them. A cluster's services run without the client.
    let is_on_host = context.location() == Location::Host;
    match command {
        Command::Attached { aborts: true } if !is_on_host => {
            return Err(Error::unsupported(
                "`--exit-code-from` and `--abort-on-…` apply only to a single host: on a cluster, use `orc compose run` or `orc compose wait`",
            ));
        }
        Command::Watch { .. } => require_socket(context.world, "`watch`")?,
        _ => {}
    }
    if context.turn.stage::<Released>().is_some() {
        force_nothing(&mut options);
    }
    if !handover::has_begun(context) {
        environment::confirm_release(context, &options).await?;
    }
    match command {
        Command::Create | Command::Scale => {
            let verb = if matches!(command, Command::Create) {
                "create"
            } else {
                "scale"
            };
            context.lock().await?;
            handover::certificates::follow(context).await?;
            context.run_providers(&options, verb).await?;
            let (options, observed) = context.confirm_volume_recreation(options).await?;
            if matches!(command, Command::Create) {
                docker::check(context, &options, &observed).await?;
            }
            up::converge(context, options, observed, verb).await?;
        }
        Command::Watch { no_up } => {
            let may_move = context.options.is_target_chosen && !no_up;
            lock_and_move(context, &mut options, may_move, !is_on_host).await?;
            if !no_up {
                let observed = context.observe().await?;
                docker::check(context, &options, &observed).await?;
                up::converge(context, options, observed, "watch").await?;
            }
        }
        Command::Up | Command::Attached { .. } => {
            let (is_detached, may_move) = (
                matches!(command, Command::Up),
                context.options.is_target_chosen,
            );
            let starts = is_detached || !is_on_host;
            if lock_and_move(context, &mut options, may_move, starts).await? && is_detached {
                return Ok(Reply::Done);
            }
            let (options, observed) = context.confirm_volume_recreation(options).await?;
            docker::check(context, &options, &observed).await?;
            if !starts {
                return up::create_attached(context, options, observed).await;
            }
            up::run(context, options, observed).await?;
        }
    }
    Ok(Reply::Done)
}

/// Locks the project, runs its providers, and hands it over if it runs on the other target. Returns whether it has moved;
/// `options` then holds what an attached command still has to do.
async fn lock_and_move(
    context: &ProjectContext<'_>,
    options: &mut Up,
    may_move: bool,
    starts: bool,
) -> Result<bool> {
    context.lock_unchecked().await?;
    let (name, location) = (&context.project.name, context.location());
    if context.project.remote.is_cached && options.build == BuildPolicy::Missing {
        // The existing images were built from another commit.
        let record = record::read_or_empty(context).await?;
        if record
            .good()
            .next()
            .is_some_and(|last| last.working_dir != context.project.working_dir)
        {
            options.build = BuildPolicy::Always;
        }
    }
    if !handover::has_begun(context) {
        let deployment = location::find(context.world, name).await?;
        let is_on_both = deployment == Deployment::Both && may_move;
        if deployment == Deployment::None {
            handover::certificates::follow(context).await?;
        }
        if !is_on_both && deployment != Deployment::Only(location.other()) {
            return context.run_providers(options, "up").await.map(|()| false);
        }
        if !may_move {
            return Err(location.wrong_target(name));
        }
        select::other(context).run_providers(options, "up").await?;
        let first = Up {
            start: options.start && starts,
            ..options.clone()
        };
        Box::pin(handover::begin(context, first, is_on_both)).await?;
    }
    Box::pin(handover::resume(context)).await?;
    force_nothing(options);
    Ok(true)
}

fn force_nothing(options: &mut Up) {
    for recreate in [&mut options.recreate, &mut options.recreate_dependencies] {
        if *recreate == Recreate::Force {
            *recreate = Recreate::default();
        }
    }
    options.renew_anonymous_volumes = false;
}

/// The images that a rebuild replaces.
#[derive(Clone)]
struct Replaced(BTreeSet<String>);

/// Builds the images of the services, and replaces the containers whose image has changed.
pub(crate) async fn rebuild(
    context: &ProjectContext<'_>,
    build: Vec<String>,
    up: Up,
    prune: bool,
) -> Result<Reply> {
    require_socket(context.world, "`watch`")?;
    context.lock().await?;
    let observed = context.observe().await?;
    let Replaced(before) = context.turn.stage().unwrap_or_else(|| {
        let services = build
            .iter()
            .filter_map(|name| context.project.service(name));
        let images = services
            .filter_map(|service| observed.image(&service.image_name(&context.project.name)));
        Replaced(images.map(|image| image.id.clone()).collect())
    });
    context.turn.set_stage(Some(Replaced(before.clone())));
    // The warnings were reported when the project came up.
    let goal = Goal::Build(Build {
        services: build,
        ..Build::default()
    });
    context.need_images(
        &context.target.plan(context, &goal, &observed).await?,
        "build",
    )?;
    let plan = context.target.plan_rebuilt(context, up, &observed).await?;
    context.execute(&plan, "up").await?;
    if prune {
        context.target.prune(context, &before).await;
    }
    Ok(Reply::Changed(!plan.is_empty()))
}
