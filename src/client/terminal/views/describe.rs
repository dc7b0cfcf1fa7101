//! Builds the rows of `ps`, `images`, `network ls` and `volume ls`, with Docker's columns and wording.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use orc_base::{Time, units};
use orc_host::container::{Container, Health, HealthStatus, MountKind, State};
use orc_host::image::Image;
use orc_host::network::{Network, Port, PublishedPort};
use orc_host::volume::Volume;
use orc_notation::reference::{self, Reference};

use crate::format::{Column, Row};
use crate::table::{Table, truncate};
use crate::template::go_time;

/// The default columns of `ps`.
pub const CONTAINER_COLUMNS: &[Column] = &[
    ("CONTAINER ID", "ID"),
    ("IMAGE", "Image"),
    ("COMMAND", "Command"),
    ("CREATED", "RunningFor"),
    ("STATUS", "Status"),
    ("PORTS", "Ports"),
    ("NAMES", "Names"),
];

const SHORT_ID_LEN: usize = 12;
/// The width at which the `COMMAND` column is truncated.
const COMMAND_WIDTH: usize = 20;

/// The first 12 digits of an ID, without the algorithm prefix.
pub fn short_id(id: &str) -> &str {
    let digits = id.split_once(':').map_or(id, |(_, digits)| digits);
    digits.get(..SHORT_ID_LEN).unwrap_or(digits)
}

fn display_id(id: &str, no_trunc: bool) -> &str {
    if no_trunc { id } else { short_id(id) }
}

/// Each entry as `key=value`.
pub(crate) fn pairs(map: &BTreeMap<String, String>) -> Vec<String> {
    map.iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect()
}

/// Formats the time since `then`, such as `5 minutes ago`.
pub fn ago(then: Time, now: Time) -> String {
    format!("{} ago", units::human_duration(now.since(then)))
}

/// Formats a time as Go prints it, truncated to seconds.
fn created_at(time: Time) -> String {
    go_time(&Time::from_secs(time.secs()).to_string())
}

/// The image of a container by its short ID, or by its familiar name without a digest.
fn short_image(container: &Container) -> String {
    let image = container.spec.image.as_str();
    if short_id(image) == short_id(&container.image_id) {
        return short_id(image).to_owned();
    }
    match (Reference::parse(image), reference::split(image).1) {
        (Ok(parsed), Some(tag)) => format!("{}:{tag}", parsed.familiar_name()),
        (Ok(parsed), None) => parsed.familiar_name(),
        (Err(_), _) => image.to_owned(),
    }
}

/// One row of `ps`.
pub fn container(container: &Container, now: Time, no_trunc: bool) -> Row {
    let quoted = |(index, argument): (usize, &String)| {
        if index > 0 && argument.contains(' ') {
            format!("'{argument}'")
        } else {
            argument.clone()
        }
    };
    let command = Vec::from_iter(container.args.iter().enumerate().map(quoted)).join(" ");
    let image = if no_trunc {
        container.spec.image.clone()
    } else {
        short_image(container)
    };
    let command = if no_trunc {
        command
    } else {
        truncate(&command, COMMAND_WIDTH)
    };
    let mounts: Vec<&str> = container
        .mounts
        .iter()
        .map(|mount| mount.name.as_deref().unwrap_or(&mount.source))
        .filter(|name| !name.is_empty())
        .collect();
    let mounts: Vec<String> = match no_trunc {
        true => mounts.iter().map(|name| (*name).to_owned()).collect(),
        false => mounts.iter().map(|name| truncate(name, 15)).collect(),
    };
    let volumes = container
        .mounts
        .iter()
        .filter(|mount| mount.kind == MountKind::Volume)
        .count();
    let networks: Vec<&str> = container
        .endpoints
        .iter()
        .map(|endpoint| endpoint.network_name.as_str())
        .collect();
    let labels = pairs(&container.labels);
    Row::with_labels(&container.labels)
        .with("Command", format!("{command:?}"))
        .with("CreatedAt", created_at(container.created))
        .with("ID", display_id(&container.id, no_trunc))
        .with("Image", image)
        .with("Labels", labels.join(","))
        .with("LocalVolumes", volumes.to_string())
        .with("Mounts", mounts.join(","))
        .with("Names", container.name.clone())
        .with("Networks", networks.join(","))
        .with("Ports", ports(container))
        .with("RunningFor", ago(container.created, now))
        .with("Size", "0B")
        .with("State", container.state.as_str())
        .with("Status", status(container, now))
}

/// The `STATUS` column, in Docker's wording.
fn status(container: &Container, now: Time) -> String {
    let since = |time: Time| units::human_duration(now.since(time));
    match &container.state {
        State::Created { .. } => format!("Created{}", container.schedule_status(now)),
        State::Removing => "Removal In Progress".into(),
        State::Running { started_at, .. } => format!(
            "Up {}{}",
            since(*started_at),
            health(container.health.as_ref())
        ),
        State::Paused { started_at, .. } => format!("Up {} (Paused)", since(*started_at)),
        State::Restarting { exit } => {
            format!("Restarting ({}) {} ago", exit.code, since(exit.finished_at))
        }
        State::Exited { exit } => format!(
            "Exited ({}) {} ago{}",
            exit.code,
            since(exit.finished_at),
            container.schedule_status(now)
        ),
    }
}

fn health(health: Option<&Health>) -> &'static str {
    match health.map(|health| health.status) {
        None => "",
        Some(HealthStatus::Starting) => " (health: starting)",
        Some(HealthStatus::Healthy) => " (healthy)",
        Some(HealthStatus::Unhealthy) => " (unhealthy)",
    }
}

fn ports(container: &Container) -> String {
    let bound = container.published.iter().map(|port| port.port).collect();
    let exposed = container.exposed_ports();
    let exposed = exposed.difference(&bound).copied();
    port_list(
        &container.published,
        exposed.filter(|_| container.state.is_running()),
    )
}

/// Formats the ports in Docker's order: first the ranges that are only exposed or have the same number on the
/// host, then each remaining port.
fn port_list(published: &[PublishedPort], exposed: impl Iterator<Item = Port>) -> String {
    let (same_number, mut others): (Vec<&PublishedPort>, Vec<&PublishedPort>) = published
        .iter()
        .partition(|port| port.host_port == port.port.number);
    let mut ports: Vec<(Option<IpAddr>, Port)> = exposed.map(|port| (None, port)).collect();
    ports.extend(
        same_number
            .iter()
            .map(|port| (Some(port.host_ip), port.port)),
    );
    ports.sort_by_key(|(ip, port)| (port.number, *ip, port.protocol));
    let text = |(ip, first, last): (Option<IpAddr>, Port, u16)| {
        let end = if last == first.number {
            String::new()
        } else {
            format!("-{last}")
        };
        let host = ip.map(|ip| format!("{}{end}->", SocketAddr::new(ip, first.number)));
        format!(
            "{}{}{end}/{}",
            host.unwrap_or_default(),
            first.number,
            first.protocol
        )
    };
    let mut texts = Vec::new();
    // The open range of each address and protocol.
    let mut ranges: Vec<(Option<IpAddr>, Port, u16)> = Vec::new();
    for (ip, port) in ports {
        let new = (ip, port, port.number);
        let mut open = ranges.iter_mut();
        match open.find(|(at, first, _)| (*at, first.protocol) == (ip, port.protocol)) {
            Some((_, _, last)) if last.checked_add(1) == Some(port.number) => *last = port.number,
            Some(range) => texts.push(text(std::mem::replace(range, new))),
            None => ranges.push(new),
        }
    }
    texts.extend(ranges.into_iter().map(text));
    others.sort_by_key(|port| (port.port.number, port.host_ip, port.host_port));
    texts.extend(others.iter().map(|port| {
        format!(
            "{}->{}",
            SocketAddr::new(port.host_ip, port.host_port),
            port.port
        )
    }));
    texts.join(", ")
}

/// The default columns of `images`.
pub const IMAGE_COLUMNS: &[Column] = &[
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("IMAGE ID", "ID"),
    ("CREATED", "CreatedSince"),
    ("SIZE", "Size"),
];

/// The rows of `images` for one image: one per tag.
pub fn image(image: &Image, now: Time, no_trunc: bool) -> Vec<Row> {
    const NONE: &str = "<none>";
    let mut names: Vec<(&str, &str)> = image.tags.iter().map(|name| split_tag(name)).collect();
    if names.is_empty() {
        let repository = image
            .digests
            .first()
            .and_then(|digest| digest.split_once('@'));
        names.push((repository.map_or(NONE, |(repository, _)| repository), NONE));
    }
    let row = |(repository, tag): (&str, &str)| {
        let digest = image
            .digests
            .iter()
            .filter_map(|digest| digest.split_once('@'))
            .find(|(name, _)| *name == repository)
            .map_or(NONE, |(_, digest)| digest);
        Row::with_labels(&image.config.labels)
            .with("Containers", "N/A")
            .with(
                "CreatedAt",
                image.created.map(created_at).unwrap_or_default(),
            )
            .with(
                "CreatedSince",
                image.created.map_or("N/A".into(), |time| ago(time, now)),
            )
            .with("Digest", digest)
            .with("ID", display_id(&image.id, no_trunc))
            .with("Repository", repository)
            .with("SharedSize", "N/A")
            .with("Size", units::format_bytes(image.size_bytes))
            .with("Tag", tag)
            .with("UniqueSize", "N/A")
            .with("VirtualSize", units::format_bytes_finely(image.size_bytes))
    };
    names.into_iter().map(row).collect()
}

/// The name and the tag of a reference.
pub fn split_tag(reference: &str) -> (&str, &str) {
    let (name, tag, _) = reference::split(reference);
    (name, tag.unwrap_or("<none>"))
}

/// The default columns of `network ls`.
pub const NETWORK_COLUMNS: &[Column] = &[
    ("NETWORK ID", "ID"),
    ("NAME", "Name"),
    ("DRIVER", "Driver"),
    ("SCOPE", "Scope"),
];

/// `swarm` for a cluster network, `local` for a host's network.
pub fn scope(network: &Network) -> &'static str {
    match network.spec.driver.as_str() {
        "overlay" => "swarm",
        _ => "local",
    }
}

/// One row of `network ls`.
pub fn network(network: &Network, no_trunc: bool) -> Row {
    let labels = pairs(&network.spec.labels);
    Row::with_labels(&network.spec.labels)
        .with("CreatedAt", go_time(&network.created.to_string()))
        .with("Driver", network.spec.driver.clone())
        .with("ID", display_id(&network.id, no_trunc))
        .with("IPv4", "true")
        .with("IPv6", network.spec.ipv6.to_string())
        .with("Internal", network.spec.internal.to_string())
        .with("Labels", labels.join(","))
        .with("Name", network.spec.name.clone())
        .with("Scope", scope(network))
}

/// The default columns of `volume ls`.
pub const VOLUME_COLUMNS: &[Column] = &[("DRIVER", "Driver"), ("VOLUME NAME", "Name")];

/// One row of `volume ls`.
pub fn volume(volume: &Volume) -> Row {
    let labels = pairs(&volume.labels);
    Row::with_labels(&volume.labels)
        .with("Availability", "N/A")
        .with("CreatedAt", volume.created.to_string())
        .with("Driver", volume.driver.clone())
        .with("Group", "N/A")
        .with("Labels", labels.join(","))
        .with("Links", "N/A")
        .with("Mountpoint", volume.mountpoint.clone())
        .with("Name", volume.name.clone())
        .with("Scope", "local")
        .with("Size", "N/A")
        .with("Status", "N/A")
}

/// Renders the process table of `top`.
pub fn top(top: &orc_host::container::Top) -> String {
    let titles: Vec<&str> = top.titles.iter().map(String::as_str).collect();
    let mut table = Table::new(&titles);
    for process in &top.processes {
        table.row(process.iter().cloned());
    }
    table.render()
}

/// The columns of `images --digests`.
pub const DIGEST_COLUMNS: &[Column] = &[
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("DIGEST", "Digest"),
    ("IMAGE ID", "ID"),
    ("CREATED", "CreatedSince"),
    ("SIZE", "Size"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_references() {
        assert_eq!(short_id("sha256:0123456789abcdef"), "0123456789ab");
        assert_eq!(short_id("short"), "short");
        assert_eq!(
            split_tag("localhost:5000/a/b:v1"),
            ("localhost:5000/a/b", "v1")
        );
        assert_eq!(
            split_tag("localhost:5000/a/b"),
            ("localhost:5000/a/b", "<none>")
        );
    }
}
