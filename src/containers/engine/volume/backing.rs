//! The storage behind a volume of the `local` driver: its own directory, a host directory, or a file system
//! that is mounted while the volume is in use.
//!
//! The options are Docker's `type`, `device` and `o`, with their meanings from mount(8).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};

use crate::container::names::escape;
use crate::volume::file_system::FileSystem;

/// The maximum number of entries in the option `o`.
const MAX_MOUNT_OPTIONS: usize = 256;

/// Where a volume's data is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Backing {
    /// In the volume's own directory under the data root.
    Managed,
    /// In a host directory.
    Directory {
        /// An absolute path.
        path: PathBuf,
        /// The volume gives read-only access to it.
        read_only: bool,
    },
    /// On a separately mounted file system.
    Mounted(FileSystem),
}

/// Parses a volume's driver options.
pub(crate) fn parse_backing(options: &BTreeMap<String, String>) -> Result<Backing> {
    let option = |key| options.get(key).map_or("", String::as_str);
    if let Some(key) = options
        .keys()
        .find(|key| !matches!(key.as_str(), "type" | "o" | "device"))
    {
        return Err(Error::invalid(format!(
            "invalid option `{}` for a local volume: use type, o and device",
            escape(key)
        )));
    }
    if options.values().all(String::is_empty) {
        return Ok(Backing::Managed);
    }
    let mount_options: Vec<&str> = option("o")
        .split(',')
        .filter(|entry| !entry.is_empty())
        .collect();
    if mount_options.len() > MAX_MOUNT_OPTIONS {
        return Err(Error::invalid(format!(
            "volume option o has {} entries: the limit is {MAX_MOUNT_OPTIONS}",
            mount_options.len()
        )));
    }
    let is_bind = mount_options
        .iter()
        .any(|entry| matches!(*entry, "bind" | "rbind"));
    match option("type") {
        // As in mount(2), a bind mount ignores the type and the file-system-specific options.
        _ if is_bind => bind_directory(option("device"), &mount_options),
        "" | "none" | "bind" => Err(Error::invalid(
            "missing volume option `type`: use type=none o=bind device=<directory>, or a type such as tmpfs",
        )),
        kind => FileSystem::new(kind, option("device"), &mount_options).map(Backing::Mounted),
    }
}

fn bind_directory(device: &str, mount_options: &[&str]) -> Result<Backing> {
    match Path::new(device) {
        path if path.is_absolute() => Ok(Backing::Directory {
            path: path.into(),
            read_only: mount_options.contains(&"ro"),
        }),
        path => Err(Error::invalid(format!(
            "volume option device={} must be an absolute path",
            path.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    fn parse(options: &[(&str, &str)]) -> Result<Backing> {
        let options = options
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        parse_backing(&options.collect())
    }

    #[test]
    fn parses_options_like_mount() {
        assert_eq!(parse(&[]).unwrap(), Backing::Managed);
        assert_eq!(parse(&[("type", ""), ("o", "")]).unwrap(), Backing::Managed);
        assert_eq!(
            parse(&[("type", "none"), ("o", "bind,ro"), ("device", "/srv")]).unwrap(),
            Backing::Directory {
                path: "/srv".into(),
                read_only: true
            }
        );
    }

    #[test]
    fn errors_name_the_option() {
        for (options, kind, expected) in [
            (&[("size", "10g")][..], Kind::Invalid, "`size`"),
            (
                &[("o", "bind"), ("device", "relative")],
                Kind::Invalid,
                "relative",
            ),
            (&[("o", "size=1m")], Kind::Invalid, "type"),
            (&[("type", "a b")], Kind::Invalid, "a b"),
            (&[("type", "x/../y")], Kind::Invalid, "x/../y"),
        ] {
            let error = parse(options).unwrap_err();
            assert_eq!(error.kind(), kind, "{error}");
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
