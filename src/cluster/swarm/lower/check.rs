//! Predicts whether a manager would reject a service, so that a client can stop before it changes anything.

use orc_base::{Error, Result};
use orc_host::network;
use orc_host::swarm::{STACK, Service, ServiceSpec, SourceKind};
use orc_kube::field::Causes;
use orc_kube::{Object, kinds};

use crate::identity::Identity;
use crate::lower::warnings::Warnings;
use crate::lower::{check_autoscale, template};
use crate::names::{NamespacedName, check_distinct, check_name, label};
use crate::references::{Network, References, SourceObject};

/// Checks the name and the workload of a service that is deployed after `others`. Its networks, secrets and configs
/// need not exist yet.
pub fn check(spec: &ServiceSpec, others: &[ServiceSpec]) -> Result<()> {
    check_name(spec)?;
    let identity = Identity::new(spec, crate::id::random())?;
    let collides = |other: &&ServiceSpec| {
        NamespacedName::from_docker_name(&other.name, &other.labels)
            .is_ok_and(|name| name == identity.key)
    };
    if let Some(other) = others.iter().find(collides).filter(|_| !spec.is_compose()) {
        return Err(Error::conflict(format!(
            "a cluster cannot tell its name from {}: rename one of them",
            other.name
        )));
    }
    let template = template::template(
        spec,
        &identity,
        &placeholder_references(spec),
        &mut Warnings::default(),
    )?;
    check_autoscale(spec, &template)?;
    let mut pod = Object::new("v1", "Pod", &identity.key.namespace, &identity.key.name);
    pod.set(&["spec"], serde_json::to_value(template.spec)?);
    let mut causes = Causes::default();
    (kinds::POD.set_defaults)(&mut pod);
    orc_kube::rules::check(&kinds::POD, &pod, &mut causes);
    (kinds::POD.validate)(&pod, &mut causes);
    Error::all(
        causes
            .into_list()
            .iter()
            .map(|cause| Error::invalid(cause.to_string())),
    )
}

/// The pod template of a service, with placeholders for its networks, secrets and configs.
pub fn pod_template(spec: &ServiceSpec, identity: &Identity) -> Result<serde_json::Value> {
    let references = placeholder_references(spec);
    let template = template::template(spec, identity, &references, &mut Warnings::default())?;
    Ok(serde_json::to_value(template)?)
}

/// Checks new services and networks against those of another project in the same namespace: `my_app` and `my-app`.
pub fn check_projects(
    services: &[ServiceSpec],
    networks: &[network::NetworkSpec],
    existing_services: &[Service],
    existing_networks: &[network::Network],
) -> Result<()> {
    for spec in services {
        for Service { spec: other, .. } in existing_services {
            check_distinct((&spec.name, &spec.labels), (&other.name, &other.labels))?;
        }
    }
    for spec in networks {
        for network::Network { spec: other, .. } in existing_networks {
            check_distinct((&spec.name, &spec.labels), (&other.name, &other.labels))?;
        }
    }
    services
        .iter()
        .try_for_each(|spec| check_namespace_is_free(spec, existing_services.iter()))
}

/// Keeps a new project out of a Compose project's namespace, whose editors could read its secrets. Two projects
/// that already share one keep working.
pub fn check_namespace_is_free<'a>(
    spec: &ServiceSpec,
    existing: impl Iterator<Item = &'a Service>,
) -> Result<()> {
    let Some(project) = spec.labels.get(STACK) else {
        return Ok(());
    };
    let (namespace, mut holder) = (label(project), None);
    for Service { spec: other, .. } in existing {
        match other.labels.get(STACK) {
            Some(name) if name == project => return Ok(()),
            Some(name) if other.is_compose() && label(name) == namespace => holder = Some(name),
            _ => {}
        }
    }
    Error::all(holder.map(|holder| Error::conflict(format!(
        "projects {project} and {holder} share the cluster's namespace {namespace}: choose another project name with `-p`"
    ))))
}

/// Placeholder references for the networks, secrets and configs of a service.
pub fn placeholder_references(spec: &ServiceSpec) -> References {
    let mut references = References::default();
    for endpoint in &spec.task.container.networks {
        let name = endpoint.network.clone();
        references.networks.insert(
            name.clone(),
            Network {
                name,
                internal: false,
                path_mtu: None,
            },
        );
    }
    let source = SourceObject {
        namespace: String::new(),
        name: "source".into(),
        keys: vec!["content".into()],
        is_template: false,
    };
    for task in spec.containers() {
        for (kind, files) in [
            (SourceKind::Secret, &task.secrets),
            (SourceKind::Config, &task.configs),
        ] {
            references.sources.extend(
                files
                    .iter()
                    .map(|file| ((kind, file.source.clone()), source.clone())),
            );
        }
    }
    references
}
