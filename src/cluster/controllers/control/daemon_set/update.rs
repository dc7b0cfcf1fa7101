//! The rolling update of a DaemonSet.

use k8s_openapi::api::apps::v1::RollingUpdateDaemonSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_reconcile::cache::Cache;
use orc_reconcile::operation::Decision;
use orc_reconcile::pods;

use super::placement::pin_to_node;
use super::{DaemonSetState, NodePods};
use crate::control::replacement::{self, Feasibility};
use crate::control::rollout::resolve;
use crate::control::workload::is_service;

const OUTDATED: &str = "outdated template";

impl<'w> DaemonSetState<'w> {
    /// Replaces the pods of older templates.
    pub(super) fn rolling_update(&self, cache: &Cache, decision: &mut Decision) -> Feasibility {
        if self.is_on_delete() {
            return Ok(());
        }
        match self.max_surge() {
            0 => self.update_without_surge(cache, decision)?,
            surge => self.update_with_surge(cache, surge, decision),
        }
        Ok(())
    }

    pub(super) fn max_surge(&self) -> usize {
        if self.is_on_delete() {
            return 0;
        }
        self.limit(|rolling| rolling.max_surge.as_ref())
    }

    fn is_on_delete(&self) -> bool {
        let strategy = self.spec.update_strategy.as_ref();
        strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete")
    }

    /// `maxSurge` or `maxUnavailable` as a number of nodes. Unlike those of a Deployment, both round up.
    fn limit(&self, field: fn(&RollingUpdateDaemonSet) -> Option<&IntOrString>) -> usize {
        let strategy = self.spec.update_strategy.as_ref();
        let value = strategy.and_then(|s| field(s.rolling_update.as_ref()?));
        let nodes = self.nodes.values().filter(|n| n.should_run).count();
        let nodes = i32::try_from(nodes).unwrap_or(i32::MAX);
        usize::try_from(value.map_or(0, |value| resolve(value, nodes, true))).unwrap_or(0)
    }

    /// The nodes whose pods the update covers. On one that takes no new pod, an outdated pod is only deleted;
    /// that of a service keeps running.
    fn covered(&self) -> impl Iterator<Item = (&'w str, &NodePods<'w>)> {
        let all = self.nodes.iter().map(|(node, on_node)| (*node, on_node));
        all.filter(|(_, on_node)| on_node.should_run || on_node.may_stay && !is_service(self.set))
    }

    fn old_pod(&self, on_node: &NodePods<'w>) -> Option<&'w Pod> {
        on_node.live().find(|pod| !self.is_new(pod))
    }

    /// The number of nodes that should have an available pod, and have none.
    fn unavailable(&self) -> usize {
        let eligible = self.nodes.values().filter(|n| n.should_run);
        eligible
            .filter(|n| !n.pods.iter().any(|pod| self.is_available(pod)))
            .count()
    }

    /// Deletes old pods within `maxUnavailable`.
    fn update_without_surge(&self, cache: &Cache, decision: &mut Decision) -> Feasibility {
        let (serving, not_serving): (Vec<_>, Vec<_>) = self
            .covered()
            .filter_map(|(node, on_node)| Some((node, self.old_pod(on_node)?)))
            .partition(|(_, pod)| self.is_available(pod));
        for (_, pod) in not_serving {
            self.delete(pod, OUTDATED, decision);
        }
        let limit = self
            .limit(|rolling| rolling.max_unavailable.as_ref())
            .max(1);
        for (node, pod) in serving
            .into_iter()
            .take(limit.saturating_sub(self.unavailable()))
        {
            if self.nodes[node].should_run {
                let mut successor = replacement::successor(pod, &self.spec.template);
                pin_to_node(successor.spec.get_or_insert_default(), node);
                replacement::check(cache, &[pod], &[successor])?;
            }
            self.delete(pod, OUTDATED, decision);
        }
        Ok(())
    }

    /// Starts new pods next to old ones. An old pod is deleted once its replacement is available, or as soon as
    /// that exists if the old one is not ready.
    fn update_with_surge(&self, cache: &Cache, surge: usize, decision: &mut Decision) {
        let mut surging = self
            .covered()
            .filter(|(_, on_node)| on_node.pods.len() > 1)
            .count();
        let is_served = self.unavailable() == 0;
        for (node, on_node) in self.covered() {
            let Some(old) = self.old_pod(on_node) else {
                continue;
            };
            let is_serving = self.is_available(old);
            let is_done = match on_node.live().find(|pod| self.is_new(pod)) {
                Some(new) => self.is_available(new) || !pods::is_ready(old),
                None if !on_node.should_run => is_served || !is_serving,
                // A terminated replacement is deleted first.
                None if on_node.pods.len() > 1 => false,
                None => {
                    if !is_serving || surging < surge {
                        surging += usize::from(is_serving);
                        self.create(cache, node, "surge pod for a rolling update", decision);
                    }
                    false
                }
            };
            if is_done {
                self.delete(old, OUTDATED, decision);
            }
        }
    }
}
