//! Completes a release with the backup settings, and with the services of the Compose file that are not deployed: their
//! data still counts, but a restore does not start them. Does no I/O.

use std::collections::BTreeSet;

use orc_compose::document::{members_mut, remove};
use orc_compose::model::protection::BACKUP;
use orc_host::backup::{ProjectDefinition, ProjectPath};
use serde_json::Value;

fn members<'v>(
    compose: &'v Value,
    section: &str,
) -> impl Iterator<Item = (&'v String, &'v Value)> + use<'v> {
    compose[section].as_object().into_iter().flatten()
}

pub(super) fn add(release: &mut ProjectDefinition, supplied: &ProjectDefinition) {
    let (compose, file) = (&mut release.compose, &supplied.compose);
    if let Some(password) = compose[BACKUP]["password_file"].as_str() {
        release
            .paths
            .retain(|relative, path| relative != password || !path.mounts.is_empty());
    }
    remove(compose, &[BACKUP]);
    if let Some(settings) = file.get(BACKUP) {
        compose[BACKUP] = settings.clone();
    }
    let is_renamed = |service: &Value| {
        members(compose, "services").any(|(name, other)| {
            file["services"][name].is_null()
                && other["volumes"].is_array()
                && other["volumes"] == service["volumes"]
        })
    };
    // An editor's release is newer than the supplied file, and may have removed a service.
    let added = BTreeSet::from_iter(
        members(file, "services")
            .filter(|(name, service)| {
                compose["services"][name].is_null()
                    && (service["profiles"].is_array()
                        || release.author.is_none() && !is_renamed(service))
            })
            .map(|(name, _)| name),
    );
    for section in [
        "services", "networks", "volumes", "secrets", "configs", "models",
    ] {
        for (key, value) in members(file, section).filter(|_| !added.is_empty()) {
            if compose[section][key].is_null() && (section != "services" || added.contains(key)) {
                compose[section][key] = value.clone();
            }
        }
    }
    let names = BTreeSet::from_iter(members(compose, "services").map(|(name, _)| name.clone()));
    release.undeployed.extend(added.iter().copied().cloned());
    for (_, service) in members_mut(compose, "/services") {
        if let Some(Value::Object(dependencies)) = service.get_mut("depends_on") {
            dependencies.retain(|name, _| names.contains(name));
        }
    }
    for (relative, path) in &supplied.paths {
        for mount in path
            .mounts
            .iter()
            .filter(|(service, _)| added.contains(service))
        {
            let own = release
                .paths
                .entry(relative.clone())
                .or_insert_with(|| ProjectPath {
                    mounts: Vec::new(),
                    ..path.clone()
                });
            own.mounts.push(mount.clone());
            own.writable |= path.writable;
        }
    }
    let text = compose.to_string();
    for (relative, content) in &supplied.files {
        if text.contains(&Value::from(&**relative).to_string()[1..]) {
            release
                .files
                .entry(relative.clone())
                .or_insert_with(|| content.clone());
        }
    }
    // Neither a rollback nor an editor takes a volume out of the backups.
    release.volumes.extend(supplied.volumes.iter().cloned());
    release.excluded_volumes =
        &(&release.excluded_volumes | &supplied.excluded_volumes) - &release.volumes;
    release.author = release
        .author
        .take()
        .or(supplied.author.clone().filter(|_| !added.is_empty()));
}
