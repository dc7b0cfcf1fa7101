//! Builds the pod template of a service: its containers, placement and extras.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    Container, LocalObjectReference, PodSpec, PodTemplateSpec, Volume,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use orc_base::{Error, Result};
use orc_host::container::{ContainerSpec, NamespaceMode, NetworkMode, RestartPolicy};
use orc_host::stream::STOP_TIMEOUT;
use orc_host::swarm::{STACK, ServiceMode, ServiceSpec, TaskSpec};

use crate::depends_on;
use crate::extras::Extras;
use crate::extras::compose::ComposeTask;
use crate::extras::variables::for_service;
use crate::identity::Identity;
use crate::keys::{
    AT_MOST_ONE, EXTRAS, FORCE_UPDATE, ITERATION, MAY_EXIT, NAME, START_AFTER, TASK_LABEL_PREFIX,
};
use crate::lower::container::{self, Remainder, non_default};
use crate::lower::mounts::Mounts;
use crate::lower::routes::{awaited_port, listening_probe};
use crate::lower::warnings::Warnings;
use crate::lower::{placement, ports};
use crate::names::NamespacedName;
use crate::references::References;

/// The pod template of a service on an orc cluster.
pub(super) fn template(
    spec: &ServiceSpec,
    identity: &Identity,
    references: &References,
    warnings: &mut Warnings,
) -> Result<PodTemplateSpec> {
    let spec = &expand_templates(spec, identity)?;
    let (mut pod, mut main, sidecars) = pod(spec, identity, references, warnings)?;
    main.fields.ports = non_default(ports::container_ports(spec, warnings));
    if let Some(port) = awaited_port(spec) {
        main.fields.startup_probe = Some(listening_probe(port));
    }
    pod.containers.push(main.fields.clone());
    let mut extras = main.main_extras(spec, identity)?;
    extras.networks = networks(spec, references)?;
    let endpoints = spec.task.container.networks.iter();
    extras.path_mtu = endpoints
        .filter_map(|endpoint| references.network(&endpoint.network).ok()?.path_mtu)
        .min();
    for (item, pod_container) in spec.task.sidecars.iter().zip(sidecars) {
        pod.containers.push(pod_container.fields.clone());
        let name =
            |service| NamespacedName::from_docker_name(service, &spec.labels).map(|key| key.name);
        let depends_on = item.after.iter().map(|(service, healthy)| {
            if *service == identity.name {
                return Ok((identity.container.clone(), *healthy));
            }
            name(service).map(|name| (name, *healthy))
        });
        extras.sidecars.push(Extras {
            service: Some(item.name.clone()),
            depends_on: depends_on.collect::<Result<_>>()?,
            ..pod_container.extras(&name(&item.name)?, &item.task)?
        });
    }
    let mut all = std::iter::once(&extras).chain(&extras.sidecars);
    if all.any(|item| !item.templates.is_empty()) || extras.to_annotation()?.contains(".Service") {
        extras.variables = for_service(&identity.id, &identity.name, &spec.labels);
    }
    Ok(PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(identity.selector.clone()),
            annotations: Some(annotations(spec, identity, &extras)?),
            ..Default::default()
        }),
        spec: Some(pod),
    })
}

/// Expands the `{{.Service.…}}` placeholders. Those of the task are expanded on its node.
fn expand_templates(spec: &ServiceSpec, identity: &Identity) -> Result<ServiceSpec> {
    let variables = for_service(&identity.id, &identity.name, &spec.labels);
    let is_compose = spec.is_compose();
    let mut spec = spec.clone();
    container::expand_service_templates(&mut spec.task.container, &variables, is_compose)?;
    for sidecar in &mut spec.task.sidecars {
        container::expand_service_templates(&mut sidecar.task.container, &variables, is_compose)?;
    }
    Ok(spec)
}

/// Converts everything that standard fields can express. Returns the pod spec without `containers`, the main
/// container, and the sidecars.
pub(super) fn pod(
    spec: &ServiceSpec,
    identity: &Identity,
    references: &References,
    warnings: &mut Warnings,
) -> Result<(PodSpec, PodContainer, Vec<PodContainer>)> {
    let task = &spec.task;
    if spec.mode.is_job() && !task.sidecars.is_empty() {
        return Err(Error::unsupported(
            "jobs cannot have sidecars: the job would never complete",
        ));
    }
    let containers = || spec.containers().map(|item| &item.container);
    if containers().any(|item| item.image.is_empty()) {
        return Err(Error::invalid("the service has no image"));
    }
    let mut volumes = Vec::new();
    let mut remainder = task.container.clone();
    let is_compose = spec.is_compose();
    if is_compose {
        // `ComposeTask` carries these settings.
        remainder
            .networks
            .iter_mut()
            .for_each(|endpoint| endpoint.links.clear());
        if remainder.network_mode == NetworkMode::None {
            remainder.network_mode = NetworkMode::default();
        }
    }
    drop_endpoints(&mut remainder, references, warnings)?;
    remainder.stop_timeout = containers()
        .map(|item| item.stop_timeout.unwrap_or(STOP_TIMEOUT))
        .max();
    let shares_pid_namespace =
        |item: &ContainerSpec| matches!(item.pid, NamespaceMode::Container(_));
    // The host's PID namespace already includes the processes of the other containers.
    let shares_processes = !task.sidecars.is_empty()
        && remainder.pid != NamespaceMode::Host
        && containers().any(shares_pid_namespace);
    if shares_processes {
        remainder.pid = NamespaceMode::default();
    }
    let mut pod = container::pod(&mut remainder, warnings);
    if is_compose {
        pod.dns_policy = Some("Default".into());
        // Without a grace period, the pod is deleted before its container stops, and the next task could open
        // its volumes.
        pod.termination_grace_period_seconds = pod.termination_grace_period_seconds.max(Some(1));
        // Use the extras instead, which preserve the order of the hosts.
        pod.host_aliases = None;
        remainder
            .extra_hosts
            .clone_from(&task.container.extra_hosts);
    }
    pod.share_process_namespace = non_default(shares_processes);
    let mut main = PodContainer::new(
        &identity.container,
        task,
        remainder,
        references,
        &mut volumes,
        is_compose,
    )?;
    set_restart_policy(spec, &mut main.fields, &mut pod);
    let mut sidecars = Vec::new();
    for item in &task.sidecars {
        let mut remainder = item.task.container.clone();
        container::clear_pod_level_fields(&mut remainder);
        let name = NamespacedName::from_docker_name(&item.name, &spec.labels)?.name;
        sidecars.push(PodContainer::new(
            &name,
            &item.task,
            remainder,
            references,
            &mut volumes,
            is_compose,
        )?);
    }
    pod.volumes = non_default(volumes);
    pod.affinity = placement::affinity(task, &references.nodes)?;
    pod.topology_spread_constraints = non_default(placement::spread(task, &identity.selector));
    pod.image_pull_secrets = identity
        .pull_secret
        .clone()
        .map(|name| vec![LocalObjectReference { name }]);
    Ok((pod, main, sidecars))
}

/// A partly converted container.
pub(super) struct PodContainer {
    /// The converted fields.
    pub(super) fields: Container,
    /// The settings that a pod cannot express.
    pub(super) remainder: Remainder,
    /// The UID and GID of each secret and config file, by path.
    pub(super) owners: BTreeMap<String, (u32, u32)>,
    /// The paths of the files that are templates.
    templates: BTreeSet<String>,
}

impl PodContainer {
    /// Converts the container and appends its volumes to `volumes`.
    fn new(
        name: &str,
        task: &TaskSpec,
        mut remainder: Remainder,
        references: &References,
        volumes: &mut Vec<Volume>,
        is_compose: bool,
    ) -> Result<Self> {
        let mut mounts = Mounts::from_task(
            task,
            &mut remainder,
            references,
            std::mem::take(volumes),
            is_compose,
        )?;
        mounts.add_identity(name, task)?;
        *volumes = mounts.volumes;
        let mut fields = container::container(name, &mut remainder);
        if is_compose {
            // The engine runs the check. The probe is for nodes that run earlier releases.
            remainder
                .healthcheck
                .clone_from(&task.container.healthcheck);
            fields.startup_probe = None;
            fields.readiness_probe = fields.liveness_probe.take();
        }
        fields.resources = container::resources(&mut remainder, &task.reservation);
        fields.volume_mounts = non_default(mounts.mounts);
        Ok(Self {
            fields,
            remainder,
            owners: mounts.owners,
            templates: mounts.templates,
        })
    }

    fn extras(mut self, name: &str, task: &TaskSpec) -> Result<Extras> {
        let restart_timing = std::mem::take(&mut self.remainder.restart_pace);
        // No probe can have the timing of a check whose command is in the image.
        let timing = task
            .container
            .healthcheck
            .clone()
            .filter(|check| check.test.is_empty());
        self.remainder.healthcheck = self.remainder.healthcheck.or(timing);
        Ok(Extras {
            owners: self.owners,
            templates: self.templates,
            restart_timing: Some(restart_timing),
            hooks: task.hooks.clone(),
            ..Extras::from_remainder(name, self.remainder)?
        })
    }

    /// The extras of the main container, which include the pod-level settings.
    fn main_extras(mut self, spec: &ServiceSpec, identity: &Identity) -> Result<Extras> {
        let remainder = &mut self.remainder;
        let (hostname, domain) = match (remainder.hostname.take(), remainder.domainname.take()) {
            (Some(host), Some(domain)) if !spec.is_compose() => {
                (Some(format!("{host}.{domain}")), None)
            }
            separate => separate,
        };
        let extra_hosts = std::mem::take(&mut remainder.extra_hosts);
        remainder.labels.extend(task_labels(identity));
        let mut extras = self.extras(&identity.container, &spec.task)?;
        if matches!(spec.mode, ServiceMode::ReplicatedJob { .. }) {
            // Each attempt is a separate pod.
            extras.restart_timing = None;
        }
        Ok(Extras {
            hostname,
            domain,
            compose: ComposeTask::from_spec(spec),
            extra_hosts,
            ..extras
        })
    }
}

/// The networks of the tasks, and whether they are internal.
pub(crate) fn networks(
    spec: &ServiceSpec,
    references: &References,
) -> Result<BTreeMap<String, bool>> {
    let endpoints = spec.task.container.networks.iter();
    let all = endpoints.map(|endpoint| references.network(&endpoint.network));
    all.map(|found| found.map(|network| (network.name.clone(), network.internal)))
        .collect()
}

/// Removes the network endpoints, and warns about unsupported settings. Only network membership is kept.
fn drop_endpoints(
    remainder: &mut Remainder,
    references: &References,
    warnings: &mut Warnings,
) -> Result<()> {
    for endpoint in std::mem::take(&mut remainder.networks) {
        let network = references.network(&endpoint.network)?;
        let name = &network.name;
        let has_static_address =
            endpoint.ipv4.is_some() || endpoint.ipv6.is_some() || endpoint.mac.is_some();
        if has_static_address || !endpoint.links.is_empty() || !endpoint.link_local.is_empty() {
            warnings.add(format!(
                "ignoring static addresses and links on network {name}: not supported for tasks"
            ));
        }
    }
    Ok(())
}

/// Adjusts the restart policy for jobs. The pods of long-running workloads use `Always`, which their
/// containers may override.
fn set_restart_policy(spec: &ServiceSpec, container: &mut Container, pod: &mut PodSpec) {
    match spec.mode {
        // Each attempt is a separate task.
        ServiceMode::ReplicatedJob { .. } => {
            container.restart_policy = None;
            pod.restart_policy = Some("Never".into());
        }
        ServiceMode::GlobalJob if container.restart_policy.is_none() => {
            container.restart_policy = Some("OnFailure".into());
        }
        _ => {}
    }
}

/// Whether a task may exit without being replaced.
fn may_exit(spec: &ServiceSpec) -> bool {
    let container = &spec.task.container;
    let always = matches!(
        container.restart,
        RestartPolicy::Always | RestartPolicy::UnlessStopped
    );
    let max_attempts = container.restart_pace.max_attempts.unwrap_or(0);
    match spec.mode {
        ServiceMode::ReplicatedJob { .. } => false,
        ServiceMode::GlobalJob => true,
        ServiceMode::Replicated(_) | ServiceMode::Global => !always || max_attempts > 0,
    }
}

/// The labels that Docker puts on a task's container, by which users find it on its node.
fn task_labels(identity: &Identity) -> impl Iterator<Item = (String, String)> {
    let labels = [
        ("node.id", "{{.Node.ID}}"),
        ("service.id", &identity.id),
        ("service.name", &identity.name),
        ("task", ""),
        ("task.id", "{{.Task.ID}}"),
        ("task.name", "{{.Task.Name}}"),
    ];
    let labels = labels.map(|(key, value)| (format!("{TASK_LABEL_PREFIX}{key}"), value.to_owned()));
    labels.into_iter()
}

fn is_at_most_one(spec: &ServiceSpec) -> Result<bool> {
    let mut policies = spec.update.iter().chain(&spec.rollback);
    match spec.labels.get(AT_MOST_ONE.name).map(String::as_str) {
        None | Some("false") => Ok(false),
        Some("true") if policies.any(|policy| policy.start_first) => Err(Error::invalid(format!(
            "label {AT_MOST_ONE} conflicts with order start-first: use stop-first"
        ))),
        Some("true") => Ok(true),
        Some(other) => Err(Error::invalid(format!(
            "label {AT_MOST_ONE} must be true or false, not {other:?}"
        ))),
    }
}

/// The pod annotations: the extras, update counters, replacement rules and dependencies.
fn annotations(
    spec: &ServiceSpec,
    identity: &Identity,
    extras: &Extras,
) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    if !extras.is_empty() {
        all.insert(EXTRAS.into(), extras.to_annotation()?);
    }
    if spec.is_compose() && identity.is_hashed(spec) {
        all.insert(NAME.into(), identity.name.clone());
    }
    // A new counter value changes the template, which replaces all tasks.
    let force = spec.task.force_update;
    let iteration = matches!(spec.mode, ServiceMode::GlobalJob).then_some(identity.iteration);
    for (key, number) in [(FORCE_UPDATE, force), (ITERATION, iteration.unwrap_or(0))] {
        if number > 0 {
            all.insert(key.into(), number.to_string());
        }
    }
    if is_at_most_one(spec)? {
        all.insert(AT_MOST_ONE.into(), "true".into());
    }
    if may_exit(spec) {
        all.insert(MAY_EXIT.into(), "true".into());
    }
    let stack = spec.labels.get(STACK).map(String::as_str);
    let depends_on = depends_on::annotation(&spec.task.container.labels, stack.unwrap_or_default());
    if let Some(depends_on) = depends_on {
        all.insert(START_AFTER.into(), depends_on);
    }
    Ok(all)
}
