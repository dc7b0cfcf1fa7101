//! Converts the body of `POST /containers/create` to and from a [`ContainerSpec`].
//!
//! [`body`] builds what orc's client sends, and [`spec`] parses the requests of both orc's and Docker's
//! clients. Each option has exactly one representation, so a policy check sees exactly what is applied.

use std::collections::BTreeSet;
use std::time::Duration;

use orc_base::{Context, Error, Result};
use orc_host::container::system_mounts::SystemMounts;
use orc_host::container::{ContainerSpec, Device, LogConfig, NetworkMode, RestartPolicy};
use orc_host::network::{EndpointSpec, Port};
use orc_notation::flags::limits::{self, Security};
use serde_json::Value;

use crate::convert::mapping::{Field, decode, encode, field, mapping};
use crate::convert::mount::Bind;
use crate::convert::namespace::{self, Network};
use crate::convert::unsupported::{self, Section};
use crate::convert::{endpoint, exec, injected_file, isolation, mount, port, resources, time};
use crate::wire::container::{Config, NetworkingConfig};
use crate::wire::host_config::{self as wire, HostConfig};
use crate::wire::json::{Empty, Ordered};

mapping! {
    ContainerSpec => Config {
        image => image,
        entrypoint => entrypoint,
        command => cmd,
        env => env,
        working_dir => working_dir,
        user => user,
        hostname => hostname,
        domainname => domainname,
        labels => labels,
        tty => tty,
        open_stdin => open_stdin,
        stdin_once => stdin_once,
        stop_signal => stop_signal,
        healthcheck => healthcheck,
        exposed_ports => exposed_ports,
        anonymous_volumes => volumes,
    } => HostConfig {
        groups => group_add,
        volume_driver => volume_driver,
        annotations => annotations,
        publish_all => publish_all_ports,
        dns => dns,
        dns_search => dns_search,
        dns_options => dns_options,
        restart => restart_policy,
        restart_pace => orc_restart_pace,
        auto_remove => auto_remove,
        privileged => privileged,
        read_only => readonly_rootfs,
        cap_add => cap_add,
        cap_drop => cap_drop,
        ulimits => ulimits,
        sysctls => sysctls,
        devices => devices,
        device_requests => device_requests,
        device_rules => device_cgroup_rules,
        api_socket => orc_api_socket,
        shm_bytes => shm_size,
        oom_score_adj => oom_score_adj,
        cgroup_parent => cgroup_parent,
        log => log_config,
    } except {
        // Converted by the functions below.
        platform, stop_timeout, mounts, volumes_from, files, ports, network_mode, networks, extra_hosts,
        init, no_new_privileges, seccomp_unconfined, seccomp_profile, resources, ipc, pid, uts, cgroup,
        verbatim, console_size, system_mounts, runtime, userns, security_modules,
        // Only the node agent sets these, in process.
        sandbox, last_words, image_groups,
    }
}

mapping! { LogConfig => wire::LogConfig { driver => r#type, options => config, } }

mapping! {
    Device => wire::Device {
        source => path_on_host,
        target => path_in_container,
        permissions => cgroup_permissions,
    }
}

field! { RestartPolicy => wire::RestartPolicy, |policy| restart_to_wire(*policy), |wire, _| restart_from_wire(wire) }

field! {
    BTreeSet<Port> => Ordered<Empty>,
    |ports| ports.iter().map(|port| (port.to_string(), Empty)).collect(),
    |wire, _| wire.0.iter().map(|(port, _)| port.parse::<Port>().context(|| "`ExposedPorts`")).collect(),
}

field! {
    BTreeSet<String> => Ordered<Empty>,
    |paths| paths.iter().map(|path| (path.clone(), Empty)).collect(),
    |wire, _| Ok(wire.0.iter().map(|(path, _)| path.clone()).collect()),
}

/// Encodes `spec` as a request body. The platform is not included: it is a query parameter.
pub(crate) fn body(spec: &ContainerSpec) -> Result<Config> {
    let mut host_config = host_config(spec);
    host_config.mounts = spec
        .mounts
        .iter()
        .map(mount::to_wire)
        .collect::<Result<_>>()?;
    let networks = match spec.network_mode {
        NetworkMode::Networks => &spec.networks[..],
        _ => &[],
    };
    let endpoints = networks.iter().map(|attachment| {
        (
            attachment.network.clone(),
            endpoint::spec_to_wire(attachment),
        )
    });
    Ok(Config {
        stop_timeout: spec.stop_timeout.map(time::seconds_value),
        host_config: Some(host_config),
        networking_config: Some(NetworkingConfig {
            endpoints_config: endpoints.collect(),
            ..Default::default()
        }),
        orc_files: spec
            .files
            .iter()
            .map(injected_file::to_wire)
            .collect::<Result<_>>()?,
        orc_verbatim: spec
            .verbatim
            .as_deref()
            .map(serde_json::from_str)
            .transpose()?,
        ..encode(spec)
    })
}

/// The `HostConfig` of a spec, without its mounts.
pub(crate) fn host_config(spec: &ContainerSpec) -> HostConfig {
    let first = spec
        .networks
        .first()
        .map(|attachment| attachment.network.as_str());
    let mut config = HostConfig {
        network_mode: namespace::network_to_wire(&spec.network_mode, first),
        port_bindings: port::bindings_to_wire(&spec.ports),
        extra_hosts: spec
            .extra_hosts
            .iter()
            .map(|(name, address)| format!("{name}:{address}"))
            .collect(),
        console_size: spec
            .console_size
            .map_or([0, 0], |size| [size.rows, size.columns]),
        masked_paths: spec.system_mounts.masked_paths.clone(),
        readonly_paths: spec.system_mounts.readonly_paths.clone(),
        ipc_mode: namespace::to_wire(
            &spec.ipc,
            if spec.system_mounts.no_shm {
                "none"
            } else {
                "private"
            },
        ),
        pid_mode: namespace::to_wire(&spec.pid, ""),
        uts_mode: namespace::to_wire(&spec.uts, ""),
        cgroupns_mode: namespace::to_wire(&spec.cgroup, "private"),
        security_opt: security_to_wire(spec),
        init: spec.init.then_some(true),
        volumes_from: spec
            .volumes_from
            .iter()
            .map(mount::volumes_from_to_wire)
            .collect(),
        ..encode(spec)
    };
    resources::to_wire(&spec.resources, &mut config);
    isolation::to_wire(spec, &mut config);
    config
}

/// Parses a request body. Also returns warnings about ignored options.
pub(crate) fn spec(
    body: &Config,
    platform: Option<String>,
) -> Result<(ContainerSpec, Vec<String>)> {
    let mut warnings = Vec::new();
    let none = HostConfig::default();
    let host = body.host_config.as_ref().unwrap_or(&none);
    check_unsupported_fields(body, host, &mut warnings)?;
    let (network_mode, networks) = networks(body, host, &mut warnings)?;
    let mut spec = ContainerSpec {
        platform: platform.filter(|platform| !platform.is_empty()),
        stop_timeout: body.stop_timeout.as_ref().map(stop_timeout).transpose()?,
        ports: port::bindings_from_wire(&host.port_bindings)?,
        network_mode,
        networks,
        extra_hosts: host
            .extra_hosts
            .iter()
            .map(|line| extra_host(line))
            .collect::<Result<_>>()?,
        verbatim: body
            .orc_verbatim
            .as_ref()
            .map(serde_json::to_string)
            .transpose()?,
        console_size: exec::size(host.console_size),
        init: host.init.unwrap_or(false),
        resources: resources::from_wire(host)?,
        runtime: isolation::runtime_from_wire(host),
        userns: isolation::userns_from_wire(host)?,
        ipc: namespace::from_wire("IpcMode", &host.ipc_mode)?,
        pid: namespace::from_wire("PidMode", &host.pid_mode)?,
        uts: namespace::from_wire("UTSMode", &host.uts_mode)?,
        cgroup: namespace::from_wire("CgroupnsMode", &host.cgroupns_mode)?,
        ..decode(body)?
    };
    spec.read(host)?;
    for device in &mut spec.devices {
        if device.target.is_empty() {
            device.target.clone_from(&device.source);
        }
        if device.permissions.is_empty() {
            device.permissions = "rwm".into();
        }
    }
    security_from_wire(host, &mut spec)?;
    mounts(host, &mut spec, &mut warnings)?;
    spec.files = body
        .orc_files
        .iter()
        .map(injected_file::from_wire)
        .collect::<Result<_>>()?;
    Ok((spec, warnings))
}

fn check_unsupported_fields(
    body: &Config,
    host: &HostConfig,
    warnings: &mut Vec<String>,
) -> Result<()> {
    unsupported::check(Section::Config, &body.other, warnings)?;
    unsupported::check(Section::HostConfig, &host.other, warnings)?;
    if let Some(networking) = &body.networking_config {
        unsupported::check(
            Section::Other("NetworkingConfig"),
            &networking.other,
            warnings,
        )?;
    }
    if !body.on_build.is_empty() {
        warnings.push("`OnBuild` does not apply to containers and was ignored".into());
    }
    Ok(())
}

/// Docker's CLI sends `[""]` to clear the image's entrypoint.
pub(crate) fn entrypoint(args: Vec<String>) -> Vec<String> {
    match &args[..] {
        [arg] if arg.is_empty() => Vec::new(),
        _ => args,
    }
}

fn stop_timeout(value: &Value) -> Result<Duration> {
    let seconds = value.as_f64().ok_or_else(|| {
        Error::invalid(format!(
            "`StopTimeout`: invalid value {value}: expected a number of seconds"
        ))
    })?;
    time::from_seconds("StopTimeout", seconds)
}

/// Parses `name:address`. The address may contain colons, but the name cannot.
pub(crate) fn extra_host(line: &str) -> Result<(String, String)> {
    match line.split_once([':', '=']) {
        Some((name, address)) if !name.is_empty() && !address.is_empty() => {
            let address = address.trim_start_matches('[').trim_end_matches(']');
            Ok((name.into(), address.into()))
        }
        _ => Err(Error::invalid(format!(
            "`HostConfig.ExtraHosts`: invalid entry `{line}`: expected NAME:ADDRESS"
        ))),
    }
}

fn networks(
    body: &Config,
    host: &HostConfig,
    warnings: &mut Vec<String>,
) -> Result<(NetworkMode, Vec<EndpointSpec>)> {
    let none = NetworkingConfig::default();
    let endpoints = &body
        .networking_config
        .as_ref()
        .unwrap_or(&none)
        .endpoints_config
        .0;
    let mode = match namespace::network_from_wire(&host.network_mode)? {
        _ if body.network_disabled => Network::Mode(NetworkMode::None),
        mode => mode,
    };
    if let Network::Mode(mode) = mode {
        // Docker's clients also list the pseudo network (such as `host`) as an endpoint.
        let mode_name = host.network_mode.as_str();
        if let Some((other, _)) = endpoints.iter().find(|(name, _)| name != mode_name) {
            return Err(Error::invalid(format!(
                "`HostConfig.NetworkMode`: a container with network mode {mode_name} cannot join network {other}"
            )));
        }
        if !host.links.is_empty() {
            return Err(Error::invalid(format!(
                "`HostConfig.Links`: links cannot be used with network mode {mode_name}"
            )));
        }
        return Ok((mode, Vec::new()));
    }
    let mut specs = endpoint::specs_from_wire(endpoints, warnings)?;
    if let Network::Named(name) = mode {
        // Go sorts the endpoints by name, so only the mode says which one is primary.
        let first = match specs.iter().position(|spec| spec.network == name) {
            Some(index) => specs.remove(index),
            None => EndpointSpec {
                network: name,
                ..EndpointSpec::default()
            },
        };
        specs.insert(0, first);
    }
    if !body.mac_address.is_empty() {
        let mac = &mut primary_endpoint(&mut specs).mac;
        mac.get_or_insert_with(|| body.mac_address.clone());
    }
    // Docker's CLI sends links here, and for a user-defined network also in the endpoint settings.
    for link in host.links.iter().map(|text| endpoint::link(text)) {
        let links = &mut primary_endpoint(&mut specs).links;
        if !links.contains(&link) {
            links.push(link);
        }
    }
    Ok((NetworkMode::Networks, specs))
}

/// The endpoint that container-level network options apply to: the first one, or the default network if none
/// is named.
fn primary_endpoint(specs: &mut Vec<EndpointSpec>) -> &mut EndpointSpec {
    if specs.is_empty() {
        specs.push(EndpointSpec {
            network: namespace::DEFAULT_NETWORK.into(),
            ..EndpointSpec::default()
        });
    }
    &mut specs[0]
}

fn mounts(host: &HostConfig, spec: &mut ContainerSpec, warnings: &mut Vec<String>) -> Result<()> {
    for text in &host.binds {
        spec.security_modules
            .relabel
            .extend(orc_notation::mount::relabel(text));
        match mount::parse_bind(text)? {
            Bind::Mount(mount) => spec
                .mounts
                .push(mount.with_volume_driver(&host.volume_driver)),
            Bind::Anonymous(path) => {
                spec.anonymous_volumes.insert(path);
            }
        }
    }
    for mount in &host.mounts {
        spec.mounts.push(mount::from_wire(mount, warnings)?);
    }
    spec.volumes_from = host
        .volumes_from
        .iter()
        .map(|text| mount::parse_volumes_from(text))
        .collect::<Result<_>>()?;
    for (target, options) in &host.tmpfs.0 {
        let tmpfs = orc_notation::mount::tmpfs(target, options);
        spec.mounts
            .push(tmpfs.context(|| format!("`HostConfig.Tmpfs` at `{target}`"))?);
    }
    // For `docker run -v data:/data`, some clients also list the target in `Volumes`.
    for mount in &spec.mounts {
        spec.anonymous_volumes.remove(mount.target());
    }
    Ok(())
}

fn security_to_wire(spec: &ContainerSpec) -> Vec<String> {
    let mut options = Vec::new();
    if spec.no_new_privileges {
        options.push("no-new-privileges:true".into());
    }
    if spec.system_mounts.writable_cgroups {
        options.push("writable-cgroups=true".into());
    }
    let modules = &spec.security_modules;
    options.extend(
        modules
            .apparmor
            .iter()
            .map(|name| format!("apparmor={name}")),
    );
    options.extend(modules.selinux.iter().map(|value| format!("label={value}")));
    if spec.seccomp_unconfined {
        options.push("seccomp=unconfined".into());
    }
    if let Some(profile) = &spec.seccomp_profile {
        options.push(format!("seccomp={profile}"));
    }
    options
}

fn security(options: &[String]) -> Result<Security> {
    // Clients send the content of a seccomp profile, not its path.
    let inline = |profile: &str| {
        if profile.trim_start().starts_with('{') {
            Ok(profile.to_owned())
        } else {
            Err(Error::invalid(
                "`seccomp=` needs a JSON profile, `unconfined` or `builtin`",
            ))
        }
    };
    limits::security_options(options, &inline).context(|| "`HostConfig.SecurityOpt`")
}

fn security_from_wire(host: &HostConfig, spec: &mut ContainerSpec) -> Result<()> {
    let security = security(&host.security_opt)?;
    spec.no_new_privileges = security.no_new_privileges;
    spec.seccomp_unconfined = security.seccomp_unconfined;
    spec.seccomp_profile = security.seccomp_profile;
    spec.security_modules = security.modules;
    spec.security_modules.relabel.clone_from(&host.orc_relabel);
    let mounts = security.system_mounts;
    spec.system_mounts = SystemMounts {
        masked_paths: mounts.masked_paths.or_else(|| host.masked_paths.clone()),
        readonly_paths: mounts
            .readonly_paths
            .or_else(|| host.readonly_paths.clone()),
        writable_cgroups: mounts.writable_cgroups,
        no_shm: host.ipc_mode == "none",
    };
    Ok(())
}

pub(crate) fn restart_to_wire(policy: RestartPolicy) -> wire::RestartPolicy {
    let (name, retries) = match policy {
        RestartPolicy::No => ("no", 0),
        RestartPolicy::Always => ("always", 0),
        RestartPolicy::UnlessStopped => ("unless-stopped", 0),
        RestartPolicy::OnFailure { max_retries } => ("on-failure", max_retries.unwrap_or(0)),
    };
    wire::RestartPolicy {
        name: name.into(),
        maximum_retry_count: retries.into(),
    }
}

/// The inverse of [`restart_to_wire`]. An empty name means `no`.
pub(crate) fn restart_from_wire(policy: &wire::RestartPolicy) -> Result<RestartPolicy> {
    let retries = u32::try_from(policy.maximum_retry_count).map_err(|_| {
        Error::invalid("`HostConfig.RestartPolicy.MaximumRetryCount` is negative or too large")
    })?;
    let name = &policy.name;
    // The `on-failure:3` notation is not valid here: the count has its own member.
    match orc_notation::restart::parse(name)
        .ok()
        .filter(|_| !name.contains(':'))
    {
        Some(RestartPolicy::OnFailure { .. }) => Ok(RestartPolicy::OnFailure {
            max_retries: (retries > 0).then_some(retries),
        }),
        Some(policy) if retries == 0 => Ok(policy),
        Some(_) => Err(Error::invalid(
            "`HostConfig.RestartPolicy.MaximumRetryCount` can only be used with on-failure",
        )),
        None => Err(Error::invalid(format!(
            "`HostConfig.RestartPolicy.Name`: invalid restart policy `{name}`: use no, always, unless-stopped or on-failure"
        ))),
    }
}

#[cfg(test)]
mod tests;
