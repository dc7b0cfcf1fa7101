//! Prevents a user of one namespace from using the names, images, networks and ports of others.
//!
//! Only references that a write adds are checked, so an object keeps those set by an administrator or an
//! earlier release.

use std::ops::RangeInclusive;
use std::time::Duration;

use async_trait::async_trait;
use orc_host::image_owner;
use orc_host::network::Network;
use orc_kube::kinds::{
    CONFIG_MAP, DAEMON_SET, DEPLOYMENT, JOB, NAMESPACE, NODE, PERSISTENT_VOLUME, REPLICA_SET,
    SERVICE, STATEFUL_SET,
};
use orc_kube::node_keys::OVERLAY_SELECTOR;
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_kube::{LabelSelector, ListOptions, Object, Result, Scope};
use orc_store::Consistency;
use orc_swarm::keys::{ALLOWED_NETWORKS, ALLOWED_PORTS, PROJECT};
use orc_swarm::{id, identity, network, ownership};
use tokio::sync::OnceCell;

use crate::auth::decision::Attributes;
use crate::auth::rbac::Policy;
use crate::keys::{self, Impact};
use crate::local::admission::references::{self, PortKind, Reference};
use crate::local::admission::request::{Plugin, Request};
use crate::local::admission::scoped::is_scoped_without_level;

const FIRST_UNPRIVILEGED_PORT: u16 = 1024;
const IMAGE_ID_DIGITS: usize = 64;
/// How often, and at what interval, an image ID is looked up again. A node reports a new image with a delay.
const REPORT_ATTEMPTS: (u32, Duration) = (20, Duration::from_millis(500));

pub(super) struct NamespaceBoundary;

#[async_trait]
impl Plugin for NamespaceBoundary {
    fn handles(&self, request: &Request<'_>) -> bool {
        match request.user {
            // `auth::node` checks what a node writes to its Node.
            Some(user) => {
                !request.kind.custom && (request.kind.namespaced || user.node().is_none())
            }
            None => request.kind == &SERVICE && request.old.is_some(),
        }
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        if request.kind == &NAMESPACE
            && object
                .annotation(ALLOWED_PORTS)
                .is_some_and(|text| port_ranges(text).is_none())
        {
            let reason = format!(
                "annotation {ALLOWED_PORTS} must list ports and ranges, such as 80,8000-8099"
            );
            return request.forbid(object, &reason);
        }
        if request
            .user
            .is_some_and(|user| user.is_in_group(ADMIN_GROUP))
        {
            return Ok(());
        }
        let (old, new) = (
            request.old.map(references::collect).unwrap_or_default(),
            references::collect(object),
        );
        let mut changes: Vec<_> = new
            .iter()
            .filter(|(reference, _)| !old.contains_key(reference))
            .collect();
        if request.user.is_none() {
            // A rollback merges a revision into the live Service, which can produce a port that neither has
            // on its own.
            changes.retain(|(reference, _)| {
                matches!(reference, Reference::Port(PortKind::LoadBalancer, _))
            });
        } else if !request.kind.namespaced {
            changes.extend(
                old.iter()
                    .filter(|(reference, _)| !new.contains_key(reference)),
            );
            changes.retain(|(reference, _)| matches!(reference, Reference::Reserved(..)));
        }
        if changes.is_empty() {
            return Ok(());
        }
        let checker = OwnershipChecker {
            request,
            namespace: object.namespace(),
            namespaces: request
                .cluster
                .list_stored(&NAMESPACE, "", Consistency::Latest)
                .await?,
            networks: OnceCell::new(),
            foreign_service_ids: OnceCell::new(),
            volumes: OnceCell::new(),
            nodes: OnceCell::new(),
        };
        for (reference, key) in changes {
            if let Some(reason) = checker.check(reference).await? {
                if is_administrator(request).await? {
                    break;
                }
                return request.forbid(object, &format!("{key}: {reason}"));
            }
        }
        Ok(())
    }
}

/// A user who may update all namespaces counts as an administrator: they could disable Pod Security and
/// become root on the nodes.
pub(super) async fn is_administrator(request: &Request<'_>) -> Result<bool> {
    let Some(user) = request.user else {
        return Ok(false);
    };
    let attributes = Attributes {
        verb: "update".into(),
        resource: NAMESPACE.plural.into(),
        ..Attributes::default()
    };
    let config = &request.cluster.settings.config;
    if Policy::latest(request.objects)
        .allows(user, &attributes)
        .await?
        || config.abac.allows(user, &attributes)
    {
        return Ok(true);
    }
    Ok(match &config.webhook {
        Some(webhook) => webhook.allows(user, &attributes).await,
        None => false,
    })
}

/// All names that nodes report for the image with this one.
fn reported_names(nodes: &[Object], name: &str) -> Vec<String> {
    nodes
        .iter()
        .flat_map(|node| node.list(&["status", "images"]))
        .filter_map(|image| image["names"].as_array())
        .filter(|names| names.iter().any(|other| other.as_str() == Some(name)))
        .flatten()
        .filter_map(|other| other.as_str().map(str::to_owned))
        .collect()
}

fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

fn port_ranges(list: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let range = first.parse::<u16>().ok()?..=last.parse().ok()?;
        (!range.is_empty()).then_some(range)
    };
    split_list(list).map(range).collect()
}

/// Decides whether a reference belongs to a namespace. Each check returns the reason for a rejection, or
/// `None`.
struct OwnershipChecker<'a> {
    request: &'a Request<'a>,
    namespace: &'a str,
    namespaces: Vec<Object>,
    /// All networks, each with whether this namespace defines it.
    networks: OnceCell<Vec<(Network, bool)>>,
    foreign_service_ids: OnceCell<Vec<String>>,
    volumes: OnceCell<Vec<Object>>,
    nodes: OnceCell<Vec<Object>>,
}

impl OwnershipChecker<'_> {
    async fn check(&self, reference: &Reference) -> Result<Option<String>> {
        let namespace = self.namespace;
        Ok(match reference {
            Reference::Stack(stack) => (!ownership::is_stack_of(namespace, stack))
                .then(|| format!("project {stack:?} does not belong to namespace {namespace}")),
            Reference::Name(name) => self.check_name(name),
            Reference::Volume(name) => self.check_volume(name).await?,
            Reference::Image(name) => self.check_image(name).await?,
            Reference::ServiceId(id) => (!id::is_valid(id)
                || self.foreign_service_ids().await?.contains(id))
            .then(|| format!("service ID {id:?} is invalid or belongs to another namespace")),
            Reference::Definition(name) => {
                let mut all = self.networks().await?.iter();
                all.any(|(item, is_own)| item.spec.name == *name && !is_own)
                    .then(|| format!("network {name:?} exists in another namespace"))
                    .or_else(|| self.check_name(name))
            }
            Reference::Network(name) | Reference::Alias(name, _) => {
                self.check_network(name, false).await?
            }
            Reference::Internal(name) => self.check_network(name, true).await?,
            Reference::Port(PortKind::LoadBalancer, _)
                if self.request.cluster.settings.config.has_cloud_provider =>
            {
                None
            }
            Reference::Port(kind, number) => self.check_port(*kind, *number),
            Reference::Reserved(key, _) => {
                let impact = match keys::lookup(key) {
                    Some((_, Impact::Host)) => "a whole host",
                    _ => "other namespaces",
                };
                Some(format!(
                    "only a cluster administrator may change this key, because it affects {impact}"
                ))
            }
            Reference::Invalid(_) => {
                Some("the value is invalid, or was written for another object: remove it".into())
            }
        })
    }

    fn namespace_annotation(&self, key: &str) -> Option<&str> {
        self.namespaces
            .iter()
            .find(|item| item.name() == self.namespace)?
            .annotation(key)
    }

    fn check_name(&self, name: &str) -> Option<String> {
        let namespace = self.namespace;
        let exists = |candidate: &String| {
            self.namespaces
                .iter()
                .any(|candidate_namespace| candidate_namespace.name() == candidate)
        };
        let owner = ownership::namespaces_of(name).into_iter().rfind(exists);
        (owner.as_deref() != Some(namespace)).then(|| {
            format!("the name {name:?} does not belong to namespace {namespace}, whose names have the form {namespace}_NAME")
        })
    }

    /// Volumes outlive their namespace, and the volumes of a host's projects never had one.
    async fn check_volume(&self, name: &str) -> Result<Option<String>> {
        let read = || {
            self.request
                .cluster
                .list_stored(&PERSISTENT_VOLUME, "", Consistency::Latest)
        };
        let volumes = self.volumes.get_or_try_init(read).await?;
        let other = volumes
            .iter()
            .filter_map(|volume| volume.annotation(PROJECT))
            .filter(|project| {
                project.len() > self.namespace.len()
                    && !ownership::is_stack_of(self.namespace, project)
            })
            .find(|project| name.starts_with(&format!("{project}_")));
        Ok(self
            .check_name(name)
            .or(other.map(|project| format!("volume {name:?} belongs to project {project}"))))
    }

    async fn check_image(&self, name: &str) -> Result<Option<String>> {
        let read = || {
            self.request
                .cluster
                .list_stored(&NODE, "", Consistency::Latest)
        };
        let mut names = reported_names(self.nodes.get_or_try_init(read).await?, name);
        if names.is_empty() && self.needs_report(name).await? {
            let (attempts, interval) = REPORT_ATTEMPTS;
            for _ in 0..attempts {
                names = reported_names(&read().await?, name);
                if !names.is_empty() {
                    break;
                }
                tokio::time::sleep(interval).await;
            }
            if names.is_empty() {
                return Ok(Some(format!(
                    "no node reports image {name:?}, so its owner is unknown: load it first, or name it by its tag or digest"
                )));
            }
        }
        names.push(name.to_owned());
        Ok(image_owner::is_foreign(&names, self.namespace).then(|| image_owner::refusal(name)))
    }

    /// Nodes trust a full ID, so its owner must be known now, unless the namespace has that ID already.
    async fn needs_report(&self, name: &str) -> Result<bool> {
        let is_id = name
            .strip_prefix("sha256:")
            .is_some_and(|digits| digits.len() == IMAGE_ID_DIGITS);
        let is_confined = self
            .namespaces
            .iter()
            .any(|item| item.name() == self.namespace && ownership::is_confined(item));
        if !is_id
            || !is_confined && !is_scoped_without_level(self.request, self.namespace).await?
            || is_administrator(self.request).await?
        {
            return Ok(false);
        }
        let reference = Reference::Image(name.to_owned());
        for kind in [&DEPLOYMENT, &REPLICA_SET, &DAEMON_SET, &STATEFUL_SET, &JOB] {
            let all = self
                .request
                .cluster
                .list_stored(kind, self.namespace, Consistency::Latest)
                .await?;
            if all
                .iter()
                .any(|item| references::collect(item).contains_key(&reference))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn check_network(&self, requested: &str, as_internal: bool) -> Result<Option<String>> {
        let all = self.networks().await?.iter();
        let mut found = all
            .filter(|(network, _)| network.id == requested || network.spec.name == requested)
            .peekable();
        let may_be_own = found.peek().is_some() || self.check_name(requested).is_none();
        let (name, is_internal) = match found.find(|(_, is_own)| !is_own) {
            Some((network, _)) => (network.spec.name.as_str(), network.spec.internal),
            None if may_be_own => return Ok(None),
            None => (requested, false),
        };
        if !split_list(
            self.namespace_annotation(ALLOWED_NETWORKS)
                .unwrap_or_default(),
        )
        .any(|network| network == name)
        {
            return Ok(Some(format!(
                "network {name:?} does not belong to namespace {}: an administrator can add it to the namespace's annotation {ALLOWED_NETWORKS}",
                self.namespace
            )));
        }
        Ok((as_internal && !is_internal).then(|| format!("network {name:?} is not internal")))
    }

    fn check_port(&self, kind: PortKind, number: u16) -> Option<String> {
        let (first, last) = self.request.cluster.settings.node_ports;
        let is_granted = match self.namespace_annotation(ALLOWED_PORTS) {
            Some(list) => port_ranges(list)
                .iter()
                .flatten()
                .any(|range| range.contains(&number)),
            None => kind != PortKind::NodePort && number >= FIRST_UNPRIVILEGED_PORT,
        };
        (!is_granted && !(first..=last).contains(&number)).then(|| {
            format!(
                "namespace {} may not open port {number} on the nodes: use the range {first}-{last}, or ask an administrator to add the port to the namespace's annotation {ALLOWED_PORTS}",
                self.namespace
            )
        })
    }

    async fn networks(&self) -> Result<&Vec<(Network, bool)>> {
        let read = || async {
            let options = ListOptions {
                labels: LabelSelector::parse(OVERLAY_SELECTOR)?,
                ..ListOptions::default()
            };
            let maps = self
                .request
                .objects
                .list(&Scope::all(&CONFIG_MAP), &options)
                .await?
                .items;
            let entry = |map: &Object| {
                Some((
                    network::from_config_map(map)?,
                    map.namespace() == self.namespace,
                ))
            };
            Ok(maps.iter().filter_map(entry).collect())
        };
        self.networks.get_or_try_init(read).await
    }

    async fn foreign_service_ids(&self) -> Result<&Vec<String>> {
        let read = || async {
            let mut ids = Vec::new();
            for kind in [&DEPLOYMENT, &DAEMON_SET, &JOB] {
                let all = self
                    .request
                    .cluster
                    .list_stored(kind, "", Consistency::Latest)
                    .await?;
                ids.extend(
                    all.iter()
                        .filter(|item| item.namespace() != self.namespace)
                        .map(identity::service_id),
                );
            }
            Ok(ids)
        };
        self.foreign_service_ids.get_or_try_init(read).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::FakeClock;
    use orc_kube::user::User;
    use orc_kube::{Objects as _, Patch, Subresource, Target, WriteOptions};
    use orc_store::{Limits, MemoryStore};
    use serde_json::json;

    use super::*;
    use crate::local::{LocalObjects, Settings};

    #[tokio::test(start_paused = true)]
    async fn an_image_id_needs_a_known_owner() {
        let store = Arc::new(MemoryStore::new(Limits::default()));
        let objects = LocalObjects::new(store, Arc::new(FakeClock::default()), Settings::default());
        let system = WriteOptions::by("test");
        let editor = WriteOptions {
            user: Some(User::new("ci", &[])),
            ..system.clone()
        };
        let mut namespace = Object::new("v1", "Namespace", "", "blog");
        namespace.set(
            &["metadata", "labels"],
            json!({ "pod-security.kubernetes.io/enforce": "baseline" }),
        );
        for (kind, object) in [
            (&NAMESPACE, namespace),
            (&NODE, Object::new("v1", "Node", "", "n1")),
        ] {
            objects
                .create(&Scope::all(kind), object, &system)
                .await
                .unwrap();
        }
        let node = Target::new(&NODE, "", "n1").with_subresource(Subresource::Status);
        let scope = Scope::namespaced(&JOB, "blog");
        let id = |digit: &str| format!("sha256:{}", digit.repeat(IMAGE_ID_DIGITS));
        for (name, wanted, reported, owner, expected) in [
            ("unknown", "1", "0", "blog", "no node reports"),
            ("foreign", "2", "2", "shop", "another project"),
            ("own", "3", "3", "blog", "admitted"),
            ("other", "4", "4", "blog", "admitted"),
            ("rollback", "3", "4", "blog", "admitted"),
        ] {
            let mut job = Object::new("batch/v1", "Job", "blog", name);
            let containers = json!([{ "name": "a", "image": id(wanted) }]);
            job.set(
                &["spec", "template", "spec"],
                json!({ "restartPolicy": "Never", "containers": containers }),
            );
            let report = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let names = [id(reported), format!("namespace={owner}")];
                let patch = Patch::Merge(json!({ "status": { "images": [{ "names": names }] } }));
                objects.patch(&node, &patch, &system).await.unwrap();
            };
            let (created, ()) = tokio::join!(objects.create(&scope, job, &editor), report);
            let found = created.map_or_else(|status| format!("{status:?}"), |_| "admitted".into());
            assert!(found.contains(expected), "{name}: {found}");
        }
    }
}
