//! `compose run`: plans a one-off container of a service.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::container::{ContainerSpec, Mount, RestartPolicy};
use orc_host::network::{EndpointSpec, PortBinding};
use serde::{Deserialize, Serialize};

use crate::load::budget::Budget;
use crate::load::dotenv::{self, Grammar};
use crate::lower::{self, ReplicaContext};
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::prerequisites::one_off_prerequisites;
use crate::plan::resources::uses_volume;
use crate::plan::{BuildPolicy, Plan, PullPolicy, Up, hooks};
use crate::state::labels;
use crate::state::observe::Observed;
use crate::yaml::source::Source;

/// Options of `run`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct RunOptions {
    /// Overrides the service's command, unless empty.
    pub command: Vec<String>,
    /// `--entrypoint`, split into words.
    pub entrypoint: Option<Vec<String>>,
    /// `NAME=value`, as [`environment`] returns it.
    pub environment: Vec<String>,
    /// `-v`.
    pub mounts: Vec<Mount>,
    /// `-p`.
    pub ports: Vec<PortBinding>,
    /// `--service-ports`.
    pub service_ports: bool,
    /// `--use-aliases`.
    pub use_aliases: bool,
    /// `-u`.
    pub user: Option<String>,
    /// `-w`.
    pub working_dir: Option<String>,
    /// `--name`.
    pub name: Option<String>,
    /// `-l`: `key=value`.
    pub labels: Vec<String>,
    /// `--cap-add`.
    pub cap_add: Vec<String>,
    /// `--cap-drop`.
    pub cap_drop: Vec<String>,
    /// Allocate a TTY. `None` uses the service's setting.
    pub tty: Option<bool>,
    /// Keep standard input open.
    pub interactive: bool,
    /// `--rm`.
    pub remove: bool,
    /// Do not start the service's dependencies.
    pub no_deps: bool,
    /// `--remove-orphans`.
    pub remove_orphans: bool,
    /// `--pull`.
    pub pull: Option<PullPolicy>,
    /// `--build`.
    pub build: BuildPolicy,
}

impl RunOptions {
    /// The services that running `service` involves.
    pub fn scope(&self, service: &str) -> Up {
        Up {
            services: vec![service.to_owned()],
            no_deps: self.no_deps,
            ..Up::default()
        }
    }
}

/// The work of `run`: execute `plan`, then create, attach to and start the container.
#[derive(Debug, Clone, PartialEq)]
pub struct OneOff {
    /// Creates the prerequisites: networks, volumes, the image and dependencies.
    pub plan: Plan,
    /// The container name, such as `demo-web-run-0123456789ab`.
    pub name: String,
    pub spec: ContainerSpec,
    /// The `post_start` hooks, to run once it has started.
    pub hooks: Plan,
}

/// Merges the `-e` variables on top of those from `--env-from-file`. `files` holds names and contents in
/// `.env` syntax. A name without a value inherits the project's variable, or is dropped if that is unset.
pub fn environment(
    project: &Project,
    flags: &[String],
    files: &[(String, String)],
) -> Result<Vec<String>> {
    let mut variables = BTreeMap::new();
    for (name, text) in files {
        let (source, mut budget) = (Source::new(name, text), Budget::default());
        let outer = &project.environment;
        variables.extend(dotenv::parse(
            &source,
            Grammar::Compose,
            outer,
            &mut budget,
        )?);
    }
    for flag in flags {
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (
                flag.as_str(),
                project.environment.get(flag).map(String::as_str),
            ),
        };
        if name.is_empty() {
            return Err(Error::invalid(format!(
                "invalid variable `{flag}`: the name is empty"
            )));
        }
        variables.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }
    let lines = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    Ok(lines.collect())
}

/// Prepares a one-off container of `service`. `slug` is twelve random hexadecimal digits.
pub fn one_off(
    project: &Project,
    observed: &Observed,
    service: &str,
    options: &RunOptions,
    slug: &str,
) -> Result<OneOff> {
    let Some(service) = project.service(service) else {
        return Err(project.no_such_service(service));
    };
    if let Some(provider) = &service.provider {
        return Err(Error::invalid(format!(
            "cannot run a command in service {}: it is managed by provider {} and has no containers",
            service.name, provider.program
        )));
    }
    let up = Up {
        no_deps: options.no_deps,
        remove_orphans: options.remove_orphans,
        pull: options.pull,
        build: options.build,
        rerun_completed: project.as_docker,
        ..Up::default()
    };
    let (plan, first_container) = one_off_prerequisites(project, observed, service, &up)?;
    let name = match &options.name {
        Some(name) => name.clone(),
        None => {
            let separator = service.separator();
            format!(
                "{}{separator}{}{separator}run{separator}{slug}",
                project.name, service.name
            )
        }
    };
    let image = observed.image_of(project, service);
    let mut spec = lower::container(
        project,
        service,
        &ReplicaContext {
            name: &name,
            number: 1,
            image_id: image.map(|image| image.id.as_str()),
            first_container: &first_container,
        },
    )?;
    lower::mounts::create_missing_files(project, service, &mut spec.mounts);
    let endpoints = spec.networks.clone();
    apply_options(
        &mut spec,
        service,
        &with_project_volumes(project, service, options),
    );
    let replicas = observed.service_containers(&service.name);
    if project.as_docker && !replicas.iter().any(|replica| replica.state.is_active()) {
        // No replica holds the static addresses, so the container gets them, as in Compose.
        for (endpoint, declared) in spec.networks.iter_mut().zip(endpoints) {
            *endpoint = EndpointSpec {
                aliases: std::mem::take(&mut endpoint.aliases),
                ..declared
            };
        }
    }
    spec.labels.remove(orc_host::container::SCHEDULE_LABEL);
    spec.labels.remove(labels::CONTAINER_NUMBER);
    spec.labels.insert(labels::ONE_OFF.into(), "True".into());
    spec.labels.insert(labels::SLUG.into(), slug.into());
    let hooks = hooks::plan_for_one_off(project, service, &name);
    Ok(OneOff {
        plan,
        name,
        spec,
        hooks,
    })
}

/// `-v KEY:PATH` means the project's volume, if the service or one of its dependencies uses it.
fn with_project_volumes(project: &Project, service: &Service, options: &RunOptions) -> RunOptions {
    let services = project.with_dependencies(&[service.name.clone()].into());
    let mut options = options.clone();
    for mount in &mut options.mounts {
        if let Mount::Volume { name, .. } = mount
            && let Some(volume) = project.volumes.get(name.as_str())
            && uses_volume(project, &services, name)
        {
            name.clone_from(&volume.name);
        }
    }
    options
}

/// Applies the command-line options on top of the service's settings.
pub(crate) fn apply_options(spec: &mut ContainerSpec, service: &Service, options: &RunOptions) {
    if let Some(entrypoint) = &options.entrypoint {
        spec.entrypoint = Some(entrypoint.clone());
        spec.command = None;
    }
    if !options.command.is_empty() {
        spec.command = Some(options.command.clone());
    }
    for line in &options.environment {
        let key = line.split('=').next().unwrap_or_default();
        spec.env
            .retain(|other| other.split('=').next() != Some(key));
        spec.env.push(line.clone());
    }
    for mount in &options.mounts {
        spec.mounts.retain(|other| other.target() != mount.target());
        spec.mounts.push(mount.clone());
    }
    if !options.service_ports {
        spec.ports.clear();
    }
    spec.ports.extend(options.ports.iter().cloned());
    for endpoint in &mut spec.networks {
        if !options.use_aliases {
            endpoint.aliases.clear();
        }
        // Static addresses belong to the service's own container.
        endpoint.ipv4 = None;
        endpoint.ipv6 = None;
        endpoint.link_local.clear();
        endpoint.mac = None;
    }
    for line in &options.labels {
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        spec.labels.insert(key.into(), value.into());
    }
    spec.user = options.user.clone().or_else(|| spec.user.take());
    spec.working_dir = options
        .working_dir
        .clone()
        .or_else(|| spec.working_dir.take());
    spec.cap_drop
        .retain(|capability| !options.cap_add.contains(capability));
    spec.cap_add
        .retain(|capability| !options.cap_drop.contains(capability));
    spec.cap_add.extend(options.cap_add.iter().cloned());
    spec.cap_drop.extend(options.cap_drop.iter().cloned());
    spec.tty = options.tty.unwrap_or(service.tty);
    spec.open_stdin = options.interactive;
    spec.stdin_once = options.interactive;
    spec.auto_remove = options.remove;
    spec.restart = RestartPolicy::No;
}

/// The same as [`OneOff::hooks`], for a container that exists.
pub fn hooks(project: &Project, service: &str, container: &str) -> Result<Plan> {
    let service = project
        .service(service)
        .ok_or_else(|| project.no_such_service(service))?;
    Ok(hooks::plan_for_one_off(project, service, container))
}
