//! What each task of a service is: Docker's `TaskTemplate`, and back.
//!
//! It says of a container what a cluster can do with one anywhere: no devices, no privileges, no cgroups.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Context, Error, Result};
use orc_host::container::{
    ContainerSpec, LogConfig, NetworkMode, Resources, RestartPolicy, RestartTiming,
};
use orc_host::network::EndpointSpec;
use orc_host::swarm::{Hooks, SourceFile, TaskSpec};

use crate::convert::service::not_a;
use crate::convert::unsupported::{self, Section};
use crate::convert::{create, health, info, mount, resources, time};
use crate::wire::cluster::Platform;
use crate::wire::service as wire;

/// The network that stands for the machine's own.
pub(crate) const HOST: &str = "host";
/// Where secrets without a directory appear.
const SECRETS: &str = "/run/secrets/";

/// The body that asks for `spec`.
pub(crate) fn body(spec: &TaskSpec) -> Result<wire::TaskSpec> {
    let TaskSpec {
        container,
        secrets,
        configs,
        reservation,
        constraints,
        spread,
        max_per_node,
        force_update,
        // Sent in a header.
        credentials: _,
        // Not in the Docker API; `service_update` preserves them.
        hooks: _,
        beside: _,
    } = spec;
    let ContainerSpec {
        image,
        platform,
        entrypoint,
        command,
        env,
        working_dir,
        user,
        groups,
        hostname,
        labels,
        tty,
        open_stdin,
        stop_signal,
        stop_timeout,
        healthcheck,
        mounts,
        network_mode,
        networks,
        dns,
        dns_search,
        dns_options,
        extra_hosts,
        restart,
        restart_pace,
        read_only,
        init,
        cap_add,
        cap_drop,
        no_new_privileges,
        seccomp_unconfined,
        seccomp_profile,
        resources: limits,
        ulimits,
        sysctls,
        oom_score_adj,
        log,
        // Not in the Docker API; `service_update` preserves them.
        domainname: _,
        annotations: _,
        stdin_once: _,
        exposed_ports: _,
        anonymous_volumes: _,
        volumes_from: _,
        files: _,
        ports: _,
        publish_all: _,
        sandbox: _,
        auto_remove: _,
        privileged: _,
        devices: _,
        device_rules: _,
        api_socket: _,
        shm_bytes: _,
        ipc: _,
        pid: _,
        uts: _,
        cgroup: _,
        cgroup_parent: _,
        last_words: _,
    } = container;
    // An empty word clears the image's, as in `docker service create --entrypoint ''`.
    let entrypoint = match entrypoint {
        Some(words) if words.is_empty() => vec![String::new()],
        words => words.clone().unwrap_or_default(),
    };
    let container_spec = wire::TaskContainer {
        image: image.clone(),
        labels: labels.clone(),
        command: entrypoint,
        args: command.clone().unwrap_or_default(),
        hostname: hostname.clone().unwrap_or_default(),
        env: env.clone(),
        dir: working_dir.clone().unwrap_or_default(),
        user: user.clone().unwrap_or_default(),
        groups: groups.clone(),
        privileges: privileges_to_wire(
            seccomp_profile.as_deref(),
            *seccomp_unconfined,
            *no_new_privileges,
        ),
        init: Some(*init),
        stop_signal: stop_signal.clone().unwrap_or_default(),
        tty: *tty,
        open_stdin: *open_stdin,
        read_only: *read_only,
        mounts: mounts.iter().map(mount::to_wire).collect::<Result<_>>()?,
        stop_grace_period: stop_timeout.map(|timeout| time::nanos(Some(timeout))),
        healthcheck: healthcheck.as_ref().map(health::check_to_wire),
        hosts: extra_hosts
            .iter()
            .map(|(name, address)| format!("{address} {name}"))
            .collect(),
        dns_config: Some(wire::DnsConfig {
            nameservers: dns.clone(),
            search: dns_search.clone(),
            options: dns_options.clone(),
        }),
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
        sysctls: sysctls.clone(),
        capability_add: cap_add.clone(),
        capability_drop: cap_drop.clone(),
        ulimits: ulimits.iter().map(create::ulimit_to_wire).collect(),
        oom_score_adj: oom_score_adj.unwrap_or(0),
        ..Default::default()
    };
    Ok(wire::TaskSpec {
        container_spec: Some(container_spec),
        resources: Some(wire::Resources {
            limits: Some(amounts_to_wire(limits)),
            // Docker has no reservation of processes.
            reservations: Some(wire::Amounts {
                pids: 0,
                ..amounts_to_wire(reservation)
            }),
            ..Default::default()
        }),
        restart_policy: Some(restart_to_wire(*restart, *restart_pace)),
        placement: Some(wire::Placement {
            constraints: constraints.clone(),
            preferences: spread.iter().map(|over| preference(over)).collect(),
            max_replicas: *max_per_node,
            platforms: platform.iter().map(|text| platform_to_wire(text)).collect(),
            ..Default::default()
        }),
        networks: attachments(network_mode, networks),
        log_driver: (*log != LogConfig::default()).then(|| wire::LogDriver {
            name: log.driver.clone(),
            options: log.options.clone(),
        }),
        force_update: *force_update,
        runtime: "container".into(),
        ..Default::default()
    })
}

fn amounts_to_wire(amounts: &Resources) -> wire::Amounts {
    let Resources {
        memory_bytes,
        nano_cpus,
        pids,
        // Not in the Docker API; `service_update` preserves them.
        memory_swap_bytes: _,
        memory_reservation_bytes: _,
        cpu_shares: _,
        cpu_quota_us: _,
        cpu_period_us: _,
        cpuset_cpus: _,
        cpuset_mems: _,
        memory_swappiness: _,
        oom_kill_disable: _,
        cpu_realtime_runtime_us: _,
        cpu_realtime_period_us: _,
        block_io: _,
    } = *amounts;
    wire::Amounts {
        nano_cpus: resources::signed(nano_cpus),
        memory_bytes: resources::signed(memory_bytes),
        pids: pids.unwrap_or(0),
        ..Default::default()
    }
}

fn preference(over: &str) -> wire::Preference {
    wire::Preference {
        spread: Some(wire::Spread {
            spread_descriptor: over.into(),
        }),
        ..Default::default()
    }
}

/// `linux/amd64`.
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
            target: HOST.into(),
            ..Default::default()
        }];
    }
    networks.iter().map(attachment).collect()
}

fn attachment(endpoint: &EndpointSpec) -> wire::Attachment {
    let EndpointSpec {
        network,
        aliases,
        // Not in the Docker API; `service_update` preserves them.
        ipv4: _,
        mac: _,
        gateway_priority: _,
        interface: _,
        ipv6: _,
        link_local: _,
        links: _,
    } = endpoint;
    wire::Attachment {
        target: network.clone(),
        aliases: aliases.clone(),
        ..Default::default()
    }
}

/// What a body asks for; what of it is not done is added to `warnings`.
pub(crate) fn spec(body: &wire::TaskSpec, warnings: &mut Vec<String>) -> Result<TaskSpec> {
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
    } = body;
    unsupported::check(Section::Task, other, warnings)?;
    if !matches!(runtime.as_str(), "" | "container") {
        return Err(Error::unsupported(format!(
            "`TaskTemplate.Runtime`: {} is not supported: only container tasks are supported",
            unsupported::printable(runtime)
        )));
    }
    let missing = || Error::invalid("`TaskTemplate.ContainerSpec` is missing");
    let wish = wire_container.as_ref().ok_or_else(missing)?;
    let mut container = container_spec(wish, warnings)?;
    join(&mut container, networks, warnings)?;
    (container.restart, container.restart_pace) =
        restart_from_wire(restart_policy.as_ref(), warnings)?;
    if let Some(log) = log_driver {
        container.log = LogConfig {
            driver: log.name.clone(),
            options: log.options.clone(),
        };
    }
    let none = wire::Placement::default();
    let placement = placement.as_ref().unwrap_or(&none);
    unsupported::check(Section::Other("Placement"), &placement.other, warnings)?;
    // An image for several platforms runs on any of them: that is no constraint.
    if let [platform] = &placement.platforms[..] {
        let arch = info::go_arch(&platform.architecture);
        let os = Some(platform.os.as_str()).filter(|os| !os.is_empty());
        container.platform = Some(format!("{}/{arch}", os.unwrap_or("linux")));
    }
    let (limits, reservation) = amounts(resources.as_ref(), warnings)?;
    container.resources = limits;
    Ok(TaskSpec {
        container,
        credentials: None,
        secrets: wish.secrets.iter().map(secret).collect::<Result<_>>()?,
        configs: wish.configs.iter().map(config).collect::<Result<_>>()?,
        reservation,
        constraints: placement.constraints.clone(),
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
        beside: Vec::new(),
    })
}

/// Gives a task its places on networks.
pub(crate) fn join(
    container: &mut ContainerSpec,
    places: &[wire::Attachment],
    warnings: &mut Vec<String>,
) -> Result<()> {
    for place in places {
        unsupported::check(Section::Other("Networks"), &place.other, warnings)?;
        match place.target.as_str() {
            HOST if places.len() == 1 => container.network_mode = NetworkMode::Host,
            HOST => {
                return Err(Error::invalid(
                    "`Networks`: the host network cannot be combined with other networks",
                ));
            }
            // What every task has.
            "bridge" | "ingress" => {}
            "none" => {
                return Err(Error::unsupported(
                    "`Networks`: a task without a network is not supported",
                ));
            }
            network => container.networks.push(EndpointSpec {
                network: network.into(),
                aliases: place.aliases.clone(),
                ..EndpointSpec::default()
            }),
        }
    }
    Ok(())
}

fn container_spec(body: &wire::TaskContainer, warnings: &mut Vec<String>) -> Result<ContainerSpec> {
    let wire::TaskContainer {
        image,
        labels,
        command,
        args,
        hostname,
        env,
        dir,
        user,
        groups,
        privileges,
        init,
        stop_signal,
        tty,
        open_stdin,
        read_only,
        mounts,
        stop_grace_period,
        healthcheck,
        hosts: host_lines,
        dns_config,
        sysctls,
        capability_add,
        capability_drop,
        ulimits,
        oom_score_adj,
        other,
        // Converted by `spec`.
        secrets: _,
        configs: _,
    } = body;
    unsupported::check(Section::TaskContainer, other, warnings)?;
    let some = |words: &Vec<String>| (!words.is_empty()).then(|| words.clone());
    let dns = dns_config.clone().unwrap_or_default();
    let mut spec = ContainerSpec {
        image: image.clone(),
        entrypoint: some(command).map(create::entrypoint),
        command: some(args),
        env: env.clone(),
        working_dir: resources::text(dir),
        user: resources::text(user),
        groups: groups.clone(),
        hostname: resources::text(hostname),
        labels: labels.clone(),
        tty: *tty,
        open_stdin: *open_stdin,
        stop_signal: resources::text(stop_signal),
        stop_timeout: stop_grace_period.map(grace).transpose()?,
        healthcheck: healthcheck
            .as_ref()
            .map(health::check_from_wire)
            .transpose()?,
        mounts: mounts
            .iter()
            .map(|mount| mount::from_wire(mount, warnings))
            .collect::<Result<_>>()?,
        dns: dns.nameservers,
        dns_search: dns.search,
        dns_options: dns.options,
        read_only: *read_only,
        init: init.unwrap_or(false),
        cap_add: capability_add.clone(),
        cap_drop: capability_drop.clone(),
        ulimits: ulimits.iter().map(create::ulimit_from_wire).collect(),
        sysctls: sysctls.clone(),
        oom_score_adj: (*oom_score_adj != 0).then_some(*oom_score_adj),
        ..ContainerSpec::default()
    };
    for line in host_lines {
        spec.extra_hosts.extend(hosts(line)?);
    }
    if let Some(privileges) = privileges {
        privileges_from_wire(privileges, &mut spec, warnings)?;
    }
    Ok(spec)
}

/// Nanoseconds; none at all is a wish, too.
fn grace(nanos: i64) -> Result<Duration> {
    time::from_nanos("StopGracePeriod", nanos).map(Option::unwrap_or_default)
}

/// A line of hosts(5): an address and its names.
fn hosts(line: &str) -> Result<Vec<(String, String)>> {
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

fn privileges_to_wire(
    profile: Option<&str>,
    unconfined: bool,
    no_new_privileges: bool,
) -> Option<wire::Privileges> {
    let seccomp = match profile {
        Some(profile) => Some(("custom", STANDARD.encode(profile))),
        None if unconfined => Some(("unconfined", String::new())),
        None => None,
    };
    (seccomp.is_some() || no_new_privileges).then(|| wire::Privileges {
        seccomp: seccomp.map(|(mode, profile)| wire::Seccomp {
            mode: mode.into(),
            profile,
        }),
        no_new_privileges,
        ..Default::default()
    })
}

fn privileges_from_wire(
    privileges: &wire::Privileges,
    spec: &mut ContainerSpec,
    warnings: &mut Vec<String>,
) -> Result<()> {
    unsupported::check(Section::Privileges, &privileges.other, warnings)?;
    spec.no_new_privileges = privileges.no_new_privileges;
    let none = wire::Seccomp::default();
    let seccomp = privileges.seccomp.as_ref().unwrap_or(&none);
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
            let known = "default, unconfined or custom";
            return Err(not_a("Privileges.Seccomp.Mode", other, known));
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
        // Named by the reference that holds the file.
        source: _,
    } = file;
    wire::File {
        name: target.clone(),
        uid: uid.to_string(),
        gid: gid.to_string(),
        mode: *mode,
    }
}

fn secret(reference: &wire::SecretReference) -> Result<SourceFile> {
    unsupported::refuse_all(Section::Other("Secrets"), &reference.other)?;
    file(&reference.secret_name, reference.file.as_ref(), SECRETS)
        .context(|| format!("secret {}", unsupported::printable(&reference.secret_name)))
}

fn config(reference: &wire::ConfigReference) -> Result<SourceFile> {
    unsupported::refuse_all(Section::Other("Configs"), &reference.other)?;
    file(&reference.config_name, reference.file.as_ref(), "/")
        .context(|| format!("config {}", unsupported::printable(&reference.config_name)))
}

/// `directory` is where a name without one is meant to be.
fn file(source: &str, file: Option<&wire::File>, directory: &str) -> Result<SourceFile> {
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

/// What a task may use, and what is kept for it.
fn amounts(
    wish: Option<&wire::Resources>,
    warnings: &mut Vec<String>,
) -> Result<(Resources, Resources)> {
    let none = wire::Resources::default();
    let wish = wish.unwrap_or(&none);
    unsupported::check(Section::Other("Resources"), &wish.other, warnings)?;
    let mut read = |member: &'static str, amounts: &Option<wire::Amounts>| -> Result<Resources> {
        let amounts = amounts.clone().unwrap_or_default();
        unsupported::check(Section::Other(member), &amounts.other, warnings)?;
        let amount = |name: &str, value| resources::unsigned_at(&format!("{member}.{name}"), value);
        Ok(Resources {
            nano_cpus: amount("NanoCPUs", amounts.nano_cpus)?,
            memory_bytes: amount("MemoryBytes", amounts.memory_bytes)?,
            pids: (amounts.pids != 0).then_some(amounts.pids),
            ..Resources::default()
        })
    };
    Ok((
        read("Limits", &wish.limits)?,
        read("Reservations", &wish.reservations)?,
    ))
}

fn restart_to_wire(restart: RestartPolicy, pace: RestartTiming) -> wire::RestartPolicy {
    let RestartTiming {
        delay,
        window,
        max_attempts,
    } = pace;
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

/// The inverse of [`restart_to_wire`]. A task whose service says nothing starts again whenever it ends.
fn restart_from_wire(
    policy: Option<&wire::RestartPolicy>,
    warnings: &mut Vec<String>,
) -> Result<(RestartPolicy, RestartTiming)> {
    let none = wire::RestartPolicy::default();
    let policy = policy.unwrap_or(&none);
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
            let known = "none, on-failure or any";
            return Err(not_a("RestartPolicy.Condition", other, known));
        }
    };
    let pace = RestartTiming {
        // No pause at all is a wish, too; a window of nothing is none.
        delay: duration("Delay", policy.delay)?.map(Option::unwrap_or_default),
        window: duration("Window", policy.window)?.flatten(),
        max_attempts: policy
            .max_attempts
            .filter(|attempts| *attempts > 0)
            .map(|attempts| u32::try_from(attempts).unwrap_or(u32::MAX)),
    };
    Ok((restart, pace))
}
