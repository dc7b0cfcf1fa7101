//! Moves volumes to another node.
//!
//! ```text
//! lease ─▶ copy while tasks run ─▶ stop tasks ─▶ copy and verify ─▶ commit ─▶ switch ─▶ remove the source
//! ```
//!
//! The switch is one transaction, which needs the lease. Until then the source stays bound and the
//! target's record is obsolete, so after any interruption the tasks return to the source.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::{Node, Pod};
use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Kind, Result, Time};
use orc_host::container::ContainerFilter;
use orc_host::network::cluster::POD_UID;
use orc_host::stream::Stream;
use orc_host::swarm::volumes::{MoveEvent, VolumeState};
use orc_host::volume::snapshot::FREEZE_TIMEOUT;
use orc_kube::annotation::or_warn;
use orc_reconcile::cache::Cache;
use orc_reconcile::commit::commit;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Action;
use orc_reconcile::pods;
use orc_reconcile::predicates::matches_node_affinity;
use orc_reconcile::volume::mounts::{self, Sharing, service_name};
use orc_reconcile::volume::record::{
    self, MoveLease, MovePhase, NodeStatus, PROJECT, VolumeRecord,
};
use orc_reconcile::volume::{claims, paths};
use orc_scheduler::{Assignments, PodInfo, Rejection, unschedulable};
use orc_swarm::id;
use tokio::sync::mpsc;

use crate::remote::{ClusterClient, RECORD_KINDS, REPORT_TIMEOUT, STOP_TIMEOUT, TASK_KINDS};
use crate::standby_record::StandbyRecords;
use crate::transfer::{self, Transfer};

/// Bounds how long tasks stay stopped if the manager that is moving their volume dies.
const LEASE_DURATION: Duration = Duration::from_secs(15);
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// How long a move waits for another move of the same volume, whose manager may have died.
const LEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Without snapshots, the number of passes while tasks still run. The second catches up with changes made during the long
/// first pass.
const LIVE_PASSES: usize = 2;

/// Runs a move in its own tokio task, so that it can clean up after the client disconnects.
pub(super) fn start(cluster: ClusterClient, volume: String, to: String) -> Stream<MoveEvent> {
    let (events, mut received) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let moved = run(&cluster, &volume, &to, &events).await;
        let last = moved.map_or_else(
            |error| MoveEvent::Failed(error.to_string()),
            |()| MoveEvent::Done,
        );
        let _ = events.send(last);
    });
    Box::pin(stream::poll_fn(move |context| received.poll_recv(context)).map(Ok))
}

async fn run(
    cluster: &ClusterClient,
    volume: &str,
    to: &str,
    events: &mpsc::UnboundedSender<MoveEvent>,
) -> Result<()> {
    let is_idle = |cache: &Cache| {
        VolumeRecord::copies_of(cache, volume)
            .iter()
            .try_fold(true, |is_idle, copy| {
                Ok::<_, Error>(is_idle && copy.move_lease()?.is_none())
            })
    };
    if !is_idle(&cluster.read(RECORD_KINDS).await?)? {
        let _ = events.send(MoveEvent::Progress(format!(
            "Waiting for another move of {volume}"
        )));
        cluster
            .wait(
                RECORD_KINDS,
                LEASE_WAIT_TIMEOUT,
                "another move of the volume",
                is_idle,
            )
            .await?;
    }
    if release_reservation(cluster, volume).await? {
        let _ = events.send(MoveEvent::Progress(format!(
            "Volume {volume} has no data yet"
        )));
        return Ok(());
    }
    let id = id::random();
    let plan = cluster
        .transact(TASK_KINDS, |cache, now| begin(cache, volume, to, &id, now))
        .await?;
    let mover = Mover {
        cluster,
        events,
        id,
        plan,
    };
    failpoint("move", "leased");
    let moved = tokio::select! {
        moved = mover.transfer() => moved,
        Err(error) = mover.renew() => Err(error),
        () = events.closed() => Err(Error::unavailable("the move was cancelled")),
    };
    let from = &mover.plan.from;
    let moved = match moved {
        Ok(()) => mover.switch().await,
        Err(error) => Err(error.within(format!("volume {volume} stays on node {from}"))),
    };
    if moved.is_err() {
        // If this fails too, the lease expires.
        let _ = mover.release().await;
    }
    moved
}

/// Deletes the record of a volume that was assigned to a node for tasks that never ran. Returns whether it
/// did.
async fn release_reservation(cluster: &ClusterClient, volume: &str) -> Result<bool> {
    let cache = cluster.read(TASK_KINDS).await?;
    let [copy] = VolumeRecord::copies_of(&cache, volume)[..] else {
        return Ok(false);
    };
    let is_needed = cache
        .pods
        .all()
        .any(|pod| pods::is_active(pod) && mounts::uses_volume(&cache, pod, volume));
    if is_needed
        || copy.is_provisioned
        || copy.is_restored()
        || copy.is_reported()
        || !copy.node_status(&cache).is_reachable()
    {
        return Ok(false);
    }
    match (cluster.connect)(copy.node).inspect_volume(volume).await {
        Err(error) if error.kind() == Kind::NotFound => commit(&*cluster.objects, &[copy.delete()])
            .await
            .map(|_| true),
        _ => Ok(false),
    }
}

/// The volumes to move, and the source and target nodes.
struct MovePlan {
    volumes: Vec<String>,
    from: String,
    to: String,
}

/// Validates the move and acquires the lease.
fn begin(
    cache: &Cache,
    volume: &str,
    to: &str,
    id: &str,
    now: Time,
) -> Result<(Vec<Action>, MovePlan)> {
    let target = cache
        .nodes
        .all()
        .find(|node| node.name() == to || id::from_uid(node.name()) == to);
    let target = target.ok_or_else(|| Error::not_found(format!("node {to} not found")))?;
    let (to, from) = (target.name(), source(cache, volume)?);
    let (volumes, users) = co_mounted_volumes(cache, volume, from.node)?;
    if from.node != to {
        users
            .iter()
            .try_for_each(|pod| check_pod(cache, pod, target))?;
        check_fit(cache, &users, to)?;
    }
    let lease = MoveLease {
        id: id.to_owned(),
        to: to.to_owned(),
        expires: now.plus(LEASE_DURATION),
        phase: MovePhase::Copying,
    };
    let mut actions = Vec::new();
    for volume in &volumes {
        let copy = source(cache, volume)?;
        if copy.move_lease()?.is_some() {
            return Err(Error::conflict(format!(
                "volume {volume} is already being moved"
            )));
        }
        let other = VolumeRecord::find(cache, volume, to).filter(|other| other.node != copy.node);
        if other.is_some_and(|other| other.state() != VolumeState::Obsolete) {
            return Err(Error::conflict(format!(
                "node {to} already has a different volume named {volume}: remove it with `orc volume rm` on {to}"
            )));
        }
        actions.push(copy.with_move(VolumeState::Bound, Some(&lease)));
    }
    let (from, to) = (from.node.to_owned(), to.to_owned());
    let plan = MovePlan { volumes, from, to };
    check_nodes(cache, &plan)?;
    Ok((actions, plan))
}

/// The single copy that services use.
fn source<'w>(cache: &'w Cache, volume: &str) -> Result<VolumeRecord<'w>> {
    let mut copies = VolumeRecord::copies_of(cache, volume);
    let best = copies.iter().map(|copy| copy.state()).min();
    copies.retain(|copy| Some(copy.state()) == best && copy.state() != VolumeState::Obsolete);
    match copies[..] {
        [] => Err(Error::not_found(format!(
            "volume {volume} not found in the cluster"
        ))),
        [copy] => Ok(copy),
        _ => Err(Error::conflict(format!(
            "nodes {} each have their own volume {volume}: cannot determine which one to move",
            Vec::from_iter(copies.iter().map(|copy| copy.node)).join(", ")
        ))),
    }
}

/// The volumes on `node` that tasks mount together with `volume`, transitively, and those tasks.
pub(super) fn co_mounted_volumes<'w>(
    cache: &'w Cache,
    volume: &str,
    node: &str,
) -> Result<(Vec<String>, Vec<&'w Pod>)> {
    let pods = cache.pods.all().filter(|pod| pods::is_active(pod));
    let mut others: Vec<_> = pods
        .map(|pod| (&**pod, mounts::pod_volumes(cache, pod)))
        .collect();
    let (mut volumes, mut users) = (BTreeSet::from([volume.to_owned()]), Vec::new());
    while let Some(index) = others.iter().position(|(pod, uses)| {
        pods::node(pod).is_none_or(|pod_node| pod_node == node)
            && uses.iter().any(|used| volumes.contains(&used.volume))
    }) {
        let (pod, mut uses) = others.swap_remove(index);
        if let Some(used) = uses
            .iter()
            .find(|used| used.sharing == Sharing::PerNode && volumes.contains(&used.volume))
        {
            return Err(Error::conflict(format!(
                "service {} has its own volume {} on every node, which cannot be moved",
                service_name(pod),
                used.volume
            )));
        }
        uses.retain(|used| {
            let copy = VolumeRecord::find(cache, &used.volume, node);
            used.sharing != Sharing::PerNode
                && copy.is_some_and(|copy| copy.state() <= VolumeState::Available)
        });
        volumes.extend(uses.into_iter().map(|used| used.volume));
        users.push(pod);
    }
    Ok((volumes.into_iter().collect(), users))
}

/// Refuses a pod that would not come back on the target.
fn check_pod(cache: &Cache, pod: &Pod, target: &Node) -> Result<()> {
    let reject = |reason: &str| {
        Err(Error::conflict(format!(
            "pod {}/{} {reason}",
            pod.namespace(),
            pod.name()
        )))
    };
    if pod.controller().is_none() && pods::node(pod).is_some() {
        return reject("uses the volume, and no controller would recreate it: delete it first");
    }
    for claim in claims::pod_claims(cache, pod) {
        let volume = claims::bound_volume(cache, claim);
        if volume.is_some_and(|volume| {
            VolumeRecord::read(volume).is_none() && !claims::is_reachable(volume, target)
        }) {
            return reject(&format!(
                "also uses claim {}, whose volume node {} cannot reach",
                claim.name(),
                target.name()
            ));
        }
    }
    Ok(())
}

/// An update that changes a service's constraints waits for the move, so its pods still have the old ones.
fn with_current_placement(cache: &Cache, pod: &Pod) -> Pod {
    let template = || {
        let set = cache
            .replica_sets
            .get(pod.namespace(), &pod.controller()?.name)?;
        let deployment = cache
            .deployments
            .get(pod.namespace(), &set.controller()?.name)?;
        deployment
            .spec
            .as_ref()
            .filter(|spec| spec.paused != Some(true))?
            .template
            .spec
            .as_ref()
    };
    let mut next = pod.clone();
    if let (Some(spec), Some(template)) = (&mut next.spec, template()) {
        spec.affinity.clone_from(&template.affinity);
    }
    next
}

/// Whether the placement constraints of all these tasks allow the node.
pub(super) fn meets_constraints(cache: &Cache, users: &[&Pod], node: &Node) -> bool {
    users.iter().all(|pod| {
        let mut spec = with_current_placement(cache, pod).spec.unwrap_or_default();
        spec.node_name = None;
        matches_node_affinity(&spec, node)
    })
}

/// Uses the scheduler to check that all these tasks fit on the target node.
pub(super) fn check_fit(cache: &Cache, users: &[&Pod], to: &str) -> Result<()> {
    let mut assignments = Assignments::from_cache(cache);
    users
        .iter()
        .for_each(|pod| assignments.remove_pod(pod.uid()));
    for pod in users {
        let next = with_current_placement(cache, pod);
        if let Some((path, node)) = paths::tie(cache, &next).filter(|(_, node)| *node != to) {
            return Err(Error::conflict(format!(
                "service {} also writes to {path} on node {node}, which cannot be moved: declare the path in `x-orc-shared` if node {to} has it",
                service_name(pod)
            )));
        }
        let pod_info = PodInfo::new(&next);
        let fits = unschedulable::explain(&mut assignments, &pod_info)
            .nodes
            .into_iter();
        let mut rejections = fits
            .filter(|fit| fit.node == to)
            .flat_map(|fit| fit.rejections);
        let reason = match rejections.next() {
            None => {
                assignments.assign(pod_info.into(), to);
                continue;
            }
            Some(Rejection::NodeAffinity | Rejection::OtherNode(_))
                if mounts::may_have_volumes(*pod) =>
            {
                format!(
                    "does not meet its placement constraints: change them in the Compose file, or with `orc service update --constraint-rm CONSTRAINT {}`",
                    service_name(pod)
                )
            }
            Some(rejection) => rejection.to_string(),
        };
        return Err(Error::conflict(format!(
            "service {} cannot run on node {to}, which {reason}",
            service_name(pod)
        )));
    }
    Ok(())
}

fn check_nodes(cache: &Cache, plan: &MovePlan) -> Result<()> {
    let source =
        VolumeRecord::find(cache, &plan.volumes[0], &plan.from).map(|copy| copy.node_status(cache));
    let target = cache
        .nodes
        .get("", &plan.to)
        .map(|node| NodeStatus::from_node(node));
    for (node, status) in [(&plan.from, source), (&plan.to, target)] {
        let status = status.unwrap_or(NodeStatus::Removed);
        if !status.is_reachable() {
            return Err(Error::unavailable(format!(
                "node {node} is unreachable ({})",
                status.as_str()
            )));
        }
    }
    Ok(())
}

struct Mover<'a> {
    cluster: &'a ClusterClient,
    events: &'a mpsc::UnboundedSender<MoveEvent>,
    id: String,
    plan: MovePlan,
}

impl Mover<'_> {
    fn progress(&self, text: String) {
        let _ = self.events.send(MoveEvent::Progress(text));
    }

    /// The source records with this move's lease.
    fn leased<'w>(&self, cache: &'w Cache) -> Result<Vec<(VolumeRecord<'w>, MoveLease)>> {
        let leased = self.plan.volumes.iter().map(|volume| {
            let copy = VolumeRecord::find(cache, volume, &self.plan.from)?;
            let lease = or_warn(copy.move_lease()).filter(|lease| lease.id == self.id)?;
            (copy.state() == VolumeState::Bound).then_some((copy, lease))
        });
        let leased: Option<_> = leased.collect();
        leased.ok_or_else(|| {
            Error::conflict("the move lost its lease: the managers were unreachable for too long")
        })
    }

    /// Renews the lease, and advances it to at least `phase`.
    async fn advance(&self, phase: MovePhase) -> Result<()> {
        self.cluster
            .transact(RECORD_KINDS, |cache, now| {
                check_nodes(cache, &self.plan)?;
                let actions = self.leased(cache)?.into_iter().map(|(copy, mut lease)| {
                    (lease.expires, lease.phase) =
                        (now.plus(LEASE_DURATION), lease.phase.max(phase));
                    copy.with_move(VolumeState::Bound, Some(&lease))
                });
                Ok((actions.collect(), ()))
            })
            .await
    }

    async fn renew(&self) -> Result<()> {
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            self.advance(MovePhase::Copying).await?;
        }
    }

    async fn release(&self) -> Result<()> {
        self.cluster
            .transact(RECORD_KINDS, |cache, _| {
                let leased_copies =
                    VolumeRecord::all(cache).filter(|copy| copy.is_leased_by(&self.id));
                Ok((
                    leased_copies
                        .map(|copy| copy.with_move(copy.state(), None))
                        .collect(),
                    (),
                ))
            })
            .await
    }

    /// Performs all steps before the switch.
    async fn transfer(&self) -> Result<()> {
        let MovePlan { volumes, from, to } = &self.plan;
        if from == to {
            self.progress(format!(
                "Volume {} is already on node {to}",
                volumes.join(", ")
            ));
            return Ok(());
        }
        let mut transfers = Vec::new();
        for name in volumes {
            transfers.push(self.open(name).await?);
        }
        for transfer in &transfers {
            self.progress(format!(
                "Copying {} from {from} to {to}",
                transfer.spec.name
            ));
        }
        let has_snapshots = self.copy_snapshot(&transfers, true).await;
        for transfer in transfers.iter().filter(|_| !has_snapshots) {
            for _ in 0..LIVE_PASSES {
                self.copy(transfer, false).await?;
            }
        }
        failpoint("move", "copied");
        self.progress("Stopping tasks".into());
        self.advance(MovePhase::Stopping).await?;
        let is_stopped = |cache: &Cache| {
            Ok(self
                .leased(cache)?
                .iter()
                .all(|(_, lease)| lease.phase == MovePhase::Stopped))
        };
        self.cluster
            .wait(RECORD_KINDS, STOP_TIMEOUT, "the tasks to stop", is_stopped)
            .await?;
        failpoint("move", "stopped");
        if has_snapshots {
            self.copy_snapshot(&transfers, false).await;
        }
        for transfer in &transfers {
            self.progress(format!(
                "Copying final changes to {} and verifying",
                transfer.spec.name
            ));
            self.copy(transfer, true).await?;
        }
        for name in volumes {
            self.check_containers(name, true).await?;
        }
        failpoint("move", "verified");
        self.commit(&transfers).await?;
        failpoint("move", "committed");
        Ok(())
    }

    /// Validates a volume and creates its replica on the target.
    async fn open(&self, name: &str) -> Result<Transfer> {
        let MovePlan { from, to, .. } = &self.plan;
        self.check_containers(name, false).await?;
        self.remove_obsolete(name, to).await?;
        let (source, target) = ((self.cluster.connect)(from), (self.cluster.connect)(to));
        Transfer::open(self.cluster, &*source, &*target, name).await
    }

    /// Sends the changed blocks of a snapshot. Returns false if that failed, as on a full disk.
    /// The slower passes that send whole files then do the work.
    async fn copy_snapshot(&self, transfers: &[Transfer], is_first: bool) -> bool {
        let (source, target) = (
            (self.cluster.connect)(&self.plan.from),
            (self.cluster.connect)(&self.plan.to),
        );
        let copy = async {
            if is_first {
                transfer::seed(&*target, transfers).await?;
            }
            transfer::sync(&*source, &*target, transfers, None, FREEZE_TIMEOUT).await?;
            for transfer in transfers.iter().filter(|_| is_first) {
                // The target reads its copy back now, rather than while the tasks are stopped.
                drop(target.replica_manifest(&transfer.replica.value).await?);
            }
            Ok::<_, Error>(())
        };
        copy.await
            .inspect_err(|error| tracing::warn!(%error, "cannot move a volume from a snapshot"))
            .is_ok()
    }

    /// Fails if a running container on the source uses the volume. The cluster's own containers count only
    /// with `include_tasks`.
    async fn check_containers(&self, name: &str, include_tasks: bool) -> Result<()> {
        let from = &self.plan.from;
        let filter = ContainerFilter {
            volumes: vec![name.to_owned()],
            ..ContainerFilter::default()
        };
        let running = (self.cluster.connect)(from)
            .list_containers(&filter)
            .await?;
        match running
            .iter()
            .find(|container| include_tasks || !container.spec.labels.contains_key(POD_UID))
        {
            Some(container) => Err(Error::conflict(format!(
                "container {} on node {from} uses volume {name}: stop it first",
                container.name
            ))),
            None => Ok(()),
        }
    }

    /// Removes a node's copy if its record is obsolete and this move holds the lease.
    async fn remove_obsolete(&self, name: &str, node: &str) -> Result<()> {
        let cache = self.cluster.read(RECORD_KINDS).await?;
        let copies = VolumeRecord::copies_of(&cache, name);
        let is_obsolete = VolumeRecord::find(&cache, name, node)
            .is_some_and(|copy| copy.state() == VolumeState::Obsolete);
        if is_obsolete && copies.iter().any(|copy| copy.is_leased_by(&self.id)) {
            let removed = self.cluster.remove_copy(name, node).await;
            removed
                .context(|| format!("remove the obsolete copy of volume {name} on node {node}"))?;
        }
        Ok(())
    }

    async fn copy(&self, transfer: &Transfer, verify: bool) -> Result<()> {
        let (MovePlan { from, to, .. }, name) = (&self.plan, &transfer.spec.name);
        let (source, target) = ((self.cluster.connect)(from), (self.cluster.connect)(to));
        let pass = async {
            if transfer.file.is_some() {
                // Only a snapshot can select one file of a volume.
                let only = std::slice::from_ref(transfer);
                return transfer::sync(&*source, &*target, only, None, FREEZE_TIMEOUT)
                    .await
                    .map(drop);
            }
            let manifest = target.replica_manifest(&transfer.replica.value).await?;
            let changes = source.volume_changes(name, manifest).await?;
            target
                .update_replica(&transfer.replica.value, changes, verify)
                .await
        };
        pass.await.context(|| format!("copy {name} to node {to}"))
    }

    /// Creates the volumes on the target. They are recorded as obsolete first, so that a retry can remove
    /// them.
    async fn commit(&self, transfers: &[Transfer]) -> Result<()> {
        let MovePlan { volumes, to, .. } = &self.plan;
        let target = (self.cluster.connect)(to);
        if let Some(taken) = target
            .list_volumes()
            .await?
            .iter()
            .find(|volume| volumes.contains(&volume.name))
        {
            return Err(Error::conflict(format!(
                "node {to} already has a different volume named {}",
                taken.name
            )));
        }
        let announce = |cache: &Cache, standbys: &mut StandbyRecords, _| {
            // The new volume takes the place of the target's standby copy.
            for (_, standby) in standbys
                .iter_mut()
                .filter(|(name, _)| volumes.contains(name))
            {
                standby.remove_copy(to);
            }
            let node = cache
                .nodes
                .get("", to)
                .ok_or_else(|| Error::not_found(format!("node {to} not found")))?;
            let actions = self.leased(cache)?.into_iter().map(|(copy, _)| {
                record::put(
                    cache,
                    copy.volume,
                    copy.annotation(PROJECT),
                    node,
                    VolumeState::Obsolete,
                )
            });
            Ok((actions.collect(), ()))
        };
        self.cluster
            .transact_standbys(RECORD_KINDS, announce)
            .await?;
        let source = (self.cluster.connect)(&self.plan.from);
        for transfer in transfers {
            let spec = transfer.final_spec(&*source).await?;
            let committed = target.commit_replica(&transfer.replica.value, &spec).await;
            committed.context(|| format!("create volume {} on node {to}", spec.name))?;
        }
        let is_reported = |cache: &Cache| {
            Ok(volumes.iter().all(|name| {
                VolumeRecord::find(cache, name, to).is_some_and(VolumeRecord::is_reported)
            }))
        };
        self.cluster
            .wait(
                RECORD_KINDS,
                REPORT_TIMEOUT,
                "the target node to report the volume",
                is_reported,
            )
            .await
    }

    /// Binds the target copy. The lease moves with it, so that no other move starts before the source is
    /// removed.
    async fn switch(&self) -> Result<()> {
        let MovePlan { volumes, from, to } = &self.plan;
        let switch = |cache: &Cache, standbys: &mut StandbyRecords, now: Time| {
            let mut actions = Vec::new();
            for (copy, mut lease) in self.leased(cache)? {
                let target =
                    VolumeRecord::find(cache, copy.volume, to).and(cache.nodes.get("", to));
                let target = target
                    .ok_or_else(|| Error::conflict(format!("the copy on node {to} was removed")))?;
                (lease.expires, lease.phase) = (now.plus(LEASE_DURATION), MovePhase::Copying);
                actions.extend(copy.switch_to(cache, target, VolumeState::Obsolete, Some(&lease)));
                if let Some(standby) = standbys.get_mut(copy.volume) {
                    standby.switched_to(to);
                }
            }
            Ok((actions, ()))
        };
        if from != to {
            self.progress(format!("Switching to {to}"));
            let switched = self.cluster.transact_standbys(RECORD_KINDS, switch).await;
            switched.context(
                || "switch to the copy (`orc volume ls --cluster` shows which one is bound)",
            )?;
            failpoint("move", "switched");
        }
        let cache = self.cluster.read(RECORD_KINDS).await?;
        for copy in
            VolumeRecord::all(&cache).filter(|copy| volumes.iter().any(|name| name == copy.volume))
        {
            if copy.node_status(&cache).is_reachable()
                && let Err(error) = self.remove_obsolete(copy.volume, copy.node).await
            {
                let _ = self.events.send(MoveEvent::Warning(error.to_string()));
            }
        }
        // The move is complete. If this fails, the lease expires.
        let _ = self.release().await;
        Ok(())
    }
}
