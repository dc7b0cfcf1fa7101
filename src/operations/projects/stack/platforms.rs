//! Determines the platforms of a service's images, which constrain its placement, and the platform to build
//! it for.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use orc_base::Result;
use orc_compose::job::notice::Report;
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::plan::Plan;
use orc_compose::stack::model::Stack;
use orc_compose::stack::platforms::{
    BuildPlatforms, image_platforms, local_image_platform, normalized,
};
use orc_compose::stack::sidecars;
use orc_compose::state::observe::Observed;
use orc_host::image::platform::runs_on;
use orc_host::swarm::{Availability, Node, Service as SwarmService, TaskSpec};
use orc_host::volume::project_files::is_cluster_image;
use orc_swarm::lower::placement::node_matches;

use crate::context::ProjectContext;
use crate::stack::images;
use crate::world::World;

/// The platforms of one container of the service `name`. An explicit `platform` overrides the image's.
async fn container_platforms(
    world: &World,
    name: &str,
    image: &str,
    explicit: Option<&str>,
    running: &[SwarmService],
) -> Result<Vec<String>> {
    if let Some(platform) = explicit.filter(|text| !text.is_empty()) {
        return Ok(vec![normalized(platform)]);
    }
    let versions = running
        .iter()
        .filter(|candidate| candidate.spec.name == name);
    let deployed = versions
        .flat_map(|candidate| std::iter::once(&candidate.spec).chain(&candidate.previous))
        .flat_map(|spec| spec.containers())
        .find(|task| task.container.image == image && task.container.platform.is_none());
    let deployed = deployed.map(|task| task.platforms.as_slice());

    let deployed = deployed.unwrap_or_default();
    if !is_cluster_image(image) && (deployed.is_empty() || !image.contains('@')) {
        // The registry may be asked.
        world.login(image);
        if world.job.check_inputs().is_err() {
            return Ok(deployed.to_vec());
        }
    }
    image_platforms(&*world.host, &*world.membership, image, deployed).await
}

/// Sets the platforms of all containers of a stack, and warns about those that no node has.
pub(super) async fn resolve(
    world: &World,
    stack: &mut Stack,
    running: &[SwarmService],
    nodes: &[Node],
) -> Result<()> {
    let set = async |name: &str, task: &mut TaskSpec| -> Result<Option<String>> {
        let (image, explicit) = (&task.container.image, task.container.platform.as_deref());
        task.platforms = container_platforms(world, name, image, explicit, running).await?;
        let fits = |node: &Node| runs_on(&task.platforms, &node.architecture);
        Ok((!nodes.is_empty() && !nodes.iter().any(fits)).then(|| {
            let platforms = task.platforms.join(", ");
            format!("service {name}: its image is for {platforms}, which no node runs")
        }))
    };
    let all = stack.services.iter_mut().map(async |spec| -> Result<_> {
        let mut warnings = Vec::from_iter(set(&spec.name, &mut spec.task).await?);
        for sidecar in &mut spec.task.sidecars {
            warnings.extend(set(&spec.name, &mut sidecar.task).await?);
        }
        Ok(warnings)
    });
    let warnings = try_join_all(all).await?;
    stack.warnings.extend(warnings.into_iter().flatten());
    Ok(())
}

/// The platforms that [`resolve`] will find for the services of `orc up`, keyed by Compose service name.
pub(crate) async fn project_platforms(
    world: &World,
    project: &Project,
    running: &[SwarmService],
) -> Result<BTreeMap<String, Vec<String>>> {
    let exact = images::exact_references(&*world.host, project, running).await?;
    let services = project.services.values();
    let all =
        services
            .filter(|service| service.provider.is_none())
            .map(async |service| -> Result<_> {
                let name = format!("{}_{}", project.name, sidecars::main(project, service).name);
                let image = exact.get(&service.name).cloned();
                let image = image.unwrap_or_else(|| service.image_name(&project.name));
                let explicit = service.platform.as_deref();
                let platforms =
                    container_platforms(world, &name, &image, explicit, running).await?;
                Ok((service.name.clone(), platforms))
            });
    Ok(try_join_all(all).await?.into_iter().collect())
}

/// The platforms of the nodes that may run each service.
pub(crate) async fn for_nodes(
    context: &ProjectContext<'_>,
    observed: &Observed,
) -> Result<BuildPlatforms> {
    let (world, project) = (context.world, context.project);
    let Some(local) = world
        .local_node()
        .await?
        .filter(|node| node.is_manager && !world.is_scoped())
    else {
        return Ok(BuildPlatforms::default());
    };
    let nodes = world.membership.nodes().await?;
    let builder = nodes.iter().find(|node| node.name == local.name);
    let builder = builder.map_or("", |node| node.architecture.as_str());
    let architectures = project.services.values().filter_map(|service| {
        Some((
            service.name.clone(),
            target_architecture(project, service, observed, builder, &nodes)?.to_owned(),
        ))
    });
    Ok(BuildPlatforms {
        builder: builder.to_owned(),
        architectures: architectures.collect(),
    })
}

/// Plans builds and pulls with `plan`, [`for_nodes`].
pub(crate) async fn plan_for_nodes(
    context: &ProjectContext<'_>,
    observed: &Observed,
    plan: impl FnOnce(&Project) -> Result<Plan>,
) -> Result<Plan> {
    let platforms = for_nodes(context, observed).await?;
    let plan = plan(&platforms.apply(context.project))?;
    platforms
        .cross_builds(&plan)
        .into_iter()
        .for_each(|notice| context.notice(notice));
    Ok(plan)
}

/// The architecture to build or pull a service's image for. `None` means the default.
fn target_architecture<'n>(
    project: &Project,
    service: &Service,
    observed: &Observed,
    builder: &str,
    nodes: &'n [Node],
) -> Option<&'n str> {
    let name = service.image_name(&project.name);
    let existing = observed.image(&name);
    let listed = service.build.as_ref().map(|build| &build.platforms[..]);
    // An image that was loaded, or that another service builds, cannot be replaced.
    let is_fixed = listed.is_none() && existing.is_some_and(|image| image.digests.is_empty());
    if service.platform.is_some() || matches!(listed, Some([_])) || is_fixed {
        return None;
    }
    let users = project.services.values();
    let users = users.filter(|candidate| candidate.image_name(&project.name) == name);
    let mut candidates = architectures(project, service, nodes);
    for user in users {
        let allowed = architectures(project, user, nodes);
        candidates.retain(|candidate| allowed.contains(candidate));
    }
    candidates.retain(|candidate| runs_on(listed.unwrap_or_default(), candidate));
    let existing = existing.map(|image| [local_image_platform(image)]);
    let runs = |candidate: &&str| {
        existing
            .as_ref()
            .is_some_and(|image| runs_on(image, candidate))
    };
    if let Some(native) = candidates.iter().find(|candidate| **candidate == builder) {
        let is_outdated = listed.is_some() && existing.is_some() && !candidates.iter().any(runs);
        return is_outdated.then_some(*native);
    }
    // A pulled image is deployed by digest, so each node pulls its own platform.
    if listed.is_none() && existing.is_some() && !candidates.iter().any(runs) {
        return None;
    }
    let count = |candidate: &&str| {
        candidates
            .iter()
            .filter(|other| *other == candidate)
            .count()
    };
    let all = candidates.iter().copied();
    all.max_by_key(|candidate| (runs(candidate), count(candidate), *candidate))
}

/// The architecture of each active node that meets the constraints of a service's tasks.
fn architectures<'n>(project: &Project, service: &Service, nodes: &'n [Node]) -> Vec<&'n str> {
    let main = &sidecars::main(project, service).name;
    let members = project.services.values();
    let constraints = members
        .filter(|candidate| sidecars::main(project, candidate).name == *main)
        .filter_map(|candidate| candidate.deploy.as_ref()?.placement.as_ref())
        .flat_map(|placement| &placement.constraints);
    let constraints = Vec::from_iter(constraints);
    // An invalid constraint is reported later, with its line.
    let is_allowed = |node: &&Node| {
        let mut all = constraints.iter();
        node.spec.availability == Availability::Active
            && !node.architecture.is_empty()
            && all.all(|text| node_matches(text, node).unwrap_or(true))
    };
    let allowed = nodes.iter().filter(is_allowed);
    allowed.map(|node| node.architecture.as_str()).collect()
}
