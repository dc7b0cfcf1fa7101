//! Converts a task's container to the fields of a pod.
//!
//! Each function removes the fields that it converts from the spec ([`Remainder`]). Whatever remains goes
//! into the extras.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    Capabilities, Container, EnvVar, ExecAction, HostAlias, Lifecycle, PodDNSConfig,
    PodDNSConfigOption, PodSecurityContext, PodSpec, Probe, ResourceRequirements, SeccompProfile,
    SecurityContext, Sysctl,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use orc_base::Result;
use orc_host::container::{ContainerSpec, NamespaceMode, NetworkMode, Resources, RestartPolicy};
use orc_host::image::Healthcheck;
use orc_host::stream::STOP_TIMEOUT;

use crate::extras::variables::Variables;
use crate::extras::{escape, expand_mounts, expand_partial, is_template};
use crate::lower::warnings::Warnings;

/// The fields of a container spec that have not been converted yet.
pub(super) type Remainder = ContainerSpec;

/// Docker's health check defaults, which differ from those of Kubernetes.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_RETRIES: u32 = 3;

/// `None` for an empty or false value, so that its field is omitted.
pub(super) fn non_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Saturates at the API's `i32` limit.
pub(super) fn saturating_i32(number: u64) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

/// Converts everything except the mounts, ports and resources.
pub(crate) fn container(name: &str, remainder: &mut Remainder) -> Container {
    let (startup_probe, liveness_probe) = remainder
        .healthcheck
        .take()
        .as_ref()
        .and_then(probes)
        .unzip();
    Container {
        name: name.to_owned(),
        image: Some(take(&mut remainder.image)),
        // A locally built or loaded image is not in any registry.
        image_pull_policy: Some("IfNotPresent".into()),
        command: take_args(&mut remainder.entrypoint),
        args: take_args(&mut remainder.command),
        working_dir: remainder.working_dir.take(),
        env: non_default(environment(remainder)),
        tty: non_default(take(&mut remainder.tty)),
        stdin: non_default(take(&mut remainder.open_stdin)),
        stdin_once: non_default(take(&mut remainder.stdin_once)),
        lifecycle: stop_signal(remainder),
        security_context: non_default(security(remainder)),
        startup_probe,
        liveness_probe,
        restart_policy: restart_policy(remainder),
        ..Default::default()
    }
}

fn restart_policy(remainder: &mut Remainder) -> Option<String> {
    match take(&mut remainder.restart) {
        RestartPolicy::Always | RestartPolicy::UnlessStopped => None,
        RestartPolicy::OnFailure { max_retries } => {
            let timing = &mut remainder.restart_pace;
            timing.max_attempts = timing.max_attempts.or(max_retries);
            Some("OnFailure".into())
        }
        RestartPolicy::No => Some("Never".into()),
    }
}

/// Escapes the arguments, because Kubernetes expands `$(NAME)` and Docker does not. An empty list stays in
/// the remainder, because a pod cannot express it.
fn take_args(args: &mut Option<Vec<String>>) -> Option<Vec<String>> {
    let args = args.take_if(|args| !args.is_empty())?;
    Some(args.iter().map(|arg| escape_dollars(arg)).collect())
}

/// Escapes each `$` that Kubernetes would read as the start of `$$` or `$(NAME)`.
fn escape_dollars(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        escaped.push(character);
        if character == '$' && text[at + 1..].starts_with(['$', '(']) {
            escaped.push('$');
        }
    }
    escaped
}

/// Expands the service's template variables. Those of the task are left for its node.
pub(super) fn expand_service_templates(
    remainder: &mut Remainder,
    variables: &Variables,
    is_compose: bool,
) -> Result<()> {
    let expand = |text: &str| {
        if is_compose {
            expand_partial(&escape(text, variables), variables)
        } else {
            expand_partial(text, variables)
        }
    };
    for text in remainder.env.iter_mut().chain(&mut remainder.hostname) {
        if is_template(text) {
            *text = expand(text)?;
        }
    }
    expand_mounts(&mut remainder.mounts, &expand)
}

/// Takes the variables that have a valid name, a value and no template.
fn environment(remainder: &mut Remainder) -> Vec<EnvVar> {
    take_convertible(&mut remainder.env, |text| {
        parse_env_var(text)
            .filter(|item| !is_template(text) && orc_kube::names::env_name(&item.name).is_empty())
    })
}

/// Parses `NAME=value`.
pub(super) fn parse_env_var(text: &str) -> Option<EnvVar> {
    let (name, value) = text.split_once('=')?;
    Some(EnvVar {
        name: name.to_owned(),
        value: Some(escape_dollars(value)),
        value_from: None,
    })
}

/// Takes the items that can be converted out of a list.
pub(super) fn take_convertible<T, U>(
    items: &mut Vec<T>,
    convert: impl Fn(&T) -> Option<U>,
) -> Vec<U> {
    let mut converted = Vec::new();
    items.retain(|item| convert(item).map(|item| converted.push(item)).is_none());
    converted
}

fn stop_signal(remainder: &mut Remainder) -> Option<Lifecycle> {
    let signal = remainder.stop_signal.take_if(|text| {
        let name = text.strip_prefix("SIG").unwrap_or_default();
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric())
    })?;
    Some(Lifecycle {
        stop_signal: Some(signal),
        ..Default::default()
    })
}

/// `securityContext` of the container.
fn security(remainder: &mut Remainder) -> SecurityContext {
    let (user, group) = remainder.user.as_deref().and_then(numeric_ids).unzip();
    remainder.user.take_if(|_| user.is_some());
    let privileged = take(&mut remainder.privileged);
    let capabilities = |names: &mut Vec<String>| {
        let bare = |name: String| name.to_uppercase().trim_start_matches("CAP_").to_owned();
        non_default(take(names).into_iter().map(bare).collect())
    };
    SecurityContext {
        run_as_user: user.map(i64::from),
        run_as_group: group.flatten().map(i64::from),
        privileged: non_default(privileged),
        read_only_root_filesystem: non_default(take(&mut remainder.read_only)),
        // Kubernetes rejects this together with `privileged`.
        allow_privilege_escalation: (!privileged && take(&mut remainder.no_new_privileges))
            .then_some(false),
        seccomp_profile: take(&mut remainder.seccomp_unconfined).then(|| SeccompProfile {
            type_: "Unconfined".into(),
            localhost_profile: None,
        }),
        capabilities: non_default(Capabilities {
            add: capabilities(&mut remainder.cap_add),
            drop: capabilities(&mut remainder.cap_drop),
        }),
        ..Default::default()
    }
}

/// Parses `1000` or `1000:1000`. Names can be resolved only inside the image.
fn numeric_ids(user: &str) -> Option<(u32, Option<u32>)> {
    let number = |text: &str| text.parse::<u32>().ok().filter(|id| *id <= i32::MAX as u32);
    match user.split_once(':') {
        Some((user, group)) => Some((number(user)?, Some(number(group)?))),
        None => Some((number(user)?, None)),
    }
}

/// The health check's command, if it specifies one.
fn probe_command(check: &Healthcheck) -> Option<Vec<String>> {
    let test: Vec<&str> = check.test.iter().map(String::as_str).collect();
    match test.as_slice() {
        ["CMD", args @ ..] if !args.is_empty() => {
            Some(args.iter().map(|arg| (*arg).to_owned()).collect())
        }
        ["CMD-SHELL", line] => Some(["/bin/sh", "-c", line].map(str::to_owned).to_vec()),
        _ => None,
    }
}

/// Returns the startup and liveness probes. As in Swarm, a task is not ready until it is healthy, and is
/// restarted when it becomes unhealthy.
fn probes(check: &Healthcheck) -> Option<(Probe, Probe)> {
    let command = probe_command(check)?;
    let interval = check.interval.unwrap_or(DEFAULT_INTERVAL);
    let start_period = check.start_period.unwrap_or_default();
    let retries = check
        .retries
        .filter(|count| *count > 0)
        .unwrap_or(DEFAULT_RETRIES);
    let startup_interval = if start_period.is_zero() {
        interval
    } else {
        check.start_interval.unwrap_or(DEFAULT_START_INTERVAL)
    };
    let probe = |period: Duration, failures: u64| Probe {
        exec: Some(ExecAction {
            command: Some(command.clone()),
        }),
        period_seconds: Some(saturating_i32(ceil_seconds(period))),
        timeout_seconds: Some(saturating_i32(ceil_seconds(
            check.timeout.unwrap_or(DEFAULT_INTERVAL),
        ))),
        failure_threshold: Some(saturating_i32(failures)),
        ..Default::default()
    };
    let start_period_probes = start_period
        .as_secs()
        .div_ceil(ceil_seconds(startup_interval));
    let startup_probe = probe(startup_interval, start_period_probes + u64::from(retries));
    Some((startup_probe, probe(interval, u64::from(retries))))
}

/// Rounds up to whole seconds, with a minimum of 1.
pub(super) fn ceil_seconds(time: Duration) -> u64 {
    (time.as_secs() + u64::from(time.subsec_nanos() > 0)).max(1)
}

/// The settings that the containers of a pod share.
pub(super) fn pod(remainder: &mut Remainder, warnings: &mut Warnings) -> PodSpec {
    if !take(&mut remainder.ports).is_empty() || take(&mut remainder.publish_all) {
        warnings.add("container ports are not published: publish them on the service instead");
    }
    // Exposed ports have no effect.
    remainder.exposed_ports.clear();
    let grace = remainder.stop_timeout.take().unwrap_or(STOP_TIMEOUT);
    let grace = grace.as_secs() + u64::from(grace.subsec_nanos() > 0);
    let host_network = take_if_equal(&mut remainder.network_mode, &NetworkMode::Host);
    PodSpec {
        // Docker gives a container neither a service account nor variables for each service.
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        termination_grace_period_seconds: Some(i64::try_from(grace).unwrap_or(i64::MAX)),
        host_network: non_default(host_network),
        dns_policy: host_network.then(|| "ClusterFirstWithHostNet".into()),
        host_pid: non_default(take_if_equal(&mut remainder.pid, &NamespaceMode::Host)),
        host_ipc: non_default(take_if_equal(&mut remainder.ipc, &NamespaceMode::Host)),
        hostname: remainder
            .hostname
            .take_if(|name| !is_template(name) && orc_kube::names::label(name).is_empty()),
        host_aliases: non_default(host_aliases(remainder)),
        dns_config: non_default(dns(remainder)),
        security_context: non_default(pod_security(remainder)),
        ..Default::default()
    }
}

fn take_if_equal<T: Default + PartialEq>(value: &mut T, expected: &T) -> bool {
    let is_equal = value == expected;
    if is_equal {
        take(value);
    }
    is_equal
}

/// Clears the fields that a sidecar inherits from its pod. Only the main container can request host
/// namespaces.
pub(super) fn clear_pod_level_fields(remainder: &mut Remainder) {
    remainder.network_mode = NetworkMode::default();
    for mode in [&mut remainder.ipc, &mut remainder.pid] {
        if matches!(mode, NamespaceMode::Container(_)) {
            *mode = NamespaceMode::default();
        }
    }
    remainder.stop_timeout = None;
    remainder.exposed_ports.clear();
}

fn host_aliases(remainder: &mut Remainder) -> Vec<HostAlias> {
    let hosts = remainder.extra_hosts.extract_if(.., |(_, address)| {
        address.parse::<std::net::IpAddr>().is_ok()
    });
    let mut by_address = BTreeMap::<String, Vec<String>>::new();
    for (name, address) in hosts {
        by_address.entry(address).or_default().push(name);
    }
    let alias = |(ip, names)| HostAlias {
        ip,
        hostnames: Some(names),
    };
    by_address.into_iter().map(alias).collect()
}

fn dns(remainder: &mut Remainder) -> PodDNSConfig {
    let option = |text: String| {
        let mut parts = text.splitn(2, ':').map(str::to_owned);
        PodDNSConfigOption {
            name: parts.next(),
            value: parts.next(),
        }
    };
    PodDNSConfig {
        nameservers: non_default(take(&mut remainder.dns)),
        searches: non_default(take(&mut remainder.dns_search)),
        options: non_default(
            take(&mut remainder.dns_options)
                .into_iter()
                .map(option)
                .collect(),
        ),
    }
}

fn pod_security(remainder: &mut Remainder) -> PodSecurityContext {
    let groups = take_convertible(&mut remainder.groups, |group| {
        group.parse::<u32>().ok().map(i64::from)
    });
    let sysctls = take(&mut remainder.sysctls).into_iter();
    PodSecurityContext {
        supplemental_groups: non_default(groups),
        sysctls: non_default(
            sysctls
                .map(|(name, value)| Sysctl { name, value })
                .collect(),
        ),
        ..Default::default()
    }
}

/// Converts the limits and reservations. A limit without a reservation gets a zero request, as in Swarm:
/// Kubernetes would otherwise default the request to the limit.
pub(super) fn resources(
    remainder: &mut Remainder,
    reserved: &Resources,
) -> Option<ResourceRequirements> {
    let limits = resource_list(&remainder.resources);
    let mut requests = resource_list(reserved);
    (
        remainder.resources.nano_cpus,
        remainder.resources.memory_bytes,
    ) = (None, None);
    for field in limits.keys() {
        requests
            .entry(field.clone())
            .or_insert_with(|| Quantity("0".into()));
    }
    non_default(ResourceRequirements {
        limits: non_default(limits),
        requests: non_default(requests),
        claims: None,
    })
}

/// In the form that the API server stores, so that a workload does not look edited.
pub(super) fn quantity(text: String) -> Quantity {
    Quantity(
        text.parse::<orc_kube::Quantity>()
            .map_or(text, |parsed| parsed.to_string()),
    )
}

fn resource_list(resources: &Resources) -> BTreeMap<String, Quantity> {
    let cpu = resources.nano_cpus.and_then(non_default).map(cpu_quantity);
    let memory = resources
        .memory_bytes
        .and_then(non_default)
        .map(|bytes| bytes.to_string());
    let all = [("cpu", cpu), ("memory", memory)].into_iter();
    all.filter_map(|(name, amount)| Some((name.to_owned(), quantity(amount?))))
        .collect()
}

/// Formats nano-CPUs as a quantity, such as `2`, `250m` or `1500000n`.
fn cpu_quantity(nanos: u64) -> String {
    match nanos {
        nanos if nanos.is_multiple_of(1_000_000_000) => (nanos / 1_000_000_000).to_string(),
        nanos if nanos.is_multiple_of(1_000_000) => format!("{}m", nanos / 1_000_000),
        nanos => format!("{nanos}n"),
    }
}
