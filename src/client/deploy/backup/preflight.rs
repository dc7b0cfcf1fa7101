//! Checks that what a restored project needs from outside its backup is there, before anything stops.

use std::collections::BTreeSet;

use orc_base::{Error, Kind, Result};
use orc_compose::state::labels;
use orc_host::backup::{Item, Manifest};
use orc_host::container::ContainerFilter;
use orc_host::swarm::{STACK, SourceKind};

use crate::deploy::execute::ProjectContext;
use crate::target::location::Location;

pub(super) async fn check(context: &ProjectContext<'_>, manifest: &Manifest) -> Result<()> {
    let (project, host, mut errors) = (context.project, &context.host, Vec::new());
    let services = || project.services.values();
    let is_gone = |error: Error| error.kind() == Kind::NotFound;
    let mut absent = |kind: &str, name: &str| {
        errors.push(Error::not_found(format!(
            "the external {kind} {name} does not exist"
        )));
    };
    for (key, network) in project
        .networks
        .iter()
        .filter(|(_, network)| network.external)
    {
        if services().any(|service| service.networks.contains_key(key))
            && host
                .inspect_network(&network.name)
                .await
                .is_err_and(is_gone)
        {
            absent("network", &network.name);
        }
    }
    let mut volumes = BTreeSet::from_iter(
        manifest
            .items
            .iter()
            .filter_map(Item::source)
            .filter_map(|source| source.volume_name().map(str::to_owned)),
    );
    // Each is the port, its protocol and its user.
    let mut ports = Vec::new();
    if context.target.location() == Location::Cluster {
        let cluster = context.services().await?;
        volumes.extend(
            context
                .connection
                .membership()
                .await?
                .volume_copies()
                .await?
                .into_iter()
                .map(|copy| copy.name),
        );
        for (kind, title, sources) in [
            (SourceKind::Secret, "secret", &project.secrets),
            (SourceKind::Config, "config", &project.configs),
        ] {
            let existing = cluster.list_sources(kind).await?;
            for (key, source) in sources.iter().filter(|(_, source)| source.external) {
                let name = source.name.as_ref().unwrap_or(key);
                let mut used =
                    services().flat_map(|service| service.secrets.iter().chain(&service.configs));
                if used.any(|reference| reference.source == *key)
                    && existing.iter().all(|found| found.spec.name != *name)
                {
                    absent(title, name);
                }
            }
        }
        for other in cluster
            .list_services()
            .await?
            .iter()
            .filter(|other| other.spec.labels.get(STACK) != Some(&project.name))
        {
            ports.extend(
                other
                    .ports
                    .iter()
                    .filter(|port| !port.on_host)
                    .filter_map(|port| {
                        Some((port.published?, port.protocol, other.spec.name.clone()))
                    }),
            );
        }
    } else {
        for other in host
            .list_containers(&ContainerFilter::default())
            .await?
            .iter()
            .filter(|other| other.labels.get(labels::PROJECT) != Some(&project.name))
        {
            ports.extend(
                other
                    .published
                    .iter()
                    .filter(|port| port.host_ip.is_unspecified())
                    .map(|port| (port.host_port, port.port.protocol, other.name.clone())),
            );
        }
    }
    for (key, volume) in project
        .volumes
        .iter()
        .filter(|(_, volume)| volume.external && !volumes.contains(&volume.name))
    {
        if services()
            .flat_map(|service| &service.volumes)
            .any(|mount| mount.source.as_ref() == Some(key))
            && host.inspect_volume(&volume.name).await.is_err_and(is_gone)
        {
            absent("volume", &volume.name);
        }
    }
    for own in services().flat_map(|service| &service.ports) {
        let taken = ports.iter().find(|(port, protocol, _)| {
            own.published == Some(port.to_string())
                && own.protocol.as_deref().unwrap_or("tcp") == protocol.to_string()
        });
        errors.extend(
            taken.map(|(port, _, user)| {
                Error::conflict(format!("port {port} is published by {user}"))
            }),
        );
    }
    Error::all(errors)
}
