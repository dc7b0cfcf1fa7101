//! Removes a stack, or some of its services, and waits for the tasks to stop.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_compose::plan::{Action, Down, Goal, plan};
use orc_compose::stack::objects::{self, stack_of};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::swarm::{STACK, Service, Services};
use tokio::time::Instant;

use crate::context::ProjectContext;
use crate::stack::{images, volumes};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for tasks to stop.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Removes a stack. With `wait`, also waits for its tasks to stop.
pub(crate) async fn remove_stack(context: &ProjectContext<'_>, wait: bool) -> Result<()> {
    let (stack, services) = (&context.project.name, &*context.services().await?);
    let ids = service_ids(services, |service| {
        stack_of(&service.spec.labels) == Some(stack)
    })
    .await?;
    context
        .execute(&objects::plan_removal(stack, services).await?, "rm")
        .await?;
    if wait {
        wait_for_tasks(&ids, services).await?;
    }
    Ok(())
}

/// Removes what is left once `down` has removed the services.
pub(crate) async fn finish_down(context: &ProjectContext<'_>, options: &Down) -> Result<()> {
    let project = context.project;
    if options.services.is_empty() && context.has_cluster().await? {
        let unused = objects::plan_prune(&project.name, &*context.services().await?).await?;
        context.execute(&unused, "down").await?;
        if options.volumes || options.images.is_some() {
            wait_for_removal(&project.name, &*context.world.host).await?;
        }
    }
    if options.volumes && context.has_cluster().await? {
        volumes::remove(context, options).await?;
    }
    if context.has_cluster().await? {
        crate::files::collect_on_cluster(context, options.volumes).await;
    }
    if options.images.is_some() {
        images::remove_build_tags(&*context.world.host, project, &[]).await?;
        let local = plan(
            project,
            &context.observe().await?,
            &Goal::Down(options.clone()),
        )?;
        context
            .execute(
                &local.filter(|action| matches!(action, Action::RemoveImage { .. })),
                "down",
            )
            .await?;
    }
    Ok(())
}

/// Waits until a stack has no container on this host. Its volumes cannot be removed before that.
pub(crate) async fn wait_for_removal(stack: &str, host: &dyn Host) -> Result<()> {
    let filter = ContainerFilter::labelled(STACK, stack);
    let deadline = Instant::now() + TIMEOUT;
    while !host.list_containers(&filter).await?.is_empty() {
        if Instant::now() >= deadline {
            return Err(Error::timeout(format!(
                "containers of {stack} still exist after {}s",
                TIMEOUT.as_secs()
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn service_ids(
    services: &dyn Services,
    predicate: impl Fn(&Service) -> bool,
) -> Result<Vec<String>> {
    let all = services.list_services().await?;
    let matching = all.into_iter().filter(predicate);
    Ok(matching.map(|service| service.id).collect())
}

async fn wait_for_tasks(ids: &[String], services: &dyn Services) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while has_tasks(ids, services).await? {
        if Instant::now() >= deadline {
            return Err(Error::timeout(format!(
                "some tasks did not stop within {}s",
                TIMEOUT.as_secs()
            )));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Whether any task of these services still exists.
async fn has_tasks(ids: &[String], services: &dyn Services) -> Result<bool> {
    let tasks = services.list_tasks().await?;
    Ok(tasks.iter().any(|task| ids.contains(&task.service)))
}
