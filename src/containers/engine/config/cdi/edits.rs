//! Applies the edits of CDI devices to the runtime's spec of a container.
//!
//! As in Docker, a device's variables override the container's, and the container's mounts override a
//! device's. Among devices, the last one wins.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::{Context, Error, Result};
use orc_host::container;
use orc_runtime::spec::{
    ContainerSpec, Device, DeviceKind, Hooks, Mount, MountFlags, Propagation, Submounts,
};

use crate::config::cdi::registry::{DeviceNode, Edits, SpecMount};
use crate::config::devices;
use crate::config::effective::{merge_env, mount_target};
use crate::config::option_strings::{parse_propagation, tmpfs};

/// The mode of a node without `fileMode`, as in Docker.
const NODE_MODE: u32 = 0o666;

/// `bundle` is the bundle directory passed to hooks, if there are any.
pub(crate) fn apply(spec: &mut ContainerSpec, edits: Vec<Edits>, bundle: PathBuf) -> Result<()> {
    let (mut mounts, mut list) = (BTreeMap::new(), Vec::new());
    for device_edits in edits {
        spec.process.groups.extend(device_edits.groups());
        let Edits {
            env,
            device_nodes,
            mounts: device_mounts,
            hooks,
            additional_gids: _,
            intel_rdt,
            net_devices,
        } = device_edits;
        if intel_rdt.is_some() || !net_devices.is_empty() {
            return Err(Error::unsupported(
                "`intelRdt` and `netDevices` are not supported",
            ));
        }
        spec.process.env = merge_env(&spec.process.env, &env)?;
        for node in device_nodes {
            spec.devices.retain(|other| other.path != node.path);
            spec.devices.push(device(node)?);
        }
        for mount in device_mounts {
            mounts.insert(mount_target(&mount.container_path)?, mount);
        }
        list.extend(hooks);
    }
    for (target, spec_mount) in mounts {
        if spec
            .mounts
            .iter()
            .all(|existing| existing.target() != target)
        {
            let (mount, flags) =
                mount(&target, spec_mount).context(|| format!("mount {target}"))?;
            spec.mounts.push(mount);
            spec.mount_flags.extend(flags);
        }
    }
    spec.hooks = (!list.is_empty()).then_some(Hooks { bundle, list });
    Ok(())
}

fn device(node: DeviceNode) -> Result<Device> {
    let access = match node.permissions.as_str() {
        "" => "rwm",
        "none" => "",
        letters => letters,
    }
    .to_owned();
    let invalid = |reason: &str| Error::invalid(format!("device node {}: {reason}", node.path));
    if !access.chars().all(|letter| "rwm".contains(letter)) {
        return Err(invalid("use permissions from `rwm`"));
    }
    let (kind, major, minor) = match (node.r#type.as_str(), node.major) {
        ("b", 1..) => (DeviceKind::Block, node.major, node.minor),
        ("c" | "u", 1..) => (DeviceKind::Char, node.major, node.minor),
        ("" | "b" | "c" | "u", _) => {
            let source = Some(&node.host_path).filter(|path| !path.is_empty());
            let host = devices::resolve_node(&container::Device {
                source: source.unwrap_or(&node.path).clone(),
                ..container::Device::default()
            })?;
            (host.kind, host.major, host.minor)
        }
        _ => return Err(invalid("only the types b, c and u are supported")),
    };
    Ok(Device {
        path: node.path,
        kind,
        major,
        minor,
        mode: node.file_mode.unwrap_or(NODE_MODE) & 0o7777,
        uid: node.uid,
        gid: node.gid,
        access,
    })
}

fn mount(target: &str, spec_mount: SpecMount) -> Result<(Mount, Option<MountFlags>)> {
    if spec_mount.r#type == "tmpfs" {
        return Ok((tmpfs(target, None, None, &spec_mount.options)?, None));
    }
    if !matches!(spec_mount.r#type.as_str(), "" | "bind" | "none") {
        return Err(Error::unsupported(
            "only the types bind and tmpfs are supported",
        ));
    }
    std::fs::metadata(&spec_mount.host_path).context(|| {
        format!(
            "regenerate the spec if the driver was updated: {}",
            spec_mount.host_path.display()
        )
    })?;
    let mut flags = MountFlags {
        target: target.into(),
        ..MountFlags::default()
    };
    let (mut readonly, mut submounts, mut propagation) =
        (false, Submounts::Leave, Propagation::Private);
    for option in &spec_mount.options {
        match option.as_str() {
            "ro" | "rw" => readonly = option == "ro",
            "nosuid" | "suid" => flags.nosuid = option == "nosuid",
            "nodev" | "dev" => flags.nodev = option == "nodev",
            "noexec" | "exec" => flags.noexec = option == "noexec",
            "rbind" => submounts = Submounts::Follow,
            "bind" | "defaults" | "relatime" => {}
            other => {
                let unknown = |_| Error::unsupported(format!("option `{other}` is not supported"));
                propagation = parse_propagation(Some(other)).map_err(unknown)?;
            }
        }
    }
    let mount = Mount::Bind {
        source: spec_mount.host_path,
        target: target.into(),
        readonly,
        submounts,
        propagation,
    };
    Ok((mount, Some(flags)))
}
