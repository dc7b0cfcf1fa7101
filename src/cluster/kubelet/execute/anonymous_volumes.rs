//! The anonymous volumes of tasks that an earlier release started.
//!
//! Those releases did not mark the services of `orc up`, so any of these volumes may hold a project's
//! data. They pass from one container of the task to the next, and outlive it. New tasks of Swarm
//! services get new volumes with each container, as in Swarm.

use orc_base::{Kind, Result};
use orc_host::container::{Container, ContainerSpec};
use orc_host::image::Image;
use orc_host::swarm::STACK;
use orc_host::swarm::slot_volumes::{self, attach, origin};
use orc_reconcile::slots;
use orc_swarm::keys::SERVICE;

use crate::execute::context::OperationContext;

/// The label of a task's container whose anonymous volumes are removed with it.
const DISPOSABLE_LABEL: &str = "orc.dev/disposable-volumes";

fn is_task(spec: &ContainerSpec) -> bool {
    spec.labels.contains_key(SERVICE) || spec.labels.contains_key(STACK)
}

/// Whether a container's anonymous volumes outlive it.
pub fn outlive_container(container: &Container) -> bool {
    is_task(&container.spec) && !container.spec.labels.contains_key(DISPOSABLE_LABEL)
}

/// Passes the preserved anonymous volumes of the previous attempt on to the new container.
pub(super) async fn inherit(
    ctx: &OperationContext,
    container_name: &str,
    image: &Image,
    spec: &mut ContainerSpec,
) -> Result<()> {
    let has_anonymous_volumes =
        !image.config.volumes.is_empty() || spec.mounts.iter().any(|mount| origin(mount).is_some());
    // The next deployment adopts a `VOLUME` that was unknown to the previous one.
    let is_compose_slot = ctx.desired_pod().is_some_and(|desired| {
        slots::pod_slot(&desired.pod) > 0
            && desired
                .extras()
                .is_ok_and(|extras| extras.compose.is_some())
    });
    if !has_anonymous_volumes || is_compose_slot || !is_task(spec) {
        return Ok(());
    }
    for attempt in ctx
        .state
        .attempts_of(container_name)
        .iter()
        .rev()
        .filter(|attempt| !attempt.is_lost())
    {
        let previous = match ctx.shared.deps.host.inspect_container(&attempt.id).await {
            Err(error) if error.kind() == Kind::NotFound => continue,
            previous => previous?,
        };
        if outlive_container(&previous) {
            for (target, volume) in slot_volumes::container_volumes(&previous) {
                attach(&mut spec.mounts, &target, &volume);
            }
            return Ok(());
        }
    }
    spec.labels.insert(DISPOSABLE_LABEL.into(), "true".into());
    Ok(())
}
