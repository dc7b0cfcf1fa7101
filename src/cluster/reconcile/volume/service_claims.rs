//! The PersistentVolumeClaims behind service volumes of a storage class. Performs no I/O.
//!
//! A claim has no owner, so that it outlives its services. A volume's name means either such a claim or local
//! data, never both: a task waits rather than start on the empty one.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use orc_base::{Context, Error, Result};
use orc_host::container::Mount;
use orc_host::swarm::claims::{StorageRequest, claim_name, storage_request};
use orc_host::swarm::volumes::{ClusterVolume, VolumeState, local_volume};
use orc_host::swarm::{STACK, ServiceSpec};
use orc_swarm::keys::NAME;
use orc_swarm::names::NamespacedName;

use crate::cache::Cache;
use crate::object::ResourceExt;
use crate::pods;
use crate::volume::record::VolumeRecord;
use crate::volume::{claims, mounts};

fn all(cache: &Cache) -> impl Iterator<Item = (&String, &PersistentVolumeClaim)> {
    let live = cache.claims.all().filter(|claim| !claim.is_terminating());
    live.filter_map(|claim| Some((claim.annotations().get(NAME)?, &**claim)))
}

pub fn find<'c>(cache: &'c Cache, volume: &str) -> Option<&'c PersistentVolumeClaim> {
    all(cache)
        .find(|(name, _)| *name == volume)
        .map(|(_, claim)| claim)
}

fn title(claim: &PersistentVolumeClaim) -> String {
    format!("{}/{}", claim.namespace(), claim.name())
}

pub fn list(cache: &Cache) -> impl Iterator<Item = ClusterVolume> {
    all(cache).map(|(name, claim)| {
        let users = claims::users(cache, claim).filter(|pod| !pods::is_terminated(pod));
        let services = BTreeSet::from_iter(users.map(|pod| mounts::service_name(pod).to_owned()));
        ClusterVolume {
            name: name.clone(),
            node: String::new(),
            state: VolumeState::Bound,
            node_status: String::new(),
            project: claim.annotations().get(STACK).cloned().unwrap_or_default(),
            services: Vec::from_iter(services),
            claim: title(claim),
            journal: None,
        }
    })
}

/// Fails if a task in `namespace` would not get the data that the mount's volume has.
pub fn check(cache: &Cache, namespace: &str, mount: &Mount) -> Result<()> {
    if let Some((volume, request)) = storage_request(mount)? {
        return conflict(cache, namespace, volume, &request).map_or(Ok(()), |text| {
            Err(Error::conflict(format!("volume {volume} {text}")))
        });
    }
    match local_volume(mount).and_then(|volume| Some((volume, find(cache, volume)?))) {
        Some((volume, claim)) => Err(Error::conflict(format!(
            "volume {volume} has its data in claim {}: keep its storage class, or copy the data to a volume of another name",
            title(claim)
        ))),
        None => Ok(()),
    }
}

fn conflict(
    cache: &Cache,
    namespace: &str,
    volume: &str,
    request: &StorageRequest,
) -> Option<String> {
    const HINT: &str = "copy the data to a volume of another name";
    let class = &request.class;
    let existing = cache
        .claims
        .get(namespace, &claim_name(volume))
        .filter(|claim| !claim.is_terminating());
    let Some(claim) = existing else {
        if let Some(other) = find(cache, volume) {
            return Some(format!(
                "is claim {}, which other projects cannot mount",
                title(other)
            ));
        }
        if let Some(copy) = VolumeRecord::copies_of(cache, volume)
            .iter()
            .find(|copy| copy.state() <= VolumeState::PerNode)
        {
            return Some(format!(
                "has data on node {}, and would be empty in storage class {class}: {HINT}",
                copy.node
            ));
        }
        let is_missing = cache.storage_classes.get("", class).is_none();
        return is_missing.then(|| {
            format!(
                "needs storage class {class}, which does not exist: see `orc kube get storageclass`"
            )
        });
    };
    if let Some(other) = claim
        .annotations()
        .get(NAME)
        .filter(|other| *other != volume)
    {
        return Some(format!(
            "would share claim {} with volume {other}: rename one",
            title(claim)
        ));
    }
    let modes = claim.spec.as_ref()?.access_modes.as_ref()?;
    let current = claims::class_name(claim).unwrap_or_default();
    (current != class || modes.iter().all(|mode| mode != request.access_mode)).then(|| {
        format!(
            "is {} in storage class {current}, which cannot change: {HINT}",
            modes.join(" and ")
        )
    })
}

pub fn can_expand(cache: &Cache, claim: &PersistentVolumeClaim) -> bool {
    claims::class(cache, claim).is_some_and(|class| class.allow_volume_expansion == Some(true))
}

/// Checks a service before it is deployed, and returns warnings.
pub fn check_service(cache: &Cache, spec: &ServiceSpec) -> Result<Vec<String>> {
    // A service without a name gets one later.
    let key = NamespacedName::from_docker_name("service", &spec.labels)?;
    let mut warnings = Vec::new();
    for mount in spec.mounts() {
        check(cache, &key.namespace, mount).context(|| format!("service {}", spec.name))?;
        if let Some((volume, request)) = storage_request(mount)?
            && let Some(claim) = find(cache, volume)
        {
            let current = claims::requested_bytes(claim);
            if request.bytes < current {
                warnings.push(format!(
                    "volume {volume} keeps its size: a volume cannot shrink"
                ));
            } else if request.bytes > current && !can_expand(cache, claim) {
                warnings.push(format!(
                    "volume {volume} keeps its size: storage class {} does not allow expansion",
                    request.class
                ));
            }
        }
    }
    Ok(warnings)
}
