//! Stops the project's containers in Docker, and starts them again.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use orc_base::{Context, Error, Result};
use orc_compose::record::journal::{DockerUndo as Undo, Original};
use orc_compose::state::labels;
use orc_docker_api::dockerd::{Container, Dockerd};
use orc_terminal::out;

use crate::from_docker::survey::{belongs_to, label};

/// How long dependents wait for a container's first health check. They start in any case.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Goes by the labels, because the Compose file may have changed since.
pub(super) fn in_start_order(containers: &[Container]) -> Vec<Vec<Original>> {
    let (mut rest, mut groups) = (Vec::from_iter(containers), Vec::new());
    while !rest.is_empty() {
        let waiting = BTreeSet::from_iter(
            rest.iter()
                .map(|container| label(container, labels::SERVICE)),
        );
        let mut group = Vec::from_iter(rest.extract_if(.., |container| {
            let mut dependencies = label(container, labels::DEPENDS_ON).split(',');
            !dependencies.any(|entry| {
                entry
                    .split(':')
                    .next()
                    .is_some_and(|name| waiting.contains(name))
            })
        }));
        if group.is_empty() {
            // Containers from different versions of the file can form a cycle.
            group.append(&mut rest);
        }
        groups.push(Vec::from_iter(group.into_iter().map(|container| {
            Original {
                id: container.id.clone(),
                running: container.is_running,
                started_at: container.started_at.clone(),
                restart_policy: container.restart_policy.clone(),
            }
        })));
    }
    groups
}

pub(super) async fn stop(
    docker: &Dockerd,
    undo: &mut Undo,
    timeout: Option<Duration>,
) -> Result<()> {
    for group in undo.containers.iter_mut().rev() {
        try_join_all(group.iter_mut().map(async |original| -> Result<()> {
            let container = docker.container(&original.id).await?.ok_or_else(changed)?;
            if container.is_running {
                out::note(&format!("Stopping Docker's container {}", container.name));
                docker.stop(&container, timeout).await?;
            }
            // One in a crash loop has restarted since the survey.
            original.started_at = docker
                .container(&original.id)
                .await?
                .ok_or_else(changed)?
                .started_at;
            Ok(())
        }))
        .await?;
    }
    Ok(())
}

fn changed() -> Error {
    Error::conflict(
        "the project's containers were started or replaced in Docker during the move: stop the tool that manages them",
    )
}

/// Whether Docker's data may have changed since [`stop`].
pub(super) async fn have_run(docker: &Dockerd, project: &str, undo: &Undo) -> Result<bool> {
    let containers = docker
        .containers(Some(&format!("{}={project}", labels::PROJECT)))
        .await?;
    Ok(containers
        .iter()
        .filter(|found| belongs_to(found, project))
        .any(|found| {
            let mut originals = undo.containers.iter().flatten();
            found.is_running
                || !originals.any(|original| {
                    original.id == found.id && original.started_at == found.started_at
                })
        }))
}

/// Keeps the containers from starting with dockerd, and frees the subnets that the project needs.
pub(super) async fn retire(docker: &Dockerd, project: &str, undo: &Undo) -> Result<()> {
    for original in undo.containers.iter().flatten() {
        docker.set_restart_policy(&original.id, None).await?;
    }
    if have_run(docker, project, undo).await? {
        return Err(changed());
    }
    for network in &undo.networks {
        out::note(&format!(
            "Removing Docker's network {} to free its addresses",
            network.name
        ));
        docker.remove_network(network).await?;
    }
    Ok(())
}

/// Undoes [`stop`] and [`retire`], and continues after errors.
pub(super) async fn restore(docker: &Dockerd, undo: &Undo) -> Result<()> {
    let mut results = Vec::new();
    // dockerd completes a stop whose client has gone, so a container that still runs may be about to exit.
    for group in undo.containers.iter().rev() {
        let stops =
            group.iter().map(
                async |original| match docker.container(&original.id).await? {
                    Some(found) if found.is_running && found.started_at == original.started_at => {
                        docker.stop(&found, None).await
                    }
                    _ => Ok(()),
                },
            );
        results.extend(join_all(stops).await);
    }
    for network in &undo.networks {
        let restored = docker.restore_network(network).await;
        results.push(restored.context(|| format!("restore Docker's network {}", network.name)));
    }
    for (index, group) in undo.containers.iter().enumerate() {
        let has_dependents = index + 1 < undo.containers.len();
        results.extend(
            join_all(
                group
                    .iter()
                    .map(|original| start(docker, original, has_dependents)),
            )
            .await,
        );
    }
    Error::all(results.into_iter().filter_map(Result::err))
}

async fn start(docker: &Dockerd, original: &Original, has_dependents: bool) -> Result<()> {
    let id = &original.id;
    let Some(Container { name, .. }) = docker.container(id).await? else {
        return Ok(());
    };
    let updated = docker
        .set_restart_policy(id, Some(&original.restart_policy))
        .await;
    if original.running {
        out::note(&format!("Starting Docker's container {name}"));
        docker
            .start(id)
            .await
            .context(|| format!("start Docker's container {name}"))?;
        let checked = async {
            while has_dependents
                && matches!(docker.container(id).await, Ok(Some(found)) if found.is_starting)
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(HEALTH_TIMEOUT, checked).await;
    }
    updated.context(|| format!("restore the restart policy of Docker's container {name}"))
}
