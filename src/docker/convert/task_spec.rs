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
    let container = &spec.container;
    let limits = &container.resources;
    Ok(wire::TaskSpec {
        container_spec: Some(container_body(spec)?),
        resources: Some(wire::Resources {
            limits: Some(wire::Amounts {
                nano_cpus: resources::signed(limits.nano_cpus),
                memory_bytes: resources::signed(limits.memory_bytes),
                pids: limits.pids.unwrap_or(0),
                ..Default::default()
            }),
            reservations: Some(wire::Amounts {
                nano_cpus: resources::signed(spec.reservation.nano_cpus),
                memory_bytes: resources::signed(spec.reservation.memory_bytes),
                ..Default::default()
            }),
            ..Default::default()
        }),
        restart_policy: Some(restart_to_wire(container)),
        placement: Some(wire::Placement {
            constraints: spec.constraints.clone(),
            preferences: spec.spread.iter().map(|over| spread(over)).collect(),
            max_replicas: spec.max_per_node,
            platforms: container
                .platform
                .iter()
                .map(|text| platform(text))
                .collect(),
            ..Default::default()
        }),
        networks: attachments(container),
        log_driver: (container.log != LogConfig::default()).then(|| wire::LogDriver {
            name: container.log.driver.clone(),
            options: container.log.options.clone(),
        }),
        force_update: spec.force_update,
        runtime: "container".into(),
        ..Default::default()
    })
}

fn spread(over: &str) -> wire::Preference {
    wire::Preference {
        spread: Some(wire::Spread {
            spread_descriptor: over.into(),
        }),
        ..Default::default()
    }
}

/// `linux/amd64`.
fn platform(text: &str) -> Platform {
    let (os, architecture) = text.split_once('/').unwrap_or((text, ""));
    Platform {
        architecture: architecture.into(),
        os: os.into(),
    }
}

fn attachments(container: &ContainerSpec) -> Vec<wire::Attachment> {
    if container.network_mode == NetworkMode::Host {
        return vec![wire::Attachment {
            target: HOST.into(),
            ..Default::default()
        }];
    }
    let attachment = |place: &EndpointSpec| wire::Attachment {
        target: place.network.clone(),
        aliases: place.aliases.clone(),
        ..Default::default()
    };
    container.networks.iter().map(attachment).collect()
}

fn container_body(spec: &TaskSpec) -> Result<wire::TaskContainer> {
    let container = &spec.container;
    // An empty word clears the image's, as in `docker service create --entrypoint ''`.
    let entrypoint = match &container.entrypoint {
        Some(words) if words.is_empty() => vec![String::new()],
        words => words.clone().unwrap_or_default(),
    };
    Ok(wire::TaskContainer {
        image: container.image.clone(),
        labels: container.labels.clone(),
        command: entrypoint,
        args: container.command.clone().unwrap_or_default(),
        hostname: container.hostname.clone().unwrap_or_default(),
        env: container.env.clone(),
        dir: container.working_dir.clone().unwrap_or_default(),
        user: container.user.clone().unwrap_or_default(),
        groups: container.groups.clone(),
        privileges: privileges_to_wire(container),
        init: Some(container.init),
        stop_signal: container.stop_signal.clone().unwrap_or_default(),
        tty: container.tty,
        open_stdin: container.open_stdin,
        read_only: container.read_only,
        mounts: container
            .mounts
            .iter()
            .map(mount::to_wire)
            .collect::<Result<_>>()?,
        stop_grace_period: container
            .stop_timeout
            .map(|timeout| time::nanos(Some(timeout))),
        healthcheck: container.healthcheck.as_ref().map(health::check_to_wire),
        hosts: container
            .extra_hosts
            .iter()
            .map(|(name, address)| format!("{address} {name}"))
            .collect(),
        dns_config: Some(wire::DnsConfig {
            nameservers: container.dns.clone(),
            search: container.dns_search.clone(),
            options: container.dns_options.clone(),
        }),
        secrets: spec
            .secrets
            .iter()
            .map(|file| wire::SecretReference {
                file: Some(file_to_wire(file)),
                secret_name: file.source.clone(),
                ..Default::default()
            })
            .collect(),
        configs: spec
            .configs
            .iter()
            .map(|file| wire::ConfigReference {
                file: Some(file_to_wire(file)),
                config_name: file.source.clone(),
                ..Default::default()
            })
            .collect(),
        sysctls: container.sysctls.clone(),
        capability_add: container.cap_add.clone(),
        capability_drop: container.cap_drop.clone(),
        ulimits: container
            .ulimits
            .iter()
            .map(create::ulimit_to_wire)
            .collect(),
        oom_score_adj: container.oom_score_adj.unwrap_or(0),
        ..Default::default()
    })
}

/// What a body asks for; what of it is not done is added to `warnings`.
pub(crate) fn spec(body: &wire::TaskSpec, warnings: &mut Vec<String>) -> Result<TaskSpec> {
    unsupported::check(Section::Task, &body.other, warnings)?;
    if !matches!(body.runtime.as_str(), "" | "container") {
        return Err(Error::unsupported(format!(
            "`TaskTemplate.Runtime`: {} is not supported: only container tasks are supported",
            unsupported::printable(&body.runtime)
        )));
    }
    let missing = || Error::invalid("`TaskTemplate.ContainerSpec` is missing");
    let wish = body.container_spec.as_ref().ok_or_else(missing)?;
    let mut container = container_spec(wish, warnings)?;
    join(&mut container, &body.networks, warnings)?;
    (container.restart, container.restart_pace) =
        restart_from_wire(body.restart_policy.as_ref(), warnings)?;
    if let Some(log) = &body.log_driver {
        container.log = LogConfig {
            driver: log.name.clone(),
            options: log.options.clone(),
        };
    }
    let none = wire::Placement::default();
    let placement = body.placement.as_ref().unwrap_or(&none);
    unsupported::check(Section::Other("Placement"), &placement.other, warnings)?;
    // An image for several platforms runs on any of them: that is no constraint.
    if let [platform] = &placement.platforms[..] {
        let arch = info::go_arch(&platform.architecture);
        let os = Some(platform.os.as_str()).filter(|os| !os.is_empty());
        container.platform = Some(format!("{}/{arch}", os.unwrap_or("linux")));
    }
    let (limits, reservation) = amounts(body.resources.as_ref(), warnings)?;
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
        force_update: body.force_update,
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
    unsupported::check(Section::TaskContainer, &body.other, warnings)?;
    let some = |words: &Vec<String>| (!words.is_empty()).then(|| words.clone());
    let dns = body.dns_config.clone().unwrap_or_default();
    let mut spec = ContainerSpec {
        image: body.image.clone(),
        entrypoint: some(&body.command).map(create::entrypoint),
        command: some(&body.args),
        env: body.env.clone(),
        working_dir: resources::text(&body.dir),
        user: resources::text(&body.user),
        groups: body.groups.clone(),
        hostname: resources::text(&body.hostname),
        labels: body.labels.clone(),
        tty: body.tty,
        open_stdin: body.open_stdin,
        stop_signal: resources::text(&body.stop_signal),
        stop_timeout: body.stop_grace_period.map(grace).transpose()?,
        healthcheck: body
            .healthcheck
            .as_ref()
            .map(health::check_from_wire)
            .transpose()?,
        mounts: body
            .mounts
            .iter()
            .map(|mount| mount::from_wire(mount, warnings))
            .collect::<Result<_>>()?,
        dns: dns.nameservers,
        dns_search: dns.search,
        dns_options: dns.options,
        read_only: body.read_only,
        init: body.init.unwrap_or(false),
        cap_add: body.capability_add.clone(),
        cap_drop: body.capability_drop.clone(),
        ulimits: body.ulimits.iter().map(create::ulimit_from_wire).collect(),
        sysctls: body.sysctls.clone(),
        oom_score_adj: (body.oom_score_adj != 0).then_some(body.oom_score_adj),
        ..ContainerSpec::default()
    };
    for line in &body.hosts {
        spec.extra_hosts.extend(hosts(line)?);
    }
    if let Some(privileges) = &body.privileges {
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

fn privileges_to_wire(container: &ContainerSpec) -> Option<wire::Privileges> {
    let seccomp = match &container.seccomp_profile {
        Some(profile) => Some(("custom", STANDARD.encode(profile))),
        None if container.seccomp_unconfined => Some(("unconfined", String::new())),
        None => None,
    };
    (seccomp.is_some() || container.no_new_privileges).then(|| wire::Privileges {
        seccomp: seccomp.map(|(mode, profile)| wire::Seccomp {
            mode: mode.into(),
            profile,
        }),
        no_new_privileges: container.no_new_privileges,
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
    wire::File {
        name: file.target.clone(),
        uid: file.uid.to_string(),
        gid: file.gid.to_string(),
        mode: file.mode,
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

fn restart_to_wire(container: &ContainerSpec) -> wire::RestartPolicy {
    let pace = container.restart_pace;
    let nanos = |duration: Option<Duration>| duration.map(|duration| time::nanos(Some(duration)));
    let (condition, retries) = match container.restart {
        RestartPolicy::No => ("none", None),
        RestartPolicy::Always | RestartPolicy::UnlessStopped => ("any", None),
        RestartPolicy::OnFailure { max_retries } => ("on-failure", max_retries),
    };
    wire::RestartPolicy {
        condition: condition.into(),
        delay: nanos(pace.delay),
        max_attempts: pace.max_attempts.or(retries).map(u64::from),
        window: nanos(pace.window),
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
