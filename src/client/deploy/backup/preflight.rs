//! Checks that what a restored project needs from outside its backup is there, before anything stops.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Context, Error, Kind, Result};
use orc_compose::load::sops::Encrypted;
use orc_compose::record::Location;
use orc_compose::record::definition::PRIVATE_DIR;
use orc_compose::state::labels;
use orc_host::backup::{Item, Manifest, ProjectDefinition};
use orc_host::container::ContainerFilter;
use orc_host::ingress::settings::RouteSettings;
use orc_host::swarm::{STACK, SourceKind};
use orc_host::volume::project_files::PathKind;
use orc_terminal::out;

use crate::context::ProjectContext;

pub(super) const NOT_STARTABLE: &str = "nothing was changed, because the project could not start (`--no-start` restores only its data)";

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
    // Each is the port, its protocol, its user, and its address unless it has all.
    let mut ports = Vec::new();
    if context.location == Location::Cluster {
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
                        Some((
                            port.published?,
                            port.protocol,
                            other.spec.name.clone(),
                            None,
                        ))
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
            ports.extend(other.published.iter().map(|port| {
                (
                    port.host_port,
                    port.port.protocol,
                    other.name.clone(),
                    Some(port.host_ip).filter(|address| !address.is_unspecified()),
                )
            }));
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
        let taken = ports.iter().find(|(port, protocol, _, address)| {
            let wanted = own
                .host_ip
                .as_deref()
                .and_then(|text| text.parse::<IpAddr>().ok())
                .filter(|wanted| !wanted.is_unspecified());
            wanted
                .zip(*address)
                .is_none_or(|(wanted, address)| wanted == address)
                && own.published == Some(port.to_string())
                && own.protocol.as_deref().unwrap_or("tcp") == protocol.to_string()
        });
        errors.extend(taken.map(|(port, _, user, _)| {
            Error::conflict(format!("port {port} is published by {user}"))
        }));
    }
    errors.extend(check_names(context).await);
    errors.extend(check_routes(context).await?);
    errors.extend(check_paths(context).await);
    errors.extend(check_variables(context));
    Error::all(errors)
}

/// No backup has the absolute paths that a project only reads.
async fn check_paths(context: &ProjectContext<'_>) -> Vec<Error> {
    let (project, mut errors) = (context.project, Vec::new());
    let binds = Vec::from_iter(
        project
            .services
            .values()
            .flat_map(|service| &service.volumes)
            .filter(|mount| mount.kind == "bind")
            .filter_map(|mount| Some((Path::new(mount.source.as_ref()?), mount))),
    );
    for (path, mount) in &binds {
        if context.location == Location::Host
            && !project.relative_binds.contains(*path)
            && binds
                .iter()
                .all(|(parent, other)| other.read_only || !path.starts_with(parent))
            && context
                .inspect_path("", path)
                .await
                .is_some_and(|state| state.kind == PathKind::Missing)
        {
            let text = format!(
                "{} does not exist, and is not in the backup",
                path.display()
            );
            if mount
                .bind
                .as_ref()
                .is_some_and(|bind| bind.create_host_path == Some(false))
            {
                errors.push(Error::not_found(text));
            } else {
                out::warning(&text);
            }
        }
    }
    errors
}

async fn check_names(context: &ProjectContext<'_>) -> Vec<Error> {
    let (project, mut errors) = (context.project, Vec::new());
    for name in project
        .services
        .values()
        .filter_map(|service| service.container_name.as_ref())
    {
        if context.location == Location::Host
            && context
                .host
                .inspect_container(name)
                .await
                .is_ok_and(|other| {
                    other.name == *name && other.labels.get(labels::PROJECT) != Some(&project.name)
                })
        {
            errors.push(Error::conflict(format!(
                "another container has the name {name}"
            )));
        }
    }
    errors
}

/// A backup names the variable of a secret only if it lacks the value.
fn check_variables(context: &ProjectContext<'_>) -> Vec<Error> {
    let project = context.project;
    let used = project
        .services
        .values()
        .flat_map(|service| &service.secrets);
    let variables =
        used.filter_map(|reference| project.secrets.get(&reference.source)?.environment.as_ref());
    variables
        .filter(|name| !project.environment.contains_key(*name))
        .map(|name| Error::not_found(format!("a secret needs the variable {name}")))
        .collect()
}

/// A backup has SOPS files as they were, so a project that `starts` needs the keys of those that it uses.
pub(super) fn check_encrypted(definition: &ProjectDefinition, starts: bool) -> Result<()> {
    let compose = &definition.compose;
    let services = Vec::from_iter(
        definition
            .images
            .keys()
            .map(|name| compose["services"][name].to_string()),
    )
    .concat();
    let sources = ["secrets", "configs"]
        .into_iter()
        .filter_map(|section| compose[section].as_object());
    for (key, source) in sources
        .flatten()
        .filter(|(_, source)| source["x-orc-sops"] != false)
    {
        let Some((path, file)) = source["file"]
            .as_str()
            .and_then(|path| definition.files.get_key_value(path))
        else {
            continue;
        };
        let content = BASE64_STANDARD.decode(&file.base64).unwrap_or_default();
        match (
            Encrypted::recognize(path.as_ref(), &content),
            &definition.author,
        ) {
            // It could be a copy of any file that this user's keys open.
            (Some(_), Some(author)) if path.starts_with(PRIVATE_DIR) => {
                return Err(Error::denied(format!(
                    "{author} deployed the encrypted file {key} with a kubeconfig, which gives no use of your SOPS keys: restore its volumes with `--volume` and `--as`"
                )));
            }
            (Some(file), _) if starts && services.contains(&format!(":\"{key}\"")) => {
                file.decrypt().context(|| NOT_STARTABLE)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// The proxy would refuse a route that another project has, but only after the data is swapped.
async fn check_routes(context: &ProjectContext<'_>) -> Result<Vec<Error>> {
    let project = context.project;
    let wanted = Vec::from_iter(
        project
            .services
            .values()
            .filter_map(|service| RouteSettings::parse_all(service.route.as_ref()?).ok())
            .flatten(),
    );
    let Some(ingress) = context.host.ingress().filter(|_| !wanted.is_empty()) else {
        return Ok(Vec::new());
    };
    let (own, mut errors) = (
        [project.name.clone(), orc_swarm::names::label(&project.name)],
        Vec::new(),
    );
    for other in ingress.routes(false).await?.routes {
        // The project or namespace precedes the last part of a name.
        if other
            .name
            .rsplit('/')
            .nth(1)
            .is_some_and(|owner| own.iter().any(|name| name == owner))
        {
            continue;
        }
        let is_wanted = |url: &&String| {
            let address = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
            let (authority, path) = address.split_once('/').unwrap_or((address, ""));
            wanted.iter().any(|route| {
                route.headers.is_empty()
                    && route.host.as_deref() == authority.split(':').next()
                    && route.path.as_deref().unwrap_or_default().trim_matches('/')
                        == path.trim_matches('/')
            })
        };
        errors.extend(
            other
                .urls
                .iter()
                .find(is_wanted)
                .map(|url| Error::conflict(format!("{url} is already routed to {}", other.name))),
        );
    }
    Ok(errors)
}
