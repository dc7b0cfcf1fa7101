//! The pods of a service: their container, where they run, and what is left for the extras.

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
use crate::extras::variables::of_service;
use crate::identity::Identity;
use crate::keys::{AFTER, AT_MOST_ONE, ENDS, EXTRAS, FORCED, ITERATION, OF_TASKS};
use crate::lower::container::{self, Remainder, if_set};
use crate::lower::mounts::Mounts;
use crate::lower::warnings::Warnings;
use crate::lower::{placement, ports};
use crate::names::NamespacedName;
use crate::references::References;

/// The pod template of a service on an orc cluster.
pub(super) fn template(
    spec: &ServiceSpec,
    me: &Identity,
    known: &References,
    notes: &mut Warnings,
) -> Result<PodTemplateSpec> {
    let spec = &expand_templates(spec, me)?;
    let (mut pod, mut main, sidecars) = pod(spec, me, known, notes)?;
    main.fields.ports = if_set(ports::of_container(spec, notes));
    pod.containers.push(main.fields.clone());
    let mut extras = main.extras_of_pod(spec, me)?;
    extras.networks = networks(spec, known)?;
    let endpoints = spec.task.container.networks.iter();
    extras.path_mtu = endpoints
        .filter_map(|endpoint| known.network(&endpoint.network).ok()?.path_mtu)
        .min();
    for (one, part) in spec.task.beside.iter().zip(sidecars) {
        pod.containers.push(part.fields.clone());
        let name = |service| NamespacedName::of(service, &spec.labels).map(|it| it.name);
        let after = one.after.iter().map(|(service, healthy)| {
            if *service == me.name {
                return Ok((me.container.clone(), *healthy));
            }
            name(service).map(|name| (name, *healthy))
        });
        extras.beside.push(Extras {
            service: Some(one.name.clone()),
            after: after.collect::<Result<_>>()?,
            ..part.extras(&name(&one.name)?, &one.task)?
        });
    }
    let mut all = std::iter::once(&extras).chain(&extras.beside);
    if all.any(|one| !one.templates.is_empty()) || extras.to_text()?.contains(".Service") {
        extras.variables = of_service(&me.id, &me.name, &spec.labels);
    }
    Ok(PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(me.selector.clone()),
            annotations: Some(annotations(spec, me, &extras)?),
            ..Default::default()
        }),
        spec: Some(pod),
    })
}

/// Expands the `{{.Service.…}}` placeholders. Those of the task are expanded on its node.
fn expand_templates(spec: &ServiceSpec, me: &Identity) -> Result<ServiceSpec> {
    let facts = of_service(&me.id, &me.name, &spec.labels);
    let is_compose = spec.is_compose();
    let mut spec = spec.clone();
    container::fill_all(&mut spec.task.container, &facts, is_compose)?;
    for sidecar in &mut spec.task.beside {
        container::fill_all(&mut sidecar.task.container, &facts, is_compose)?;
    }
    Ok(spec)
}

/// The pod spec without `containers`, the main container and the sidecars: all that standard fields express.
pub(super) fn pod(
    spec: &ServiceSpec,
    me: &Identity,
    known: &References,
    notes: &mut Warnings,
) -> Result<(PodSpec, PodContainer, Vec<PodContainer>)> {
    let task = &spec.task;
    if spec.mode.is_job() && !task.beside.is_empty() {
        return Err(Error::unsupported(
            "jobs cannot have sidecars: the job would never complete",
        ));
    }
    let together = || spec.containers().map(|one| &one.container);
    if together().any(|one| one.image.is_empty()) {
        return Err(Error::invalid("the service has no image"));
    }
    let mut volumes = Vec::new();
    let mut left = task.container.clone();
    let is_compose = spec.is_compose();
    if is_compose {
        // `ComposeTask` has these.
        left.networks
            .iter_mut()
            .for_each(|endpoint| endpoint.links.clear());
        if left.network_mode == NetworkMode::None {
            left.network_mode = NetworkMode::default();
        }
    }
    leave_places(&mut left, known, notes)?;
    left.stop_timeout = together()
        .map(|one| one.stop_timeout.unwrap_or(STOP_TIMEOUT))
        .max();
    let sees_others = |one: &ContainerSpec| matches!(one.pid, NamespaceMode::Container(_));
    // Who sees the processes of the node sees those of the others, too.
    let shares_processes =
        !task.beside.is_empty() && left.pid != NamespaceMode::Host && together().any(sees_others);
    if shares_processes {
        left.pid = NamespaceMode::default();
    }
    let mut pod = container::pod(&mut left, notes);
    if is_compose {
        pod.dns_policy = Some("Default".into());
        // Without a grace period the pod is deleted before its container stops, and the next task could open its volumes.
        pod.termination_grace_period_seconds = pod.termination_grace_period_seconds.max(Some(1));
        // The extras keep their order.
        pod.host_aliases = None;
        left.extra_hosts.clone_from(&task.container.extra_hosts);
    }
    pod.share_process_namespace = if_set(shares_processes);
    let mut main = PodContainer::of(&me.container, task, left, known, &mut volumes, is_compose)?;
    restarts(spec, &mut main.fields, &mut pod);
    let mut sidecars = Vec::new();
    for one in &task.beside {
        let mut left = one.task.container.clone();
        container::share(&mut left);
        let name = NamespacedName::of(&one.name, &spec.labels)?.name;
        sidecars.push(PodContainer::of(
            &name,
            &one.task,
            left,
            known,
            &mut volumes,
            is_compose,
        )?);
    }
    pod.volumes = if_set(volumes);
    pod.affinity = placement::affinity(task, &known.nodes)?;
    pod.topology_spread_constraints = if_set(placement::spread(task, &me.selector)?);
    pod.image_pull_secrets = me
        .registry
        .clone()
        .map(|name| vec![LocalObjectReference { name }]);
    Ok((pod, main, sidecars))
}

/// A container of the pods.
pub(super) struct PodContainer {
    /// As the pods say it.
    pub(super) fields: Container,
    /// What they have no words for.
    pub(super) left: Remainder,
    /// Who owns the files that it is given.
    pub(super) owners: BTreeMap<String, (u32, u32)>,
    /// Which of those files are templates.
    templates: BTreeSet<String>,
}

impl PodContainer {
    /// Its volumes come to those of the pod.
    fn of(
        name: &str,
        task: &TaskSpec,
        mut left: Remainder,
        known: &References,
        volumes: &mut Vec<Volume>,
        is_compose: bool,
    ) -> Result<Self> {
        let mut mounts = Mounts::of(task, &mut left, known, std::mem::take(volumes), is_compose)?;
        mounts.identity(name, task)?;
        *volumes = mounts.volumes;
        let mut fields = container::container(name, &mut left);
        if is_compose {
            // The engine runs the check. The probe is for nodes of earlier releases.
            left.healthcheck.clone_from(&task.container.healthcheck);
            fields.startup_probe = None;
            fields.readiness_probe = fields.liveness_probe.take();
        }
        fields.resources = container::resources(&mut left, &task.reservation);
        fields.volume_mounts = if_set(mounts.mounts);
        Ok(Self {
            fields,
            left,
            owners: mounts.owners,
            templates: mounts.templates,
        })
    }

    fn extras(mut self, name: &str, task: &TaskSpec) -> Result<Extras> {
        let pace = std::mem::take(&mut self.left.restart_pace);
        Ok(Extras {
            owners: self.owners,
            templates: self.templates,
            pace: Some(pace),
            hooks: task.hooks.clone(),
            ..Extras::left_of(name, self.left)?
        })
    }

    /// Those of the main container, and of the pod itself.
    fn extras_of_pod(mut self, spec: &ServiceSpec, me: &Identity) -> Result<Extras> {
        let left = &mut self.left;
        let (hostname, domain) = match (left.hostname.take(), left.domainname.take()) {
            (Some(host), Some(domain)) if !spec.is_compose() => {
                (Some(format!("{host}.{domain}")), None)
            }
            separate => separate,
        };
        let extra_hosts = std::mem::take(&mut left.extra_hosts);
        left.labels.extend(labels(me));
        let mut extras = self.extras(&me.container, &spec.task)?;
        if matches!(spec.mode, ServiceMode::ReplicatedJob { .. }) {
            // Each try is a pod of its own.
            extras.pace = None;
        }
        Ok(Extras {
            hostname,
            domain,
            compose: ComposeTask::of(spec),
            extra_hosts,
            ..extras
        })
    }
}

/// The networks of the tasks, and whether they are internal.
pub(crate) fn networks(spec: &ServiceSpec, known: &References) -> Result<BTreeMap<String, bool>> {
    let places = spec.task.container.networks.iter();
    let all = places.map(|place| known.network(&place.network));
    all.map(|found| found.map(|network| (network.name.clone(), network.internal)))
        .collect()
}

/// What is said of networks beside who is on them is left out.
fn leave_places(left: &mut Remainder, known: &References, notes: &mut Warnings) -> Result<()> {
    for place in std::mem::take(&mut left.networks) {
        let network = known.network(&place.network)?;
        let name = &network.name;
        let fixed = place.ipv4.is_some() || place.ipv6.is_some() || place.mac.is_some();
        if fixed || !place.links.is_empty() || !place.link_local.is_empty() {
            notes.say(format!(
                "ignoring static addresses and links on network {name}: not supported for tasks"
            ));
        }
    }
    Ok(())
}

/// When the container is started again. Pods of workloads that last say `Always`, whatever their
/// containers say.
fn restarts(spec: &ServiceSpec, own: &mut Container, pod: &mut PodSpec) {
    match spec.mode {
        // Each try is a task of its own.
        ServiceMode::ReplicatedJob { .. } => {
            own.restart_policy = None;
            pod.restart_policy = Some("Never".into());
        }
        ServiceMode::GlobalJob if own.restart_policy.is_none() => {
            own.restart_policy = Some("OnFailure".into());
        }
        _ => {}
    }
}

/// Whether a task may end and is not replaced then.
fn may_end(spec: &ServiceSpec) -> bool {
    let container = &spec.task.container;
    let always = matches!(
        container.restart,
        RestartPolicy::Always | RestartPolicy::UnlessStopped
    );
    let tries = container.restart_pace.max_attempts.unwrap_or(0);
    match spec.mode {
        ServiceMode::ReplicatedJob { .. } => false,
        ServiceMode::GlobalJob => true,
        ServiceMode::Replicated(_) | ServiceMode::Global => !always || tries > 0,
    }
}

/// Docker's labels of the container of a task, by which people find it on its node.
fn labels(me: &Identity) -> impl Iterator<Item = (String, String)> {
    let labels = [
        ("node.id", "{{.Node.ID}}"),
        ("service.id", &me.id),
        ("service.name", &me.name),
        ("task", ""),
        ("task.id", "{{.Task.ID}}"),
        ("task.name", "{{.Task.Name}}"),
    ];
    let labels = labels.map(|(key, value)| (format!("{OF_TASKS}{key}"), value.to_owned()));
    labels.into_iter()
}

fn is_at_most_one(spec: &ServiceSpec) -> Result<bool> {
    let mut policies = spec.update.iter().chain(&spec.rollback);
    match spec.labels.get(AT_MOST_ONE).map(String::as_str) {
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

/// The annotations of the pods: what they have no words for, and how they end.
fn annotations(
    spec: &ServiceSpec,
    me: &Identity,
    extras: &Extras,
) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    if !extras.is_empty() {
        all.insert(EXTRAS.into(), extras.to_text()?);
    }
    // Another number is another template, which replaces all tasks.
    let force = spec.task.force_update;
    let again = matches!(spec.mode, ServiceMode::GlobalJob).then_some(me.iteration);
    for (key, number) in [(FORCED, force), (ITERATION, again.unwrap_or(0))] {
        if number > 0 {
            all.insert(key.into(), number.to_string());
        }
    }
    if is_at_most_one(spec)? {
        all.insert(AT_MOST_ONE.into(), "true".into());
    }
    if may_end(spec) {
        all.insert(ENDS.into(), "true".into());
    }
    let stack = spec.labels.get(STACK).map(String::as_str);
    let after = depends_on::annotation(&spec.task.container.labels, stack.unwrap_or_default());
    if let Some(after) = after {
        all.insert(AFTER.into(), after);
    }
    Ok(all)
}
