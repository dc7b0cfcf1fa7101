//! Validates a spec before the container is created.
//!
//! Every failure that can be predicted from the spec alone is reported here, so that a created container can
//! be started. A harmless setting that is not applied produces a warning that names it; nothing is silently
//! ignored. The functions are pure.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use orc_base::schedule::Schedule;
use orc_base::{Context, Error, Result};
use orc_host::container::sandbox::{SandboxSpec, check_container_spec};
use orc_host::container::{
    ContainerSpec, Mount, NamespaceMode, NetworkMode, Resources, RestartPolicy, SCHEDULE_LABEL,
};
use orc_host::image::Healthcheck;
use orc_host::network::{EndpointSpec, PortBinding};

use crate::config::devices;
use crate::config::effective::mount_target;
use crate::config::option_strings::{parse_propagation, tmpfs};
use crate::config::translate::{HostLimits, capabilities, process_limits};
use crate::stdio::log_config::{self, check_log_config};

/// The smallest memory limit, as in Docker.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// Validates a spec and returns warnings about settings that will not be applied.
pub(crate) fn validate(spec: &ContainerSpec) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    check_auto_remove(spec)?;
    if let Some(check) = &spec.healthcheck {
        check_healthcheck(check, &mut warnings)?;
    }
    if spec.annotations.contains_key("") {
        return Err(Error::invalid("invalid annotation: the key is empty"));
    }
    let action = spec
        .labels
        .get(orc_host::container::HEALTH_ON_FAILURE_LABEL);
    if let Some(action) = action.filter(|action| !["none", "restart"].contains(&action.as_str())) {
        return Err(Error::invalid(format!(
            "invalid value {action:?} of the label orc.dev/health-on-failure: use `restart` or `none`"
        )));
    }
    orc_identity::Settings::from_labels(&spec.labels)?;
    if let Some(text) = spec.labels.get(SCHEDULE_LABEL) {
        text.parse::<Schedule>()
            .map_err(|error| error.within(format!("label {SCHEDULE_LABEL}")))?;
    }
    if spec.sandbox.is_some() {
        check_container_spec(spec)?;
    }
    check_network(spec, &mut warnings)?;
    check_security(spec, &mut warnings)?;
    check_resources(spec)?;
    if spec.resources.oom_kill_disable == Some(true) && spec.resources.memory_bytes.is_none() {
        warnings.push("OOM killer is disabled for the container, but no memory limit is set, this can result in the system running out of resources.".into());
    }
    check_log_config(&spec.log)?;
    warnings.extend(log_config::warning(&spec.log));
    let mut targets = BTreeSet::new();
    for mount in &spec.mounts {
        check_mount(mount)?;
        let target = mount_target(mount.target())?;
        if !targets.insert(target.clone()) {
            return Err(Error::invalid(format!("Duplicate mount point: {target}")));
        }
    }
    check_dns(&spec.dns, &spec.dns_search, &spec.dns_options)?;
    check_extra_hosts(&spec.extra_hosts)?;
    if let Some(domain) = &spec.domainname {
        check_token("domain name", domain)?;
    }
    Ok(warnings)
}

/// Validates a sandbox's spec. Its name, hostname and sysctls are validated where they are used.
pub(crate) fn validate_sandbox(spec: &SandboxSpec) -> Result<()> {
    check_dns(&spec.dns, &spec.dns_search, &spec.dns_options)?;
    check_extra_hosts(&spec.extra_hosts)?;
    if !spec.domain.is_empty() {
        check_token("domain", &spec.domain)?;
    }
    if !spec.host_network && spec.networks.is_empty() && !spec.ports.is_empty() {
        return Err(Error::invalid(
            "conflicting options: cannot publish ports without a network",
        ));
    }
    check_endpoints(&spec.networks)?;
    check_ports(&spec.ports)
}

fn check_dns(servers: &[String], search: &[String], options: &[String]) -> Result<()> {
    for (field, values) in [
        ("DNS server", servers),
        ("DNS search domain", search),
        ("DNS option", options),
    ] {
        for value in values {
            check_token(field, value)?;
        }
    }
    for server in servers {
        server.parse::<std::net::IpAddr>().map_err(|_| {
            Error::invalid(format!(
                "invalid DNS server `{}`: not an IP address",
                server.escape_default()
            ))
        })?;
    }
    Ok(())
}

fn check_extra_hosts(hosts: &[(String, String)]) -> Result<()> {
    for (name, address) in hosts {
        check_token("extra host", name)?;
        if address != "host-gateway" && address.parse::<std::net::IpAddr>().is_err() {
            return Err(Error::invalid(format!(
                "extra host {name}: invalid address `{}`: use an IP address or host-gateway",
                address.escape_default()
            )));
        }
    }
    Ok(())
}

fn check_auto_remove(spec: &ContainerSpec) -> Result<()> {
    if spec.auto_remove && spec.restart != RestartPolicy::No {
        return Err(Error::invalid(
            "conflicting options: auto-remove (--rm) and a restart policy",
        ));
    }
    Ok(())
}

/// API clients often send seconds where nanoseconds are expected, which would probe without a pause.
fn check_healthcheck(check: &Healthcheck, warnings: &mut Vec<String>) -> Result<()> {
    if check.test.first().is_some_and(|kind| kind != "NONE")
        && !super::effective::has_command(check)
    {
        warnings.push("the healthcheck was ignored: its test must be NONE, or CMD or CMD-SHELL with a command".into());
    }
    for (field, duration) in [
        ("interval", check.interval),
        ("timeout", check.timeout),
        ("start period", check.start_period),
        ("start interval", check.start_interval),
    ] {
        if duration
            .is_some_and(|duration| !duration.is_zero() && duration < Duration::from_millis(1))
        {
            return Err(Error::invalid(format!(
                "healthcheck {field} cannot be less than 1ms"
            )));
        }
    }
    Ok(())
}

fn check_network(spec: &ContainerSpec, warnings: &mut Vec<String>) -> Result<()> {
    let has_own_network = matches!(spec.network_mode, NetworkMode::Networks);
    if !has_own_network && !spec.networks.is_empty() {
        return Err(Error::invalid(
            "cannot connect to networks in network mode none, host or container",
        ));
    }
    if matches!(spec.network_mode, NetworkMode::Container(_)) {
        for (field, is_set) in [
            ("hostname", spec.hostname.is_some()),
            (
                "published ports",
                !spec.ports.is_empty() || spec.publish_all,
            ),
            ("DNS servers", !spec.dns.is_empty()),
            ("extra hosts", !spec.extra_hosts.is_empty()),
        ] {
            if is_set {
                return Err(Error::invalid(format!(
                    "conflicting options: {field} and the container network mode"
                )));
            }
        }
    }
    if !has_own_network && (!spec.ports.is_empty() || spec.publish_all) {
        warnings.push("Published ports are discarded when using network mode host or none".into());
    }
    check_endpoints(&spec.networks)?;
    check_ports(&spec.ports)?;
    let shared_host_net = matches!(spec.network_mode, NetworkMode::Host);
    for key in spec.sysctls.keys() {
        if key.starts_with("net.") && shared_host_net {
            return Err(Error::invalid(format!(
                "sysctl {key} is not allowed in network mode host"
            )));
        }
    }
    Ok(())
}

fn check_endpoints(endpoints: &[EndpointSpec]) -> Result<()> {
    let mut joined = BTreeSet::new();
    for endpoint in endpoints {
        if !joined.insert(&endpoint.network) {
            return Err(Error::invalid(format!(
                "network {} is specified more than once",
                endpoint.network
            )));
        }
        if matches!(endpoint.network.as_str(), "host" | "none") {
            return Err(Error::invalid(format!(
                "network {} cannot be combined with other networks: use network mode {0}",
                endpoint.network
            )));
        }
        for alias in &endpoint.aliases {
            check_token("network alias", alias)?;
        }
        for link in &endpoint.links {
            check_token("link alias", &link.alias)?;
        }
        if let Some(mac) = &endpoint.mac {
            mac.parse::<orc_net::addressing::address::Mac>()?;
        }
    }
    Ok(())
}

fn check_ports(bindings: &[PortBinding]) -> Result<()> {
    for binding in bindings {
        if let Some((first, last)) = binding.host_ports
            && (first > last || (first == 0 && last != 0))
        {
            return Err(Error::invalid(format!(
                "invalid host port range {first}-{last} for {}",
                binding.port
            )));
        }
    }
    Ok(())
}

fn check_security(spec: &ContainerSpec, warnings: &mut Vec<String>) -> Result<()> {
    capabilities(spec)?;
    process_limits(spec, &HostLimits::default()).validate()?;
    if let NamespaceMode::Container(_) = spec.cgroup {
        return Err(Error::invalid(
            "invalid cgroup namespace mode: use private or host",
        ));
    }
    if spec.uts != NamespaceMode::Private && (spec.hostname.is_some() || spec.domainname.is_some())
    {
        return Err(Error::invalid(
            "conflicting options: hostname and the UTS namespace of the host or another container",
        ));
    }
    for device in &spec.devices {
        let is_valid_access = device
            .permissions
            .bytes()
            .all(|byte| b"rwm".contains(&byte));
        if !is_valid_access || !device.source.starts_with('/') || !device.target.starts_with('/') {
            return Err(Error::invalid(format!(
                "invalid device {}:{}:{}: use absolute paths, and permissions from `rwm`",
                device.source.escape_default(),
                device.target.escape_default(),
                device.permissions.escape_default()
            )));
        }
    }
    if let Some(profile) = &spec.seccomp_profile {
        orc_runtime::seccomp::check_profile(profile)?;
    }
    devices::parse_rules(&spec.device_rules)?;
    let system = &spec.system_mounts;
    for path in system
        .masked_paths
        .iter()
        .chain(&system.readonly_paths)
        .flatten()
    {
        mount_target(path).context(|| "masked or read-only path")?;
    }
    if spec.api_socket {
        warnings.push(
            "The engine's API socket is mounted in the container: its processes have full control of this host"
                .into(),
        );
    }
    Ok(())
}

fn check_resources(spec: &ContainerSpec) -> Result<()> {
    let resources = &spec.resources;
    if let Some(memory) = resources.memory_bytes.filter(|memory| *memory > 0) {
        if memory < MIN_MEMORY_BYTES {
            return Err(Error::invalid("Minimum memory limit allowed is 6MB"));
        }
        let swap = resources.memory_swap_bytes.unwrap_or(-1);
        if swap > 0 && swap.unsigned_abs() < memory {
            return Err(Error::invalid(
                "Minimum memoryswap limit should be larger than memory limit: it is the total of memory and swap",
            ));
        }
        if resources
            .memory_reservation_bytes
            .is_some_and(|reservation| reservation > memory)
        {
            return Err(Error::invalid(
                "Minimum memory limit can not be less than memory reservation limit",
            ));
        }
    } else if resources.memory_swap_bytes.is_some_and(|swap| swap > 0) {
        return Err(Error::invalid(
            "You should always set the Memory limit when using Memoryswap limit",
        ));
    }
    if resources.nano_cpus.is_some_and(|cpus| cpus > 0)
        && (resources.cpu_quota_us.is_some_and(|quota| quota != 0)
            || resources.cpu_period_us.is_some_and(|period| period != 0))
    {
        return Err(Error::invalid(
            "Conflicting options: Nano CPUs and CPU quota or period cannot both be set",
        ));
    }
    for (field, list) in [
        ("cpuset cpus", &resources.cpuset_cpus),
        ("cpuset mems", &resources.cpuset_mems),
    ] {
        let list = list.as_deref().unwrap_or_default();
        if !list
            .bytes()
            .all(|byte| byte.is_ascii_digit() || matches!(byte, b',' | b'-'))
        {
            return Err(Error::invalid(format!(
                "invalid {field} `{}`: expected a list such as 0-2,4",
                list.escape_default()
            )));
        }
    }
    check_swappiness_io_and_realtime(resources)?;
    check_cgroup_parent(spec.cgroup_parent.as_deref().unwrap_or_default())
}

fn check_swappiness_io_and_realtime(resources: &Resources) -> Result<()> {
    if resources
        .memory_swappiness
        .is_some_and(|swappiness| swappiness > 100)
    {
        return Err(Error::invalid(
            "invalid memory swappiness: use 0 to 100, or omit it to use the host's setting",
        ));
    }
    let weights = resources
        .block_io
        .device_weights
        .iter()
        .map(|device| device.weight);
    for weight in weights.chain(resources.block_io.weight) {
        if weight != 0 && !(10..=1000).contains(&weight) {
            return Err(Error::invalid(format!(
                "invalid block device weight {weight}: use 10 to 1000"
            )));
        }
    }
    let (runtime, period) = (
        resources.cpu_realtime_runtime_us.unwrap_or(0),
        resources.cpu_realtime_period_us.unwrap_or(0),
    );
    if runtime > 0 && period > 0 && runtime.unsigned_abs() > period {
        return Err(Error::invalid(
            "CPU real-time runtime cannot be higher than CPU real-time period",
        ));
    }
    Ok(())
}

fn check_cgroup_parent(path: &str) -> Result<()> {
    let is_valid = path.trim_matches('/').split('/').all(|part| {
        !matches!(part, "." | "..")
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"_.-:@".contains(&byte))
    });
    match is_valid && path.len() <= 1024 && path.split('/').count() <= 8 {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "invalid cgroup parent `{}`: use a simple path such as jobs/night",
            path.escape_default()
        ))),
    }
}

fn check_mount(mount: &Mount) -> Result<()> {
    match mount {
        Mount::Bind {
            source,
            propagation,
            ..
        } => {
            parse_propagation(propagation.as_deref())?;
            check_absolute(source)
        }
        Mount::Volume { name, subpath, .. } => {
            if !name.is_empty() {
                name.parse::<orc_base::Name>()?;
            }
            check_subpath("volume", subpath.as_deref())
        }
        Mount::Image { image, .. } if image.is_empty() => {
            Err(Error::invalid("an image mount requires a source image"))
        }
        Mount::Image { subpath, .. } => check_subpath("image", subpath.as_deref()),
        Mount::Tmpfs {
            target,
            size_bytes,
            mode,
            options,
        } => tmpfs(target, *size_bytes, *mode, options).map(drop),
    }
}

fn check_subpath(field: &str, subpath: Option<&str>) -> Result<()> {
    match subpath {
        Some(path) if path.starts_with('/') || path.contains('\0') => Err(Error::invalid(format!(
            "{field} subpath `{}` must be relative",
            path.escape_default()
        ))),
        _ => Ok(()),
    }
}

fn check_absolute(source: &Path) -> Result<()> {
    match source.is_absolute() {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "invalid mount source `{}`: must be an absolute path",
            source.display()
        ))),
    }
}

/// Validates a value that is written into a generated file, so that it cannot inject fields, lines or
/// comments.
fn check_token(field: &str, value: &str) -> Result<()> {
    let is_valid = !value.is_empty()
        && value.len() <= 255
        && !value.contains(|c: char| c.is_whitespace() || c.is_control() || c == '#');
    match is_valid {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "invalid {field} `{}`: must be 1 to 255 bytes, without whitespace, control characters or `#`",
            value.escape_default()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::PathBuf;

    use orc_base::Kind;
    use orc_host::container::{Device, LogConfig, Submounts, Ulimit};

    use super::*;

    /// Applies `change` to the default spec, and returns the kind and message of the resulting error.
    fn validation_error(change: impl FnOnce(&mut ContainerSpec)) -> (Kind, String) {
        let mut spec = ContainerSpec::default();
        change(&mut spec);
        let error = validate(&spec).unwrap_err();
        (error.kind(), error.to_string())
    }

    fn tmpfs(target: &str) -> Mount {
        Mount::Tmpfs {
            target: target.into(),
            size_bytes: None,
            mode: None,
            options: Vec::new(),
        }
    }

    #[test]
    fn default_spec_is_valid() {
        assert!(validate(&ContainerSpec::default()).unwrap().is_empty());
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        let endpoint = |network: &str| EndpointSpec {
            network: network.into(),
            ..EndpointSpec::default()
        };
        for (kind, expected, (found, text)) in [
            (
                Kind::Invalid,
                "restart policy",
                validation_error(|spec| {
                    spec.auto_remove = true;
                    spec.restart = RestartPolicy::Always;
                }),
            ),
            (
                Kind::Invalid,
                "specified more than once",
                validation_error(|spec| spec.networks = vec![endpoint("a"), endpoint("a")]),
            ),
            (
                Kind::Invalid,
                "network mode host",
                validation_error(|spec| spec.networks = vec![endpoint("host")]),
            ),
            (
                Kind::Invalid,
                "hostname",
                validation_error(|spec| {
                    spec.network_mode = NetworkMode::Container("x".into());
                    spec.hostname = Some("h".into());
                }),
            ),
            (
                Kind::Invalid,
                "net.ipv4.ip_forward",
                validation_error(|spec| {
                    spec.network_mode = NetworkMode::Host;
                    spec.sysctls = BTreeMap::from([("net.ipv4.ip_forward".into(), "1".into())]);
                }),
            ),
            (
                Kind::Invalid,
                "6MB",
                validation_error(|spec| {
                    spec.resources = Resources {
                        memory_bytes: Some(1024),
                        ..Resources::default()
                    };
                }),
            ),
            (
                Kind::Invalid,
                "Duplicate mount point: /a",
                validation_error(|spec| spec.mounts = vec![tmpfs("/a"), tmpfs("/a/")]),
            ),
            (
                Kind::Invalid,
                "absolute path",
                validation_error(|spec| {
                    spec.mounts = vec![Mount::Bind {
                        source: PathBuf::from("x"),
                        target: "/x".into(),
                        read_only: false,
                        propagation: None,
                        create_source: false,
                        submounts: Submounts::Follow,
                    }];
                }),
            ),
            (
                Kind::Invalid,
                "without whitespace",
                validation_error(|spec| {
                    spec.extra_hosts = vec![("a\n1.2.3.4 b".into(), "1.2.3.4".into())];
                }),
            ),
            (
                Kind::Invalid,
                "host-gateway",
                validation_error(|spec| spec.extra_hosts = vec![("a".into(), "nope".into())]),
            ),
            (
                Kind::Invalid,
                "not an IP address",
                validation_error(|spec| spec.dns = vec!["dns.example".into()]),
            ),
            (
                Kind::Unsupported,
                "log driver `gelf`",
                validation_error(|spec| {
                    spec.log = LogConfig {
                        driver: "gelf".into(),
                        ..LogConfig::default()
                    };
                }),
            ),
            (
                Kind::Invalid,
                "cgroup parent",
                validation_error(|spec| spec.cgroup_parent = Some("/a/../../b".into())),
            ),
            (
                Kind::Invalid,
                "seccomp profile",
                validation_error(|spec| spec.seccomp_profile = Some("{}".into())),
            ),
            (
                Kind::Invalid,
                "device cgroup rule",
                validation_error(|spec| spec.device_rules = vec!["c 1:3 x".into()]),
            ),
            (
                Kind::Invalid,
                "swappiness",
                validation_error(|spec| spec.resources.memory_swappiness = Some(101)),
            ),
            (
                Kind::Invalid,
                "weight 5",
                validation_error(|spec| spec.resources.block_io.weight = Some(5)),
            ),
            (
                Kind::Invalid,
                "real-time",
                validation_error(|spec| {
                    spec.resources.cpu_realtime_runtime_us = Some(2);
                    spec.resources.cpu_realtime_period_us = Some(1);
                }),
            ),
            (
                Kind::Invalid,
                "hostname and the UTS",
                validation_error(|spec| {
                    spec.uts = NamespaceMode::Host;
                    spec.hostname = Some("h".into());
                }),
            ),
            (
                Kind::Invalid,
                "invalid device",
                validation_error(|spec| {
                    spec.devices = vec![Device {
                        source: "/dev/null".into(),
                        target: "null".into(),
                        permissions: "rwm".into(),
                    }];
                }),
            ),
            (
                Kind::Invalid,
                "soft limit 5",
                validation_error(|spec| {
                    spec.ulimits = vec![Ulimit {
                        name: "nofile".into(),
                        soft: 5,
                        hard: 4,
                    }];
                }),
            ),
            (
                Kind::Invalid,
                "tmpfs option `fast`",
                validation_error(|spec| {
                    spec.mounts = vec![Mount::Tmpfs {
                        target: "/t".into(),
                        size_bytes: None,
                        mode: None,
                        options: vec!["rw,fast".into()],
                    }];
                }),
            ),
        ] {
            assert_eq!(found, kind, "{text}");
            assert!(text.contains(expected), "{text}");
        }
        assert!(
            validate(&ContainerSpec {
                cap_add: vec!["FLY".into()],
                ..ContainerSpec::default()
            })
            .is_err()
        );
    }

    #[test]
    fn harmless_settings_produce_warnings() {
        let mut spec = ContainerSpec {
            network_mode: NetworkMode::Host,
            publish_all: true,
            ..ContainerSpec::default()
        };
        spec.resources.oom_kill_disable = Some(true);
        let warnings = validate(&spec).unwrap();
        assert_eq!(warnings.len(), 2, "{warnings:?}");
    }
}
