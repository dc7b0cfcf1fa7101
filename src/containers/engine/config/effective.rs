//! Computes a container's effective configuration: its spec merged over the defaults of its image.
//!
//! The result is computed once, at creation, and stored in the container's record, so neither a retagged
//! image nor a new release of orc changes an existing container. The functions are pure. An image's labels
//! and annotations are displayed but never acted on.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Id, Result};
use orc_host::container::ContainerSpec;
use orc_host::image::{Healthcheck, ImageConfig};
use orc_host::network::Port;
use orc_linux::root::clean;
use serde::{Deserialize, Serialize};

/// The limit on the combined size of arguments and environment. execve(2) accepts little more.
const MAX_ARGUMENT_BYTES: usize = 2 << 20;

/// A container's settings with every default of its image filled in.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct EffectiveConfig {
    /// The executable and its arguments. Never empty.
    pub args: Vec<String>,
    /// How many of `args` are the entrypoint. The previous release did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entrypoint_len: Option<usize>,
    /// `NAME=value`, each name once.
    pub env: Vec<String>,
    /// An absolute path.
    pub working_dir: String,
    /// Docker's `USER` syntax; root when empty.
    pub user: String,
    pub labels: BTreeMap<String, String>,
    /// If present, it always has a command.
    pub healthcheck: Option<Healthcheck>,
    /// A signal name such as `SIGTERM`.
    pub stop_signal: String,
    pub hostname: String,
    pub exposed_ports: BTreeSet<Port>,
    /// Directories that get an anonymous volume unless something else is mounted there.
    pub volumes: BTreeSet<String>,
    /// Settings derived from the host and the daemon's configuration.
    #[serde(default, skip_serializing_if = "IsolationSettings::is_default")]
    #[serde(rename = "decided")]
    pub isolation: IsolationSettings,
}

/// The result of [`crate::isolation::configure`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IsolationSettings {
    pub apparmor: Option<String>,
    pub selinux: Option<SelinuxLabels>,
    /// Whether `/proc` reflects the container's resource limits.
    pub proc_limits: bool,
    /// Whether the container is set up to run systemd.
    pub systemd: bool,
}

impl IsolationSettings {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SelinuxLabels {
    pub process: String,
    pub file: String,
}

/// Merges `spec` over `image` for the container `id`.
pub(crate) fn effective(
    id: &Id,
    spec: &ContainerSpec,
    image: &ImageConfig,
) -> Result<EffectiveConfig> {
    let effective = EffectiveConfig {
        args: args(spec, image)?,
        entrypoint_len: Some(command_line(spec, image).0.len()).filter(|len| *len > 0),
        env: merge_env(&image.env, &spec.env)?,
        working_dir: working_dir(spec, image)?,
        user: reject_nul(
            "user",
            spec.user
                .clone()
                .filter(|user| !user.is_empty())
                .unwrap_or_else(|| image.user.clone()),
        )?,
        labels: image
            .inherited_labels()
            // Admission control checks a pod's stack and service labels but cannot see its image, so a pod
            // must not inherit them.
            .filter(|(key, _)| {
                spec.sandbox.is_none()
                    || !(key.starts_with("com.docker.stack.")
                        || key.starts_with("com.docker.swarm."))
            })
            .chain(&spec.labels)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect(),
        healthcheck: healthcheck(spec.healthcheck.as_ref(), image.healthcheck.as_ref()),
        stop_signal: stop_signal(spec, image)?,
        hostname: hostname(id, spec)?,
        exposed_ports: exposed_ports(spec, image),
        volumes: volumes(spec, image)?,
        isolation: IsolationSettings::default(),
    };
    let size: usize = effective
        .args
        .iter()
        .chain(&effective.env)
        .map(String::len)
        .sum();
    if size > MAX_ARGUMENT_BYTES {
        return Err(Error::exhausted(format!(
            "arguments and environment variables are too large: {size} bytes, the kernel limit is {MAX_ARGUMENT_BYTES}"
        )));
    }
    Ok(effective)
}

/// Returns the entrypoint and the command, following Docker's rules for merging the spec and the image.
pub(crate) fn command_line<'a>(
    spec: &'a ContainerSpec,
    image: &'a ImageConfig,
) -> (&'a [String], &'a [String]) {
    let entrypoint = spec.entrypoint.as_deref().or(image.entrypoint.as_deref());
    // `--entrypoint ""` and `ENTRYPOINT [""]` clear it.
    let entrypoint = entrypoint.filter(|args| !args.iter().all(String::is_empty));
    let specified = |args: &'a Option<Vec<String>>| args.as_deref().filter(|args| !args.is_empty());
    let inherited = specified(&image.command).filter(|_| specified(&spec.entrypoint).is_none());
    let command = specified(&spec.command).or(inherited);
    (entrypoint.unwrap_or_default(), command.unwrap_or_default())
}

fn args(spec: &ContainerSpec, image: &ImageConfig) -> Result<Vec<String>> {
    let (entrypoint, command) = command_line(spec, image);
    let args = [entrypoint, command].concat();
    if args.first().is_none_or(String::is_empty) {
        return Err(Error::invalid(format!(
            "no command specified, and image `{}` has no default command",
            spec.image
        )));
    }
    args.into_iter()
        .map(|arg| reject_nul("command", arg))
        .collect()
}

/// Merges `overrides` into `base`. A name without `=` unsets the variable.
pub(crate) fn merge_env(base: &[String], overrides: &[String]) -> Result<Vec<String>> {
    let mut merged: Vec<String> = Vec::with_capacity(base.len() + overrides.len());
    for entry in base.iter().chain(overrides) {
        let name = entry
            .split_once('=')
            .map_or(entry.as_str(), |(name, _)| name);
        if name.is_empty() || entry.contains('\0') {
            return Err(Error::invalid(format!(
                "invalid environment variable `{}`: expected NAME=value",
                entry.escape_default()
            )));
        }
        let has_name = |other: &String| {
            other
                .strip_prefix(name)
                .is_some_and(|rest| rest.starts_with('='))
        };
        let index = merged.iter().position(has_name);
        match (entry.contains('='), index) {
            (true, Some(index)) => merged[index].clone_from(entry),
            (true, None) => merged.push(entry.clone()),
            (false, Some(index)) => drop(merged.remove(index)),
            (false, None) => {}
        }
    }
    Ok(merged)
}

fn working_dir(spec: &ContainerSpec, image: &ImageConfig) -> Result<String> {
    let specified = spec.working_dir.as_deref().filter(|dir| !dir.is_empty());
    let dir = specified.unwrap_or(&image.working_dir);
    match dir {
        "" => Ok("/".into()),
        dir if dir.starts_with('/') => reject_nul("working directory", dir.into()),
        dir if specified.is_none() => reject_nul("working directory", format!("/{dir}")),
        dir => Err(Error::invalid(format!(
            "the working directory `{dir}` is invalid: it needs to be an absolute path"
        ))),
    }
}

/// As in Docker, a check without a valid test is ignored.
fn healthcheck(spec: Option<&Healthcheck>, image: Option<&Healthcheck>) -> Option<Healthcheck> {
    let empty = Healthcheck::default();
    let check = spec.unwrap_or(&empty).over(image.unwrap_or(&empty));
    has_command(&check).then_some(check)
}

pub(crate) fn has_command(check: &Healthcheck) -> bool {
    matches!(&check.test[..], [kind, _, ..] if kind == "CMD" || kind == "CMD-SHELL")
}

fn stop_signal(spec: &ContainerSpec, image: &ImageConfig) -> Result<String> {
    // As in Docker, an unknown signal in an image means the default.
    let inherited = image
        .stop_signal
        .as_ref()
        .filter(|signal| orc_runtime::signal::parse(signal).is_ok());
    let specified = spec
        .stop_signal
        .as_ref()
        .or(inherited)
        .filter(|signal| !signal.is_empty());
    let Some(specified) = specified else {
        return Ok("SIGTERM".into());
    };
    let number = orc_runtime::signal::parse(specified)?;
    Ok(orc_runtime::signal::name(number).unwrap_or_else(|| number.to_string()))
}

/// Returns the requested hostname, or else the short ID. It is written to generated files and DNS names, so
/// only hostname characters are accepted.
fn hostname(id: &Id, spec: &ContainerSpec) -> Result<String> {
    let Some(name) = spec.hostname.as_ref().filter(|name| !name.is_empty()) else {
        return Ok(id.short().into());
    };
    let valid = name.len() <= 63
        && !name.starts_with(['-', '.'])
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_'));
    match valid {
        true => Ok(name.clone()),
        false => Err(Error::invalid(format!(
            "invalid hostname `{}`: use at most 63 letters, digits, `-`, `_` and `.`",
            name.escape_default()
        ))),
    }
}

/// The exposed ports of the spec and the image. Malformed entries of the image are ignored.
fn exposed_ports(spec: &ContainerSpec, image: &ImageConfig) -> BTreeSet<Port> {
    image
        .exposed_ports
        .iter()
        .filter_map(|port| port.parse().ok())
        .chain(spec.exposed_ports.iter().copied())
        .collect()
}

fn volumes(spec: &ContainerSpec, image: &ImageConfig) -> Result<BTreeSet<String>> {
    spec.anonymous_volumes
        .iter()
        .cloned()
        .chain(
            image
                .volumes
                .iter()
                .map(|path| clean(path).display().to_string()),
        )
        .map(|target| mount_target(&target))
        .collect()
}

/// Validates and normalizes a mount target: absolute, with no empty, `.` or `..` component and no trailing slash.
/// Two spellings of one target then compare as equal, so neither mount shadows the other.
pub(crate) fn mount_target(target: &str) -> Result<String> {
    let cleaned = orc_linux::root::clean(target).display().to_string();
    let problem = match target {
        _ if !target.starts_with('/') => "must be an absolute path",
        _ if cleaned == "/" => "cannot mount over the root directory",
        _ if target.contains('\0') || target.len() > 4096 => {
            "path is too long or contains a NUL byte"
        }
        _ => return Ok(cleaned),
    };
    Err(Error::invalid(format!(
        "invalid mount target `{}`: {problem}",
        target.escape_default()
    )))
}

fn reject_nul(field: &str, text: String) -> Result<String> {
    match text.contains('\0') {
        true => Err(Error::invalid(format!("{field} contains a NUL byte"))),
        false => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use orc_base::Kind;

    use super::*;

    fn strings(items: &[&str]) -> Vec<String> {
        items.iter().map(|item| (*item).into()).collect()
    }

    fn image() -> ImageConfig {
        ImageConfig {
            env: strings(&["PATH=/bin", "A=1"]),
            entrypoint: Some(strings(&["/entry"])),
            command: Some(strings(&["serve"])),
            user: "www".into(),
            working_dir: "/srv".into(),
            exposed_ports: strings(&["80/tcp", "junk"]),
            volumes: strings(&["/data/"]),
            labels: BTreeMap::from([
                ("a".into(), "image".into()),
                ("b".into(), "image".into()),
                ("com.docker.compose.project".into(), "image".into()),
                ("com.docker.compose.service".into(), "image".into()),
            ]),
            stop_signal: Some("QUIT".into()),
            healthcheck: Some(Healthcheck {
                test: strings(&["CMD", "probe"]),
                interval: Some(Duration::from_secs(5)),
                ..Healthcheck::default()
            }),
            ..ImageConfig::default()
        }
    }

    fn with_image_defaults(spec: &ContainerSpec) -> EffectiveConfig {
        effective(&Id::random(), spec, &image()).unwrap()
    }

    #[test]
    fn inherits_image_defaults() {
        let config = with_image_defaults(&ContainerSpec::default());
        assert_eq!(config.args, ["/entry", "serve"]);
        assert_eq!(config.user, "www");
        assert_eq!(config.working_dir, "/srv");
        assert_eq!(config.stop_signal, "SIGQUIT");
        assert_eq!(config.hostname.len(), 12);
        assert_eq!(config.exposed_ports.len(), 1);
        assert!(config.volumes.contains("/data"));
        assert_eq!(
            config.healthcheck.unwrap().interval,
            Some(Duration::from_secs(5))
        );
    }

    #[test]
    fn compose_labels_are_not_inherited_from_image() {
        let to_map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            let pairs = pairs.iter();
            pairs
                .map(|(key, value)| ((*key).into(), (*value).into()))
                .collect()
        };
        let labels = with_image_defaults(&ContainerSpec::default()).labels;
        assert_eq!(labels, to_map(&[("a", "image"), ("b", "image")]));
        let spec = ContainerSpec {
            labels: to_map(&[("b", "spec"), ("com.docker.compose.project", "spec")]),
            ..ContainerSpec::default()
        };
        assert_eq!(
            with_image_defaults(&spec).labels,
            to_map(&[
                ("a", "image"),
                ("b", "spec"),
                ("com.docker.compose.project", "spec")
            ])
        );
    }

    #[test]
    fn entrypoint_override_clears_image_command() {
        let with = |entrypoint: Option<&[&str]>, command: Option<&[&str]>| ContainerSpec {
            entrypoint: entrypoint.map(strings),
            command: command.map(strings),
            ..ContainerSpec::default()
        };
        assert_eq!(
            with_image_defaults(&with(None, Some(&["x"]))).args,
            ["/entry", "x"]
        );
        assert_eq!(with_image_defaults(&with(Some(&["e"]), None)).args, ["e"]);
        assert_eq!(
            with_image_defaults(&with(Some(&[]), Some(&["x"]))).args,
            ["x"]
        );
        assert_eq!(
            with_image_defaults(&with(Some(&[""]), Some(&["x"]))).args,
            ["x"]
        );
        assert_eq!(with_image_defaults(&with(Some(&[]), None)).args, ["serve"]);
        assert_eq!(
            with_image_defaults(&with(None, Some(&[]))).args,
            ["/entry", "serve"]
        );
        let error = effective(&Id::random(), &with(Some(&[""]), None), &image()).unwrap_err();
        assert_eq!(error.kind(), Kind::Invalid);
        assert!(error.to_string().contains("no command specified"));
    }

    #[test]
    fn environment_is_replaced_in_place_and_removed() {
        let merged = merge_env(
            &strings(&["PATH=/bin", "A=1", "B=2"]),
            &strings(&["B", "A=3", "AB=4", "C"]),
        );
        assert_eq!(merged.unwrap(), ["PATH=/bin", "A=3", "AB=4"]);
        assert!(merge_env(&[], &strings(&["=x"])).is_err());
    }

    #[test]
    fn health_checks_merge_field_by_field() {
        let merge = |test: &[&str], retries| {
            let check = Healthcheck {
                test: strings(test),
                retries,
                ..Healthcheck::default()
            };
            healthcheck(Some(&check), image().healthcheck.as_ref())
        };
        let inherited = merge(&[], Some(7)).unwrap();
        assert_eq!(
            (inherited.test.len(), inherited.retries, inherited.interval),
            (2, Some(7), Some(Duration::from_secs(5)))
        );
        assert!(merge(&["NONE"], None).is_none());
        for bad in [&["CMD"][..], &["CMD-SHELL"], &["curl", "x"]] {
            assert!(merge(bad, None).is_none(), "{bad:?}");
        }
        assert!(merge(&["CMD-SHELL", "test $0", "x"], None).is_some());
        assert!(healthcheck(None, None).is_none());
    }

    #[test]
    fn rejects_invalid_hostname_and_working_dir() {
        for bad in ["a\nb", "a b", "-x", &"x".repeat(64)] {
            let spec = ContainerSpec {
                hostname: Some(bad.into()),
                ..ContainerSpec::default()
            };
            assert!(effective(&Id::random(), &spec, &image()).is_err(), "{bad}");
        }
        let spec = ContainerSpec {
            working_dir: Some("relative".into()),
            ..ContainerSpec::default()
        };
        assert!(effective(&Id::random(), &spec, &image()).is_err());
    }

    #[test]
    fn mount_targets_are_normalized() {
        assert_eq!(mount_target("/../a//b/./x/../c/").unwrap(), "/a/b/c");
        for bad in ["", "a", "/", "/.", "/a/..", "/a\0"] {
            assert!(mount_target(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn malformed_image_settings_are_tolerated() {
        let image = ImageConfig {
            entrypoint: Some(strings(&[""])),
            volumes: strings(&["data", "./a/../b/", "/../../c"]),
            stop_signal: Some("SIGNONE".into()),
            healthcheck: Some(Healthcheck {
                test: strings(&["curl"]),
                ..Healthcheck::default()
            }),
            ..image()
        };
        let config = effective(&Id::random(), &ContainerSpec::default(), &image).unwrap();
        assert_eq!(config.args, ["serve"]);
        assert_eq!(Vec::from_iter(config.volumes), ["/b", "/c", "/data"]);
        assert_eq!(
            (config.stop_signal.as_str(), config.healthcheck),
            ("SIGTERM", None)
        );
    }
}
