//! Restricts a release that was recorded with a kubeconfig. Does no I/O.
//!
//! Its author could record any text, while a backup and a restore act with the administrator's rights. So it keeps only
//! the data that its services really mount, and names no file or variable of the machine that restores it.

use std::collections::BTreeSet;
use std::path::Path;

use orc_base::id::hex;
use orc_compose::document::{members_mut, remove};
use orc_compose::record::definition::PRIVATE_DIR;
use orc_host::backup::{ProjectDefinition, ProjectFile};
use orc_host::container::Mount;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::release::contents::Stored;

/// They read files or run programs on the client.
const CLIENT_KEYS: [&str; 7] = [
    "build",
    "develop",
    "env_file",
    "extends",
    "label_file",
    "models",
    "provider",
];

/// Returns what is missing.
pub(super) fn restrict(definition: &mut ProjectDefinition, stored: &Stored<'_>) -> Vec<String> {
    let (supplied, mut missing) = (stored.supplied, Vec::new());
    let ProjectDefinition {
        compose,
        files,
        paths,
        volumes,
        excluded_volumes,
        ..
    } = definition;
    let (claimed, used) = (std::mem::take(files), used_sources(compose));
    let mut add_file = |key: String, file: ProjectFile| {
        let path = format!("{PRIVATE_DIR}/deployed/{:.16}", hex(&Sha256::digest(key)));
        files.insert(path.clone(), file);
        path
    };
    remove(compose, &["include", "models"]);
    for section in ["secrets", "configs"] {
        for (key, source) in members_mut(compose, &format!("/{section}")) {
            let file = source["file"].as_str().and_then(|path| claimed.get(path));
            if let Some(file) = file {
                source["file"] = add_file(format!("{section}/{key}"), file.clone()).into();
            } else if remove(source, &["file", "environment"]) {
                *source = json!({ "external": true, "name": source["name"] });
                missing.extend(used.contains(key).then(|| {
                    format!("{section}.{key} is not copied, because the cluster does not have it")
                }));
            }
        }
    }
    paths.clear();
    for (name, service) in members_mut(compose, "/services") {
        remove(service, &CLIENT_KEYS);
        if let Some(Value::Object(variables)) = service.get_mut("environment") {
            variables.retain(|_, value| !value.is_null());
        }
        if let Some(Value::Array(options)) = service.get_mut("security_opt") {
            options.retain(|option| {
                option
                    .as_str()
                    .is_some_and(|text| !text.starts_with("seccomp=."))
            });
        }
        let Some(Value::Array(mounts)) = service.get_mut("volumes") else {
            continue;
        };
        mounts.retain_mut(|mount| {
            let [source, target] = ["source", "target"].map(|key| mount[key].as_str().unwrap_or_default().to_owned());
            if mount["type"] != "bind" {
                return true;
            }
            if let Some(file) = stored.config_at(name, &target) {
                (mount["source"], mount["read_only"]) = (add_file(format!("{name}:{target}"), file).into(), true.into());
            } else if let Some(path) = supplied.paths.get(&source).filter(|path| path.mounts.contains(&(name.clone(), target.clone()))) {
                paths.insert(source, path.clone());
            } else if !stored.mounts().any(|real| matches!(real, Mount::Bind { source: path, .. } if path == Path::new(&source))) {
                missing.push(format!("service {name}: {source} is not copied, because it is not mounted"));
                return false;
            }
            true
        });
    }
    let is_own = |volume: &str| {
        supplied.volumes.contains(volume)
            || stored
                .mounts()
                .any(|real| matches!(real, Mount::Volume { name, .. } if name == volume))
            || stored.volumes.contains(volume)
    };
    // Only an administrator takes a volume out of the backups.
    volumes.extend(&*excluded_volumes - &supplied.excluded_volumes);
    excluded_volumes.retain(|volume| supplied.excluded_volumes.contains(volume));
    volumes.retain(|volume| is_own(volume));
    missing
}

/// The daemon runs the hooks without admission. So under `restricted`, they keep only a `user` that the administrator
/// has `supplied` for their service. The namespace is the first of the `guards`. Returns what is missing.
pub(crate) fn restrict_hooks(
    definition: &mut ProjectDefinition,
    supplied: &ProjectDefinition,
    guards: &[Value],
) -> Vec<String> {
    let level = guards
        .first()
        .map(|namespace| &namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"]);
    if definition.author.is_none() || level.is_none_or(|level| level != "restricted") {
        return Vec::new();
    }
    let mut missing = BTreeSet::new();
    for hook in &mut definition.hooks {
        let is_granted = supplied
            .hooks
            .iter()
            .any(|own| own.service == hook.service && own.process.user == hook.process.user);
        if let Some(user) = hook.process.user.take_if(|_| !is_granted) {
            missing.insert(format!(
                "service {}: its hooks did not run as `{user}`, which only an administrator may set under Pod Security `restricted`",
                hook.service
            ));
        }
    }
    Vec::from_iter(missing)
}

fn used_sources(compose: &Value) -> BTreeSet<String> {
    let services = compose["services"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.values());
    let references = services
        .flat_map(|service| [&service["secrets"], &service["configs"]])
        .filter_map(Value::as_array)
        .flatten();
    references
        .filter_map(|reference| Some(reference["source"].as_str()?.to_owned()))
        .collect()
}

#[test]
fn a_forged_release_names_nothing_of_the_administrator() {
    let mut forged = ProjectDefinition {
        compose: json!({
            "secrets": { "a": { "file": "./backup.key" }, "b": { "environment": "TOKEN" } },
            "services": { "web": {
                "provider": { "type": "sh" },
                "environment": { "TOKEN": null, "A": "1" },
                "secrets": [{ "source": "a" }],
                "volumes": [{ "type": "bind", "source": "/etc" }, { "type": "bind", "source": "./backup.key" }],
            } },
        }),
        paths: [("./backup.key".into(), Default::default())].into(),
        volumes: ["bank_db".into()].into(),
        excluded_volumes: ["bank_db".into()].into(),
        ..ProjectDefinition::default()
    };
    let missing = restrict(&mut forged, &Stored::new(&ProjectDefinition::default()));
    assert_eq!(missing.len(), 3, "{missing:?}");
    let text = serde_json::to_string(&forged).unwrap();
    for name in ["backup.key", "TOKEN", "/etc", "provider", "bank_db"] {
        assert!(!text.contains(name), "{text}");
    }
}

#[test]
fn only_an_administrator_sets_a_restricted_hooks_user() {
    let release = |author: Option<&str>, user: &str| ProjectDefinition {
        author: author.map(str::to_owned),
        hooks: vec![orc_host::backup::Hook {
            service: "db".into(),
            after: false,
            process: orc_host::exec::ExecSpec {
                user: Some(user.into()),
                ..Default::default()
            },
            timeout: Default::default(),
        }],
        ..ProjectDefinition::default()
    };
    let ci = Some("ci");
    for (level, author, supplied, is_kept) in [
        ("restricted", ci, release(None, "postgres"), false),
        ("restricted", ci, release(None, "root"), true),
        ("restricted", None, release(None, "postgres"), true),
        ("baseline", ci, release(None, "postgres"), true),
    ] {
        let labels = json!({ "pod-security.kubernetes.io/enforce": level });
        let guards = [json!({ "metadata": { "labels": labels } })];
        let mut definition = release(author, "root");
        let missing = restrict_hooks(&mut definition, &supplied, &guards);
        assert_eq!(definition.hooks[0].process.user.is_some(), is_kept);
        assert_eq!(missing.is_empty(), is_kept);
    }
}
