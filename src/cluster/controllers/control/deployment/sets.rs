//! A Deployment's ReplicaSets: finds the current one, numbers the revisions, creates new sets and prunes old
//! ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use orc_kube::selector::Labels;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec, Operation};
use orc_reconcile::reference::Ref;
use orc_reconcile::templates::{POD_TEMPLATE_HASH, REVISION, without_hash};
use orc_reconcile::{names, pods};
use orc_swarm::keys::is_orc_annotation;
use serde_json::{Map, Value, json};

use crate::control::ownership::controller_reference;
use crate::control::replica_set::{DESIRED_REPLICAS, desired_replicas};
use crate::control::rollout::bounds;
use crate::control::workload::is_service;

pub(super) const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// The maximum length of that annotation. The oldest revisions are dropped from it.
const MAX_HISTORY_BYTES: usize = 2000;
pub(crate) const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
/// The annotations that are not copied from a Deployment to its ReplicaSets.
const UNINHERITED_ANNOTATIONS: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    "deprecated.deployment.rollback.to",
];

/// A Deployment with its ReplicaSets.
pub(crate) struct Rollout<'w> {
    pub(crate) object_ref: &'w Ref,
    pub(crate) deployment: &'w Deployment,
    pub(crate) spec: &'w DeploymentSpec,
    /// The set with the current template.
    pub(crate) new: Option<&'w Arc<ReplicaSet>>,
    /// All others, oldest first.
    pub(crate) old: Vec<&'w Arc<ReplicaSet>>,
}

impl<'w> Rollout<'w> {
    pub(crate) fn new(
        object_ref: &'w Ref,
        deployment: &'w Deployment,
        spec: &'w DeploymentSpec,
        mut sets: Vec<&'w Arc<ReplicaSet>>,
    ) -> Self {
        sets.sort_by_key(|set| (set.created(), set.name().to_owned()));
        let template = normalized(Some(&spec.template));
        let new = sets.iter().position(|set| {
            let set_template = set.spec.as_ref().and_then(|spec| spec.template.as_ref());
            normalized(set_template) == template
        });
        let new = new.map(|at| sets.remove(at));
        Self {
            object_ref,
            deployment,
            spec,
            new,
            old: sets,
        }
    }

    pub(crate) fn replicas(&self) -> i32 {
        self.spec.replicas.unwrap_or(1)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.spec.paused == Some(true)
    }

    pub(crate) fn is_recreate(&self) -> bool {
        let strategy = self.spec.strategy.as_ref();
        strategy.and_then(|s| s.type_.as_deref()) == Some("Recreate")
    }

    /// `maxSurge` and `maxUnavailable` as pod counts.
    pub(crate) fn bounds(&self) -> (i32, i32) {
        if self.is_recreate() {
            return (0, 0);
        }
        let strategy = self.spec.strategy.as_ref();
        let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
        let surge = rolling.and_then(|r| r.max_surge.as_ref());
        let unavailable = rolling.and_then(|r| r.max_unavailable.as_ref());
        bounds(self.replicas(), surge, unavailable, "25%")
    }

    /// All ReplicaSets, the new one last.
    pub(crate) fn all(&self) -> impl Iterator<Item = &'w Arc<ReplicaSet>> {
        self.old.iter().copied().chain(self.new)
    }

    /// Whether `spec.replicas` changed after the sets were last scaled.
    pub(crate) fn was_scaled(&self) -> bool {
        let mut active = self.all().filter(|set| desired_replicas(set) > 0);
        active.any(|set| {
            let desired = parse_annotation(set.annotations(), DESIRED_REPLICAS);
            desired.is_some_and(|desired| desired != self.replicas())
        })
    }

    /// Updates the new set's revision, annotations and `minReadySeconds`, and then the Deployment's revision.
    pub(crate) fn sync_revision(&self, decision: &mut Decision) {
        let Some(new) = self.new else { return };
        let next = self.next_revision();
        let current = revision_of(new);
        let mut changes = Map::new();
        for (key, value) in self.inherited_annotations() {
            if new.annotations().get(key) != Some(value) {
                changes.insert(key.clone(), json!(value));
            }
        }
        if current < next {
            changes.insert(REVISION.to_owned(), json!(next.to_string()));
            if current > 0 {
                let before = new.annotations().get(REVISION_HISTORY);
                let history = before.map_or(current.to_string(), |old| format!("{old},{current}"));
                let mut kept = history.as_str();
                while kept.len() > MAX_HISTORY_BYTES {
                    kept = kept.split_once(',').map_or("", |(_, rest)| rest);
                }
                changes.insert(REVISION_HISTORY.to_owned(), json!(kept));
            }
        }
        let target = Ref::new::<ReplicaSet>(new.namespace(), new.name());
        let mut patch = Map::new();
        if !changes.is_empty() {
            patch.insert("metadata".to_owned(), json!({ "annotations": changes }));
        }
        let min_ready = self.spec.min_ready_seconds.unwrap_or(0);
        let set_min_ready = new.spec.as_ref().and_then(|spec| spec.min_ready_seconds);
        if set_min_ready.unwrap_or(0) != min_ready {
            patch.insert("spec".to_owned(), json!({ "minReadySeconds": min_ready }));
        }
        if !patch.is_empty() {
            decision.push(
                Action::patch(target, &**new, patch.into()),
                "latest revision",
            );
            return;
        }
        let revision = current.max(next).to_string();
        if self.deployment.annotations().get(REVISION) != Some(&revision) {
            let patch = json!({ "metadata": { "annotations": { REVISION: revision } } });
            let action = Action::patch(self.object_ref.clone(), self.deployment, patch);
            decision.push(action, format!("{} is the newest replica set", new.name()));
        }
    }

    /// Creates the ReplicaSet for the current template, or increments `collisionCount` if its name is taken.
    pub(crate) fn create_new(&self, cache: &Cache, size: i32, decision: &mut Decision) {
        let collisions = self
            .deployment
            .status
            .as_ref()
            .and_then(|s| s.collision_count);
        let hash = names::short_hash(&self.spec.template, collisions).unwrap_or_default();
        let name = format!("{}-{hash}", names::truncate(&self.object_ref.name, 240));
        if cache
            .replica_sets
            .get(&self.object_ref.namespace, &name)
            .is_some()
        {
            let status = json!({ "collisionCount": collisions.unwrap_or(0) + 1 });
            let action = Action::status(self.object_ref.clone(), self.deployment, status);
            decision.push(action, format!("name collision with replica set {name}"));
            return;
        }
        let target = Ref::new::<ReplicaSet>(&self.object_ref.namespace, &name);
        let object = self.build_replica_set(&name, &hash, size);
        let event = self.scaling_event(format!("Scaled up replica set {name} from 0 to {size}"));
        decision.operations.push(Operation {
            actions: vec![Action::Create { target, object }],
            cause: "new template".to_owned(),
            event: (size > 0).then_some(event),
        });
    }

    fn build_replica_set(&self, name: &str, hash: &str, size: i32) -> Value {
        let mut template = self.spec.template.clone();
        let meta = template.metadata.get_or_insert_default();
        let labels = meta.labels.get_or_insert_default();
        labels.insert(POD_TEMPLATE_HASH.to_owned(), hash.to_owned());
        let mut selector = self.spec.selector.clone();
        let match_labels = selector.match_labels.get_or_insert_default();
        match_labels.insert(POD_TEMPLATE_HASH.to_owned(), hash.to_owned());
        let mut annotations: BTreeMap<String, String> = self
            .inherited_annotations()
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        annotations.insert(REVISION.to_owned(), self.next_revision().to_string());
        annotations.extend(self.size_annotations());
        json!({
            "apiVersion": "apps/v1",
            "kind": "ReplicaSet",
            "metadata": {
                "name": name,
                "namespace": self.object_ref.namespace,
                "labels": labels,
                "annotations": annotations,
                "ownerReferences": [controller_reference(self.object_ref, self.deployment)],
            },
            "spec": {
                "replicas": size,
                "minReadySeconds": self.spec.min_ready_seconds.unwrap_or(0),
                "selector": selector,
                "template": template,
            },
        })
    }

    /// Deletes the empty old sets beyond `revisionHistoryLimit`. They stay until the rollout is complete or
    /// paused, because it may yet be undone. A service is rolled back from its previous spec instead.
    pub(crate) fn prune_history(&self, decision: &mut Decision) {
        let status = self.deployment.status.clone().unwrap_or_default();
        let counts = [
            status.replicas,
            status.updated_replicas,
            status.available_replicas,
        ];
        let is_complete = counts.map(Option::unwrap_or_default) == [self.replicas(); 3]
            && status.observed_generation >= Some(self.deployment.generation());
        if !is_complete && !self.is_paused() && !is_service(self.deployment) {
            return;
        }
        let limit = usize::try_from(self.spec.revision_history_limit.unwrap_or(10)).unwrap_or(0);
        let empty = |set: &&&Arc<ReplicaSet>| {
            let status = set.status.as_ref();
            desired_replicas(set) == 0
                && status.is_none_or(|status| status.replicas == 0)
                && status.and_then(|s| s.observed_generation).unwrap_or(0) >= set.generation()
                && !set.is_terminating()
        };
        let mut prunable: Vec<_> = self.old.iter().filter(empty).collect();
        prunable.sort_by_key(|set| revision_of(set));
        let surplus = prunable.len().saturating_sub(limit);
        for set in &prunable[..surplus] {
            let target = Ref::new::<ReplicaSet>(set.namespace(), set.name());
            decision.push(
                Action::delete(target, &****set),
                format!("revision history limit is {limit}"),
            );
        }
    }

    /// The `desired-replicas` and `max-replicas` annotations.
    pub(crate) fn size_annotations(&self) -> [(String, String); 2] {
        let max_total = self.replicas() + self.bounds().0;
        [
            (DESIRED_REPLICAS.to_owned(), self.replicas().to_string()),
            (MAX_REPLICAS.to_owned(), max_total.to_string()),
        ]
    }

    /// A `ScalingReplicaSet` event for the Deployment.
    pub(crate) fn scaling_event(&self, message: String) -> EventSpec {
        EventSpec::normal(
            self.object_ref,
            self.deployment,
            "ScalingReplicaSet",
            message,
        )
    }

    /// The revision of the new set: one more than the highest old one.
    fn next_revision(&self) -> i64 {
        let old = self.old.iter();
        let highest = old.map(|set| revision_of(set)).max();
        highest.unwrap_or(0).saturating_add(1)
    }

    fn inherited_annotations(&self) -> impl Iterator<Item = (&String, &String)> {
        let all = self.deployment.annotations().iter();
        all.filter(|(key, _)| {
            !UNINHERITED_ANNOTATIONS.contains(&key.as_str()) && !is_orc_annotation(key)
        })
    }
}

/// Whether any pod of an old ReplicaSet has not terminated yet.
pub(crate) fn old_pods_remain(cache: &Cache, rollout: &Rollout<'_>) -> bool {
    let pods = rollout
        .old
        .iter()
        .flat_map(|set| cache.dependents(set.uid()));
    let mut pods = pods.filter_map(|target| cache.pods.get(&target.namespace, &target.name));
    pods.any(|pod: &Arc<Pod>| !pods::is_terminated(pod))
}

pub(crate) fn parse_annotation(annotations: &Labels, key: &str) -> Option<i32> {
    annotations.get(key)?.parse().ok()
}

/// A template in normalized form, for comparison. Templates that differ only in empty values, or in defaults
/// that earlier releases stored, need no rollout.
pub(super) fn normalized(template: Option<&PodTemplateSpec>) -> Value {
    fn drop_empty(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|_, field| {
                    field != "" && field.as_array().is_none_or(|items| !items.is_empty())
                });
                // An empty label value is significant.
                fields
                    .iter_mut()
                    .filter(|(name, _)| !matches!(name.as_str(), "nodeSelector" | "matchLabels"))
                    .for_each(|(_, field)| drop_empty(field));
            }
            Value::Array(items) => items.iter_mut().for_each(drop_empty),
            _ => {}
        }
    }
    let mut template = json!(without_hash(template));
    if let Some(spec) = template.get_mut("spec") {
        orc_kube::kinds::default_pod(spec);
        drop_empty(spec);
    }
    template
}

fn revision_of(set: &ReplicaSet) -> i64 {
    let text = set.annotations().get(REVISION);
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}
