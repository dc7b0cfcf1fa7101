//! The schema of a service.

use crate::spec::build::BUILD;
use crate::spec::deploy::{DEPLOY, DEVICE_REQUESTS};
use crate::spec::short::{self, mounts, ports};
use crate::spec::{BareName, Field, Shape, by_target, by_value, key, scalar_or_empty};
use crate::yaml::node::Node;

pub(crate) static SERVICE: Shape = Shape::Object(FIELDS);

const WINDOWS_ONLY: &str = "only applies to Windows";
const NO_QUOTA: &str = "container layers have no storage quota: remove it and write growing data to a size-limited `tmpfs` or a volume";

static FIELDS: &[Field] = &[
    key("annotations", Shape::Pairs(BareName::Empty)),
    key("attach", Shape::Bool),
    key("blkio_config", Shape::Object(BLKIO)),
    key("build", Shape::Shorthand(short::build, &BUILD)),
    key("cap_add", STRING_LIST).unique(by_value),
    key("cap_drop", STRING_LIST).unique(by_value),
    key("cgroup", Shape::Enum(&["host", "private"])),
    key("cgroup_parent", Shape::Text),
    key("command", Shape::Command),
    key("configs", Shape::List(&FILE_REFERENCE)).unique(by_config_target),
    key("container_name", Shape::Text),
    key("cpu_count", Shape::Int).ignored(WINDOWS_ONLY),
    key("cpu_percent", Shape::Float).ignored(WINDOWS_ONLY),
    key("cpu_period", Shape::Int),
    key("cpu_quota", Shape::Int),
    key("cpu_rt_period", Shape::Int),
    key("cpu_rt_runtime", Shape::Int),
    key("cpu_shares", Shape::Int),
    key("cpus", Shape::Float),
    key("cpuset", Shape::Text),
    key("credential_spec", Shape::Object(CREDENTIAL_SPEC)).ignored(WINDOWS_ONLY),
    key(
        "depends_on",
        Shape::Shorthand(short::depends_on, &Shape::Dict(&DEPENDENCY)),
    ),
    key("deploy", Shape::NullOr(&DEPLOY)),
    key("develop", Shape::NullOr(&Shape::Object(DEVELOP))),
    key("device_cgroup_rules", STRING_LIST),
    key("devices", Shape::List(&DEVICE)).unique(by_target),
    key("dns", Shape::StringOrList).unique(by_value),
    key("dns_opt", STRING_LIST).unique(by_value),
    key("dns_search", Shape::StringOrList).unique(by_value),
    key("domainname", Shape::Text),
    key("entrypoint", Shape::Command),
    key(
        "env_file",
        Shape::Shorthand(short::env_file, &Shape::List(&ENV_FILE)),
    )
    .unique(by_path),
    key("environment", Shape::Pairs(BareName::Null)),
    key("expose", Shape::List(&Shape::Scalar)).unique(by_value),
    key(
        "extends",
        Shape::Shorthand(short::extends, &Shape::Object(EXTENDS)),
    )
    .replace(),
    key("external_links", STRING_LIST),
    key(
        "extra_hosts",
        Shape::Shorthand(short::extra_hosts, &STRING_LIST),
    )
    .unique(by_value),
    key("gpus", Shape::Shorthand(short::gpus, &DEVICE_REQUESTS)),
    key("group_add", Shape::List(&Shape::Scalar)),
    key("healthcheck", Shape::Object(HEALTHCHECK)),
    key("hostname", Shape::Text),
    key("image", Shape::Text),
    key("init", Shape::Bool),
    key("ipc", Shape::Text),
    key("isolation", Shape::Text),
    key(
        "label_file",
        Shape::Shorthand(short::one_or_many, &Shape::List(&Shape::Path)),
    )
    .unique(by_value),
    key("labels", Shape::Pairs(BareName::Empty)),
    key("links", STRING_LIST).unique(by_value),
    key("logging", Shape::Object(LOGGING)).by_driver(),
    key("mac_address", Shape::Text),
    key("mem_limit", Shape::BytesOrUnlimited),
    key("mem_reservation", Shape::BytesOrUnlimited),
    key("mem_swappiness", Shape::Int),
    key("memswap_limit", Shape::BytesOrUnlimited),
    key(
        "models",
        Shape::Shorthand(short::names_to_map, &Shape::Dict(&MODEL)),
    ),
    key("network_mode", Shape::Text),
    key(
        "networks",
        Shape::Shorthand(short::names_to_map, &Shape::Dict(&NETWORK)),
    ),
    key("oom_kill_disable", Shape::Bool),
    key("oom_score_adj", Shape::Int),
    key("pid", Shape::NullOr(&Shape::Text)),
    key("pids_limit", Shape::Int),
    key("platform", Shape::Text),
    key("ports", Shape::Expand(ports::expand, &PORT)).unique(ports::merge_key),
    key("post_start", Shape::List(&HOOK)),
    key("pre_start", Shape::List(&PRE_START)),
    key("pre_stop", Shape::List(&HOOK)),
    key("privileged", Shape::Bool),
    key("profiles", STRING_LIST).unique(by_value),
    key("provider", Shape::Object(PROVIDER)),
    key("pull_policy", Shape::Text),
    key("pull_refresh_after", Shape::Text),
    key("read_only", Shape::Bool),
    key("restart", Shape::Text),
    key("runtime", Shape::Text),
    key("scale", Shape::Int),
    key("secrets", Shape::List(&FILE_REFERENCE)).unique(by_secret_target),
    key("security_opt", STRING_LIST),
    key("shm_size", Shape::BytesOrUnlimited),
    key("stdin_open", Shape::Bool),
    key("stop_grace_period", Shape::Duration),
    key("stop_signal", Shape::Text),
    key("storage_opt", Shape::Any).rejected(NO_QUOTA),
    key("sysctls", Shape::Pairs(BareName::Empty)),
    key("tmpfs", Shape::StringOrList).unique(mounts::tmpfs_target),
    key("tty", Shape::Bool),
    key("ulimits", Shape::Dict(&ULIMIT)),
    key("use_api_socket", Shape::Bool),
    key("user", Shape::Text),
    key("userns_mode", Shape::Text),
    key("uts", Shape::Text),
    key("volumes", Shape::Expand(mounts::expand, &VOLUME)).unique(by_target),
    key("volumes_from", STRING_LIST),
    key("working_dir", Shape::Text),
];

const STRING_LIST: Shape = Shape::List(&Shape::Text);

static BLKIO: &[Field] = &[
    key("weight", Shape::Int),
    key("weight_device", Shape::List(&Shape::Object(BLKIO_WEIGHT))),
    key("device_read_bps", Shape::List(&Shape::Object(BLKIO_RATE))),
    key("device_write_bps", Shape::List(&Shape::Object(BLKIO_RATE))),
    key("device_read_iops", Shape::List(&Shape::Object(BLKIO_RATE))),
    key("device_write_iops", Shape::List(&Shape::Object(BLKIO_RATE))),
];
static BLKIO_WEIGHT: &[Field] = &[key("path", Shape::Text), key("weight", Shape::Int)];
static BLKIO_RATE: &[Field] = &[key("path", Shape::Text), key("rate", Shape::Bytes)];

static CREDENTIAL_SPEC: &[Field] = &[
    key("config", Shape::Text),
    key("file", Shape::Text),
    key("registry", Shape::Text),
];

static DEPENDENCY: Shape = Shape::Object(&[
    key(
        "condition",
        Shape::Enum(&[
            "service_started",
            "service_healthy",
            "service_completed_successfully",
        ]),
    ),
    key("required", Shape::Bool),
    key("restart", Shape::Bool),
]);

static DEVELOP: &[Field] = &[key("watch", Shape::List(&WATCH))];
static WATCH: Shape = Shape::Checked(
    &Shape::Object(&[
        key("path", Shape::Path),
        key(
            "action",
            Shape::Enum(&["rebuild", "sync", "restart", "sync+restart", "sync+exec"]),
        ),
        key("target", Shape::Text),
        key("exec", HOOK_OBJECT),
        key("ignore", Shape::StringOrList),
        key("include", Shape::StringOrList),
        key("initial_sync", Shape::Bool),
    ]),
    short::watch,
);

static DEVICE: Shape = Shape::Shorthand(
    mounts::device,
    &Shape::Object(&[
        key("source", Shape::Text),
        key("target", Shape::Text),
        key("permissions", Shape::Text),
    ]),
);

static ENV_FILE: Shape = Shape::Checked(
    &Shape::Object(&[
        key("path", Shape::Path),
        key("required", Shape::Bool),
        key("format", Shape::Enum(&["raw"])),
    ]),
    short::require_path,
);

static EXTENDS: &[Field] = &[key("service", Shape::Text), key("file", Shape::Text)];

static FILE_REFERENCE: Shape = Shape::Shorthand(
    short::file_reference,
    &Shape::Object(&[
        key("source", Shape::Text),
        key("target", Shape::Text),
        key("uid", Shape::Text),
        key("gid", Shape::Text),
        key("mode", Shape::Mode),
    ]),
);

static HEALTHCHECK: &[Field] = &[
    key(
        "test",
        Shape::Shorthand(short::healthcheck_test, &STRING_LIST),
    )
    .replace(),
    key("disable", Shape::Bool),
    key("interval", Shape::Duration),
    key("timeout", Shape::Duration),
    key("retries", Shape::Int),
    key("start_period", Shape::Duration),
    key("start_interval", Shape::Duration),
];

static LOGGING: &[Field] = &[
    key("driver", Shape::Text),
    key("options", Shape::Pairs(BareName::Empty)),
];

static MODEL: Shape = Shape::NullOr(&Shape::Object(&[
    key("endpoint_var", Shape::Text),
    key("model_var", Shape::Text),
]));

static NETWORK: Shape = Shape::NullOr(&Shape::Object(&[
    key("aliases", STRING_LIST).unique(by_value),
    key("interface_name", Shape::Text),
    key("ipv4_address", Shape::Text),
    key("ipv6_address", Shape::Text),
    key("link_local_ips", STRING_LIST).unique(by_value),
    key("mac_address", Shape::Text),
    key("driver_opts", Shape::Dict(&Shape::Scalar)),
    key("priority", Shape::Int),
    key("gw_priority", Shape::Int),
]));

static PORT: Shape = Shape::Checked(
    &Shape::Object(&[
        key("name", Shape::Text),
        key("mode", Shape::Text),
        key("host_ip", Shape::Text),
        key("target", Shape::Int),
        key("published", Shape::Scalar),
        key("protocol", Shape::Text),
        key("app_protocol", Shape::Text),
    ]),
    ports::finish,
);

const HOOK_OBJECT: Shape = Shape::Object(&[
    key("command", Shape::Command),
    key("user", Shape::Text),
    key("privileged", Shape::Bool),
    key("working_dir", Shape::Text),
    key("environment", Shape::Pairs(BareName::Null)),
]);
static HOOK: Shape = HOOK_OBJECT;
static PRE_START: Shape = Shape::Object(&[
    key("command", Shape::Command),
    key("image", Shape::Text),
    key("user", Shape::Text),
    key("privileged", Shape::Bool),
    key("working_dir", Shape::Text),
    key("environment", Shape::Pairs(BareName::Null)),
    key("per_replica", Shape::Bool),
]);

static PROVIDER: &[Field] = &[key("type", Shape::Text), key("options", Shape::Any)];

static ULIMIT: Shape = Shape::Checked(&Shape::Any, short::ulimit);

static VOLUME: Shape = Shape::Checked(
    &Shape::Object(&[
        key(
            "type",
            Shape::Enum(&["bind", "volume", "tmpfs", "cluster", "npipe", "image"]),
        ),
        key("source", Shape::Text),
        key("target", Shape::Text),
        key("read_only", Shape::Bool),
        key("consistency", Shape::Text),
        key("bind", Shape::Object(BIND)),
        key("volume", Shape::Object(VOLUME_OPTIONS)),
        key("tmpfs", Shape::Object(TMPFS)),
        key("image", Shape::Object(&[key("subpath", Shape::Text)])),
    ]),
    mounts::finish,
);
static BIND: &[Field] = &[
    key("propagation", Shape::Text),
    key("create_host_path", Shape::Bool),
    key(
        "recursive",
        Shape::Enum(&["enabled", "disabled", "writable", "readonly"]),
    ),
    key("selinux", Shape::Enum(&["z", "Z"])),
];
static VOLUME_OPTIONS: &[Field] = &[
    key("labels", Shape::Pairs(BareName::Empty)),
    key("nocopy", Shape::Bool),
    key("subpath", Shape::Text),
];
static TMPFS: &[Field] = &[key("size", Shape::Bytes), key("mode", Shape::Int)];

fn by_path(node: &Node) -> String {
    scalar_or_empty(node, "path")
}

fn by_config_target(node: &Node) -> String {
    mount_target(node, "/")
}

fn by_secret_target(node: &Node) -> String {
    mount_target(node, "/run/secrets/")
}

/// Returns the mount path of a secret or config, as the key for merging.
fn mount_target(node: &Node, directory: &str) -> String {
    let target = match by_target(node) {
        target if target.is_empty() => scalar_or_empty(node, "source"),
        target => target,
    };
    match target.starts_with('/') {
        true => target,
        false => format!("{directory}{target}"),
    }
}
