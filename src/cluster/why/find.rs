//! Which pods a name means: their own, that of what they belong to, or Docker's for them.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use orc_base::{Error, Result};
use orc_kube::ObjectKind;
use orc_kube::kinds::{KINDS, POD};

use crate::cache::Cache;
use crate::informer::kind_of;
use crate::object::Facts;
use crate::reference::Ref;
use orc_swarm::id;
use orc_swarm::keys::{SERVICE, SLOT};

/// Workloads above each other, at most: a deployment, its replica set, the pod.
const OWNERS: usize = 4;

/// A name, and the kind that was typed with it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted<'a> {
    kind: Option<&'static ObjectKind>,
    name: &'a str,
}

impl<'a> Wanted<'a> {
    /// Reads `web`, `pod/web` or `deployment.apps/web`. `Invalid` for a kind that there is not.
    pub(crate) fn parse(text: &'a str) -> Result<Self> {
        let Some((kind, name)) = text.split_once('/') else {
            return Ok(Self {
                kind: None,
                name: text,
            });
        };
        let word = kind.split('.').next().unwrap_or_default();
        let is_named = |row: &&&ObjectKind| {
            [row.singular, row.plural].contains(&word) || row.short_names.contains(&word)
        };
        let row = KINDS.iter().find(is_named);
        let row = row.ok_or_else(|| Error::invalid(format!("unknown resource kind `{kind}`")))?;
        Ok(Self {
            kind: Some(row),
            name,
        })
    }

    fn is_of(&self, row: &ObjectKind) -> bool {
        self.kind.is_none_or(|kind| kind == row)
    }
}

/// The pods that are meant, in one namespace or in all.
pub(crate) fn find<'w>(
    cache: &'w Cache,
    wanted: &Wanted<'_>,
    namespace: Option<&str>,
) -> Vec<&'w Arc<Pod>> {
    let near = |pod: &&Arc<Pod>| namespace.is_none_or(|namespace| pod.namespace() == namespace);
    let all = || cache.pods.all().filter(near);
    let own: Vec<_> = match wanted.is_of(&POD) {
        true => all().filter(|pod| pod.name() == wanted.name).collect(),
        false => Vec::new(),
    };
    match own.is_empty() {
        true => all().filter(|pod| belongs(cache, pod, wanted)).collect(),
        false => own,
    }
}

/// The workload that is meant, when it has no pods.
pub(crate) fn workload<'w>(
    cache: &'w Cache,
    wanted: &Wanted<'_>,
    namespace: &str,
) -> Option<&'w Ref> {
    let mut all = cache.all().map(|(target, _)| target);
    all.find(|target| {
        target.name == wanted.name
            && target.namespace == namespace
            && wanted.kind.is_none_or(|row| kind_of(row) == target.kind)
    })
}

fn belongs(cache: &Cache, pod: &Pod, wanted: &Wanted<'_>) -> bool {
    has_owner(cache, pod, wanted) || wanted.kind.is_none() && is_task(pod, wanted.name)
}

fn has_owner(cache: &Cache, pod: &Pod, wanted: &Wanted<'_>) -> bool {
    let mut next = pod.controller().cloned();
    for _ in 0..OWNERS {
        let Some(owner) = next else { return false };
        let target = cache.owner_of(&owner, pod.namespace());
        let is_kind = |row| target.is_some_and(|target| kind_of(row) == target.kind);
        if owner.name == wanted.name && wanted.kind.is_none_or(is_kind) {
            return true;
        }
        let seen = target.and_then(|target| cache.seen(target));
        next = seen.and_then(|seen| seen.controller().cloned());
    }
    false
}

/// As Docker's users say it: the service's name, `web.2`, or the beginning of the task's id.
fn is_task(pod: &Pod, name: &str) -> bool {
    let Some(service) = pod.labels().get(SERVICE) else {
        return false;
    };
    let slot = pod.annotations().get(SLOT);
    let is_slot = |slot: &String| name.strip_prefix(service.as_str()) == Some(&format!(".{slot}"));
    let is_id = name.len() >= 4 && id::of(pod.uid()).starts_with(name);
    service == name || is_id || slot.is_some_and(is_slot)
}
