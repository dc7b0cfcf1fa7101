//! The schema of a Compose file's top level, and of the resources declared there.

use crate::spec::service::SERVICE;
use crate::spec::short;
use crate::spec::{BareName, Field, Shape, key, scalar_or_empty};

/// The schema of a whole file.
pub(crate) static ROOT: Shape = Shape::Object(ROOT_FIELDS);

static ROOT_FIELDS: &[Field] = &[
    key("version", Shape::Scalar),
    key("name", Shape::Text),
    key("include", Shape::List(&INCLUDE)),
    key("services", Shape::Named(&SERVICE)),
    key("networks", Shape::Named(&NETWORK)),
    key("volumes", Shape::Named(&VOLUME)),
    key("secrets", Shape::Named(&SECRET)),
    key("configs", Shape::Named(&CONFIG)),
    key("models", Shape::Named(&MODEL)),
];

// `assemble.rs` resolves these paths, because it knows their base directory.
static INCLUDE: Shape = Shape::Shorthand(short::include, &Shape::Object(INCLUDE_FIELDS));
static INCLUDE_FIELDS: &[Field] = &[
    key("path", Shape::StringOrList),
    key("env_file", Shape::StringOrList),
    key("project_directory", Shape::Text),
];

static NETWORK: Shape = Shape::Checked(&Shape::Object(NETWORK_FIELDS), short::external);
static NETWORK_FIELDS: &[Field] = &[
    key("name", Shape::Text),
    key("driver", Shape::Text),
    key("driver_opts", Shape::Dict(&Shape::Scalar)),
    key("ipam", Shape::Object(IPAM)),
    key("external", EXTERNAL),
    key("internal", Shape::Bool),
    key("enable_ipv4", Shape::Bool),
    key("enable_ipv6", Shape::Bool),
    key("attachable", Shape::Bool),
    key("labels", Shape::Pairs(BareName::Empty)),
];
static IPAM: &[Field] = &[
    key("driver", Shape::Text),
    key("config", Shape::List(&Shape::Object(IPAM_POOL))).keyed(by_subnet),
    key("options", Shape::Dict(&Shape::Scalar)).ignored("orc's IPAM driver has no options"),
];
static IPAM_POOL: &[Field] = &[
    key("subnet", Shape::Text),
    key("ip_range", Shape::Text),
    key("gateway", Shape::Text),
    key("aux_addresses", Shape::Dict(&Shape::Text)),
];

static VOLUME: Shape = Shape::Checked(&Shape::Object(VOLUME_FIELDS), short::top_level_volume);
static VOLUME_FIELDS: &[Field] = &[
    key("name", Shape::Text),
    key("driver", Shape::Text),
    key("driver_opts", Shape::Dict(&Shape::Scalar)),
    key("external", EXTERNAL),
    key("labels", Shape::Pairs(BareName::Empty)),
];

static SECRET: Shape = Shape::Checked(&Shape::Object(SECRET_FIELDS), short::external);
static SECRET_FIELDS: &[Field] = &[
    key("name", Shape::Text),
    key("environment", Shape::Text),
    key("file", Shape::Path),
    key("external", EXTERNAL),
    key("labels", Shape::Pairs(BareName::Empty)),
    key("driver", Shape::Text),
    key("driver_opts", Shape::Dict(&Shape::Scalar)),
    key("template_driver", Shape::Text),
];

static CONFIG: Shape = Shape::Checked(&Shape::Object(CONFIG_FIELDS), short::external);
static CONFIG_FIELDS: &[Field] = &[
    key("name", Shape::Text),
    key("content", Shape::Text),
    key("environment", Shape::Text),
    key("file", Shape::Path),
    key("external", EXTERNAL),
    key("labels", Shape::Pairs(BareName::Empty)),
    key("template_driver", Shape::Text),
];

static MODEL: Shape = Shape::Object(&[
    key("name", Shape::Text),
    key("model", Shape::Text),
    key("context_size", Shape::Int),
    key("runtime_flags", Shape::List(&Shape::Text)),
]);

/// A boolean, or the legacy `{name: …}`, which `short::external` rewrites.
const EXTERNAL: Shape = Shape::Any;

fn by_subnet(node: &crate::yaml::node::Node) -> String {
    scalar_or_empty(node, "subnet")
}
