//! Decides where the data of a namespace's claims goes, and keeps the data that it replaces.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, PodSpec};
use orc_base::{Error, Id, Result};
use orc_compose::document::remove;
use orc_host::backup::ItemKind;
use orc_host::stream::Bytes;
use orc_host::swarm::NodeState;
use orc_host::volume::aside::Aside;
use orc_host::volume::snapshot::Source;
use orc_kube::kinds::{NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM};
use orc_kube::volume_keys::{INITIALIZED, LOCAL_PROVISIONER, NODE_LABEL};
use orc_kube::{DeleteOptions, ListOptions, Object, Objects, Scope, Target};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::predicates::matches_node_affinity;
use orc_reconcile::volume::record::affinity_by_name;
use orc_terminal::{escape, out};
use serde_json::{Value, json};

use crate::backup::claims::{Claim, RECLAIM_POLICY, destination, is_provisioned, replace, unbind};
use crate::backup::namespace::NamespaceRestore;
use crate::backup::objects::{builtin_target, exists, find, merge, pod_spec, text, title};
use crate::backup::series::RestoreJournal;
use crate::backup::session::{Session, can_run_tasks, choose_node, follow};
use crate::connection::Connection;

const EMPTY_TAR: &[u8] = &[0; 1024];

#[derive(Default)]
pub(super) struct Volumes {
    /// The names of all claims whose data is restored.
    pub(super) claims: Vec<Value>,
    /// Each is an item, its node and its new volume.
    local: Vec<(usize, String, String)>,
    pub(super) mounted: Vec<Claim>,
}

impl Volumes {
    pub(super) async fn create_local(
        &self,
        connection: &dyn Connection,
        session: &Session,
    ) -> Result<()> {
        let (backups, mut replicas) = (connection.backups().await?, Vec::new());
        for (item, node, _) in &self.local {
            replicas.push(session.stage(*item, node).await?);
        }
        for ((_, node, name), replica) in self.local.iter().zip(&replicas) {
            backups
                .install(node, &replica.id, destination(Source::volume(name)))
                .await?;
        }
        Ok(())
    }
}

impl NamespaceRestore<'_> {
    /// Changes nothing in the cluster. Leaves in `objects` the claims and PersistentVolumes that are to be applied.
    pub(super) async fn plan_volumes(
        &self,
        connection: &dyn Connection,
        api: &dyn Objects,
        session: &Session,
        objects: &mut Vec<Value>,
    ) -> Result<Volumes> {
        let (nodes, local) = (
            connection.membership().await?.nodes().await?,
            orc_compose::state::target::active_node(&*connection.membership().await?)
                .await?
                .name,
        );
        let listed = api
            .list(&Scope::all(&NODE), &ListOptions::default())
            .await?;
        let mut labelled = Vec::<Node>::new();
        for node in &listed.items {
            labelled.push(node.to()?);
        }
        let mut take =
            |kind: &str| Vec::from_iter(objects.extract_if(.., |object| object["kind"] == kind));
        let (stored, claims) = (
            take(PERSISTENT_VOLUME.kind),
            take(PERSISTENT_VOLUME_CLAIM.kind),
        );
        let items = &session.manifest.items;
        let item_of = |claim: &Value| {
            items.iter().position(|item| matches!(&item.kind, ItemKind::Volume { spec, .. } if claim["spec"]["volumeName"] == spec.name))
        };
        let mut volumes = Volumes::default();
        for original in &claims {
            let (mut claim, name) = (original.clone(), text(original, "/metadata/name"));
            let old = text(original, "/spec/volumeName");
            let volume = stored
                .iter()
                .find(|volume| volume["metadata"]["name"] == old);
            if volume.is_some_and(|volume| {
                is_network_storage(volume)
                    && !(item_of(original).is_some() && is_provisioned(volume))
            }) && self
                .journal
                .as_ref()
                .is_some_and(RestoreJournal::makes_copy)
                && !exists(api, &Target::new(&PERSISTENT_VOLUME, "", old)).await?
            {
                return Err(Error::conflict(format!(
                    "{} would use the storage of the original: create persistentvolume {old} with other storage, or add `--take-over` if the original is gone",
                    title(original)
                )));
            }
            let (Some(item), Some(mut volume)) = (item_of(original), volume.cloned()) else {
                if self.is_clone() {
                    unbind(&mut claim);
                } else if let Some(mut volume) = volume.cloned()
                    && !exists(api, &Target::new(&PERSISTENT_VOLUME, "", old)).await?
                {
                    // The storage has the only copy, which another cluster may still use.
                    volume["spec"][RECLAIM_POLICY] = "Retain".into();
                    objects.push(volume);
                }
                objects.push(claim);
                continue;
            };
            let former = &items[item].node;
            let neighbours = Vec::from_iter(
                claims
                    .iter()
                    .filter(|other| {
                        item_of(other).is_some_and(|other| items[other].node == *former)
                    })
                    .map(|other| text(other, "/metadata/name")),
            );
            let matching = matching_nodes(objects, name, &neighbours, &labelled)?;
            let mut allowed = nodes.clone();
            allowed.retain(|node| can_run_tasks(node) && matching.contains(&node.name));
            if allowed.is_empty() {
                return Err(Error::conflict(format!(
                    "no available node matches the nodeSelector and affinity of the workloads of {}: add, label or uncordon one",
                    title(original)
                )));
            }
            let node = choose_node(&allowed, former, &local);
            volumes.claims.push(name.into());
            if self.is_clone() || volume["spec"]["csi"]["driver"] == LOCAL_PROVISIONER {
                let new = format!("pvc-{:.32}", Id::random().as_str());
                bind_locally(&mut claim, &mut volume, &new, &node);
                objects.extend([volume, claim]);
                volumes.local.push((item, node, new));
            } else {
                volumes.mounted.push(
                    Claim {
                        item,
                        name: name.to_owned(),
                        object: claim,
                        volume: Some(volume),
                        nodes: allowed.into_iter().map(|node| node.name).collect(),
                        preferred: node,
                        force: self.force,
                        keep_as: self.kept_name(name),
                    }
                    .check(api)
                    .await?,
                );
            }
        }
        Ok(volumes)
    }

    /// An interrupted restore may have left volumes that wait for these claims, which a later claim would get.
    pub(super) async fn remove_abandoned(&self, api: &dyn Objects, claims: &[Value]) -> Result<()> {
        if !self
            .journal
            .as_ref()
            .is_some_and(|journal| journal.pending.is_replacing)
        {
            return Ok(());
        }
        for volume in api
            .list(&Scope::all(&PERSISTENT_VOLUME), &ListOptions::default())
            .await?
            .items
        {
            let spec = volume.get(&["spec"]);
            if volume.text(&["status", "phase"]) == "Available"
                && spec["csi"]["driver"] == LOCAL_PROVISIONER
                && spec[RECLAIM_POLICY] == "Delete"
                && spec["claimRef"]["namespace"] == self.namespace
                && claims.contains(&spec["claimRef"]["name"])
            {
                api.delete(
                    &Target::for_object(&PERSISTENT_VOLUME, &volume),
                    &DeleteOptions::default(),
                )
                .await?;
            }
        }
        Ok(())
    }

    fn kept_name(&self, claim: &str) -> Option<String> {
        let journal = self.journal.as_ref().filter(|_| self.keeps_replaced)?;
        Some(Aside::Replaced.name(
            &format!("{}_{claim}", self.namespace),
            journal.pending.started,
        ))
    }

    /// Makes the PersistentVolumes of the claims that are replaced outlive them, and returns them as they were.
    pub(super) async fn retain_volumes(
        &self,
        api: &dyn Objects,
        objects: &[Value],
        claims: &[Value],
    ) -> Result<Vec<Object>> {
        let mut retained = Vec::new();
        for object in objects {
            if self.keeps_replaced
                && object["kind"] == PERSISTENT_VOLUME_CLAIM.kind
                && claims.contains(&object["metadata"]["name"])
                && let Some(target) = builtin_target(object)
                && let Some(claim) = find(api, &target).await?
                && claim.text(&["status", "phase"]) == "Bound"
            {
                let target =
                    Target::new(&PERSISTENT_VOLUME, "", claim.text(&["spec", "volumeName"]));
                retained.push(api.get(&target, "").await?);
                merge(
                    api,
                    &target,
                    json!({ "spec": { RECLAIM_POLICY: "Retain" } }),
                )
                .await?;
            }
        }
        Ok(retained)
    }

    /// Data that cannot be moved stays in its released PersistentVolume.
    pub(super) async fn set_aside(
        &self,
        connection: &dyn Connection,
        api: &dyn Objects,
        retained: Vec<Object>,
    ) {
        for volume in retained {
            let claim = volume.text(&["spec", "claimRef", "name"]);
            let Some(kept) = self.kept_name(claim) else {
                continue;
            };
            let place = match move_out(connection, api, &volume, &kept).await {
                Ok(true) => format!("volume {kept}"),
                Ok(false) => format!("persistentvolume/{}", volume.name()),
                Err(error) => format!(
                    "persistentvolume/{} or volume {kept}: {error}",
                    volume.name()
                ),
            };
            out::note(&escape::line(&format!(
                "Kept what claim {claim} had in {place}"
            )));
        }
    }
}

/// Whether it names the same data on another cluster.
fn is_network_storage(volume: &Value) -> bool {
    let spec = &volume["spec"];
    spec["hostPath"].is_null()
        && spec["local"].is_null()
        && spec["csi"]["driver"] != LOCAL_PROVISIONER
}

/// Moves the data of a local volume that would have been deleted to `kept`. Returns whether it did.
async fn move_out(
    connection: &dyn Connection,
    api: &dyn Objects,
    volume: &Object,
    kept: &str,
) -> Result<bool> {
    let nodes = connection.membership().await?.nodes().await?;
    let node = volume.label(NODE_LABEL).unwrap_or_default();
    if volume.text(&["spec", RECLAIM_POLICY]) != "Delete"
        || !nodes
            .iter()
            .any(|found| found.name == node && found.state == NodeState::Ready)
    {
        return Ok(false);
    }
    let tar = futures_util::stream::iter([Ok::<_, Error>(Bytes::from_static(EMPTY_TAR))]);
    let empty = follow(
        connection
            .backups()
            .await?
            .stage_archive(Box::pin(tar), node)
            .await?,
    )
    .await?;
    let mut emptied = destination(Source::volume(volume.name()));
    emptied.keep_as = Some(kept.to_owned());
    replace(connection, node, &empty.id, emptied).await?;
    let target = Target::for_object(&PERSISTENT_VOLUME, volume);
    merge(
        api,
        &target,
        json!({ "spec": { RECLAIM_POLICY: "Delete" } }),
    )
    .await?;
    Ok(true)
}

/// Turns a PersistentVolume of any kind into the local volume `name`, and points its claim to that.
fn bind_locally(claim: &mut Value, volume: &mut Value, name: &str, node: &str) {
    volume["metadata"] = json!({ "name": name, "labels": { NODE_LABEL: node }, "annotations": { INITIALIZED: "true" } });
    let spec = &mut volume["spec"];
    if spec["csi"]["driver"] != LOCAL_PROVISIONER {
        unbind(claim);
        remove(spec, &["csi", "hostPath", "local", "mountOptions"]);
        spec["csi"]["driver"] = LOCAL_PROVISIONER.into();
        spec[RECLAIM_POLICY] = "Delete".into();
    }
    spec["csi"]["volumeHandle"] = name.into();
    spec["nodeAffinity"] = json!(affinity_by_name(node));
    claim["spec"]["volumeName"] = name.into();
}

fn uses(workload: &Value, pod: &PodSpec, claim: &str) -> bool {
    let mut named = pod
        .volumes
        .iter()
        .flatten()
        .filter_map(|volume| volume.persistent_volume_claim.as_ref());
    let mut templates = workload["spec"]["volumeClaimTemplates"]
        .as_array()
        .into_iter()
        .flatten();
    named.any(|source| source.claim_name == claim)
        || templates.any(|template| {
            let prefix = format!(
                "{}-{}-",
                text(template, "/metadata/name"),
                text(workload, "/metadata/name")
            );
            claim
                .strip_prefix(&prefix)
                .is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
        })
}

/// The nodes that suit the workloads of a claim, and those of the `neighbours` that are mounted together with it.
fn matching_nodes(
    objects: &[Value],
    claim: &str,
    neighbours: &[&str],
    nodes: &[Node],
) -> Result<Vec<String>> {
    let mut workloads = Vec::<(&Value, PodSpec)>::new();
    for object in objects {
        if let Some(pod) = pod_spec(object).and_then(|pointer| object.pointer(pointer))
            && builtin_target(object).is_some()
        {
            workloads.push((object, serde_json::from_value(pod.clone())?));
        }
    }
    let (mut group, mut nodes) = (BTreeSet::from([claim]), Vec::from_iter(nodes));
    while let Some(index) = workloads
        .iter()
        .position(|(object, pod)| group.iter().any(|claim| uses(object, pod, claim)))
    {
        let (object, pod) = workloads.swap_remove(index);
        group.extend(
            neighbours
                .iter()
                .copied()
                .filter(|other| uses(object, &pod, other)),
        );
        nodes.retain(|node| matches_node_affinity(&pod, node));
    }
    Ok(nodes
        .into_iter()
        .map(|node| node.name().to_owned())
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_that_are_mounted_together_share_their_constraints() {
        let nodes = ["hdd", "ssd"].map(|name| {
            let node = json!({ "metadata": { "name": name, "labels": { "disk": name } } });
            serde_json::from_value::<Node>(node).unwrap()
        });
        let both = ["data-db-0", "dumps"];
        let volumes = both
            .map(|name| json!({ "name": name, "persistentVolumeClaim": { "claimName": name } }));
        let objects = [
            json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "db" }, "spec": {
                "volumeClaimTemplates": [{ "metadata": { "name": "data" } }],
                "template": { "spec": { "containers": [], "nodeSelector": { "disk": "ssd" } } },
            } }),
            json!({ "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [], "volumes": volumes } }),
        ];
        let matching = |claim| matching_nodes(&objects, claim, &both, &nodes).unwrap();
        assert_eq!(matching("data-db-0"), ["ssd"]);
        assert_eq!(matching("dumps"), ["ssd"]);
        assert_eq!(matching("data-db-old"), ["hdd", "ssd"]);
    }

    #[test]
    fn a_local_copy_does_not_refer_to_the_original() {
        for spec in [
            json!({ "csi": { "driver": "original", "volumeHandle": "original" } }),
            json!({ "hostPath": { "path": "/original" } }),
            json!({ "local": { "path": "/original" } }),
        ] {
            let mut claim = json!({ "spec": { "volumeName": "original" } });
            let mut volume = json!({ "metadata": { "name": "original" }, "spec": spec });
            bind_locally(&mut claim, &mut volume, "copy", "n1");
            assert!(!format!("{claim}{volume}").contains("original"));
        }
    }
}
