//! Reads a snapshot of the cluster's objects.

use orc_base::{Context as _, Error, Result};
use orc_host::swarm::SourceKind;
use orc_kube::kinds::{CONFIG_MAP, NODE, SECRET, SERVICE};
use orc_kube::{ListOptions, Object, ObjectKind, Objects, Reason, Scope};

use crate::view::{ServiceGroup, WORKLOAD_KINDS, is_workload};
use orc_swarm::id;
use orc_swarm::network;
use orc_swarm::references::{Network, References, SourceObject};
use orc_swarm::source;

/// All objects of a kind.
pub async fn list(objects: &dyn Objects, kind: &'static ObjectKind) -> Result<Vec<Object>> {
    let (scope, options) = (Scope::all(kind), ListOptions::default());
    let listed = objects.list(&scope, &options).await.map_err(Error::from);
    let listed = listed.context(|| format!("list {}", kind.plural))?;
    // List items may omit `apiVersion` and `kind`.
    let typed = listed.items.into_iter().map(|mut object| {
        object.set(&["apiVersion"], kind.api_version());
        object.set(&["kind"], kind.kind);
        object
    });
    Ok(typed.collect())
}

/// All services, sorted by name.
pub async fn service_groups(objects: &dyn Objects) -> Result<Vec<ServiceGroup>> {
    let services = list(objects, &SERVICE).await?;
    let mut groups = Vec::new();
    for kind in WORKLOAD_KINDS {
        let workloads = list(objects, kind).await?.into_iter().filter(is_workload);
        for workload in workloads {
            let group = ServiceGroup::new(workload, &services);
            groups.extend(group.sidecars());
            groups.push(group);
        }
    }
    groups.sort_by(|a, b| a.service.spec.name.cmp(&b.service.spec.name));
    Ok(groups)
}

/// The nodes, networks, secrets and configs that a service spec can reference.
pub(crate) async fn references(objects: &dyn Objects) -> Result<References> {
    let mut result = References::default();
    for node in list(objects, &NODE).await? {
        result
            .nodes
            .insert(id::from_uid(node.name()), node.name().to_owned());
    }
    for (kind, object_kind) in [
        (SourceKind::Secret, &SECRET),
        (SourceKind::Config, &CONFIG_MAP),
    ] {
        for object in list(objects, object_kind).await? {
            if kind == SourceKind::Config
                && let Some(network) = network::from_config_map(&object)
            {
                let entry = Network {
                    name: network.spec.name,
                    internal: network.spec.internal,
                    // Earlier releases stored the value without validating it.
                    path_mtu: orc_host::network::cluster::path_mtu(&network.spec.options)
                        .unwrap_or_default(),
                };
                result.networks.insert(network.id, entry);
            } else if source::is_source(kind, &object) || source::is_copy(&object) {
                let source_object = SourceObject {
                    namespace: object.namespace().to_owned(),
                    name: object.name().to_owned(),
                    keys: source::keys(&object),
                    is_template: source::is_template(&object),
                };
                let key = (kind, source::name_of(&object));
                if result.sources.insert(key.clone(), source_object).is_some() {
                    result.ambiguous.insert(key);
                }
            }
        }
    }
    Ok(result)
}

/// Maps the given error reasons, which a race with another manager can cause, to `None`.
pub(super) fn ignore_reasons<T>(
    reasons: &[Reason],
    result: orc_kube::Result<T>,
) -> Result<Option<T>> {
    match result {
        Err(status) if reasons.contains(&status.reason()) => Ok(None),
        result => Ok(Some(result?)),
    }
}
