//! Warns about pods and pod templates that are valid but probably wrong, worded as in kube-apiserver.

use std::collections::BTreeSet;

use async_trait::async_trait;
use orc_kube::json::{items, text};
use orc_kube::kinds::POD;
use orc_kube::{Object, Quantity, Result};

use crate::local::admission::request::{Plugin, Request};

const SPECS: [&[&str]; 3] = [
    &["spec"],
    &["spec", "template", "spec"],
    &["spec", "jobTemplate", "spec", "template", "spec"],
];

pub(super) struct Warnings;

#[async_trait]
impl Plugin for Warnings {
    fn handles(&self, request: &Request<'_>) -> bool {
        let is_workload = matches!(request.kind.group, "apps" | "batch");
        request.user.is_some()
            && request.subresource.is_empty()
            && (is_workload || request.creates(&POD))
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        for path in SPECS {
            if request
                .old
                .is_some_and(|old| old.at(path) == object.at(path))
            {
                continue;
            }
            for list in ["initContainers", "containers"] {
                for (index, container) in items(object.get(path), list).iter().enumerate() {
                    for warning in container_warnings(container) {
                        request.warn(format!("{}.{list}[{index}].{warning}", path.join(".")));
                    }
                }
            }
        }
        Ok(())
    }
}

fn container_warnings(container: &serde_json::Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for resource in ["memory", "ephemeral-storage"] {
        for bound in ["limits", "requests"] {
            let amount = &container["resources"][bound][resource];
            if Quantity::from_json(amount).is_some_and(|bytes| bytes.nanos() % 1_000_000_000 != 0) {
                warnings.push(format!(
                    "resources.{bound}[{resource}]: fractional byte value {amount} is invalid, must be an integer"
                ));
            }
        }
    }
    let mut seen = BTreeSet::new();
    for (index, variable) in items(container, "env").iter().enumerate() {
        let name = text(variable, "name");
        if !seen.insert(name) {
            warnings.push(format!(
                "env[{index}]: hides previous definition of {name:?}, which may be dropped when using apply"
            ));
        }
    }
    warnings
}
