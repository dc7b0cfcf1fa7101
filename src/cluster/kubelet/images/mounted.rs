//! Handles images that a task mounts, or that provide the initial content (seed) of its volumes.

use orc_base::{Context, Kind, Result};
use orc_host::Host;
use orc_host::container::{ContainerSpec, Mount, NetworkMode, RemoveOptions};
use orc_host::volume::project_files::{CONTENT_DIR, SEED_LABEL, mounted_image};
use orc_swarm::extras::Extras;

use crate::images::pull::ImagePuller;

const PULL_POLICY: &str = "IfNotPresent";

/// The mounts of all containers that are defined in the extras annotation instead of the pod spec.
pub(crate) fn mounts(extras: &Extras) -> Vec<Mount> {
    let containers = std::iter::once(extras).chain(&extras.sidecars);
    containers
        .flat_map(|extras| extras.container.mounts.clone())
        .collect()
}

/// Fetches the images of `mounts`.
pub(crate) async fn fetch(images: &ImagePuller, mounts: &[Mount]) -> Result<()> {
    for image in mounts.iter().filter_map(mounted_image) {
        if images.find_local(image, PULL_POLICY).await?.is_none() {
            let fetched = images.pull(image, PULL_POLICY, Vec::new()).await;
            fetched.context(|| format!("fetch the mounted image {image}"))?;
        }
    }
    Ok(())
}

/// Populates the empty volumes that have a seed image, by creating a temporary container of that image: the
/// engine then copies its files.
pub(crate) async fn seed(host: &dyn Host, container: &str, mounts: &[Mount]) -> Result<()> {
    let name = format!("{container}-seed");
    for mut mount in mounts.iter().cloned() {
        let Mount::Volume {
            labels,
            target,
            no_copy,
            subpath,
            ..
        } = &mut mount
        else {
            continue;
        };
        let Some(image) = labels.get(SEED_LABEL).cloned() else {
            continue;
        };
        (*target, *no_copy, *subpath) = (format!("/{CONTENT_DIR}"), false, None);
        let spec = ContainerSpec {
            image,
            command: Some(vec!["never-started".into()]),
            network_mode: NetworkMode::None,
            mounts: vec![mount],
            ..ContainerSpec::default()
        };
        match host.create_container(Some(&name), &spec).await {
            // An interrupted start left the container behind, possibly for another volume.
            Err(error) if error.kind() == Kind::Conflict => {
                host.remove_container(&name, RemoveOptions::default())
                    .await?;
                host.create_container(Some(&name), &spec).await?
            }
            created => created?,
        };
        host.remove_container(&name, RemoveOptions::default())
            .await?;
    }
    Ok(())
}
