//! Prints the logs of a project on a cluster, with the same prefixes as on a single host.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;
use futures_util::stream::SelectAll;
use orc_base::Result;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::{names, task_containers};
use orc_host::stream::{LogOptions, Output};
use orc_host::swarm::LogTarget;
use orc_terminal::out;
use orc_terminal::prefix::Prefixes;

use crate::containers;
use crate::context::ProjectContext;

/// Shows the logs of `services`, or of all. `index` selects one replica.
pub(crate) async fn show(
    context: &ProjectContext<'_>,
    services: &[String],
    index: Option<u64>,
    options: &LogOptions,
    mut prefixes: Prefixes,
) -> Result<()> {
    let (cluster, initial) = (context.services().await?, context.deployed().await?);
    let mut replicas = replicas_by_task(&initial, services);
    if let (Some(index), [service]) = (index, services)
        && !replicas.values().any(|(_, number)| *number == index)
    {
        return Err(crate::containers::no_such_replica(service, index));
    }
    replicas.values().for_each(|(name, _)| prefixes.add(name));
    let mut streams = SelectAll::new();
    for service in initial
        .services
        .iter()
        .filter(|service| initial.one_off(service).is_none())
    {
        let key = initial.key(&service.spec.name);
        if services.is_empty() || services.iter().any(|name| name == key) {
            let lines = cluster
                .logs(LogTarget::Service(&service.id), options)
                .await?;
            streams.push(lines.map_ok(move |line| (key, line)));
        }
    }
    let mut batch = out::Batch::default();
    while let Some((key, entry)) = batch.wait(streams.try_next()).await? {
        if !replicas.contains_key(&entry.task) {
            replicas.extend(replicas_by_task(
                &context.deployed().await.unwrap_or_default(),
                services,
            ));
        }
        let (name, number) = replicas
            .entry(entry.task)
            .or_insert_with(|| (key.to_owned(), 0));
        if index.is_none_or(|index| index == *number) {
            prefixes.add(name);
            batch.write(
                Output::Stdout,
                &prefixes.line(name, entry.line.time, &entry.line.bytes),
            );
        }
    }
    Ok(())
}

/// The display name and the replica number of each task.
fn replicas_by_task(deployed: &Deployed, services: &[String]) -> BTreeMap<String, (String, u64)> {
    let named = deployed.tasks.iter().filter_map(|task| {
        let service = deployed
            .services
            .iter()
            .find(|service| service.id == task.service)?;
        let container = task_containers::from_task(deployed, service, task);
        let replica = (
            names::display(&container, &deployed.project),
            containers::replica_number(&container),
        );
        (names::belongs_to_any(&container, services) && !names::is_one_off(&container))
            .then(|| (task.id.clone(), replica))
    });
    named.collect()
}
