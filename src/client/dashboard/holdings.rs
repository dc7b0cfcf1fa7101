//! The volumes and images that belong to a project, although none of its containers may use them now.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_compose::record::Location;
use orc_compose::record::data::DataSource;
use orc_compose::state::labels::PROJECT;
use orc_compose::state::target::is_manager;
use orc_docker_api::Client;
use orc_docker_api::projects::Projects as _;
use orc_host::container::ContainerFilter;
use orc_host::storage::prune;
use orc_host::swarm::Membership as _;
use orc_host::swarm::STACK;
use orc_host::{Containers as _, Images as _, Volumes as _};
use serde::Serialize;

/// Each has its project, or the empty string if only the daemon knows what needs it.
#[derive(Default, Serialize)]
pub(crate) struct Holdings {
    /// By name.
    volumes: BTreeMap<String, String>,
    /// By ID.
    images: BTreeMap<String, String>,
}

impl Holdings {
    pub(crate) async fn read(daemon: &Client) -> Result<Self> {
        let everything = ContainerFilter::everything();
        let (containers, volumes, images) = tokio::try_join!(
            daemon.list_containers(&everything),
            daemon.list_known_volumes(),
            daemon.list_images()
        )?;
        let labels = containers
            .iter()
            .map(|one| &one.labels)
            .chain(volumes.iter().map(|one| &one.labels));
        let mut projects = BTreeMap::from_iter(
            labels.filter_map(|all| Some((all.get(PROJECT)?.clone(), Location::Host))),
        );
        if is_manager(daemon).await? {
            let services = daemon.services().await?.list_services().await?;
            projects.extend(
                services.iter().filter_map(|one| {
                    Some((one.spec.labels.get(STACK)?.clone(), Location::Cluster))
                }),
            );
        }
        let (mut this, used) = (Self::default(), prune::in_use(daemon).await?);
        this.volumes.extend(
            volumes
                .iter()
                .filter(|one| used.has_volume(one))
                .map(|one| (one.name.clone(), String::new())),
        );
        this.images.extend(
            images
                .iter()
                .filter(|one| used.has_image(one))
                .map(|one| (one.id.clone(), String::new())),
        );
        for (project, location) in projects {
            // Anyone can put any text in a label.
            let record = daemon.record(&project, location).await.unwrap_or_default();
            let sources = record
                .data
                .mounts
                .iter()
                .filter_map(|mount| match &mount.source {
                    DataSource::Volume(name) | DataSource::SharedVolume(name) => Some(name.clone()),
                    DataSource::Path(_) => None,
                });
            this.volumes.extend(
                sources
                    .chain(record.references().volumes)
                    .map(|name| (name, project.clone())),
            );
            let needed = BTreeSet::from_iter(record.good().flat_map(|revision| revision.images()));
            let own = images.iter().filter(|one| {
                one.tags
                    .iter()
                    .chain([&one.id])
                    .any(|name| needed.contains(name.as_str()))
            });
            this.images
                .extend(own.map(|one| (one.id.clone(), project.clone())));
        }
        Ok(this)
    }

    pub(crate) fn check_volume(&self, name: &str) -> Result<()> {
        check(self.volumes.get(name), "volume", name)
    }

    pub(crate) fn check_image(&self, id: &str, name: &str) -> Result<()> {
        check(self.images.get(id), "image", name)
    }
}

fn check(holder: Option<&String>, kind: &str, name: &str) -> Result<()> {
    match holder.map(String::as_str) {
        None => Ok(()),
        Some("") => Err(Error::conflict(format!("{kind} {name} is in use"))),
        Some(project) => Err(Error::conflict(format!(
            "{kind} {name} is in use by project {project}"
        ))),
    }
}
