//! Reads a snapshot of the cluster's objects.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Context as _, Error, Result};
use orc_host::swarm::{ServiceSpec, SourceKind};
use orc_kube::kinds::{CONFIG_MAP, NODE, SECRET, SERVICE};
use orc_kube::selector::LabelSelector;
use orc_kube::{ListOptions, Object, ObjectKind, Objects, Reason, Scope};

use crate::view::{ServiceGroup, WORKLOAD_KINDS, is_workload};
use orc_swarm::network;
use orc_swarm::references::{Network, References, SourceObject};
use orc_swarm::source;
use orc_swarm::{id, keys, names};

/// All objects of a kind.
pub async fn list(objects: &dyn Objects, kind: &'static ObjectKind) -> Result<Vec<Object>> {
    list_in(objects, kind, None).await
}

/// The objects of a kind in one namespace, or in all.
pub async fn list_in(
    objects: &dyn Objects,
    kind: &'static ObjectKind,
    namespace: Option<&str>,
) -> Result<Vec<Object>> {
    let scope = namespace.map_or(Scope::all(kind), |namespace| {
        Scope::namespaced(kind, namespace)
    });
    let options = ListOptions::default();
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
    service_groups_in(objects, None).await
}

/// Enough services to look up `name`, and to notice that it is ambiguous. That takes all of them only for an ID.
pub(crate) async fn service_groups_for(
    objects: &dyn Objects,
    name: &str,
) -> Result<Vec<ServiceGroup>> {
    if let Ok(Some(namespace)) = only_namespace_of(objects, name, None).await {
        let groups = service_groups_in(objects, Some(&namespace)).await?;
        if groups.iter().any(|group| group.service.spec.name == name) {
            return Ok(groups);
        }
    }
    service_groups(objects).await
}

/// Enough services to notice that the name of a new service, or of one of its objects, is taken.
pub(crate) async fn service_groups_beside(
    objects: &dyn Objects,
    spec: &ServiceSpec,
) -> Result<Vec<ServiceGroup>> {
    let only = async {
        let key = names::NamespacedName::from_docker_name(&spec.name, &spec.labels)?;
        only_namespace_of(objects, &spec.name, Some(key.namespace)).await
    };
    service_groups_in(objects, only.await.ok().flatten().as_deref()).await
}

/// A workload has a name through its label, or else through its namespace. `planned` counts as having one.
async fn only_namespace_of(
    objects: &dyn Objects,
    name: &str,
    planned: Option<String>,
) -> Result<Option<String>> {
    let labelled = ListOptions {
        labels: LabelSelector::parse(&format!("{}={}", keys::SERVICE, names::service_label(name)))?,
        ..ListOptions::default()
    };
    let mut namespaces = BTreeSet::from_iter(planned);
    for kind in WORKLOAD_KINDS {
        let mut workloads = objects.list(&Scope::all(kind), &labelled).await?.items;
        for namespace in names::prefix_namespaces(name) {
            workloads.extend(list_in(objects, kind, Some(&namespace)).await?);
        }
        namespaces.extend(
            workloads
                .iter()
                .map(|workload| workload.namespace().to_owned()),
        );
    }
    // Without an underscore, it could also be a workload of the default namespace.
    Ok(namespaces
        .pop_first()
        .filter(|_| namespaces.is_empty() && name.contains('_')))
}

pub async fn service_groups_in(
    objects: &dyn Objects,
    namespace: Option<&str>,
) -> Result<Vec<ServiceGroup>> {
    let mut services: BTreeMap<String, Vec<Object>> = BTreeMap::new();
    for service in list_in(objects, &SERVICE, namespace).await? {
        services
            .entry(service.namespace().to_owned())
            .or_default()
            .push(service);
    }
    let mut groups = Vec::new();
    for kind in WORKLOAD_KINDS {
        let workloads = list_in(objects, kind, namespace)
            .await?
            .into_iter()
            .filter(is_workload);
        for workload in workloads {
            let nearby = services.get(workload.namespace());
            let group = ServiceGroup::new(workload, nearby.map_or(&[], Vec::as_slice));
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
