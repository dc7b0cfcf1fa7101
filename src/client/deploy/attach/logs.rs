//! Shows the logs of a project's containers, each line prefixed with its container's name.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use orc_base::{Kind, Result, Time};
use orc_compose::state::names;
use orc_host::container::ContainerFilter;
use orc_host::stream::{LogLine, LogOptions, Output, Stream};
use orc_terminal::out;
use orc_terminal::prefix::Prefixes;

use crate::attach::follow::{LogFollower, Mode, ServiceSelection};
use crate::containers;
use crate::context::ProjectContext;

/// How many logs are opened at once, since each takes two round trips over SSH.
const MAX_OPENING: usize = 64;

/// Shows the logs of `services`, or of all. `index` selects one replica. All lines go to standard
/// output.
pub async fn show(
    context: &ProjectContext<'_>,
    services: &[String],
    index: Option<u64>,
    options: &LogOptions,
    mut prefixes: Prefixes,
) -> Result<()> {
    let (host, project) = (Arc::clone(&context.host), &context.project.name);
    let all = ContainerFilter::everything();
    let mut containers = containers::list(context, services, all).await?;
    containers.retain(|container| {
        !names::is_one_off(container)
            && index.is_none_or(|index| containers::replica_number(container) == index)
    });
    if let (Some(index), [service], true) = (index, services, containers.is_empty()) {
        return Err(containers::no_such_replica(service, index));
    }
    containers.sort_by_key(|container| {
        (
            names::service(container).to_owned(),
            containers::replica_number(container),
        )
    });
    if !options.follow || index.is_some() {
        let names: Vec<String> = containers
            .iter()
            .map(|container| names::display(container, project))
            .collect();
        names.iter().for_each(|name| prefixes.add(name));
        let requests = Vec::from_iter(containers.iter().map(|item| host.logs(&item.id, options)));
        let opened: Vec<_> = stream::iter(requests).buffered(MAX_OPENING).collect().await;
        let mut logs = Vec::new();
        for (lines, name) in opened.into_iter().zip(names) {
            match lines {
                Ok(lines) => logs.push(Log { name, lines }),
                Err(error) if error.kind() == Kind::Unsupported => {
                    out::warning(&format!("cannot read the logs of {name}: {error}"));
                }
                Err(error) => return Err(error),
            }
        }
        return merge(logs, &mut prefixes).await;
    }
    let services = ServiceSelection {
        followed: (!services.is_empty()).then(|| services.iter().cloned().collect()),
        ..ServiceSelection::default()
    };
    let mut follower = LogFollower::new(host, project, prefixes, services, Mode::Logs).await?;
    // Register all names first, so that all prefixes get the same padding.
    for container in &containers {
        follower.reserve_prefix(container);
    }
    for container in &containers {
        follower.add(container, options.clone());
    }
    while !follower.is_finished() {
        follower.next().await?;
    }
    Ok(())
}

/// The log stream of one container.
struct Log {
    name: String,
    lines: Stream<LogLine>,
}

/// Prints the lines of several containers in timestamp order.
async fn merge(mut logs: Vec<Log>, prefixes: &mut Prefixes) -> Result<()> {
    let mut next: BTreeMap<(Time, usize), LogLine> = BTreeMap::new();
    for (index, log) in logs.iter_mut().enumerate() {
        if let Some(line) = log.lines.next().await {
            let line = line?;
            next.insert((line.time, index), line);
        }
    }
    let mut batch = out::Batch::default();
    while let Some(((_, index), line)) = next.pop_first() {
        let log = &mut logs[index];
        let bytes = prefixes.line(&log.name, line.time, &line.bytes);
        batch.write(Output::Stdout, &bytes);
        if let Some(line) = batch.wait(log.lines.next()).await {
            let line = line?;
            next.insert((line.time, index), line);
        }
    }
    Ok(())
}
