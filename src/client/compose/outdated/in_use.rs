//! Finds the images that a project's replicas have, whatever their tags point to by now.

use std::collections::BTreeSet;

use orc_base::{Kind, Result};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::image::registry::KnownImage;
use orc_host::swarm::{Membership, TaskState};
use orc_notation::reference::{familiar, split};

use crate::plan::compare;
use crate::record::{Record, Running};
use crate::state::deployed::Deployed;
use crate::state::observe::Observed;
use crate::state::{labels, task_containers};

/// The image of one service.
#[derive(Default)]
pub struct ImageInUse {
    pub service: String,
    /// As in the Compose file.
    pub(super) name: String,
    /// Several during an update.
    pub(super) versions: BTreeSet<KnownImage>,
    pub(super) is_built: bool,
    pub(super) is_never_pulled: bool,
}

/// The images of a project on `host`, or on `cluster` if that is given.
pub async fn images_in_use(
    host: &dyn Host,
    cluster: Option<&dyn Membership>,
    project: &str,
    record: &Record,
) -> Result<Vec<ImageInUse>> {
    let (mut observed, mut deployed) = (Observed::default(), Deployed::default());
    let mut architectures = BTreeSet::new();
    let running = if let Some(membership) = cluster {
        let cluster = membership.services().await?;
        deployed = Deployed::read(&*cluster, project).await?;
        architectures.extend(
            membership
                .nodes()
                .await?
                .into_iter()
                .map(|node| node.architecture),
        );
        Running::on_cluster(&deployed, &cluster.list_networks().await?)?
    } else {
        observed.containers = host
            .list_containers(&ContainerFilter::labelled(labels::PROJECT, project))
            .await?;
        Running::on_host(&observed)
    };
    let mut all = Vec::new();
    for (service, found) in &running.services {
        let mut image = ImageInUse {
            service: service.clone(),
            name: found.container.spec.image.clone(),
            ..ImageInUse::default()
        };
        if let Some(revision) = record.version_of(service, &running) {
            let definition = &revision.file()?["services"][service];
            image.name.clone_from(&revision.services[service].image);
            image.is_built = !definition["build"].is_null();
            image.is_never_pulled = definition["pull_policy"] == "never";
        }
        let mut references = task_images(host, &deployed, service).await;
        references.extend(
            compare::replicas(&observed, service)
                .iter()
                .map(|replica| replica.image_id.clone()),
        );
        for reference in references {
            image.add(host, &reference, architectures.len() > 1).await?;
        }
        all.push(image);
    }
    Ok(all)
}

/// References with a digest, or image IDs. An empty one is unknown.
async fn task_images(host: &dyn Host, deployed: &Deployed, service: &str) -> BTreeSet<String> {
    let Some(service) = deployed.service(&deployed.qualified_name(service)) else {
        return BTreeSet::new();
    };
    let wanted = &service.spec.task.container.image;
    let is_exact = wanted.contains("sha256:");
    let mut images = BTreeSet::from_iter(is_exact.then(|| wanted.clone()));
    for task in deployed.replicas(service) {
        if !is_exact || !task.is_current && task.state == TaskState::Running {
            let reported = task_containers::from_task(deployed, service, task);
            images.insert(task_containers::inspect(host, reported).await.image_id);
        }
    }
    images
}

impl ImageInUse {
    /// In a cluster with several architectures, this host's image does not stand for those of all nodes.
    async fn add(&mut self, host: &dyn Host, reference: &str, is_mixed: bool) -> Result<()> {
        let mut known = KnownImage::default();
        match reference.split_once('@') {
            Some((_, digest)) => {
                known.digests.push(digest.to_owned());
                self.is_built = false;
            }
            None => known.id = Some(reference.to_owned()).filter(|id| !id.is_empty()),
        }
        if known.id.is_some() || !is_mixed && !known.digests.is_empty() {
            match host.inspect_image(reference).await {
                Ok(image) => {
                    let repository = familiar(split(&self.name).0);
                    let digests = image.digests.iter().filter_map(|name| name.split_once('@'));
                    known.digests.extend(
                        digests
                            .filter(|(name, _)| familiar(name) == repository)
                            .map(|(_, digest)| digest.to_owned()),
                    );
                    let platform = format!("{}/{}/{}", image.os, image.architecture, image.variant);
                    known.platform = Some(platform.trim_end_matches('/').to_owned());
                    known.id = Some(image.id);
                    self.is_built &= image.pulled.is_none();
                }
                Err(error) if error.kind() == Kind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        self.versions.insert(known);
        Ok(())
    }
}
