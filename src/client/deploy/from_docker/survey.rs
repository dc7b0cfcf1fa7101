//! What Docker has of a project.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::plan::{PullPolicy, Up};
use orc_compose::record::journal::DockerNetwork as Network;
use orc_compose::state::labels;
use orc_docker_api::dockerd::{Container, Dockerd, Image, Info, Source};
use orc_host::image::platform::architecture;
use orc_host::volume::project_files::PathKind;
use orc_host::volume::{Volume, is_data_path};
use orc_notation::reference::{normalize, split};

use crate::context::ProjectContext;

#[derive(Default)]
pub(super) struct Survey {
    pub(super) info: Info,
    pub(super) containers: Vec<Container>,
    /// The containers that are not the project's.
    pub(super) others: Vec<Container>,
    pub(super) volumes: Vec<Volume>,
    /// Those whose subnet or interface name the Compose file fixes, so that both engines cannot have them.
    pub(super) networks: Vec<Network>,
    /// Docker's image for each name in the project, with the digests by which it can be pulled.
    pub(super) images: BTreeMap<String, Image>,
    /// The sources of writable bind mounts that are regular files.
    pub(super) files: BTreeSet<String>,
    /// orc's daemon can read Docker's data root.
    pub(super) is_readable: bool,
    /// A path means the same to both daemons.
    pub(super) is_same_host: bool,
}

pub(super) fn label<'c>(container: &'c Container, key: &str) -> &'c str {
    container.labels.get(key).map_or("", String::as_str)
}

/// A container of `docker run` inherits the project's label from an image that Compose has built.
pub(super) fn belongs_to(container: &Container, project: &str) -> bool {
    label(container, labels::PROJECT) == project && container.labels.contains_key(labels::ONE_OFF)
}

pub(super) fn is_one_off(container: &Container) -> bool {
    label(container, labels::ONE_OFF) == "True"
}

fn all_services(project: &Project) -> impl Iterator<Item = &Service> {
    project.services.values().chain(project.disabled.values())
}

impl Survey {
    pub(super) async fn read(context: &ProjectContext<'_>, docker: &Dockerd) -> Result<Self> {
        let project = context.project;
        let mut this = Self {
            info: docker.info().await?,
            volumes: docker.volumes().await?,
            ..Self::default()
        };
        (this.containers, this.others) = docker
            .containers(None)
            .await?
            .into_iter()
            .partition(|found| belongs_to(found, &project.name));
        for network in project
            .networks
            .values()
            .filter(|network| !network.external)
        {
            if network
                .ipam
                .iter()
                .flat_map(|ipam| &ipam.config)
                .any(|pool| pool.subnet.is_some())
                || network
                    .driver_opts
                    .contains_key("com.docker.network.bridge.name")
            {
                this.networks
                    .extend(docker.network(&network.name, &this.containers).await?);
            }
        }
        for container in &this.containers {
            for mount in container.mounts.iter().filter(|mount| mount.is_writable) {
                if let Source::Path(path) = &mount.source
                    && is_data_path(path.as_ref())
                    && docker.is_file(&container.id, &mount.target).await
                {
                    this.files.insert(path.clone());
                }
            }
        }
        let is_native = architecture(&this.info.architecture)
            == architecture(&context.host.info().await?.architecture);
        for service in
            all_services(project).filter(|service| is_native || service.platform.is_some())
        {
            let name = service.image_name(&project.name);
            // The tag may have moved to a version that the data is not meant for.
            let running = this
                .users(service, &name)
                .min_by_key(|found| !found.is_running);
            let running = running.map(|found| (name.as_str(), found.image_id.clone()));
            let tags = service
                .additional_images()
                .map(|(image, _)| image)
                .chain([name.as_str()]);
            for (name, source) in running
                .into_iter()
                .chain(tags.map(|tag| (tag, tag.to_owned())))
            {
                // Only a pull gives an image its digest.
                if !name.contains('@')
                    && !this.images.contains_key(name)
                    && let Some(mut image) = docker.image(&source).await?
                {
                    let is_pulled = service.build.is_none() && service.platform.is_none();
                    let repository = |text: &str| normalize(split(text).0);
                    image
                        .digests
                        .retain(|digest| is_pulled && repository(digest) == repository(name));
                    this.images.insert(name.to_owned(), image);
                }
            }
        }
        // A host that was cloned from Docker's has its old files too, but not a volume that is created now.
        let sees = async |path: &str| {
            context
                .inspect_path("", path.as_ref())
                .await
                .is_some_and(|state| state.kind == PathKind::Empty)
        };
        this.is_readable = docker.probe(sees).await?;
        this.is_same_host =
            this.is_readable || !docker.is_remote() && context.shares_directory().await?;
        Ok(this)
    }

    pub(super) fn replicas<'s>(
        &'s self,
        service: &'s Service,
    ) -> impl Iterator<Item = &'s Container> {
        self.containers
            .iter()
            .filter(|found| label(found, labels::SERVICE) == service.name && !is_one_off(found))
    }

    /// The containers that were created from the image `name` of a service.
    pub(super) fn users(&self, service: &Service, name: &str) -> impl Iterator<Item = &Container> {
        self.containers.iter().filter(move |found| {
            let is_same = match service.image {
                Some(_) => normalize(&found.image) == normalize(name),
                None => label(found, labels::SERVICE) == service.name,
            };
            is_same && !is_one_off(found)
        })
    }

    /// Overrides a `pull_policy` that would replace the versions that Docker runs.
    pub(super) fn pull_policy(&self, project: &Project) -> Option<PullPolicy> {
        let mut services = project.services.values();
        services
            .any(|service| {
                service.pulls_again()
                    && self.images.contains_key(&service.image_name(&project.name))
            })
            .then_some(PullPolicy::Missing)
    }

    pub(super) fn is_up(&self, service: &str) -> bool {
        self.containers.iter().any(|found| {
            found.is_running && label(found, labels::SERVICE) == service && !is_one_off(found)
        })
    }

    pub(super) fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// Keeps the replicas that `--scale` has added in Docker, each of which may have data.
    pub(super) fn keep_scale(&self, project: &Project, up: &mut Up) {
        for service in project.services.values() {
            let count = self.replicas(service).count() as u64;
            if count > service.replicas() {
                up.scale.entry(service.name.clone()).or_insert(count);
            }
        }
    }
}
