//! The entry point of `orc why`: reads the objects that an explanation needs.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Event;
use orc_base::{Error, Result, Time};
use orc_kube::kinds::{
    CORE_EVENT, CSI_CAPACITY, CSI_DRIVER, CSI_NODE, DAEMON_SET, DEPLOYMENT, JOB, NAMESPACE, NODE,
    PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD, REPLICA_SET, REPLICATION_CONTROLLER,
    STATEFUL_SET, STORAGE_CLASS,
};
use orc_kube::{ListOptions, ObjectKind, Objects, Scope};
use orc_reconcile::informer;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::{is_active, node};

use crate::why::explain::{explain_pods, without_pods};
use crate::why::find::{NameQuery, find, owners, service, workload};

/// The kinds that affect scheduling. Kinds that contain secrets are not read.
const KINDS_TO_READ: [&ObjectKind; 15] = [
    &CSI_CAPACITY,
    &CSI_DRIVER,
    &CSI_NODE,
    &PERSISTENT_VOLUME,
    &NAMESPACE,
    &NODE,
    &POD,
    &REPLICA_SET,
    &REPLICATION_CONTROLLER,
    &DEPLOYMENT,
    &DAEMON_SET,
    &STATEFUL_SET,
    &PERSISTENT_VOLUME_CLAIM,
    &STORAGE_CLASS,
    &JOB,
];

/// The explanations for a name, and the objects that they are about.
#[derive(Debug, Default)]
pub struct Placement {
    /// Problems come first.
    pub texts: Vec<String>,
    pub namespaces: BTreeSet<String>,
    pub workloads: BTreeSet<String>,
    pub nodes: BTreeSet<String>,
}

/// Explains the placement of each pod that `name` refers to.
///
/// `name` is a pod, workload, service or task, optionally prefixed with its kind. It is looked up in
/// `namespace` and then, unless `namespace_only` is set, in all namespaces. Fails with `NotFound` if nothing
/// has that name.
pub async fn explain_placement(
    objects: &dyn Objects,
    name: &str,
    namespace: &str,
    namespace_only: bool,
    now: Time,
) -> Result<Placement> {
    let query = NameQuery::parse(name)?;
    let cache = informer::read(objects, &KINDS_TO_READ).await?;
    let mut pods = find(&cache, &query, Some(namespace));
    if pods.is_empty() && !namespace_only {
        pods = find(&cache, &query, None);
    }
    if pods.is_empty() {
        let found = workload(&cache, &query, namespace)
            .or_else(|| service(&cache, name).filter(|_| !namespace_only))
            .ok_or_else(|| Error::not_found(format!("no such pod, workload or service: {name}")))?;
        let events = events(objects, &found.namespace).await?;
        return Ok(Placement {
            texts: vec![without_pods(&cache, found, &events)],
            namespaces: [found.namespace.clone()].into(),
            workloads: [found.name.clone()].into(),
            nodes: BTreeSet::new(),
        });
    }
    let mut events_by_namespace = BTreeMap::new();
    for pod in &pods {
        if !events_by_namespace.contains_key(pod.namespace()) {
            events_by_namespace.insert(
                pod.namespace().to_owned(),
                events(objects, pod.namespace()).await?,
            );
        }
    }
    let owners = pods.iter().flat_map(|pod| owners(&cache, pod));
    let active = pods.iter().filter(|pod| is_active(pod));
    Ok(Placement {
        texts: explain_pods(&cache, &pods, &events_by_namespace, now),
        namespaces: events_by_namespace.into_keys().collect(),
        workloads: owners.map(|(name, _)| name).collect(),
        nodes: active
            .filter_map(|pod| node(pod).map(str::to_owned))
            .collect(),
    })
}

async fn events(objects: &dyn Objects, namespace: &str) -> Result<Vec<Event>> {
    let scope = Scope::namespaced(&CORE_EVENT, namespace);
    let found = objects.list(&scope, &ListOptions::default()).await?;
    let events = found.items.into_iter();
    let events = events.map(|event| Ok(serde_json::from_value(event.into_value())?));
    events.collect()
}
