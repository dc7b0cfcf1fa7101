//! Converts Swarm services to and from the Docker API's JSON. Task templates are converted in `task_spec`.

use orc_base::{Error, Result, Time};
use orc_host::stream::STOP_TIMEOUT;
use orc_host::swarm::{
    FailureAction, Resolution, Service, ServiceMode, ServicePort, ServiceSpec, UpdatePolicy,
    UpdateStatus,
};

use crate::convert::unsupported::{self, Section, printable};
use crate::convert::{task_spec, time, verbatim};
use crate::wire::cluster::Version;
use crate::wire::json::Empty;
use crate::wire::service as wire;

/// How long an update monitors each new task by default.
const DEFAULT_MONITOR_NANOS: i64 = 5_000_000_000;
const DEFAULT_RESTART_DELAY_NANOS: i64 = 5_000_000_000;
/// The `JobIteration` of a job's current run and of its tasks.
pub(crate) const CURRENT_ITERATION: Version = Version { index: 1 };
/// The `JobIteration` of the tasks of all earlier runs.
pub(crate) const PAST_ITERATION: Version = Version { index: 0 };

/// The output of `docker service inspect`.
pub(crate) fn to_wire(service: &Service) -> Result<wire::Service> {
    let Service {
        id,
        version,
        created,
        updated,
        spec,
        previous,
        address,
        virtual_ip,
        ports,
        update,
        running,
        desired,
        completed,
    } = service;
    Ok(wire::Service {
        id: id.clone(),
        version: Version { index: *version },
        created_at: created.to_string(),
        updated_at: updated.to_string(),
        spec: inspect_spec(spec)?,
        previous_spec: previous.as_ref().map(inspect_spec).transpose()?,
        endpoint: wire::Endpoint {
            spec: endpoint_spec(spec.resolution, &spec.ports),
            ports: ports.iter().map(port_to_wire).collect(),
            virtual_ips: address
                .iter()
                .map(|address| (String::new(), address))
                .chain(virtual_ip.iter().flat_map(|address| {
                    let attachments = spec.task.container.networks.iter();
                    attachments.map(move |attachment| (attachment.network.clone(), address))
                }))
                .map(|(network_id, address)| wire::VirtualIp {
                    network_id,
                    addr: host_cidr(*address),
                })
                .collect(),
        },
        update_status: update.as_ref().map(update_status),
        service_status: Some(wire::ServiceStatus {
            running_tasks: *running,
            desired_tasks: *desired,
            completed_tasks: *completed,
        }),
        job_status: spec.mode.is_job().then_some(wire::JobStatus {
            job_iteration: CURRENT_ITERATION,
        }),
        orc_service: None,
    })
}

fn inspect_spec(spec: &ServiceSpec) -> Result<wire::ServiceSpec> {
    Ok(wire::ServiceSpec {
        task_template: verbatim::inspect_view(&spec.task)?,
        ..spec_to_wire(spec)?
    })
}

/// Formats an address as a single-host CIDR (`/32` or `/128`).
pub(crate) fn host_cidr(address: std::net::IpAddr) -> String {
    let bits = if address.is_ipv4() { 32 } else { 128 };
    format!("{address}/{bits}")
}

fn update_status(status: &UpdateStatus) -> wire::UpdateStatus {
    let UpdateStatus {
        state,
        started,
        completed,
        message,
    } = status;
    let text = |time: Option<Time>| time.map(|time| time.to_string());
    wire::UpdateStatus {
        state: state.as_str().into(),
        started_at: text(*started),
        completed_at: text(*completed),
        message: message.clone(),
    }
}

/// The body of a service create or update request.
pub(crate) fn spec_to_wire(spec: &ServiceSpec) -> Result<wire::ServiceSpec> {
    let ServiceSpec {
        name,
        labels,
        task,
        mode,
        update,
        rollback,
        ports,
        resolution,
    } = spec;
    Ok(wire::ServiceSpec {
        name: name.clone(),
        labels: labels.clone(),
        task_template: task_spec::to_wire(task)?,
        mode: mode_to_wire(*mode),
        update_config: update.as_ref().map(policy_to_wire),
        rollback_config: rollback.as_ref().map(policy_to_wire),
        endpoint_spec: endpoint_spec(*resolution, ports),
        ..Default::default()
    })
}

/// Fills unset members with Docker's defaults, for the `insertDefaults` parameter.
pub(crate) fn add_defaults(spec: &mut wire::ServiceSpec) {
    let default_update_config = || wire::UpdateConfig {
        parallelism: 1,
        failure_action: "pause".into(),
        monitor: DEFAULT_MONITOR_NANOS,
        order: "stop-first".into(),
        ..Default::default()
    };
    spec.update_config.get_or_insert_with(default_update_config);
    spec.rollback_config
        .get_or_insert_with(default_update_config);
    let task = &mut spec.task_template;
    task.placement.get_or_insert_default();
    task.resources.get_or_insert_default();
    let restart = task
        .restart_policy
        .get_or_insert_with(|| wire::RestartPolicy {
            condition: "any".into(),
            max_attempts: Some(0),
            ..Default::default()
        });
    restart.delay.get_or_insert(DEFAULT_RESTART_DELAY_NANOS);
    if let Some(container) = &mut task.container_spec {
        container
            .stop_grace_period
            .get_or_insert(time::nanos(Some(STOP_TIMEOUT)));
        container.dns_config.get_or_insert_default();
    }
}

/// Converts a create or update request. Also returns warnings about ignored settings.
pub(crate) fn spec_from_wire(body: &wire::ServiceSpec) -> Result<(ServiceSpec, Vec<String>)> {
    let wire::ServiceSpec {
        name,
        labels,
        task_template,
        mode,
        update_config,
        rollback_config,
        networks,
        endpoint_spec: endpoint,
        orc_spec,
        other,
    } = body;
    if let Some(native_spec) = orc_spec {
        return Ok((ServiceSpec::clone(native_spec), Vec::new()));
    }
    let mut warnings = Vec::new();
    unsupported::check(Section::Other("Service"), other, &mut warnings)?;
    let policy = |member, policy: &Option<wire::UpdateConfig>, warnings: &mut Vec<String>| {
        policy
            .as_ref()
            .map(|policy| policy_from_wire(member, policy, warnings))
            .transpose()
    };
    let mut task = task_spec::from_wire(task_template, &mut warnings)?;
    if task_template.networks.is_empty() {
        task_spec::attach_networks(&mut task.container, networks, &mut warnings)?;
    }
    unsupported::check(
        Section::Other("EndpointSpec"),
        &endpoint.other,
        &mut warnings,
    )?;
    let spec = ServiceSpec {
        name: name.clone(),
        labels: labels.clone(),
        task,
        mode: mode_from_wire(mode)?,
        update: policy("UpdateConfig", update_config, &mut warnings)?,
        rollback: policy("RollbackConfig", rollback_config, &mut warnings)?,
        ports: endpoint
            .ports
            .iter()
            .map(port_from_wire)
            .collect::<Result<_>>()?,
        resolution: match endpoint.mode.as_str() {
            "" | "vip" => Resolution::Vip,
            "dnsrr" => Resolution::Dnsrr,
            other => return Err(invalid_value("EndpointSpec.Mode", other, "vip or dnsrr")),
        },
    };
    Ok((spec, warnings))
}

/// The error for an invalid enum value in `member`.
pub(crate) fn invalid_value(member: &str, value: &str, allowed: &str) -> Error {
    Error::invalid(format!(
        "`{member}`: invalid value `{}`: use {allowed}",
        printable(value)
    ))
}

fn mode_to_wire(mode: ServiceMode) -> wire::Mode {
    let empty = wire::Mode::default();
    match mode {
        ServiceMode::Replicated(replicas) => wire::Mode {
            replicated: Some(wire::Replicated {
                replicas: Some(replicas),
            }),
            ..empty
        },
        ServiceMode::Global => wire::Mode {
            global: Some(Empty),
            ..empty
        },
        ServiceMode::ReplicatedJob {
            concurrent,
            completions,
        } => wire::Mode {
            replicated_job: Some(wire::ReplicatedJob {
                max_concurrent: Some(concurrent),
                total_completions: Some(completions),
            }),
            ..empty
        },
        ServiceMode::GlobalJob => wire::Mode {
            global_job: Some(Empty),
            ..empty
        },
    }
}

/// The inverse of [`mode_to_wire`]. The default mode is one replica, and a job runs one task at a time by
/// default.
fn mode_from_wire(mode: &wire::Mode) -> Result<ServiceMode> {
    unsupported::reject_all(Section::Other("Mode"), &mode.other)?;
    match (
        &mode.replicated,
        mode.global,
        &mode.replicated_job,
        mode.global_job,
    ) {
        (None, None, None, None) => Ok(ServiceMode::default()),
        (Some(mode), None, None, None) => Ok(ServiceMode::Replicated(mode.replicas.unwrap_or(1))),
        (None, Some(Empty), None, None) => Ok(ServiceMode::Global),
        (None, None, Some(job), None) => {
            let completions = job.total_completions.or(job.max_concurrent).unwrap_or(1);
            Ok(ServiceMode::ReplicatedJob {
                concurrent: job.max_concurrent.unwrap_or(1),
                completions,
            })
        }
        (None, None, None, Some(Empty)) => Ok(ServiceMode::GlobalJob),
        _ => Err(Error::invalid(
            "`Mode`: only one service mode can be specified",
        )),
    }
}

fn policy_to_wire(policy: &UpdatePolicy) -> wire::UpdateConfig {
    let UpdatePolicy {
        parallelism,
        delay,
        on_failure,
        monitor,
        max_failure_ratio,
        start_first,
    } = *policy;
    wire::UpdateConfig {
        parallelism,
        delay: time::nanos(Some(delay)),
        failure_action: on_failure.as_str().into(),
        monitor: time::nanos(Some(monitor)),
        max_failure_ratio,
        order: if start_first {
            "start-first"
        } else {
            "stop-first"
        }
        .into(),
        ..Default::default()
    }
}

/// The inverse of [`policy_to_wire`]. `member` names the policy in errors.
fn policy_from_wire(
    member: &'static str,
    policy: &wire::UpdateConfig,
    warnings: &mut Vec<String>,
) -> Result<UpdatePolicy> {
    let wire::UpdateConfig {
        parallelism,
        delay,
        failure_action,
        monitor,
        max_failure_ratio,
        order,
        other,
    } = policy;
    unsupported::check(Section::Other(member), other, warnings)?;
    let member_path = |name: &str| format!("{member}.{name}");
    let duration = |name: &str, nanos| {
        time::from_nanos(&member_path(name), nanos).map(Option::unwrap_or_default)
    };
    if !(0.0..=1.0).contains(max_failure_ratio) {
        return Err(Error::invalid(format!(
            "`{member}.MaxFailureRatio`: {max_failure_ratio} is not between 0 and 1"
        )));
    }
    Ok(UpdatePolicy {
        parallelism: *parallelism,
        delay: duration("Delay", *delay)?,
        // Docker also accepts the action `rollback` for a rollback, and treats it as `pause`.
        on_failure: FailureAction::parse(failure_action, false).ok_or_else(|| {
            invalid_value(
                &member_path("FailureAction"),
                failure_action,
                "pause, continue or rollback",
            )
        })?,
        monitor: duration("Monitor", *monitor)?,
        max_failure_ratio: *max_failure_ratio,
        start_first: match order.as_str() {
            "" | "stop-first" => false,
            "start-first" => true,
            other => {
                return Err(invalid_value(
                    &member_path("Order"),
                    other,
                    "stop-first or start-first",
                ));
            }
        },
    })
}

fn endpoint_spec(resolution: Resolution, ports: &[ServicePort]) -> wire::EndpointSpec {
    wire::EndpointSpec {
        mode: resolution.as_str().into(),
        ports: ports.iter().map(port_to_wire).collect(),
        ..Default::default()
    }
}

/// Converts to an entry of `EndpointSpec.Ports`.
pub(crate) fn port_to_wire(port: &ServicePort) -> wire::Port {
    let ServicePort {
        name,
        protocol,
        target,
        published,
        on_host,
        // Not in the Docker API; `service_update` preserves them.
        loopback: _,
        family: _,
    } = port;
    wire::Port {
        name: name.clone(),
        protocol: protocol.to_string(),
        target_port: *target,
        published_port: published.unwrap_or(0),
        publish_mode: if *on_host { "host" } else { "ingress" }.into(),
    }
}

fn port_from_wire(port: &wire::Port) -> Result<ServicePort> {
    let wire::Port {
        name,
        protocol,
        target_port,
        published_port,
        publish_mode,
    } = port;
    if *target_port == 0 {
        return Err(Error::invalid(
            "`EndpointSpec.Ports.TargetPort` must be a non-zero port number",
        ));
    }
    Ok(ServicePort {
        name: name.clone(),
        protocol: match protocol.as_str() {
            "" => Default::default(),
            protocol => protocol.parse()?,
        },
        target: *target_port,
        published: (*published_port > 0).then_some(*published_port),
        on_host: match publish_mode.as_str() {
            "" | "ingress" => false,
            "host" => true,
            other => {
                let member = "EndpointSpec.Ports.PublishMode";
                return Err(invalid_value(member, other, "ingress or host"));
            }
        },
        loopback: false,
        family: None,
    })
}

#[cfg(test)]
mod tests;
