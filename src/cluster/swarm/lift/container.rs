//! Converts a container of a pod to Docker's options.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, EnvVar, HostAlias, PodDNSConfigOption, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use orc_host::container::{ContainerSpec, NamespaceMode, NetworkMode, Resources, RestartPolicy};
use orc_host::image::Healthcheck;
use orc_kube::Quantity;

/// Converts everything except the mounts.
pub(crate) fn container(pod: &PodSpec, pod_container: &Container) -> ContainerSpec {
    let namespace = |on_host| {
        if on_host == Some(true) {
            NamespaceMode::Host
        } else {
            NamespaceMode::Private
        }
    };
    let dns = pod.dns_config.clone().unwrap_or_default();
    ContainerSpec {
        image: pod_container.image.clone().unwrap_or_default(),
        entrypoint: pod_container.command.as_deref().and_then(unescape_args),
        command: pod_container.args.as_deref().and_then(unescape_args),
        working_dir: pod_container.working_dir.clone(),
        env: pod_container
            .env
            .iter()
            .flatten()
            .filter_map(env_entry)
            .collect(),
        tty: pod_container.tty == Some(true),
        open_stdin: pod_container.stdin == Some(true),
        stdin_once: pod_container.stdin_once == Some(true),
        stop_signal: pod_container
            .lifecycle
            .as_ref()
            .and_then(|hooks| hooks.stop_signal.clone()),
        stop_timeout: seconds(pod.termination_grace_period_seconds),
        healthcheck: healthcheck(pod_container),
        resources: resources(
            pod_container
                .resources
                .as_ref()
                .and_then(|all| all.limits.as_ref()),
        ),
        restart: match pod_container
            .restart_policy
            .as_deref()
            .or(pod.restart_policy.as_deref())
        {
            Some("Never") => RestartPolicy::No,
            Some("OnFailure") => RestartPolicy::OnFailure { max_retries: None },
            _ => RestartPolicy::Always,
        },
        hostname: pod.hostname.clone(),
        network_mode: if pod.host_network == Some(true) {
            NetworkMode::Host
        } else {
            NetworkMode::Networks
        },
        pid: namespace(pod.host_pid),
        ipc: namespace(pod.host_ipc),
        dns: dns.nameservers.unwrap_or_default(),
        dns_search: dns.searches.unwrap_or_default(),
        dns_options: dns.options.into_iter().flatten().map(dns_option).collect(),
        extra_hosts: pod
            .host_aliases
            .iter()
            .flatten()
            .flat_map(host_entries)
            .collect(),
        ..security(pod, pod_container)
    }
}

/// The options of both security contexts. The container's take precedence.
fn security(pod: &PodSpec, pod_container: &Container) -> ContainerSpec {
    let pod = pod.security_context.clone().unwrap_or_default();
    let pod_container = pod_container.security_context.clone().unwrap_or_default();
    let capabilities = pod_container.capabilities.unwrap_or_default();
    let user = pod_container.run_as_user.or(pod.run_as_user);
    let (groups, sysctls) = (pod.supplemental_groups.iter(), pod.sysctls.into_iter());
    ContainerSpec {
        user: user.map(
            |user| match pod_container.run_as_group.or(pod.run_as_group) {
                Some(group) => format!("{user}:{group}"),
                None => user.to_string(),
            },
        ),
        groups: groups.flatten().map(ToString::to_string).collect(),
        privileged: pod_container.privileged == Some(true),
        read_only: pod_container.read_only_root_filesystem == Some(true),
        no_new_privileges: pod_container.allow_privilege_escalation == Some(false),
        seccomp_unconfined: pod_container
            .seccomp_profile
            .is_some_and(|profile| profile.type_ == "Unconfined"),
        cap_add: capabilities.add.unwrap_or_default(),
        cap_drop: capabilities.drop.unwrap_or_default(),
        sysctls: sysctls
            .flatten()
            .map(|item| (item.name, item.value))
            .collect(),
        ..ContainerSpec::default()
    }
}

fn unescape_args(args: &[String]) -> Option<Vec<String>> {
    (!args.is_empty()).then(|| args.iter().map(|arg| unescape(arg)).collect())
}

fn unescape(text: &str) -> String {
    text.replace("$$", "$")
}

/// `None` for a variable whose value comes from another object.
fn env_entry(item: &EnvVar) -> Option<String> {
    let value = unescape(item.value.as_deref().unwrap_or_default());
    item.value_from
        .is_none()
        .then(|| format!("{}={value}", item.name))
}

fn dns_option(item: PodDNSConfigOption) -> String {
    Vec::from_iter(item.name.into_iter().chain(item.value)).join(":")
}

fn host_entries(item: &HostAlias) -> impl Iterator<Item = (String, String)> {
    let names = item.hostnames.iter().flatten();
    names.map(|name| (name.clone(), item.ip.clone()))
}

fn seconds(count: Option<impl TryInto<u64>>) -> Option<Duration> {
    count?.try_into().ok().map(Duration::from_secs)
}

/// Only an exec probe has a Docker equivalent.
fn healthcheck(pod_container: &Container) -> Option<Healthcheck> {
    let mut probes = pod_container
        .liveness_probe
        .iter()
        .chain(&pod_container.readiness_probe);
    let (probe, exec) = probes.find_map(|probe| Some((probe, probe.exec.as_ref()?)))?;
    let test = match exec.command.as_deref().unwrap_or_default() {
        [shell, flag, line] if shell == "/bin/sh" && flag == "-c" => {
            vec!["CMD-SHELL".to_owned(), line.clone()]
        }
        command => [&["CMD".to_owned()], command].concat(),
    };
    Some(Healthcheck {
        test,
        interval: seconds(probe.period_seconds),
        timeout: seconds(probe.timeout_seconds),
        start_period: seconds(probe.initial_delay_seconds),
        start_interval: None,
        retries: probe
            .failure_threshold
            .and_then(|count| count.try_into().ok()),
    })
}

/// The CPU and memory of a resource list.
pub(super) fn resources(list: Option<&BTreeMap<String, QuantityText>>) -> Resources {
    let amount = |name: &str| {
        let amount: Quantity = list?.get(name)?.0.parse().ok()?;
        Some(amount).filter(|amount| amount.nanos() > 0)
    };
    Resources {
        nano_cpus: amount("cpu").and_then(|cpu| u64::try_from(cpu.nanos()).ok()),
        memory_bytes: amount("memory").and_then(|memory| u64::try_from(memory.value()).ok()),
        ..Resources::default()
    }
}
