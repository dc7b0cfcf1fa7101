//! Restores and clones a release that was deployed with a kubeconfig, without giving it the administrator's rights.
//!
//! A restore passes the cluster's admission again. A clone may run on a host, which has none, so it keeps only the keys
//! that give no access to anything outside the project.

use orc_base::{Error, Result};
use orc_compose::document::{members_mut, remove};
use orc_compose::model::protection::BACKUP;
use orc_compose::state::replicas::Replicas;
use orc_host::backup::{ItemKind, Manifest, ProjectDefinition, Scope};
use orc_terminal::out;
use serde_json::Value;

const HARMLESS_KEYS: [&str; 34] = [
    "cap_drop",
    "command",
    "configs",
    "cpus",
    "depends_on",
    "deploy",
    "dns",
    "dns_search",
    "entrypoint",
    "environment",
    "expose",
    "extra_hosts",
    "group_add",
    "healthcheck",
    "hostname",
    "image",
    "init",
    "links",
    "mem_limit",
    "networks",
    "ports",
    "profiles",
    "read_only",
    "restart",
    "scale",
    "secrets",
    "shm_size",
    "stop_grace_period",
    "stop_signal",
    "tmpfs",
    "user",
    "volumes",
    "working_dir",
    BACKUP,
];
const HARMLESS_DEPLOY_KEYS: [&str; 5] = [
    "mode",
    "placement",
    "replicas",
    "restart_policy",
    "resources",
];

/// For a clone's definition. Returns notes.
pub(super) fn disarm(definition: &mut ProjectDefinition) -> Result<Vec<String>> {
    let (Some(author), mut notes) = (definition.author.take(), Vec::new()) else {
        return Ok(Vec::new());
    };
    let compose = &mut definition.compose;
    let declared = compose.clone();
    for (_, volume) in members_mut(compose, "/volumes") {
        remove(volume, &["driver", "driver_opts", "labels"]);
    }
    for (name, service) in members_mut(compose, "/services") {
        for section in ["secrets", "configs"] {
            let mut keys = service[section]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|reference| reference["source"].as_str());
            if let Some(key) = keys.find(|key| declared[section][key]["external"] == true) {
                return Err(Error::denied(format!(
                    "{author} deployed service {name} with a kubeconfig, so a clone cannot have its external {section}.{key}"
                )));
            }
        }
        let mut dropped = Vec::new();
        for (pointer, harmless) in [
            ("", &HARMLESS_KEYS[..]),
            ("/deploy", &HARMLESS_DEPLOY_KEYS),
            ("/deploy/resources", &["limits"]),
        ] {
            if let Some(Value::Object(keys)) = service.pointer_mut(pointer) {
                keys.retain(|key, value| {
                    let is_kept = harmless.contains(&key.as_str()) || is_restriction(key, value);
                    dropped.extend((!is_kept).then(|| key.clone()));
                    is_kept
                });
            }
        }
        // A name without a registry's digest could be another project's build.
        if let Some(Value::Array(mounts)) = service.get_mut("volumes") {
            mounts.retain(|mount| {
                let source = mount["source"].as_str().unwrap_or_default();
                let is_kept = mount["type"] != "image" || source.contains('@');
                dropped.extend((!is_kept).then(|| format!("volumes (image {source})")));
                is_kept
            });
        }
        // The restore tags the image, and must not take a name that others use.
        service["image"] = format!("{}-{name}", definition.name).into();
        if !dropped.is_empty() {
            notes.push(format!("service {name}: these keys are removed, because {author} deployed it with a kubeconfig: {}", dropped.join(", ")));
        }
    }
    Ok(notes)
}

fn is_restriction(key: &str, value: &Value) -> bool {
    let starts_with =
        |value: &Value, prefix| value.as_str().is_some_and(|text| text.starts_with(prefix));
    match key {
        "network_mode" => *value == "none" || starts_with(value, "service:"),
        "security_opt" => value.as_array().is_some_and(|all| {
            all.iter()
                .all(|option| starts_with(option, "no-new-privileges"))
        }),
        _ => false,
    }
}

/// An editor cannot give a new service the anonymous volumes that came from a host, so they get the service's name.
pub fn rename_anonymous_volumes(manifest: &mut Manifest) -> Result<()> {
    if !matches!(&manifest.scope, Scope::Project(definition) if definition.author.is_some()) {
        return Ok(());
    }
    let mut all: Replicas = serde_json::from_value(manifest.replicas.take())?;
    for (service, replicas) in &mut all {
        let volumes = replicas
            .iter_mut()
            .flat_map(|replica| replica.volumes.values_mut());
        for volume in volumes.filter(|volume| !volume.contains('_')) {
            let new = format!("{service}-{volume:.12}-0");
            out::note(&format!(
                "Volume {volume} stays as it is, and is restored as {new}"
            ));
            for item in &mut manifest.items {
                if let ItemKind::Volume { spec, .. } = &mut item.kind
                    && spec.name == *volume
                {
                    spec.name.clone_from(&new);
                }
            }
            *volume = new;
        }
    }
    manifest.replicas = serde_json::to_value(all)?;
    Ok(())
}

#[test]
fn a_clone_mounts_no_local_image_that_an_editor_named() {
    use serde_json::json;

    let mounts = ["bank-web", "sha256:72", "app@sha256:34"]
        .map(|source| json!({ "type": "image", "source": source }));
    let mut definition = ProjectDefinition {
        author: Some("ci".into()),
        compose: json!({ "services": { "web": { "volumes": mounts } } }),
        ..ProjectDefinition::default()
    };
    assert_eq!(disarm(&mut definition).unwrap().len(), 1);
    assert_eq!(
        definition.compose["services"]["web"]["volumes"],
        json!([mounts[2]])
    );
}
