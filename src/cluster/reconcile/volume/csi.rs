//! What the scheduler, the attachment controller and nodes need to know about CSI volumes. Performs no I/O.

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, Node, PersistentVolume};
use k8s_openapi::api::storage::v1::{CSIDriverSpec, CSINodeDriver, StorageClass};
use k8s_openapi::apimachinery::pkg::api::resource;
use orc_kube::volume_keys::{LOCAL_PROVISIONER, SERVICE_VOLUMES};
use orc_kube::{Quantity, selector};
use orc_notation::digest::Digest;

use crate::cache::Cache;
use crate::object::ResourceExt;

/// `None` for orc's own volumes, which have no driver.
pub fn source(volume: &PersistentVolume) -> Option<&CSIPersistentVolumeSource> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    (![LOCAL_PROVISIONER, SERVICE_VOLUMES].contains(&source.driver.as_str())).then_some(source)
}

pub fn bytes(size: Option<&resource::Quantity>) -> i64 {
    size.and_then(|size| size.0.parse().ok())
        .map_or(0, Quantity::value)
}

/// Kubernetes' name for a VolumeAttachment, or its ID for an inline volume. Some drivers compute them too.
pub fn hashed_name(parts: &[&str]) -> String {
    format!("csi-{}", Digest::of(parts.concat().as_bytes()).hex())
}

pub fn attachment_name(source: &CSIPersistentVolumeSource, node: &str) -> String {
    hashed_name(&[&source.volume_handle, &source.driver, node])
}

fn driver_spec<'c>(cache: &'c Cache, driver: &str) -> Option<&'c CSIDriverSpec> {
    Some(&cache.csi_drivers.get("", driver)?.spec)
}

pub fn needs_attach(cache: &Cache, driver: &str) -> bool {
    driver_spec(cache, driver).is_none_or(|spec| spec.attach_required != Some(false))
}

/// Whether only one node at a time may use the volume.
pub fn is_single_node(volume: &PersistentVolume) -> bool {
    let modes = volume.spec.iter().flat_map(|spec| &spec.access_modes);
    !modes.flatten().any(|mode| mode.ends_with("Many"))
}

pub fn registration<'c>(cache: &'c Cache, node: &str, driver: &str) -> Option<&'c CSINodeDriver> {
    let drivers = &cache.csi_nodes.get("", node)?.spec.drivers;
    drivers.iter().find(|registered| registered.name == driver)
}

/// Whether a provisioner is a CSI driver, and so has to run on the nodes that use its volumes.
pub fn is_driver(cache: &Cache, provisioner: &str) -> bool {
    driver_spec(cache, provisioner).is_some()
        || cache
            .nodes
            .all()
            .any(|node| registration(cache, node.name(), provisioner).is_some())
}

pub fn volume_limit(cache: &Cache, node: &str, driver: &str) -> Option<usize> {
    usize::try_from(
        registration(cache, node, driver)?
            .allocatable
            .as_ref()?
            .count?,
    )
    .ok()
}

pub fn is_allowed_topology(class: &StorageClass, node: &Node) -> bool {
    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    terms.is_empty()
        || terms.iter().any(|term| {
            let mut required = term.match_label_expressions.iter().flatten();
            required.all(|label| {
                node.labels()
                    .get(&label.key)
                    .is_some_and(|value| label.values.contains(value))
            })
        })
}

/// True if the driver reports no capacities.
pub fn has_capacity(cache: &Cache, class: &StorageClass, node: &Node, needed: i64) -> bool {
    driver_spec(cache, &class.provisioner).is_none_or(|spec| spec.storage_capacity != Some(true))
        || cache.storage_capacities.all().any(|pool| {
            pool.storage_class_name == class.name()
                && bytes(pool.maximum_volume_size.as_ref().or(pool.capacity.as_ref())) >= needed
                && pool
                    .node_topology
                    .as_ref()
                    .is_some_and(|nodes| selector::matches(nodes, node.labels()))
        })
}
