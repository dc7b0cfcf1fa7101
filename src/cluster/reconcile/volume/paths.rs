//! Keeps a Compose service on the node whose directories it writes, if no constraint does.
//!
//! `orc up` adds such a constraint, but 0.3.0 did not, and adding one replaces the tasks.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::Pod;
use orc_host::container::Mount;
use orc_host::volume::is_data_path;
use orc_swarm::keys::{PATH_NODES, SHARED_PATHS};
use orc_swarm::lower::placement::HOSTNAME_LABEL;

use crate::cache::Cache;
use crate::object::ResourceExt;
use crate::volume::mounts::{Sharing, extras_mounts, sharing};

/// A path of the host to which the pod can write data.
pub fn written_path(pod: &Pod) -> Option<PathBuf> {
    let spec = pod.spec.as_ref()?;
    let containers = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten());
    let mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    let in_spec = mounts
        .filter(|mount| mount.read_only != Some(true))
        .filter_map(|mount| {
            let volume = spec
                .volumes
                .iter()
                .flatten()
                .find(|volume| volume.name == mount.name)?;
            Some(PathBuf::from(&volume.host_path.as_ref()?.path))
        });
    let in_extras = extras_mounts(pod)
        .into_iter()
        .filter_map(|mount| match mount {
            Mount::Bind {
                source,
                read_only: false,
                ..
            } => Some(source),
            _ => None,
        });
    in_spec.chain(in_extras).find(|path| is_data_path(path))
}

/// Whether a constraint names the pod's node.
pub fn is_pinned(pod: &Pod) -> bool {
    let required = pod.spec.iter().filter_map(|spec| {
        let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
        affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    required
        .flat_map(|selector| &selector.node_selector_terms)
        .flat_map(|term| {
            term.match_expressions
                .iter()
                .chain(&term.match_fields)
                .flatten()
        })
        .any(|term| term.operator == "In" && matches!(&*term.key, HOSTNAME_LABEL | "metadata.name"))
}

/// The path that ties a task to a node, and that node.
pub fn tie<'c>(cache: &'c Cache, pod: &Pod) -> Option<(String, &'c str)> {
    let set = cache
        .replica_sets
        .get(pod.namespace(), &pod.controller()?.name)?;
    let deployment = cache
        .deployments
        .get(pod.namespace(), &set.controller()?.name)?;
    let [node] = Vec::from_iter(PATH_NODES.items(&**deployment))[..] else {
        return None;
    };
    if deployment.labels().contains_key(SHARED_PATHS)
        || is_pinned(pod)
        || sharing(cache, pod) != Sharing::Service
    {
        return None;
    }
    Some((written_path(pod)?.display().to_string(), node))
}
