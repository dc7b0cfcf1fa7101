//! The StatefulSet controller: one pod per ordinal, with a stable name and its own claims.
//!
//! A pod is replaced only after its object is gone, so two pods never share an identity. With `OrderedReady`,
//! pods are handled one at a time: created from the lowest ordinal up, and deleted from the highest down.

mod claims;

use std::collections::BTreeMap;
use std::ops::Range;

use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, Volume,
};
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::templates::REVISION_HASH;
use orc_reconcile::{names, pods};
use serde_json::json;

use crate::control::Controller;
use crate::control::ownership::{claim_objects, controller_reference};
use crate::control::replacement::{self, Feasibility};
use crate::control::replica_set::owners_of;
use crate::control::revisions::{self, RevisionHistory};
use crate::control::rollout::resolve;
use crate::control::workload::status_patch;

/// The maximum number of pods created in one reconciliation.
const MAX_BURST: usize = 500;
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// The StatefulSet controller.
#[derive(Debug, Default)]
pub struct StatefulSetController;

impl Controller for StatefulSetController {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let Ref {
            kind,
            namespace,
            name,
        } = &change.target;
        if *kind == Kind::of::<StatefulSet>() {
            vec![change.target.clone()]
        } else if *kind == Kind::of::<ControllerRevision>() {
            owners_of(change, Kind::of::<StatefulSet>())
        } else if *kind == Kind::of::<Pod>() || *kind == Kind::of::<PersistentVolumeClaim>() {
            // Matched by name, because a pod or claim of another owner can block the set.
            let stem = name.rsplit_once('-').map_or("", |(stem, _)| stem);
            let sets = cache
                .stateful_sets
                .in_namespace(namespace)
                .filter(|set| stem.ends_with(set.name()));
            sets.map(|set| Ref::new::<StatefulSet>(namespace, set.name()))
                .collect()
        } else {
            Vec::new()
        }
    }

    fn decide(&self, cache: &Cache, set_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let set = cache.stateful_sets.get(&set_ref.namespace, &set_ref.name);
        let Some((set, spec)) = set.and_then(|set| Some((&**set, set.spec.as_ref()?))) else {
            return decision;
        };
        let candidates = cache.owned_or_orphan_pods(set.uid(), &set_ref.namespace);
        let candidates = candidates.filter(|pod| ordinal(&set_ref.name, pod).is_some());
        let owned = claim_objects(set_ref, set, &spec.selector, candidates, &mut decision);
        let hash = names::short_hash(&spec.template, None).unwrap_or_default();
        let history = RevisionHistory {
            object_ref: set_ref,
            owner: set,
            selector: &spec.selector,
            template: &spec.template,
            hash: &hash,
            limit: spec.revision_history_limit,
        };
        let update = history.name();
        let current = set
            .status
            .as_ref()
            .and_then(|status| status.current_revision.as_deref());
        let start = spec
            .ordinals
            .as_ref()
            .and_then(|ordinals| ordinals.start)
            .unwrap_or(0);
        let state = StatefulSetState {
            cache,
            set_ref,
            set,
            spec,
            now,
            ordinals: start..start.saturating_add(spec.replicas.unwrap_or(1)),
            pods: owned
                .iter()
                .filter_map(|pod| Some((ordinal(&set_ref.name, pod)?, &***pod)))
                .collect(),
            current_revision: current
                .filter(|name| cache.revisions.get(&set_ref.namespace, name).is_some())
                .unwrap_or(&update),
            update_revision: &update,
        };
        let mut feasibility = Ok(());
        if !set.is_terminating() {
            let is_used = |entry: &ControllerRevision| {
                entry.name() == state.current_revision
                    || state.count(|pod| revision(pod) == entry.name()) > 0
            };
            history.sync(cache, is_used, &mut decision);
            state.apply_retention(&mut decision);
            if state.scale_up(&mut decision) && state.scale_down(&mut decision) {
                feasibility = state.replace_outdated(&mut decision);
            }
        }
        let conditions = set
            .status
            .as_ref()
            .and_then(|status| status.conditions.as_ref());
        if !replacement::sync_condition(
            feasibility,
            set_ref,
            state.set,
            conditions,
            now,
            &mut decision,
        ) {
            state.write_status(&mut decision);
        }
        decision
    }
}

fn ordinal(set: &str, pod: &Pod) -> Option<i32> {
    let digits = pod.name().strip_prefix(set)?.strip_prefix('-')?;
    digits
        .parse()
        .ok()
        .filter(|number: &i32| *number >= 0 && number.to_string() == digits)
}

fn revision(pod: &Pod) -> &str {
    pod.labels().get(REVISION_HASH).map_or("", String::as_str)
}

struct StatefulSetState<'w> {
    cache: &'w Cache,
    set_ref: &'w Ref,
    set: &'w StatefulSet,
    spec: &'w StatefulSetSpec,
    now: Time,
    /// The ordinals that should have a pod.
    ordinals: Range<i32>,
    pods: BTreeMap<i32, &'w Pod>,
    /// The revision of the last completed rollout, and that of the template.
    current_revision: &'w str,
    update_revision: &'w str,
}

impl StatefulSetState<'_> {
    fn is_ordered(&self) -> bool {
        self.spec.pod_management_policy.as_deref() != Some("Parallel")
    }

    fn available_at(&self, pod: &Pod) -> Option<Time> {
        pods::available_at(pod, self.spec.min_ready_seconds.unwrap_or(0))
    }

    fn is_available(&self, pod: &Pod) -> bool {
        pods::is_active(pod) && self.available_at(pod).is_some_and(|at| at <= self.now)
    }

    fn count(&self, predicate: impl Fn(&Pod) -> bool) -> usize {
        self.pods.values().filter(|pod| predicate(pod)).count()
    }

    /// The lowest ordinal that a rolling update replaces. `None` for `OnDelete`.
    fn partition(&self) -> Option<i32> {
        let strategy = self.spec.update_strategy.as_ref()?;
        let partition = strategy
            .rolling_update
            .as_ref()
            .and_then(|rolling| rolling.partition);
        let first = self.ordinals.start.saturating_add(partition.unwrap_or(0));
        (strategy.type_.as_deref() != Some("OnDelete")).then_some(first)
    }

    /// Creates missing pods and replaces terminated ones. Returns whether the next phase may run.
    fn scale_up(&self, decision: &mut Decision) -> bool {
        let mut missing = 0;
        for ordinal in self.ordinals.clone() {
            match self.pods.get(&ordinal) {
                None if missing == MAX_BURST => return false,
                None => {
                    missing += 1;
                    if self.create_claims(ordinal, decision) {
                        self.create_pod(ordinal, decision);
                    }
                }
                Some(pod) if self.is_available(pod) => {
                    self.restore_labels(ordinal, pod, decision);
                    continue;
                }
                Some(pod) if pod.is_terminating() => {}
                Some(pod) if pods::is_terminated(pod) => {
                    self.delete(pod, "pod terminated", decision);
                }
                Some(_) => _ = self.create_claims(ordinal, decision),
            }
            if self.is_ordered() {
                return false;
            }
        }
        true
    }

    /// Deletes the pods outside the desired ordinals. Returns whether the next phase may run.
    fn scale_down(&self, decision: &mut Decision) -> bool {
        let surplus = || {
            self.pods
                .iter()
                .filter(|(ordinal, _)| !self.ordinals.contains(ordinal))
                .map(|(_, pod)| *pod)
        };
        let first_unavailable = surplus()
            .find(|pod| !self.is_available(pod))
            .map(ResourceExt::name);
        for pod in surplus().rev() {
            let may_delete = !self.is_ordered()
                || self.is_available(pod)
                || first_unavailable == Some(pod.name());
            if may_delete && !pod.is_terminating() {
                self.delete(pod, "scaled down", decision);
            }
            if self.is_ordered() {
                return false;
            }
        }
        true
    }

    /// Replaces outdated pods from the highest ordinal down to the partition, within `maxUnavailable`.
    fn replace_outdated(&self, decision: &mut Decision) -> Feasibility {
        let Some(partition) = self.partition().filter(|first| *first < self.ordinals.end) else {
            return Ok(());
        };
        let rolling = self
            .spec
            .update_strategy
            .as_ref()
            .and_then(|strategy| strategy.rolling_update.as_ref());
        let limit = rolling.and_then(|rolling| rolling.max_unavailable.as_ref());
        let Some(limit) = limit else {
            return self.replace_next(partition, decision);
        };
        let limit = resolve(limit, self.ordinals.end - self.ordinals.start, false).max(1);
        let is_down = |ordinal: &i32| {
            self.pods
                .get(ordinal)
                .is_none_or(|pod| !self.is_available(pod))
        };
        let mut budget =
            (limit as usize).saturating_sub(self.ordinals.clone().filter(is_down).count());
        for (_, pod) in self.pods.range(partition..self.ordinals.end).rev() {
            let is_available = self.is_available(pod);
            if revision(pod) != self.update_revision
                && pods::is_active(pod)
                && (budget > 0 || !is_available)
            {
                if is_available {
                    replacement::check(self.cache, &[*pod], &[self.successor(pod)])?;
                }
                budget -= usize::from(is_available);
                self.delete(pod, "outdated template", decision);
            }
        }
        Ok(())
    }

    /// Replaces the highest outdated pod once all pods above it are available.
    fn replace_next(&self, partition: i32, decision: &mut Decision) -> Feasibility {
        for ordinal in (partition..self.ordinals.end).rev() {
            let Some(pod) = self.pods.get(&ordinal).filter(|pod| pods::is_active(pod)) else {
                break;
            };
            if revision(pod) != self.update_revision {
                if self.is_available(pod) {
                    replacement::check(self.cache, &[*pod], &[self.successor(pod)])?;
                }
                self.delete(pod, "outdated template", decision);
                break;
            }
            if !self.is_available(pod) {
                break;
            }
        }
        Ok(())
    }

    /// The pod that would replace `old`, with the same claims.
    fn successor(&self, old: &Pod) -> Pod {
        let claims = self
            .spec
            .volume_claim_templates
            .as_deref()
            .unwrap_or_default();
        let is_claim = |volume: &Volume| claims.iter().any(|claim| claim.name() == volume.name);
        let mut pod = replacement::successor(old, &self.spec.template);
        let volumes = pod
            .spec
            .get_or_insert_default()
            .volumes
            .get_or_insert_default();
        volumes.retain(|volume| !is_claim(volume));
        let before = old
            .spec
            .iter()
            .flat_map(|spec| spec.volumes.iter().flatten());
        volumes.extend(before.filter(|volume| is_claim(volume)).cloned());
        pod
    }

    fn delete(&self, pod: &Pod, cause: &str, decision: &mut Decision) {
        let action = Action::delete(Ref::new::<Pod>(pod.namespace(), pod.name()), pod);
        decision.push_with_event(action, cause, self.pod_event("Delete", pod.name()));
    }

    /// Restores the labels by which Services select this one pod.
    fn restore_labels(&self, ordinal: i32, pod: &Pod, decision: &mut Decision) {
        if pod
            .labels()
            .get(POD_NAME)
            .is_some_and(|name| name == pod.name())
        {
            return;
        }
        let labels = json!({ POD_NAME: pod.name(), POD_INDEX: ordinal.to_string() });
        let target = Ref::new::<Pod>(pod.namespace(), pod.name());
        let action = Action::patch(target, pod, json!({ "metadata": { "labels": labels } }));
        decision.push_with_event(
            action,
            "identity label is missing",
            self.pod_event("Update", pod.name()),
        );
    }

    fn pod_event(&self, verb: &str, pod: &str) -> EventSpec {
        let message = format!(
            "{verb} Pod {pod} in StatefulSet {} successful",
            self.set_ref.name
        );
        EventSpec::normal(
            self.set_ref,
            self.set,
            &format!("Successful{verb}"),
            message,
        )
    }

    fn pod_name(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.set_ref.name)
    }

    fn create_pod(&self, ordinal: i32, decision: &mut Decision) {
        let target = Ref::new::<Pod>(&self.set_ref.namespace, &self.pod_name(ordinal));
        if self.cache.metadata(&target).is_some() {
            return;
        }
        let earlier = self
            .cache
            .revisions
            .get(&self.set_ref.namespace, self.current_revision);
        let earlier = earlier.filter(|_| self.partition().is_some_and(|first| ordinal < first));
        let (revision, mut template) =
            match earlier.and_then(|earlier| revisions::template(earlier)) {
                Some(template) => (self.current_revision, template),
                None => (self.update_revision, self.spec.template.clone()),
            };
        let spec = template.spec.get_or_insert_default();
        spec.hostname = Some(target.name.clone());
        spec.subdomain = self
            .spec
            .service_name
            .clone()
            .filter(|name| !name.is_empty());
        for (position, (claim, target)) in self.claims(ordinal).enumerate() {
            let volumes = spec.volumes.get_or_insert_default();
            volumes.retain(|volume| volume.name != claim.name());
            let volume = Volume {
                name: claim.name().to_owned(),
                persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                    claim_name: target.name,
                    read_only: None,
                }),
                ..Volume::default()
            };
            volumes.insert(position.min(volumes.len()), volume);
        }
        let prefix = format!("{}-", self.set_ref.name);
        let mut object = pods::from_template(
            &template,
            &target,
            &prefix,
            &controller_reference(self.set_ref, self.set),
        );
        let labels = &mut object["metadata"]["labels"];
        labels[REVISION_HASH] = revision.into();
        labels[POD_NAME] = target.name.as_str().into();
        labels[POD_INDEX] = ordinal.to_string().into();
        let event = self.pod_event("Create", &target.name);
        decision.push_with_event(Action::Create { target, object }, "pod is missing", event);
    }

    fn write_status(&self, decision: &mut Decision) {
        let count_revision =
            |name: &str| self.count(|pod| !pod.is_terminating() && revision(pod) == name);
        let is_ready = |pod: &Pod| pods::phase(pod) == "Running" && pods::is_ready(pod);
        let is_available = |pod: &Pod| is_ready(pod) && self.available_at(pod) <= Some(self.now);
        let (ready, updated) = (self.count(is_ready), count_revision(self.update_revision));
        let is_complete = self.partition().is_some()
            && [self.pods.len(), ready, updated] == [self.ordinals.len(); 3];
        let current = if is_complete {
            self.update_revision
        } else {
            self.current_revision
        };
        let status = json!({
            "observedGeneration": self.set.generation(),
            "replicas": self.pods.len(),
            "readyReplicas": ready,
            "availableReplicas": self.count(is_available),
            "currentReplicas": count_revision(current),
            "updatedReplicas": updated,
            "currentRevision": current,
            "updateRevision": self.update_revision,
            "collisionCount": self.set.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0),
        });
        let explicit = ["availableReplicas", "collisionCount"];
        if let Some(status) = status_patch(&self.set.status, status, &explicit) {
            decision.push(
                Action::status(self.set_ref.clone(), self.set, status),
                "pods changed",
            );
        }
        let times = self.pods.values().filter_map(|pod| self.available_at(pod));
        times
            .filter(|at| *at > self.now)
            .for_each(|at| decision.schedule_requeue(at));
    }
}
