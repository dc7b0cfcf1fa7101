//! Lists and replaces the images of a project, in order to pin tags to digests.
//!
//! As in docker compose, this covers the images of services, `pre_start` hooks and volumes of type `image`.
//! An image is located by service and index, so that digests resolved from an interpolated project can be
//! applied to its uninterpolated form.

use std::collections::BTreeMap;

use crate::model::Project;
use crate::yaml::node::{Map, Node, Span, Value};

/// The position of an image reference in a project.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImageLocation {
    /// `image` of a service.
    Service(String),
    /// The image of a service's `pre_start` hook, by 0-based index.
    PreStart(String, usize),
    /// The source of an item in a service's `volumes`, by 0-based index.
    Volume(String, usize),
}

/// Replaces the images at the given locations.
pub fn set_images(project: &mut Project, images: &BTreeMap<ImageLocation, String>) {
    let services = project
        .tree
        .map_mut()
        .and_then(|top| top.get_mut("services")?.map_mut());
    let Some(services) = services else {
        return;
    };
    for (location, image) in images {
        let (ImageLocation::Service(name)
        | ImageLocation::PreStart(name, _)
        | ImageLocation::Volume(name, _)) = location;
        let Some(service) = services.get_mut(name).and_then(Node::map_mut) else {
            continue;
        };
        let pinned = Node::new(image.as_str(), &Span::default());
        match location {
            ImageLocation::Service(_) => service.set("image", pinned),
            ImageLocation::PreStart(_, index) => {
                set_item_key(service, "pre_start", *index, "image", pinned);
            }
            ImageLocation::Volume(_, index) => {
                set_item_key(service, "volumes", *index, "source", pinned);
            }
        }
    }
    for (name, service) in &mut project.services {
        if let Some(image) = images.get(&ImageLocation::Service(name.clone())) {
            service.image = Some(image.clone());
        }
    }
}

/// Sets a key in a list item. An item still in short syntax, because it has uninterpolated variables, is left
/// alone.
fn set_item_key(service: &mut Map, list: &str, index: usize, key: &str, value: Node) {
    let items = match service.get_mut(list).map(|node| &mut node.value) {
        Some(Value::List(items)) => items,
        _ => return,
    };
    if let Some(item) = items.get_mut(index).and_then(Node::map_mut) {
        item.set(key, value);
    }
}

/// Returns the registry images that the services use, by location. Image volumes that refer to another
/// service are skipped.
pub fn images(project: &Project) -> BTreeMap<ImageLocation, String> {
    let mut images = BTreeMap::new();
    for (name, service) in &project.services {
        if let Some(image) = &service.image {
            images.insert(ImageLocation::Service(name.clone()), image.clone());
        }
        for (index, step) in service.pre_start.iter().enumerate() {
            if let Some(image) = &step.image {
                images.insert(ImageLocation::PreStart(name.clone(), index), image.clone());
            }
        }
        for (index, volume) in service.volumes.iter().enumerate() {
            let source = volume.source.as_ref().filter(|_| volume.kind == "image");
            if let Some(source) = source.filter(|source| project.service(source).is_none()) {
                images.insert(ImageLocation::Volume(name.clone(), index), source.clone());
            }
        }
    }
    images
}

/// Returns the services whose `pre_start` hooks have their own images. An override file cannot pin those,
/// because its hooks would be appended to the existing ones.
pub fn services_with_pre_start_images(project: &Project) -> Vec<String> {
    let services = project.services.iter();
    let matching = services.filter(|(_, service)| {
        let mut steps = service.pre_start.iter();
        steps.any(|step| step.image.is_some())
    });
    matching.map(|(name, _)| name.clone()).collect()
}

/// Reduces a project to its service images and image volumes, for use as an override file that pins them.
pub fn retain_only_images(project: &mut Project) {
    let Some(top) = project.tree.map_mut() else {
        return;
    };
    top.retain(|section, _| section == "services");
    let services = top.get_mut("services").and_then(Node::map_mut);
    for (_, entry) in services.into_iter().flat_map(Map::iter_mut) {
        if let Some(service) = entry.node.map_mut() {
            service.retain(|key, _| matches!(key.as_str(), "image" | "volumes"));
            let is_image = |item: &Node| item.get("type").and_then(Node::text) == Some("image");
            if let Some(Value::List(items)) = service.get_mut("volumes").map(|node| &mut node.value)
            {
                items.retain(is_image);
                if items.is_empty() {
                    service.remove("volumes");
                }
            }
        }
    }
}
