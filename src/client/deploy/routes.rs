//! Explains a route that has no ready replica, and forwards the addresses of a remote project.

pub mod forward;

use orc_swarm::served_routes::{belongs_to, object_name};

pub use orc_swarm::served_routes::{is_idle, problems};

use orc_base::Result;
use orc_compose::converge::diagnosis::Diagnosis;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::{labels, task_containers};
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::ingress::RouteStatus;
use orc_host::swarm::STACK;

use crate::connection::Connection;
use orc_compose::state::names;

/// Explains why a route has no ready replica, by diagnosing a failed one.
pub async fn diagnose(
    connection: &dyn Connection,
    route: &RouteStatus,
) -> Result<Option<Diagnosis>> {
    if route.ready > 0 || is_idle(route) {
        return Ok(None);
    }
    let host = connection.host().await?;
    for container in replicas(connection, &*host, route).await? {
        let diagnosis = Diagnosis::collect(&*host, &container).await;
        if diagnosis.failed {
            return Ok(Some(diagnosis));
        }
    }
    Ok(None)
}

/// The containers behind the route of a Compose or Swarm service.
async fn replicas(
    connection: &dyn Connection,
    host: &dyn Host,
    route: &RouteStatus,
) -> Result<Vec<Container>> {
    if !route.cluster {
        let (project, service) = route.name.split_once('/').unwrap_or_default();
        let mut all = host
            .list_containers(&ContainerFilter::labelled(labels::PROJECT, project))
            .await?;
        all.retain(|candidate| {
            names::service(candidate) == service && !names::is_one_off(candidate)
        });
        return Ok(all);
    }
    let cluster = connection.membership().await?.services().await?;
    let mut services = cluster.list_services().await?;
    services.retain(|candidate| {
        object_name(
            std::slice::from_ref(route),
            &candidate.spec.name,
            &candidate.spec.labels,
        )
        .is_ok_and(|name| belongs_to(route, &name))
    });
    let Some(service) = services.first() else {
        return Ok(Vec::new());
    };
    let project = service.spec.labels.get(STACK).cloned().unwrap_or_default();
    let deployed = Deployed {
        project,
        services,
        tasks: cluster.list_tasks().await?,
    };
    Ok(task_containers::inspect_all(host, task_containers::from_deployed(&deployed)).await)
}
