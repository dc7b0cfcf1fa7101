//! Metrics of the node agent, named like the kubelet's.

use orc_base::metrics::{Collector, Gauge, Histogram};

/// All metrics of this crate.
pub static METRICS: &[&dyn Collector] = &[&RUNNING_PODS, &POD_START_DURATION];

pub(crate) static RUNNING_PODS: Gauge = Gauge::new(
    "kubelet_running_pods",
    "Number of pods running on this node.",
);
pub(crate) static POD_START_DURATION: Histogram = Histogram::seconds(
    "kubelet_pod_start_duration_seconds",
    "Time in seconds from when the node agent first sees a pod until the pod is running, including image pulls.",
);
