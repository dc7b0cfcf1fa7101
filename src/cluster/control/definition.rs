//! Deletes the objects of a deleted CustomResourceDefinition, and then lets it go.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use orc_base::Time;
use orc_kube::custom::CLEANUP;
use serde_json::json;

use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::object::Facts;
use crate::operation::{Action, Decision};
use crate::reference::{Kind, Ref};

/// The controller.
#[derive(Debug, Default)]
pub struct Definitions;

impl Controller for Definitions {
    fn name(&self) -> &'static str {
        "crd-finalizer"
    }

    fn concerns(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind.custom {
            Some(row) if change.after.is_none() => vec![Ref::to::<CustomResourceDefinition>(
                "",
                &row.group_resource(),
            )],
            _ if change.target.kind == Kind::of::<CustomResourceDefinition>() => {
                vec![change.target.clone()]
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, me: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(definition) = cache
            .seen(me)
            .filter(|seen| seen.is_leaving() && seen.has_finalizer(CLEANUP))
        else {
            return decision;
        };
        if let Some(kind) = cache.definitions.get(&me.name).copied() {
            for (target, seen) in cache.of_kind(kind).filter(|(_, seen)| !seen.is_leaving()) {
                decision.push(
                    Action::delete(target.clone(), &**seen),
                    "its definition is being deleted",
                );
            }
            if cache.of_kind(kind).next().is_some() {
                return decision;
            }
            let target = Ref {
                kind,
                namespace: String::new(),
                name: String::new(),
            };
            decision.push(Action::Sweep { target }, "its definition is being deleted");
        }
        let rest: Vec<_> = definition
            .meta
            .finalizers
            .iter()
            .flatten()
            .filter(|name| *name != CLEANUP)
            .collect();
        decision.push(
            Action::patch(
                me.clone(),
                &**definition,
                json!({ "metadata": { "finalizers": rest } }),
            ),
            "no objects remain",
        );
        decision
    }
}
