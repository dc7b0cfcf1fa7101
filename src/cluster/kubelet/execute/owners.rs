//! Keeps a pod under Pod Security, or that of a scoped user, from another project's images and volumes.
//!
//! Admission checks the names that always mean the same. Only the node knows what a tag or a short ID resolves to,
//! and which project made a volume.

use k8s_openapi::api::core::v1::Pod;
use orc_base::{Error, Kind, Result};
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::container::{ContainerSpec, Mount};
use orc_host::image_owner;
use orc_host::swarm::STACK;
use orc_host::volume::project_files::{FILES_IMAGE, required_images};
use orc_kube::Target;
use orc_kube::kinds::NAMESPACE;
use orc_reconcile::object::ResourceExt as _;
use orc_swarm::keys::SCOPED_WRITER;
use orc_swarm::ownership::{self, is_ambiguous, is_foreign_volume};

use crate::config::AgentDeps;
use crate::images::pull::peer_images;

/// The container's images must be present.
pub(super) async fn check(deps: &AgentDeps, pod: &Pod, spec: &ContainerSpec) -> Result<()> {
    let images: Vec<&str> = required_images(spec).collect();
    for name in images {
        check_image(deps, pod, name).await?;
    }
    for mount in &spec.mounts {
        if let Mount::Volume { name, .. } = mount {
            check_volume(deps, pod, name).await?;
        }
    }
    Ok(())
}

async fn check_image(deps: &AgentDeps, pod: &Pod, name: &str) -> Result<()> {
    if name.starts_with(FILES_IMAGE) || name.contains('@') {
        return Ok(());
    }
    let (namespace, image) = (pod.namespace(), deps.host.inspect_image(name).await?);
    let mut names = image_owner::names(&image);
    if name == image.id
        || !image_owner::is_foreign(&names, namespace)
        || !is_confined(deps, pod).await?
    {
        return Ok(());
    }
    // A copy of another node's image lacks the digest that shows it to be from a registry.
    for (_, images) in peer_images(deps).await {
        names.extend(
            images
                .into_iter()
                .filter(|other| other.contains(&image.id))
                .flatten(),
        );
    }
    if image_owner::is_foreign(&names, namespace) {
        return Err(Error::denied(image_owner::refusal(name)));
    }
    Ok(())
}

async fn check_volume(deps: &AgentDeps, pod: &Pod, name: &str) -> Result<()> {
    let namespace = pod.namespace();
    // Admission decides, unless the name fits another namespace too.
    if !is_ambiguous(namespace, name) {
        return Ok(());
    }
    let labels = match deps.host.inspect_volume(name).await {
        Err(error) if error.kind() == Kind::NotFound => return Ok(()),
        found => found?.labels,
    };
    let project = labels.get(COMPOSE_PROJECT).or(labels.get(STACK));
    let is_foreign = is_foreign_volume(namespace, name, project.map(String::as_str));
    if is_foreign && is_confined(deps, pod).await? {
        return Err(Error::denied(format!(
            "volume {name} on node {} does not belong to namespace {namespace}: use another name",
            deps.node
        )));
    }
    Ok(())
}

async fn is_confined(deps: &AgentDeps, pod: &Pod) -> Result<bool> {
    let target = Target::new(&NAMESPACE, "", pod.namespace());
    let namespace = deps.objects.get(&target, "").await?;
    let is_scoped = pod.annotations().contains_key(SCOPED_WRITER);
    Ok(ownership::confines(&namespace, is_scoped))
}
