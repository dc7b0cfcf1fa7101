//! Converts a `TaskInfo` to a pod. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{NodeSelectorRequirement, Pod, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use orc_kube::Object;
use orc_marathon::container::{self, CheckTiming, DockerNetwork, PodBuilder};
use orc_marathon::input::{Invalid, decode, ensure};
use orc_marathon::limits::check_lists;
use orc_swarm::extras::Extras;
use orc_swarm::keys::EXTRAS;

use crate::scheduler::framework::{Offer, name_prefix};
use crate::scheduler::resources::{NAMES, Scalars};
use crate::scheduler::support::check_task;
use crate::scheduler::task::{TASK, TaskRecord};
use crate::scheduler::wire::{
    CommandInfo, DurationInfo, FrameworkInfo, HealthCheck, Number, TaskHeader, TaskInfo,
    is_valid_name,
};

/// When Mesos gives up an agent: after five pings of 15 s.
const AGENT_TIMEOUT_SECONDS: i64 = 75;

/// Returns the pod, its size and the warnings, and takes its resources out of the offer. `owner` is the
/// framework's ConfigMap.
pub(super) fn pod(
    header: TaskHeader,
    owner: &Object,
    framework: &FrameworkInfo,
    offer: &mut Offer,
) -> Result<(Pod, Scalars, Vec<Invalid>), Invalid> {
    ensure(
        is_valid_name(&header.task_id.value),
        "task_id",
        "invalid ID",
    )?;
    check_lists(&header.info)?;
    let task: TaskInfo = decode(header.info)?;
    let ignored = check_task(&task)?;
    ensure(
        task.agent_id
            .as_ref()
            .is_none_or(|id| id.value == offer.agent),
        "agent_id",
        "is not the agent of the offer",
    )?;
    let (size, ports) = resources(&task, offer)?;
    let mut builder = pod_builder(&task, size, &ports, &offer.agent)?;
    let extras = default_user(&mut builder, &task, &framework.user);
    let (mut spec, mut warnings) = builder.build();
    warnings.extend(ignored);
    // By default, a pod that fits no other node waits for its own forever.
    if !framework.has_capability("PARTITION_AWARE") {
        let tolerations = ["unreachable", "not-ready"].map(|state| Toleration {
            key: Some(format!("node.kubernetes.io/{state}")),
            operator: Some("Exists".into()),
            effect: Some("NoExecute".into()),
            toleration_seconds: Some(AGENT_TIMEOUT_SECONDS),
            value: None,
        });
        spec.tolerations = Some(tolerations.into());
    }
    offer.scalars = offer.scalars - size;
    for port in &ports {
        offer.ports.remove(port);
    }
    let record = TaskRecord {
        id: header.task_id.value,
        agent: offer.agent.clone(),
        role: offer.role.clone(),
        ports,
        update: None,
    };
    let mut annotations = BTreeMap::from([(TASK.into(), TASK.encode(&record))]);
    annotations.extend(extras.map(|extras| (EXTRAS.to_owned(), Extras::KEY.encode(&extras))));
    let metadata = ObjectMeta {
        generate_name: Some(name_prefix(&task.name)),
        annotations: Some(annotations),
        finalizers: Some(vec![TASK.into()]),
        owner_references: Some(vec![OwnerReference {
            api_version: owner.api_version().into(),
            kind: owner.kind().into(),
            name: owner.name().into(),
            uid: owner.uid().into(),
            controller: Some(true),
            block_owner_deletion: None,
        }]),
        ..Default::default()
    };
    Ok((
        Pod {
            metadata,
            spec: Some(spec),
            status: None,
        },
        size,
        warnings,
    ))
}

/// Only the Mesos containerizer runs a task as the framework's user. Docker's uses that of the image.
/// A pod spec holds only IDs, so a name goes in the extras, and the node looks it up in the image.
fn default_user(builder: &mut PodBuilder, task: &TaskInfo, user: &str) -> Option<Extras> {
    let security = builder.container.security_context.as_ref();
    if user.is_empty() || security.is_some_and(|security| security.run_as_user.is_some()) {
        return None;
    }
    let field = "framework_info.user";
    if task.container.kind == "MESOS" || task.container.docker.image.is_none() {
        if builder.user(field, user).is_err() {
            let mut extras = Extras {
                container_name: container::CONTAINER.to_owned(),
                ..Extras::default()
            };
            extras.container.user = Some(user.to_owned());
            return Some(extras);
        }
    } else if user != "root" {
        let message = "a DOCKER container runs as its image's user: set command.user";
        builder.warnings.push(Invalid::new(field, message));
    }
    None
}

fn resources(task: &TaskInfo, offer: &Offer) -> Result<(Scalars, BTreeSet<u16>), Invalid> {
    let (mut values, mut ports) = ([0.0; 3], BTreeSet::new());
    for resource in &task.resources {
        let name = resource.name.as_str();
        match (
            NAMES.iter().position(|known| *known == name),
            &resource.scalar,
            &resource.ranges,
        ) {
            (Some(index), Some(scalar), _) => values[index] += scalar.value.0,
            (_, Some(scalar), _) if scalar.value.0 == 0.0 => {}
            (_, _, Some(ranges)) if name == "ports" => {
                for port in ranges
                    .range
                    .iter()
                    .flat_map(|range| range.begin.0 as u16..=range.end.0 as u16)
                {
                    ensure(
                        offer.ports.contains(&port) && ports.insert(port),
                        "resources",
                        "the task uses ports that are not available",
                    )?;
                }
            }
            _ => {
                return Err(Invalid::new(
                    "resources",
                    format!("the resource {name:?} is not supported"),
                ));
            }
        }
    }
    let size = Scalars::new(values);
    ensure(
        size != Scalars::default(),
        "resources",
        "the task uses no resources",
    )?;
    ensure(
        offer.scalars.contains(size),
        "resources",
        "the task uses more resources than are available",
    )?;
    Ok((size, ports))
}

fn pod_builder(
    task: &TaskInfo,
    size: Scalars,
    ports: &BTreeSet<u16>,
    agent: &str,
) -> Result<PodBuilder, Invalid> {
    let (container, docker) = (&task.container, &task.container.docker);
    let mesos_image = &container.mesos["image"];
    let image = docker
        .image
        .as_deref()
        .or(mesos_image["docker"]["name"].as_str());
    let image = image.ok_or_else(|| {
        Invalid::new(
            "container",
            "tasks without a Docker image are not supported",
        )
    })?;
    let force_pull = docker.force_pull_image || mesos_image["cached"] == false;
    let mut builder = PodBuilder::new(
        image,
        force_pull,
        task.kill_policy.grace_period.map(DurationInfo::seconds),
    );
    let [cpus, mem, disk] = size.values();
    builder.resources(cpus, mem, disk);
    builder.pod.restart_policy = Some("Never".into());
    builder.pod.active_deadline_seconds = task.max_completion_time.map(DurationInfo::seconds);
    builder.node_term().match_fields = Some(vec![NodeSelectorRequirement {
        key: "metadata.name".into(),
        operator: "In".into(),
        values: Some(vec![agent.into()]),
    }]);
    command(&mut builder, &task.command, docker.image.is_some())?;
    if matches!(docker.network, None | Some(DockerNetwork::Host))
        && container.network_infos.is_empty()
    {
        builder.use_host_network();
    }
    if let Some(name) = &container.hostname {
        builder.hostname("container.hostname", name)?;
    }
    builder
        .docker_options(docker.privileged, &docker.parameters)
        .map_err(Invalid::first)?;
    let network_mappings = container
        .network_infos
        .iter()
        .flat_map(|network| &network.port_mappings);
    for mapping in network_mappings.chain(&docker.port_mappings) {
        ensure(
            ports.contains(&mapping.host_port),
            "port_mappings.host_port",
            "is not among the task's resources",
        )?;
        builder.port(
            mapping.container_port,
            Some(mapping.host_port),
            mapping.protocol.as_deref().unwrap_or("tcp"),
        );
    }
    for volume in &container.volumes {
        builder.bind(
            "container.volumes.host_path",
            &volume.host_path,
            &volume.container_path,
            volume.mode,
        )?;
    }
    if let Some(check) = &task.health_check {
        health_check(&mut builder, check)?;
    }
    Ok(builder)
}

fn command(
    builder: &mut PodBuilder,
    command: &CommandInfo,
    is_docker: bool,
) -> Result<(), Invalid> {
    match &command.value {
        Some(script) if command.shell != Some(false) => builder.shell(script),
        // The Docker containerizer keeps the image's entrypoint. The other one replaces it, and expects argv[0].
        Some(program) if is_docker => builder.exec(
            None,
            &[std::slice::from_ref(program), &command.arguments].concat(),
        ),
        Some(program) => builder.exec(
            Some(program),
            command.arguments.get(1..).unwrap_or_default(),
        ),
        None => builder.exec(None, &command.arguments),
    }
    for variable in &command.environment.variables {
        builder.env(&variable.name, &variable.value);
    }
    command
        .user
        .as_ref()
        .map_or(Ok(()), |user| builder.user("command.user", user))
}

fn health_check(builder: &mut PodBuilder, check: &HealthCheck) -> Result<(), Invalid> {
    let probe = match (&check.command, &check.http, &check.tcp) {
        (
            Some(CommandInfo {
                value: Some(value),
                shell,
                arguments,
                ..
            }),
            None,
            None,
        ) => container::command_probe(match shell {
            Some(false) => std::iter::once(value)
                .chain(arguments.iter().skip(1))
                .cloned()
                .collect(),
            _ => container::shell(value),
        }),
        (None, Some(http), None) => container::http_probe(
            http.scheme.as_deref().unwrap_or("http"),
            http.port,
            http.path.as_deref(),
        ),
        (None, None, Some(tcp)) => container::tcp_probe(tcp.port),
        _ => {
            return Err(Invalid::new(
                "health_check",
                "expected one of command, http and tcp",
            ));
        }
    };
    let or = |number: Option<Number>, default: i32| {
        number.map_or(default, |number| number.0.ceil() as i32)
    };
    let timing = CheckTiming {
        grace: or(check.delay_seconds, 15).max(or(check.grace_period_seconds, 10)),
        interval: or(check.interval_seconds, 10),
        timeout: or(check.timeout_seconds, 20),
        max_failures: or(check.consecutive_failures, 3),
    };
    builder.health_check(&probe, &timing);
    Ok(())
}
