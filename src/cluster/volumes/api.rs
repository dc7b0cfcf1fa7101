//! The manager's implementation of [`ClusterVolumes`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use orc_base::{Clock, Context, Error, Result};
use orc_host::Host;
use orc_host::journal::Entry;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::standby::{Failover, Standby, StandbyRequest};
use orc_host::swarm::volumes::{
    ClusterVolume, ClusterVolumes, MoveEvent, PrepareRequest, PrepareResponse, VolumeState,
};
use orc_host::volume::aside::Aside;
use orc_host::volume::snapshot::StandbyAction;
use orc_kube::Objects;
use orc_kube::kinds::PERSISTENT_VOLUME_CLAIM;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Action;
use orc_reconcile::pods;
use orc_reconcile::reference::Ref;
use orc_reconcile::volume::mounts::{self, service_name};
use orc_reconcile::volume::record::{self, NodeStatus, PROJECT, VolumeRecord};
use orc_reconcile::volume::{claims, service_claims};
use tokio::sync::watch;

use crate::failover::Trigger;
use crate::remote::{
    ClusterClient, Connect, PLACEMENT_KINDS, RECORD_KINDS, STOP_TIMEOUT, TASK_KINDS, USER_KINDS,
};
use crate::standby_record::{PRUNE_ALL, StandbyRecord};
use crate::{adopt, failover, fence, moving, prepare, quota, standby};

/// The cluster volume API.
pub struct Volumes {
    cluster: ClusterClient,
    local_node: String,
}

impl Volumes {
    /// `local_node` is the name of this manager's node.
    pub fn new(
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        connect: Connect,
        local_node: String,
    ) -> Self {
        let cluster = ClusterClient {
            objects,
            clock,
            connect,
        };
        Self {
            cluster,
            local_node,
        }
    }

    /// Keeps standby copies up to date, and executes failovers. Only the leader runs this.
    pub async fn run_standbys(&self) -> Result<()> {
        standby::run(&self.cluster).await
    }

    /// While this manager `is_alone`, publishes the volumes that a worker has or may have taken over, each with the
    /// reason, and stops the tasks on the former. After a restart, `running` are those that containers use already.
    pub async fn fence(
        &self,
        host: &dyn Host,
        is_alone: &(dyn Fn() -> bool + Sync),
        running: Option<BTreeSet<String>>,
        held: &watch::Sender<Option<BTreeMap<String, String>>>,
    ) {
        fence::run(
            &self.cluster,
            &self.local_node,
            host,
            is_alone,
            running,
            held,
        )
        .await;
    }

    /// Binds the copy on `node`, unless another is bound and not lost. With `replaces`, that one is released too.
    async fn bind(&self, name: &str, node: &str, replaces: bool) -> Result<()> {
        let adopt = |cache: &Cache, _| {
            let is_lost = |copy: &VolumeRecord<'_>| {
                copy.is_lost(cache)
                    || replaces
                        && (copy.state() == VolumeState::Bound
                            || copy.state() == VolumeState::Available
                                && copy.node_status(cache) == NodeStatus::Down)
            };
            let others = VolumeRecord::copies_of(cache, name)
                .into_iter()
                .filter(|copy| copy.node != node);
            let (lost, present): (Vec<_>, Vec<_>) = others.partition(is_lost);
            if let Some(copy) = lost.iter().find(|copy| copy.is_provisioned)
                && let Some(node) = cache.nodes.get("", node)
            {
                return Ok((copy.switch_to(cache, node, VolumeState::Released, None), ()));
            }
            let mut actions: Vec<_> = lost
                .iter()
                .map(|copy| copy.patch(VolumeState::Released, &[]))
                .collect();
            let current_state = VolumeRecord::find(cache, name, node).map(VolumeRecord::state);
            let is_taken = present
                .iter()
                .any(|copy| copy.state() == VolumeState::Bound);
            let state = match current_state {
                Some(state @ (VolumeState::Bound | VolumeState::PerNode)) => state,
                _ if is_taken => VolumeState::Available,
                _ => VolumeState::Bound,
            };
            actions.extend(
                cache
                    .nodes
                    .get("", node)
                    .map(|node| record::put(cache, name, "", node, state)),
            );
            Ok((actions, ()))
        };
        self.cluster.transact(RECORD_KINDS, adopt).await
    }

    /// Removes one copy. Returns a warning if the node is unreachable and the data was left on it.
    async fn remove(
        &self,
        name: &str,
        node: &str,
        status: NodeStatus,
        force: bool,
    ) -> Result<Option<String>> {
        if status.is_reachable() {
            return self.cluster.remove_copy(name, node).await.map(|()| None);
        }
        if status == NodeStatus::Down && !force {
            return Err(Error::unavailable(format!(
                "the node is down: run `orc volume rm --cluster {name}` when it is back, or now with --force to stop using that copy"
            )));
        }
        let abandon = |cache: &Cache, _| {
            let copy = VolumeRecord::find(cache, name, node);
            Ok((
                Vec::from_iter(copy.map(|copy| copy.patch(VolumeState::Obsolete, &[]))),
                (),
            ))
        };
        self.cluster.transact(RECORD_KINDS, abandon).await?;
        Ok(Some(format!(
            "volume {name} is no longer used, but its data is still on node {node} ({})",
            status.as_str()
        )))
    }
}

#[async_trait]
impl ClusterVolumes for Volumes {
    async fn cluster_volumes(&self) -> Result<Vec<ClusterVolume>> {
        let cache = self.cluster.read(USER_KINDS).await?;
        let mut users: BTreeMap<(String, &str), BTreeSet<String>> = BTreeMap::new();
        for pod in cache.pods.all().filter(|pod| !pods::is_terminated(pod)) {
            for (used, node) in mounts::pod_volumes(&cache, pod)
                .into_iter()
                .zip(pods::node(pod).into_iter().cycle())
            {
                users
                    .entry((used.volume, node))
                    .or_default()
                    .insert(service_name(pod).to_owned());
            }
        }
        let copies = VolumeRecord::all(&cache).map(|copy| ClusterVolume {
            name: copy.volume.to_owned(),
            node: copy.node.to_owned(),
            state: if copy.is_provisioned && claim(&cache, copy).is_none() {
                VolumeState::Available
            } else {
                copy.state()
            },
            claim: claim(&cache, copy).unwrap_or_default(),
            journal: copy
                .move_lease()
                .is_ok_and(|lease| lease.is_some())
                .then(|| Entry::Move {
                    volume: copy.volume.to_owned(),
                }),
            node_status: if copy.is_missing(&cache) {
                "volume-missing".to_owned()
            } else {
                copy.node_status(&cache).as_str().to_owned()
            },
            project: copy.annotation(PROJECT).to_owned(),
            services: Vec::from_iter(
                users
                    .remove(&(copy.volume.to_owned(), copy.node))
                    .unwrap_or_default(),
            ),
        });
        let mut copies: Vec<ClusterVolume> = copies.chain(service_claims::list(&cache)).collect();
        copies.sort_by(|a, b| (&a.name, &a.node).cmp(&(&b.name, &b.node)));
        Ok(copies)
    }

    async fn prepare_volumes(&self, request: &PrepareRequest) -> Result<PrepareResponse> {
        quota::check(&*self.cluster.objects, &request.services).await?;
        adopt::check_nodes(&self.cluster, &request.services).await?;
        adopt::adopt(&self.cluster, &request.services, &self.local_node).await?;
        self.cluster
            .transact(PLACEMENT_KINDS, |cache, _| {
                prepare::plan(cache, request, &self.local_node)
            })
            .await
    }

    async fn remove_cluster_volume(&self, name: &str, force: bool) -> Result<Vec<String>> {
        let description = format!("the tasks that use volume {name} to stop");
        self.cluster
            .wait(TASK_KINDS, STOP_TIMEOUT, &description, |cache| {
                is_unused(cache, name)
            })
            .await?;
        let delete_claim = |cache: &Cache, _| {
            let claim = service_claims::find(cache, name);
            let action = claim.map(|claim| {
                Action::delete(
                    Ref::new::<PersistentVolumeClaim>(claim.namespace(), claim.name()),
                    claim,
                )
            });
            Ok((Vec::from_iter(action), claim.is_some()))
        };
        let had_claim = self
            .cluster
            .transact(&[&PERSISTENT_VOLUME_CLAIM], delete_claim)
            .await?;
        let cache = self.cluster.read(RECORD_KINDS).await?;
        let copies = VolumeRecord::copies_of(&cache, name);
        if copies.is_empty() && !had_claim {
            return Err(Error::not_found(format!(
                "volume {name} not found in the cluster"
            )));
        }
        let (mut warnings, mut errors) = (Vec::new(), Vec::new());
        for copy in copies {
            let removed = self
                .remove(name, copy.node, copy.node_status(&cache), force)
                .await;
            match removed.context(|| format!("remove volume {name} on node {}", copy.node)) {
                Ok(warning) => warnings.extend(warning),
                Err(error) => errors.push(error),
            }
        }
        Error::all(errors)?;
        self.cluster
            .update_standbys(&[name.to_owned()], &StandbyRecord::retire)
            .await?;
        // The leader would do this shortly, but until then `up` here would refuse to start beside the copy.
        (self.cluster.connect)(&self.local_node)
            .update_standby(name, &PRUNE_ALL)
            .await?;
        Ok(warnings)
    }

    async fn move_volume(&self, name: &str, node: &str) -> Result<Stream<MoveEvent>> {
        Ok(moving::start(
            self.cluster.clone(),
            name.to_owned(),
            node.to_owned(),
        ))
    }

    async fn export_from(&self, node: &str, name: &str) -> Result<Stream<Bytes>> {
        let exported = (self.cluster.connect)(node).export_volume(name).await;
        exported.context(|| format!("node {node}"))
    }

    async fn import_into(
        &self,
        node: &str,
        name: &str,
        tar: Stream<Bytes>,
        replace: bool,
    ) -> Result<()> {
        let imported = (self.cluster.connect)(node)
            .import_volume(name, tar, replace)
            .await;
        imported.context(|| format!("node {node}"))?;
        self.bind(name, node, false).await
    }

    async fn bind_volume(&self, name: &str, node: &str) -> Result<()> {
        self.bind(name, node, true).await?;
        self.cluster
            .transact_standbys(RECORD_KINDS, |cache, records, now| {
                // A volume that is only copied along with another has no record between a move and the next copy.
                let mut copied = records.values().flat_map(|record| &record.group);
                if records.contains_key(name) || copied.any(|member| member == name) {
                    let record = records.entry(name.to_owned()).or_default();
                    // Neither a failover that waits for its node, nor a later one, may bring the replaced data back.
                    (record.failover, record.attempted, record.restored) = (None, None, Some(now));
                    let released = VolumeRecord::copies_of(cache, name)
                        .into_iter()
                        .filter(|copy| copy.state() == VolumeState::Released);
                    record.cleanup.extend(released.map(|copy| {
                        (
                            copy.node.to_owned(),
                            StandbyAction::SetAside {
                                name: Aside::Diverged.name(name, now),
                            },
                        )
                    }));
                }
                Ok((Vec::new(), ()))
            })
            .await
    }

    async fn standbys(&self) -> Result<Vec<Standby>> {
        standby::list(&self.cluster).await
    }

    async fn set_standbys(&self, request: &StandbyRequest) -> Result<()> {
        standby::configure(&self.cluster, request).await
    }

    async fn fail_over(&self, name: &str, node: Option<&str>, confirmed: bool) -> Result<Failover> {
        let trigger = if confirmed {
            Trigger::User
        } else {
            Trigger::DryRun
        };
        let plan = failover::request(&self.cluster, name, node, trigger).await?;
        if confirmed && plan.loses_after.is_some() {
            failover::wait(&self.cluster, name, &plan.to).await?;
        }
        Ok(plan)
    }
}

/// `NAMESPACE/NAME` of the claim that a provisioned volume is bound to.
fn claim(cache: &Cache, copy: VolumeRecord<'_>) -> Option<String> {
    let claim = cache.find_by_uid(copy.provisioned_for()?.uid.as_deref()?)?;
    Some(format!("{}/{}", claim.namespace, claim.name))
}

/// Whether the last task of the removed services has stopped. Fails with `Conflict` while a service or a move
/// needs the volume.
fn is_unused(cache: &Cache, volume: &str) -> Result<bool> {
    if let Some(copy) = VolumeRecord::provisioned(cache, volume) {
        return Err(Error::conflict(match claim(cache, copy) {
            Some(claim) => {
                format!("volume {volume} is in use by claim {claim}: delete the claim instead")
            }
            None => format!(
                "volume {volume} belongs to a PersistentVolume: run `kubectl delete pv {volume}` first"
            ),
        }));
    }
    for copy in VolumeRecord::copies_of(cache, volume) {
        if copy.move_lease()?.is_some() {
            return Err(Error::conflict(format!("volume {volume} is being moved")));
        }
    }
    let mut is_unused = true;
    let claim_uid = service_claims::find(cache, volume).map(ResourceExt::uid);
    for pod in cache.pods.all() {
        if !mounts::pod_volumes(cache, pod)
            .iter()
            .any(|used| used.volume == volume)
            && !claims::pod_claims(cache, pod).any(|claim| Some(claim.uid()) == claim_uid)
        {
            continue;
        }
        if !pod.is_terminating() && has_workload(cache, pod) {
            return Err(Error::conflict(format!(
                "volume {volume} is in use by service {}",
                service_name(pod)
            )));
        }
        let node = pods::node(pod).and_then(|node| cache.nodes.get("", node));
        is_unused &= node.is_none_or(|node| !NodeStatus::from_node(node).is_reachable());
    }
    Ok(is_unused)
}

/// Whether the pod's chain of controllers is intact, so that it is not about to be garbage-collected.
fn has_workload(cache: &Cache, pod: &Pod) -> bool {
    let mut owner = pod.controller();
    // Two levels: the ReplicaSet and its Deployment.
    for _ in 0..2 {
        let Some(reference) = owner else { break };
        match cache
            .find_by_uid(&reference.uid)
            .and_then(|target| cache.metadata(target))
        {
            Some(metadata) if !metadata.is_terminating() => owner = metadata.controller(),
            _ => return false,
        }
    }
    true
}
