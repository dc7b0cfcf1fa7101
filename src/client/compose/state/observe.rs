//! Reads the observed state of a host, which is the input for planning changes to a project.

use std::collections::BTreeMap;

use futures_util::future::try_join5;
use orc_base::clock::{Clock, SystemClock};
use orc_base::{Context, Result, Time};
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::image::Image;
use orc_host::ingress::RoutedService;
use orc_host::network::Network;
use orc_host::swarm::slot_volumes::ANONYMOUS;
use orc_host::volume::Volume;
use orc_notation::reference;

use crate::model::Project;
use crate::model::service::{Condition, Dependency, Service};
use crate::provider::invocation::ProgramStatus;
use crate::state::labels;
use crate::state::replicas::Replicas;

/// A snapshot of a host's state.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    /// The project's containers, including one-offs, sorted by name.
    pub containers: Vec<Container>,
    /// All networks on the host, by name.
    pub networks: BTreeMap<String, Network>,
    /// All volumes on the host, by name.
    pub volumes: BTreeMap<String, Volume>,
    /// All images on the host.
    pub images: Vec<Image>,
    /// Status of the `provider` executables and of the model runner. Empty if they were not looked up.
    pub programs: BTreeMap<String, ProgramStatus>,
    /// The services that have routes.
    pub routes: BTreeMap<String, RoutedService>,
    /// Anonymous volumes that a handover left for the next containers.
    pub inherited_volumes: Replicas,
    /// The project's data, if the command has already read its record.
    pub data: Option<crate::record::data::Inventory>,
    /// Who writes to the data of the project's services, if the command has asked.
    pub usages: Vec<crate::state::usage::Usage>,
    /// The containers that mount a project file which another has replaced, if the command has asked.
    pub stale_mounts: std::collections::BTreeSet<String>,
    /// When the snapshot was taken.
    pub observed_at: Time,
    image_index: BTreeMap<String, usize>,
}

impl Observed {
    pub fn new(
        mut containers: Vec<Container>,
        networks: Vec<Network>,
        mut volumes: Vec<Volume>,
        images: Vec<Image>,
    ) -> Self {
        containers.sort_by(|a, b| a.name.cmp(&b.name));
        // On a cluster, a project's anonymous volumes are marked by a label.
        for volume in &mut volumes {
            volume.anonymous |= volume.labels.contains_key(ANONYMOUS);
        }
        let index = images
            .iter()
            .enumerate()
            .flat_map(|(index, image)| {
                let names = image.tags.iter().chain(&image.digests);
                names
                    .map(|name| index_key(name))
                    .chain([image.id.clone()])
                    .map(move |name| (name, index))
                    .collect::<Vec<_>>()
            })
            .collect();
        Self {
            containers,
            networks: by_name(networks, |network| network.spec.name.clone()),
            volumes: by_name(volumes, |volume| volume.name.clone()),
            images,
            programs: BTreeMap::new(),
            routes: BTreeMap::new(),
            inherited_volumes: Replicas::new(),
            data: None,
            usages: Vec::new(),
            stale_mounts: Default::default(),
            observed_at: Time::EPOCH,
            image_index: index,
        }
    }

    /// Gives `name` to an image that no container uses, as a pull or a build may do.
    pub fn assume_new_image(&mut self, name: &str) {
        let old = self.image(name);
        let image = Image {
            id: format!("new image of {name}"),
            tags: vec![name.to_owned()],
            digests: Vec::new(),
            created: None,
            pulled: Some(self.observed_at),
            size_bytes: 0,
            architecture: old.map(|old| old.architecture.clone()).unwrap_or_default(),
            variant: String::new(),
            os: String::new(),
            config: old.map(|old| old.config.clone()).unwrap_or_default(),
            layers: Vec::new(),
            layer_sizes: Vec::new(),
            author: String::new(),
            history: Vec::new(),
        };
        self.image_index.insert(index_key(name), self.images.len());
        self.images.push(image);
    }

    /// Finds a local image by reference, digest or ID.
    pub fn image(&self, name: &str) -> Option<&Image> {
        if let Some(index) = self.image_index.get(&index_key(name)) {
            return self.images.get(*index);
        }
        let digits = name.trim_start_matches("sha256:");
        let is_id = digits.len() >= 12 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        self.images
            .iter()
            .filter(|_| is_id)
            .find(|image| image.id.trim_start_matches("sha256:").starts_with(digits))
    }

    /// The variant of an image for an architecture. A tag names one variant, and the others share a
    /// digest with that one.
    pub(crate) fn variant(&self, name: &str, architecture: &str) -> Option<&Image> {
        let named = self.image(name)?;
        if named.architecture == architecture {
            return Some(named);
        }
        let images = self.images.iter();
        images
            .filter(|image| image.architecture == architecture)
            .filter(|image| {
                image
                    .digests
                    .iter()
                    .any(|digest| named.digests.contains(digest))
            })
            .max_by_key(|image| image.created)
    }

    /// The local image of a service, if there is one for its `platform`.
    pub fn image_of(&self, project: &Project, service: &Service) -> Option<&Image> {
        let name = service.image_name(&project.name);
        let platform = service.platform.as_deref().unwrap_or_default();
        match platform.split('/').nth(1) {
            Some("x86_64" | "x86-64") => self.variant(&name, "amd64"),
            Some("aarch64") => self.variant(&name, "arm64"),
            Some("i386") => self.variant(&name, "386"),
            Some("armhf" | "armel") => self.variant(&name, "arm"),
            Some(architecture) => self.variant(&name, architecture),
            None => self.image(&name),
        }
    }

    /// The containers of one service, excluding one-offs, sorted by replica number.
    pub fn service_containers(&self, service: &str) -> Vec<&Container> {
        let mut found: Vec<_> = self
            .containers
            .iter()
            .filter(|container| label(container, labels::SERVICE) == Some(service))
            .filter(|container| !is_one_off(container))
            .collect();
        found.sort_by_key(|container| number(container));
        found
    }
}

/// Reconstructs a project from the labels of its objects, for use when its Compose files are gone. The result
/// is sufficient for `down`, `stop`, `start`, `restart`, `kill`, `rm`, `ps` and `logs`.
pub fn project_from_labels(name: &str, observed: &Observed) -> Project {
    let mut project = Project {
        name: name.to_owned(),
        ..Project::default()
    };
    for container in &observed.containers {
        let Some(service) = label(container, labels::SERVICE) else {
            continue;
        };
        if let Some(directory) = label(container, labels::WORKING_DIR) {
            project.working_dir = directory.into();
        }
        let entry = project.services.entry(service.to_owned()).or_default();
        entry.name = service.to_owned();
        entry
            .image
            .get_or_insert_with(|| container.spec.image.clone());
        if !is_one_off(container) {
            entry.depends_on = dependencies_from_labels(container);
            let count = entry.scale.unwrap_or(0) + 1;
            entry.scale = Some(count);
        }
    }
    for network in observed.networks.values() {
        let labels = &network.spec.labels;
        if let (Some(owner), Some(key)) = (labels.get(labels::PROJECT), labels.get(labels::NETWORK))
            && owner == name
        {
            let config = crate::model::resources::Network {
                name: network.spec.name.clone(),
                ..Default::default()
            };
            project.networks.insert(key.clone(), config);
        }
    }
    for volume in observed.volumes.values() {
        let labels = &volume.labels;
        if let (Some(owner), Some(key)) = (labels.get(labels::PROJECT), labels.get(labels::VOLUME))
            && owner == name
        {
            let config = crate::model::resources::Volume {
                name: volume.name.clone(),
                ..Default::default()
            };
            project.volumes.insert(key.clone(), config);
        }
    }
    project
}

/// Extends a project that was selected by name with every service that has containers. Definitions in
/// `project` take precedence over labels, which do not record hooks or providers.
pub(crate) fn with_observed_services(project: &Project, observed: &Observed) -> Project {
    let from_labels = project_from_labels(&project.name, observed);
    if project.services.is_empty() && project.disabled.is_empty() {
        return Project {
            as_docker: project.as_docker,
            ..from_labels
        };
    }
    let mut project = project.clone();
    for (name, service) in from_labels.services {
        let service = project.disabled.remove(&name).unwrap_or(service);
        project.services.entry(name).or_insert(service);
    }
    project
}

fn dependencies_from_labels(container: &Container) -> BTreeMap<String, Dependency> {
    let text = label(container, labels::DEPENDS_ON).unwrap_or_default();
    text.split(',')
        .filter(|part| !part.is_empty())
        .map(|part| {
            let mut fields = part.split(':');
            let name = fields.next().unwrap_or_default().to_owned();
            let condition = fields.next().and_then(Condition::parse).unwrap_or_default();
            let restart = fields.next() == Some("true");
            let dependency = Dependency {
                condition,
                required: false,
                restart,
            };
            (name, dependency)
        })
        .collect()
}

/// Takes a snapshot of a host for one project. Containers that the cluster runs here for the same project are
/// excluded.
pub async fn observe(host: &dyn Host, project: &str) -> Result<Observed> {
    let filter = ContainerFilter::labelled(labels::PROJECT, project);
    let (mut containers, networks, volumes, images, routes) = try_join5(
        host.list_containers(&filter),
        host.list_networks(),
        host.list_volumes(),
        host.list_images(),
        routes(host, project),
    )
    .await
    .context(|| format!("inspect project {project}"))?;
    containers.retain(|container| container.spec.sandbox.is_none());
    Ok(Observed {
        observed_at: SystemClock.now(),
        routes,
        ..Observed::new(containers, networks, volumes, images)
    })
}

async fn routes(host: &dyn Host, project: &str) -> Result<BTreeMap<String, RoutedService>> {
    let Some(ingress) = host.ingress() else {
        return Ok(BTreeMap::new());
    };
    ingress.project_routes(project).await
}

/// Adds the external networks that the host does not list: a worker can find overlay networks only by name.
pub async fn look_up_networks(host: &dyn Host, project: &Project, observed: &mut Observed) {
    for network in project.networks.values().filter(|network| network.external) {
        if !observed.networks.contains_key(&network.name)
            && let Ok(found) = host.inspect_network(&network.name).await
            && found.spec.name == network.name
        {
            observed.networks.insert(network.name.clone(), found);
        }
    }
}

pub(crate) fn label<'a>(container: &'a Container, key: &str) -> Option<&'a str> {
    container.labels.get(key).map(String::as_str)
}

/// Whether the container was created by `run`.
pub(crate) fn is_one_off(container: &Container) -> bool {
    label(container, labels::ONE_OFF).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Whether the container runs a `pre_start` hook.
pub(crate) fn is_hook(container: &Container) -> bool {
    label(container, labels::HOOK).is_some()
}

/// The replica number. Containers without one sort last.
pub(crate) fn number(container: &Container) -> u64 {
    label(container, labels::CONTAINER_NUMBER)
        .and_then(|value| value.parse().ok())
        .unwrap_or(u64::MAX)
}

/// The normalized name of an image. A digest identifies the image whatever tag precedes it.
fn index_key(name: &str) -> String {
    match reference::split(name) {
        (name, _, Some(digest)) => reference::normalize(&format!("{name}@{digest}")),
        _ => reference::normalize(name),
    }
}

fn by_name<T>(items: Vec<T>, name: impl Fn(&T) -> String) -> BTreeMap<String, T> {
    items.into_iter().map(|item| (name(&item), item)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_overrides_the_tag() {
        assert_eq!(
            index_key("redis:7@sha256:ab"),
            index_key("library/redis@sha256:ab")
        );
        assert_ne!(index_key("redis:7"), index_key("redis"));
    }
}
