//! Deletes the custom resources of a deleted CustomResourceDefinition, and then removes its finalizer.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use orc_base::Time;
use orc_kube::custom::CLEANUP_FINALIZER;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};
use serde_json::json;

use crate::control::Controller;

/// The CRD finalizer controller.
#[derive(Debug, Default)]
pub struct CrdFinalizer;

impl Controller for CrdFinalizer {
    fn name(&self) -> &'static str {
        "crd-finalizer"
    }

    fn affected(&self, _: &Cache, change: &Change) -> Vec<Ref> {
        match change.target.kind.custom {
            Some(kind) if change.after.is_none() => vec![Ref::new::<CustomResourceDefinition>(
                "",
                &kind.group_resource(),
            )],
            _ if change.target.kind == Kind::of::<CustomResourceDefinition>() => {
                vec![change.target.clone()]
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(definition) = cache.metadata(object_ref).filter(|metadata| {
            metadata.is_terminating() && metadata.has_finalizer(CLEANUP_FINALIZER)
        }) else {
            return decision;
        };
        if let Some(kind) = cache.crd_kinds.get(&object_ref.name).copied() {
            for (target, metadata) in cache
                .of_kind(kind)
                .filter(|(_, metadata)| !metadata.is_terminating())
            {
                decision.push(
                    Action::delete(target.clone(), &**metadata),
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
            decision.push(
                Action::DeleteCollection { target },
                "its definition is being deleted",
            );
        }
        let rest: Vec<_> = definition
            .meta
            .finalizers
            .iter()
            .flatten()
            .filter(|name| *name != CLEANUP_FINALIZER)
            .collect();
        decision.push(
            Action::patch(
                object_ref.clone(),
                &**definition,
                json!({ "metadata": { "finalizers": rest } }),
            ),
            "no objects remain",
        );
        decision
    }
}
