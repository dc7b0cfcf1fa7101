//! Builds the pod spec of a task, from the settings that Mesos and Marathon have in common.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1 as api;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::{Deserialize, Serialize};

use crate::input::{Invalid, ensure};

/// The name of a task's container.
pub const CONTAINER: &str = "task";
const SANDBOX: &str = "/mnt/mesos/sandbox";
/// Mesos' `executor_shutdown_grace_period`.
const DEFAULT_GRACE_SECONDS: i64 = 5;
const NOBODY: i64 = 65534;
const MAX_HOSTNAME_LENGTH: usize = 63;
/// The failure threshold of a probe that only has to pass once.
pub const NEVER_FAILS: i32 = i32::MAX;
pub const MIB: f64 = 1024.0 * 1024.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum VolumeMode {
    Ro,
    Rw,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum DockerNetwork {
    Host,
    Bridge,
    User,
}

/// A flag of `docker run`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Parameter {
    key: String,
    value: String,
}

/// The timing of a health check, in seconds.
pub struct CheckTiming {
    pub grace: i32,
    pub interval: i32,
    pub timeout: i32,
    /// Zero never kills the task.
    pub max_failures: i32,
}

pub struct PodBuilder {
    pub pod: api::PodSpec,
    pub container: api::Container,
    pub warnings: Vec<Invalid>,
}

impl PodBuilder {
    pub fn new(image: &str, force_pull: bool, grace_seconds: Option<i64>) -> Self {
        let mut builder = Self {
            pod: api::PodSpec {
                automount_service_account_token: Some(false),
                enable_service_links: Some(false),
                termination_grace_period_seconds: grace_seconds.or(Some(DEFAULT_GRACE_SECONDS)),
                ..Default::default()
            },
            container: api::Container {
                name: CONTAINER.into(),
                image: Some(image.into()),
                image_pull_policy: Some(if force_pull { "Always" } else { "IfNotPresent" }.into()),
                ..Default::default()
            },
            warnings: Vec::new(),
        };
        let sandbox = api::Volume {
            empty_dir: Some(Default::default()),
            ..Default::default()
        };
        builder.mount(sandbox, SANDBOX.into(), VolumeMode::Rw);
        builder.env("MESOS_SANDBOX", SANDBOX);
        builder.env_from_field("MESOS_CONTAINER_NAME", "metadata.name");
        builder
    }

    /// Returns the warnings too.
    pub fn build(mut self) -> (api::PodSpec, Vec<Invalid>) {
        if let Some(variables) = &mut self.container.env {
            let mut names = BTreeSet::new();
            variables.reverse();
            variables.retain(|variable| names.insert(variable.name.clone()));
            variables.reverse();
        }
        if let Some(ports) = &mut self.container.ports {
            let mut seen = BTreeSet::new();
            ports.retain(|port| {
                seen.insert((port.container_port, port.host_port, port.protocol.clone()))
            });
        }
        self.pod.containers = vec![self.container];
        (self.pod, self.warnings)
    }

    /// As in Mesos, memory is a limit and CPUs are a weight.
    pub fn resources(&mut self, cpus: f64, mem: f64, disk: f64) {
        self.container.resources = Some(api::ResourceRequirements {
            requests: quantities(cpus, mem, disk),
            limits: quantities(0.0, mem, 0.0),
            ..Default::default()
        });
    }

    pub fn shell(&mut self, script: &str) {
        self.container.command = Some(shell(&escape(script)));
    }

    pub fn exec(&mut self, entrypoint: Option<&str>, args: &[String]) {
        self.container.command = entrypoint.map(|program| vec![escape(program)]);
        self.container.args =
            (!args.is_empty()).then(|| args.iter().map(|arg| escape(arg)).collect());
    }

    pub fn env(&mut self, name: &str, value: &str) {
        self.variable(name).value = Some(escape(value));
    }

    pub(crate) fn env_from_field(&mut self, name: &str, path: &str) {
        let field = api::ObjectFieldSelector {
            field_path: path.into(),
            api_version: Some("v1".into()),
        };
        self.variable(name).value_from = Some(api::EnvVarSource {
            field_ref: Some(field),
            ..Default::default()
        });
    }

    /// Adds an empty variable. The last one of a name counts.
    pub(crate) fn variable(&mut self, name: &str) -> &mut api::EnvVar {
        let all = self.container.env.get_or_insert_default();
        all.push_mut(api::EnvVar {
            name: name.into(),
            ..Default::default()
        })
    }

    pub fn use_host_network(&mut self) {
        self.pod.host_network = Some(true);
        self.pod.dns_policy = Some("ClusterFirstWithHostNet".into());
    }

    pub fn port(&mut self, container: u16, host: Option<u16>, protocol: &str) {
        let port = api::ContainerPort {
            container_port: container.into(),
            host_port: host.map(i32::from),
            protocol: Some(protocol.to_ascii_uppercase()),
            ..Default::default()
        };
        self.container.ports.get_or_insert_default().push(port);
    }

    /// The network must have been chosen.
    pub fn hostname(&mut self, field: &str, name: &str) -> Result<(), Invalid> {
        let name = name.to_ascii_lowercase();
        ensure(
            name.is_empty()
                || name.len() <= MAX_HOSTNAME_LENGTH
                    && orc_kube::names::subdomain(&name).is_empty(),
            field,
            &format!("expected a DNS name of at most {MAX_HOSTNAME_LENGTH} characters"),
        )?;
        let is_on_host = self.pod.host_network == Some(true);
        if is_on_host {
            self.warnings.push(Invalid::new(
                field,
                "a host name has no effect in the host's network",
            ));
        }
        (self.pod.hostname, self.pod.hostname_override) = if name.contains('.') {
            (None, (!is_on_host).then_some(name))
        } else {
            (Some(name), None)
        };
        Ok(())
    }

    /// A relative `target` is in the sandbox.
    pub fn bind(
        &mut self,
        field: &str,
        source: &str,
        target: &str,
        mode: VolumeMode,
    ) -> Result<(), Invalid> {
        ensure(
            source.starts_with('/'),
            field,
            "only absolute host paths are supported",
        )?;
        let host_path = Some(api::HostPathVolumeSource {
            path: source.into(),
            type_: None,
        });
        let target = if target.starts_with('/') {
            target.into()
        } else {
            format!("{SANDBOX}/{target}")
        };
        self.mount(
            api::Volume {
                host_path,
                ..Default::default()
            },
            target,
            mode,
        );
        Ok(())
    }

    fn mount(&mut self, volume: api::Volume, mount_path: String, mode: VolumeMode) {
        let volumes = self.pod.volumes.get_or_insert_default();
        let name = format!("volume-{}", volumes.len());
        volumes.push(api::Volume {
            name: name.clone(),
            ..volume
        });
        let read_only = (mode == VolumeMode::Ro).then_some(true);
        let mount = api::VolumeMount {
            name,
            mount_path,
            read_only,
            ..Default::default()
        };
        self.container
            .volume_mounts
            .get_or_insert_default()
            .push(mount);
    }

    fn security(&mut self) -> &mut api::SecurityContext {
        self.container.security_context.get_or_insert_default()
    }

    pub fn user(&mut self, field: &str, text: &str) -> Result<(), Invalid> {
        let id = |name: &str| match name {
            "root" => Ok(0),
            "nobody" | "nogroup" => Ok(NOBODY),
            _ => name.parse().map_err(|_| {
                Invalid::new(
                    field,
                    format!("the name {name:?} is not supported: use a numeric ID"),
                )
            }),
        };
        let mut ids = text.splitn(2, ':').map(id);
        self.security().run_as_user = ids.next().transpose()?;
        self.security().run_as_group = ids.next().transpose()?;
        Ok(())
    }

    /// The network must have been chosen. Fails with all errors.
    pub fn docker_options(
        &mut self,
        privileged: bool,
        parameters: &[Parameter],
    ) -> Result<(), Vec<Invalid>> {
        if privileged {
            self.security().privileged = Some(true);
        }
        let mut errors = Vec::new();
        for (index, parameter) in parameters.iter().enumerate() {
            errors.extend(self.parameter(index, parameter).err());
        }
        if errors.is_empty() {
            Ok(())
        } else {
            Err(errors)
        }
    }

    fn parameter(&mut self, index: usize, parameter: &Parameter) -> Result<(), Invalid> {
        let Parameter { key, value } = parameter;
        let field = format!("container.docker.parameters[{index}]");
        let pair = |separator| {
            value
                .split_once(separator)
                .ok_or_else(|| Invalid::new(&field, format!("expected NAME{separator}VALUE")))
        };
        match key.as_str() {
            "add-host" => {
                let (name, ip) = pair(':')?;
                let alias = api::HostAlias {
                    hostnames: Some(vec![name.into()]),
                    ip: ip.into(),
                };
                self.pod.host_aliases.get_or_insert_default().push(alias);
            }
            "cap-add" | "cap-drop" => {
                let sets = self.security().capabilities.get_or_insert_default();
                let set = if key == "cap-add" {
                    &mut sets.add
                } else {
                    &mut sets.drop
                };
                set.get_or_insert_default()
                    .push(value.to_ascii_uppercase().replace("CAP_", ""));
            }
            "env" => pair('=').map(|(name, value)| self.env(name, value))?,
            "hostname" => self.hostname(&field, value)?,
            "label" => self.warnings.push(Invalid::new(
                &field,
                "the parameter \"label\" has no effect",
            )),
            "read-only" => self.security().read_only_root_filesystem = Some(value != "false"),
            "user" => self.user(&field, value)?,
            "workdir" => self.container.working_dir = Some(value.clone()),
            _ => {
                return Err(Invalid::new(
                    field,
                    format!("the parameter {key:?} is not supported"),
                ));
            }
        }
        Ok(())
    }

    /// Failures do not count until the first success or the end of the grace period, which is what a startup
    /// probe does.
    pub fn health_check(&mut self, check: &api::Probe, timing: &CheckTiming) {
        let interval = timing.interval.max(1);
        let probe = |period, failures| api::Probe {
            period_seconds: Some(period),
            failure_threshold: Some(failures),
            timeout_seconds: Some(timing.timeout.max(1)),
            ..check.clone()
        };
        let startup_seconds = match timing.max_failures {
            0 => NEVER_FAILS,
            failures => timing
                .grace
                .saturating_add(failures.saturating_mul(interval)),
        };
        self.container.startup_probe = Some(probe(1, startup_seconds));
        self.container.readiness_probe = Some(probe(interval, 1));
        self.container.liveness_probe =
            (timing.max_failures != 0).then(|| probe(interval, timing.max_failures));
    }

    /// The node must match this term.
    pub fn node_term(&mut self) -> &mut api::NodeSelectorTerm {
        let affinity = self
            .pod
            .affinity
            .get_or_insert_default()
            .node_affinity
            .get_or_insert_default();
        let selector = affinity
            .required_during_scheduling_ignored_during_execution
            .get_or_insert_default();
        selector
            .node_selector_terms
            .resize_with(1, Default::default);
        &mut selector.node_selector_terms[0]
    }
}

/// Kubernetes would expand `$(NAME)` and `$$`.
fn escape(text: &str) -> String {
    text.replace('$', "$$")
}

pub fn shell(script: &str) -> Vec<String> {
    vec!["/bin/sh".into(), "-c".into(), script.into()]
}

fn quantities(cpus: f64, mem: f64, disk: f64) -> Option<BTreeMap<String, Quantity>> {
    let size = |mib: f64| {
        if mib.fract() == 0.0 {
            (mib, "Mi")
        } else {
            (mib * MIB, "")
        }
    };
    let all = [
        ("cpu", (cpus * 1000.0, "m")),
        ("memory", size(mem)),
        ("ephemeral-storage", size(disk)),
    ];
    let set = all.into_iter().filter(|(_, (amount, _))| *amount > 0.0);
    let map =
        BTreeMap::from_iter(set.map(|(name, (amount, unit))| {
            (name.to_owned(), Quantity(format!("{amount:.0}{unit}")))
        }));
    (!map.is_empty()).then_some(map)
}

pub fn command_probe(command: Vec<String>) -> api::Probe {
    // The kubelet turns `$$` into `$`. A single `$` is not escaped, because nodes of 0.3.0 expand nothing.
    let command = command.into_iter().map(|arg| arg.replace("$$", "$$$$"));
    api::Probe {
        exec: Some(api::ExecAction {
            command: Some(command.collect()),
        }),
        ..Default::default()
    }
}

pub fn tcp_probe(port: u16) -> api::Probe {
    let action = api::TCPSocketAction {
        port: IntOrString::Int(port.into()),
        host: None,
    };
    api::Probe {
        tcp_socket: Some(action),
        ..Default::default()
    }
}

pub fn http_probe(scheme: &str, port: u16, path: Option<&str>) -> api::Probe {
    let action = api::HTTPGetAction {
        scheme: Some(scheme.to_ascii_uppercase()),
        port: IntOrString::Int(port.into()),
        path: Some(path.unwrap_or("/").into()),
        ..Default::default()
    };
    api::Probe {
        http_get: Some(action),
        ..Default::default()
    }
}
