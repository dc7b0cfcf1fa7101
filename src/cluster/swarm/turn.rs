//! A service becomes another one: the deeds for it, whoever wants it. Pure.
//!
//! An update, a manual way back and the one that follows a failed update are the same thing with other
//! words on the workload.

use orc_base::Result;
use orc_host::swarm::{UpdatePolicy, UpdateStatus};
use orc_kube::Object;
use serde_json::{Value, json};

use crate::operation::Action;
use crate::swarm::applied::Applied;
use crate::swarm::merge::merge;
use crate::swarm::revise::{change, revise};
use crate::swarm::view::idle_replicas;
use orc_swarm::keys::{APPLIED, IDLE_REPLICAS, PREVIOUS, UPDATE};
use orc_swarm::lower::strategy::strategy;

/// From what a service was made last to what it is to be.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    /// What was made last.
    pub(crate) from: &'a Applied,
    /// What is to be.
    pub(crate) to: &'a Applied,
    /// To what it can go back afterwards.
    pub(crate) previous: Option<&'a Applied>,
    /// How that goes.
    pub(crate) update: Option<UpdateStatus>,
}

impl Turn<'_> {
    /// The deeds. `workload` and `fronts` are its objects as they are.
    pub(crate) fn actions(&self, workload: &Object, fronts: &[Object]) -> Result<Vec<Action>> {
        let fronts: Vec<&Object> = fronts.iter().collect();
        let mut actions = revise(&fronts, rest(self.from), rest(self.to))?;
        let now = Value::Object(workload.as_map().clone());
        let nothing = Value::Null;
        let (from, to) = (
            self.from.objects.first().unwrap_or(&nothing),
            self.to.objects.first().unwrap_or(&nothing),
        );
        let mut wanted = merge(from, to, &now);
        resume(&mut wanted, to);
        // An update wakes an idle service, and no request may wake one that was scaled to zero.
        if idle_replicas(workload).is_some() {
            wanted["spec"]["replicas"] = to["spec"]["replicas"].clone();
            mark(&mut wanted, IDLE_REPLICAS, None);
        }
        mark(&mut wanted, APPLIED, Some(self.to.to_text()?));
        let previous = self.previous.map(Applied::to_text).transpose()?;
        mark(&mut wanted, PREVIOUS, previous);
        let update = self.update.as_ref().map(serde_json::to_string);
        mark(&mut wanted, UPDATE, update.transpose()?);
        actions.extend(change(workload, &now, &wanted)?);
        Ok(actions)
    }

    /// Whether tasks are replaced by it.
    pub(crate) fn replaces_tasks(&self) -> bool {
        let template = |applied: &Applied| {
            let made = applied.objects.first();
            made.map(|made| made["spec"]["template"].clone())
        };
        template(self.from) != template(self.to)
    }
}

/// All but the workload.
fn rest(applied: &Applied) -> &[Value] {
    applied.objects.get(1..).unwrap_or_default()
}

/// What a failure stopped goes on.
fn resume(workload: &mut Value, to: &Value) {
    if let Some(spec) = workload["spec"].as_object_mut() {
        spec.remove("paused");
    }
    let strategy = &to["spec"]["updateStrategy"];
    if !strategy.is_null() {
        workload["spec"]["updateStrategy"] = strategy.clone();
    }
}

/// Puts an annotation on an object, or takes it away.
pub(crate) fn mark(object: &mut Value, key: &str, text: Option<String>) {
    match text {
        Some(text) => object["metadata"]["annotations"][key] = json!(text),
        None => {
            if let Some(all) = object["metadata"]["annotations"].as_object_mut() {
                all.remove(key);
            }
        }
    }
}

/// The same with another course of replacing tasks: that of the way back.
pub(crate) fn paced(mut applied: Applied, policy: &UpdatePolicy) -> Applied {
    if let Some(made) = applied.objects.first_mut() {
        for field in ["strategy", "updateStrategy"] {
            if !made["spec"][field].is_null() {
                made["spec"][field] = strategy(policy);
            }
        }
    }
    applied
}
