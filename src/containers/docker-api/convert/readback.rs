//! Completes a container's inspect response to match Docker's: merges in the image's settings, fills in
//! dockerd's defaults, and restores options as the client wrote them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_host::container::system_mounts::{MASKED_PATHS, READONLY_PATHS};
use orc_host::container::{Container, Mount, MountKind, NetworkMode};
use serde_json::Value;

use crate::convert::mapping::encode;
use crate::convert::mount;
use crate::convert::namespace::DEFAULT_NETWORK;
use crate::convert::unsupported::is_zero_value;
use crate::wire::container::{Config, Inspect, MountPoint, NetworkSettings};
use crate::wire::host_config::HostConfig;
use crate::wire::json::Empty;
use crate::wire::network::EndpointSettings;
use crate::wire::verbatim::Verbatim;

/// Members that have no effect but that Docker still stores and reports.
const ECHOED_CONFIG: [&str; 2] = ["ArgsEscaped", "Shell"];
const ECHOED_HOST_CONFIG: [&str; 7] = [
    "Cgroup",
    "ContainerIDFile",
    "CpuCount",
    "Isolation",
    "Runtime",
    "UsernsMode",
    "VolumeDriver",
];

/// The members of a create request that its spec cannot reproduce.
pub(crate) fn capture(body: &Config) -> Verbatim {
    let select = |names: &[&str], members: &BTreeMap<String, Value>| -> BTreeMap<String, Value> {
        let set = members.iter().filter(|(_, value)| !is_zero_value(value));
        set.filter_map(|(member, value)| {
            let name = names
                .iter()
                .find(|name| name.eq_ignore_ascii_case(member))?;
            Some(((*name).to_owned(), value.clone()))
        })
        .collect()
    };
    let host = body.host_config.clone().unwrap_or_default();
    Verbatim {
        attach: [body.attach_stdin, body.attach_stdout, body.attach_stderr],
        volumes: body.volumes.clone(),
        on_build: body.on_build.clone(),
        network_disabled: body.network_disabled,
        stop_timeout: body.stop_timeout.as_ref().and_then(Value::as_i64),
        config: select(&ECHOED_CONFIG, &body.other),
        host_config: select(&ECHOED_HOST_CONFIG, &host.other),
        binds: host.binds,
        tmpfs: host.tmpfs,
        mounts: host.mounts,
        volumes_from: host.volumes_from,
        port_bindings: host.port_bindings,
        devices: host.devices,
        security_opt: host.security_opt,
        ipc_mode: host.ipc_mode,
        init: host.init,
    }
}

fn verbatim(container: &Container) -> Result<Option<Verbatim>> {
    let json = container.spec.verbatim.as_deref();
    Ok(json.map(serde_json::from_str).transpose()?)
}

/// Completes an inspect response.
pub(crate) fn complete(inspect: &mut Inspect, container: &Container) -> Result<()> {
    let details = &container.details;
    let file = |name: &str| {
        path_to_string(
            details
                .etc_directory
                .as_ref()
                .map(|directory| directory.join(name)),
        )
    };
    inspect.hosts_path = file("hosts");
    inspect.hostname_path = file("hostname");
    inspect.resolv_conf_path = file("resolv.conf");
    inspect.exec_ids = Some(details.exec_ids.clone()).filter(|ids| !ids.is_empty());
    inspect.mounts = mount_points(container)?;
    complete_config(&mut inspect.config, container);
    if let Some(verbatim) = verbatim(container)? {
        restore_verbatim(inspect, verbatim, &container.spec.mounts)?;
    }
    complete_host_config(&mut inspect.host_config, container);
    complete_network_settings(&mut inspect.network_settings, container);
    Ok(())
}

fn path_to_string(path: Option<impl AsRef<Path>>) -> String {
    path.map(|path| path.as_ref().display().to_string())
        .unwrap_or_default()
}

fn complete_config(config: &mut Config, container: &Container) {
    let (spec, details) = (&container.spec, &container.details);
    let name = |entry: &String| entry.split('=').next().map(str::to_owned);
    let explicit: BTreeSet<_> = spec.env.iter().map(name).collect();
    let inherited = container
        .env
        .iter()
        .filter(|entry| !explicit.contains(&name(entry)));
    config.env = spec.env.iter().chain(inherited).cloned().collect();
    if config.user.is_empty() {
        config.user.clone_from(&details.user);
    }
    // A disabled check, or one without a test.
    if config.healthcheck.is_none() {
        config.healthcheck = encode(&spec.healthcheck);
    }
    if spec.working_dir.is_some() {
        config.working_dir = path_to_string(Some(
            Path::new(&config.working_dir)
                .components()
                .collect::<PathBuf>(),
        ));
    }
    // Docker leaves these two empty if neither the client nor the image has set them.
    if spec.working_dir.is_none() && config.working_dir == "/" {
        config.working_dir.clear();
    }
    match &spec.stop_signal {
        Some(signal) => config.stop_signal.clone_from(signal),
        None if config.stop_signal == "SIGTERM" => config.stop_signal.clear(),
        None => {}
    }
    let ports = container.exposed_ports().into_iter();
    config.exposed_ports = ports.map(|port| (port.to_string(), Empty)).collect();
    let volumes = spec.anonymous_volumes.union(&details.volumes);
    config.volumes = volumes.map(|path| (path.clone(), Empty)).collect();
    let mac = spec
        .networks
        .first()
        .and_then(|network| network.mac.clone());
    config.mac_address = mac.unwrap_or_default();
}

fn restore_verbatim(inspect: &mut Inspect, verbatim: Verbatim, mounts: &[Mount]) -> Result<()> {
    fn prefer<T: Default + PartialEq>(derived: &mut T, written: T) {
        if written != T::default() {
            *derived = written;
        }
    }

    let (config, host) = (&mut inspect.config, &mut inspect.host_config);
    let is_short_syntax = |mount: &&Mount| {
        bind_options(&verbatim, mount.target()).is_some() || is_tmpfs(&verbatim, mount.target())
    };
    let objects = mounts.iter().filter(|mount| !is_short_syntax(mount));
    host.mounts = objects.map(mount::to_wire).collect::<Result<_>>()?;
    [
        config.attach_stdin,
        config.attach_stdout,
        config.attach_stderr,
    ] = verbatim.attach;
    for (path, _) in verbatim.volumes.0 {
        if config.volumes.get(&path).is_none() {
            config.volumes.0.push((path, Empty));
        }
    }
    config.on_build = verbatim.on_build;
    config.network_disabled = verbatim.network_disabled;
    prefer(
        &mut config.stop_timeout,
        verbatim.stop_timeout.map(Value::from),
    );
    config.other.extend(verbatim.config);
    host.binds = verbatim.binds;
    host.tmpfs = verbatim.tmpfs;
    prefer(&mut host.mounts, verbatim.mounts);
    prefer(&mut host.volumes_from, verbatim.volumes_from);
    prefer(&mut host.port_bindings, verbatim.port_bindings);
    prefer(&mut host.devices, verbatim.devices);
    prefer(&mut host.security_opt, verbatim.security_opt);
    prefer(&mut host.ipc_mode, verbatim.ipc_mode);
    prefer(&mut host.init, verbatim.init);
    host.other.extend(verbatim.host_config);
    Ok(())
}

fn complete_host_config(host: &mut HostConfig, container: &Container) {
    if host.memory > 0 && host.memory_swap == 0 {
        host.memory_swap = host.memory.saturating_mul(2);
    }
    host.oom_kill_disable.get_or_insert(false);
    if !host.privileged {
        host.masked_paths
            .get_or_insert_with(|| MASKED_PATHS.map(String::from).into());
        host.readonly_paths
            .get_or_insert_with(|| READONLY_PATHS.map(String::from).into());
    }
    for mode in [
        &mut host.network_mode,
        &mut host.ipc_mode,
        &mut host.pid_mode,
    ] {
        resolve_peer(mode, container);
    }
    let bridge = container
        .endpoints
        .iter()
        .filter(|endpoint| endpoint.network_name == DEFAULT_NETWORK);
    host.links = bridge
        .flat_map(|endpoint| &endpoint.spec.links)
        .map(|link| format!("/{}:/{}/{}", link.peer, container.name, link.alias))
        .collect();
}

/// Turns the namespace mode `container:NAME` into `container:ID`.
pub(crate) fn resolve_peer(mode: &mut String, container: &Container) {
    let name = mode.strip_prefix("container:");
    if let Some(id) = name.and_then(|name| container.details.peer_ids.get(name)) {
        *mode = format!("container:{id}");
    }
}

fn complete_network_settings(settings: &mut NetworkSettings, container: &Container) {
    settings.sandbox_key = path_to_string(container.details.network_namespace.as_ref());
    if !container.state.is_running() {
        settings.ports.0.clear();
    }
    complete_endpoints(&mut settings.networks.0, container);
}

/// Completes `NetworkSettings.Networks`, which has one entry for each of the container's endpoints.
pub(crate) fn complete_endpoints(
    networks: &mut Vec<(String, EndpointSettings)>,
    container: &Container,
) {
    for ((name, settings), endpoint) in networks.iter_mut().zip(&container.endpoints) {
        if settings.mac_address.is_empty() {
            settings.mac_address = endpoint.spec.mac.clone().unwrap_or_default();
        }
        // Docker's order is the name, the aliases, the short ID and the hostname.
        let is_alias =
            |name: &String| *name == container.name || endpoint.spec.aliases.contains(name);
        settings.dns_names.sort_by_key(|name| !is_alias(name));
        if *name == DEFAULT_NETWORK {
            settings.links.clear();
        }
        if *name == DEFAULT_NETWORK || container.details.etc_directory.is_none() {
            settings.dns_names.clear();
        }
    }
    match container.spec.network_mode {
        NetworkMode::Host => networks.push(("host".into(), EndpointSettings::default())),
        NetworkMode::None => networks.push(("none".into(), EndpointSettings::default())),
        NetworkMode::Networks | NetworkMode::Container(_) => {}
    }
}

/// A container's `Mounts`. Docker omits the mounts of `HostConfig.Tmpfs`, and reports the options of a
/// `HostConfig.Binds` entry as its mode.
pub(crate) fn mount_points(container: &Container) -> Result<Vec<MountPoint>> {
    let Some(verbatim) = verbatim(container)? else {
        return Ok(container.mounts.iter().map(mount::point_to_wire).collect());
    };
    let points = container.mounts.iter();
    let points = points.filter(|point| !is_tmpfs(&verbatim, &point.target));
    let converted = points.map(|point| {
        let mut spec_mounts = container.spec.mounts.iter();
        let is_in_spec = spec_mounts.any(|mount| is_same_path(mount.target(), &point.target));
        let mode = match bind_options(&verbatim, &point.target).unwrap_or_default() {
            "" if is_in_spec && point.kind == MountKind::Volume => "z",
            options => options,
        };
        MountPoint {
            mode: mode.into(),
            ..mount::point_to_wire(point)
        }
    });
    Ok(converted.collect())
}

/// The options of the entry of `HostConfig.Binds` that is mounted at `target`, if there is one.
fn bind_options<'a>(verbatim: &'a Verbatim, target: &str) -> Option<&'a str> {
    verbatim.binds.iter().find_map(|bind| {
        let mut parts = bind.splitn(3, ':').skip(1);
        is_same_path(parts.next()?, target).then(|| parts.next().unwrap_or_default())
    })
}

fn is_tmpfs(verbatim: &Verbatim, target: &str) -> bool {
    let mut paths = verbatim.tmpfs.0.iter();
    paths.any(|(path, _)| is_same_path(path, target))
}

fn is_same_path(a: &str, b: &str) -> bool {
    Path::new(a) == Path::new(b)
}
