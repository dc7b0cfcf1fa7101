//! Resolves a name to pods. It may be a pod's name, that of one of its owners, or a Swarm service or task
//! name.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use orc_base::{Error, Result};
use orc_kube::ObjectKind;
use orc_kube::kinds::{KINDS, POD};
use orc_reconcile::cache::Cache;
use orc_reconcile::informer::kind_of;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::reference::Ref;
use orc_swarm::id;
use orc_swarm::keys::SLOT;

/// The maximum depth of the owner chain that is searched, as in pod, ReplicaSet, Deployment.
const MAX_OWNER_DEPTH: usize = 4;

/// A name with an optional kind.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NameQuery<'a> {
    kind: Option<&'static ObjectKind>,
    name: &'a str,
}

impl<'a> NameQuery<'a> {
    /// Parses `web`, `pod/web` or `deployment.apps/web`. Fails with `Invalid` for an unknown kind.
    pub(crate) fn parse(text: &'a str) -> Result<Self> {
        let Some((kind, name)) = text.split_once('/') else {
            return Ok(Self {
                kind: None,
                name: text,
            });
        };
        let resource = kind.split('.').next().unwrap_or_default();
        let is_named = |object_kind: &&&ObjectKind| {
            [object_kind.singular, object_kind.plural].contains(&resource)
                || object_kind.short_names.contains(&resource)
        };
        let object_kind = KINDS.iter().find(is_named);
        let object_kind =
            object_kind.ok_or_else(|| Error::invalid(format!("unknown resource kind `{kind}`")))?;
        Ok(Self {
            kind: Some(object_kind),
            name,
        })
    }

    fn allows_kind(&self, object_kind: &ObjectKind) -> bool {
        self.kind.is_none_or(|kind| kind == object_kind)
    }
}

/// The matching pods in `namespace`, or in all namespaces for `None`.
pub(crate) fn find<'w>(
    cache: &'w Cache,
    query: &NameQuery<'_>,
    namespace: Option<&str>,
) -> Vec<&'w Arc<Pod>> {
    let in_namespace =
        |pod: &&Arc<Pod>| namespace.is_none_or(|namespace| pod.namespace() == namespace);
    let all = || cache.pods.all().filter(in_namespace);
    let by_name: Vec<_> = match query.allows_kind(&POD) {
        true => all().filter(|pod| pod.name() == query.name).collect(),
        false => Vec::new(),
    };
    match by_name.is_empty() {
        true => all()
            .filter(|pod| matches_query(cache, pod, query))
            .collect(),
        false => by_name,
    }
}

/// The matching workload, for when it has no pods.
pub(crate) fn workload<'w>(
    cache: &'w Cache,
    query: &NameQuery<'_>,
    namespace: &str,
) -> Option<&'w Ref> {
    let mut all = cache.all().map(|(target, _)| target);
    all.find(|target| {
        target.name == query.name
            && target.namespace == namespace
            && query
                .kind
                .is_none_or(|object_kind| kind_of(object_kind) == target.kind)
    })
}

/// The workload of the Swarm service with that name.
pub(crate) fn service<'w>(cache: &'w Cache, name: &str) -> Option<&'w Ref> {
    let found = cache.all().find(|(target, metadata)| {
        matches!(target.kind.name, "Deployment" | "DaemonSet" | "Job")
            && orc_swarm::names::service_of(metadata.meta()) == Some(name)
    });
    found.map(|(target, _)| target)
}

fn matches_query(cache: &Cache, pod: &Pod, query: &NameQuery<'_>) -> bool {
    has_owner(cache, pod, query) || query.kind.is_none() && is_task(pod, query.name)
}

fn has_owner(cache: &Cache, pod: &Pod, query: &NameQuery<'_>) -> bool {
    owners(cache, pod).into_iter().any(|(name, target)| {
        let is_kind =
            |object_kind| target.is_some_and(|target| kind_of(object_kind) == target.kind);
        name == query.name && query.kind.is_none_or(is_kind)
    })
}

/// The names in the pod's chain of controllers, each with its object if that is cached.
pub(crate) fn owners<'w>(cache: &'w Cache, pod: &Pod) -> Vec<(String, Option<&'w Ref>)> {
    let (mut chain, mut next) = (Vec::new(), pod.controller().cloned());
    for _ in 0..MAX_OWNER_DEPTH {
        let Some(owner) = next else { break };
        let target = cache.resolve_owner(&owner, pod.namespace());
        let metadata = target.and_then(|target| cache.metadata(target));
        next = metadata.and_then(|metadata| metadata.controller().cloned());
        chain.push((owner.name, target));
    }
    chain
}

/// Whether `name` is a Docker name for the pod: the service name, `web.2`, or a task ID prefix.
fn is_task(pod: &Pod, name: &str) -> bool {
    let Some(service) = orc_swarm::names::service_of(&pod.metadata) else {
        return false;
    };
    let slot = pod.annotations().get(SLOT.name);
    let is_slot = |slot: &String| name.strip_prefix(service) == Some(&format!(".{slot}"));
    let is_id = name.len() >= 4 && id::from_uid(pod.uid()).starts_with(name);
    service == name || is_id || slot.is_some_and(is_slot)
}
