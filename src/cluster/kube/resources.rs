//! Computes a pod's total resource requests and limits.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::json::{fields, items};
use crate::quantity::Quantity;

/// Quantities by resource name, like Kubernetes' `ResourceList`.
pub type ResourceList = BTreeMap<String, Quantity>;

/// Parses the resource list in `field`, skipping invalid quantities.
pub fn parse_list(value: &Value, field: &str) -> ResourceList {
    let amounts = fields(value, field)
        .filter_map(|(name, amount)| Some((name.clone(), Quantity::from_json(amount)?)));
    amounts.collect()
}

/// Adds `other` to `sum`.
pub fn add(sum: &mut ResourceList, other: ResourceList) {
    for (name, amount) in other {
        let entry = sum.entry(name).or_insert(Quantity::ZERO);
        *entry = *entry + amount;
    }
}

/// A pod's effective `requests` or `limits`: the peak over its init and regular containers, plus its
/// overhead.
pub fn pod_total(spec: &Value, list: &str) -> ResourceList {
    let container_amounts = |container: &Value| parse_list(&container["resources"], list);
    let (mut running, mut peaks) = (ResourceList::new(), Vec::new());
    for container in items(spec, "initContainers") {
        let mut peak = running.clone();
        add(&mut peak, container_amounts(container));
        if container["restartPolicy"] == "Always" {
            running.clone_from(&peak);
        }
        peaks.extend(peak);
    }
    for container in items(spec, "containers") {
        add(&mut running, container_amounts(container));
    }
    for (name, peak) in peaks {
        let entry = running.entry(name).or_insert(peak);
        *entry = peak.max(*entry);
    }
    running.extend(parse_list(&spec["resources"], list));
    let mut overhead = parse_list(spec, "overhead");
    overhead.retain(|name, _| list == "requests" || running.contains_key(name));
    add(&mut running, overhead);
    running
}
