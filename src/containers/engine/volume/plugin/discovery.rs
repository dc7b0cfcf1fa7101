//! Finds plugins where Docker looks for them: sockets, and `.spec` or `.json` files that name one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use orc_base::error::excerpt;
use orc_base::{Context, Error, Name, Result, fs};
use serde_json::Value;

use crate::volume::plugin::client::json_str;

/// Directories and file extensions, in order of precedence.
const LOCATIONS: [(&str, &[&str]); 3] = [
    ("run/docker/plugins", &["sock"]),
    ("etc/docker/plugins", &["spec", "json"]),
    ("usr/lib/docker/plugins", &["spec", "json"]),
];
const MAX_SPEC_BYTES: u64 = 64 << 10;

/// The names of all installed plugins, of any type.
pub(super) fn names(root: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (directory, _) in LOCATIONS {
        for path in fs::list(&root.join(directory)).unwrap_or_default() {
            let name = if path.is_dir() {
                path.file_name()
            } else {
                path.file_stem()
            };
            let name = name.and_then(|name| name.to_str());
            names.extend(
                name.filter(|name| find_file(root, name).is_some())
                    .map(str::to_owned),
            );
        }
    }
    names
}

/// The socket of a plugin. `NotFound` if it is not installed.
pub(super) fn socket(root: &Path, name: &str) -> Result<PathBuf> {
    let Some(path) = find_file(root, name) else {
        return Err(Error::not_found(format!(
            "plugin \"{}\" not found: start it on this host, with its socket in /{}",
            excerpt(name),
            LOCATIONS[0].0
        )));
    };
    read_socket_path(&path).context(|| format!("read {}", path.display()))
}

fn find_file(root: &Path, name: &str) -> Option<PathBuf> {
    name.parse::<Name>().ok()?;
    let mut candidates = Vec::new();
    for (directory, extensions) in LOCATIONS {
        for extension in extensions {
            let (directory, file) = (root.join(directory), format!("{name}.{extension}"));
            candidates.extend([directory.join(&file), directory.join(name).join(file)]);
        }
    }
    candidates.into_iter().find(|path| path.exists())
}

fn read_socket_path(path: &Path) -> Result<PathBuf> {
    let address = match path.extension().and_then(|extension| extension.to_str()) {
        Some("spec") => {
            String::from_utf8_lossy(&fs::read_limited(path, MAX_SPEC_BYTES)?).into_owned()
        }
        Some("json") => {
            let spec: Value = serde_json::from_slice(&fs::read_limited(path, MAX_SPEC_BYTES)?)?;
            json_str(&spec, "Addr").to_owned()
        }
        _ => return Ok(path.to_owned()),
    };
    let socket = address.trim().strip_prefix("unix://");
    socket.map(PathBuf::from).ok_or_else(|| {
        Error::unsupported(format!(
            "plugin address `{}` is not supported: use unix://PATH",
            excerpt(address.trim())
        ))
    })
}
