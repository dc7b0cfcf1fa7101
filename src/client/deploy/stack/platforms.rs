//! Determines the platforms of a service's images, which constrain its placement, and the platform to build
//! it for.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::plan::{Action, Plan};
use orc_compose::stack::model::Stack;
use orc_compose::stack::sidecars;
use orc_compose::state::observe::Observed;
use orc_host::image::Image;
use orc_host::image::platform::{self, runs_on};
use orc_host::swarm::{Availability, Node, Service as SwarmService, TaskSpec};
use orc_host::volume::project_files::is_cluster_image;
use orc_notation::reference::Reference;
use orc_swarm::lower::placement::node_matches;
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::connection::Connection;
use crate::deploy::execute::ProjectContext;
use crate::stack::images;
use crate::target::location;

/// The time allowed for the registry or another node to report an image's platforms.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The platforms of an image, or an empty list if they are unknown. `deployed` are the platforms that its
/// service already records for this name.
pub async fn image_platforms(
    connection: &dyn Connection,
    name: &str,
    deployed: &[String],
) -> Result<Vec<String>> {
    let (host, has_digest) = (connection.host().await?, name.contains('@'));
    let local = host.inspect_image(name).await.ok();
    if let Some(image) = &local
        && !has_digest
        && !is_on_registry(name, image)
    {
        return Ok(vec![local_image_platform(image)]);
    }
    if (has_digest || is_cluster_image(name)) && !deployed.is_empty() {
        return Ok(deployed.to_vec());
    }
    // Like the nodes themselves, prefer another node's build to the registry.
    if local.is_none() && !has_digest {
        let membership = connection.membership().await?;
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, membership.image_platform(name));
        if let Ok(Ok(Some(platform))) = found.await {
            return Ok(vec![platform]);
        }
    }
    if !is_cluster_image(name)
        && let Ok(Ok(found)) =
            tokio::time::timeout(LOOKUP_TIMEOUT, host.resolve_image(name, None)).await
    {
        let mut all = Vec::from_iter(found.platforms.iter().map(|text| normalized(text)));
        all.sort();
        all.dedup();
        return Ok(all);
    }
    Ok(if deployed.is_empty() {
        local.iter().map(local_image_platform).collect()
    } else {
        deployed.to_vec()
    })
}

/// Whether the image was pulled from the repository of `name`, or pushed to it. The registry may then have more platforms.
fn is_on_registry(name: &str, image: &Image) -> bool {
    let repository = |text: &str| Reference::parse(text).ok().map(|name| name.familiar_name());
    let mut digests = image.digests.iter();
    !is_cluster_image(name) && digests.any(|digest| repository(digest) == repository(name))
}

fn local_image_platform(image: &Image) -> String {
    platform::name(&image.os, &image.architecture)
}

fn normalized(text: &str) -> String {
    match text.split_once('/') {
        Some((os, architecture)) => platform::name(os, architecture),
        None if text == "linux" => platform::name(text, ""),
        None => platform::name("linux", text),
    }
}

/// The platforms of one container of the service `name`. An explicit `platform` overrides the image's.
async fn container_platforms(
    connection: &dyn Connection,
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
    image_platforms(connection, image, deployed.unwrap_or_default()).await
}

/// Sets the platforms of all containers of a stack, and warns about those that no node has.
pub(super) async fn resolve(
    connection: &dyn Connection,
    stack: &mut Stack,
    running: &[SwarmService],
    nodes: &[Node],
) -> Result<()> {
    let set = async |name: &str, task: &mut TaskSpec| -> Result<Option<String>> {
        let (image, explicit) = (&task.container.image, task.container.platform.as_deref());
        task.platforms = container_platforms(connection, name, image, explicit, running).await?;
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
    connection: &dyn Connection,
    project: &Project,
    running: &[SwarmService],
) -> Result<BTreeMap<String, Vec<String>>> {
    let exact = images::exact_references(&*connection.host().await?, project, running).await?;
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
                    container_platforms(connection, &name, &image, explicit, running).await?;
                Ok((service.name.clone(), platforms))
            });
    Ok(try_join_all(all).await?.into_iter().collect())
}

/// Plans builds and pulls with `plan`, for the platforms of the nodes that may run each service.
pub(crate) async fn plan_for_nodes(
    context: &ProjectContext<'_>,
    observed: &Observed,
    plan: impl FnOnce(&Project) -> Result<Plan>,
) -> Result<Plan> {
    if context.connection.is_scoped() || !location::is_manager(context.connection).await? {
        return plan(context.project);
    }
    let local_name = location::active_node(context.connection).await?.name;
    let nodes = context.connection.membership().await?.nodes().await?;
    let builder = nodes.iter().find(|node| node.name == local_name);
    let builder = builder.map_or("", |node| node.architecture.as_str());
    let mut project = Cow::Borrowed(context.project);
    let mut cross_builds = BTreeMap::new();
    for service in context.project.services.values() {
        let Some(architecture) =
            target_architecture(context.project, service, observed, builder, &nodes)
        else {
            continue;
        };
        let platform = platform::name("linux", architecture);
        if let Some(service) = project.to_mut().services.get_mut(&service.name) {
            service.platform = Some(platform.clone());
        }
        if architecture != builder {
            cross_builds.insert(service.image_name(&context.project.name), platform);
        }
    }
    let plan = plan(&project)?;
    for step in plan.operations() {
        if let Action::BuildImage { image, .. } = &step.action
            && let Some(platform) = cross_builds.get(image)
            && !matches!(context.options.progress, Mode::Quiet | Mode::Json)
        {
            out::note(&format!(
                "Image {image} is built for {platform}, because no {builder} node may run it"
            ));
        }
    }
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
