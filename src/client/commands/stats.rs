//! Samples the resource usage of containers.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use orc_base::{Kind, Result};
use orc_host::Host;
use orc_host::container::stats::Stats;
use orc_host::container::{Container, ContainerFilter};

/// The containers to sample.
pub struct Selection {
    /// Evaluated for each sample, so that the selection follows created and removed containers.
    pub filter: ContainerFilter,
    /// Samples only these containers, running or not. If empty, `filter` applies.
    pub names: Vec<String>,
}

impl Selection {
    /// The containers that match now.
    pub async fn containers(&self, host: &dyn Host) -> Result<Vec<Container>> {
        if self.names.is_empty() {
            return host.list_containers(&self.filter).await;
        }
        let mut found = Vec::new();
        for name in &self.names {
            match host.inspect_container(name).await {
                Ok(container) => found.push(container),
                Err(error) if error.kind() == Kind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }
}

/// One sample of each running container, by ID.
pub async fn sample(host: &dyn Host, containers: &[Container]) -> Result<BTreeMap<String, Stats>> {
    let running = containers
        .iter()
        .filter(|container| container.state.is_running());
    let samples = join_all(running.map(|container| async move {
        let stats = host.stats(&container.id).await;
        (container.id.clone(), stats)
    }));
    let mut found = BTreeMap::new();
    for (id, stats) in samples.await {
        match stats {
            Ok(stats) => drop(found.insert(id, stats)),
            // The container has just exited or been removed.
            Err(error) if matches!(error.kind(), Kind::Conflict | Kind::NotFound) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}
