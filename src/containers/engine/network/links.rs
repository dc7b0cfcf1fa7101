//! Legacy links (`--link` on the default bridge): environment variables and `/etc/hosts` lines that
//! describe the linked container. On every network, the alias also resolves through DNS.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use orc_base::{Error, Name, Result};
use orc_host::network::{Link, Port, Protocol};

use crate::config::effective::merge_env;
use crate::container::handle::ContainerHandle;
use crate::core::{Core, blocking};
use crate::network::networks::DEFAULT_NETWORK;
use crate::state::records::{Attachment, ContainerRecord};

fn default_bridge(record: &ContainerRecord) -> Option<&Attachment> {
    record
        .attachments
        .iter()
        .find(|attachment| attachment.network_name == DEFAULT_NETWORK)
}

fn links(record: &ContainerRecord) -> &[Link] {
    default_bridge(record).map_or(&[][..], |attachment| &attachment.spec.links[..])
}

/// The linked containers. A link to one that has been removed is skipped.
fn peers<'a>(
    core: &'a Core,
    record: &'a ContainerRecord,
) -> impl Iterator<Item = (&'a Link, Arc<ContainerHandle>)> {
    links(record)
        .iter()
        .filter_map(move |link| Some((link, core.find(&link.peer).ok()?)))
}

/// The addresses of a running container on the default bridge, IPv4 first.
fn addresses(container: &ContainerHandle) -> Vec<IpAddr> {
    let (record, sandbox) = (container.record(), container.state().sandbox);
    let endpoint = default_bridge(&record)
        .and_then(|attachment| sandbox.as_ref()?.endpoint(&attachment.network));
    let Some(endpoint) = endpoint else {
        return Vec::new();
    };
    let ipv6 = endpoint.ipv6.map(|ipv6| IpAddr::V6(ipv6.address));
    [IpAddr::V4(endpoint.address)]
        .into_iter()
        .chain(ipv6)
        .collect()
}

/// Fails unless every linked container exists.
pub(crate) fn check_exist(core: &Core, record: &ContainerRecord) -> Result<()> {
    // Compose endpoints have aliases, and their links name services, which only DNS resolves.
    if default_bridge(record).is_some_and(|attachment| !attachment.spec.aliases.is_empty()) {
        return Ok(());
    }
    for link in links(record) {
        if let Err(error) = core.find(&link.peer) {
            return Err(Error::invalid(format!(
                "could not get container for {}: {error}",
                link.peer
            )));
        }
    }
    Ok(())
}

/// Fails if a linked container is not running, because its address would be unknown.
pub(crate) fn check_running(core: &Core, record: &ContainerRecord) -> Result<()> {
    match peers(core, record).find(|(_, peer)| !peer.phase().is_running()) {
        Some((link, _)) => Err(Error::conflict(format!(
            "Cannot link to a non running container: /{} AS /{}/{}",
            link.peer, record.name, link.alias
        ))),
        None => Ok(()),
    }
}

/// The running containers that link to `peer`.
pub(crate) fn dependents(core: &Core, peer: &ContainerHandle) -> Vec<Arc<ContainerHandle>> {
    let mut containers = core.containers.with_links();
    containers.retain(|container| {
        let record = container.record();
        let is_linked = peers(core, &record).any(|(_, other)| other.id() == peer.id());
        is_linked && container.phase().is_running()
    });
    containers
}

/// Points the links to a renamed container at its new name.
pub(crate) async fn update_after_rename(core: &Arc<Core>, old: &Name, new: &Name) -> Result<()> {
    let is_stale = |link: &Link| link.peer == old.as_str();
    for container in core.containers.with_links() {
        if !links(&container.record()).iter().any(is_stale) {
            continue;
        }
        let _guard = container.op_lock.lock().await;
        if core.find(container.id().as_str()).is_err() {
            continue;
        }
        let mut record = (*container.record()).clone();
        let attachments = record.attachments.iter_mut();
        attachments
            .filter(|attachment| attachment.network_name == DEFAULT_NETWORK)
            .flat_map(|attachment| &mut attachment.spec.links)
            .filter(|link| is_stale(link))
            .for_each(|link| link.peer = new.to_string());
        let (inner, saved) = (core.clone(), record.clone());
        blocking(move || inner.store.save_container(&saved)).await?;
        container.set_record(record);
    }
    Ok(())
}

/// The lines of `/etc/hosts` for a container's links.
pub(crate) fn hosts(core: &Core, record: &ContainerRecord) -> String {
    let mut lines = String::new();
    for (link, peer) in peers(core, record) {
        let other = peer.record();
        let mut names = vec![link.alias.as_str(), other.effective.hostname.as_str()];
        names.extend(Some(other.name.as_str()).filter(|name| *name != link.alias));
        for address in addresses(&peer) {
            let _ = writeln!(lines, "{address}\t{}", names.join(" "));
        }
    }
    lines
}

/// Returns `record` with the variables of its links added. Its own environment takes precedence. The result
/// is never stored.
pub(crate) fn with_link_env(
    core: &Core,
    record: Arc<ContainerRecord>,
) -> Result<Arc<ContainerRecord>> {
    let mut variables = Vec::new();
    for (link, peer) in peers(core, &record) {
        let Some(address) = addresses(&peer).into_iter().next() else {
            continue;
        };
        let other = peer.record();
        let mut link_variables = port_env(address, &other.effective.exposed_ports);
        link_variables.push(format!("NAME=/{}/{}", record.name, link.alias));
        let shared = other.effective.env.iter();
        let shared =
            shared.filter(|entry| !entry.starts_with("HOME=") && !entry.starts_with("PATH="));
        link_variables.extend(shared.map(|entry| format!("ENV_{entry}")));
        let prefix = link.alias.to_uppercase().replace('-', "_");
        variables.extend(
            link_variables
                .iter()
                .map(|entry| format!("{prefix}_{entry}")),
        );
    }
    if variables.is_empty() {
        return Ok(record);
    }
    let mut record = Arc::unwrap_or_clone(record);
    record.effective.env = merge_env(&variables, &record.effective.env)?;
    Ok(Arc::new(record))
}

/// The `PORT…` variables, without the alias prefix. TCP ports come first.
fn port_env(address: IpAddr, exposed: &BTreeSet<Port>) -> Vec<String> {
    let mut ports: Vec<Port> = exposed.iter().copied().collect();
    ports.sort_by_key(|port| (port.protocol != Protocol::Tcp, port.number));
    let url = |port: &Port| format!("{}://{address}:{}", port.protocol, port.number);
    let name = |port: &Port| format!("PORT_{}_{}", port.number, port.protocol).to_uppercase();
    let mut variables = Vec::from_iter(ports.first().map(|port| format!("PORT={}", url(port))));
    for port in &ports {
        let name = name(port);
        variables.extend([
            format!("{name}={}", url(port)),
            format!("{name}_ADDR={address}"),
            format!("{name}_PORT={}", port.number),
            format!("{name}_PROTO={}", port.protocol),
        ]);
    }
    let follows = |a: &Port, b: &Port| a.protocol == b.protocol && b.number - a.number == 1;
    for range in ports.chunk_by(follows) {
        if let [first, .., last] = range {
            let name = name(first);
            variables.extend([
                format!("{name}_START={}", url(first)),
                format!("{name}_PORT_START={}", first.number),
                format!("{name}_END={}", url(last)),
                format!("{name}_PORT_END={}", last.number),
            ]);
        }
    }
    variables
}
