//! Rewrites a project before conversion: volumes get the names of their claims, and settings that would make
//! a cluster deployment fail are removed with a warning.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_compose::model::service::{Condition, Service};
use orc_compose::model::{Project, Severity};
use orc_swarm::lower::warnings::Warnings;
use orc_swarm::names::dns_label;

/// A copy of the project in which networks, secrets and configs are named by their keys.
pub(super) fn make_portable(project: &Project, warnings: &mut Warnings) -> Result<Project> {
    check_names("service", project.services.keys())?;
    check_names("volume", project.volumes.keys())?;
    check_names("config", project.configs.keys())?;
    check_names("secret", project.secrets.keys())?;
    let mut copy = project.clone();
    for finding in std::mem::take(&mut copy.findings) {
        // A path that is missing here may exist on the nodes, and Kubernetes has SCTP.
        let is_local = finding.standalone_only || finding.severity == Severity::Missing;
        if !is_local && !finding.text.contains("not supported: sctp") {
            warnings.add(finding.text.lines().next().unwrap_or_default());
        }
    }
    for (key, volume) in &mut copy.volumes {
        volume.name = dns_label(if volume.external { &volume.name } else { key });
    }
    for (key, network) in &mut copy.networks {
        network.name.clone_from(key);
        if network.driver_opts.remove("encrypted").is_some() {
            warnings.add(format!("networks.{key}.driver_opts.encrypted: ignored: the cluster's network plug-in decides"));
        }
    }
    for (key, source) in copy.secrets.iter_mut().chain(&mut copy.configs) {
        source.name = Some(key.clone());
        if source.template_driver.take().is_some() {
            warnings.add(format!(
                "{key}: `template_driver` is ignored: Kubernetes does not render templates"
            ));
        }
    }
    for service in copy.services.values_mut() {
        warn_unsupported(project, service, warnings);
        remove_unsupported(service, warnings);
    }
    Ok(copy)
}

/// Rejects names that would be empty or equal in Kubernetes.
fn check_names<'a>(kind: &str, names: impl Iterator<Item = &'a String>) -> Result<()> {
    let mut taken = BTreeMap::new();
    for name in names {
        let label = dns_label(name);
        if label.is_empty() {
            return Err(Error::invalid(format!(
                "{kind} {name}: cannot derive a valid Kubernetes name: use letters or digits"
            )));
        }
        if let Some(other) = taken.insert(label.clone(), name) {
            return Err(Error::conflict(format!(
                "{kind}s {other} and {name} would both be named {label} in Kubernetes: rename one"
            )));
        }
    }
    Ok(())
}

fn remove_unsupported(service: &mut Service, warnings: &mut Warnings) {
    let mut warn = |key: &str, text: &str| warnings.add_for_service(&service.name, key, text);
    if !std::mem::take(&mut service.volumes_from).is_empty() {
        warn("volumes_from", "ignored: mount the volumes by name");
    }
    let shares_network = service.network_mode.clone();
    let shares_network = shares_network.filter(|mode| mode.starts_with("service:"));
    for (key, mode) in [
        ("network_mode", &mut service.network_mode),
        ("ipc", &mut service.ipc),
        ("pid", &mut service.pid),
        ("uts", &mut service.uts),
    ] {
        let other_pod =
            |mode: &mut String| mode.contains(':') && Some(&*mode) != shares_network.as_ref();
        if let Some(mode) = mode.take_if(other_pod) {
            let text = format!("`{mode}` is ignored: each pod has its own namespaces");
            warn(key, &text);
        }
    }
    // The loader has already reported these mounts. SCTP ports and init containers are added back from the
    // original project.
    (service.volumes).retain(|volume| !matches!(volume.kind.as_str(), "cluster" | "npipe"));
    (service.ports).retain(|port| port.protocol.as_deref() != Some("sctp"));
    service.expose.retain(|port| !port.ends_with("/sctp"));
    service.pre_start.clear();
}

/// Warns about service keys that work only on an orc cluster or on a single host.
fn warn_unsupported(project: &Project, service: &Service, warnings: &mut Warnings) {
    let name = &service.name;
    let label = dns_label(name);
    if label != *name {
        warnings.add(format!(
            "services.{name}: renamed to {label}: the original is not a valid Kubernetes name"
        ));
    }
    let mut warn = |key: &str, text: &str| warnings.add_for_service(name, key, text);
    if service.provider.is_some() {
        return warn("provider", "ignored: providers do not run in a cluster");
    }
    if !service.models.is_empty() {
        warn("models", "ignored: models do not run in a cluster");
    }
    if service.mac_address.is_some() {
        warn("mac_address", "ignored: the cluster assigns it");
    }
    if service.image.is_none() {
        let image = service.image_name(&project.name);
        let text = format!(
            "{image} must be pushed to a registry that the cluster can reach: name it with `image`"
        );
        warn("build", &text);
    }
    for (other, dependency) in &service.depends_on {
        if dependency.condition != Condition::ServiceStarted {
            let text = format!(
                "Kubernetes starts all services at once: {name} must retry until {other} is available"
            );
            warn(&format!("depends_on.{other}"), &text);
        }
    }
    let deploy = service.deploy.as_ref();
    let policy = deploy.and_then(|deploy| deploy.restart_policy.as_ref()?.condition.as_deref());
    let restart = policy.or(service.restart.as_deref()).unwrap_or_default();
    if !project.runs_to_completion(service)
        && (restart == "none" || restart.starts_with("on-failure"))
    {
        let text = "pods are always restarted: only jobs, and services that others wait on to complete, may exit";
        warn(policy.map_or("restart", |_| "deploy.restart_policy"), text);
    }
    if service.replicas() > 1 && service.pre_start.iter().any(|hook| !hook.per_replica) {
        let text = "runs before each replica: Kubernetes cannot run it once per service";
        warn("pre_start", text);
    }
    for volume in service
        .volumes
        .iter()
        .filter(|volume| volume.kind == "bind")
    {
        let source = volume.source.as_deref().unwrap_or_default();
        let text = format!(
            "{source} is mounted from whichever node runs the pod: create it there, or use a config or a volume"
        );
        warn("volumes", &text);
    }
}
