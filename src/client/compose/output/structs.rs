//! The structs of Compose's project model: the order of their members, and when each is omitted.
//!
//! Compose prints these structs for `config` and hashes their JSON, so `encode.rs` follows the tables.

/// When a member is omitted.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OmitRule {
    /// When it is empty, zero or false.
    IfEmpty,
    /// Like `IfEmpty`, for a size, which is written as a string.
    Bytes,
    /// When it is not set or `0s`.
    Duration,
    /// When it is not set.
    IfUnset,
    /// Never in JSON, where it may be `null`. In YAML, when it is not set.
    Never,
    /// Never in JSON. In YAML, when all members of this struct are.
    Inline,
    /// When it is true, which is the default.
    OptOut,
    /// Like `IfEmpty`, for a member that Compose 2 does not have.
    SinceV5,
    /// Like `Never`, for a member whose name JSON capitalizes.
    Untagged,
}

/// The type of a member.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    /// Written as it is.
    Value,
    Struct(&'static [Field]),
    List(&'static Shape),
    Map(&'static Shape),
    /// A scalar that is written as a string.
    Text,
    /// A scalar or a list that is written as a list of strings.
    Texts,
    /// `extra_hosts`, which is sorted.
    Hosts,
    /// `build.ssh`, a mapping that is written as a list.
    SshKeys,
    /// One number, or `soft` and `hard`.
    Ulimit,
}

pub(crate) type Field = (&'static str, OmitRule, Shape);

use OmitRule::{Bytes, Duration, IfEmpty, IfUnset, Inline, Never, OptOut, SinceV5, Untagged};
use Shape::{Hosts, List, Map, SshKeys, Struct, Text, Texts, Ulimit, Value};

const fn omit_empty(key: &'static str) -> Field {
    (key, IfEmpty, Value)
}

/// `types.Project`.
pub(crate) static PROJECT: &[Field] = &[
    omit_empty("name"),
    ("services", IfUnset, Map(&Struct(SERVICE))),
    ("networks", IfEmpty, Map(&Struct(NETWORK))),
    ("volumes", IfEmpty, Map(&Struct(VOLUME))),
    ("secrets", IfEmpty, Map(&Struct(FILE_OBJECT))),
    ("configs", IfEmpty, Map(&Struct(FILE_OBJECT))),
    ("models", IfEmpty, Map(&Struct(MODEL_CONFIG))),
];

/// `types.ServiceConfig`.
pub(crate) static SERVICE: &[Field] = &[
    omit_empty("profiles"),
    omit_empty("annotations"),
    ("attach", IfUnset, Value),
    ("build", IfUnset, Struct(BUILD)),
    ("develop", IfUnset, Struct(DEVELOP)),
    ("blkio_config", IfUnset, Struct(BLKIO)),
    omit_empty("cap_add"),
    omit_empty("cap_drop"),
    omit_empty("cgroup_parent"),
    omit_empty("cgroup"),
    omit_empty("cpu_count"),
    omit_empty("cpu_percent"),
    omit_empty("cpu_period"),
    omit_empty("cpu_quota"),
    omit_empty("cpu_rt_period"),
    omit_empty("cpu_rt_runtime"),
    omit_empty("cpus"),
    omit_empty("cpuset"),
    omit_empty("cpu_shares"),
    ("command", Never, Value),
    ("configs", IfEmpty, List(&Struct(FILE_REFERENCE))),
    omit_empty("container_name"),
    ("credential_spec", IfUnset, Struct(CREDENTIAL_SPEC)),
    ("depends_on", IfEmpty, Map(&Struct(DEPENDENCY))),
    ("deploy", IfUnset, Struct(DEPLOY)),
    omit_empty("device_cgroup_rules"),
    ("devices", IfEmpty, List(&Struct(DEVICE))),
    omit_empty("dns"),
    omit_empty("dns_opt"),
    omit_empty("dns_search"),
    omit_empty("domainname"),
    ("entrypoint", Never, Value),
    ("provider", IfUnset, Struct(PROVIDER)),
    omit_empty("environment"),
    ("env_file", IfEmpty, List(&Struct(ENV_FILE))),
    ("expose", IfEmpty, Texts),
    omit_empty("external_links"),
    ("extra_hosts", IfEmpty, Hosts),
    ("group_add", IfEmpty, Texts),
    ("gpus", IfEmpty, List(&Struct(DEVICE_REQUEST))),
    omit_empty("hostname"),
    ("healthcheck", IfUnset, Struct(HEALTHCHECK)),
    omit_empty("image"),
    ("init", IfUnset, Value),
    omit_empty("ipc"),
    omit_empty("isolation"),
    omit_empty("labels"),
    omit_empty("label_file"),
    omit_empty("links"),
    ("logging", IfUnset, Struct(LOGGING)),
    ("mem_limit", Bytes, Value),
    ("mem_reservation", Bytes, Value),
    ("memswap_limit", Bytes, Value),
    ("mem_swappiness", Bytes, Value),
    omit_empty("mac_address"),
    ("models", IfEmpty, Map(&Struct(MODEL))),
    omit_empty("network_mode"),
    ("networks", IfEmpty, Map(&Struct(SERVICE_NETWORK))),
    omit_empty("oom_kill_disable"),
    omit_empty("oom_score_adj"),
    omit_empty("pid"),
    omit_empty("pids_limit"),
    omit_empty("platform"),
    ("ports", IfEmpty, List(&Struct(PORT))),
    omit_empty("privileged"),
    omit_empty("pull_policy"),
    omit_empty("read_only"),
    omit_empty("restart"),
    omit_empty("runtime"),
    ("scale", IfUnset, Value),
    ("secrets", IfEmpty, List(&Struct(FILE_REFERENCE))),
    omit_empty("security_opt"),
    ("shm_size", Bytes, Value),
    omit_empty("stdin_open"),
    ("stop_grace_period", IfUnset, Value),
    omit_empty("stop_signal"),
    ("storage_opt", IfEmpty, Map(&Text)),
    omit_empty("sysctls"),
    omit_empty("tmpfs"),
    omit_empty("tty"),
    ("ulimits", IfEmpty, Map(&Ulimit)),
    omit_empty("use_api_socket"),
    omit_empty("user"),
    omit_empty("userns_mode"),
    omit_empty("uts"),
    ("volumes", IfEmpty, List(&Struct(SERVICE_VOLUME))),
    omit_empty("volumes_from"),
    omit_empty("working_dir"),
    ("pre_start", IfEmpty, List(&Struct(HOOK))),
    ("post_start", IfEmpty, List(&Struct(HOOK))),
    ("pre_stop", IfEmpty, List(&Struct(HOOK))),
];

static BUILD: &[Field] = &[
    omit_empty("context"),
    omit_empty("dockerfile"),
    omit_empty("dockerfile_inline"),
    omit_empty("entitlements"),
    omit_empty("args"),
    omit_empty("provenance"),
    omit_empty("sbom"),
    ("ssh", IfEmpty, SshKeys),
    omit_empty("labels"),
    omit_empty("cache_from"),
    omit_empty("cache_to"),
    omit_empty("no_cache"),
    omit_empty("no_cache_filter"),
    omit_empty("additional_contexts"),
    omit_empty("pull"),
    ("extra_hosts", IfEmpty, Hosts),
    omit_empty("isolation"),
    omit_empty("network"),
    omit_empty("target"),
    ("secrets", IfEmpty, List(&Struct(FILE_REFERENCE))),
    ("shm_size", Bytes, Value),
    omit_empty("tags"),
    ("ulimits", IfEmpty, Map(&Ulimit)),
    omit_empty("platforms"),
    omit_empty("privileged"),
];
static DEPENDENCY: &[Field] = &[
    omit_empty("condition"),
    omit_empty("restart"),
    ("required", Never, Value),
];
static DEVELOP: &[Field] = &[("watch", IfEmpty, List(&Struct(TRIGGER)))];
static TRIGGER: &[Field] = &[
    ("path", Never, Value),
    ("action", Never, Value),
    omit_empty("target"),
    ("exec", Inline, Struct(HOOK)),
    omit_empty("include"),
    omit_empty("ignore"),
    omit_empty("initial_sync"),
];
static HOOK: &[Field] = &[
    ("command", Never, Value),
    omit_empty("image"),
    omit_empty("user"),
    omit_empty("privileged"),
    omit_empty("working_dir"),
    omit_empty("environment"),
    omit_empty("per_replica"),
];
static BLKIO: &[Field] = &[
    omit_empty("weight"),
    ("weight_device", IfEmpty, List(&Struct(WEIGHT_DEVICE))),
    ("device_read_bps", IfEmpty, List(&Struct(THROTTLE_DEVICE))),
    ("device_read_iops", IfEmpty, List(&Struct(THROTTLE_DEVICE))),
    ("device_write_bps", IfEmpty, List(&Struct(THROTTLE_DEVICE))),
    ("device_write_iops", IfEmpty, List(&Struct(THROTTLE_DEVICE))),
];
static WEIGHT_DEVICE: &[Field] = &[("path", Untagged, Value), ("weight", Untagged, Value)];
static THROTTLE_DEVICE: &[Field] = &[("path", Untagged, Value), ("rate", Untagged, Value)];
static FILE_REFERENCE: &[Field] = &[
    omit_empty("source"),
    omit_empty("target"),
    omit_empty("uid"),
    omit_empty("gid"),
    ("mode", IfUnset, Value),
];
static CREDENTIAL_SPEC: &[Field] = &[
    omit_empty("config"),
    omit_empty("file"),
    omit_empty("registry"),
];
static DEPLOY: &[Field] = &[
    omit_empty("mode"),
    ("replicas", IfUnset, Value),
    omit_empty("labels"),
    ("update_config", IfUnset, Struct(UPDATE)),
    ("rollback_config", IfUnset, Struct(UPDATE)),
    ("resources", Inline, Struct(RESOURCES)),
    ("restart_policy", IfUnset, Struct(RESTART)),
    ("placement", Inline, Struct(PLACEMENT)),
    omit_empty("endpoint_mode"),
];
static UPDATE: &[Field] = &[
    ("parallelism", IfUnset, Value),
    ("delay", Duration, Value),
    omit_empty("failure_action"),
    ("monitor", Duration, Value),
    omit_empty("max_failure_ratio"),
    omit_empty("order"),
];
static RESOURCES: &[Field] = &[
    ("limits", IfUnset, Struct(RESOURCE)),
    ("reservations", IfUnset, Struct(RESOURCE)),
];
static RESOURCE: &[Field] = &[
    omit_empty("cpus"),
    ("memory", Bytes, Value),
    omit_empty("pids"),
    ("devices", IfEmpty, List(&Struct(DEVICE_REQUEST))),
    ("generic_resources", IfEmpty, List(&Struct(GENERIC))),
];
static GENERIC: &[Field] = &[("discrete_resource_spec", IfUnset, Struct(DISCRETE))];
static DISCRETE: &[Field] = &[("kind", Never, Value), ("value", Never, Value)];
static DEVICE_REQUEST: &[Field] = &[
    omit_empty("capabilities"),
    omit_empty("driver"),
    omit_empty("count"),
    omit_empty("device_ids"),
    omit_empty("options"),
];
static RESTART: &[Field] = &[
    omit_empty("condition"),
    ("delay", IfUnset, Value),
    ("max_attempts", IfUnset, Value),
    ("window", IfUnset, Value),
];
static PLACEMENT: &[Field] = &[
    omit_empty("constraints"),
    ("preferences", IfEmpty, List(&Struct(PREFERENCE))),
    omit_empty("max_replicas_per_node"),
];
static PREFERENCE: &[Field] = &[omit_empty("spread")];
static DEVICE: &[Field] = &[
    omit_empty("source"),
    omit_empty("target"),
    omit_empty("permissions"),
];
static PROVIDER: &[Field] = &[omit_empty("type"), ("options", IfEmpty, Map(&Texts))];
static ENV_FILE: &[Field] = &[
    omit_empty("path"),
    ("required", OptOut, Value),
    omit_empty("format"),
];
static HEALTHCHECK: &[Field] = &[
    omit_empty("test"),
    ("timeout", IfUnset, Value),
    ("interval", IfUnset, Value),
    ("retries", IfUnset, Value),
    ("start_period", IfUnset, Value),
    ("start_interval", IfUnset, Value),
    omit_empty("disable"),
];
static LOGGING: &[Field] = &[omit_empty("driver"), omit_empty("options")];
static MODEL: &[Field] = &[omit_empty("endpoint_var"), omit_empty("model_var")];
static SERVICE_NETWORK: &[Field] = &[
    omit_empty("aliases"),
    omit_empty("driver_opts"),
    omit_empty("gw_priority"),
    omit_empty("interface_name"),
    omit_empty("ipv4_address"),
    omit_empty("ipv6_address"),
    omit_empty("link_local_ips"),
    omit_empty("mac_address"),
    omit_empty("priority"),
];
static PORT: &[Field] = &[
    omit_empty("name"),
    omit_empty("mode"),
    omit_empty("host_ip"),
    omit_empty("target"),
    omit_empty("published"),
    omit_empty("protocol"),
    omit_empty("app_protocol"),
];
static SERVICE_VOLUME: &[Field] = &[
    omit_empty("type"),
    omit_empty("source"),
    omit_empty("target"),
    omit_empty("read_only"),
    omit_empty("consistency"),
    ("bind", IfUnset, Struct(BIND)),
    ("volume", IfUnset, Struct(VOLUME_OPTIONS)),
    ("tmpfs", IfUnset, Struct(TMPFS)),
    ("image", IfUnset, Struct(&[omit_empty("subpath")])),
];
static BIND: &[Field] = &[
    omit_empty("selinux"),
    omit_empty("propagation"),
    ("create_host_path", OptOut, Value),
    omit_empty("recursive"),
];
static VOLUME_OPTIONS: &[Field] = &[
    omit_empty("labels"),
    omit_empty("nocopy"),
    omit_empty("subpath"),
];
static TMPFS: &[Field] = &[("size", Bytes, Value), omit_empty("mode")];

/// `types.NetworkConfig`.
pub(crate) static NETWORK: &[Field] = &[
    omit_empty("name"),
    omit_empty("driver"),
    omit_empty("driver_opts"),
    ("ipam", Inline, Struct(IPAM)),
    omit_empty("external"),
    omit_empty("internal"),
    omit_empty("attachable"),
    omit_empty("labels"),
    ("enable_ipv4", IfUnset, Value),
    ("enable_ipv6", IfUnset, Value),
];
static IPAM: &[Field] = &[
    omit_empty("driver"),
    ("config", IfEmpty, List(&Struct(POOL))),
    ("options", SinceV5, Value),
];
static POOL: &[Field] = &[
    omit_empty("subnet"),
    omit_empty("gateway"),
    omit_empty("ip_range"),
    omit_empty("aux_addresses"),
];

/// `types.VolumeConfig`.
pub(crate) static VOLUME: &[Field] = &[
    omit_empty("name"),
    omit_empty("driver"),
    omit_empty("driver_opts"),
    omit_empty("external"),
    omit_empty("labels"),
];

static FILE_OBJECT: &[Field] = &[
    omit_empty("name"),
    omit_empty("file"),
    omit_empty("environment"),
    omit_empty("content"),
    omit_empty("external"),
    omit_empty("labels"),
    omit_empty("driver"),
    omit_empty("driver_opts"),
    omit_empty("template_driver"),
];
static MODEL_CONFIG: &[Field] = &[
    omit_empty("name"),
    omit_empty("model"),
    omit_empty("context_size"),
    omit_empty("runtime_flags"),
];
