//! The schema of a service's `build` section.

use crate::spec::short;
use crate::spec::{BareName, Field, Shape, by_value, key};

pub(crate) static BUILD: Shape = Shape::Object(FIELDS);

static FIELDS: &[Field] = &[
    key(
        "additional_contexts",
        Shape::Checked(&Shape::Pairs(BareName::Empty), short::additional_contexts),
    ),
    key("args", Shape::Pairs(BareName::Null)),
    key("cache_from", STRING_LIST),
    key("cache_to", STRING_LIST),
    key("context", Shape::PathOrUrl),
    key("dockerfile", Shape::Text),
    key("dockerfile_inline", Shape::Text),
    key("entitlements", STRING_LIST),
    key(
        "extra_hosts",
        Shape::Shorthand(short::extra_hosts, &STRING_LIST),
    )
    .unique(by_value),
    key("isolation", Shape::Text),
    key("labels", Shape::Pairs(BareName::Empty)),
    key("network", Shape::Text),
    key("no_cache", Shape::Bool),
    key("no_cache_filter", Shape::StringOrList),
    key("platforms", STRING_LIST).unique(by_value),
    key("privileged", Shape::Bool),
    key("provenance", Shape::Scalar),
    key("pull", Shape::Bool),
    key("sbom", Shape::Scalar),
    key("secrets", Shape::List(&SECRET)),
    key("shm_size", Shape::Bytes),
    key(
        "ssh",
        Shape::Checked(&Shape::Pairs(BareName::Empty), short::ssh_keys),
    ),
    key("tags", STRING_LIST).unique(by_value),
    key("target", Shape::Text),
    key("ulimits", Shape::Dict(&ULIMIT)),
];

const STRING_LIST: Shape = Shape::List(&Shape::Text);

static SECRET: Shape = Shape::Shorthand(
    short::file_reference,
    &Shape::Object(&[
        key("source", Shape::Text),
        key("target", Shape::Text),
        key("uid", Shape::Text),
        key("gid", Shape::Text),
        key("mode", Shape::Mode),
    ]),
);

static ULIMIT: Shape = Shape::Checked(&Shape::Any, short::ulimit);
