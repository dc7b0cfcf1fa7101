//! The short mount notations: `-v` and `HostConfig.Binds`, tmpfs options and `--volumes-from`.
//!
//! Compose's short `volumes` syntax is a different notation: it knows drive letters and ignores unknown
//! options.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use orc_base::{Error, Result, units};
use orc_host::container::{Mount, Submounts, VolumesFrom};

/// The propagation modes of a bind mount.
pub const PROPAGATIONS: [&str; 6] = [
    "private", "rprivate", "shared", "rshared", "slave", "rslave",
];

/// The `sharing` mode of `RUN --mount=type=cache`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Sharing {
    /// Concurrent builds use the same directory.
    #[default]
    Shared,
    /// A concurrent build gets a separate directory.
    Private,
    /// A concurrent build waits for the first to finish.
    Locked,
}

/// `[SOURCE:]TARGET[:OPTIONS]`. The caller decides whether the source is a path or a volume name: only
/// a client can resolve a relative path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeSpec {
    /// A host path or volume name; `None` for an anonymous volume.
    pub source: Option<String>,
    /// An absolute path in the container.
    pub target: String,
    /// SELinux relabeling for all containers (`z`, false) or for this one alone (`Z`, true).
    relabel: Option<bool>,
    read_only: bool,
    no_copy: bool,
    propagation: Option<String>,
}

impl VolumeSpec {
    /// A bind mount of `source`, which is created if it is missing.
    pub fn bind(&self, source: PathBuf) -> Mount {
        Mount::Bind {
            source,
            target: self.target.clone(),
            read_only: self.read_only,
            propagation: self.propagation.clone(),
            create_source: true,
            submounts: Submounts::Follow,
        }
    }

    /// A mount of the volume `name`.
    pub fn volume(&self, name: &str) -> Mount {
        Mount::Volume {
            name: name.to_owned(),
            target: self.target.clone(),
            read_only: self.read_only,
            no_copy: self.no_copy,
            subpath: None,
            labels: BTreeMap::new(),
            driver: String::new(),
            options: BTreeMap::new(),
        }
    }
}

impl FromStr for VolumeSpec {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (source, target, options) = match parts[..] {
            [target] => (None, target, ""),
            [source, target] => (Some(source), target, ""),
            [source, target, options] => (Some(source), target, options),
            _ => return Err(Error::invalid("use [SOURCE:]TARGET[:OPTIONS]")),
        };
        if !target.starts_with('/') {
            return Err(Error::invalid(
                "the target must be an absolute path in the container",
            ));
        }
        if source == Some("") {
            return Err(Error::invalid("the source is empty"));
        }
        let mut spec = Self {
            source: source.map(str::to_owned),
            target: target.to_owned(),
            ..Self::default()
        };
        for option in options.split(',') {
            match option {
                "ro" | "readonly" => spec.read_only = true,
                "rw" => spec.read_only = false,
                "nocopy" => spec.no_copy = true,
                "z" | "Z" => spec.relabel = Some(option == "Z"),
                // The consistency modes have no effect on Linux.
                "" | "cached" | "delegated" | "consistent" => {}
                _ if PROPAGATIONS.contains(&option) => spec.propagation = Some(option.to_owned()),
                _ => return Err(Error::invalid(format!("unknown option `{option}`"))),
            }
        }
        Ok(spec)
    }
}

/// The target of a `-v` with `z` or `Z`, and whether it is `Z`.
pub fn relabel(text: &str) -> Option<(String, bool)> {
    let spec: VolumeSpec = text.parse().ok()?;
    Some((spec.target, spec.relabel?))
}

/// The options of a tmpfs, such as `size=64m,mode=1777,noexec`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TmpfsOptions {
    /// `size=`, unless it is a percentage.
    pub size_bytes: Option<u64>,
    /// `mode=`.
    pub mode: Option<u32>,
    /// The other options, for the engine to check. `rw` is left out, with any `ro` that it overrides.
    pub others: Vec<String>,
}

impl FromStr for TmpfsOptions {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut parsed = Self::default();
        for option in text.split(',').filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("size", size)) if !size.ends_with('%') => {
                    parsed.size_bytes = Some(units::parse_bytes(size)?);
                }
                Some(("mode", digits)) => parsed.mode = Some(file_mode(digits)?),
                None if option == "rw" => parsed.others.retain(|other| other != "ro"),
                _ => parsed.others.push(option.to_owned()),
            }
        }
        Ok(parsed)
    }
}

/// A tmpfs mount at `target` with [`TmpfsOptions`].
pub fn tmpfs(target: &str, options: &str) -> Result<Mount> {
    let options: TmpfsOptions = options.parse()?;
    Ok(Mount::Tmpfs {
        target: target.to_owned(),
        size_bytes: options.size_bytes.filter(|size| *size > 0),
        mode: options.mode,
        options: options.others,
    })
}

/// Parses octal permission bits.
pub fn file_mode(text: &str) -> Result<u32> {
    let mode = u32::from_str_radix(text, 8).ok();
    mode.filter(|mode| *mode <= 0o7777).ok_or_else(|| {
        Error::invalid(format!(
            "invalid mode `{text}`: use an octal value such as 1777"
        ))
    })
}

/// Parses `CONTAINER[:ro|rw]`. The SELinux options `z` and `Z` are accepted and ignored.
pub fn volumes_from(text: &str) -> Result<VolumesFrom> {
    let (container, options) = text.split_once(':').unwrap_or((text, ""));
    let known = |option: &str| matches!(option, "" | "ro" | "rw" | "z" | "Z");
    if container.is_empty() || !options.split(',').all(known) {
        return Err(Error::invalid(
            "use CONTAINER, CONTAINER:ro or CONTAINER:rw",
        ));
    }
    Ok(VolumesFrom {
        container: container.to_owned(),
        read_only: options.split(',').any(|option| option == "ro"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tmpfs_options() {
        assert_eq!(
            tmpfs("/run", "ro,rw,noexec,size=64m,mode=1700,uid=5").unwrap(),
            Mount::Tmpfs {
                target: "/run".into(),
                size_bytes: Some(64 << 20),
                mode: Some(0o1700),
                options: vec!["noexec".into(), "uid=5".into()],
            }
        );
        assert_eq!(tmpfs("/run", "size=0").unwrap(), tmpfs("/run", "").unwrap());
        for bad in ["mode=999", "mode=17777", "size=much"] {
            assert!(tmpfs("/run", bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn volumes_from_modes() {
        for (text, read_only) in [("db", false), ("db:rw,Z", false), ("db:z,ro", true)] {
            let from = volumes_from(text).unwrap();
            assert_eq!((from.container.as_str(), from.read_only), ("db", read_only));
        }
        for bad in ["", ":ro", "db:nocopy"] {
            assert!(volumes_from(bad).is_err(), "{bad}");
        }
    }
}
