//! `compose ps`, `ls` and `images`.

use std::collections::BTreeMap;

use orc_base::Time;
use orc_compose::state::labels;
use orc_host::container::Container;
use orc_host::image::Image;
use serde_json::{Value, json};

use crate::format::{Column, Row};
use crate::views::describe;

/// The default columns of `compose ps`.
pub const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("IMAGE", "Image"),
    ("COMMAND", "Command"),
    ("SERVICE", "Service"),
    ("CREATED", "RunningFor"),
    ("STATUS", "Status"),
    ("PORTS", "Ports"),
];

/// One container with docker compose's fields.
pub fn row(container: &Container, project: &str, now: Time, whole: bool) -> Row {
    let publishers: Vec<Value> = container
        .published
        .iter()
        .map(|port| {
            json!({
                "URL": port.host_ip.to_string(), "TargetPort": port.port.number,
                "PublishedPort": port.host_port, "Protocol": port.port.protocol.to_string(),
            })
        })
        .collect();
    let general = describe::container(container, now, whole);
    let exit = container.state.exit().map_or(0, |exit| exit.code);
    let health = container
        .health
        .as_ref()
        .map_or("", |health| health.status.as_str());
    let service = container.labels.get(labels::SERVICE);
    let mut row = general
        .with("ExitCode", exit)
        .with("Health", health)
        .with("Name", container.name.clone())
        .with("Project", project)
        .with("Publishers", publishers)
        .with("Service", service.map_or("", String::as_str));
    row.fields.sort_by_key(|(name, _)| *name);
    row
}

/// The default columns of `compose ls`.
pub const PROJECTS: &[Column] = &[
    ("NAME", "Name"),
    ("STATUS", "Status"),
    ("CONFIG FILES", "ConfigFiles"),
];

/// One row of `compose ls`.
pub fn project(name: &str, containers: &[&Container]) -> Row {
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    for container in containers {
        *states.entry(container.state.as_str()).or_default() += 1;
    }
    let status: Vec<String> = states
        .iter()
        .map(|(state, count)| format!("{state}({count})"))
        .collect();
    let files = containers
        .iter()
        .find_map(|container| container.labels.get(labels::CONFIG_FILES));
    Row::default()
        .with("Name", name)
        .with("Status", status.join(", "))
        .with("ConfigFiles", files.cloned().unwrap_or_default())
}

/// The default columns of `compose images`.
pub const IMAGES: &[Column] = &[
    ("CONTAINER", "ContainerName"),
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("PLATFORM", "Platform"),
    ("IMAGE ID", "ID"),
    ("SIZE", "Size"),
    ("CREATED", "CreatedSince"),
];

/// The image of one container: for programs ids are whole and sizes numbers, as docker compose has it.
pub fn image_row(container: &Container, image: &Image, now: Time, as_json: bool) -> Row {
    let (repository, tag) = describe::split_tag(&container.spec.image);
    let row = Row::default()
        .with("ContainerName", container.name.clone())
        .with("Repository", repository)
        .with("Tag", if tag == "<none>" { "latest" } else { tag })
        .with("Platform", format!("{}/{}", image.os, image.architecture));
    match as_json {
        true => row
            .with("ID", image.id.clone())
            .with("Size", image.size_bytes)
            .with("Created", image.created.map(|time| time.to_string())),
        false => row
            .with("ID", describe::short_id(&image.id))
            .with("Size", orc_base::units::format_bytes(image.size_bytes))
            .with(
                "CreatedSince",
                image
                    .created
                    .map_or("N/A".into(), |time| describe::ago(time, now)),
            ),
    }
}
