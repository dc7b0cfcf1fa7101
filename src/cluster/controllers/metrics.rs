//! Metrics of the controllers and the scheduler, named like their Kubernetes equivalents.

use orc_base::metrics::{Collector, Counter, Gauge, Histogram};

/// All metrics of this crate.
pub static METRICS: &[&dyn Collector] = &[
    &SCHEDULE_ATTEMPTS,
    &PENDING_PODS,
    &QUEUE_DURATION,
    &WORK_DURATION,
    &RETRIES,
];

/// Labelled by `result`.
pub(crate) static SCHEDULE_ATTEMPTS: Counter = Counter::new(
    "scheduler_schedule_attempts_total",
    "Number of scheduling attempts, by result: scheduled, unschedulable or error. Only the leader schedules.",
);
pub(crate) static PENDING_PODS: Gauge = Gauge::new(
    "scheduler_pending_pods",
    "Number of pods waiting to be scheduled, reported by the leader.",
);
pub(crate) static QUEUE_DURATION: Histogram = Histogram::seconds(
    "workqueue_queue_duration_seconds",
    "Time in seconds that an item waits in the work queue, by controller name.",
);
pub(crate) static WORK_DURATION: Histogram = Histogram::seconds(
    "workqueue_work_duration_seconds",
    "Time in seconds to process a work queue item, including writes, by controller name.",
);
pub(crate) static RETRIES: Counter = Counter::new(
    "workqueue_retries_total",
    "Number of work queue retries, by controller name.",
);
