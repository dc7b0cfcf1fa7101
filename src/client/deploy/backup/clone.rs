//! Rewrites a project's manifest so that the copy shares nothing writable with the original, and takes over
//! none of its ports, host names or schedules. Performs no I/O.

use std::path::Path;

use orc_base::{Error, Result};
use orc_compose::copy::{release_addresses, remove_proxy_settings};
use orc_compose::document::{items_mut, members_mut, remove};
use orc_compose::model::protection::{BACKUP, STANDBY, STORAGE};
use orc_compose::record::data::{DataMount, DataSource, overlaps};
use orc_compose::record::definition::PRIVATE_DIR;
use orc_compose::state::labels;
use orc_compose::state::replicas::Replicas;
use orc_host::backup::{ItemKind, Manifest, Scope};
use orc_host::container::SCHEDULE_LABEL;
use orc_host::swarm::STACK;
use serde_json::{Value, json};

use crate::backup::{editor, isolation};

/// Scheduled services are in this profile, so they start only on request.
const SCHEDULED_PROFILE: &str = "scheduled";

/// A path outside the project directory could be the original's.
fn inside(relative: &str) -> String {
    match relative
        .strip_prefix("..")
        .filter(|rest| rest.is_empty() || rest.starts_with('/'))
    {
        Some(rest) => format!("{PRIVATE_DIR}/parent{}", rest.replace("/..", "-parent")),
        None => relative.to_owned(),
    }
}

/// The name that a volume or service of the project `original` has in its `clone`.
pub(super) fn rename(name: &str, original: &str, clone: &str) -> String {
    match name.strip_prefix(&format!("{original}_")) {
        Some(rest) => format!("{clone}_{rest}"),
        None => format!("{clone}_copy-{name}"),
    }
}

/// Returns the ways in which the clone differs, and the path of the backup password, which it must not get.
pub fn rewrite(manifest: &mut Manifest, name: &str) -> Result<(Vec<String>, Option<String>)> {
    let Scope::Project(definition) = &mut manifest.scope else {
        return Err(Error::invalid("not a project"));
    };
    let original = std::mem::replace(&mut definition.name, name.to_owned());
    let rename = |old: &str| rename(old, &original, name);
    let mut notes = isolation::host_paths(definition, &mut manifest.items);
    let compose = &mut definition.compose;
    let password = compose[BACKUP]["password_file"].as_str().map(str::to_owned);
    definition
        .files
        .retain(|path, _| Some(path) != password.as_ref());
    compose["name"] = name.into();
    if remove(compose, &[BACKUP]) {
        notes.push("backups are disabled".to_owned());
    }
    for (_, volume) in members_mut(compose, "/volumes") {
        volume["name"] = rename(volume["name"].as_str().unwrap_or_default()).into();
        remove(volume, &["external", STANDBY, STORAGE]);
        if volume["driver_opts"]["type"] != "tmpfs" {
            remove(volume, &["driver", "driver_opts"]);
        }
    }
    for (key, network) in members_mut(compose, "/networks") {
        if network["external"] == true {
            notes.push(format!(
                "the external network {key} is replaced by a private one"
            ));
        }
        remove(
            network,
            &["name", "external", "ipam", "driver", "driver_opts"],
        );
    }
    for section in ["/secrets", "/configs"] {
        for (_, source) in
            members_mut(compose, section).filter(|(_, source)| source["external"] != true)
        {
            remove(source, &["name"]);
        }
    }
    for (key, service) in members_mut(compose, "/services") {
        let mut note = |text: &str| notes.push(format!("service {key}: {text}"));
        isolation::host_access(service, &mut note);
        isolate_data(service)
            .map_err(|error| error.within(format!("cannot clone service {key}")))?;
        isolate_network(service, &mut note);
        if remove(service, &["build"]) {
            remove(service, &["pull_policy"]);
            service["image"] = format!("{name}-{key}").into();
        }
        remove(service, &["develop"]);
        if [
            &service["x-orc-schedule"],
            &service["labels"][SCHEDULE_LABEL],
            &service["deploy"]["labels"][SCHEDULE_LABEL],
        ]
        .iter()
        .any(|value| !value.is_null())
        {
            service["profiles"] = json!([SCHEDULED_PROFILE]);
            definition.images.remove(key);
            note(&format!(
                "its schedule is disabled; enable it with `--profile {SCHEDULED_PROFILE}`"
            ));
        }
    }
    notes.extend(editor::disarm(definition)?);
    definition.paths = std::mem::take(&mut definition.paths)
        .into_iter()
        .map(|(relative, path)| (inside(&relative), path))
        .collect();
    for item in &mut manifest.items {
        match &mut item.kind {
            ItemKind::Volume { spec, .. } => {
                (spec.name, spec.driver, spec.options) =
                    (rename(&spec.name), String::new(), [].into());
                spec.labels.remove(labels::CONFIG_HASH);
                spec.labels.insert(labels::PROJECT.into(), name.into());
                spec.labels
                    .entry(STACK.into())
                    .and_modify(|stack| name.clone_into(stack));
            }
            ItemKind::ProjectPath { relative, .. } => *relative = inside(relative),
            ItemKind::HostPath { .. } | ItemKind::Image { .. } | ItemKind::ClusterState { .. } => {}
        }
    }
    let mut replicas: Replicas = serde_json::from_value(manifest.replicas.take())?;
    replicas
        .values_mut()
        .flatten()
        .flat_map(|replica| replica.volumes.values_mut())
        .for_each(|volume| *volume = rename(volume));
    manifest.replicas = replicas
        .iter()
        .map(|(service, replicas)| (rename(service), json!(replicas)))
        .collect();
    Ok((notes, password))
}

/// Keeps a [rewritten](rewrite) clone from opening connections to the outside. Its published ports still answer.
pub fn seal(manifest: &mut Manifest) {
    if let Scope::Project(definition) = &mut manifest.scope {
        let compose = &mut definition.compose;
        compose["networks"]["default"]["driver_opts"] = json!({});
        for (_, network) in members_mut(compose, "/networks") {
            network["driver_opts"] = json!({ orc_host::network::OUTBOUND_OPTION: "false" });
        }
        for (_, service) in members_mut(compose, "/services") {
            if matches!(service["network_mode"].as_str(), Some("bridge" | "default")) {
                remove(service, &["network_mode"]);
            }
        }
    }
}

/// Fails if a clone in `directory`, with its [rewritten](rewrite) manifest, would write to data of the `original`.
pub fn check_separate(manifest: &Manifest, directory: &Path, original: &[DataMount]) -> Result<()> {
    let Scope::Project(definition) = &manifest.scope else {
        return Ok(());
    };
    let volumes = definition.compose["volumes"].as_object();
    let shared = original.iter().find(|mount| match mount.place() {
        // An agent that mounts the whole host would leave no place for a clone.
        DataSource::Path(path) => path.parent().is_some() && overlaps(&path, directory),
        DataSource::Volume(name) | DataSource::SharedVolume(name) => volumes
            .into_iter()
            .flatten()
            .any(|(_, volume)| volume["name"] == name),
    });
    Error::all(shared.map(|mount| Error::conflict(format!(
        "the clone would write to {}, which is data of the original: choose another name or `--directory`", mount.place()
    ))))
}

fn isolate_data(service: &mut Value) -> Result<()> {
    if service.get("provider").is_some() {
        return Err(Error::unsupported(
            "its provider would give the clone the original's resource",
        ));
    }
    if items_mut(service, "/volumes_from").any(|source| {
        source
            .as_str()
            .is_some_and(|text| text.starts_with("container:"))
    }) {
        return Err(Error::unsupported(
            "it would share the volumes of a container outside the project",
        ));
    }
    for mount in items_mut(service, "/volumes").filter(|mount| mount["type"] == "bind") {
        let source = mount["source"].as_str().unwrap_or_default().to_owned();
        if source.starts_with('.') {
            mount["source"] = inside(&source).into();
        }
    }
    Ok(())
}

fn isolate_network(service: &mut Value, note: &mut dyn FnMut(&str)) {
    if items_mut(service, "/ports")
        .map(|port| remove(port, &["published"]))
        .fold(false, |any, removed| any | removed)
    {
        note("it publishes other ports; see `orc compose ps`");
    }
    if service["network_mode"].as_str().is_some_and(|mode| {
        !matches!(mode, "none" | "bridge" | "default") && !mode.starts_with("service:")
    }) {
        remove(service, &["network_mode"]);
        note("it uses the project's network instead of its `network_mode`");
    }
    remove(service, &["external_links"]);
    release_addresses(service);
    let mut has_hosts = false;
    if let Some(routes) = service
        .as_object_mut()
        .and_then(|service| service.remove("x-orc-route"))
        .filter(|routes| !routes.is_null())
    {
        let all = routes
            .as_array()
            .map_or(std::slice::from_ref(&routes), Vec::as_slice);
        let internal = Vec::from_iter(all.iter().filter(|route| route["host"].is_null()).cloned());
        has_hosts = internal.len() < all.len();
        if !internal.is_empty() {
            service["x-orc-route"] = internal.into();
        }
    }
    if remove_proxy_settings(service) || has_hosts {
        note("its host names are removed");
    }
}
