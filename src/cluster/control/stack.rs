//! Namespaces that were made for stacks: they go with the last thing in them.
//!
//! An empty one is marked first and goes a while later, so that a stack that is deployed anew at once finds
//! its place. Whoever makes something in it takes the mark away, and a deletion that comes too late is
//! refused because the namespace has changed.

use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, ServiceAccount};
use orc_base::Time;
use serde_json::json;

use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::object::Facts;
use crate::operation::{Action, Decision, Dependents, Guard};
use crate::reference::{Kind, Ref};
use orc_swarm::keys::{EMPTY, MADE};

/// How long an empty namespace stays.
const STAY: Duration = Duration::from_secs(10);

/// The rule.
#[derive(Debug, Default)]
pub struct Stacks;

impl Controller for Stacks {
    fn name(&self) -> &'static str {
        "stack-controller"
    }

    fn concerns(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let name = match change.target.kind == Kind::of::<Namespace>() {
            true => &change.target.name,
            false => &change.target.namespace,
        };
        let namespace = cache.namespaces.get("", name);
        let made = namespace.is_some_and(|own| own.annotations().contains_key(MADE));
        let target = made.then(|| Ref::to::<Namespace>("", name));
        target.into_iter().collect()
    }

    fn decide(&self, cache: &Cache, me: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(namespace) = cache.namespaces.get("", &me.name) else {
            return decision;
        };
        if namespace.is_leaving() {
            return decision;
        }
        let since = namespace.annotations().get(EMPTY);
        let since = since.and_then(|text| text.parse::<Time>().ok());
        let mark = |text: Option<String>| {
            let patch = json!({ "metadata": { "annotations": { EMPTY: text } } });
            Action::patch(me.clone(), &**namespace, patch)
        };
        match (is_empty(cache, me), since) {
            (false, None) => {}
            (false, Some(_)) => decision.push(mark(None), "namespace is not empty"),
            (true, None) => decision.push(mark(Some(now.to_string())), "namespace is empty"),
            (true, Some(since)) if now < since.plus(STAY) => decision.look_again(since.plus(STAY)),
            (true, Some(_)) => {
                let action = Action::Delete {
                    target: me.clone(),
                    guard: Guard::unchanged(&**namespace),
                    grace_s: None,
                    dependents: Dependents::Background,
                    disruption: None,
                    gone: Vec::new(),
                };
                decision.push(action, "stack was removed");
            }
        }
        decision
    }
}

/// Whether there is nothing but what every namespace has.
fn is_empty(cache: &Cache, me: &Ref) -> bool {
    let furniture = |target: &Ref| {
        target.kind == Kind::of::<ServiceAccount>() && target.name == "default"
            || target.kind == Kind::of::<ConfigMap>() && target.name == "kube-root-ca.crt"
    };
    cache.inside(&me.name).all(|(target, _)| furniture(target))
}
