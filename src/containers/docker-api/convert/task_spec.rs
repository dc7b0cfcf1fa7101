//! Converts task specs to and from Docker's `TaskTemplate`.
//!
//! A template has only the container settings that work on any node: no devices, privileged mode or cgroup
//! settings.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Context, Error, Result};
use orc_host::container::isolation::UNCONFINED;
use orc_host::container::{
    ContainerSpec, LogConfig, NetworkMode, Resources, RestartPolicy, RestartTiming,
};
use orc_host::network::EndpointSpec;
use orc_host::swarm::{Hooks, SourceFile, TaskSpec};

use crate::convert::mapping::{Field, decode, encode, mapping, unsigned};
use crate::convert::service::invalid_value;
use crate::convert::unsupported::{self, Section};
use crate::convert::{create, mount, time};
use crate::wire::cluster::Platform;
use crate::wire::service as wire;

pub(crate) const HOST_NETWORK: &str = "host";
/// The base directory of secrets with a relative target.
const SECRETS_DIR: &str = "/run/secrets/";

mapping! {
    ContainerSpec => wire::TaskContainer {
        image => image,
        env => env,
        working_dir => dir,
        user => user,
        groups => groups,
        hostname => hostname,
        labels => labels,
        tty => tty,
        open_stdin => open_stdin,
        stop_signal => stop_signal,
        healthcheck => healthcheck,
        read_only => read_only,
        cap_add => capability_add,
        cap_drop => capability_drop,
        ulimits => ulimits,
        sysctls => sysctls,
        oom_score_adj => oom_score_adj,
    } [command, args, privileges, init, mounts, stop_grace_period, hosts, dns_config, secrets, configs, other]
    => wire::DnsConfig {
        dns => nameservers,
        dns_search => search,
        dns_options => options,
    } except {
        // Converted by the functions below.
        platform, entrypoint, command, stop_timeout, mounts, network_mode, networks, extra_hosts, restart,
        restart_pace, init, no_new_privileges, seccomp_unconfined, seccomp_profile, security_modules, resources, log,
        // Only for containers that are not tasks.
        verbatim, console_size, system_mounts, image_groups,
        // Not in the Docker API; `service_update` preserves them.
        domainname, annotations, stdin_once, exposed_ports, anonymous_volumes, volumes_from, files, ports,
        publish_all, sandbox, auto_remove, privileged, devices, device_rules, api_socket, shm_bytes, ipc,
        pid, uts, cgroup, cgroup_parent, last_words, volume_driver, device_requests, runtime, userns,
    }
}

mapping! {
    Resources => wire::Amounts {
        nano_cpus => nano_cpus,
        memory_bytes => memory_bytes,
        pids => pids,
    } except {
        // Not in the Docker API; `service_update` preserves them.
        memory_swap_bytes, memory_reservation_bytes, cpu_shares, cpu_quota_us, cpu_period_us, cpuset_cpus,
        cpuset_mems, memory_swappiness, oom_kill_disable, cpu_realtime_runtime_us, cpu_realtime_period_us,
        block_io,
    }
}

mapping! {
    EndpointSpec => wire::Attachment {
        network => target,
        aliases => aliases,
    } except {
        // Not in the Docker API; `service_update` preserves them.
        ipv4, ipv6, link_local, mac, gateway_priority, interface, driver_options, links,
    }
}

mapping! { LogConfig => wire::LogDriver { driver => name, options => options, } }

pub(crate) fn to_wire(spec: &TaskSpec) -> Result<wire::TaskSpec> {
    let TaskSpec {
        container,
        secrets,
        configs,
        reservation,
        constraints,
        platforms,
        spread,
        max_per_node,
        force_update,
        // Sent in a header.
        credentials: _,
        // Not in the Docker API; `service_update` preserves them.
        hooks: _,
        sidecars: _,
        // Applied by `verbatim`.
        verbatim: _,
    } = spec;
    // An empty string clears the image's entrypoint, as in `docker service create --entrypoint ''`.
    let entrypoint = match &container.entrypoint {
        Some(words) if words.is_empty() => vec![String::new()],
        words => words.clone().unwrap_or_default(),
    };
    let container_spec = wire::TaskContainer {
        command: entrypoint,
        args: container.command.clone().unwrap_or_default(),
        privileges: privileges_to_wire(container),
        init: Some(container.init),
        mounts: container
            .mounts
            .iter()
            .map(mount::to_wire)
            .collect::<Result<_>>()?,
        stop_grace_period: container
            .stop_timeout
            .map(|timeout| time::nanos(Some(timeout))),
        hosts: container
            .extra_hosts
            .iter()
            .map(|(name, address)| format!("{address} {name}"))
            .collect(),
        dns_config: Some(encode(container)),
        secrets: secrets
            .iter()
            .map(|file| wire::SecretReference {
                file: Some(file_to_wire(file)),
                secret_name: file.source.clone(),
                ..Default::default()
            })
            .collect(),
        configs: configs
            .iter()
            .map(|file| wire::ConfigReference {
                file: Some(file_to_wire(file)),
                config_name: file.source.clone(),
                ..Default::default()
            })
            .collect(),
        ..encode(container)
    };
    Ok(wire::TaskSpec {
        container_spec: Some(container_spec),
        resources: Some(wire::Resources {
            limits: Some(encode(&container.resources)),
            // Docker has no PID reservation.
            reservations: Some(wire::Amounts {
                pids: 0,
                ..encode(reservation)
            }),
            ..Default::default()
        }),
        restart_policy: Some(restart_to_wire(container.restart, container.restart_pace)),
        placement: Some(wire::Placement {
            constraints: constraints.clone(),
            preferences: spread
                .iter()
                .map(|descriptor| preference(descriptor))
                .collect(),
            max_replicas: *max_per_node,
            platforms: match &container.platform {
                Some(only) => vec![platform_to_wire(only)],
                None => Vec::from_iter(platforms.iter().map(|platform| platform_to_wire(platform))),
            },
            ..Default::default()
        }),
        networks: attachments(&container.network_mode, &container.networks),
        log_driver: (container.log != LogConfig::default()).then(|| encode(&container.log)),
        force_update: *force_update,
        runtime: "container".into(),
        ..Default::default()
    })
}

fn preference(descriptor: &str) -> wire::Preference {
    wire::Preference {
        spread: Some(wire::Spread {
            spread_descriptor: descriptor.into(),
        }),
        ..Default::default()
    }
}

/// Parses a platform such as `linux/amd64`.
fn platform_to_wire(text: &str) -> Platform {
    let (os, architecture) = text.split_once('/').unwrap_or((text, ""));
    Platform {
        architecture: architecture.into(),
        os: os.into(),
    }
}

fn attachments(mode: &NetworkMode, networks: &[EndpointSpec]) -> Vec<wire::Attachment> {
    if *mode == NetworkMode::Host {
        return vec![wire::Attachment {
            target: HOST_NETWORK.into(),
            ..Default::default()
        }];
    }
    networks.iter().map(encode).collect()
}

/// The inverse of [`to_wire`]. Ignored settings are reported in `warnings`.
pub(crate) fn from_wire(template: &wire::TaskSpec, warnings: &mut Vec<String>) -> Result<TaskSpec> {
    let wire::TaskSpec {
        container_spec: wire_container,
        resources,
        restart_policy,
        placement,
        networks,
        log_driver,
        force_update,
        runtime,
        other,
    } = template;
    unsupported::check(Section::Task, other, warnings)?;
    if !matches!(runtime.as_str(), "" | "container") {
        return Err(Error::unsupported(format!(
            "`TaskTemplate.Runtime`: {} is not supported: only container tasks are supported",
            unsupported::printable(runtime)
        )));
    }
    let missing = || Error::invalid("`TaskTemplate.ContainerSpec` is missing");
    let task_container = wire_container.as_ref().ok_or_else(missing)?;
    let mut container = container_spec(task_container, warnings)?;
    attach_networks(&mut container, networks, warnings)?;
    (container.restart, container.restart_pace) =
        restart_from_wire(restart_policy.as_ref(), warnings)?;
    if let Some(log) = log_driver {
        container.log = decode(log)?;
    }
    let defaults = wire::Placement::default();
    let placement = placement.as_ref().unwrap_or(&defaults);
    unsupported::check(Section::Other("Placement"), &placement.other, warnings)?;
    let name =
        |platform: &Platform| orc_host::image::platform::name(&platform.os, &platform.architecture);
    let mut platforms = Vec::new();
    match &placement.platforms[..] {
        // Specs stored by earlier releases keep a single platform in the container spec. The docker CLI
        // leaves the architecture empty for `arm`.
        [only] if !only.architecture.is_empty() => container.platform = Some(name(only)),
        all => platforms.extend(all.iter().map(name)),
    }
    let (limits, reservation) = resources_from_wire(resources.as_ref(), warnings)?;
    container.resources = limits;
    Ok(TaskSpec {
        container,
        credentials: None,
        secrets: task_container
            .secrets
            .iter()
            .map(secret_from_wire)
            .collect::<Result<_>>()?,
        configs: task_container
            .configs
            .iter()
            .map(config_from_wire)
            .collect::<Result<_>>()?,
        reservation,
        constraints: placement.constraints.clone(),
        platforms,
        spread: placement
            .preferences
            .iter()
            .map(|preference| match &preference.spread {
                Some(spread) => Ok(spread.spread_descriptor.clone()),
                None => Err(Error::invalid(
                    "`Placement.Preferences`: `Spread` is required",
                )),
            })
            .collect::<Result<_>>()?,
        max_per_node: placement.max_replicas,
        force_update: *force_update,
        hooks: Hooks::default(),
        sidecars: Vec::new(),
        verbatim: Vec::new(),
    })
}

/// Adds the network attachments to `container`.
pub(crate) fn attach_networks(
    container: &mut ContainerSpec,
    attachments: &[wire::Attachment],
    warnings: &mut Vec<String>,
) -> Result<()> {
    for attachment in attachments {
        unsupported::check(Section::Other("Networks"), &attachment.other, warnings)?;
        match attachment.target.as_str() {
            HOST_NETWORK if attachments.len() == 1 => container.network_mode = NetworkMode::Host,
            HOST_NETWORK => {
                return Err(Error::invalid(
                    "`Networks`: the host network cannot be combined with other networks",
                ));
            }
            // Every task is attached to these implicitly.
            "bridge" | "ingress" => {}
            "none" => {
                return Err(Error::unsupported(
                    "`Networks`: a task without a network is not supported",
                ));
            }
            _ => container.networks.push(decode(attachment)?),
        }
    }
    Ok(())
}

fn container_spec(
    task_container: &wire::TaskContainer,
    warnings: &mut Vec<String>,
) -> Result<ContainerSpec> {
    unsupported::check(Section::TaskContainer, &task_container.other, warnings)?;
    let non_empty = |words: &Vec<String>| (!words.is_empty()).then(|| words.clone());
    let mounts = task_container
        .mounts
        .iter()
        .map(|mount| mount::from_wire(mount, warnings));
    let mut spec = ContainerSpec {
        entrypoint: non_empty(&task_container.command).map(create::entrypoint),
        command: non_empty(&task_container.args),
        stop_timeout: task_container
            .stop_grace_period
            .map(stop_grace_period)
            .transpose()?,
        mounts: mounts.collect::<Result<_>>()?,
        init: task_container.init.unwrap_or(false),
        ..decode(task_container)?
    };
    if let Some(dns) = &task_container.dns_config {
        spec.read(dns)?;
    }
    for line in &task_container.hosts {
        spec.extra_hosts.extend(parse_hosts_line(line)?);
    }
    if let Some(privileges) = &task_container.privileges {
        privileges_from_wire(privileges, &mut spec, warnings)?;
    }
    Ok(spec)
}

/// Zero is an explicit value here, not "unset".
fn stop_grace_period(nanos: i64) -> Result<Duration> {
    time::from_nanos("StopGracePeriod", nanos).map(Option::unwrap_or_default)
}

/// Parses a hosts(5) line, an address followed by its names, into (name, address) pairs.
fn parse_hosts_line(line: &str) -> Result<Vec<(String, String)>> {
    let mut words = line.split_whitespace();
    let address = words.next().unwrap_or_default();
    let names: Vec<_> = words
        .map(|name| (name.to_owned(), address.to_owned()))
        .collect();
    match names.is_empty() {
        true => Err(Error::invalid(format!(
            "`ContainerSpec.Hosts`: invalid entry `{}`: expected ADDRESS NAME",
            unsupported::printable(line)
        ))),
        false => Ok(names),
    }
}

fn privileges_to_wire(spec: &ContainerSpec) -> Option<wire::Privileges> {
    let no_new_privileges = spec.no_new_privileges;
    let seccomp = match &spec.seccomp_profile {
        Some(profile) => Some(("custom", STANDARD.encode(profile))),
        None if spec.seccomp_unconfined => Some(("unconfined", String::new())),
        None => None,
    };
    let mut other = std::collections::BTreeMap::new();
    if spec.security_modules.apparmor.as_deref() == Some(UNCONFINED) {
        other.insert(
            "AppArmor".to_owned(),
            serde_json::json!({ "Mode": "disabled" }),
        );
    }
    if spec.security_modules.selinux == ["disable"] {
        other.insert(
            "SELinuxContext".to_owned(),
            serde_json::json!({ "Disable": true }),
        );
    }
    (seccomp.is_some() || no_new_privileges || !other.is_empty()).then(|| wire::Privileges {
        other,
        seccomp: seccomp.map(|(mode, profile)| wire::Seccomp {
            mode: mode.into(),
            profile,
        }),
        no_new_privileges,
    })
}

fn privileges_from_wire(
    privileges: &wire::Privileges,
    spec: &mut ContainerSpec,
    warnings: &mut Vec<String>,
) -> Result<()> {
    unsupported::check(Section::Privileges, &privileges.other, warnings)?;
    spec.no_new_privileges = privileges.no_new_privileges;
    // Member names match in any case, as in Go's `encoding/json` and in the check above.
    let member = |name: &str, key: &str| {
        let mut members = privileges.other.iter();
        members
            .find_map(|(found, value)| value.get(key).filter(|_| found.eq_ignore_ascii_case(name)))
    };
    if member("AppArmor", "Mode").is_some_and(|mode| mode == "disabled") {
        spec.security_modules.apparmor = Some(UNCONFINED.into());
    }
    if member("SELinuxContext", "Disable").is_some_and(|is_set| is_set == true) {
        spec.security_modules.selinux = vec!["disable".into()];
    }
    let defaults = wire::Seccomp::default();
    let seccomp = privileges.seccomp.as_ref().unwrap_or(&defaults);
    match seccomp.mode.as_str() {
        "" | "default" => {}
        "unconfined" => spec.seccomp_unconfined = true,
        "custom" => {
            let profile = STANDARD.decode(&seccomp.profile).ok();
            let profile = profile.and_then(|bytes| String::from_utf8(bytes).ok());
            spec.seccomp_profile = Some(profile.ok_or_else(|| {
                Error::invalid("`Privileges.Seccomp.Profile` must be base64-encoded UTF-8 text")
            })?);
        }
        other => {
            let allowed = "default, unconfined or custom";
            return Err(invalid_value("Privileges.Seccomp.Mode", other, allowed));
        }
    }
    Ok(())
}

fn file_to_wire(file: &SourceFile) -> wire::File {
    let SourceFile {
        target,
        uid,
        gid,
        mode,
        // Carried by the reference that contains the file.
        source: _,
    } = file;
    wire::File {
        name: target.clone(),
        uid: uid.to_string(),
        gid: gid.to_string(),
        mode: *mode,
    }
}

fn secret_from_wire(reference: &wire::SecretReference) -> Result<SourceFile> {
    unsupported::reject_all(Section::Other("Secrets"), &reference.other)?;
    file_from_wire(&reference.secret_name, reference.file.as_ref(), SECRETS_DIR)
        .context(|| format!("secret {}", unsupported::printable(&reference.secret_name)))
}

fn config_from_wire(reference: &wire::ConfigReference) -> Result<SourceFile> {
    unsupported::reject_all(Section::Other("Configs"), &reference.other)?;
    file_from_wire(&reference.config_name, reference.file.as_ref(), "/")
        .context(|| format!("config {}", unsupported::printable(&reference.config_name)))
}

/// A relative target is resolved against `directory`.
fn file_from_wire(source: &str, file: Option<&wire::File>, directory: &str) -> Result<SourceFile> {
    let file = file.ok_or_else(|| Error::invalid("`File` is required to set the target path"))?;
    let number = |member: &str, text: &str| match text {
        "" => Ok(0),
        text => text.parse().map_err(|_| {
            Error::invalid(format!(
                "`File.{member}`: `{}` is not a number",
                unsupported::printable(text)
            ))
        }),
    };
    let target = match file.name.starts_with('/') {
        true => file.name.clone(),
        false => format!("{directory}{}", file.name),
    };
    Ok(SourceFile {
        source: source.into(),
        target,
        uid: number("UID", &file.uid)?,
        gid: number("GID", &file.gid)?,
        mode: file.mode,
    })
}

/// Returns the limits and the reservations.
fn resources_from_wire(
    resources: Option<&wire::Resources>,
    warnings: &mut Vec<String>,
) -> Result<(Resources, Resources)> {
    let defaults = wire::Resources::default();
    let resources = resources.unwrap_or(&defaults);
    unsupported::check(Section::Other("Resources"), &resources.other, warnings)?;
    let mut read = |member: &'static str, amounts: &Option<wire::Amounts>| -> Result<Resources> {
        let amounts = amounts.clone().unwrap_or_default();
        unsupported::check(Section::Other(member), &amounts.other, warnings)?;
        // Checked here, so that the error names the section.
        unsigned(format!("{member}.NanoCPUs"), amounts.nano_cpus)?;
        unsigned(format!("{member}.MemoryBytes"), amounts.memory_bytes)?;
        decode(&amounts)
    };
    Ok((
        read("Limits", &resources.limits)?,
        read("Reservations", &resources.reservations)?,
    ))
}

fn restart_to_wire(restart: RestartPolicy, timing: RestartTiming) -> wire::RestartPolicy {
    let RestartTiming {
        delay,
        window,
        max_attempts,
    } = timing;
    let nanos = |duration: Option<Duration>| duration.map(|duration| time::nanos(Some(duration)));
    let (condition, retries) = match restart {
        RestartPolicy::No => ("none", None),
        RestartPolicy::Always | RestartPolicy::UnlessStopped => ("any", None),
        RestartPolicy::OnFailure { max_retries } => ("on-failure", max_retries),
    };
    wire::RestartPolicy {
        condition: condition.into(),
        delay: nanos(delay),
        max_attempts: max_attempts.or(retries).map(u64::from),
        window: nanos(window),
        ..Default::default()
    }
}

/// The inverse of [`restart_to_wire`]. The default condition is `any`.
fn restart_from_wire(
    policy: Option<&wire::RestartPolicy>,
    warnings: &mut Vec<String>,
) -> Result<(RestartPolicy, RestartTiming)> {
    let defaults = wire::RestartPolicy::default();
    let policy = policy.unwrap_or(&defaults);
    unsupported::check(Section::Other("RestartPolicy"), &policy.other, warnings)?;
    let duration = |name: &str, nanos: Option<i64>| {
        nanos
            .map(|nanos| time::from_nanos(&format!("RestartPolicy.{name}"), nanos))
            .transpose()
    };
    let restart = match policy.condition.as_str() {
        "" | "any" => RestartPolicy::Always,
        "on-failure" => RestartPolicy::OnFailure { max_retries: None },
        "none" => RestartPolicy::No,
        other => {
            let allowed = "none, on-failure or any";
            return Err(invalid_value("RestartPolicy.Condition", other, allowed));
        }
    };
    let timing = RestartTiming {
        // A zero delay is an explicit value, but a zero window means unset.
        delay: duration("Delay", policy.delay)?.map(Option::unwrap_or_default),
        window: duration("Window", policy.window)?.flatten(),
        max_attempts: policy
            .max_attempts
            .filter(|attempts| *attempts > 0)
            .map(|attempts| u32::try_from(attempts).unwrap_or(u32::MAX)),
    };
    Ok((restart, timing))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Docker decodes requests with Go's `encoding/json`, which matches member names in any case.
    #[test]
    fn security_module_members_match_in_any_case() {
        for (apparmor, selinux) in [
            ("AppArmor", "SELinuxContext"),
            ("apparmor", "selinuxContext"),
        ] {
            let privileges = wire::Privileges {
                other: [
                    (
                        apparmor.to_owned(),
                        serde_json::json!({ "Mode": "disabled" }),
                    ),
                    (selinux.to_owned(), serde_json::json!({ "Disable": true })),
                ]
                .into(),
                seccomp: None,
                no_new_privileges: false,
            };
            let mut spec = ContainerSpec::default();
            privileges_from_wire(&privileges, &mut spec, &mut Vec::new()).unwrap();
            assert_eq!(spec.security_modules.apparmor.as_deref(), Some(UNCONFINED));
            assert_eq!(spec.security_modules.selinux, ["disable"]);
        }
    }
}
