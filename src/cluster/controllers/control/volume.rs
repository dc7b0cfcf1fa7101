//! Keeps the PersistentVolume records of each node in sync with the volumes that the node reports and the
//! pods that run on it.
//!
//! This controller never deletes data. It deletes a record after an explicit `volume rm` on the node, and
//! keeps the record of a volume that has disappeared in any other way, or whose node is gone.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use orc_base::Time;
use orc_host::swarm::volumes::VolumeState;
use orc_kube::annotation::or_warn;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::is_node_ready;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, Operation};
use orc_reconcile::pods;
use orc_reconcile::predicates::matches_node_affinity;
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::volume::inventory::{ANNOTATION, Inventory, is_unconfirmed};
use orc_reconcile::volume::mounts::{self, Sharing, VolumeUse};
use orc_reconcile::volume::record::{
    self, CLAIM_NAMESPACE, MoveLease, MovePhase, NODE_UID, NodeStatus, PROJECT, REPORTED, RESTORED,
    RETAINED, VolumeRecord, is_claimed,
};
use orc_reconcile::volume::restore::{CONFLICTS, Conflicts, newer_copy, successor};
use orc_scheduler::volume::placement::unconfirmed_node;
use serde_json::json;

use crate::control::Controller;
use crate::control::failover::has_fixed_node;

/// How long a node stays assigned to a volume that no task has created.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the other nodes are searched for a volume that a restore has lost track of.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);

/// Reconciles one node at a time, which may have been removed.
#[derive(Debug, Default)]
pub struct VolumeController;

impl Controller for VolumeController {
    fn name(&self) -> &'static str {
        "volume-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let Ref { kind, name, .. } = &change.target;
        let node = |name: &str| Ref::new::<Node>("", name);
        if *kind == Kind::of::<Node>() {
            vec![change.target.clone()]
        } else if *kind == Kind::of::<Pod>() {
            let pods = change.states().filter(|pod| mounts::may_have_volumes(*pod));
            pods.filter_map(|pod| pod.node.as_deref())
                .map(node)
                .collect()
        } else if *kind == Kind::of::<PersistentVolume>()
            || *kind == Kind::of::<PersistentVolumeClaim>()
        {
            match cache.volumes.get("", name) {
                Some(object) => {
                    Vec::from_iter(VolumeRecord::read(object).map(|record| node(record.node)))
                }
                // If the volume still exists, its node adopts it again.
                None if *kind == Kind::of::<PersistentVolume>() => {
                    cache.nodes.all().map(|entry| node(entry.name())).collect()
                }
                None => Vec::new(),
            }
        } else {
            Vec::new()
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let node = cache.nodes.get("", &object_ref.name).map(|node| &**node);
        let mut volumes = NodeVolumes {
            cache,
            node,
            inventory: node.and_then(Inventory::current),
            pods_by_volume: BTreeMap::new(),
            now,
        };
        for pod in cache
            .pods_on(&object_ref.name)
            .filter(|pod| !pods::is_terminated(pod))
        {
            for used in mounts::pod_volumes(cache, pod) {
                // A pod with a `nodeName` can be on any node, but its claim is not mounted there.
                if used.sharing == Sharing::Claim
                    && VolumeRecord::provisioned(cache, &used.volume)
                        .is_some_and(|copy| copy.node != object_ref.name)
                {
                    continue;
                }
                volumes
                    .pods_by_volume
                    .entry(used.volume.clone())
                    .or_default()
                    .push((used, pod));
            }
        }
        let mut decision = Decision::default();
        volumes.adopt(&mut decision);
        volumes.release_missing(&mut decision);
        volumes.finish_restore(&mut decision);
        for record in VolumeRecord::all(cache).filter(|record| record.node == object_ref.name) {
            if volumes.replace_lost(record, &mut decision) {
                continue;
            }
            // Only one write per object, because each is guarded by the cached resource version.
            let change = remove_duplicate(cache, record)
                .or_else(|| volumes.advance_move(record, &mut decision))
                .or_else(|| volumes.update(record))
                .or_else(|| volumes.delete_stale(record, &mut decision))
                .or_else(|| sync_phase_and_claim(cache, record));
            if let Some((action, cause)) = change {
                decision.push(action, cause);
            }
        }
        decision
    }
}

/// A write and its cause.
type PendingWrite = Option<(Action, &'static str)>;

/// One node's volume inventory and pods.
struct NodeVolumes<'w> {
    cache: &'w Cache,
    node: Option<&'w Node>,
    inventory: Option<Inventory>,
    /// The pods on the node, by the volumes that they mount.
    pods_by_volume: BTreeMap<String, Vec<(VolumeUse, &'w Pod)>>,
    now: Time,
}

impl NodeVolumes<'_> {
    fn pods_using(&self, volume: &str) -> &[(VolumeUse, &Pod)] {
        self.pods_by_volume.get(volume).map_or(&[], Vec::as_slice)
    }

    fn reported_project(&self, volume: &str) -> Option<&str> {
        self.inventory
            .as_ref()?
            .volumes
            .get(volume)
            .map(String::as_str)
    }

    /// The state that follows from the pods on the node.
    fn state(&self, volume: &str) -> VolumeState {
        let states = self
            .pods_using(volume)
            .iter()
            .map(|(used, _)| match used.sharing {
                Sharing::PerNode => VolumeState::PerNode,
                _ => VolumeState::Bound,
            });
        states.min().unwrap_or(VolumeState::Available)
    }

    fn adopt(&self, decision: &mut Decision) {
        let Some(node) = self.node else { return };
        let mounted = self
            .pods_by_volume
            .iter()
            .map(|(volume, users)| (volume, &users[0].0.project));
        let reported = self
            .inventory
            .iter()
            .flat_map(|inventory| &inventory.volumes);
        for (volume, project) in BTreeMap::from_iter(mounted.chain(reported)) {
            if VolumeRecord::find(self.cache, volume, node.name()).is_none()
                && !self.is_missing(volume)
            {
                let action = record::put(self.cache, volume, project, node, self.state(volume));
                decision.push(action, "volume exists on the node");
            }
        }
    }

    /// Removes volumes whose records are gone from the node's `missing` list, so that it may create them
    /// again.
    fn release_missing(&self, decision: &mut Decision) {
        let Some((node, inventory)) = self.node.zip(self.inventory.as_ref()) else {
            return;
        };
        let mut next = inventory.clone();
        next.missing
            .retain(|volume| VolumeRecord::find(self.cache, volume, node.name()).is_some());
        if next != *inventory {
            let patch =
                json!({ "metadata": { "annotations": { ANNOTATION: ANNOTATION.encode(&next) } } });
            let action = Action::patch(Ref::new::<Node>("", node.name()), node, patch);
            decision.push(action, "missing volume is no longer needed");
        }
    }

    fn is_restoring(&self) -> bool {
        self.node
            .is_some_and(|node| node.annotations().contains_key(RETAINED))
    }

    /// Allows prunes and new pods on the node again once each of its volumes is used or kept, and it is known
    /// which of them may be outdated.
    fn finish_restore(&self, decision: &mut Decision) {
        let Some((node, inventory)) = self.node.zip(self.inventory.as_ref()) else {
            return;
        };
        let is_safe = |volume: &String| {
            let record = VolumeRecord::find(self.cache, volume, node.name());
            !self.pods_using(volume).is_empty()
                || record.is_some_and(|record| !record.annotation(RETAINED).is_empty())
        };
        // Replacing an unreadable list would let pods start on the volumes in it. Their node reports the error.
        let Ok(previous) = CONFLICTS.get(node) else {
            return;
        };
        let mut conflicts = Conflicts::new();
        for record in VolumeRecord::all(self.cache)
            .filter(|record| record.node == node.name() && record.is_restored())
        {
            decision.schedule_requeue(self.now.plus(SEARCH_INTERVAL));
            // Once the outdated copy is removed, a pod that is still here would start on an empty volume.
            let unchanged = previous
                .as_ref()
                .and_then(|previous| previous.get(record.volume))
                .filter(|_| self.is_lost(record));
            if self
                .pods_using(record.volume)
                .iter()
                .any(|(used, _)| used.sharing.has_one_copy())
                && let Some(newer) =
                    newer_copy(self.cache, record).or(unchanged.map(String::as_str))
            {
                conflicts.insert(record.volume.to_owned(), newer.to_owned());
            }
        }
        if self.is_restoring()
            && (unconfirmed_node(self.cache).is_some() || !inventory.volumes.keys().all(is_safe))
        {
            decision.schedule_requeue(self.now.plus(SEARCH_INTERVAL));
            return;
        }
        let conflicts = (!conflicts.is_empty()).then(|| json!(conflicts).to_string());
        if self.is_restoring() || node.annotations().get(CONFLICTS.name) != conflicts.as_ref() {
            let patch =
                json!({ "metadata": { "annotations": { RETAINED: null, CONFLICTS: conflicts } } });
            let action = Action::patch(Ref::new::<Node>("", node.name()), node, patch);
            decision.push(action, "node has reported after the restore");
        }
    }

    fn is_missing(&self, volume: &str) -> bool {
        self.inventory
            .as_ref()
            .is_some_and(|inventory| inventory.missing.contains(volume))
    }

    /// Binds another copy if this one is lost and has a successor. Returns whether it does.
    fn replace_lost(&self, record: VolumeRecord<'_>, decision: &mut Decision) -> bool {
        let may_have_moved = record.is_provisioned || record.is_restored();
        if !may_have_moved || record.state() != VolumeState::Bound || !self.is_lost(record) {
            return false;
        }
        if record.is_restored() {
            decision.schedule_requeue(self.now.plus(SEARCH_INTERVAL));
        }
        // These pods cannot start here, and without the record their node would create an empty volume.
        let users = self.pods_using(record.volume).iter().map(|(_, pod)| *pod);
        let stuck = Vec::from_iter(users.filter(|pod| pod.controller().is_some()));
        // The replacement of a pod that bypasses the scheduler would be deleted in turn, without end.
        for pod in stuck
            .iter()
            .filter(|pod| !pod.is_terminating() && !has_fixed_node(self.cache, pod))
        {
            let target = Ref::new::<Pod>(pod.namespace(), pod.name());
            decision.push(Action::delete(target, *pod), "volume is not on the node");
        }
        let Some(node) = successor(self.cache, record).filter(|_| stuck.is_empty()) else {
            return false;
        };
        decision.operations.push(Operation {
            actions: record.switch_to(self.cache, node, VolumeState::Released, None),
            cause: format!("volume is on node {}", node.name()),
            event: None,
        });
        true
    }

    /// [`VolumeRecord::is_lost`], without parsing the inventory again.
    fn is_lost(&self, record: VolumeRecord<'_>) -> bool {
        record.node_status(self.cache) == NodeStatus::Removed
            || self
                .inventory
                .as_ref()
                .is_some_and(|inventory| record.is_missing_from(inventory))
    }

    fn advance_move(&self, record: VolumeRecord<'_>, decision: &mut Decision) -> PendingWrite {
        // An unreadable lease stays, and keeps protecting the volume.
        let lease = or_warn(record.move_lease())?;
        if self.now >= lease.expires {
            return Some((
                record.with_move(record.state(), None),
                "volume move was interrupted",
            ));
        }
        decision.schedule_requeue(lease.expires);
        if lease.phase != MovePhase::Stopping {
            return None;
        }
        let users = self.pods_using(record.volume);
        for (_, pod) in users.iter().filter(|(_, pod)| !pod.is_terminating()) {
            let target = Ref::new::<Pod>(pod.namespace(), pod.name());
            decision.push(Action::delete(target, *pod), "volume is being moved");
        }
        let stopped = MoveLease {
            phase: MovePhase::Stopped,
            ..lease
        };
        let action = record.with_move(record.state(), Some(&stopped));
        users
            .is_empty()
            .then_some((action, "no task uses the volume"))
    }

    fn update(&self, record: VolumeRecord<'_>) -> PendingWrite {
        let state = match (record.state(), self.state(record.volume)) {
            (VolumeState::Available, used) | (VolumeState::PerNode, used @ VolumeState::Bound) => {
                used
            }
            // The task of a global service has its own copy, regardless of the earlier state.
            (VolumeState::Obsolete, used @ VolumeState::PerNode) => used,
            (state, _) => state,
        };
        let mut annotations = Vec::new();
        if let Some((node, project)) = self.node.zip(self.reported_project(record.volume)) {
            annotations.extend([
                (NODE_UID, node.uid()),
                (REPORTED, "true"),
                (PROJECT, project),
            ]);
            if record.is_restored()
                && !self.cache.nodes.all().any(|node| is_unconfirmed(node))
                && newer_copy(self.cache, record).is_none()
            {
                annotations.push((RESTORED, ""));
            }
        }
        if !self.pods_using(record.volume).is_empty() {
            annotations.push((RETAINED, ""));
        } else if self.is_restoring() {
            annotations.push((RETAINED, "true"));
        }
        annotations.retain(|(key, value)| record.annotation(key) != *value);
        let differs = state != record.state() || !annotations.is_empty();
        differs.then(|| {
            (
                record.patch(state, &annotations),
                "volume exists on the node",
            )
        })
    }

    fn delete_stale(&self, record: VolumeRecord<'_>, decision: &mut Decision) -> PendingWrite {
        let state = record.state();
        if record.is_provisioned {
            return None;
        }
        if self.is_lost(record) {
            let is_needed = matches!(state, VolumeState::Bound | VolumeState::Available);
            return (!is_needed).then(|| (record.delete(), "volume data is lost"));
        }
        let node = self.node?;
        if !self.inventory.as_ref()?.lacks(record.volume)
            || !self.pods_using(record.volume).is_empty()
        {
            return None;
        }
        if record.is_reported() || state == VolumeState::Available {
            return Some((record.delete(), "volume was removed on its node"));
        }
        // The node may be about to create it, or may have died before it could report it.
        let deadline = record.object.created().plus(RESERVATION_TIMEOUT);
        let is_moving = VolumeRecord::copies_of(self.cache, record.volume)
            .iter()
            .any(|copy| copy.is_moving());
        let is_awaited = || {
            self.cache.pods.all().any(|pod| {
                pods::node(pod).is_none()
                    && pod
                        .spec
                        .as_ref()
                        .is_some_and(|spec| matches_node_affinity(spec, node))
                    && mounts::uses_volume(self.cache, pod, record.volume)
            })
        };
        if self.now < deadline
            || is_moving
            || !is_node_ready(node)
            || is_claimed(state) && is_awaited()
        {
            decision.schedule_requeue(if self.now < deadline {
                deadline
            } else {
                self.now.plus(RESERVATION_TIMEOUT)
            });
            return None;
        }
        Some((record.delete(), "volume was never created"))
    }
}

/// A leader of release 0.2.0 gives a provisioned volume a second record when its node lists it.
fn remove_duplicate(cache: &Cache, record: VolumeRecord<'_>) -> PendingWrite {
    let provisioned = VolumeRecord::provisioned(cache, record.volume)?;
    (!record.is_provisioned && provisioned.node == record.node)
        .then(|| (record.delete(), "volume belongs to a claim"))
}

/// Derives the phase and the claim from the state.
fn sync_phase_and_claim(cache: &Cache, record: VolumeRecord<'_>) -> PendingWrite {
    if record.is_provisioned {
        return None;
    }
    let phase = match record.state() {
        VolumeState::Bound | VolumeState::PerNode => "Bound",
        VolumeState::Available => "Available",
        VolumeState::Released | VolumeState::Obsolete => "Released",
    };
    let object = record.object;
    if object
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref())
        != Some(phase)
    {
        let action = Action::status(record.target(), object, json!({ "phase": phase }));
        return Some((action, "volume state changed"));
    }
    let target = Ref::new::<PersistentVolumeClaim>(CLAIM_NAMESPACE, object.name());
    let is_bound = |claim: &PersistentVolumeClaim| {
        claim
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref())
            == Some("Bound")
    };
    let action = match (
        cache.claims.get(CLAIM_NAMESPACE, object.name()),
        is_claimed(record.state()),
    ) {
        (None, true) => Action::Create {
            target,
            object: json!(record.claim()),
        },
        (Some(claim), true) if !is_bound(claim) => {
            Action::status(target, &**claim, record::bound_status())
        }
        (Some(claim), false) if !claim.is_terminating() => Action::delete(target, &**claim),
        _ => return None,
    };
    Some((action, "sync the claim with its volume"))
}
