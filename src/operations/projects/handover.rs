//! Moves a project between the host and the cluster.
//!
//! ```text
//! build and check ─▶ stop ─▶ journal ─▶ remove ─▶ move volumes ─▶ up
//! ```
//!
//! Nothing is created on the destination until nothing is left on the source. So whenever the job is
//! ended or the host reboots, there is at most one copy, and the next `up` completes it. After an error
//! or Ctrl-C, the same steps run in the opposite direction.

pub(crate) mod certificates;

mod shared_auth;
pub(crate) mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use orc_base::failpoint::job_failpoint;
use orc_base::{Error, Result, Time};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::plan::handover::{check_scope, whole_project};
use orc_compose::plan::{BuildPolicy, Down, Goal, Plan, Recreate, Stop, Up};
use orc_compose::record::Location;
use orc_compose::record::data::Inventory;
use orc_compose::stack::objects::stack_of;
use orc_compose::state::names;
use orc_host::container::Container;
use orc_host::journal::Entry;

use crate::context::ProjectContext;
use crate::data::journal;
use crate::release::failed_update::or_undo;
use crate::release::replay::Replayed;
use crate::release::revision::check_member;
use crate::release::state::RecordedState;
use crate::release::{replay, up};
use crate::stack::removal::wait_for_removal;
use crate::target::select;
use crate::{push, record, routes};

/// How far a handover has got.
#[derive(Clone)]
struct Progress {
    up: Up,
    /// An earlier release left the project on both targets. The copy on the destination then keeps its own data.
    is_on_both: bool,
    /// The source before the handover.
    containers: Vec<Container>,
    state: RecordedState,
    began: Time,
    /// Nothing is left on the source.
    has_left: bool,
    /// Set on the way back.
    failure: Option<Error>,
}

#[derive(Clone)]
struct Finished;

pub(crate) fn is_unfinished(context: &ProjectContext<'_>) -> bool {
    context.turn.stage::<Progress>().is_some()
}

/// Whether an earlier job of this command has begun a handover.
pub(crate) fn has_begun(context: &ProjectContext<'_>) -> bool {
    is_unfinished(context) || context.turn.stage::<Finished>().is_some()
}

/// Checks that the project can move to `to`, and journals that. [`resume`] moves it. The caller holds the project's lock.
pub(crate) async fn begin(to: &ProjectContext<'_>, up: Up, is_on_both: bool) -> Result<()> {
    let from = &select::other(to);
    let containers = from.view().containers(&[]).await?;
    let mut state = RecordedState::open(from, from.observe().await?).await?;
    check_member(to, &state.record)?;
    journal::check_start(from, up.allow_empty_volumes).await?;
    let data = state.observed.data.clone().filter(|_| !is_on_both);
    let checked = async {
        let running = containers.iter().filter(|found| found.state.is_active());
        check_scope(
            from.project,
            &up,
            running.map(|found| {
                (
                    &*found.name,
                    names::service(found),
                    names::is_one_off(found),
                )
            }),
        )?;
        volumes::check(from, is_on_both || up.allow_empty_volumes).await?;
        validate(to, up.clone(), data).await
    };
    let (up, plan) = match checked.await {
        Ok(checked) => checked,
        Err(error) => return Err(state.reject(from, &up, "up", error).await),
    };
    shared_auth::warn(from).await;
    if to.options.dry_run {
        let removal = from
            .with_project(&whole_project(from.project))
            .plan(&down_goal(&up))
            .await?;
        to.warn_all(&plan.warnings);
        return to.execute(&removal.then(plan), "up").await;
    }
    to.world.job.check_inputs()?;
    to.world.ensure_cluster().await?;
    certificates::copy(to).await?;
    state.try_save(from).await?;
    journal::begin(from, Entry::Handover).await?;
    to.notice(Notice::MovingProject {
        from: from.location(),
    });
    to.turn.set_stage(Some(Progress {
        up,
        is_on_both,
        containers,
        state,
        began: to.world.now(),
        has_left: false,
        failure: None,
    }));
    Ok(())
}

/// Moves the project, and brings it up on `to`. After a failure, returns it. Does nothing unless a handover is unfinished.
pub(crate) async fn resume(to: &ProjectContext<'_>) -> Result<()> {
    let Some(mut progress) = to.turn.stage::<Progress>() else {
        return Ok(());
    };
    let from = &select::other(to);
    if progress.failure.is_none() {
        let moved = or_undo(to, Box::pin(arrive(from, to, &mut progress))).await;
        to.world.job.check_inputs()?;
        progress.failure = moved.err();
    }
    let Some(cause) = progress.failure.clone() else {
        to.turn.set_stage(None::<Progress>);
        to.turn.set_stage(Some(Finished));
        up::conclude(to, &progress.up, progress.began).await?;
        push::follow_project(to).await;
        return Ok(());
    };
    if progress.is_on_both || progress.containers.is_empty() {
        return Err(cause);
    }
    let (name, source) = (&to.project.name, from.location());
    to.turn.set_stage(Some(progress.clone()));
    to.notice(Notice::ReturningProject { to: source });
    let state = match Box::pin(go_back(from, to, &mut progress)).await {
        Ok(()) => format!("project {name} is back on {source}"),
        Err(error) => format!(
            "project {name} has its data, but was not restarted ({error}): run `orc up {}`",
            source.flag()
        ),
    };
    Err(Error::new(cause.kind(), format!("{cause}\n{state}")))
}

pub(crate) async fn interrupt(to: &ProjectContext<'_>) -> Result<()> {
    if let Some(mut progress) = to.turn.stage::<Progress>() {
        progress
            .failure
            .get_or_insert_with(|| Error::unavailable("the move was interrupted"));
        to.turn.set_stage(Some(progress));
    }
    resume(to).await
}

async fn arrive(
    from: &ProjectContext<'_>,
    to: &ProjectContext<'_>,
    progress: &mut Progress,
) -> Result<()> {
    let (up, is_leaving_cluster) = (progress.up.clone(), from.location() == Location::Cluster);
    if !progress.has_left {
        tear_down(from, &up).await?;
        progress.has_left = true;
        to.turn.set_stage(Some(progress.clone()));
        if is_leaving_cluster && !progress.is_on_both {
            routes::wait_for_withdrawal(from).await;
        }
    }
    volumes::fetch(to, progress.is_on_both || up.allow_empty_volumes).await?;
    // The data has arrived, so that is where the next `up` continues.
    let mut arrived = RecordedState::open(to, to.observe().await?).await?;
    arrived.record.set_location(to.location());
    arrived.save(to).await;
    job_failpoint("handover", "moved");
    up::converge(to, up, to.observe().await?, "up").await?;
    if is_leaving_cluster && let Err(error) = record::share(to).await {
        to.warn(&format!(
            "the other managers do not know that the project's data is here: {error}"
        ));
    }
    Ok(())
}

async fn go_back(
    from: &ProjectContext<'_>,
    to: &ProjectContext<'_>,
    progress: &mut Progress,
) -> Result<()> {
    if progress.has_left {
        tear_down(to, &progress.up).await?;
        if to.location() == Location::Cluster {
            routes::wait_for_withdrawal(to).await;
        }
        volumes::fetch(from, progress.up.allow_empty_volumes).await?;
        progress.has_left = false;
        to.turn.set_stage(Some(progress.clone()));
    }
    let previous = last_revision(from, &progress.state).await;
    let context = previous
        .as_ref()
        .map_or_else(|| from.clone(), |previous| previous.context(from));
    restore(&context, &progress.containers).await?;
    RecordedState::open(from, from.observe().await?)
        .await?
        .save(from)
        .await;
    journal::finish(from).await
}

/// Builds and pulls, and plans `up` as if the source were gone, so that errors come before anything stops.
pub(crate) async fn validate(
    to: &ProjectContext<'_>,
    up: Up,
    data: Option<Inventory>,
) -> Result<(Up, Plan)> {
    let images =
        orc_compose::plan::images(to.project, &to.observe().await?, &up, &BTreeSet::new())?;
    to.execute(&to.remaining(images), "up").await?;
    let up = Up {
        refreshed: true,
        build: BuildPolicy::Missing,
        pull: None,
        ..up
    };
    let mut observed = to.observe().await?;
    observed.data = data;
    observed
        .networks
        .retain(|_, network| stack_of(&network.spec.labels) != Some(&to.project.name));
    for copy in volumes::cluster_volumes(to).await? {
        if to
            .project
            .volumes
            .values()
            .any(|volume| volume.external && volume.name == copy.name)
        {
            observed.volumes.entry(copy.name).or_default();
        }
    }
    let mut dry = to.clone();
    dry.options.dry_run = true;
    let plan = dry
        .target
        .plan(&dry, &Goal::Up(up.clone()), &observed)
        .await?;
    Ok((up, plan))
}

pub(crate) fn down_goal(up: &Up) -> Goal {
    Goal::Down(Down {
        remove_orphans: true,
        timeout: up.timeout,
        ..Down::default()
    })
}

/// Removes the project from a target, but keeps its data. Fails if a writer may still be running.
async fn tear_down(context: &ProjectContext<'_>, up: &Up) -> Result<()> {
    let project = whole_project(context.project);
    let context = &context.with_project(&project);
    let stop = Goal::Stop(Stop {
        services: Vec::new(),
        timeout: up.timeout,
    });
    let is_cluster = context.location() == Location::Cluster;
    if is_cluster {
        crate::files::record_locations(context).await?;
    }
    context.apply(&stop, "stop").await?;
    volumes::write_journal(context).await?;
    job_failpoint("handover", "stopped");
    context
        .execute(&context.plan(&down_goal(up)).await?, "down")
        .await?;
    job_failpoint("handover", "removed");
    if is_cluster {
        wait_for_removal(&project.name, &*context.world.host).await?;
        context.finish(&down_goal(up)).await?;
    }
    Ok(())
}

/// The project as it was last deployed, if there is a usable revision.
async fn last_revision(context: &ProjectContext<'_>, state: &RecordedState) -> Option<Replayed> {
    let mut revision = state.record.good().next()?.clone();
    revision
        .services
        .values_mut()
        .for_each(|service| service.stopped = false);
    replay::load(context, state, &revision, &BTreeSet::new())
        .await
        .ok()
}

/// Recreates the services of `containers`, and starts those that were running.
async fn restore(context: &ProjectContext<'_>, containers: &[Container]) -> Result<()> {
    let (mut scale, mut running) = (BTreeMap::new(), BTreeSet::new());
    for container in containers
        .iter()
        .filter(|candidate| !names::is_one_off(candidate))
    {
        let Some(service) = context.project.service(names::service(container)) else {
            continue;
        };
        *scale.entry(service.name.clone()).or_default() += 1;
        if container.state.is_active() {
            running.insert(service.name.clone());
        }
    }
    // Scheduled and routed services count as up without a running container: they may be between runs, or
    // idle.
    if !running.is_empty() {
        let on_demand = context
            .project
            .services
            .values()
            .filter(|candidate| candidate.schedule.is_some() || candidate.route.is_some());
        running.extend(on_demand.map(|service| service.name.clone()));
    }
    let existing = Vec::from_iter(scale.keys().cloned());
    for (services, start) in [(existing, false), (Vec::from_iter(running), true)] {
        if services.is_empty() {
            continue;
        }
        let up = Up {
            services,
            start,
            scale: scale.clone(),
            recreate: Recreate::Never,
            recreate_dependencies: Recreate::Never,
            // A migration need not run again.
            no_deps: true,
            rollback: true,
            ..Up::default()
        };
        context.apply(&Goal::Up(up), "up").await?;
    }
    journal::remove_replicas(context, |service| scale.contains_key(service)).await
}
