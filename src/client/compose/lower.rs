//! Converts the Compose model to host specs: `ContainerSpec`, `NetworkSpec` and `VolumeSpec`.
//!
//! The conversion is pure, and `up`, `run` and cluster deployment all share it.

pub(crate) mod builds;
mod devices;
pub(crate) mod endpoints;
pub mod hooks;
pub(crate) mod mounts;
pub(crate) mod ports;
mod resources;
pub(crate) mod routes;
pub(crate) mod secrets;

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::container::isolation::SecurityModules;
use orc_host::container::system_mounts::SystemMounts;
use orc_host::container::{
    ContainerSpec, EARLY_PROBES_LABEL, LATE_BINDS_LABEL, LogConfig, NamespaceMode, NetworkMode,
    RESERVED_ADDRESSES_LABEL, RestartPolicy, RestartTiming, SCHEDULE_LABEL, Ulimit,
};
use orc_host::image::Healthcheck;
use orc_host::network::{AddressPool, NetworkSpec};
use orc_host::volume::VolumeSpec;
use orc_notation::flags::verbatim::RunFlags;

use crate::model::resources::{Network, Volume};
use crate::model::service::{DeployRestart, Service, Ulimit as Limit};
use crate::model::{Project, Severity, Subject};
use crate::provider::variables;
use crate::state::{digest, labels};

/// The inputs to a container spec that do not come from the service.
pub(crate) struct ReplicaContext<'a> {
    /// The container name.
    pub(crate) name: &'a str,
    /// The replica number.
    pub(crate) number: u64,
    /// `None` if the image is not present yet.
    pub(crate) image_id: Option<&'a str>,
    /// The first container of each service, for sharing namespaces.
    pub(crate) first_container: &'a BTreeMap<String, String>,
}

/// Returns the container spec of one replica.
pub(crate) fn container(
    project: &Project,
    service: &Service,
    replica: &ReplicaContext<'_>,
) -> Result<ContainerSpec> {
    let spec = lower(project, service, replica)
        .map_err(|error| error.within(format!("service {}", service.name)))?;
    let Some(crate::record::Spec::Container(adopted)) = &service.adopted else {
        return Ok(spec);
    };
    let mut adopted = ContainerSpec {
        image: spec.image,
        files: spec.files,
        ..(**adopted).clone()
    };
    adopted
        .labels
        .insert(labels::CONTAINER_NUMBER.into(), replica.number.to_string());
    Ok(adopted)
}

fn lower(
    project: &Project,
    service: &Service,
    replica: &ReplicaContext<'_>,
) -> Result<ContainerSpec> {
    let mut base = base_spec(project, service)?;
    base.mounts.extend(secrets::binds(project, service)?);
    grant_api_socket(service, &mut base);
    let network_mode = network_mode(service, replica)?;
    let publishes = matches!(network_mode, NetworkMode::Networks);
    let (ports, exposed_ports) = match publishes {
        true => (ports::bindings(service)?, ports::exposed(service)?),
        false => Default::default(),
    };
    let mut spec = ContainerSpec {
        labels: container_labels(project, service, replica),
        exposed_ports,
        volumes_from: mounts::volumes_from(service, replica.first_container)?,
        files: secrets::memory_files(project, service)?,
        ports,
        networks: if service.is_on_default_bridge() {
            Vec::from_iter(endpoints::default_bridge_endpoint(
                project,
                service,
                replica.first_container,
            ))
        } else if publishes {
            endpoints::endpoints(project, service, replica.name)?
        } else {
            Vec::new()
        },
        network_mode,
        restart: restart(service)?,
        restart_pace: restart_timing(service),

        ipc: namespace(service.ipc.as_deref(), replica)?,
        pid: namespace(service.pid.as_deref(), replica)?,
        uts: namespace(service.uts.as_deref(), replica)?,
        cgroup: namespace(service.cgroup.as_deref(), replica)?,
        cgroup_parent: service.cgroup_parent.clone(),
        ..base
    };
    spec.security_modules.relabel = mounts::selinux_relabels(service);
    let run_flags = RunFlags {
        attach: [false, true, true],
        volumes: &mounts::short_syntax_mounts(project, service),
        tmpfs: &service.tmpfs,
        security_opt: &service.security_opt,
        ipc: (service.ipc.as_deref().filter(|mode| !mode.contains(':'))).unwrap_or_default(),
    };
    run_flags.record(&mut spec)?;
    Ok(spec)
}

/// Implements `use_api_socket`.
pub(crate) fn grant_api_socket(service: &Service, container: &mut ContainerSpec) {
    container.api_socket = service.use_api_socket;
    if service.use_api_socket && !service.environment.contains_key("DOCKER_HOST") {
        container.env.push(DOCKER_HOST_ENV.into());
    }
}

/// Returns the part of the spec that is the same on a single host and in a cluster. It has no names,
/// networks, ports, secrets or configs.
pub(crate) fn base_spec(project: &Project, service: &Service) -> Result<ContainerSpec> {
    Ok(ContainerSpec {
        image: service.image_name(&project.name),
        platform: service.platform.clone(),
        entrypoint: service.entrypoint.clone(),
        command: service.command.clone().filter(|words| !words.is_empty()),
        env: environment(project, service),
        working_dir: service.working_dir.clone(),
        user: service.user.clone(),
        groups: service.group_add.clone(),
        hostname: service.hostname.clone(),
        domainname: service.domainname.clone(),
        annotations: service.annotations.clone(),
        tty: service.tty,
        open_stdin: service.stdin_open,
        stop_signal: service.stop_signal.clone(),
        stop_timeout: service.stop_grace_period,
        healthcheck: healthcheck(service),
        mounts: mounts::mounts(project, service)?,
        dns: service.dns.clone(),
        dns_search: service.dns_search.clone(),
        dns_options: service.dns_opt.clone(),
        extra_hosts: extra_hosts(service),
        privileged: service.privileged,
        read_only: service.read_only,
        init: service.init.unwrap_or(false),
        cap_add: service.cap_add.clone(),
        cap_drop: service.cap_drop.clone(),
        no_new_privileges: has_security_opt(
            service,
            &["no-new-privileges", "no-new-privileges=true"],
        ),
        seccomp_unconfined: has_security_opt(service, &["seccomp=unconfined"]),
        system_mounts: system_mounts(service),
        seccomp_profile: service.seccomp_profile.clone(),
        resources: resources::resources(service),
        ulimits: ulimits(service),
        sysctls: service.sysctls.clone(),
        devices: devices::device_nodes(service),
        device_requests: devices::requests(service),
        runtime: service
            .runtime
            .clone()
            .filter(|name| !matches!(name.as_str(), "" | "orc")),
        // The planner refuses a service with an invalid mode.
        userns: service
            .userns_mode
            .as_deref()
            .and_then(|mode| mode.parse().ok())
            .unwrap_or_default(),
        security_modules: security_modules(service)?,
        device_rules: service.device_cgroup_rules.clone(),
        shm_bytes: service.shm_size.and_then(resources::positive),
        oom_score_adj: service.oom_score_adj,
        log: log_config(service),
        ..ContainerSpec::default()
    })
}

/// Returns `container_name` if it is set, or else `<project>-<service>-<number>`.
pub(crate) fn container_name(project: &Project, service: &Service, number: u64) -> String {
    match &service.container_name {
        Some(name) => name.clone(),
        None => {
            let separator = service.separator();
            format!(
                "{}{separator}{}{separator}{number}",
                project.name, service.name
            )
        }
    }
}

/// Returns the spec of the network with `key` in the Compose file.
pub(crate) fn network(project: &Project, key: &str, network: &Network) -> Result<NetworkSpec> {
    let mut labels = network.labels.clone();
    labels.extend(owner_labels(project, labels::NETWORK, key, &network.hash));
    let pools = network.ipam.iter().flat_map(|ipam| &ipam.config);
    let ipam = pools
        .map(|pool| {
            let address = |text: &String| -> Result<_> {
                text.parse()
                    .map_err(|_| Error::invalid(format!("invalid IP address `{text}`")))
            };
            Ok(AddressPool {
                subnet: pool.subnet.clone(),
                ip_range: pool.ip_range.clone(),
                gateway: pool.gateway.as_ref().map(address).transpose()?,
                reserved: pool
                    .aux_addresses
                    .iter()
                    .map(|(name, text)| Ok((name.clone(), address(text)?)))
                    .collect::<Result<_>>()?,
            })
        })
        .collect::<Result<_>>()
        .map_err(|error: Error| error.within(format!("network {key}")))?;
    Ok(NetworkSpec {
        name: network.name.clone(),
        driver: match network.driver.as_deref() {
            Some("default") | None => String::new(),
            Some(driver) => driver.to_owned(),
        },
        options: network.driver_opts.clone(),
        labels,
        internal: network.internal,
        attachable: network.attachable,
        ipv6: network.enable_ipv6,
        ipam_options: None,
        ipam,
    })
}

/// Returns the spec of the volume with `key` in the Compose file.
pub fn volume(project: &Project, key: &str, volume: &Volume) -> VolumeSpec {
    let mut labels = volume.labels.clone();
    labels.extend(owner_labels(project, labels::VOLUME, key, &volume.hash));
    VolumeSpec {
        name: volume.name.clone(),
        driver: match volume.driver.as_deref() {
            Some("default") | None => String::new(),
            Some(driver) => driver.to_owned(),
        },
        options: volume.driver_opts.clone(),
        labels,
    }
}

/// Returns the single-host restart policy: from `deploy.restart_policy` if it is set, or else from `restart`.
pub(crate) fn restart(service: &Service) -> Result<RestartPolicy> {
    Ok(match declared_restart(service)? {
        RestartPolicy::Always | RestartPolicy::UnlessStopped if service.schedule.is_some() => {
            RestartPolicy::No
        }
        policy => policy,
    })
}

fn declared_restart(service: &Service) -> Result<RestartPolicy> {
    let Some(policy) = deploy_restart(service) else {
        return orc_notation::restart::parse(service.restart.as_deref().unwrap_or("no"));
    };
    let max_retries = policy.max_attempts;
    Ok(match policy.condition.as_deref() {
        Some("none" | "no") => RestartPolicy::No,
        Some("unless-stopped") => RestartPolicy::UnlessStopped,
        Some("on-failure") => RestartPolicy::OnFailure { max_retries },
        // A job is not restarted after a successful exit.
        _ if service.is_job() => RestartPolicy::OnFailure { max_retries },
        _ => RestartPolicy::Always,
    })
}

pub(crate) fn restart_timing(service: &Service) -> RestartTiming {
    let Some(policy) = deploy_restart(service) else {
        return RestartTiming::default();
    };
    RestartTiming {
        delay: policy.delay,
        window: policy.window,
        max_attempts: policy.max_attempts,
    }
}

fn deploy_restart(service: &Service) -> Option<&DeployRestart> {
    service.deploy.as_ref()?.restart_policy.as_ref()
}

fn owner_labels(project: &Project, kind: &str, key: &str, hash: &str) -> [(String, String); 4] {
    [
        (labels::PROJECT.into(), project.name.clone()),
        (kind.into(), key.into()),
        (labels::CONFIG_HASH.into(), hash.into()),
        (labels::VERSION.into(), env!("CARGO_PKG_VERSION").into()),
    ]
}

fn container_labels(
    project: &Project,
    service: &Service,
    replica: &ReplicaContext<'_>,
) -> BTreeMap<String, String> {
    let files: Vec<_> = project
        .files
        .iter()
        .map(|file| file.display().to_string())
        .collect();
    let depends_on: Vec<_> = service
        .depends_on
        .iter()
        // A scheduled run waits for every dependency in the label, so optional ones are left out.
        .filter(|(_, dependency)| dependency.required || service.schedule.is_none())
        .map(|(name, dependency)| {
            format!(
                "{name}:{}:{}",
                dependency.condition.as_str(),
                dependency.restart
            )
        })
        .collect();
    let mut labels_map = service.labels.clone();
    labels_map.extend(
        service
            .identity_label()
            .map(|value| (orc_identity::LABEL.into(), value)),
    );
    if project.findings.iter().any(|finding| {
        finding.severity == Severity::MissingAtStart
            && matches!(&finding.subject, Subject::Service(name) if *name == service.name)
    }) {
        labels_map.insert(LATE_BINDS_LABEL.into(), String::new());
    }
    if !project.as_docker {
        labels_map.insert(EARLY_PROBES_LABEL.into(), String::new());
    }
    labels_map.extend([
        (labels::PROJECT.into(), project.name.clone()),
        (labels::SERVICE.into(), service.name.clone()),
        (labels::CONTAINER_NUMBER.into(), replica.number.to_string()),
        (labels::ONE_OFF.into(), "False".into()),
        (labels::CONFIG_HASH.into(), service.hash.clone()),
        (
            labels::WORKING_DIR.into(),
            project.working_dir.display().to_string(),
        ),
        (labels::CONFIG_FILES.into(), files.join(",")),
        (labels::DEPENDS_ON.into(), depends_on.join(",")),
        (labels::VERSION.into(), env!("CARGO_PKG_VERSION").into()),
    ]);
    if let Some(schedule) = &service.schedule {
        labels_map.insert(SCHEDULE_LABEL.into(), schedule.label());
    }
    let reserved: Vec<String> = project
        .services
        .values()
        .chain(project.disabled.values())
        .flat_map(Service::static_addresses)
        .filter(|(network, _)| service.networks.contains_key(*network))
        .map(|(_, address)| address.to_string())
        .collect();
    if !reserved.is_empty() {
        labels_map.insert(RESERVED_ADDRESSES_LABEL.into(), reserved.join(","));
    }
    if let Some(id) = replica.image_id {
        labels_map.insert(labels::IMAGE.into(), id.into());
    }
    let inputs = match variables::all_resolved(project, service) {
        true => variables::inputs_digest(project, service),
        // Forces the container to be recreated once the inputs are known.
        false => UNKNOWN_INPUTS.into(),
    };
    if !inputs.is_empty() {
        labels_map.insert(labels::INPUTS.into(), inputs);
    }
    labels_map
}

/// Sets each service's `inputs_digest` from the content that its config hash does not cover: secrets, configs
/// and the seccomp profile.
pub fn set_input_digests(project: &mut Project) {
    let completed: Vec<(String, String)> = project
        .services
        .values()
        .chain(project.disabled.values())
        .filter_map(|service| {
            let contents = secrets::digests(project, service);
            let profile = &service.seccomp_profile;
            let has_no_inputs = contents.is_empty() && profile.is_none();
            let compute_digest = || match profile {
                Some(profile) => digest::sha256_hex(&format!("{contents:?} {profile}")),
                None => digest::sha256_hex(&format!("{contents:?}")),
            };
            (!has_no_inputs).then(|| (service.name.clone(), compute_digest()))
        })
        .collect();
    for (name, inputs) in completed {
        let service = match project.services.contains_key(&name) {
            true => project.services.get_mut(&name),
            false => project.disabled.get_mut(&name),
        };
        if let Some(service) = service {
            service.inputs_digest = inputs;
        }
    }
}

/// Placeholder for the inputs digest of a container created before its inputs were known.
const UNKNOWN_INPUTS: &str = "unknown";

/// Set for a service with `use_api_socket`, unless it defines `DOCKER_HOST` itself.
const DOCKER_HOST_ENV: &str = "DOCKER_HOST=unix:///var/run/docker.sock";

/// The service's environment, overridden by variables from providers and models.
fn environment(project: &Project, service: &Service) -> Vec<String> {
    let injected = variables::variables_for(project, service);
    let mut all: Vec<String> = service
        .environment
        .iter()
        .filter(|(name, _)| !injected.contains_key(*name))
        .map(|(name, value)| match value {
            Some(value) => format!("{name}={value}"),
            None => name.clone(),
        })
        .collect();
    all.extend(
        injected
            .iter()
            .map(|(name, value)| format!("{name}={value}")),
    );
    all
}

fn healthcheck(service: &Service) -> Option<Healthcheck> {
    let check = service.healthcheck.as_ref()?;
    let test = match check.disable {
        true => vec!["NONE".to_owned()],
        false => check.test.clone(),
    };
    Some(Healthcheck {
        test,
        interval: check.interval,
        timeout: check.timeout,
        start_period: check.start_period,
        start_interval: check.start_interval,
        retries: check.retries,
    })
}

fn network_mode(service: &Service, replica: &ReplicaContext<'_>) -> Result<NetworkMode> {
    Ok(match service.network_mode.as_deref() {
        None => NetworkMode::Networks,
        Some("none") => NetworkMode::None,
        Some("host") => NetworkMode::Host,
        Some(mode) => {
            shared_container(mode, replica)?.map_or(NetworkMode::Networks, NetworkMode::Container)
        }
    })
}

fn namespace(mode: Option<&str>, replica: &ReplicaContext<'_>) -> Result<NamespaceMode> {
    Ok(match mode {
        None | Some("" | "private" | "shareable" | "none") => NamespaceMode::Private,
        Some("host") => NamespaceMode::Host,
        Some(mode) => match shared_container(mode, replica)? {
            Some(container) => NamespaceMode::Container(container),
            None => {
                return Err(Error::unsupported(format!(
                    "unsupported namespace mode `{mode}`"
                )));
            }
        },
    })
}

/// Resolves `service:x` or `container:x` to a container name. Returns `None` for other modes.
fn shared_container(mode: &str, replica: &ReplicaContext<'_>) -> Result<Option<String>> {
    if let Some(container) = mode.strip_prefix("container:") {
        return Ok(Some(container.to_owned()));
    }
    let Some(service) = mode.strip_prefix("service:") else {
        return Ok(None);
    };
    match replica.first_container.get(service) {
        Some(container) => Ok(Some(container.clone())),
        None => Err(Error::not_found(format!(
            "service {service} has no container"
        ))),
    }
}

/// Returns the host-level name of the network with `key`.
pub(crate) fn network_name(project: &Project, key: &str) -> String {
    match project.networks.get(key) {
        Some(network) => network.name.clone(),
        None => format!("{}_{key}", project.name),
    }
}

fn extra_hosts(service: &Service) -> Vec<(String, String)> {
    service
        .extra_hosts
        .iter()
        .filter_map(|line| line.split_once('='))
        .map(|(name, address)| (name.to_owned(), address.to_owned()))
        .collect()
}

fn system_mounts(service: &Service) -> SystemMounts {
    let unconfined = has_security_opt(service, &["systempaths=unconfined"]).then(Vec::new);
    SystemMounts {
        masked_paths: unconfined.clone(),
        readonly_paths: unconfined,
        no_shm: service.ipc.as_deref() == Some("none"),
        ..SystemMounts::default()
    }
}

fn security_modules(service: &Service) -> Result<SecurityModules> {
    Ok(orc_notation::flags::limits::security_options(
        &service.security_opt,
        &|_| Ok(String::new()),
    )?
    .modules)
}

fn has_security_opt(service: &Service, wanted: &[&str]) -> bool {
    service
        .security_opt
        .iter()
        .any(|option| wanted.contains(&option.replacen(':', "=", 1).as_str()))
}

fn ulimits(service: &Service) -> Vec<Ulimit> {
    convert_ulimits(&service.ulimits)
}

fn convert_ulimits(limits: &BTreeMap<String, Limit>) -> Vec<Ulimit> {
    limits
        .iter()
        .map(|(name, limit)| {
            let (soft, hard) = match *limit {
                Limit::Single(both) => (both, both),
                Limit::Pair { soft, hard } => (soft, hard),
            };
            Ulimit {
                name: name.clone(),
                soft,
                hard,
            }
        })
        .collect()
}

/// An unsupported driver is replaced with the default; `support.rs` warns about it.
fn log_config(service: &Service) -> LogConfig {
    let Some(logging) = &service.logging else {
        return LogConfig::default();
    };
    let driver = logging.driver.as_deref().unwrap_or_default();
    if !has_log_driver(driver) {
        return LogConfig::default();
    }
    LogConfig {
        driver: driver.into(),
        options: logging.options.clone(),
    }
}

pub(crate) fn has_log_driver(name: &str) -> bool {
    name.is_empty() || orc_notation::log_options::DRIVERS.contains(&name)
}
