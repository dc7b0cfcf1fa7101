//! Resolves the host devices of a container: device numbers, cgroup rules and the targets of I/O limits.
//!
//! As in Docker, a directory such as `/dev/snd` or `/dev/dri` expands to all device nodes in it.

use std::fs::Metadata;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result};
use orc_host::container;
use orc_host::container::block_io::BlockIo;
use orc_host::container::isolation::UserNamespace;
use orc_runtime::spec::{BlockDevices, Device, DeviceKind, DeviceRule};

/// The recursion limit for a directory of devices.
const MAX_DEPTH: usize = 8;
/// The maximum number of devices after expanding a directory.
const MAX_DEVICES: usize = 1024;
/// What every container has of its own, and the directories of LXC and udev.
const PRIVATE_PATHS: [&str; 9] = [
    "/dev/console",
    "/dev/fd",
    "/dev/mqueue",
    "/dev/ptmx",
    "/dev/pts",
    "/dev/shm",
    "/dev/.lxc",
    "/dev/.lxd-mounts",
    "/dev/.udev",
];

/// The device nodes of a container. A later one replaces an earlier one with its path.
pub(crate) fn of_container(spec: &container::ContainerSpec) -> Result<Vec<Device>> {
    // A user namespace has no IDs for the owners of the host's nodes.
    let has_all = spec.privileged && spec.userns == UserNamespace::Host;
    let host = if has_all { of_host() } else { Vec::new() };
    Ok([host, resolve(&spec.devices)?].concat())
}

/// Resolves the devices of a spec to device nodes, expanding directories.
pub(crate) fn resolve(requested: &[container::Device]) -> Result<Vec<Device>> {
    let mut devices = Vec::with_capacity(requested.len());
    for mapping in requested {
        let metadata = stat(&mapping.source)?;
        match metadata.is_dir() {
            true => collect_directory(mapping, MAX_DEPTH, &mut devices)?,
            false => devices.push(device(mapping, &metadata)?),
        }
    }
    Ok(devices)
}

/// The host's device nodes, for a privileged container. As in Docker, those that are added later do not appear.
fn of_host() -> Vec<Device> {
    let mut devices = Vec::new();
    let mut directories = vec![(PathBuf::from("/dev"), MAX_DEPTH)];
    while let Some((directory, depth)) = directories.pop() {
        // Nodes come and go, and a rootless daemon may not list every directory.
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = path.to_str().filter(|name| !PRIVATE_PATHS.contains(name));
            let (Some(name), Ok(metadata)) = (name, entry.metadata()) else {
                continue;
            };
            let mapping = container::Device {
                target: name.to_owned(),
                ..container::Device::default()
            };
            devices.extend(device(&mapping, &metadata));
            if metadata.is_dir() && depth > 0 {
                directories.push((path, depth - 1));
            }
        }
    }
    devices
}

/// Resolves a single device node. A directory is an error.
pub(crate) fn resolve_node(requested: &container::Device) -> Result<Device> {
    device(requested, &stat(&requested.source)?)
}

fn stat(path: &str) -> Result<Metadata> {
    std::fs::metadata(path).context(|| format!("stat device {path}"))
}

/// Collects the device nodes in a directory recursively, skipping other files.
fn collect_directory(
    directory: &container::Device,
    depth: usize,
    devices: &mut Vec<Device>,
) -> Result<()> {
    let source = Path::new(&directory.source);
    let context = || format!("list devices in {}", directory.source);
    for entry in std::fs::read_dir(source).context(context)? {
        let name = entry.context(context)?.file_name();
        let Some(name) = name.to_str() else { continue };
        let mapping = container::Device {
            source: format!("{}/{name}", directory.source.trim_end_matches('/')),
            target: format!("{}/{name}", directory.target.trim_end_matches('/')),
            permissions: directory.permissions.clone(),
        };
        // A symlink is followed only if the spec names it directly.
        let metadata = std::fs::symlink_metadata(&mapping.source).context(context)?;
        match kind(&metadata) {
            Some(_) => devices.push(device(&mapping, &metadata)?),
            None if metadata.is_dir() && depth > 0 => {
                collect_directory(&mapping, depth - 1, devices)?;
            }
            None => {}
        }
        if devices.len() > MAX_DEVICES {
            return Err(Error::exhausted(format!(
                "{} contains more than {MAX_DEVICES} devices: specify the devices individually",
                directory.source
            )));
        }
    }
    Ok(())
}

fn kind(metadata: &Metadata) -> Option<DeviceKind> {
    match metadata.file_type() {
        kind if kind.is_char_device() => Some(DeviceKind::Char),
        kind if kind.is_block_device() => Some(DeviceKind::Block),
        _ => None,
    }
}

fn device(requested: &container::Device, metadata: &Metadata) -> Result<Device> {
    let kind = kind(metadata).ok_or_else(|| {
        Error::invalid(format!(
            "{} is not a device node: specify a character or block device",
            requested.source
        ))
    })?;
    let access = match requested.permissions.as_str() {
        "" => "rwm",
        letters => letters,
    };
    Ok(Device {
        path: requested.target.clone(),
        kind,
        major: rustix::fs::major(metadata.rdev()),
        minor: rustix::fs::minor(metadata.rdev()),
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        access: access.into(),
    })
}

/// Parses rules in the syntax of the device cgroup: `c 188:* rwm`, `a *:* m`.
pub(crate) fn parse_rules(lines: &[String]) -> Result<Vec<DeviceRule>> {
    lines.iter().map(|line| parse_rule(line)).collect()
}

fn parse_rule(line: &str) -> Result<DeviceRule> {
    let invalid = || {
        Error::invalid(format!(
            "invalid device cgroup rule `{}`: expected a type (a, b or c), major:minor (numbers or *) and permissions (r, w, m), such as `c 188:* rwm`",
            line.escape_default()
        ))
    };
    let number = |text: &str| match text {
        "*" => Some(None),
        digits if digits.bytes().all(|byte| byte.is_ascii_digit()) => digits.parse().ok().map(Some),
        _ => None,
    };
    let mut words = line.split(' ');
    let (Some(kind), Some(numbers), Some(access), None) =
        (words.next(), words.next(), words.next(), words.next())
    else {
        return Err(invalid());
    };
    let kind = match kind {
        "a" => None,
        "b" => Some(DeviceKind::Block),
        "c" => Some(DeviceKind::Char),
        _ => return Err(invalid()),
    };
    let (major, minor) = numbers.split_once(':').ok_or_else(invalid)?;
    let is_valid_access = !access.is_empty() && access.bytes().all(|byte| b"rwm".contains(&byte));
    if !is_valid_access {
        return Err(invalid());
    }
    Ok(DeviceRule {
        kind,
        major: number(major).ok_or_else(invalid)?,
        minor: number(minor).ok_or_else(invalid)?,
        access: access.into(),
    })
}

/// Resolves the paths in block I/O limits to device numbers.
pub(crate) fn block_devices(requested: &BlockIo) -> Result<BlockDevices> {
    let number = |path: &String| {
        let metadata = stat(path)?;
        if kind(&metadata) != Some(DeviceKind::Block) {
            return Err(Error::invalid(format!(
                "{path} is not a block device: I/O limits apply to whole disks such as /dev/sda"
            )));
        }
        let device = metadata.rdev();
        Ok((
            path.clone(),
            (rustix::fs::major(device), rustix::fs::minor(device)),
        ))
    };
    requested.paths().map(number).collect()
}

#[cfg(test)]
mod tests {
    use orc_host::container::block_io::DeviceRate;

    use super::*;

    fn device(source: &str) -> container::Device {
        container::Device {
            source: source.into(),
            target: "/dev/x".into(),
            permissions: String::new(),
        }
    }

    #[test]
    fn rejects_paths_that_are_not_device_nodes() {
        let found = resolve(&[device("/dev/null")]).unwrap();
        assert_eq!((found[0].major, found[0].minor), (1, 3));
        assert_eq!(found[0].access, "rwm");
        for bad in ["/dev/nope", "/etc/passwd"] {
            assert!(super::resolve(&[device(bad)]).is_err(), "{bad}");
        }
    }

    #[test]
    fn directory_expands_to_its_device_nodes() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("net");
        std::fs::create_dir(&path).unwrap();
        std::fs::write(path.join("file"), "").unwrap();
        let node = rustix::fs::makedev(1, 3);
        let mode = rustix::fs::Mode::from_raw_mode(0o666);
        let kind = rustix::fs::FileType::CharacterDevice;
        rustix::fs::mknodat(rustix::fs::CWD, path.join("null"), kind, mode, node).unwrap();
        std::os::unix::fs::symlink("/dev/mem", path.join("link")).unwrap();
        let mapping = container::Device {
            source: directory.path().display().to_string(),
            target: "/dev/snd".into(),
            permissions: "rw".into(),
        };
        let found = resolve(&[mapping]).unwrap();
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].path, "/dev/snd/net/null");
        assert_eq!((found[0].major, found[0].access.as_str()), (1, "rw"));
    }

    #[test]
    fn parses_device_cgroup_rules() {
        let parse = |line: &str| parse_rule(line);
        let all = parse("a *:* rwm").unwrap();
        assert_eq!((all.kind, all.major, all.minor), (None, None, None));
        let tty = parse("c 188:0 rw").unwrap();
        assert_eq!(
            (tty.kind, tty.major, tty.minor, tty.access.as_str()),
            (Some(DeviceKind::Char), Some(188), Some(0), "rw")
        );
        for bad in [
            "",
            "c",
            "c 1:3",
            "d 1:3 r",
            "c 1 r",
            "c 1:x r",
            "c +1:3 r",
            "c 1:3 rx",
            "c 1:3 r w",
            "c  1:3 r",
            "c 1:3 r\n",
            "c 4294967296:1 r",
        ] {
            let error = parse(bad).unwrap_err().to_string();
            assert!(error.contains("device cgroup rule"), "{bad:?}: {error}");
        }
    }

    #[test]
    fn io_limits_require_block_devices() {
        let requested = BlockIo {
            read_bytes: vec![DeviceRate {
                path: "/dev/null".into(),
                rate: 1,
            }],
            ..BlockIo::default()
        };
        let error = block_devices(&requested).unwrap_err().to_string();
        assert!(error.contains("/dev/null is not a block device"), "{error}");
        assert_eq!(
            block_devices(&BlockIo::default()).unwrap(),
            Default::default()
        );
    }
}
