//! Parses `-v`, `--mount`, `--volumes-from` and `--tmpfs`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, os, units};
use orc_host::container::{Mount, Submounts, VolumesFrom};

use crate::flags::csv;
use crate::flags::parse_bool;
use crate::mount::{PROPAGATIONS, VolumeSpec, file_mode};

/// A parsed `-v` flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Volume {
    /// The target path of an anonymous volume.
    Anonymous(String),
    /// A bind mount or a named volume.
    Mount(Mount),
}

/// Parses `-v [SOURCE:]TARGET[:OPTIONS]`. A source that is absolute or starts with `.` is a bind mount path,
/// resolved against `directory` and created if missing. Any other source is a volume name.
pub fn volume(text: &str, directory: &Path) -> Result<Volume> {
    let flag = || format!("invalid `-v {text}`");
    // The colon after a Windows drive letter is not a separator.
    let normalized = Path::new(text)
        .is_absolute()
        .then(|| os::to_slash(os::daemon_path(text)));
    let spec = normalized
        .as_deref()
        .unwrap_or(text)
        .parse::<VolumeSpec>()
        .context(flag)?;
    if spec.target == "/" {
        return Err(Error::invalid("the target cannot be `/`").within(flag()));
    }
    match spec.source.as_deref() {
        None => Ok(Volume::Anonymous(spec.target)),
        Some(path) if is_path(path) => Ok(Volume::Mount(spec.bind(bind_source(path, directory)))),
        Some(name) if name.parse::<orc_base::Name>().is_ok() => {
            Ok(Volume::Mount(spec.volume(name)))
        }
        Some(source) => Err(Error::invalid(format!(
            "`{source}` is not a path or a valid volume name; for a relative path use `./{source}`"
        ))
        .within(flag())),
    }
}

fn is_path(source: &str) -> bool {
    source.starts_with('.') || Path::new(source).has_root()
}

/// A source that starts with `/` is a path on the daemon's host, so it gets no drive letter on Windows.
fn bind_source(source: &str, directory: &Path) -> PathBuf {
    let base = if source.starts_with('/') {
        Path::new("")
    } else {
        directory
    };
    os::daemon_path(absolute(source, base))
}

/// Joins `path` to `directory` and resolves `.` and `..` lexically. Symlinks are left for the engine to
/// follow.
pub fn absolute(path: &str, directory: &Path) -> PathBuf {
    let mut absolute = PathBuf::new();
    for part in directory.join(path).components() {
        match part {
            std::path::Component::CurDir => {}
            std::path::Component::ParentDir => {
                absolute.pop();
            }
            part => absolute.push(part),
        }
    }
    absolute
}

/// `--volumes-from CONTAINER[:ro|rw]`.
pub fn volumes_from(text: &str) -> Result<VolumesFrom> {
    crate::mount::volumes_from(text).context(|| format!("`--volumes-from {text}`"))
}

/// `--tmpfs TARGET[:OPTIONS]`.
pub fn tmpfs(text: &str) -> Result<Mount> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    if !target.starts_with('/') || target == "/" {
        return Err(Error::invalid(format!(
            "`--tmpfs {text}`: the target must be an absolute path other than `/`"
        )));
    }
    crate::mount::tmpfs(target, options)
}

/// Parses `--mount type=…,source=…,target=…,…`. The type defaults to `volume`.
pub fn mount(text: &str, directory: &Path) -> Result<Mount> {
    let fail = |reason: String| Error::invalid(format!("invalid `--mount {text}`: {reason}"));
    let mut fields = MountFields::default();
    for (key, value) in csv::parse_options(text).map_err(|reason| fail(reason.into()))? {
        fields
            .set(&key.trim().to_lowercase(), value.as_deref())
            .map_err(fail)?;
    }
    let target = fields
        .target
        .clone()
        .filter(|target| target.starts_with('/') && target != "/");
    let target = target.ok_or_else(|| {
        fail("`target=` is required and must be an absolute path other than `/`".into())
    })?;
    let kind = fields.kind.clone().unwrap_or_else(|| "volume".into());
    if let Some((key, _)) = fields
        .type_specific
        .iter()
        .find(|(_, required_type)| *required_type != kind)
    {
        return Err(fail(format!("`{key}` cannot be used with `type={kind}`")));
    }
    match (kind.as_str(), fields.source) {
        ("bind", Some(source)) if is_path(&source) => Ok(Mount::Bind {
            source: bind_source(&source, directory),
            target,
            read_only: fields.read_only,
            propagation: fields.propagation,
            create_source: fields.create_source,
            submounts: validate_submounts(fields.submounts, fields.read_only).map_err(fail)?,
        }),
        ("bind", _) => Err(fail("a bind mount requires `source=` with a path".into())),
        ("volume", source) => {
            let name = source.unwrap_or_default();
            // The daemon validates a templated name after expanding it.
            if !name.is_empty() && !name.contains("{{") {
                name.parse::<orc_base::Name>()?;
            }
            Ok(Mount::Volume {
                name,
                target,
                read_only: fields.read_only,
                no_copy: fields.no_copy,
                subpath: fields.subpath,
                labels: fields.labels,
                driver: fields.driver,
                options: fields.options,
            })
        }
        ("image", Some(image)) => Ok(Mount::Image {
            image,
            target,
            subpath: fields.subpath,
        }),
        ("image", None) => Err(fail(
            "an image mount requires `source=` with an image".into(),
        )),
        ("tmpfs", None) => Ok(Mount::Tmpfs {
            target,
            size_bytes: fields.size_bytes,
            mode: fields.mode,
            options: if fields.read_only {
                vec!["ro".into()]
            } else {
                Vec::new()
            },
        }),
        ("tmpfs", Some(_)) => Err(fail("a tmpfs mount cannot have a source".into())),
        (kind, _) => Err(fail(format!(
            "`type={kind}` is not supported: use bind, volume, tmpfs or image"
        ))),
    }
}

/// As in Docker, `bind-recursive=writable` and `bind-recursive=readonly` are valid only on read-only bind
/// mounts.
fn validate_submounts(mode: Submounts, read_only: bool) -> std::result::Result<Submounts, String> {
    match mode {
        Submounts::Writable | Submounts::ReadOnly if !read_only => {
            Err("`bind-recursive=writable` and `bind-recursive=readonly` require `readonly`".into())
        }
        mode => Ok(mode),
    }
}

fn parse_bind_recursive(text: &str) -> std::result::Result<Submounts, String> {
    Ok(match text {
        "enabled" => Submounts::Follow,
        "disabled" => Submounts::Leave,
        "writable" => Submounts::Writable,
        "readonly" => Submounts::ReadOnly,
        _ => {
            return Err(format!(
                "`bind-recursive={text}`: use enabled, disabled, writable or readonly"
            ));
        }
    })
}

#[derive(Default)]
struct MountFields {
    kind: Option<String>,
    source: Option<String>,
    target: Option<String>,
    read_only: bool,
    propagation: Option<String>,
    create_source: bool,
    submounts: Submounts,
    no_copy: bool,
    subpath: Option<String>,
    labels: BTreeMap<String, String>,
    driver: String,
    options: BTreeMap<String, String>,
    size_bytes: Option<u64>,
    mode: Option<u32>,
    /// The keys seen that apply to only one mount type, each with that type.
    type_specific: Vec<(String, &'static str)>,
}

impl MountFields {
    fn set(&mut self, key: &str, value: Option<&str>) -> std::result::Result<(), String> {
        let required_value = || {
            value
                .filter(|value| !value.is_empty())
                .map(str::to_owned)
                .ok_or(format!("`{key}` requires a value"))
        };
        let flag = || {
            value.map_or(Ok(true), |text| {
                parse_bool(text).ok_or(format!("`{key}={text}`: use true or false"))
            })
        };
        let mut only_for = |kind| self.type_specific.push((key.to_owned(), kind));
        match key {
            "type" => self.kind = Some(required_value()?.to_lowercase()),
            "source" | "src" => self.source = Some(required_value()?),
            "target" | "dst" | "destination" => self.target = Some(required_value()?),
            "readonly" | "ro" => self.read_only = flag()?,
            "consistency" => {}
            "bind-propagation" => {
                only_for("bind");
                let propagation = required_value()?.to_lowercase();
                if !PROPAGATIONS.contains(&propagation.as_str()) {
                    return Err(format!(
                        "invalid bind propagation `{propagation}`: use one of {}",
                        PROPAGATIONS.join(", ")
                    ));
                }
                self.propagation = Some(propagation);
            }
            "bind-create-src" => {
                only_for("bind");
                self.create_source = flag()?;
            }
            "bind-recursive" => {
                only_for("bind");
                self.submounts = parse_bind_recursive(&required_value()?)?;
            }
            // Docker's older spelling of `bind-recursive=disabled`.
            "bind-nonrecursive" => {
                only_for("bind");
                if flag()? {
                    self.submounts = Submounts::Leave;
                }
            }
            "volume-nocopy" => {
                only_for("volume");
                self.no_copy = flag()?;
            }
            "volume-subpath" => {
                only_for("volume");
                self.subpath = Some(required_value()?);
            }
            "volume-label" => {
                only_for("volume");
                let label = required_value()?;
                let (key, value) = label.split_once('=').unwrap_or((&label, ""));
                self.labels.insert(key.to_owned(), value.to_owned());
            }
            "volume-opt" => {
                only_for("volume");
                let option = required_value()?;
                let (key, value) = option
                    .split_once('=')
                    .ok_or(format!("`volume-opt={option}`: use volume-opt=KEY=VALUE"))?;
                self.options.insert(key.to_owned(), value.to_owned());
            }
            "volume-driver" => {
                only_for("volume");
                self.driver = orc_host::volume::plugin_name(&required_value()?).to_owned();
            }
            "image-subpath" => {
                only_for("image");
                self.subpath = Some(required_value()?);
            }
            "tmpfs-size" => {
                only_for("tmpfs");
                self.size_bytes = Some(
                    units::parse_bytes(&required_value()?).map_err(|error| error.to_string())?,
                );
            }
            "tmpfs-mode" => {
                only_for("tmpfs");
                self.mode = Some(file_mode(&required_value()?).map_err(|error| error.to_string())?);
            }
            "" => return Err("empty field".into()),
            _ => {
                return Err(format!("unknown field `{key}`"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bind(source: &str, target: &str, read_only: bool) -> Mount {
        Mount::Bind {
            source: source.into(),
            target: target.into(),
            read_only,
            propagation: None,
            create_source: true,
            submounts: Submounts::Follow,
        }
    }

    #[test]
    fn short_volumes() {
        let here = Path::new("/home/me");
        let volume = |text: &str| volume(text, here);
        assert_eq!(volume("/data").unwrap(), Volume::Anonymous("/data".into()));
        assert_eq!(
            volume("/a:/b").unwrap(),
            Volume::Mount(bind("/a", "/b", false))
        );
        assert_eq!(
            volume("./x/../y:/b:ro,z").unwrap(),
            Volume::Mount(bind("/home/me/y", "/b", true))
        );
        let Volume::Mount(Mount::Volume { name, no_copy, .. }) = volume("data:/b:nocopy").unwrap()
        else {
            panic!("not a volume");
        };
        assert_eq!((name.as_str(), no_copy), ("data", true));
        for bad in [
            "",
            "data",
            ":/b",
            "a:b",
            "a/b:/c",
            "/a:/",
            "/a:/b:what",
            "/a:/b:ro:x",
            "-x:/b",
        ] {
            assert!(volume(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn long_mounts() {
        let here = Path::new("/home/me");
        let mount = |text: &str| mount(text, here);
        let Mount::Bind {
            source,
            read_only,
            create_source,
            ..
        } = mount("type=bind,src=.,dst=/x,readonly").unwrap()
        else {
            panic!("not a bind mount");
        };
        assert_eq!(
            (source.as_path(), read_only, create_source),
            (here, true, false)
        );
        assert!(
            matches!(mount("source=v,target=/x").unwrap(), Mount::Volume { name, .. } if name == "v")
        );
        assert!(matches!(
            mount("type=tmpfs,target=/x,tmpfs-size=1m,tmpfs-mode=700").unwrap(),
            Mount::Tmpfs {
                size_bytes: Some(1_048_576),
                mode: Some(0o700),
                ..
            }
        ));
        let image = Mount::Image {
            image: "busybox:1".into(),
            target: "/x".into(),
            subpath: Some("bin".into()),
        };
        assert_eq!(
            mount("type=image,source=busybox:1,target=/x,image-subpath=bin").unwrap(),
            image
        );
        let nfs = "type=volume,source=v,target=/x,volume-driver=local,volume-label=a=b,volume-opt=type=nfs,\
             \"volume-opt=o=addr=10.0.0.1,rw\"";
        let Mount::Volume {
            labels, options, ..
        } = mount(nfs).unwrap()
        else {
            panic!("not a volume");
        };
        assert_eq!(labels["a"], "b");
        assert_eq!(
            (&*options["type"], &*options["o"]),
            ("nfs", "addr=10.0.0.1,rw")
        );
        for (field, expected) in [
            ("bind-recursive=disabled", Submounts::Leave),
            ("bind-nonrecursive", Submounts::Leave),
            ("readonly,bind-recursive=readonly", Submounts::ReadOnly),
            ("bind-recursive=writable,ro", Submounts::Writable),
        ] {
            let text = format!("type=bind,source=/a,target=/x,{field}");
            assert!(
                matches!(mount(&text).unwrap(), Mount::Bind { submounts, .. } if submounts == expected),
                "{text}"
            );
        }
        for bad in [
            "",
            "type=image,target=/x",
            "type=volume,target=/x,image-subpath=a",
            "type=volume,target=/x,volume-opt=a",
            "type=bind,source=/a,target=/x,bind-recursive=readonly",
            "type=bind,source=/a,target=/x,bind-recursive=no",
            "type=npipe,source=/a,target=/x",
            "type=volume,\"target=/x",
            "type=volume,\"target=/x\"y",
            "type=volume,targ\"et=/x",
            "type=bind,target=/x",
            "type=nope,target=/x",
            "type=bind,source=a,target=/x",
            "source=v",
            "source=v,target=x",
            "type=tmpfs,source=a,target=/x",
            "type=volume,target=/x,tmpfs-size=1",
            "type=bind,source=/a,target=/x,what=1",
            "type=bind,source=/a,target=/x,ro=maybe",
        ] {
            assert!(mount(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn tmpfs_options() {
        let Mount::Tmpfs {
            target,
            size_bytes,
            mode,
            options,
        } = tmpfs("/run:exec,size=64m,mode=1777").unwrap()
        else {
            panic!("not a tmpfs");
        };
        assert_eq!(
            (target.as_str(), size_bytes, mode),
            ("/run", Some(64 << 20), Some(0o1777))
        );
        assert_eq!(options, ["exec"]);
        for bad in ["", "run", "/", "/run:size=x", "/run:mode=9"] {
            assert!(tmpfs(bad).is_err(), "{bad}");
        }
    }
}
