//! Has the nodes of running tasks fetch a release's new images, so that no transfer adds to the downtime.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use orc_base::Result;
use orc_compose::job::notice::Report;
use orc_compose::state::deployed::Deployed;
use orc_host::swarm::{NodeState, ServiceSpec, TaskState};
use orc_host::volume::project_files::required_images;

use crate::context::ProjectContext;

const MAX_CONCURRENT_REQUESTS: usize = 64;
/// The release then starts anyway, and the transfers continue.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A node that fails is ignored: its new task fetches the image, and reports any error.
pub(super) async fn images(
    context: &ProjectContext<'_>,
    services: &[ServiceSpec],
    deployed: &Deployed,
) -> Result<()> {
    let (membership, mut wanted) = (&context.world.membership, BTreeSet::new());
    for spec in services {
        let Some(service) = deployed.service(&spec.name) else {
            continue;
        };
        let new = &images_of(spec) - &images_of(&service.spec);
        for task in deployed
            .active_tasks(service)
            .filter(|task| task.state == TaskState::Running)
        {
            wanted.extend(new.iter().map(|image| (*image, &task.node)));
        }
    }
    if wanted.is_empty() {
        return Ok(());
    }
    let (nodes, mut requests) = (membership.nodes().await?, Vec::new());
    for (image, id) in wanted {
        let node = nodes
            .iter()
            .find(|node| node.id == *id && node.state == NodeState::Ready);
        requests.extend(node.map(|node| membership.prefetch_image(image, &node.name)));
    }
    let all = stream::iter(requests)
        .buffer_unordered(MAX_CONCURRENT_REQUESTS)
        .count();
    if tokio::time::timeout(TIMEOUT, all).await.is_err() {
        context.warn(&format!(
            "some nodes are still fetching the new images after {}s",
            TIMEOUT.as_secs()
        ));
    }
    Ok(())
}

fn images_of(spec: &ServiceSpec) -> BTreeSet<&str> {
    spec.containers()
        .flat_map(|task| required_images(&task.container))
        .collect()
}
