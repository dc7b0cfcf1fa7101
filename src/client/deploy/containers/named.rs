//! Finds a task by its service's `container_name`, which a cluster knows only as a network alias.

use orc_base::Result;
use orc_commands::cluster::task_container;
use orc_compose::record::Location;
use orc_host::swarm::STACK;
use orc_swarm::names::short_name;

use crate::connection::Connection;

/// The ID of its container. `None` unless the cluster answers that exactly one service has that name.
pub async fn find(connection: &dyn Connection, name: &str) -> Option<String> {
    orc_compose::state::target::optional(search(connection, name))
        .await
        .ok()?
}

async fn search(connection: &dyn Connection, name: &str) -> Result<Option<String>> {
    if !orc_compose::state::target::is_manager(&*connection.membership().await?).await? {
        return Ok(None);
    }
    let (membership, mut found) = (connection.membership().await?, Vec::new());
    for service in membership.services().await?.list_services().await? {
        let spec = service.spec;
        let mut aliases = spec
            .task
            .container
            .networks
            .iter()
            .flat_map(|endpoint| &endpoint.aliases);
        if let Some(project) = spec.labels.get(STACK)
            && aliases.any(|alias| alias == name)
        {
            let record = connection
                .projects()
                .await?
                .record(project, Location::Cluster)
                .await?;
            // The editor of a namespace must not attract an administrator's commands.
            let latest = record
                .revisions
                .iter()
                .rfind(|revision| revision.author.is_none());
            if latest
                .is_some_and(|latest| latest.names_container(short_name(&spec.name, project), name))
            {
                found.push(spec.name);
            }
        }
    }
    match &found[..] {
        [service] => task_container(&*membership, None, service, false).await,
        _ => Ok(None),
    }
}
