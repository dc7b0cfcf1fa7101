//! Computes a container's share of its pod's extended resources.

use std::ops::Range;

use orc_kube::Quantity;

use crate::desired::{DesiredPod, PodContainer, Role};

/// A container's use of one extended resource. Devices belong to the pod, so a restart keeps them, and later
/// containers reuse those of an init container.
#[derive(Debug, PartialEq, Eq)]
pub struct DeviceShare {
    pub resource: String,
    /// How many devices the pod needs.
    pub total: usize,
    /// Which of those the container gets.
    pub range: Range<usize>,
}

pub(crate) fn shares(desired: &DesiredPod, container: &PodContainer) -> Vec<DeviceShare> {
    let names = container
        .spec
        .resources
        .iter()
        .flat_map(|resources| &resources.limits)
        .flatten();
    let shares = names
        .filter(|(name, _)| name.contains('/'))
        .map(|(name, _)| {
            let (mut share, mut start) = (
                DeviceShare {
                    resource: name.clone(),
                    total: 0,
                    range: 0..0,
                },
                0_usize,
            );
            for other in &desired.containers {
                let end = start.saturating_add(limit(other, name).unwrap_or(0));
                share.total = share.total.max(end);
                if other.name() == container.name() {
                    share.range = start..end;
                }
                if other.role != Role::Init {
                    start = end;
                }
            }
            share
        });
    shares.filter(|share| !share.range.is_empty()).collect()
}

fn limit(container: &PodContainer, resource: &str) -> Option<usize> {
    let amount: Quantity = container
        .spec
        .resources
        .as_ref()?
        .limits
        .as_ref()?
        .get(resource)?
        .0
        .parse()
        .ok()?;
    amount.value().try_into().ok()
}
