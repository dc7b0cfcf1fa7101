//! Converts a project to a [`Stack`] of cluster specs. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::{Error, Result};
use orc_host::container::Content;
use orc_host::network::NetworkSpec;
use orc_host::network::cluster::OVERLAY;
use orc_host::swarm::{
    STACK, ServiceSpec, Sidecar, SourceKind, SourceSpec, TaskSpec, is_template_driver,
};

use crate::model::resources::FileSource;
use crate::model::{Project, Severity, Subject};
use crate::plan::preflight::mounts_volume;
use crate::stack::contents::Contents;
use crate::stack::model::{Semantics, Stack, StackSource};
use crate::stack::service::{SourceNames, lower_service};
use crate::stack::{differences, position, sidecars};

/// The inputs that do not come from the Compose files.
#[derive(Debug, Clone, Copy)]
pub struct LowerInputs<'a> {
    /// The contents of secrets, configs and bind-mounted files.
    pub contents: &'a Contents,
    /// The image references that nodes pull, by service, where they differ from those in the file.
    pub images: &'a BTreeMap<String, String>,
    pub semantics: Semantics,
}

/// Converts the enabled services. Everything that cannot be deployed is reported in one `Unsupported` or
/// `Invalid` error.
pub fn lower(project: &Project, inputs: LowerInputs<'_>) -> Result<Stack> {
    let mut stack = Stack {
        name: project.name.clone(),
        semantics: inputs.semantics,
        ..Stack::default()
    };
    let mut errors = apply_findings(project, &mut stack);
    errors.extend(underlay_networks(project));
    if inputs.semantics == Semantics::Compose {
        errors.extend(isolating_networks(project));
    }
    let sources = add_sources(project, inputs.contents, &mut stack)?;
    add_networks(project, &mut stack);
    let mut sidecar_specs = Vec::new();
    let is_compose = inputs.semantics == Semantics::Compose;
    // Provider services are set up before the deployment.
    for member in project
        .services
        .values()
        .filter(|member| member.provider.is_none())
    {
        let image = inputs.images.get(&member.name).map(String::as_str);
        if is_compose && member.adopted.is_none() {
            errors.extend(differences::check(project, member, &mut stack).err());
        }
        let lowered = lower_service(project, member, &sources, image, &mut stack);
        match lowered.and_then(|spec| Ok((spec, sidecars::dependencies(project, member)?))) {
            Ok((spec, dependencies)) => match sidecars::main(project, member) {
                main if main.name == member.name => stack.services.push(spec),
                main => sidecar_specs.push((
                    qualified_name(project, &main.name),
                    spec,
                    dependencies.same_task,
                )),
            },
            Err(error) if is_compose => {
                errors.push(position::locate_error(project, &member.name, &error));
            }
            Err(error) => errors.push(error.within(format!("service {}", member.name))),
        }
    }
    Error::all(errors)?;
    sidecars::check_cycles(project)?;
    if is_compose {
        for text in stack
            .warnings
            .iter_mut()
            .chain(&mut stack.multi_node_warnings)
        {
            *text = position::locate(project, text);
        }
    }
    for (main, spec, dependencies) in sidecar_specs {
        let main = stack.services.iter_mut().find(|member| member.name == main);
        let main = main.ok_or_else(|| {
            Error::invalid(format!(
                "{}: the service whose network it shares was not found",
                spec.name
            ))
        })?;
        let dependencies = dependencies.into_iter();
        let after = dependencies.map(|(name, healthy)| (qualified_name(project, name), healthy));
        add_sidecar(&mut main.task, spec, after.collect());
    }
    Ok(stack)
}

/// Tasks cannot join macvlan or ipvlan networks, and an overlay would not put them on the LAN.
fn underlay_networks(project: &Project) -> impl Iterator<Item = Error> {
    let created = project
        .networks
        .iter()
        .filter(|(_, network)| !network.external);
    created.filter_map(|(key, network)| {
        let driver = network.driver.as_deref()?;
        matches!(driver, "macvlan" | "ipvlan").then(|| {
            Error::unsupported(position::locate(
                project,
                &format!(
                    "networks.{key}.driver: {driver} is not supported on a cluster: use overlay"
                ),
            ))
        })
    })
}

/// On a host, `enable_icc: false` keeps the containers of a network apart. An overlay would connect them.
fn isolating_networks(project: &Project) -> impl Iterator<Item = Error> {
    project.networks.iter().filter_map(|(key, network)| {
        let value = network.driver_opts.get("com.docker.network.bridge.enable_icc")?;
        matches!(&*value.to_ascii_lowercase(), "0" | "f" | "false").then(|| {
            let text = format!(
                "networks.{key}.driver_opts: enable_icc=false is not supported on a cluster: give each service a network of its own"
            );
            Error::unsupported(position::locate(project, &text))
        })
    })
}

/// Returns a service's name in the cluster.
fn qualified_name(project: &Project, service: &str) -> String {
    format!("{}_{service}", project.name)
}

/// Adds a service as a sidecar to the tasks of another. Their placement constraints are combined.
fn add_sidecar(main: &mut TaskSpec, spec: ServiceSpec, after: BTreeMap<String, bool>) {
    let mut task = spec.task;
    for constraint in std::mem::take(&mut task.constraints) {
        if !main.constraints.contains(&constraint) {
            main.constraints.push(constraint);
        }
    }
    (task.spread, task.max_per_node) = (Vec::new(), 0);
    main.sidecars.push(Sidecar {
        name: spec.name,
        after,
        task,
    });
}

/// Adds the loader's warnings to the stack, and returns its other findings as errors.
fn apply_findings(project: &Project, stack: &mut Stack) -> Vec<Error> {
    let mut errors = Vec::new();
    let is_used = |subject: &Subject| {
        let mut services = project.services.values();
        match subject {
            Subject::Network(key) => services.any(|member| member.networks.contains_key(key)),
            Subject::Volume(key) => services.any(|member| mounts_volume(member, key)),
            Subject::Project | Subject::Service(_) => true,
        }
    };
    let findings = project.findings.iter();
    for finding in findings.filter(|finding| !finding.standalone_only && is_used(&finding.subject))
    {
        match finding.severity {
            Severity::Warning => stack.warnings.push(finding.text.clone()),
            Severity::Unsupported => errors.push(Error::unsupported(&finding.text)),
            Severity::Missing | Severity::MissingAtStart => {
                errors.push(Error::invalid(&finding.text));
            }
        }
    }
    errors
}

/// A malformed secret would take its route out of service once deployed.
fn check_route_secrets(project: &Project, contents: &Contents) -> Result<()> {
    let all = project
        .services
        .values()
        .flat_map(|service| crate::lower::routes::routes(project, service));
    for route in all.flatten() {
        for (_, name, purpose) in route.secrets() {
            if let Some(content) = contents.secrets.get(name) {
                let text = String::from_utf8_lossy(&content.0);
                crate::lower::routes::check_secret(name, purpose, &text)?;
            }
        }
    }
    Ok(())
}

/// Adds all secrets, configs and files to the stack. Returns their names in the cluster.
fn add_sources(project: &Project, contents: &Contents, stack: &mut Stack) -> Result<SourceNames> {
    check_route_secrets(project, contents)?;
    let mut names = SourceNames::default();
    for (kind, sources, contents) in [
        (SourceKind::Secret, &project.secrets, &contents.secrets),
        (SourceKind::Config, &project.configs, &contents.configs),
    ] {
        for (key, source) in sources {
            let name = source_name(project, key, source);
            if let Some(content) = contents.get(key) {
                let is_fixed = name != format!("{}_{key}", project.name);
                let spec = stack.add_source(kind, &name, content, is_fixed);
                spec.is_template = is_template_driver(source.template_driver.as_deref())?;
                for (label, value) in &source.labels {
                    spec.labels.entry(label.clone()).or_insert(value.clone());
                }
            }
            names.named.insert((kind, key.clone()), name);
        }
    }
    let mut taken: BTreeSet<String> = names.named.values().cloned().collect();
    for (path, file) in &contents.files {
        let name = unique_config_name(project, path, &taken);
        stack.add_source(SourceKind::Config, &name, &file.content, false);
        taken.insert(name.clone());
        names
            .files
            .insert(orc_base::os::daemon_path(path), (name, file.clone()));
    }
    Ok(names)
}

impl Stack {
    fn add_source(
        &mut self,
        kind: SourceKind,
        name: &str,
        data: &Content,
        is_fixed: bool,
    ) -> &mut SourceSpec {
        let labels = BTreeMap::from([(STACK.to_owned(), self.name.clone())]);
        let index = self.sources.len();
        self.sources.push(StackSource {
            kind,
            spec: SourceSpec {
                name: name.to_owned(),
                labels,
                data: data.clone(),
                is_template: false,
            },
            has_fixed_name: is_fixed,
        });
        &mut self.sources[index].spec
    }
}

/// Returns the name of a secret or config in the cluster.
fn source_name(project: &Project, key: &str, source: &FileSource) -> String {
    match (&source.name, source.external) {
        (Some(name), _) => name.clone(),
        (None, true) => key.to_owned(),
        (None, false) => format!("{}_{key}", project.name),
    }
}

/// Returns a config name for an uploaded file that is not in `taken`.
fn unique_config_name(project: &Project, path: &Path, taken: &BTreeSet<String>) -> String {
    let file = path.file_name().unwrap_or_default().to_string_lossy();
    let sanitized: String = file
        .chars()
        .map(|c| match c {
            c if c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_') => c,
            _ => '-',
        })
        .collect();
    let stem = format!("{}_{sanitized}", project.name);
    let numbered = (2..).map(|number: u64| format!("{stem}-{number}"));
    let mut names = std::iter::once(stem.clone()).chain(numbered);
    let unused = names.find(|name| !taken.contains(name));
    unused.expect("an unbounded range always yields an unused name")
}

/// Adds the non-external networks that services use.
fn add_networks(project: &Project, stack: &mut Stack) {
    let used: BTreeSet<&String> = project
        .services
        .values()
        .flat_map(|service| service.networks.keys())
        .collect();
    for (key, network) in &project.networks {
        if !used.contains(key) || network.external {
            continue;
        }
        if stack.semantics == Semantics::Compose {
            differences::check_network(project, key, stack);
        }
        if network.ipam.is_some() {
            let text = format!(
                "networks.{key}.ipam: ignored: task addresses are allocated from each node's subnet"
            );
            stack.warnings.push(text);
        }
        let mut labels = network.labels.clone();
        labels.insert(STACK.to_owned(), project.name.clone());
        stack.networks.push(NetworkSpec {
            name: network.name.clone(),
            driver: OVERLAY.to_owned(),
            labels,
            internal: network.internal
                || network
                    .driver_opts
                    .get(orc_host::network::OUTBOUND_OPTION)
                    .is_some_and(|value| value == "false"),
            attachable: network.attachable,
            options: network.driver_opts.clone(),
            ..NetworkSpec::default()
        });
    }
}
