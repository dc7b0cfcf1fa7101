//! The commands that start, stop or remove what is deployed, for either target. They need no record, so a full disk does
//! not block them.

use orc_base::{Error, Result};
use orc_compose::job::need::Consent;
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::reply::Deployment;
use orc_compose::plan::{Down, Goal, Remove, Restart, Start};
use orc_compose::record::Location;
use orc_docker_api::sources;

use crate::context::ProjectContext;
use crate::data::{journal, paths, writers};
use crate::protection::{environment, settings, standby};
use crate::push;
use crate::release::state::RecordedState;
use crate::scoped::check::require_socket;
use crate::target::{location, select};

/// `start`, `stop`, `restart` and `kill`.
pub(crate) async fn change_state(
    context: &ProjectContext<'_>,
    goal: &Goal,
    verb: &str,
) -> Result<()> {
    let started = match goal {
        Goal::Start(Start { services, .. }) | Goal::Restart(Restart { services, .. }) => {
            Some(services)
        }
        _ => None,
    };
    if let Some(services) = started {
        context.lock().await?;
        journal::check_start(context, false).await?;
        paths::warn_before_start(context, services).await;
    } else {
        // `stop` and `kill` skip the project lock, so that they can end a hung command that holds it.
        context.check_location().await?;
    }
    let observed = context.observe().await?;
    let plan = context.plan_from(goal, &observed).await?;
    if started.is_some() {
        Box::pin(writers::check_start(context, &observed, &plan)).await?;
    }
    if matches!(goal, Goal::Stop(_)) {
        pause_source(context, sources::STOP).await;
    }
    context.execute(&plan, verb).await?;
    context.finish(goal).await?;
    if started.is_some()
        && let Err(error) = push::resume(context).await
    {
        context.warn(&format!(
            "the project's Git source may still be paused: {error}"
        ));
    }
    if plan.is_empty() && matches!(goal, Goal::Kill(_)) {
        context.notice(Notice::NothingToKill);
    }
    Ok(())
}

async fn pause_source(context: &ProjectContext<'_>, command: &str) {
    if let Err(error) = push::pause(context, command).await {
        context.warn(&format!(
            "the next commit may start the project again: {error}"
        ));
    }
}

/// `rm`.
pub(crate) async fn remove(
    context: &ProjectContext<'_>,
    options: Remove,
    asks: bool,
) -> Result<()> {
    if options.volumes {
        environment::confirm(context, "deletes its anonymous volumes").await?;
    }
    context.lock().await?;
    let goal = Goal::Remove(options);
    let plan = context.plan(&goal).await?;
    let names = Vec::from_iter(plan.removed().map(str::to_owned));
    if plan.is_empty() {
        context.notice(Notice::NothingToRemove);
        return Ok(());
    } else if !asks {
        context.notice(Notice::Removing(names));
    } else if !context.options.dry_run
        && !context
            .world
            .job
            .consent(&Consent::RemoveContainers(names))?
    {
        return Ok(());
    }
    context.execute(&plan, "rm").await?;
    context.finish(&goal).await
}

/// The volumes of a cluster are removed only if the user has named that target.
async fn target_of_down<'a>(
    context: &ProjectContext<'a>,
    options: &Down,
) -> Result<ProjectContext<'a>> {
    if !options.volumes || context.location() == Location::Host || context.options.is_target_chosen
    {
        return Ok(context.clone());
    }
    let name = &context.project.name;
    if location::find(context.world, name).await? == Deployment::None {
        // All that is left of it is on this host.
        return Ok(select::other(context));
    }
    Err(Error::invalid(format!(
        "project {name} is on the cluster: add `--cluster` to remove its volumes from all nodes"
    )))
}

pub(crate) async fn down(context: &ProjectContext<'_>, options: Down) -> Result<()> {
    if options.volumes {
        environment::confirm_removal(context).await?;
    }
    if options.volumes || options.images.is_some() {
        require_socket(context.world, "removing volumes or images")?;
    }
    let context = &target_of_down(context, &options).await?;
    context.lock().await?;
    let named = &options.services;
    pause_source(context, "down").await;
    let observed = context.observe().await?;
    // Only the services know where their data is. But nothing must keep the user from removing them.
    let remembered = async {
        let mut state = RecordedState::open(context, observed.clone()).await?;
        state.forget(context, &options);
        state.try_save(context).await
    };
    if let Err(error) = remembered.await {
        context.warn(&format!(
            "the location of the project's data was not saved: {error}"
        ));
    }
    context
        .apply_from(&Goal::Down(options.clone()), &observed, "down")
        .await?;
    if context.options.dry_run {
        return Ok(());
    }
    let is_down = |service: &str| {
        named.iter().any(|name| name == service)
            || named.is_empty() && !context.project.disabled.contains_key(service)
    };
    journal::remove_replicas(context, is_down).await?;
    if options.volumes && context.location() == Location::Host {
        standby::forget_removed(context).await?;
    }
    if options.volumes && named.is_empty() {
        journal::forget(context).await?;
        settings::forget_secrets(context).await?;
    }

    Ok(())
}
