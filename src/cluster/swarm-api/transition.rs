//! Plans the actions that take a service from one spec to another. Performs no I/O.
//!
//! An update, a manual rollback and the automatic rollback after a failed update differ only in the
//! annotations that they leave on the workload.

use orc_base::Result;
use orc_host::swarm::{UpdatePolicy, UpdateStatus};
use orc_kube::Object;
use orc_reconcile::operation::Action;
use orc_swarm::keys::{APPLIED, IDLE_REPLICAS, PREVIOUS, UPDATE};
use orc_swarm::lower::strategy::strategy;
use serde_json::{Value, json};

use crate::applied::Applied;
use crate::merge::merge;
use crate::plan::{patch_if_changed, plan_changes};
use crate::view::idle_replicas;

/// A change from the last applied spec of a service to a new one.
#[derive(Debug)]
pub struct Transition<'a> {
    pub from: &'a Applied,
    pub to: &'a Applied,
    /// The spec that a later rollback returns to.
    pub previous: Option<&'a Applied>,
    /// The update status to record.
    pub update: Option<UpdateStatus>,
}

impl Transition<'_> {
    /// `workload` and `service_objects` are the service's live objects.
    pub fn actions(&self, workload: &Object, service_objects: &[Object]) -> Result<Vec<Action>> {
        let service_objects: Vec<&Object> = service_objects.iter().collect();
        let mut actions = plan_changes(
            &service_objects,
            secondary_objects(self.from),
            secondary_objects(self.to),
        )?;
        let live = Value::Object(workload.as_map().clone());
        let null = Value::Null;
        let (from, to) = (
            self.from.objects.first().unwrap_or(&null),
            self.to.objects.first().unwrap_or(&null),
        );
        let mut desired = merge(from, to, &live);
        resume(&mut desired, to);
        // An update wakes an idle service, and a request must not wake one that was explicitly scaled to
        // zero.
        if idle_replicas(workload).is_some() {
            desired["spec"]["replicas"] = to["spec"]["replicas"].clone();
            set_annotation(&mut desired, IDLE_REPLICAS.name, None);
        }
        set_annotation(&mut desired, APPLIED, Some(self.to.to_text()?));
        let previous = self.previous.map(Applied::to_text).transpose()?;
        set_annotation(&mut desired, PREVIOUS, previous);
        let update = self.update.as_ref().map(serde_json::to_string);
        set_annotation(&mut desired, UPDATE.name, update.transpose()?);
        actions.extend(patch_if_changed(workload, &live, &desired)?);
        Ok(actions)
    }

    /// Whether the transition replaces the tasks.
    pub(crate) fn replaces_tasks(&self) -> bool {
        let template = |applied: &Applied| {
            let workload = applied.objects.first();
            workload.map(|workload| workload["spec"]["template"].clone())
        };
        template(self.from) != template(self.to)
    }
}

/// All objects except the workload.
fn secondary_objects(applied: &Applied) -> &[Value] {
    applied.objects.get(1..).unwrap_or_default()
}

/// Resumes a rollout that a failure has paused.
fn resume(workload: &mut Value, to: &Value) {
    if let Some(spec) = workload["spec"].as_object_mut() {
        spec.remove("paused");
    }
    let strategy = &to["spec"]["updateStrategy"];
    if !strategy.is_null() {
        workload["spec"]["updateStrategy"] = strategy.clone();
    }
}

/// Sets an annotation on an object, or removes it for `None`.
pub fn set_annotation(object: &mut Value, key: &str, text: Option<String>) {
    match text {
        Some(text) => object["metadata"]["annotations"][key] = json!(text),
        None => {
            if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
                annotations.remove(key);
            }
        }
    }
}

/// Replaces the workload's update strategy with `policy`, which is that of the rollback.
pub fn with_update_policy(mut applied: Applied, policy: &UpdatePolicy) -> Applied {
    if let Some(workload) = applied.objects.first_mut() {
        for field in ["strategy", "updateStrategy"] {
            if !workload["spec"][field].is_null() {
                workload["spec"][field] = strategy(policy);
            }
        }
    }
    applied
}
