//! Checks that run before planning. All their errors are reported together.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use orc_base::{Error, Result};
use orc_notation::port::host_ports;

use crate::load::validate::unique_container_names;
use crate::model::service::Service;
use crate::model::{Finding, Project, Severity, Subject};
use crate::plan::observation::Observation;
use crate::plan::{Plan, Up, rolling};
use crate::yaml::node::{FieldPath, Node};

/// Maximum replicas per service.
const MAX_REPLICAS: u64 = 1_000;
/// Maximum containers per project.
const MAX_CONTAINERS: u64 = 5_000;
/// Maximum published ports per project.
const MAX_PORTS: usize = 20_000;

/// Maximum number of errors reported at once.
const MAX_ERRORS: usize = 20;

/// The errors that prevent planning.
#[derive(Debug, Default)]
pub(crate) struct PreflightErrors(Vec<Error>);

impl PreflightErrors {
    /// Adds an error, ignoring duplicates.
    fn add(&mut self, error: Error) {
        let text = error.to_string();
        if !self.0.iter().any(|other| other.to_string() == text) {
            self.0.push(error);
        }
    }

    /// Combines the errors into one with the kind of the first. Returns `Ok` if there are none.
    pub(crate) fn into_result(self) -> Result<()> {
        let Some(kind) = self.0.first().map(Error::kind) else {
            return Ok(());
        };
        let more = self.0.len().saturating_sub(MAX_ERRORS);
        let shown = self.0.iter().take(MAX_ERRORS).map(ToString::to_string);
        let mut texts: Vec<String> = shown.collect();
        if more > 0 {
            texts.push(format!("and {more} more errors; fix these first"));
        }
        Err(Error::new(kind, texts.join("\n")))
    }
}

/// Checks the services that are deployed.
pub(super) fn check(
    project: &Project,
    found: &Observation<'_>,
    options: &Up,
    plan: &mut Plan,
) -> Result<()> {
    for name in options.scale.keys() {
        check_scale(
            project
                .service(name)
                .ok_or_else(|| project.no_such_service(name))?,
        )?;
    }
    let mut replicas = BTreeMap::new();
    for service in found
        .desired
        .keys()
        .filter_map(|name| project.service(name))
    {
        rolling::check(service, found.is_one_host)?;
        replicas.insert(service.name.clone(), options.replicas_of(service));
    }
    let (scope, mut errors) = (
        replicas.keys().cloned().collect(),
        PreflightErrors::default(),
    );
    if found.is_one_host {
        // For a cluster, the conversion has reported the findings.
        check_findings(project, &scope, options.start, plan, &mut errors);
        check_limits(project, &replicas, &mut errors);
        if let Err(error) = unique_container_names(&project.tree, &scope) {
            errors.add(error);
        }
    }
    check_port_conflicts(project, &replicas, found.is_one_host, &mut errors)?;
    errors.into_result()
}

/// Rejects scaling a provider service.
fn check_scale(service: &Service) -> Result<()> {
    match &service.provider {
        Some(provider) => Err(Error::invalid(format!(
            "cannot scale service {}: it is managed by provider {}",
            service.name, provider.program
        ))),
        None => Ok(()),
    }
}

/// Turns the loader's findings that affect these services into errors and plan warnings.
pub(crate) fn check_findings(
    project: &Project,
    scope: &BTreeSet<String>,
    starts: bool,
    plan: &mut Plan,
    errors: &mut PreflightErrors,
) {
    let services = || scope.iter().filter_map(|name| project.service(name));
    for finding in &project.findings {
        let applies = match &finding.subject {
            Subject::Project => true,
            Subject::Service(name) => scope.contains(name),
            Subject::Network(key) => services().any(|service| service.networks.contains_key(key)),
            Subject::Volume(key) => services().any(|service| mounts_volume(service, key)),
        };
        let is_missing_file = finding.severity == Severity::MissingAtStart;
        if is_missing_file && project.as_docker {
            continue;
        }
        if applies && !starts && is_missing_file {
            plan.warn(&finding.text);
        } else if applies {
            apply_finding(finding, plan, errors);
        }
    }
}

/// Applies only the findings about the `build` sections of these services; the others do not affect a build.
pub(crate) fn check_build_findings(
    project: &Project,
    scope: &BTreeSet<String>,
    plan: &mut Plan,
    errors: &mut PreflightErrors,
) {
    for finding in &project.findings {
        let Subject::Service(name) = &finding.subject else {
            continue;
        };
        if scope.contains(name) && finding.text.contains(&format!("services.{name}.build")) {
            apply_finding(finding, plan, errors);
        }
    }
}

fn apply_finding(finding: &Finding, plan: &mut Plan, errors: &mut PreflightErrors) {
    match finding.severity {
        Severity::Warning => plan.warn(&finding.text),
        Severity::Unsupported => errors.add(Error::unsupported(&finding.text)),
        Severity::Missing | Severity::MissingAtStart => errors.add(Error::invalid(&finding.text)),
    }
}

/// Whether a service mounts the project volume with this key.
pub(crate) fn mounts_volume(service: &Service, key: &str) -> bool {
    service
        .volumes
        .iter()
        .any(|volume| volume.kind == "volume" && volume.source.as_deref() == Some(key))
}

/// Checks the replica, container and port counts against their limits.
fn check_limits(project: &Project, replicas: &BTreeMap<String, u64>, errors: &mut PreflightErrors) {
    let mut containers = 0_u64;
    let mut ports = 0_usize;
    for (name, count) in replicas {
        let Some(service) = project.service(name) else {
            continue;
        };
        if *count > MAX_REPLICAS {
            let text = format!("{count} replicas exceed the limit of {MAX_REPLICAS} per host");
            let text = with_location(project, name, None, None, &text);
            errors.add(Error::exhausted(text));
        }
        if *count > 1
            && let Some(container_name) = &service.container_name
        {
            let text = format!(
                "{count} replicas cannot share the container name {container_name}: remove container_name"
            );
            let text = with_location(project, name, Some("container_name"), None, &text);
            errors.add(Error::invalid(text));
        }
        containers = containers.saturating_add(*count);
        let count = usize::try_from(*count).unwrap_or(usize::MAX);
        ports = ports.saturating_add(service.ports.len().saturating_mul(count));
    }
    if containers > MAX_CONTAINERS {
        errors.add(Error::exhausted(format!(
            "{containers} containers exceed the limit of {MAX_CONTAINERS} per host"
        )));
    }
    if ports > MAX_PORTS {
        errors.add(Error::exhausted(format!(
            "{ports} published ports exceed the limit of {MAX_PORTS} per host"
        )));
    }
}

/// Prefixes `text` with its location in the files, or with the service name if there is none.
fn with_location(
    project: &Project,
    service: &str,
    key: Option<&str>,
    index: Option<usize>,
    text: &str,
) -> String {
    let section = FieldPath::ROOT.key("services");
    let field_path = section.key(service);
    let services = project.tree.get("services").and_then(Node::map);
    let Some(entry) = services.and_then(|services| services.entry(service)) else {
        return format!("service {service}: {text}");
    };
    let Some(key) = key else {
        return field_path.message_with_excerpt(&entry.key, text);
    };
    let field_path = field_path.key(key);
    match (entry.node.get(key), index) {
        (None, _) => field_path.message_with_excerpt(&entry.key, text),
        (Some(node), None) => field_path.message_with_excerpt(&node.span, text),
        (Some(node), Some(index)) => {
            let item = node.list().and_then(|items| items.get(index));
            field_path
                .index(index)
                .message_with_excerpt(&item.unwrap_or(node).span, text)
        }
    }
}

/// A host address, and the service that publishes a port on it.
type Binding<'a> = (Option<IpAddr>, &'a str);

/// Reports host ports that two containers of the project would both bind.
///
/// # Errors
///
/// If a port range is malformed.
fn check_port_conflicts(
    project: &Project,
    replicas: &BTreeMap<String, u64>,
    is_one_host: bool,
    errors: &mut PreflightErrors,
) -> Result<()> {
    let mut taken: BTreeMap<(u16, String), Vec<Binding<'_>>> = BTreeMap::new();
    let running = replicas.iter().filter(|(_, count)| **count > 0);
    for (name, count) in running {
        let Some(service) = project.service(name) else {
            continue;
        };
        for (index, port) in service.ports.iter().enumerate() {
            // On a cluster, these may be on different nodes. The replicas of a service share the others.
            let is_on_node = port.mode.as_deref() == Some("host")
                || matches!(service.network_mode.as_deref(), Some("host" | "none"));
            if is_on_node && !is_one_host {
                continue;
            }
            let published = port.published.as_deref().unwrap_or_default();
            let Some((first, last)) = host_ports(published)? else {
                continue;
            };
            let mut reject = |text: &str| {
                let text = with_location(project, name, Some("ports"), Some(index), text);
                errors.add(Error::conflict(text));
            };
            if is_one_host && u64::from(last - first) + 1 < *count {
                reject(&format!(
                    "{count} replicas cannot all publish host port {published}: use a range with a port for each replica, or omit the host port"
                ));
                continue;
            }
            if first != last {
                continue;
            }
            let ip = port.host_ip.as_deref().and_then(|ip| ip.parse().ok());
            let protocol = port.protocol.clone().unwrap_or_else(|| "tcp".into());
            let others = taken.entry((first, protocol.clone())).or_default();
            if let Some((_, other)) = others.iter().find(|(other, owner)| {
                addresses_overlap(*other, ip) && (is_one_host || owner != name)
            }) {
                reject(&format!(
                    "services {other} and {name} both publish host port {first}/{protocol}: change one of them"
                ));
                continue;
            }
            others.push((ip, name));
        }
    }
    Ok(())
}

/// Whether two bindings of the same port conflict. `None` means all addresses.
fn addresses_overlap(a: Option<IpAddr>, b: Option<IpAddr>) -> bool {
    match (a, b) {
        (Some(a), Some(b)) => {
            let same_family = a.is_ipv4() == b.is_ipv4();
            same_family && (a == b || a.is_unspecified() || b.is_unspecified())
        }
        _ => true,
    }
}
