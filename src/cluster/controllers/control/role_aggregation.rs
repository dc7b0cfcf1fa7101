//! Fills a ClusterRole that has an `aggregationRule` with the rules of the roles that it selects.

use k8s_openapi::api::rbac::v1::ClusterRole;
use orc_base::Time;
use orc_kube::selector;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};
use serde_json::json;

use crate::control::Controller;

/// The ClusterRole aggregation controller.
#[derive(Debug, Default)]
pub struct RoleAggregationController;

impl Controller for RoleAggregationController {
    fn name(&self) -> &'static str {
        "clusterrole-aggregation-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        if change.target.kind != Kind::of::<ClusterRole>() {
            return Vec::new();
        }
        let roles = cache
            .cluster_roles
            .all()
            .filter(|role| role.aggregation_rule.is_some());
        roles
            .map(|role| Ref::new::<ClusterRole>("", role.name()))
            .collect()
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let role = cache.cluster_roles.get("", &object_ref.name);
        let Some((role, aggregation)) =
            role.and_then(|role| Some((role, role.aggregation_rule.as_ref()?)))
        else {
            return decision;
        };
        let mut rules = Vec::new();
        for selector in aggregation.cluster_role_selectors.iter().flatten() {
            let others = cache
                .cluster_roles
                .all()
                .filter(|other| other.name() != object_ref.name);
            let selected = others.filter(|other| selector::matches(selector, other.labels()));
            for rule in selected.flat_map(|other| other.rules.iter().flatten()) {
                if !rules.contains(&rule) {
                    rules.push(rule);
                }
            }
        }
        // Ignores the order, so that roles which select each other converge.
        let present = role.rules.as_deref().unwrap_or_default();
        if present.len() != rules.len() || !rules.iter().all(|rule| present.contains(rule)) {
            decision.push(
                Action::patch(object_ref.clone(), &**role, json!({ "rules": rules })),
                "aggregated roles changed",
            );
        }
        decision
    }
}
