//! Cuts the ways from a clone to its original that lead through the host, and names those that remain. Does no I/O.
//!
//! A read-only mount does not stop `connect`, so a clone never mounts a path in which its original may have a socket.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use orc_compose::record::data::overlaps;
use orc_compose::record::definition::PRIVATE_DIR;
use orc_host::backup::{Item, ItemKind, ProjectDefinition};
use orc_host::volume::is_data_path;
use orc_host::volume::snapshot::Source;
use serde_json::Value;

/// These and their parents have the daemon's socket, or lead to the files of other containers.
const SHARED_ROOTS: [&str; 5] = [
    "/run/orc",
    "/var/run/orc",
    "/proc",
    "/tmp",
    "/var/lib/orc/volumes",
];

fn absolute_source(mount: &Value) -> Option<&Path> {
    mount["source"]
        .as_str()
        .filter(|source| mount["type"] == "bind" && !source.starts_with('.'))
        .map(Path::new)
}

fn is_socket(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension == "sock")
        || path.ends_with("socket")
}

fn private(path: &Path) -> String {
    format!(
        "{PRIVATE_DIR}/host{}",
        path.display()
            .to_string()
            .trim_end_matches('/')
            .replace("/..", "/parent")
    )
}

/// The absolute bind sources in which the project may have data or sockets.
pub(super) fn written_paths(definition: &ProjectDefinition) -> Vec<PathBuf> {
    let mounts = definition.compose["services"]
        .as_object()
        .into_iter()
        .flat_map(|services| services.values())
        .filter_map(|service| service["volumes"].as_array())
        .flatten();
    mounts
        .filter(|mount| mount["read_only"] != true)
        .filter_map(absolute_source)
        .filter(|path| {
            path.parent().is_some()
                && !is_socket(path)
                && (is_data_path(path) || path.starts_with("/run") || path.starts_with("/var/run"))
        })
        .map(Path::to_owned)
        .collect()
}

/// Moves the absolute paths that the project writes into the clone's directory. Returns notes.
pub(super) fn host_paths(definition: &mut ProjectDefinition, items: &mut [Item]) -> Vec<String> {
    let written = written_paths(definition);
    let Some(services) = definition.compose["services"].as_object_mut() else {
        return Vec::new();
    };
    // They also are the original's if a mount names them by their absolute path.
    let own = Vec::from_iter(
        definition
            .paths
            .values()
            .filter(|path| path.writable)
            .map(|path| path.path.clone()),
    );
    let (mut copied, mut notes) = (Vec::new(), Vec::new());
    for item in items {
        if let ItemKind::HostPath { path, is_file } = item.kind.clone() {
            definition.paths.entry(private(&path)).or_default().writable = true;
            item.kind = ItemKind::ProjectPath {
                relative: private(&path),
                source: Source::Path(path.clone()),
                is_file,
                sent: None,
            };
            copied.push(path);
        }
    }
    for (key, service) in services {
        let Some(Value::Array(mounts)) = service.get_mut("volumes") else {
            continue;
        };
        mounts.retain_mut(|mount| {
            let Some(path) = absolute_source(mount).map(Path::to_owned) else {
                return true;
            };
            let mut note =
                |text: &str| notes.push(format!("service {key}: {} {text}", path.display()));
            if written.iter().any(|root| path.starts_with(root)) {
                let source = private(&path);
                note(&format!(
                    "is {source}, {}",
                    if copied.iter().any(|root| path.starts_with(root)) {
                        "a copy"
                    } else {
                        "which starts empty"
                    }
                ));
                definition
                    .paths
                    .entry(source.clone())
                    .or_default()
                    .mounts
                    .push((
                        key.clone(),
                        mount["target"].as_str().unwrap_or_default().to_owned(),
                    ));
                (mount["source"], mount["bind"]["create_host_path"]) = (source.into(), true.into());
            } else if is_socket(&path)
                || written
                    .iter()
                    .chain(&own)
                    .any(|other| overlaps(other, &path))
                || SHARED_ROOTS
                    .iter()
                    .any(|root| Path::new(root).starts_with(&path))
            {
                note("is not mounted, because it could reach the original");
                return false;
            } else if std::mem::replace(&mut mount["read_only"], true.into()) != true {
                note("is mounted read-only");
            }
            true
        });
    }
    notes
}

/// Removes a service's other access to the host.
pub(super) fn host_access(service: &mut Value, note: &mut dyn FnMut(&str)) {
    let Some(keys) = service.as_object_mut() else {
        return;
    };
    for key in ["use_api_socket", "pid", "ipc", "privileged"] {
        let is_shared = |value: &Value| {
            *value == true
                || value
                    .as_str()
                    .is_some_and(|mode| mode == "host" || mode.starts_with("container:"))
        };
        if keys.get(key).is_some_and(is_shared) {
            keys.remove(key);
            note(&format!("`{key}` is removed"));
        }
    }
    if let Some(Value::Array(hosts)) = keys.get_mut("extra_hosts")
        && hosts
            .extract_if(.., |entry| {
                entry
                    .as_str()
                    .is_some_and(|text| text.ends_with("host-gateway"))
            })
            .count()
            > 0
    {
        note("its names for `host-gateway` are removed, because the host has the original's ports");
    }
    let variables = service["environment"].as_object().into_iter().flatten();
    let names = Vec::from_iter(
        variables
            .filter(|(name, value)| {
                value
                    .as_str()
                    .is_some_and(|value| is_outside_address(name, value))
            })
            .map(|(name, _)| name.as_str()),
    );
    if !names.is_empty() {
        note(&format!(
            "these variables name outside addresses, which it shares with the original: {}",
            names.join(", ")
        ));
    }
}

/// A service's name has no dot, as a rule.
pub(super) fn is_outside_address(variable: &str, value: &str) -> bool {
    let is_host_setting = ["HOST", "SERVER", "ADDR", "ENDPOINT"]
        .iter()
        .any(|word| variable.to_ascii_uppercase().contains(word));
    value.split([',', ';', ' ', '\n']).any(|word| {
        let url = word.split_once("://").map(|(_, rest)| rest);
        let authority = url
            .unwrap_or(word)
            .split(['/', '?'])
            .next()
            .unwrap_or_default()
            .rsplit(['@', '='])
            .next()
            .unwrap_or_default();
        let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
        match host.parse::<Ipv4Addr>() {
            Ok(address) => !address.is_loopback() && !address.is_unspecified(),
            Err(_) => {
                host.contains('.')
                    && (url.is_some()
                        || is_host_setting
                        || port.parse::<u16>().is_ok()
                        || host.contains(".svc"))
            }
        }
    })
}

#[test]
fn finds_outside_addresses() {
    for (variable, value, expected) in [
        ("URL", "postgres://a:b.c@db.example.com/shop", true),
        ("URL", "postgres://a:b.c@db/shop.v2", false),
        ("DB_HOST", "db.prod", true),
        ("DB", "db.prod.svc.cluster.local", true),
        ("PEERS", "a,cache.example.com:6379", true),
        ("DSN", "user=a host=192.0.2.1", true),
        ("HOST", "0.0.0.0", false),
        ("FILE", "app.conf", false),
    ] {
        assert_eq!(is_outside_address(variable, value), expected, "{value}");
    }
}
