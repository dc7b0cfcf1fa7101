//! Counts matching pods per node, for pod affinity and topology spread.
//!
//! Each selector is counted once over all pods, and then updated incrementally as pods are added and removed.
//! Counts are kept by node slot, so relabelling a node does not invalidate them. Terminating pods are not
//! counted.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use orc_kube::selector::Labels;

use crate::pod_info::{PodInfo, PodSelector};

/// Pod counts by node slot.
pub(crate) type SlotCounts = HashMap<usize, i64>;

/// The incrementally maintained counts.
#[derive(Debug, Default)]
pub(crate) struct PodCounts {
    selectors: HashMap<String, SelectorCounts>,
    /// The required anti-affinity terms of assigned pods, which also constrain incoming pods. Keyed by
    /// selector and topology key.
    anti_affinities: HashMap<(String, String), ExistingAntiAffinity>,
    /// Pod counts by controller UID.
    pub(crate) siblings: HashMap<String, SlotCounts>,
}

#[derive(Debug)]
struct SelectorCounts {
    selector: PodSelector,
    counts: SlotCounts,
}

/// An anti-affinity term, with the number of pods per node that have it.
#[derive(Debug)]
pub(crate) struct ExistingAntiAffinity {
    pub(crate) selector: PodSelector,
    pub(crate) topology: String,
    pub(crate) counts: SlotCounts,
}

/// When the cache would grow beyond this size, it drops all selectors but those of the incoming pod.
const MAX_SELECTORS: usize = 1024;

impl PodCounts {
    /// The counts of the pods that `selector` matches. `None` unless it has been prepared.
    pub(crate) fn get(&self, selector: &PodSelector) -> Option<&SlotCounts> {
        self.selectors.get(&selector.key()).map(|q| &q.counts)
    }

    /// The anti-affinity terms of assigned pods that match an incoming pod.
    pub(crate) fn anti_affinities<'c>(
        &'c self,
        incoming: &'c PodInfo,
        namespaces: &'c HashMap<String, Labels>,
    ) -> impl Iterator<Item = &'c ExistingAntiAffinity> {
        let labels = namespaces.get(&incoming.namespace);
        let all = self.anti_affinities.values();
        all.filter(move |existing| existing.selector.matches(incoming, labels))
    }

    /// Counts the matches of each of the pod's selectors that is not cached yet.
    pub(crate) fn prepare<'p>(
        &mut self,
        pod_info: &PodInfo,
        assigned: impl Iterator<Item = (&'p Arc<PodInfo>, usize)>,
        namespaces: &HashMap<String, Labels>,
    ) {
        let mut uncached: HashMap<String, SelectorCounts> = HashMap::new();
        for selector in selectors(pod_info) {
            let key = selector.key();
            if !self.selectors.contains_key(&key) {
                let (selector, counts) = (selector.clone(), SlotCounts::new());
                uncached.insert(key, SelectorCounts { selector, counts });
            }
        }
        if uncached.is_empty() {
            return;
        }
        for (pod, slot) in assigned {
            let labels = namespaces.get(&pod.namespace);
            for entry in uncached.values_mut() {
                if !pod.terminating && entry.selector.matches(pod, labels) {
                    *entry.counts.entry(slot).or_default() += 1;
                }
            }
        }
        if self.selectors.len() + uncached.len() > MAX_SELECTORS {
            // The filter reads a missing selector as "no matching pods", so this pod's selectors must stay.
            let needed: HashSet<String> = selectors(pod_info).map(PodSelector::key).collect();
            self.selectors.retain(|key, _| needed.contains(key));
        }
        self.selectors.extend(uncached);
    }

    pub(crate) fn add(&mut self, pod: &PodInfo, slot: usize, namespaces: &HashMap<String, Labels>) {
        self.adjust(pod, slot, 1, namespaces);
    }

    pub(crate) fn remove(
        &mut self,
        pod: &PodInfo,
        slot: usize,
        namespaces: &HashMap<String, Labels>,
    ) {
        self.adjust(pod, slot, -1, namespaces);
    }

    /// Recounts everything after a namespace's labels have changed.
    pub(crate) fn recount<'p>(
        &mut self,
        assigned: impl Iterator<Item = (&'p Arc<PodInfo>, usize)>,
        namespaces: &HashMap<String, Labels>,
    ) {
        *self = Self::default();
        for (pod, slot) in assigned {
            self.add(pod, slot, namespaces);
        }
    }

    fn adjust(
        &mut self,
        pod: &PodInfo,
        slot: usize,
        delta: i64,
        namespaces: &HashMap<String, Labels>,
    ) {
        if pod.terminating {
            return;
        }
        let labels = namespaces.get(&pod.namespace);
        for entry in self.selectors.values_mut() {
            if entry.selector.matches(pod, labels) {
                adjust_count(&mut entry.counts, slot, delta);
            }
        }
        for term in &pod.anti_affinity_terms {
            let key = (term.pods.key(), term.topology_key.clone());
            let existing =
                self.anti_affinities
                    .entry(key.clone())
                    .or_insert_with(|| ExistingAntiAffinity {
                        selector: term.pods.clone(),
                        topology: term.topology_key.clone(),
                        counts: SlotCounts::new(),
                    });
            adjust_count(&mut existing.counts, slot, delta);
            if existing.counts.is_empty() {
                self.anti_affinities.remove(&key);
            }
        }
        if let Some(owner) = &pod.owner {
            let siblings = self.siblings.entry(owner.clone()).or_default();
            adjust_count(siblings, slot, delta);
            if siblings.is_empty() {
                self.siblings.remove(owner);
            }
        }
    }
}

fn adjust_count(counts: &mut SlotCounts, slot: usize, delta: i64) {
    let value = counts.entry(slot).or_default();
    *value += delta;
    if *value == 0 {
        counts.remove(&slot);
    }
}

/// All selectors in a pod's affinity and spread terms.
fn selectors(pod_info: &PodInfo) -> impl Iterator<Item = &PodSelector> {
    let terms = pod_info
        .affinity_terms
        .iter()
        .chain(&pod_info.anti_affinity_terms);
    let preferred = pod_info.preferred_terms.iter().map(|(_, term)| term);
    let spread = pod_info.spread.iter().map(|spread| &spread.pods);
    terms.chain(preferred).map(|term| &term.pods).chain(spread)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A pod with the label `app=db` and an anti-affinity term for each of `apps`.
    fn pod_avoiding(apps: &[&str]) -> PodInfo {
        let term = |app| json!({ "labelSelector": { "matchLabels": { "app": app } }, "topologyKey": "zone" });
        let terms = Vec::from_iter(apps.iter().map(term));
        let pod = json!({
            "metadata": { "name": "db", "namespace": "default", "labels": { "app": "db" } },
            "spec": {
                "containers": [],
                "affinity": { "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": terms } },
            },
        });
        PodInfo::new(&serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn overflow_keeps_the_selectors_of_the_incoming_pod() {
        let (assigned, namespaces) = (Arc::new(pod_avoiding(&[])), HashMap::new());
        let mut counts = PodCounts::default();
        let mut prepare =
            |pod: &PodInfo| counts.prepare(pod, [(&assigned, 3)].into_iter(), &namespaces);
        prepare(&pod_avoiding(&["db"]));
        for number in 1..MAX_SELECTORS {
            prepare(&pod_avoiding(&[&number.to_string()]));
        }
        let incoming = pod_avoiding(&["db", "uncached"]);
        prepare(&incoming);
        assert_eq!(
            counts.get(&incoming.anti_affinity_terms[0].pods),
            Some(&SlotCounts::from([(3, 1)]))
        );
        assert_eq!(counts.selectors.len(), 2);
    }
}
