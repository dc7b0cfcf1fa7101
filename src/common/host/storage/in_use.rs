//! Decides which objects are in use on a host. Prune, garbage collection and the `dangling` filter all share
//! this definition.
//!
//! Besides containers, routes, Compose histories and cluster objects also hold references, which
//! [`crate::System::references`] reports. If any of them cannot be read, everything counts as in use.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::container::{Container, MountKind, State};
use crate::image::Image;
use crate::network::Network;
use crate::network::cluster::POD_UID;
use crate::storage::unused::PREDEFINED_NETWORKS;
use crate::volume::Volume;
use crate::volume::aside::Aside;
use crate::volume::project_files::is_project_volume;

/// How many revisions keep their images and volumes in use: the current one and the default rollback target.
pub const KEPT_REVISIONS: usize = 2;

/// Which references to look up. Only `Data` requires the cluster to be available.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReferenceKind {
    /// Stopped containers.
    Containers,
    /// Images and named volumes.
    Data,
}

/// Callback through which the engine gets references from the layers above it.
pub type ReferenceLookup =
    Arc<dyn Fn(ReferenceKind) -> BoxFuture<'static, Result<References>> + Send + Sync>;

/// Objects that the host must keep even if no container currently uses them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct References {
    /// IDs of containers that are started on demand by a request.
    pub containers: BTreeSet<String>,
    /// Volume names.
    pub volumes: BTreeSet<String>,
    /// Image names and IDs, as written in the specs.
    pub images: BTreeSet<String>,
    /// The subset of `images` used by pods scheduled to this node.
    pub scheduled_images: BTreeSet<String>,
    /// The subset of `volumes` that the services of `compose stop` mount. On one host they would have containers.
    pub stopped_volumes: BTreeSet<String>,
    /// The task slots whose writable layers this node keeps for `compose start`.
    pub layers: BTreeSet<String>,
}

impl References {
    /// Adds the last [`KEPT_REVISIONS`] of a project's stored record, and what it lists as `retained`.
    pub fn add_history(&mut self, history: &Value) {
        let revisions = history["revisions"].as_array().into_iter().flatten();
        for revision in revisions.rev().take(KEPT_REVISIONS) {
            let ids = object_values(&revision["services"])
                .filter_map(|service| service["image_id"].as_str());
            self.images
                .extend(ids.filter(|id| !id.is_empty()).map(str::to_owned));
            self.add_compose_file(revision["text"].as_str().unwrap_or_default());
        }
        for (key, names) in [("images", &mut self.images), ("volumes", &mut self.volumes)] {
            let retained = history["retained"][key].as_array().into_iter().flatten();
            names.extend(retained.filter_map(Value::as_str).map(str::to_owned));
        }
    }

    /// Adds the images and volumes that a canonical Compose file names, also for services that were scaled to zero.
    pub fn add_compose_file(&mut self, file: &str) {
        self.images
            .extend(attributes(file, "services:", "    image: "));
        self.volumes
            .extend(attributes(file, "volumes:", "    name: "));
    }

    /// Adds the volumes of a stored handover journal.
    pub fn add_handover(&mut self, journal: &Value) {
        let replicas = object_values(&journal["replicas"])
            .filter_map(Value::as_array)
            .flatten();
        let volumes = replicas.flat_map(|replica| object_values(&replica["volumes"]));
        self.volumes
            .extend(volumes.filter_map(Value::as_str).map(str::to_owned));
    }
}

fn object_values(object: &Value) -> impl Iterator<Item = &Value> {
    object
        .as_object()
        .into_iter()
        .flat_map(serde_json::Map::values)
}

/// Extracts one attribute from each entry of a section. Relies on the fixed layout of a canonical Compose
/// file.
fn attributes(file: &str, section: &str, prefix: &str) -> Vec<String> {
    let lines = file.lines().skip_while(|line| *line != section).skip(1);
    lines
        .take_while(|line| line.is_empty() || line.starts_with(' '))
        .filter_map(|line| line.strip_prefix(prefix))
        .map(|value| value.trim_matches(['"', '\'']).to_owned())
        .collect()
}

/// The result of [`crate::storage::prune::in_use`].
#[derive(Debug, Default)]
pub struct InUse {
    /// Set if the references could not be determined.
    pub lookup_error: Option<String>,
    /// Includes those of containers. Images are resolved to IDs.
    references: References,
    /// Names and IDs.
    networks: BTreeSet<String>,
}

impl InUse {
    pub(crate) fn new(containers: &[Container], references: Result<References>) -> Self {
        let lookup_error = references.as_ref().err().map(ToString::to_string);
        let (mut references, mut networks) = (references.unwrap_or_default(), BTreeSet::new());
        for container in containers {
            references
                .scheduled_images
                .insert(container.image_id.clone());
            for mount in &container.mounts {
                references.volumes.extend(mount.name.clone());
                if mount.kind == MountKind::Image {
                    references.scheduled_images.insert(mount.source.clone());
                }
            }
            for endpoint in &container.endpoints {
                networks.extend([endpoint.network_id.clone(), endpoint.network_name.clone()]);
            }
        }
        Self {
            lookup_error,
            references,
            networks,
        }
    }

    /// `Unavailable` if the references are unknown. `objects` is a plural, such as `volumes`.
    pub fn require_known(self, objects: &str) -> Result<Self> {
        match &self.lookup_error {
            None => Ok(self),
            Some(reason) => Err(Error::unavailable(format!(
                "cannot determine which {objects} are in use, so they can only be removed by name: {reason}"
            ))),
        }
    }

    /// A pod's exited containers count as in use: they record that they have run, and are removed with the
    /// pod.
    pub(crate) fn has_container(&self, container: &Container) -> bool {
        self.lookup_error.is_some()
            || !matches!(
                container.state,
                State::Created { .. } | State::Exited { .. }
            )
            || container.details.next_run.is_some()
            || container.spec.labels.contains_key(POD_UID)
            || self.references.containers.contains(&container.id)
    }

    pub(crate) fn has_network(&self, network: &Network) -> bool {
        PREDEFINED_NETWORKS.contains(&network.spec.name.as_str())
            || !network.endpoints.is_empty()
            || self.networks.contains(&network.id)
            || self.networks.contains(&network.spec.name)
    }

    /// Whether the volume is in use. A pod's own volumes exist before its containers do.
    pub fn has_volume(&self, volume: &Volume) -> bool {
        self.lookup_error.is_some()
            || is_project_volume(&volume.name)
            || Aside::of(&volume.name).is_some()
            || volume.labels.contains_key(POD_UID)
            || self.references.volumes.contains(&volume.name)
    }

    /// Whether the image is in use on this host or elsewhere in its cluster.
    pub fn has_image(&self, image: &Image) -> bool {
        self.lookup_error.is_some()
            || self.runs_image(image)
            || self.references.images.contains(&image.id)
    }

    /// Whether a container or a pod on this host uses the image.
    pub fn runs_image(&self, image: &Image) -> bool {
        self.references.scheduled_images.contains(&image.id)
    }
}
