//! Finds the anonymous volumes that a service needs, and those that its tasks already have.

use std::mem::discriminant;

use orc_base::{Error, Id, Kind, Result};
use orc_compose::stack::volumes::{self, Known, Replica, Replicas, containers};
use orc_host::Host;
use orc_host::swarm::{LocalState, Service, ServiceSpec, Services, TaskState, slot_volumes};

use crate::connection::Connection;

/// Names the anonymous volumes of the services; with `renew`, new ones. It changes nothing:
/// [`crate::stack::volumes::prepare`] adopts the existing volumes.
pub async fn assign(
    session: &dyn Connection,
    specs: &mut [ServiceSpec],
    renew: bool,
) -> Result<()> {
    assign_from(session, specs, renew, &Replicas::new()).await
}

/// Like [`assign`]. Services that are not deployed yet get the volumes of `handed_over`.
pub(crate) async fn assign_from(
    session: &dyn Connection,
    specs: &mut [ServiceSpec],
    renew: bool,
    handed_over: &Replicas,
) -> Result<()> {
    let (host, membership) = (session.host().await?, session.membership().await?);
    let running = if renew || matches!(membership.state().await?, LocalState::Inactive) {
        Vec::new()
    } else {
        membership.services().await?.list_services().await?
    };
    for spec in specs {
        for (name, task) in containers(&spec.clone()) {
            let image = match host.inspect_image(&task.container.image).await {
                Err(error) if error.kind() == Kind::NotFound => None,
                image => Some(image?),
            };
            let mut known = Known::default();
            known.image.extend(
                image
                    .iter()
                    .flat_map(|image| &image.config.volumes)
                    .cloned(),
            );
            if let Some(service) = running.iter().find(|service| service.spec.name == *name) {
                let deployed = &service.spec.task.container;
                if discriminant(&service.spec.mode) == discriminant(&spec.mode) {
                    known.deployed = &deployed.mounts;
                }
                let has_new = known
                    .targets(&task.container.mounts)
                    .values()
                    .any(Option::is_none);
                if has_new || image.is_none() || !service.spec.is_compose() {
                    known.existing =
                        of_tasks(&*host, &*membership.services().await?, service, has_new).await?;
                }
            } else if !renew {
                known.existing = handed_over.get(name).cloned().unwrap_or_default();
            }
            volumes::assign(spec, name, &known, || Id::random().short().to_owned());
        }
    }
    Ok(())
}

/// The anonymous volumes of a service's tasks, newest first. If some are `expected`, a task that
/// cannot be inspected is an error.
async fn of_tasks(
    host: &dyn Host,
    cluster: &dyn Services,
    service: &Service,
    expected: bool,
) -> Result<Vec<Replica>> {
    let mut tasks = cluster.list_tasks().await?;
    tasks.retain(|task| task.service == service.id && !task.container.is_empty());
    tasks.sort_by_key(|task| task.desired == TaskState::Shutdown);
    let mut replicas = Vec::new();
    for task in tasks {
        match host.inspect_container(&task.container).await {
            Ok(container) => replicas.push(Replica {
                number: task.slot,
                node: task.node,
                volumes: slot_volumes::of_container(&container),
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
    Ok(replicas)
}
