//! The schema of a service's `deploy` section. On a single host, cluster-only keys are ignored with a
//! warning.

use crate::spec::short;
use crate::spec::{BareName, Field, Shape, key};

pub(crate) const DEPLOY: Shape = Shape::Object(FIELDS);

/// The reason given for keys that are ignored on a single host.
pub(crate) const CLUSTER_ONLY: &str = "only applies to a cluster";

static FIELDS: &[Field] = &[
    key("mode", Shape::Text),
    key("endpoint_mode", Shape::Text),
    key("replicas", Shape::Int),
    key("labels", Shape::Pairs(BareName::Empty)).ignored(CLUSTER_ONLY),
    key("placement", Shape::Object(PLACEMENT)).ignored(CLUSTER_ONLY),
    key("resources", Shape::Object(RESOURCES)),
    key("restart_policy", Shape::Object(RESTART)),
    key("update_config", Shape::Object(UPDATE)),
    key("rollback_config", Shape::Object(UPDATE)),
];

static PLACEMENT: &[Field] = &[
    key("constraints", Shape::List(&Shape::Text)),
    key(
        "preferences",
        Shape::List(&Shape::Object(&[key("spread", Shape::Text)])),
    ),
    key("max_replicas_per_node", Shape::Int),
];

static RESOURCES: &[Field] = &[
    key("limits", Shape::Object(LIMITS)),
    key("reservations", Shape::Object(RESERVATIONS)),
];
static LIMITS: &[Field] = &[
    key("cpus", Shape::Float),
    key("memory", Shape::Bytes),
    key("pids", Shape::Int),
];
static RESERVATIONS: &[Field] = &[
    key("cpus", Shape::Float).ignored(CLUSTER_ONLY),
    key("memory", Shape::Bytes),
    key("pids", Shape::Int).ignored(CLUSTER_ONLY),
    key("generic_resources", Shape::List(&Shape::Object(GENERIC))).ignored(CLUSTER_ONLY),
    key("devices", DEVICE_REQUESTS),
];
static GENERIC: &[Field] = &[key(
    "discrete_resource_spec",
    Shape::Object(&[key("kind", Shape::Text), key("value", Shape::Float)]),
)];

/// The schema of `gpus` and `reservations.devices`.
pub(crate) const DEVICE_REQUESTS: Shape = Shape::List(&DEVICE_REQUEST);
static DEVICE_REQUEST: Shape = Shape::Checked(
    &Shape::Object(&[
        key("capabilities", Shape::List(&Shape::Text)),
        key("count", Shape::Scalar),
        key("device_ids", Shape::List(&Shape::Text)),
        key("driver", Shape::Text),
        key("options", Shape::Pairs(BareName::Empty)),
    ]),
    short::device_request,
);

static RESTART: &[Field] = &[
    key("condition", Shape::Text),
    key("delay", Shape::Duration),
    key("max_attempts", Shape::Int),
    key("window", Shape::Duration),
];

static UPDATE: &[Field] = &[
    key("parallelism", Shape::Int),
    key("delay", Shape::Duration),
    key("failure_action", Shape::Text),
    key("monitor", Shape::Duration),
    key("max_failure_ratio", Shape::Float),
    key("order", Shape::Enum(&["start-first", "stop-first"])),
];
