//! Finds and changes the services of a stack.

use orc_base::Result;
use orc_compose::converge::cluster::Cluster;
use orc_compose::converge::{self, Observer};
use orc_compose::plan::Plan;
use orc_compose::provider::NoProgramRunner;
use orc_compose::stack::objects::stack_of;
use orc_compose::state::deployed::Deployed;
use orc_host::swarm::{LocalState, Membership, Service};

use crate::connection::Connection;
use crate::deploy::execute::ProjectContext;

/// Whether the daemon is in a cluster.
pub(crate) async fn has_cluster(context: &ProjectContext<'_>) -> Result<bool> {
    Ok(!matches!(
        context.connection.membership().await?.state().await?,
        LocalState::Inactive
    ))
}

/// The project's deployed services and tasks. Empty if there is no cluster yet.
pub(crate) async fn deployed(context: &ProjectContext<'_>) -> Result<Deployed> {
    let project = context.project.name.clone();
    if has_cluster(context).await? {
        Deployed::read(&*context.services().await?, &project).await
    } else {
        Ok(Deployed {
            project,
            ..Deployed::default()
        })
    }
}

/// Executes a plan for a stack, which has neither the lock nor the record of a project.
pub(super) async fn execute(
    connection: &dyn Connection,
    stack: &str,
    plan: &Plan,
    observer: &dyn Observer,
) -> Result<()> {
    let cluster = Cluster::open(connection.membership().await?, stack).await?;
    converge::execute(
        plan,
        &*connection.host().await?,
        Some(&cluster),
        &NoProgramRunner,
        observer,
    )
    .await
    .result
}

/// The services of a stack. Empty if there is no such stack.
pub async fn list(membership: &dyn Membership, stack: &str) -> Result<Vec<Service>> {
    let mut all = membership.services().await?.list_services().await?;
    all.retain(|service| stack_of(&service.spec.labels) == Some(stack));
    Ok(all)
}

/// The name of a stack's service in the Compose file: `web` for `shop_web`.
pub fn short_name<'a>(service: &'a str, stack: &str) -> &'a str {
    service
        .strip_prefix(&format!("{stack}_"))
        .unwrap_or(service)
}
