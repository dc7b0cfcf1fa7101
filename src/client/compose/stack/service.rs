//! Converts a Compose service to a cluster service spec. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use orc_base::{Error, Result};
use orc_host::container::isolation::UserNamespace;
use orc_host::container::{
    ContainerSpec, Mount, NamespaceMode, NetworkMode, Resources, RestartPolicy, capabilities,
};
use orc_host::exec::ExecSpec;
use orc_host::ingress::settings::{ROUTE, secret_names};
use orc_host::network::EndpointSpec;
use orc_host::swarm::claims::CLAIM_DRIVER;
use orc_host::swarm::{
    COMPOSE, Hooks, STACK, STACK_IMAGE, ServiceMode, ServiceSpec, SourceFile, SourceKind, TaskSpec,
    autoscale,
};
use orc_host::volume::is_data_path;

use crate::lower::{self, secrets};
use crate::model::service::{DeployLimits, Hook, Service};
use crate::model::{Project, Severity, Subject};
use crate::plan::rolling;
use crate::record::{data, paths};
use crate::stack::contents::LocalFile;
use crate::stack::model::{Semantics, Stack};
use crate::stack::{ports, resolution, sidecars};
use crate::state::labels;

/// The cluster names of a stack's secrets, configs and uploaded files.
#[derive(Debug, Default)]
pub(super) struct SourceNames {
    /// By kind and key in the Compose file.
    pub(super) named: BTreeMap<(SourceKind, String), String>,
    /// By bind mount source.
    pub(super) files: BTreeMap<PathBuf, (String, LocalFile)>,
}

/// `image` overrides the image reference from the file.
pub(super) fn lower_service(
    project: &Project,
    service: &Service,
    sources: &SourceNames,
    image: Option<&str>,
    stack: &mut Stack,
) -> Result<ServiceSpec> {
    if let Some(crate::record::Spec::Service(adopted)) = &service.adopted {
        let mut spec = (**adopted).clone();
        // They are services of the project too.
        spec.task.sidecars.clear();
        if let ServiceMode::Replicated(count) = &mut spec.mode {
            *count = service.replicas();
        }
        return Ok(spec);
    }
    if stack.semantics == Semantics::Compose {
        check_like_a_host(project, service)?;
    }
    let image_name = service.image_name(&project.name);
    let mut ports = ports::published(service, stack.semantics, &mut |key, text| {
        stack.warn(&service.name, key, text);
    })?;
    // The loader has already warned that the ports are ignored.
    if stack.semantics == Semantics::Compose
        && matches!(service.network_mode.as_deref(), Some("host" | "none"))
    {
        ports.clear();
    }
    let mut task = task_spec(project, service, sources, stack)?;
    if let Some(image) = image {
        task.container.image = image.to_owned();
    }
    let deploy = service.deploy.clone().unwrap_or_default();
    let mut labels = deploy.labels;
    if let Some(settings) = &service.autoscale {
        let settings = settings.as_object().ok_or_else(|| {
            Error::invalid(format!(
                "service {}: x-orc-autoscale must be a mapping, such as {{max: 5}}",
                service.name
            ))
        })?;
        labels.extend(settings.iter().map(|(key, value)| {
            let value = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            (format!("{}{key}", autoscale::LABEL_PREFIX), value)
        }));
    }
    let declared = lower::routes::routes(project, service)?;
    if !declared.is_empty() {
        sidecars::check_routes(project, service, &declared, stack)?;
        let mut routes = service.route.clone().unwrap_or_default();
        for key in secret_names(&mut routes) {
            let name = sources.named.get(&(SourceKind::Secret, key.clone()));
            *key = name.cloned().unwrap_or_default();
        }
        labels.insert(ROUTE.to_owned(), routes.to_string());
    }
    if let Some(schedule) = &service.schedule {
        if sidecars::main(project, service).name != service.name {
            return Err(Error::unsupported(
                "x-orc-schedule: on a cluster, a scheduled service cannot share the network of another service",
            ));
        }
        labels.insert(
            orc_host::container::SCHEDULE_LABEL.to_owned(),
            schedule.label(),
        );
    }
    labels.insert(STACK.to_owned(), project.name.clone());
    labels.insert(STACK_IMAGE.to_owned(), image_name);
    if stack.semantics == Semantics::Compose {
        labels.insert(COMPOSE.to_owned(), "true".to_owned());
    }
    Ok(ServiceSpec {
        name: format!("{}_{}", project.name, service.name),
        labels,
        mode: mode(project, service),
        update: deploy
            .update_config
            .map(|config| rolling::policy(&config, false))
            .transpose()?,
        rollback: deploy
            .rollback_config
            .map(|config| rolling::policy(&config, true))
            .transpose()?,
        ports,
        resolution: resolution::endpoint_mode(project, service, stack.semantics),
        task,
    })
}

fn mode(project: &Project, service: &Service) -> ServiceMode {
    let count = service.replicas();
    match service.mode() {
        "global" => ServiceMode::Global,
        "global-job" => ServiceMode::GlobalJob,
        _ if project.runs_to_completion(service) => ServiceMode::ReplicatedJob {
            concurrent: count,
            completions: count,
        },
        _ => ServiceMode::Replicated(count),
    }
}

fn task_spec(
    project: &Project,
    service: &Service,
    sources: &SourceNames,
    stack: &mut Stack,
) -> Result<TaskSpec> {
    let mut container = lower::base_spec(project, service)?;
    // The calling user is unknown on the nodes, unless the file gives the UID.
    if matches!(container.userns, UserNamespace::KeepId(keep) if keep.host_uid.is_none()) {
        container.userns = UserNamespace::Auto;
        if stack.semantics == Semantics::Compose {
            stack.warn(
                &service.name,
                "userns_mode",
                "keep-id acts as auto: the nodes do not know the calling user",
            );
        }
    }
    apply_namespaces(project, service, &mut container)?;
    warn_about_ignored(service, stack);
    container.restart =
        if stack.semantics == Semantics::Swarm && restarts_by_default(project, service) {
            RestartPolicy::OnFailure { max_retries: None }
        } else {
            lower::restart(service)?
        };
    container.restart_pace = lower::restart_timing(service);
    container.labels = container_labels(project, service)?;
    container.networks = endpoints(project, service, stack);
    predefined_networks(&mut container)?;
    if stack.semantics == Semantics::Compose {
        lower::grant_api_socket(service, &mut container);
        container.security_modules.relabel = lower::mounts::selinux_relabels(service);
    } else if container.hostname.is_none() && container.domainname.take().is_some() {
        stack.warn(
            &service.name,
            "domainname",
            "ignored: it requires a `hostname`",
        );
    }
    let (secrets, mut configs) = secrets_and_configs(project, service, sources)?;
    container.mounts = mounts(
        project,
        service,
        &mut configs,
        sources,
        stack,
        container.mounts,
    );
    let deploy = service.deploy.as_ref();
    let placement = deploy.and_then(|deploy| deploy.placement.clone());
    let placement = placement.unwrap_or_default();
    let spread = placement.preferences.into_iter();
    Ok(TaskSpec {
        container,
        secrets,
        configs,
        reservation: reservation(service),
        constraints: placement.constraints,
        spread: spread.filter_map(|item| item.spread).collect(),
        max_per_node: placement.max_replicas_per_node.unwrap_or(0),
        hooks: hooks(project, service),
        ..TaskSpec::default()
    })
}

fn hooks(project: &Project, service: &Service) -> Hooks {
    let processes = |hooks: &[Hook]| -> Vec<ExecSpec> {
        let hooks = hooks.iter();
        hooks
            .map(|hook| lower::hooks::exec_spec(project, hook))
            .collect()
    };
    Hooks {
        post_start: processes(&service.post_start),
        pre_stop: processes(&service.pre_stop),
    }
}

/// Sets the namespaces that a container shares with its node or with other containers of its task.
fn apply_namespaces(
    project: &Project,
    service: &Service,
    container: &mut ContainerSpec,
) -> Result<()> {
    let main = || format!("{}_{}", project.name, sidecars::main(project, service).name);
    let is_same_task = |mode: &str| sidecars::is_in_same_task(project, service, mode);
    container.network_mode = match service.network_mode.as_deref() {
        Some("host") => NetworkMode::Host,
        Some("none") => NetworkMode::None,
        Some(mode) if is_same_task(mode) => NetworkMode::Container(main()),
        Some(mode) if mode.contains(':') => return Err(cannot_share("network_mode", mode)),
        _ => NetworkMode::Networks,
    };
    for (key, mode, namespace) in [
        ("ipc", &service.ipc, &mut container.ipc),
        ("pid", &service.pid, &mut container.pid),
        ("uts", &service.uts, &mut container.uts),
        ("cgroup", &service.cgroup, &mut container.cgroup),
    ] {
        match mode.as_deref() {
            Some("host") => *namespace = NamespaceMode::Host,
            Some(mode) if key == "pid" && is_same_task(mode) => {
                *namespace = NamespaceMode::Container(main());
            }
            // The containers of a task always share these namespaces.
            Some(mode) if matches!(key, "ipc" | "uts") && is_same_task(mode) => {}
            Some(mode) if mode.contains(':') => return Err(cannot_share(key, mode)),
            _ => {}
        }
    }
    match service.volumes_from.first() {
        Some(from) => Err(cannot_share("volumes_from", from)),
        None => Ok(()),
    }
}

/// Warns about attributes that have no effect on a cluster.
fn warn_about_ignored(service: &Service, stack: &mut Stack) {
    for (key, is_set, reason) in [
        (
            "cgroup_parent",
            service.cgroup_parent.is_some(),
            "the node chooses the cgroup",
        ),
        (
            "use_api_socket",
            service.use_api_socket && stack.semantics == Semantics::Swarm,
            "the engine API socket is not available to cluster tasks",
        ),
        (
            "pre_start",
            !service.pre_start.is_empty(),
            "pre_start hooks do not run on a cluster: define a separate service and wait for it to complete with `depends_on`",
        ),
    ] {
        if is_set {
            stack.warn(&service.name, key, &format!("ignored: {reason}"));
        }
    }
}

fn cannot_share(key: &str, target: &str) -> Error {
    Error::unsupported(format!(
        "{key}: `{target}`: cluster tasks may run on different nodes and cannot share resources; use `network_mode: service:…` to run a service in the tasks of another"
    ))
}

/// Whether a stack restarts the service after a failure, although the file does not ask for that.
pub fn restarts_by_default(project: &Project, service: &Service) -> bool {
    service.restart.is_none()
        && service
            .deploy
            .as_ref()
            .is_none_or(|deploy| deploy.restart_policy.is_none())
        && service.schedule.is_none()
        && (service.is_job() || !project.runs_to_completion(service))
}

/// Returns the labels from the file, plus those that identify the stack's containers on each node. The
/// Compose project labels are left out, so that a node does not mistake the tasks for a local project.
fn container_labels(project: &Project, service: &Service) -> Result<BTreeMap<String, String>> {
    let mut labels_map = service.labels.clone();
    labels_map.extend(
        service
            .identity_label()
            .map(|value| (orc_identity::LABEL.into(), value)),
    );
    // The jobs of `run` and `pre_start` have different names but keep the service's identity.
    if let Some(mut identity) = orc_identity::Settings::from_labels(&labels_map)? {
        identity
            .service
            .get_or_insert_with(|| orc_base::name::rfc1035_label(&service.name));
        labels_map.insert(orc_identity::LABEL.into(), identity.label());
    }
    labels_map.insert(STACK.to_owned(), project.name.clone());
    let depends_on = sidecars::task_dependencies(project, service)?.into_iter();
    let depends_on = depends_on.map(|(name, dependency)| {
        let condition = dependency.condition.as_str();
        format!("{name}:{condition}:{}", dependency.restart)
    });
    let depends_on: Vec<String> = depends_on.collect();
    if !depends_on.is_empty() {
        labels_map.insert(labels::DEPENDS_ON.into(), depends_on.join(","));
    }
    Ok(labels_map)
}

/// Returns the service's network attachments, with their aliases.
fn endpoints(project: &Project, service: &Service, stack: &mut Stack) -> Vec<EndpointSpec> {
    let aliased = service.links.iter().any(|link| link.contains(':'));
    let is_compose = stack.semantics == Semantics::Compose;
    if !is_compose && (aliased || !service.external_links.is_empty()) {
        let text = "link aliases and external links are ignored: services resolve by their names and network aliases";
        stack.warn(&service.name, "links", text);
    }
    let endpoint = |(key, options): (&String, &Option<crate::model::service::ServiceNetwork>)| {
        let mut aliases: BTreeSet<String> = service.container_name.iter().cloned().collect();
        // The Kubernetes Service is named with the nearest valid DNS label, so the original name needs an
        // alias.
        if service.name.contains(['_', '.'])
            || service
                .name
                .starts_with(|first: char| first.is_ascii_digit())
        {
            aliases.insert(service.name.clone());
        }
        aliases.extend(options.iter().flat_map(|options| options.aliases.clone()));
        let mut links = Vec::new();
        if is_compose {
            links = lower::endpoints::links(project, service, key);
            // As an alias, the hostname resolves to an address that survives updates.
            aliases.extend(
                service
                    .hostname
                    .clone()
                    .filter(|name| !name.is_empty() && !name.contains("{{")),
            );
        }
        EndpointSpec {
            links,
            network: lower::network_name(project, key),
            aliases: aliases.into_iter().collect(),
            ..EndpointSpec::default()
        }
    };
    let static_addresses = service.networks.values().flatten();
    let static_addresses = static_addresses
        .filter(|endpoint| endpoint.ipv4_address.is_some() || endpoint.ipv6_address.is_some())
        .count();
    if static_addresses > 0 {
        let text = "static addresses are ignored: the cluster assigns an address to each task";
        stack.warn(&service.name, "networks", text);
    }
    service.networks.iter().map(endpoint).collect()
}

/// Stacks reference `host` and `bridge` as external networks. `bridge` is dropped, because every task already
/// has that connectivity.
fn predefined_networks(container: &mut ContainerSpec) -> Result<()> {
    container
        .networks
        .retain(|endpoint| endpoint.network != "bridge");
    if container
        .networks
        .iter()
        .any(|endpoint| endpoint.network == "host")
    {
        if container.networks.len() > 1 {
            return Err(Error::invalid(
                "networks: the host network cannot be combined with other networks",
            ));
        }
        container.networks.clear();
        container.network_mode = NetworkMode::Host;
    }
    Ok(())
}

fn secrets_and_configs(
    project: &Project,
    service: &Service,
    sources: &SourceNames,
) -> Result<(Vec<SourceFile>, Vec<SourceFile>)> {
    let (mut secrets, mut configs) = (Vec::new(), Vec::new());
    for mount in secrets::secret_mounts(project, service)? {
        let (kind, all) = match mount.is_secret {
            true => (SourceKind::Secret, &mut secrets),
            false => (SourceKind::Config, &mut configs),
        };
        let name = sources.named.get(&(kind, mount.key.to_owned()));
        all.push(SourceFile {
            source: name.cloned().unwrap_or_default(),
            target: mount.target,
            uid: mount.uid,
            gid: mount.gid,
            mode: mount.mode,
        });
    }
    Ok((secrets, configs))
}

/// Returns the mounts. Volumes are local to each node, and small project files are uploaded as configs.
fn mounts(
    project: &Project,
    service: &Service,
    configs: &mut Vec<SourceFile>,
    sources: &SourceNames,
    stack: &mut Stack,
    all: Vec<Mount>,
) -> Vec<Mount> {
    let volumes: BTreeMap<&str, (&String, _)> = project
        .volumes
        .iter()
        .map(|(key, volume)| (volume.name.as_str(), (key, volume)))
        .collect();
    let mut kept = Vec::new();
    for mut mount in all {
        match &mut mount {
            Mount::Bind {
                source,
                target,
                read_only: true,
                ..
            } if sources.files.contains_key(source) => {
                let (name, file) = &sources.files[source];
                configs.push(SourceFile {
                    source: name.clone(),
                    target: target.clone(),
                    uid: file.uid,
                    gid: file.gid,
                    mode: file.mode,
                });
                let text = format!(
                    "{} is uploaded with its current content: redeploy after changing it",
                    source.display()
                );
                stack.warn_multi_node(&service.name, "volumes", &text);
                continue;
            }
            // `up` reports the node to which it ties the service.
            Mount::Bind {
                source, read_only, ..
            } if stack.semantics == Semantics::Compose
                && (data::is_shared(service, source) || !*read_only && is_data_path(source)) => {}
            Mount::Bind { source, .. } => {
                let text = format!(
                    "bind source {} refers to a path on whichever node runs the task",
                    source.display()
                );
                stack.warn_multi_node(&service.name, "volumes", &text);
            }
            Mount::Volume {
                name,
                labels,
                driver,
                options,
                ..
            } if !name.is_empty() => {
                if let Some((key, volume)) = volumes.get(name.as_str()) {
                    labels.extend(volume.labels.clone());
                    labels.insert(labels::PROJECT.into(), project.name.clone());
                    labels.insert(labels::VOLUME.into(), (*key).clone());
                    let named = volume.driver.as_deref().filter(|name| *name != "default");
                    *driver = orc_host::volume::plugin_name(named.unwrap_or_default()).to_owned();
                    options.extend(volume.driver_opts.clone());
                    if let Some(storage) = &volume.storage {
                        (*driver, *options) = (CLAIM_DRIVER.to_owned(), storage.clone());
                    }
                }
            }
            _ => {}
        }
        kept.push(mount);
    }
    kept
}

/// Returns the resources reserved for each task.
fn reservation(service: &Service) -> Resources {
    let deploy = service
        .deploy
        .as_ref()
        .and_then(|item| item.resources.as_ref());
    let reservations = deploy.and_then(|resources| resources.reservations.clone());
    let DeployLimits { cpus, memory, .. } = reservations.unwrap_or_default();
    let nanos = cpus.filter(|cpus| *cpus > 0.0);
    Resources {
        nano_cpus: nanos.map(|cpus| (cpus * 1e9).round() as u64),
        memory_bytes: memory
            .or(service.mem_reservation)
            .and_then(|bytes| u64::try_from(bytes).ok())
            .filter(|bytes| *bytes > 0),
        ..Resources::default()
    }
}

/// A host refuses these before it stops a container. A node would find them only after the old task has ended.
fn check_like_a_host(project: &Project, service: &Service) -> Result<()> {
    for name in service
        .cap_add
        .iter()
        .chain(&service.cap_drop)
        .filter(|name| !name.eq_ignore_ascii_case("ALL"))
    {
        capabilities::number(name)
            .map_err(|error| error.within(format!("services.{}", service.name)))?;
    }
    let missing = project.findings.iter().filter(|finding| {
        finding.subject == Subject::Service(service.name.clone())
            && (finding.severity == Severity::Missing || finding.severity == Severity::MissingAtStart && !project.as_docker)
            // An absolute path is one of the node.
            && paths::binds(project, service).any(|(path, _)| finding.text.contains(&*path.to_string_lossy()))
    });
    Error::all(missing.map(|finding| Error::invalid(&finding.text)))
}
