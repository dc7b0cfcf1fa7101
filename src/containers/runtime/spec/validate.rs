//! Validates container and exec specs before anything is started. Does no I/O.
//!
//! A valid spec may still fail in the kernel. The checks here catch what could never succeed, with a clearer
//! error than the kernel's.

use std::path::{Path, PathBuf};

use orc_base::{Error, Result};

use crate::spec::{ContainerSpec, Device, ExecSpec, Mount, ProcessSpec};

/// The kernel's limit on host and domain names (`__NEW_UTS_LEN`).
const MAX_HOSTNAME: usize = 64;
/// The overlayfs limit on lower layers (`OVL_MAX_STACK`).
const MAX_LAYERS: usize = 500;
/// `PATH_MAX` without the terminating NUL.
const MAX_PATH: usize = 4095;
/// Maximum length of a container's lists of mounts, devices and groups.
const MAX_ITEMS: usize = 4096;

/// Validates a container spec. Its state directory must be under `state_root`, and its cgroup under `parent`.
pub(crate) fn container(spec: &ContainerSpec, state_root: &Path, parent: &str) -> Result<()> {
    // Without a command, init acts as the pause process of a sandbox.
    if !(spec.init && spec.process.args.is_empty()) {
        command(&spec.process)?;
    }
    process(&spec.process)?;
    for (label, name) in [
        ("hostname", Some(&spec.hostname)),
        ("domain name", spec.domainname.as_ref()),
    ] {
        name.map_or(Ok(()), |name| hostname(label, name))?;
    }
    rootfs(&spec.rootfs)?;
    check_count("mounts", spec.mounts.len())?;
    check_count("devices", spec.devices.len() + spec.device_rules.len())?;
    for mount in &spec.mounts {
        self::mount(mount)?;
    }
    for device in &spec.devices {
        self::device(device)?;
    }
    for (key, value) in &spec.sysctls {
        crate::isolation::sysctl::validated_path(key, value, &spec.namespaces)?;
    }
    for path in spec.masked_paths.iter().chain(&spec.readonly_paths) {
        container_path("masked or read-only path", path)?;
    }
    cgroup(&spec.cgroup, parent)?;
    if !spec.state_dir.starts_with(state_root) || spec.state_dir == state_root {
        return Err(Error::invalid(format!(
            "state directory {} is not under {}",
            spec.state_dir.display(),
            state_root.display()
        )));
    }
    Ok(())
}

pub(crate) fn exec(spec: &ExecSpec) -> Result<()> {
    command(&spec.process)?;
    process(&spec.process)
}

fn command(process: &ProcessSpec) -> Result<()> {
    if process.args.first().is_none_or(String::is_empty) {
        return Err(Error::invalid(
            "no command specified, and the image has no default command",
        ));
    }
    Ok(())
}

fn process(process: &ProcessSpec) -> Result<()> {
    for text in process.args.iter().chain(&process.env) {
        reject_nul("an argument or environment variable", text)?;
    }
    if let Some(bad) = process
        .env
        .iter()
        .find(|entry| entry.find('=').is_none_or(|index| index == 0))
    {
        return Err(Error::invalid(format!(
            "invalid environment variable `{}`: expected NAME=value",
            printable(bad)
        )));
    }
    if !process.cwd.is_empty() {
        container_path("working directory", &process.cwd)?;
    }
    process.limits.validate()?;
    check_count("groups", process.groups.len())
}

/// Rejects names that are invalid or would have special meaning in a generated file.
pub(crate) fn hostname(label: &str, name: &str) -> Result<()> {
    let is_valid = |c: char| !c.is_control() && !c.is_whitespace() && c != ':' && c != '/';
    if name.len() > MAX_HOSTNAME || !name.chars().all(is_valid) {
        return Err(Error::invalid(format!(
            "invalid {label} `{}`: use at most {MAX_HOSTNAME} letters, digits, `.` and `-`",
            printable(name)
        )));
    }
    Ok(())
}

fn rootfs(rootfs: &crate::spec::Rootfs) -> Result<()> {
    layers(&rootfs.lowers)?;
    require_absolute(&[rootfs.upper.clone(), rootfs.work.clone()])
}

fn layers(lowers: &[PathBuf]) -> Result<()> {
    if lowers.is_empty() || lowers.len() > MAX_LAYERS {
        return Err(Error::invalid(format!(
            "root filesystem has {} layers: overlayfs supports 1 to {MAX_LAYERS}",
            lowers.len()
        )));
    }
    require_absolute(lowers)
}

fn require_absolute(paths: &[PathBuf]) -> Result<()> {
    for path in paths {
        if !path.is_absolute() {
            return Err(Error::invalid(format!(
                "{} is not an absolute path",
                path.display()
            )));
        }
    }
    Ok(())
}

fn mount(mount: &Mount) -> Result<()> {
    container_path("mount target", mount.target())?;
    let names = Path::new(mount.target())
        .components()
        .filter(|part| matches!(part, std::path::Component::Normal(_)));
    if names.count() == 0 {
        return Err(Error::invalid(
            "cannot mount over the container's root directory `/`",
        ));
    }
    match mount {
        Mount::Bind { source, .. } | Mount::Copy { source, .. } if !source.is_absolute() => {
            Err(Error::invalid(format!(
                "mount source {} is not an absolute path",
                source.display()
            )))
        }
        Mount::Subpath { directory, .. } => require_absolute(std::slice::from_ref(directory)),
        Mount::FromNamespace {
            namespace, path, ..
        } => {
            container_path("mount source", path)?;
            require_absolute(std::slice::from_ref(namespace))
        }
        Mount::Copy { mode, .. } if *mode > 0o7777 => Err(Error::invalid(format!(
            "invalid mode {mode:o} for file {}: the maximum is 7777",
            mount.target()
        ))),
        Mount::Layers { lowers, .. } => layers(lowers),
        Mount::Root { rootfs, mounts, .. } => {
            self::rootfs(rootfs)?;
            mounts.iter().try_for_each(self::mount)
        }
        Mount::Tmpfs {
            mode: Some(mode), ..
        } if *mode > 0o7777 => Err(Error::invalid(format!(
            "invalid mode {mode:o} for tmpfs {}: the maximum is 7777",
            mount.target()
        ))),
        _ => Ok(()),
    }
}

fn device(device: &Device) -> Result<()> {
    container_path("device", &device.path)?;
    let mut parts = device.path.split('/').skip(1);
    let is_valid = device.path != "/dev" && parts.all(|part| !matches!(part, "" | "." | ".."));
    if !is_valid {
        return Err(Error::invalid(format!(
            "invalid device `{}`: must be the normalized path of a file",
            printable(&device.path)
        )));
    }
    Ok(())
}

/// The daemon can only manage the limits and removal of cgroups under its own parent.
fn cgroup(path: &str, parent: &str) -> Result<()> {
    let is_under_parent = path
        .strip_prefix(parent)
        .is_some_and(|rest| rest.starts_with('/') && rest.len() > 1);
    if !is_under_parent {
        return Err(Error::invalid(format!(
            "cgroup `{}` is not under `{parent}`",
            printable(path)
        )));
    }
    Ok(())
}

fn container_path(label: &str, path: &str) -> Result<()> {
    reject_nul(label, path)?;
    if !path.starts_with('/') || path.len() > MAX_PATH {
        return Err(Error::invalid(format!(
            "invalid {label} `{}`: must be an absolute path of at most {MAX_PATH} bytes",
            printable(path)
        )));
    }
    Ok(())
}

fn reject_nul(label: &str, text: &str) -> Result<()> {
    match text.contains('\0') {
        true => Err(Error::invalid(format!(
            "{label} contains a NUL byte: `{}`",
            printable(text)
        ))),
        false => Ok(()),
    }
}

fn check_count(label: &str, count: usize) -> Result<()> {
    match count > MAX_ITEMS {
        true => Err(Error::exhausted(format!(
            "too many {label}: {count}, the limit is {MAX_ITEMS}"
        ))),
        false => Ok(()),
    }
}

/// Truncates and escapes untrusted text for an error message.
fn printable(text: &str) -> String {
    text.chars()
        .take(80)
        .flat_map(char::escape_default)
        .collect()
}

#[cfg(test)]
mod tests {
    use orc_base::{Id, Kind};

    use super::*;
    use crate::spec::{DeviceKind, Propagation, Rootfs, Submounts, Ulimit};

    fn spec() -> ContainerSpec {
        let rootfs = Rootfs {
            lowers: vec!["/l".into()],
            upper: "/u".into(),
            work: "/w".into(),
            readonly: false,
            volatile: false,
        };
        let process = ProcessSpec::new(["true"]);
        ContainerSpec::new(
            Id::random(),
            rootfs,
            process,
            "/orc/x".into(),
            "/run/orc/x".into(),
        )
    }

    fn assert_rejected(change: impl FnOnce(&mut ContainerSpec), text: &str) {
        let mut spec = spec();
        change(&mut spec);
        let error = container(&spec, Path::new("/run/orc"), "/orc").unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
        assert!(error.to_string().len() < 400, "{error}");
        assert!(matches!(error.kind(), Kind::Invalid | Kind::Exhausted));
    }

    #[test]
    fn accepts_minimal_spec() {
        container(&spec(), Path::new("/run/orc"), "/orc").unwrap();
    }

    #[test]
    fn rejects_invalid_specs() {
        assert_rejected(|s| s.process.args.clear(), "no command");
        assert_rejected(|s| s.process.args = vec![String::new()], "no command");
        assert_rejected(|s| s.process.args.push("a\0b".into()), "NUL byte");
        assert_rejected(|s| s.process.env = vec!["=x".into()], "NAME=value");
        assert_rejected(|s| s.process.env = vec!["x".into()], "NAME=value");
        assert_rejected(|s| s.process.cwd = "relative".into(), "absolute");
        assert_rejected(|s| s.hostname = "a b".into(), "hostname");
        assert_rejected(|s| s.hostname = "x".repeat(1 << 20), "hostname");
        assert_rejected(
            |s| s.domainname = Some("a\n127.0.0.1".into()),
            "domain name",
        );
        assert_rejected(|s| s.rootfs.lowers.clear(), "0 layers");
        assert_rejected(|s| s.rootfs.lowers = vec!["/l".into(); 501], "501 layers");
        assert_rejected(|s| s.rootfs.upper = "u".into(), "not an absolute path");
        assert_rejected(|s| s.cgroup = "/other/x".into(), "not under");
        assert_rejected(|s| s.cgroup = "/orcx/x".into(), "not under");
        assert_rejected(|s| s.cgroup = "/orc".into(), "not under");
        assert_rejected(
            |s| s.process.limits.oom_score_adj = Some(-1001),
            "oom_score_adj",
        );
        assert_rejected(|s| s.state_dir = "/tmp/x".into(), "state directory");
        assert_rejected(|s| s.masked_paths = vec!["proc".into()], "absolute");
        assert_rejected(
            |s| {
                s.sysctls.insert("kernel.core_pattern".into(), "x".into());
            },
            "not namespaced",
        );
        assert_rejected(
            |s| {
                s.process.limits.ulimits = vec![Ulimit {
                    name: "nofile".into(),
                    soft: -1,
                    hard: 5,
                }];
            },
            "exceeds hard limit",
        );
    }

    #[test]
    fn rejects_invalid_mounts_and_devices() {
        let bind = |source: &str, target: &str| Mount::Bind {
            source: source.into(),
            target: target.into(),
            readonly: false,
            submounts: Submounts::Follow,
            propagation: Propagation::Private,
        };
        assert_rejected(|s| s.mounts = vec![bind("/x", "relative")], "absolute");
        assert_rejected(|s| s.mounts = vec![bind("x", "/x")], "mount source");
        assert_rejected(|s| s.mounts = vec![bind("/x", "/")], "root directory");
        assert_rejected(|s| s.mounts = vec![bind("/x", "//../.")], "root directory");
        assert_rejected(|s| s.mounts = vec![bind("/x", "/x"); 5000], "the limit is");
        for path in ["/dev", "/dev/", "/dev/../etc/x", "/dev//x", "/dev/a/./b"] {
            let device = Device {
                path: path.into(),
                kind: DeviceKind::Char,
                major: 1,
                minor: 3,
                mode: 0o666,
                uid: 0,
                gid: 0,
                access: "rwm".into(),
            };
            assert_rejected(|s| s.devices = vec![device], "normalized path");
        }
    }
}
