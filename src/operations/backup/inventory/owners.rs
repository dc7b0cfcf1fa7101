//! Keeps other projects' images and volumes out of a backup. Does no I/O.
//!
//! An editor can name them in a service, which a node then refuses, or in a revision. A backup and a restore act with
//! the administrator's rights, so they must refuse them too.

use std::collections::{BTreeMap, BTreeSet};

use orc_compose::record::Record;
use orc_host::container::{ContainerSpec, Mount};
use orc_host::image::Image;
use orc_host::image_owner;
use orc_host::swarm::volumes::ClusterVolume;
use orc_host::volume::project_files::{FILES_IMAGE, required_images};
use orc_kube::Object;
use orc_swarm::ownership::{confines, is_ambiguous, is_confined, is_foreign_volume};
use serde_json::Value;

/// Where the name of an image is from.
#[derive(Clone, Copy)]
pub(super) enum NamedBy {
    Administrator,
    /// Admission has checked a full ID and the name of a file image.
    Service,
    /// Nothing has checked it.
    Editor,
}

impl NamedBy {
    pub(super) fn author(author: Option<&str>) -> Self {
        author.map_or(Self::Administrator, |_| Self::Editor)
    }
}

#[derive(Default)]
pub(super) struct Boundary {
    /// The project's namespace, if nodes check any of its services.
    namespace: Option<String>,
    /// The images and volumes of the services that they do not check.
    granted: BTreeSet<String>,
}

impl Boundary {
    /// The namespace is the first of the `guards`. `scoped` has the keys of the `services` that a scoped user wrote.
    pub(super) fn new(
        guards: &[Value],
        services: &BTreeMap<String, ContainerSpec>,
        scoped: &BTreeSet<String>,
    ) -> Self {
        let namespace = guards
            .first()
            .and_then(|first| Object::from_value(first.clone()).ok());
        let Some(namespace) = namespace.filter(|found| confines(found, !scoped.is_empty())) else {
            return Self::default();
        };
        let mut granted = BTreeSet::new();
        for (key, spec) in services {
            if is_confined(&namespace) || scoped.contains(key) {
                continue;
            }
            granted.extend(required_images(spec).map(str::to_owned));
            for mount in &spec.mounts {
                if let Mount::Volume { name, .. } = mount {
                    granted.insert(name.clone());
                }
            }
        }
        Self {
            namespace: Some(namespace.name().to_owned()),
            granted,
        }
    }

    pub(super) fn refuses_image(&self, name: &str, by: NamedBy, image: &Image) -> bool {
        let is_granted = match by {
            NamedBy::Administrator => true,
            NamedBy::Service => name == image.id || name.starts_with(FILES_IMAGE),
            NamedBy::Editor => false,
        };
        let is_foreign =
            |namespace: &str| image_owner::is_foreign(&image_owner::names(image), namespace);
        !is_granted
            && !self.granted.contains(name)
            && self.namespace.as_deref().is_some_and(is_foreign)
    }

    pub(super) fn refuses_volume(&self, volume: &ClusterVolume) -> bool {
        let project = Some(volume.project.as_str()).filter(|name| !name.is_empty());
        self.namespace.as_deref().is_some_and(|namespace| {
            !self.granted.contains(&volume.name)
                && is_ambiguous(namespace, &volume.name)
                && is_foreign_volume(namespace, &volume.name, project)
        })
    }
}

/// The ID of the service's image in its last good release.
pub(super) fn released_image<'a>(
    record: &'a Record,
    service: &str,
) -> Option<(&'a String, NamedBy)> {
    record.good().find_map(|revision| {
        let found = revision.services.get(service)?;
        let by = NamedBy::author(revision.author.as_deref());
        (found.adopted.is_none() && !found.image_id.is_empty()).then_some((&found.image_id, by))
    })
}
