//! Converts an inspected container to and from Docker's JSON.
//!
//! Docker reports the image's configuration merged with the request. It has no fields for the original spec
//! or the cgroup, so those are sent in `OrcSpec` and `OrcCgroup`.

use orc_base::{Context, Error, Result};
use orc_host::container::{Container, ContainerSpec, Exit, State};

use crate::convert::mapping::{decode, encode};
use crate::convert::namespace::DEFAULT_NETWORK;
use crate::convert::{create, endpoint, health, mount, port, readback, time, unsupported};
use crate::wire::container as wire;
use crate::wire::host_config::HostConfig;
use crate::wire::json::{Ordered, StrSlice};
use crate::wire::network::EndpointSettings;

/// The JSON that `docker inspect` prints. `extended` adds the fields that only orc's client reads.
pub(crate) fn to_wire(container: &Container, extended: bool) -> Result<wire::Inspect> {
    let (path, args) = match container.args.split_first() {
        Some((path, args)) => (path.clone(), args.to_vec()),
        None => (String::new(), Vec::new()),
    };
    let mut inspect = wire::Inspect {
        id: container.id.clone(),
        created: container.created.to_string(),
        path,
        args,
        state: state_to_wire(container),
        image: container.image_id.clone(),
        log_path: container.log_path.clone(),
        name: format!("/{}", container.name),
        restart_count: container.restart_count,
        driver: "overlayfs".into(),
        platform: "linux".into(),
        host_config: host_config(&container.spec)?,
        graph_driver: wire::GraphDriver {
            name: "overlayfs".into(),
            ..Default::default()
        },
        mounts: container.mounts.iter().map(mount::point_to_wire).collect(),
        config: config(container),
        network_settings: network_settings(container, extended),
        orc_spec: extended.then(|| Box::new(container.spec.clone())),
        orc_cgroup: extended.then(|| container.cgroup.clone()),
        orc_details: extended.then(|| Box::new(container.details.clone())),
        ..Default::default()
    };
    // orc's client rebuilds the container from these fields, so it needs them unmodified.
    if !extended {
        readback::complete(&mut inspect, container)?;
    }
    Ok(inspect)
}

/// The inverse of [`to_wire`] with `extended`.
pub(crate) fn from_wire(inspect: &wire::Inspect) -> Result<Container> {
    let convert = || -> Result<Container> {
        let spec = inspect
            .orc_spec
            .clone()
            .ok_or_else(|| Error::internal("the daemon's response has no container spec"))?;
        let config = &inspect.config;
        let path = Some(&inspect.path).filter(|path| !path.is_empty() || !inspect.args.is_empty());
        let endpoint =
            |(name, settings): &(String, EndpointSettings)| endpoint::from_wire(name, settings);
        Ok(Container {
            id: inspect.id.clone(),
            name: inspect.name.trim_start_matches('/').into(),
            spec: *spec,
            created: inspect.created.parse()?,
            image_id: inspect.image.clone(),
            args: path.into_iter().chain(&inspect.args).cloned().collect(),
            env: config.env.clone(),
            working_dir: config.working_dir.clone(),
            labels: config.labels.clone(),
            healthcheck: decode(&config.healthcheck)?,
            stop_signal: config.stop_signal.clone(),
            hostname: config.hostname.clone(),
            details: inspect.orc_details.as_deref().cloned().unwrap_or_default(),
            state: state_from_wire(&inspect.state)?,
            health: inspect
                .state
                .health
                .as_ref()
                .map(health::from_wire)
                .transpose()?,
            restart_count: inspect.restart_count,
            mounts: inspect
                .mounts
                .iter()
                .map(mount::point_from_wire)
                .collect::<Result<_>>()?,
            endpoints: inspect
                .network_settings
                .networks
                .0
                .iter()
                .map(endpoint)
                .collect::<Result<_>>()?,
            published: port::published_from_wire(&inspect.network_settings.ports)?,
            log_path: inspect.log_path.clone(),
            cgroup: inspect.orc_cgroup.clone().unwrap_or_default(),
        })
    };
    convert()
        .map_err(|error| error.with_kind(orc_base::Kind::Internal))
        .context(|| format!("read container {}", inspect.id))
}

/// The effective configuration: the image's merged with the spec's, as far as it is known.
fn config(container: &Container) -> wire::Config {
    let spec = &container.spec;
    let (entrypoint, command) = command_line(container);
    wire::Config {
        hostname: container.hostname.clone(),
        attach_stdout: true,
        attach_stderr: true,
        attach_stdin: spec.open_stdin,
        env: container.env.clone(),
        cmd: StrSlice(command),
        entrypoint: StrSlice(entrypoint),
        healthcheck: encode(&container.healthcheck),
        working_dir: container.working_dir.clone(),
        labels: container.labels.clone(),
        stop_signal: container.stop_signal.clone(),
        // Docker's clients expect an integer.
        stop_timeout: spec
            .stop_timeout
            .map(|timeout| timeout.as_secs_f64().ceil() as u64)
            .map(Into::into),
        ..encode(spec)
    }
}

/// Splits the process arguments into entrypoint and command.
fn command_line(container: &Container) -> (Option<Vec<String>>, Option<Vec<String>>) {
    let spec = &container.spec;
    let args = &container.args[..];
    match spec.entrypoint.as_deref() {
        Some([]) => return (Some(Vec::new()), Some(args.to_vec())),
        Some([arg]) if arg.is_empty() => return (None, Some(args.to_vec())),
        Some(entrypoint) => return (Some(entrypoint.to_vec()), spec.command.clone()),
        None => {}
    }
    if let Some((entrypoint @ [_, ..], command)) =
        args.split_at_checked(container.details.entrypoint_len)
    {
        return (
            Some(entrypoint.to_vec()),
            (!command.is_empty()).then(|| command.to_vec()),
        );
    }
    match spec
        .command
        .as_ref()
        .filter(|command| !command.is_empty())
        .and_then(|command| args.strip_suffix(&command[..]))
    {
        Some([]) | None => (None, Some(args.to_vec())),
        Some(entrypoint) => (Some(entrypoint.to_vec()), spec.command.clone()),
    }
}

fn host_config(spec: &ContainerSpec) -> Result<HostConfig> {
    let (binds, mounts) = mount::binds_and_mounts(&spec.mounts)?;
    let mut config = HostConfig {
        binds,
        mounts,
        other: unsupported::host_config_defaults(),
        ..create::host_config(spec)
    };
    super::isolation::to_wire(spec, &mut config);
    if config.network_mode == "default" {
        config.network_mode = DEFAULT_NETWORK.into();
    }
    if config.log_config.r#type.is_empty() {
        // Docker's clients fetch logs only for drivers that they know to store them.
        config.log_config.r#type = "json-file".into();
    }
    if config.shm_size == 0 {
        config.shm_size = 64 << 20;
    }
    Ok(config)
}

fn network_settings(container: &Container, extended: bool) -> wire::NetworkSettings {
    let networks: Ordered<EndpointSettings> = networks(container, extended);
    let mut settings = wire::NetworkSettings {
        sandbox_id: container
            .state
            .pid()
            .map(|_| container.id.clone())
            .unwrap_or_default(),
        ports: port::published_to_wire(&container.published, container.exposed_ports()),
        ..Default::default()
    };
    // Clients that predate user-defined networks read the default network's settings from these fields.
    if let Some(bridge) = networks.get(DEFAULT_NETWORK) {
        settings.endpoint_id = bridge.endpoint_id.clone();
        settings.gateway = bridge.gateway.clone();
        settings.ip_address = bridge.ip_address.clone();
        settings.ip_prefix_len = bridge.ip_prefix_len;
        settings.mac_address = bridge.mac_address.clone();
    }
    settings.networks = networks;
    settings
}

/// `NetworkSettings.Networks`.
pub(crate) fn networks(container: &Container, extended: bool) -> Ordered<EndpointSettings> {
    container
        .endpoints
        .iter()
        .map(|attachment| {
            let settings = endpoint::to_wire(attachment, &container.id, extended);
            (attachment.network_name.clone(), settings)
        })
        .collect()
}

fn state_to_wire(container: &Container) -> wire::State {
    let state = &container.state;
    let exit = state.exit();
    let started_at = match state {
        State::Running { started_at, .. } | State::Paused { started_at, .. } => Some(*started_at),
        _ => exit.and_then(|exit| exit.started_at),
    };
    wire::State {
        status: state.as_str().into(),
        running: state.is_active(),
        paused: matches!(state, State::Paused { .. }),
        restarting: matches!(state, State::Restarting { .. }),
        oom_killed: exit.is_some_and(|exit| exit.oom_killed),
        dead: false,
        pid: state.pid().unwrap_or(0),
        exit_code: exit.map_or(0, |exit| exit.code),
        error: exit.and_then(|exit| exit.error.clone()).unwrap_or_default(),
        started_at: time::format_optional(started_at),
        finished_at: time::format_optional(exit.map(|exit| exit.finished_at)),
        health: container.health.as_ref().map(health::to_wire),
    }
}

fn state_from_wire(state: &wire::State) -> Result<State> {
    let started_at = time::parse_optional(&state.started_at)?;
    let exit = time::parse_optional(&state.finished_at)?.map(|finished_at| Exit {
        code: state.exit_code,
        error: Some(state.error.clone()).filter(|error| !error.is_empty()),
        oom_killed: state.oom_killed,
        started_at,
        finished_at,
    });
    let no_time = || {
        Error::internal(format!(
            "container state {} is missing its timestamp",
            state.status
        ))
    };
    let pid = state.pid;
    Ok(match state.status.as_str() {
        "created" => State::Created { exit },
        "running" => State::Running {
            pid,
            started_at: started_at.ok_or_else(no_time)?,
        },
        "paused" => State::Paused {
            pid,
            started_at: started_at.ok_or_else(no_time)?,
        },
        "restarting" => State::Restarting {
            exit: exit.ok_or_else(no_time)?,
        },
        "exited" => State::Exited {
            exit: exit.ok_or_else(no_time)?,
        },
        "removing" => State::Removing,
        other => {
            return Err(Error::internal(format!(
                "unknown container state `{other}`"
            )));
        }
    })
}

#[cfg(test)]
mod tests {
    use orc_base::Time;
    use orc_host::container::{Health, HealthStatus, MountKind, MountPoint, Probe};
    use orc_host::network::{Endpoint, EndpointSpec, PublishedPort};
    use serde_json::{Value, json};

    use super::*;

    fn at(secs: i64) -> Time {
        Time::from_nanos(secs * 1_000_000_000 + 5)
    }

    fn sample(state: State) -> Container {
        Container {
            id: "ab".repeat(32),
            name: "web".into(),
            spec: ContainerSpec {
                image: "busybox".into(),
                stop_timeout: Some(std::time::Duration::from_millis(1500)),
                networks: vec![EndpointSpec {
                    network: "0123".into(),
                    ..EndpointSpec::default()
                }],
                exposed_ports: ["53/udp".parse().unwrap()].into(),
                ..ContainerSpec::default()
            },
            created: at(1),
            image_id: "sha256:cd".into(),
            args: vec!["sh".into(), "-c".into(), "true".into()],
            env: vec!["A=b".into()],
            working_dir: "/".into(),
            labels: [("a".to_owned(), "b".to_owned())].into(),
            healthcheck: None,
            stop_signal: "SIGTERM".into(),
            hostname: "abababababab".into(),
            details: orc_host::container::Details {
                user: "nobody".into(),
                ..Default::default()
            },
            state,
            health: Some(Health {
                status: HealthStatus::Unhealthy,
                failing_streak: 3,
                log: vec![Probe {
                    start: at(3),
                    end: at(4),
                    exit_code: -1,
                    output: "timed out".into(),
                }],
            }),
            restart_count: 2,
            mounts: vec![MountPoint {
                kind: MountKind::Tmpfs,
                name: None,
                plugin: String::new(),
                source: String::new(),
                target: "/run".into(),
                read_only: true,
                propagation: String::new(),
            }],
            endpoints: vec![Endpoint {
                spec: EndpointSpec {
                    network: "0123".into(),
                    ..EndpointSpec::default()
                },
                network_name: "front".into(),
                network_id: "0123456789".into(),
                address: Some("172.20.0.2".parse().unwrap()),
                prefix: 16,
                gateway: Some("172.20.0.1".parse().unwrap()),
                ipv6: Some(orc_host::network::Ipv6Endpoint {
                    address: "fd00::2".parse().unwrap(),
                    prefix: 64,
                    gateway: Some("fd00::1".parse().unwrap()),
                }),
                mac: Some("02:42:ac:14:00:02".into()),
                dns_names: vec!["web".into()],
            }],
            published: vec![PublishedPort {
                port: "80/tcp".parse().unwrap(),
                host_ip: "::".parse().unwrap(),
                host_port: 8080,
            }],
            log_path: "/log".into(),
            cgroup: "/orc/ab".into(),
        }
    }

    fn states() -> Vec<State> {
        let exit = Exit {
            code: 127,
            error: Some("no such file".into()),
            oom_killed: true,
            started_at: None,
            finished_at: at(9),
        };
        let started_exit = Exit {
            error: None,
            started_at: Some(at(5)),
            ..exit.clone()
        };
        vec![
            State::Created { exit: None },
            State::Created { exit: Some(exit) },
            State::Running {
                pid: 7,
                started_at: at(5),
            },
            State::Paused {
                pid: 7,
                started_at: at(5),
            },
            State::Restarting {
                exit: started_exit.clone(),
            },
            State::Exited { exit: started_exit },
            State::Removing,
        ]
    }

    #[test]
    fn container_round_trips() {
        for state in states() {
            let container = sample(state);
            let text = serde_json::to_string(&to_wire(&container, true).unwrap()).unwrap();
            let decoded = from_wire(&serde_json::from_str(&text).unwrap()).unwrap();
            assert_eq!(decoded, container);
        }
        assert!(from_wire(&to_wire(&sample(State::Removing), false).unwrap()).is_err());
    }

    #[test]
    fn matches_docker_inspect_format() {
        let container = sample(State::Running {
            pid: 7,
            started_at: at(5),
        });
        let value = serde_json::to_value(to_wire(&container, false).unwrap()).unwrap();
        assert_eq!(
            value["State"],
            json!({
                "Status": "running", "Running": true, "Paused": false, "Restarting": false,
                "OOMKilled": false, "Dead": false, "Pid": 7, "ExitCode": 0, "Error": "",
                "StartedAt": "1970-01-01T00:00:05.000000005Z", "FinishedAt": time::ZERO_TIME,
                "Health": {"Status": "unhealthy", "FailingStreak": 3, "Log": [{
                    "Start": "1970-01-01T00:00:03.000000005Z",
                    "End": "1970-01-01T00:00:04.000000005Z",
                    "ExitCode": -1, "Output": "timed out",
                }]},
            })
        );
        for (pointer, expected) in [
            ("/Name", json!("/web")),
            ("/Path", json!("sh")),
            ("/Args", json!(["-c", "true"])),
            ("/Config/StopTimeout", json!(2)),
            ("/Config/Entrypoint", json!(null)),
            ("/HostConfig/NetworkMode", json!("0123")),
            ("/HostConfig/LogConfig/Type", json!("json-file")),
            ("/HostConfig/Runtime", json!("orc")),
            (
                "/NetworkSettings/Ports",
                json!({"80/tcp": [{"HostIp": "::", "HostPort": "8080"}], "53/udp": null}),
            ),
            (
                "/NetworkSettings/Networks/front/IPAddress",
                json!("172.20.0.2"),
            ),
            ("/NetworkSettings/IPAddress", json!("")),
            ("/Mounts/0/RW", json!(false)),
        ] {
            assert_eq!(value.pointer(pointer), Some(&expected), "{pointer}");
        }
        assert!(!value.to_string().contains("Orc"), "{value}");
        assert!(value.pointer("/State/Health").is_some_and(Value::is_object));
    }
}
