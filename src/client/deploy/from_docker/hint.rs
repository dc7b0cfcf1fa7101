//! Warns when a plain `up` is about to create empty volumes whose data is in Docker.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use orc_base::{Result, os};
use orc_commands::remote::dockerd;
use orc_compose::plan::Up;
use orc_compose::record::paths;
use orc_compose::state::labels;
use orc_compose::state::observe::Observed;
use orc_docker_api::dockerd::Source;
use orc_terminal::out;

use crate::data::inventory;
use crate::deploy::execute::ProjectContext;
use crate::from_docker::survey::{belongs_to, label};
use crate::handover::volumes::cluster_volumes;
use crate::target::location::Location;

/// How long a dockerd that hangs may delay `up`.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The data that Docker has for the volumes which `up` would create.
pub(crate) async fn find(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
) -> Option<String> {
    if up.allow_empty_volumes {
        return None;
    }
    let found = tokio::time::timeout(TIMEOUT, left_in_docker(context, up, observed))
        .await
        .ok()?
        .ok()?;
    (!found.is_empty()).then(|| Vec::from_iter(found).join(", "))
}

pub(crate) async fn warn(context: &ProjectContext<'_>, up: &Up, observed: &Observed) {
    if let Some(found) = find(context, up, observed).await {
        out::warning(&format!(
            "project {} starts with empty volumes, although Docker has data for it ({found}): to take that over, delete orc's data with `orc down --volumes`, and run `orc up --from-docker`",
            context.project.name
        ));
    }
}

async fn left_in_docker(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
) -> Result<BTreeSet<String>> {
    let (project, mut found) = (context.project, BTreeSet::new());
    let Some(endpoint) = context.connection.local_dockerd() else {
        return Ok(found);
    };
    let running = context.target.running(context, observed).await?;
    let (mut named, mut with_anonymous) = (BTreeSet::new(), BTreeSet::new());
    let mut binds = Vec::new();
    let scope = up.scope(project)?;
    for service in scope
        .iter()
        .filter(|name| !running.services.contains_key(*name))
        .filter_map(|name| project.service(name))
    {
        binds.extend(
            paths::binds(project, service)
                .filter(|(_, mount)| !mount.read_only)
                .map(|(path, mount)| (&service.name, path, &mount.target)),
        );
        let mut mounts = service
            .volumes
            .iter()
            .filter(|mount| mount.kind == "volume");
        let declared = mounts
            .clone()
            .filter_map(|mount| project.volumes.get(mount.source.as_ref()?));
        named.extend(
            declared
                .map(|volume| &volume.name)
                .filter(|name| !observed.volumes.contains_key(*name)),
        );
        let has_anonymous = mounts.any(|mount| mount.source.is_none())
            || observed
                .image_of(project, service)
                .is_none_or(|image| !image.config.volumes.is_empty());
        if has_anonymous
            && !observed
                .inherited_volumes
                .contains_key(&format!("{}_{}", project.name, service.name))
        {
            with_anonymous.insert(service.name.as_str());
        }
    }
    if named.is_empty() && with_anonymous.is_empty() && binds.is_empty() {
        return Ok(found);
    }
    let docker = dockerd::connect(&endpoint).await?;
    if context.target.location() == Location::Cluster {
        let (local, copies) = (
            context.host.list_known_volumes().await?,
            cluster_volumes(context).await?,
        );
        named.retain(|name| {
            local.iter().all(|volume| volume.name != **name)
                && copies.iter().all(|copy| copy.name != **name)
        });
    }
    let containers = docker
        .containers(Some(&format!("{}={}", labels::PROJECT, project.name)))
        .await?;
    let data = inventory::read(context, observed).await?;
    for (service, path, target) in binds {
        let is_known = path.is_file() || data.mounts.iter().any(|known| known.target == *target);
        let own = containers
            .iter()
            .filter(|container| !is_known && label(container, labels::SERVICE) == service);
        for mount in own
            .flat_map(|container| &container.mounts)
            .filter(|mount| mount.target == *target)
        {
            if let Source::Path(old) = &mount.source
                && os::canonicalize(Path::new(old)).unwrap_or(old.into())
                    != os::canonicalize(path).unwrap_or(path.into())
            {
                found.insert(old.clone());
            }
        }
    }
    for volume in docker.volumes().await? {
        if volume.owns_data() && named.contains(&volume.name) {
            found.insert(format!("volume {}", volume.name));
        }
        let source = Source::Volume(volume.name);
        for container in containers
            .iter()
            .filter(|container| volume.anonymous && belongs_to(container, &project.name))
        {
            let service = label(container, labels::SERVICE);
            if with_anonymous.contains(service)
                && container.mounts.iter().any(|mount| mount.source == source)
            {
                found.insert(format!("anonymous volumes of service {service}"));
            }
        }
    }
    Ok(found)
}
