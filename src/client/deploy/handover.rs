//! Moves a project between the host and the cluster.
//!
//! ```text
//! build and check ─▶ stop ─▶ journal ─▶ remove ─▶ move volumes ─▶ up
//! ```
//!
//! Nothing is created on the destination until nothing is left on the source. So whenever the client is
//! killed or the host reboots, there is at most one copy, and the next `up` completes it. After an error
//! or Ctrl-C, the same steps run in the opposite direction.

pub(crate) mod certificates;
pub(crate) mod docker;
pub(crate) mod replicas;
mod shared_auth;
pub(crate) mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use orc_apply::connect;
use orc_base::failpoint::failpoint;
use orc_base::{Error, Result};
use orc_commands::exit::{Failure, OK, Outcome, or_interrupted};
use orc_compose::model::Project;
use orc_compose::plan::{BuildPolicy, Down, Goal, Plan, Recreate, Stop, Up};
use orc_compose::record::data::Inventory;
use orc_compose::stack::objects::stack_of;
use orc_host::container::Container;
use orc_host::journal::Entry;
use orc_terminal::out;

use crate::containers::names;
use crate::data::journal;
use crate::deploy::execute::ProjectContext;
use crate::deploy::release::check_member;
use crate::deploy::state::RecordedState;
use crate::deploy::up;
use crate::deploy::{record, replay};
use crate::routes;
use crate::stack::removal::wait_for_removal;
use crate::target::location::Location;

/// Moves the project from `from` to `to`, and brings it up there. `is_on_both` means that an earlier release
/// left it on both targets; the copy on `to` then keeps its own data. The caller holds the project's lock.
pub(crate) async fn hand_over(
    from: &ProjectContext<'_>,
    to: &ProjectContext<'_>,
    up: Up,
    is_on_both: bool,
) -> Outcome {
    let (name, source) = (&to.project.name, from.target.location());
    let containers = from.target.containers(from, &[]).await?;
    let lenient = is_on_both || up.allow_empty_volumes;
    let mut state = RecordedState::open(from, from.observe().await?).await?;
    check_member(to, &state.record)?;
    journal::check_start(from, up.allow_empty_volumes).await?;
    let data = state.observed.data.clone().filter(|_| !is_on_both);
    let checked = async {
        let running = containers.iter().filter(|found| found.state.is_active());
        let running = running.map(|found| {
            (
                &*found.name,
                names::service(found),
                names::is_one_off(found),
            )
        });
        check_scope(from.project, &up, running)?;
        volumes::check(from, lenient).await?;
        validate(to, up.clone(), data).await
    };
    let (up, plan) = match checked.await {
        Ok(checked) => checked,
        Err(error) => return Err(state.reject(from, &up, "up", error).await.into()),
    };
    shared_auth::warn(from).await;
    if to.options.dry_run {
        let removal = from
            .with_project(&whole_project(from.project))
            .plan(&down_goal(&up))
            .await?;
        out::warnings(&plan.warnings);
        to.execute(&removal.then(plan), "up").await?;
        return Ok(OK);
    }
    // This fails with a daemon that is too old for a handover.
    replicas::write(
        to.connection,
        name,
        &replicas::read(to.connection, name).await?,
    )
    .await?;
    connect::ensure_cluster(&*to.connection.membership().await?).await?;
    certificates::copy(to).await?;
    state.try_save(from).await?;
    journal::begin(from, Entry::Handover).await?;
    let previous = last_revision(from, &state).await;
    out::note(&format!(
        "Moving project {name} from {source} to {}",
        source.other()
    ));
    let (began, mut has_left) = (to.connection.now(), false);
    let moved = or_interrupted(async {
        tear_down(from, &up).await?;
        has_left = true;
        if source == Location::Cluster && !is_on_both {
            routes::wait_for_withdrawal(from).await;
        }
        volumes::fetch(to, lenient).await?;
        // The data has arrived, so that is where the next `up` continues.
        let mut arrived = RecordedState::open(to, to.observe().await?).await?;
        arrived.record.set_location(source.other());
        arrived.save(to).await;
        failpoint("handover", "moved");
        up::run_detached(to, up.clone(), to.observe().await?).await?;
        if source == Location::Cluster
            && let Err(error) = record::share(to).await
        {
            out::warning(&format!(
                "the other managers do not know that the project's data is here: {error}"
            ));
        }
        Ok(OK)
    });
    let Err(Failure { code, error }) = moved.await else {
        return or_interrupted(async {
            up::conclude(to, &up, began).await?;
            Ok(OK)
        })
        .await;
    };
    if is_on_both || containers.is_empty() {
        return Err(Failure { code, error });
    }
    out::note(&format!("Returning project {name} to {source}"));
    let returned = or_interrupted(async {
        if has_left {
            tear_down(to, &up).await?;
            if source == Location::Host {
                routes::wait_for_withdrawal(to).await;
            }
            volumes::fetch(from, lenient).await?;
        }
        restore(&from.with_project(&previous), &containers).await?;
        RecordedState::open(from, from.observe().await?)
            .await?
            .save(from)
            .await;
        journal::finish(from).await?;
        Ok(OK)
    });
    let state = match returned.await {
        Ok(_) => format!("project {name} is back on {source}"),
        Err(failure) => format!(
            "project {name} has its data, but was not restarted ({}): run `orc up {}`",
            failure
                .error
                .map_or("interrupted".into(), |error| error.to_string()),
            source.flag()
        ),
    };
    let cause = error.unwrap_or_else(|| Error::unavailable("the handover was interrupted"));
    let error = Some(Error::new(cause.kind(), format!("{cause}\n{state}")));
    Err(Failure { code, error })
}

/// Refuses if the handover would stop something that it does not start again.
/// `running` has the name and service of each container, and whether it is a one-off.
pub(crate) fn check_scope<'c>(
    project: &Project,
    up: &Up,
    running: impl Iterator<Item = (&'c str, &'c str, bool)>,
) -> Result<()> {
    let (scope, mut problems) = (up.scope(project)?, BTreeSet::new());
    for (name, service, is_one_off) in running {
        problems.insert(match project.service(service) {
            _ if is_one_off => format!("one-off container {name} is running: wait for it or stop it"),
            Some(_) if !scope.contains(service) => {
                format!("service {service} is running but not selected: name it, enable its profile with `--profile`, or stop it")
            }
            None if !up.remove_orphans => {
                format!("service {service} is running but not in the Compose file: add `--remove-orphans`")
            }
            _ => continue,
        });
    }
    let context = format!("project {} can only move as a whole", project.name);
    Error::all(problems.into_iter().map(Error::conflict)).map_err(|error| error.within(context))
}

/// Builds and pulls, and plans `up` as if the source were gone, so that errors come before anything stops.
pub(crate) async fn validate(
    to: &ProjectContext<'_>,
    up: Up,
    data: Option<Inventory>,
) -> Result<(Up, Plan)> {
    let images =
        orc_compose::plan::images(to.project, &to.observe().await?, &up, &BTreeSet::new())?;
    to.execute(&images, "up").await?;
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

/// The project as `stop` and `down` see it when given only its name, so that they cover everything that is
/// deployed. Its providers are left running.
pub(crate) fn whole_project(project: &Project) -> Project {
    let mut project = project.clone();
    project.files.clear();
    project.services.append(&mut project.disabled);
    for service in project.services.values_mut() {
        service.provider = None;
    }
    project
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
    let is_cluster = context.target.location() == Location::Cluster;
    if is_cluster {
        crate::files::record_locations(context).await?;
    }
    context.apply(&stop, "stop").await?;
    volumes::write_journal(context).await?;
    failpoint("handover", "stopped");
    context
        .execute(&context.plan(&down_goal(up)).await?, "down")
        .await?;
    failpoint("handover", "removed");
    if is_cluster {
        wait_for_removal(&project.name, &*context.host).await?;
        context.finish(&down_goal(up)).await?;
    }
    Ok(())
}

/// The project as it was last deployed, or as currently loaded if there is no usable revision.
async fn last_revision(context: &ProjectContext<'_>, state: &RecordedState) -> Project {
    let mut revision = state.record.good().next().cloned();
    for service in revision
        .iter_mut()
        .flat_map(|revision| revision.services.values_mut())
    {
        service.stopped = false;
    }
    if let Some(revision) = revision
        && let Ok((mut project, _)) = replay::load(context, state, &revision).await
    {
        project
            .provider_outputs
            .clone_from(&context.project.provider_outputs);
        return project;
    }
    context.project.clone()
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
    replicas::remove_entries(context.connection, &context.project.name, |service| {
        scale.contains_key(service)
    })
    .await
}
