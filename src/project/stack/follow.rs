//! Shows the logs of a project on a cluster, with the prefixes that they have on one host.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;
use futures_util::stream::SelectAll;
use orc_base::Result;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::task_containers;
use orc_host::stream::LogOptions;
use orc_host::swarm::LogsOf;
use orc_ui::out;
use orc_ui::prefix::Prefixes;

use crate::execute::Work;
use crate::stack::release::deployed;
use crate::{containers, names};

/// Shows the logs of `services`, or of all. `index` selects one replica.
pub(crate) async fn show(
    work: &Work<'_>,
    services: &[String],
    index: Option<u64>,
    options: &LogOptions,
    mut prefixes: Prefixes,
) -> Result<()> {
    let (cluster, first) = (work.services().await?, deployed(work).await?);
    let mut replicas = replicas_by_task(&first, services);
    replicas.values().for_each(|(name, _)| prefixes.add(name));
    let mut streams = SelectAll::new();
    for service in first
        .services
        .iter()
        .filter(|one| first.one_off(one).is_none())
    {
        let key = first.key(&service.spec.name);
        if services.is_empty() || services.iter().any(|name| name == key) {
            let lines = cluster.logs(LogsOf::Service(&service.id), options).await?;
            streams.push(lines.map_ok(move |line| (key, line)));
        }
    }
    while let Some((key, entry)) = streams.try_next().await? {
        if !replicas.contains_key(&entry.task) {
            replicas.extend(replicas_by_task(
                &deployed(work).await.unwrap_or_default(),
                services,
            ));
        }
        let (name, number) = replicas
            .entry(entry.task)
            .or_insert_with(|| (key.to_owned(), 0));
        if index.is_none_or(|index| index == *number) {
            prefixes.add(name);
            out::bytes(&prefixes.line(name, entry.line.time, &entry.line.bytes));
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
            .find(|one| one.id == task.service)?;
        let container = task_containers::of_task(deployed, service, task);
        let replica = (
            names::display(&container, &deployed.project),
            containers::number(&container),
        );
        (names::is_among(&container, services) && !names::is_one_off(&container))
            .then(|| (task.id.clone(), replica))
    });
    named.collect()
}
