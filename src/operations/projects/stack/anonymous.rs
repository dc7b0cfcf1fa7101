//! Finds the anonymous volumes that a service needs, and those that its tasks already have.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::mem::discriminant;
use std::slice;

use orc_base::{Error, Id, Kind, Result};
use orc_compose::job::notice::Report;
use orc_compose::plan::cluster_action::ClusterAction;
use orc_compose::plan::{Goal, Plan, Recreate, Up};
use orc_compose::stack::lifecycle;
use orc_compose::stack::model::Stack;
use orc_compose::stack::placement::prepare;
use orc_compose::stack::volumes::{self, VolumeContext, containers};
use orc_compose::state::deployed::Deployed;
use orc_compose::state::replicas::{Replica, Replicas};
use orc_host::Host;
use orc_host::swarm::slot_volumes::SlotVolumes;
use orc_host::swarm::{Service, ServiceMode, ServiceSpec, TaskState, slot_volumes};

use crate::context::ProjectContext;

/// Names the anonymous volumes of the services that `up` deploys. Changes nothing on the cluster: [`prepare`]
/// adopts the existing volumes.
pub(crate) async fn assign_all(
    context: &ProjectContext<'_>,
    up: &Up,
    stack: &mut Stack,
    deployed: &Deployed,
    inherited: &Replicas,
    recorded: &Replicas,
) -> Result<()> {
    for spec in &mut stack.services {
        // Skip the job of `run`, and unchanged services of an earlier release.
        if !spec.is_compose() || context.project.service(deployed.key(&spec.name)).is_none() {
            continue;
        }
        let should_renew = |name: &str| {
            let is_selected =
                up.services.is_empty() || up.services.iter().any(|key| key == deployed.key(name));
            let recreate = if is_selected {
                up.recreate
            } else {
                up.recreate_dependencies
            };
            up.renew_anonymous_volumes && recreate == Recreate::Force
        };
        assign(
            &*context.world.host,
            spec,
            deployed,
            inherited,
            should_renew,
        )
        .await?;
        if !should_renew(&spec.name) {
            stack.warnings.extend(left_behind(spec, deployed, recorded));
        }
    }
    volumes::force_stop_first_on_conflict(context.project, stack);
    Ok(())
}

/// Warnings about the `recorded` volumes that a service cannot keep when its mode changes, or after `stack deploy`.
fn left_behind(spec: &ServiceSpec, deployed: &Deployed, recorded: &Replicas) -> Vec<String> {
    let is_converted = deployed.service(&spec.name).is_some_and(|old| {
        !old.spec.is_compose() || discriminant(&old.spec.mode) != discriminant(&spec.mode)
    });
    let replicas = recorded
        .get(&spec.name)
        .filter(|_| is_converted)
        .into_iter()
        .flatten();
    let mounts = &spec.task.container.mounts;
    let lost = replicas
        .flat_map(|replica| &replica.volumes)
        .filter(|(target, name)| {
            let volumes = slot_volumes::position(mounts, target)
                .and_then(|index| SlotVolumes::from_mount(&mounts[index]));
            volumes.is_some_and(|volumes| volumes.key_for(name).is_none())
        });
    let key = deployed.key(&spec.name);
    lost.map(|(target, name)| {
        format!("services.{key}.volumes: the data of {target} is left behind in volume {name}")
    })
    .collect()
}

/// Extends a plan for anonymous volumes: services of an earlier release adopt theirs before their tasks are
/// replaced, and `-v` and `-V` remove them.
pub(crate) async fn amend_plan(
    context: &ProjectContext<'_>,
    goal: &Goal,
    deployed: &Deployed,
    plan: &mut Plan,
) -> Result<()> {
    let membership = context.world.membership.clone();
    let removed = Vec::from_iter(plan.removed().map(str::to_owned));
    let removes_volumes = match goal {
        Goal::Up(up) => up.renew_anonymous_volumes,
        Goal::Down(options) => options.volumes,
        Goal::Remove(options) => options.volumes,
        _ => false,
    };
    if removes_volumes {
        crate::scoped::check::require_socket(context.world, "removing volumes")?;
    }
    for action in plan.cluster_actions() {
        let stops = matches!(action, ClusterAction::Stop { .. });
        let (ClusterAction::Update(spec)
        | ClusterAction::Start(spec)
        | ClusterAction::Stop { spec, .. }) = action
        else {
            continue;
        };
        let restarts = deployed
            .service(&spec.name)
            .is_some_and(|old| old.spec.task.force_update != spec.task.force_update);
        let is_removed = removed.contains(&spec.name);
        // If this manager lacks the image, its volumes can only be discovered from the tasks.
        let may_lose = if spec.is_compose() {
            stops && !spec.mode.is_job()
        } else {
            stops || restarts
        };
        if !may_lose || is_removed && !removes_volumes || context.options.dry_run {
            continue;
        }
        let adopted = async {
            let before = spec.clone();
            assign(
                &*context.world.host,
                spec,
                deployed,
                &Replicas::new(),
                |_| false,
            )
            .await?;
            if *spec == before {
                Ok(())
            } else {
                retain(context, spec).await
            }
        };
        match adopted.await {
            Err(error) if is_removed => context.warn(&error.to_string()),
            adopted => adopted?,
        }
    }
    if removes_volumes && !deployed.services.is_empty() {
        volumes::remove_replaced(plan, deployed, &membership.volume_copies().await?);
    }
    Ok(())
}

/// Adds to a running service's spec the anonymous volumes that only its tasks record: those of an earlier
/// release, and those of an image that this manager lacks. Replicated tasks keep running.
pub(crate) async fn adopt(
    context: &ProjectContext<'_>,
    deployed: &Deployed,
    service: &Service,
) -> Result<()> {
    let mut spec = service.spec.clone();
    if spec.mode.is_job() || deployed.active_tasks(service).next().is_none() {
        return Ok(());
    }
    assign(
        &*context.world.host,
        &mut spec,
        deployed,
        &Replicas::new(),
        |_| false,
    )
    .await?;
    if spec == service.spec {
        return Ok(());
    }
    retain(context, &spec).await?;
    context
        .execute(
            &lifecycle::adopt_volumes(context.project, deployed, spec),
            "up",
        )
        .await
}

/// Adds to `spec` the volumes that the `running` service has adopted.
pub(crate) async fn keep_adopted(
    host: &dyn Host,
    spec: &mut ServiceSpec,
    deployed: &Deployed,
    running: &Service,
) -> Result<()> {
    if running
        .spec
        .mounts()
        .any(|mount| SlotVolumes::from_mount(mount).is_some())
    {
        assign(host, spec, deployed, &Replicas::new(), |_| false).await?;
    }
    Ok(())
}

/// Makes the cluster retain the existing anonymous volumes that `spec` names, without placing any others.
pub(crate) async fn retain(context: &ProjectContext<'_>, spec: &ServiceSpec) -> Result<()> {
    context.world.job.check_inputs()?;
    let spec = ServiceSpec {
        mode: ServiceMode::Replicated(0),
        ..spec.clone()
    };
    prepare(
        &*context.world.membership,
        slice::from_ref(&spec),
        false,
        context,
    )
    .await
    .map(drop)
}

/// Names the anonymous volumes of one service. Containers for which `should_renew` returns `true` get new volumes.
async fn assign(
    host: &dyn Host,
    spec: &mut ServiceSpec,
    deployed: &Deployed,
    inherited: &Replicas,
    should_renew: impl Fn(&str) -> bool,
) -> Result<()> {
    for (name, task) in containers(&spec.clone()) {
        let image = match host.inspect_image(&task.container.image).await {
            Err(error) if error.kind() == Kind::NotFound => None,
            image => Some(image?),
        };
        let mut known = VolumeContext::default();
        known.image.extend(
            image
                .iter()
                .flat_map(|image| &image.config.volumes)
                .cloned(),
        );
        match deployed.service(name) {
            _ if should_renew(name) => {}
            Some(service) => {
                if discriminant(&service.spec.mode) == discriminant(&spec.mode) {
                    known.deployed = &service.spec.task.container.mounts;
                }
                let has_new = known
                    .targets(&task.container.mounts)
                    .values()
                    .any(Option::is_none);
                if has_new || image.is_none() || !service.spec.is_compose() {
                    known.existing = task_volumes(host, deployed, service, has_new).await?;
                }
                // A rollback returns to the volumes that another mount had replaced.
                for recorded in inherited
                    .get(name)
                    .into_iter()
                    .flatten()
                    .filter(|_| has_new)
                {
                    match known
                        .existing
                        .iter_mut()
                        .find(|replica| replica.number == recorded.number)
                    {
                        Some(replica) => {
                            let current =
                                std::mem::replace(&mut replica.volumes, recorded.volumes.clone());
                            replica.volumes.extend(current);
                        }
                        None => known.existing.push(recorded.clone()),
                    }
                }
            }
            None => known.existing = inherited.get(name).cloned().unwrap_or_default(),
        }
        volumes::assign(spec, name, &known, || Id::random().short().to_owned());
    }
    Ok(())
}

/// The anonymous volumes of a service's tasks, newest first. With `expected`, failing to inspect a current
/// task is an error.
async fn task_volumes(
    host: &dyn Host,
    deployed: &Deployed,
    service: &Service,
    expected: bool,
) -> Result<Vec<Replica>> {
    let mut tasks = Vec::from_iter(&deployed.tasks);
    tasks.retain(|task| task.service == service.id && !task.container.is_empty());
    tasks.sort_by_key(|task| task.desired == TaskState::Shutdown);
    let mut replicas = Vec::new();
    for task in tasks {
        match host.inspect_container(&task.container).await {
            Ok(container) => replicas.push(Replica {
                number: task.slot,
                node: task.node.clone(),
                volumes: slot_volumes::container_volumes(&container),
            }),
            Err(error) if expected && task.desired != TaskState::Shutdown => {
                return Err(Error::unavailable(format!(
                    "service {}: cannot find the anonymous volumes of task {}: {error}: retry when its node is ready, or start without them with `--renew-anon-volumes`",
                    service.spec.name, task.name
                )));
            }
            Err(_) => {}
        }
    }
    if service.spec.mode == ServiceMode::Global {
        // Its tasks have no slots. The first go to the volumes that it had before it became global.
        let slots = service.spec.mounts().filter_map(SlotVolumes::from_mount);
        let adopted = Vec::from_iter(slots.flat_map(|volumes| volumes.adopted.into_values()));
        let mut nodes = BTreeSet::new();
        replicas.retain(|replica| nodes.insert(replica.node.clone()));
        replicas.sort_by_cached_key(|replica| {
            (
                Reverse(adopted.iter().any(|name| replica.has_volume(name))),
                replica.volumes.clone(),
            )
        });
        for (replica, number) in replicas.iter_mut().zip(1..) {
            replica.number = number;
        }
    }
    Ok(replicas)
}
