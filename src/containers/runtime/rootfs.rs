//! Plans the mounts that make up a container's root file system. `plan` does no I/O; `rootfs/build.rs`
//! executes the steps.
//!
//! Each step implements `Display`, which both errors and tests use. The order matters: sources are opened
//! before the host's mounts are detached, kernel file systems precede the user's mounts over them, and masks
//! come last so that nothing can cover them.

use std::collections::HashSet;
use std::fmt;
use std::path::PathBuf;

use orc_base::Result;
use orc_linux::root::clean;

use crate::spec::{
    Account, ContainerSpec, Device, DeviceKind, Mount, MountFlags, Namespace, Propagation, Rootfs,
    Submounts,
};

mod account;
pub(crate) mod build;
mod cgroups;
mod host;
pub(crate) mod mount;
pub(crate) mod overlay;
pub mod rebind;
mod source;
pub(crate) mod target;
mod tmpfs;
pub mod view;

/// One step of the mount plan.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// Open a bind source while host paths are still reachable.
    OpenBind {
        number: usize,
        source: PathBuf,
        submounts: Submounts,
        propagation: Propagation,
        readonly: bool,
    },
    /// Open a subpath of a host directory.
    OpenSubpath {
        number: usize,
        directory: PathBuf,
        subpath: String,
        readonly: bool,
    },
    /// Open a directory of another mount namespace.
    OpenFromNamespace {
        number: usize,
        namespace: PathBuf,
        path: String,
    },
    /// Make all mounts private, so that none propagates to or from the host.
    MakePrivate,
    /// Open the layers of an image, or a subpath in them.
    OpenLayers {
        number: usize,
        lowers: Vec<PathBuf>,
        subpath: Option<String>,
    },
    /// Build a second root with these steps, and open it.
    OpenRoot {
        number: usize,
        steps: Vec<Step>,
    },
    /// Copy files to a tmpfs.
    CopyFiles(Vec<FileCopy>),
    /// Open the FUSE files that report the container's limits.
    OpenProcLimits,
    /// Mount the FUSE files over the kernel's.
    MountProcLimits,
    /// Mount the root overlay.
    Overlay(Rootfs),
    AddAccount(Account),
    Proc,
    Sysctl {
        path: PathBuf,
        value: String,
    },
    Sys {
        readonly: bool,
    },
    Dev,
    Mknod(Device),
    /// Mount a device outside `/dev`, so that no layer or volume keeps its node.
    MountDevice(Device),
    Symlink {
        name: &'static str,
        target: &'static str,
    },
    Devpts,
    Shm {
        bytes: u64,
    },
    Mqueue,
    /// Create the terminal in the devpts that the container sees, and mount it on its own `/dev/console`.
    Console {
        size: Option<(u16, u16)>,
    },
    /// Join the cgroups, once the shim has created them.
    EnterCgroups,
    /// Clear `nodev` on the root. Until here, no device cgroup guards against the image's device nodes.
    AllowDevices,
    /// Mount the container's own cgroups, or the host's.
    Cgroups {
        own: bool,
        readonly: bool,
        /// Whether the delegable hierarchy is writable despite `readonly`.
        delegated: bool,
    },
    /// Attach the source that was opened under this number.
    Bind {
        number: usize,
        target: PathBuf,
    },
    Tmpfs {
        target: PathBuf,
        options: Vec<(&'static str, String)>,
        readonly: bool,
        exec: bool,
        extra: Vec<String>,
    },
    SetMountFlags(MountFlags),
    /// Run the hooks that come before `pivot_root`, while the root is still writable.
    Hooks,
    /// Create the working directory if the image lacks it.
    CreateWorkdir(PathBuf),
    Readonly(PathBuf),
    Mask(PathBuf),
    /// Bind `/proc` and `/dev` into the second root at this path, so that chroot(1) can run its programs.
    ShareKernelMounts(PathBuf),
    ReadonlyRoot,
    /// `pivot_root`, and detach the old root.
    PivotRoot,
}

/// A file to copy to the tmpfs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileCopy {
    pub(crate) number: usize,
    pub(crate) source: PathBuf,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) mode: u32,
}

/// The device nodes that every container has.
const DEFAULT_DEVICES: [(&str, u32, u32); 6] = [
    ("/dev/null", 1, 3),
    ("/dev/zero", 1, 5),
    ("/dev/full", 1, 7),
    ("/dev/random", 1, 8),
    ("/dev/urandom", 1, 9),
    ("/dev/tty", 5, 0),
];
const DEV_SYMLINKS: [(&str, &str); 6] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("core", "/proc/kcore"),
    ("ptmx", "pts/ptmx"),
];

/// Plans all steps for starting a container.
pub(crate) fn plan(spec: &ContainerSpec) -> Result<Vec<Step>> {
    let mut steps = Vec::with_capacity(48 + 2 * spec.mounts.len());
    plan_host_sources(&spec.mounts, &mut steps);
    steps.push(Step::MakePrivate);
    plan_images_and_copies(&spec.mounts, &mut steps);
    let shows_limits = spec.process.isolation.proc_limits.is_some();
    steps.extend(shows_limits.then_some(Step::OpenProcLimits));
    steps.push(Step::Overlay(spec.rootfs.clone()));
    steps.extend(spec.account.clone().map(Step::AddAccount));
    steps.push(Step::Proc);
    for (key, value) in &spec.sysctls {
        steps.push(Step::Sysctl {
            path: crate::isolation::sysctl::validated_path(key, value, &spec.namespaces)?,
            value: value.clone(),
        });
    }
    steps.push(Step::Sys {
        readonly: !spec.privileged,
    });
    let outside_dev = plan_devices(spec, &mut steps);
    steps.extend([Step::EnterCgroups, Step::AllowDevices]);
    steps.push(Step::Cgroups {
        own: spec.namespaces.cgroup != Namespace::Host,
        readonly: !spec.privileged && !spec.writable_cgroups,
        delegated: spec.delegates_cgroup,
    });
    steps.extend(shows_limits.then_some(Step::MountProcLimits));
    plan_mounts(&spec.mounts, &mut steps);
    steps.extend(outside_dev);
    if spec.stdio.terminal {
        steps.push(Step::Console {
            size: spec.stdio.size,
        });
    }
    steps.extend(spec.mount_flags.iter().cloned().map(Step::SetMountFlags));
    if spec.hooks.is_some() {
        steps.push(Step::Hooks);
    }
    if !matches!(spec.process.cwd.as_str(), "" | "/") {
        steps.push(Step::CreateWorkdir(clean(&spec.process.cwd)));
    }
    let clean = |paths: &[String]| paths.iter().map(|path| clean(path)).collect::<Vec<_>>();
    steps.extend(clean(&spec.readonly_paths).into_iter().map(Step::Readonly));
    steps.extend(clean(&spec.masked_paths).into_iter().map(Step::Mask));
    for mount in &spec.mounts {
        if let Mount::Root { target, .. } = mount {
            steps.push(Step::ShareKernelMounts(target.into()));
        }
    }
    if spec.rootfs.readonly {
        steps.push(Step::ReadonlyRoot);
    }
    steps.push(Step::PivotRoot);
    Ok(steps)
}

/// Plans the mounts for accessing a stopped container's files: its layers and bind mounts, without kernel
/// file systems.
pub(crate) fn plan_file_view(rootfs: &Rootfs, binds: &[Mount]) -> Vec<Step> {
    let binds: Vec<Mount> = binds
        .iter()
        .filter(|mount| {
            matches!(
                mount,
                Mount::Bind { .. } | Mount::Subpath { .. } | Mount::Layers { .. }
            )
        })
        .cloned()
        .collect();
    let mut steps = Vec::new();
    plan_host_sources(&binds, &mut steps);
    steps.push(Step::MakePrivate);
    plan_images_and_copies(&binds, &mut steps);
    steps.push(Step::Overlay(rootfs.clone()));
    plan_mounts(&binds, &mut steps);
    if rootfs.readonly {
        steps.push(Step::ReadonlyRoot);
    }
    steps
}

/// Plans only the mount sources and the root overlay, for an external OCI runtime.
pub(crate) fn plan_sources(spec: &ContainerSpec) -> Vec<Step> {
    let mut steps = Vec::new();
    plan_host_sources(&spec.mounts, &mut steps);
    steps.push(Step::MakePrivate);
    plan_images_and_copies(&spec.mounts, &mut steps);
    steps.push(Step::Overlay(spec.rootfs.clone()));
    steps
}

fn plan_host_sources(mounts: &[Mount], steps: &mut Vec<Step>) {
    for (number, mount) in mounts.iter().enumerate() {
        match mount {
            Mount::Bind {
                source,
                readonly,
                submounts,
                propagation,
                ..
            } => steps.push(Step::OpenBind {
                number,
                source: source.clone(),
                submounts: *submounts,
                propagation: *propagation,
                readonly: *readonly,
            }),
            Mount::Subpath {
                directory,
                subpath,
                readonly,
                ..
            } => steps.push(Step::OpenSubpath {
                number,
                directory: directory.clone(),
                subpath: subpath.clone(),
                readonly: *readonly,
            }),
            Mount::FromNamespace {
                namespace, path, ..
            } => steps.push(Step::OpenFromNamespace {
                number,
                namespace: namespace.clone(),
                path: path.clone(),
            }),
            Mount::Root { .. }
            | Mount::Layers { .. }
            | Mount::Copy { .. }
            | Mount::Tmpfs { .. } => {}
        }
    }
}

/// Plans the sources that are not host paths. They need temporary mounts, which must not propagate to the
/// host.
fn plan_images_and_copies(mounts: &[Mount], steps: &mut Vec<Step>) {
    let mut copies = Vec::new();
    for (number, mount) in mounts.iter().enumerate() {
        match mount {
            Mount::Layers {
                lowers, subpath, ..
            } => steps.push(Step::OpenLayers {
                number,
                lowers: lowers.clone(),
                subpath: subpath.clone(),
            }),
            Mount::Root { rootfs, mounts, .. } => {
                let mut inner = Vec::new();
                plan_host_sources(mounts, &mut inner);
                plan_images_and_copies(mounts, &mut inner);
                inner.push(Step::Overlay(rootfs.clone()));
                plan_mounts(mounts, &mut inner);
                steps.push(Step::OpenRoot {
                    number,
                    steps: inner,
                });
            }
            Mount::Copy {
                source,
                uid,
                gid,
                mode,
                ..
            } => copies.push(FileCopy {
                number,
                source: source.clone(),
                uid: *uid,
                gid: *gid,
                mode: *mode,
            }),
            Mount::Bind { .. }
            | Mount::Subpath { .. }
            | Mount::FromNamespace { .. }
            | Mount::Tmpfs { .. } => {}
        }
    }
    if !copies.is_empty() {
        steps.push(Step::CopyFiles(copies));
    }
}

/// Returns the steps for the devices outside `/dev`, which a mount could cover.
fn plan_devices(spec: &ContainerSpec, steps: &mut Vec<Step>) -> Vec<Step> {
    steps.push(Step::Dev);
    let defaults = DEFAULT_DEVICES.map(|(path, major, minor)| Device {
        path: path.into(),
        kind: DeviceKind::Char,
        major,
        minor,
        mode: 0o666,
        uid: 0,
        gid: 0,
        access: "rwm".into(),
    });
    // Of several devices with one path, the last counts.
    let mut paths = HashSet::new();
    let mut devices = Vec::from_iter(defaults.iter().chain(&spec.devices).rev());
    devices.retain(|device| paths.insert(&device.path));
    let (inside, outside): (Vec<_>, Vec<_>) = devices
        .into_iter()
        .rev()
        .cloned()
        .partition(|device| device.path.starts_with("/dev/"));
    steps.extend(inside.into_iter().map(Step::Mknod));
    for (name, target) in DEV_SYMLINKS {
        steps.push(Step::Symlink { name, target });
    }
    steps.push(Step::Devpts);
    let is_replaced = spec.mounts.iter().any(|mount| mount.target() == "/dev/shm");
    if spec.shm_bytes > 0 && !is_replaced {
        steps.push(Step::Shm {
            bytes: spec.shm_bytes,
        });
    }
    steps.push(Step::Mqueue);
    outside.into_iter().map(Step::MountDevice).collect()
}

/// Mounts shallower targets first, so that none covers another. Targets of equal depth keep their order.
fn plan_mounts(mounts: &[Mount], steps: &mut Vec<Step>) {
    let mut ordered: Vec<(PathBuf, usize, &Mount)> = mounts
        .iter()
        .enumerate()
        .map(|(number, mount)| (clean(mount.target()), number, mount))
        .collect();
    ordered.sort_by_key(|(target, ..)| target.components().count());
    for (target, number, mount) in ordered {
        steps.push(match mount {
            Mount::Bind { .. }
            | Mount::Subpath { .. }
            | Mount::FromNamespace { .. }
            | Mount::Root { .. }
            | Mount::Layers { .. }
            | Mount::Copy { .. } => Step::Bind { number, target },
            Mount::Tmpfs {
                size_bytes,
                mode,
                uid,
                gid,
                readonly,
                exec,
                options: extra,
                ..
            } => {
                let mut options = Vec::from_iter(mode.map(|mode| ("mode", format!("{mode:o}"))));
                options.extend(size_bytes.map(|bytes| ("size", bytes.to_string())));
                options.extend(uid.map(|uid| ("uid", uid.to_string())));
                options.extend(gid.map(|gid| ("gid", gid.to_string())));
                Step::Tmpfs {
                    target,
                    options,
                    readonly: *readonly,
                    exec: *exec,
                    extra: extra.clone(),
                }
            }
        });
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let access = |readonly: &bool| if *readonly { "ro" } else { "rw" };
        match self {
            Self::OpenBind {
                number,
                source,
                submounts,
                propagation,
                readonly,
            } => {
                let depth = match submounts {
                    Submounts::Leave => "non-recursive",
                    Submounts::Follow | Submounts::ReadOnly => "recursive",
                    Submounts::Writable => "recursive, rw submounts",
                };
                write!(
                    f,
                    "open mount source {} as #{number} ({depth}, {}, {propagation:?})",
                    source.display(),
                    access(readonly)
                )
            }
            Self::OpenSubpath {
                number,
                directory,
                subpath,
                readonly,
            } => {
                let access = access(readonly);
                let directory = directory.display();
                write!(
                    f,
                    "open {subpath} inside mount source {directory} as #{number} ({access})"
                )
            }
            Self::OpenFromNamespace {
                number,
                namespace,
                path,
            } => write!(f, "open {path} of {} as #{number}", namespace.display()),
            Self::MakePrivate => f.write_str("isolate mounts from the host"),
            Self::OpenLayers {
                number,
                lowers,
                subpath,
            } => {
                let subpath = subpath.as_deref().unwrap_or("/");
                write!(
                    f,
                    "open {subpath} in an image of {} layers as #{number}",
                    lowers.len()
                )
            }
            Self::OpenRoot { number, .. } => write!(f, "open a second root as #{number}"),
            Self::ShareKernelMounts(root) => {
                write!(f, "bind /proc and /dev into {}", root.display())
            }
            Self::CopyFiles(files) => {
                f.write_str("copy files to tmpfs")?;
                for file in files {
                    let FileCopy {
                        number,
                        source,
                        uid,
                        gid,
                        mode,
                    } = file;
                    write!(
                        f,
                        ", {} as #{number} ({uid}:{gid} {mode:o})",
                        source.display()
                    )?;
                }
                Ok(())
            }
            Self::Overlay(rootfs) => {
                write!(f, "mount {} layers on / (overlay", rootfs.lowers.len())?;
                write!(f, ", upperdir {})", rootfs.upper.display())
            }
            Self::AddAccount(account) => write!(f, "add the user {}", account.name),
            Self::OpenProcLimits => f.write_str("open the files that show the limits"),
            Self::MountProcLimits => f.write_str("show the limits in /proc"),
            Self::Proc => f.write_str("mount proc on /proc"),
            Self::Sysctl { path, value } => write!(f, "set sysctl {} to `{value}`", path.display()),
            Self::Sys { readonly } => write!(f, "mount sysfs on /sys ({})", access(readonly)),
            Self::Dev => f.write_str("mount tmpfs on /dev"),
            Self::Mknod(device) | Self::MountDevice(device) => {
                let kind = match device.kind {
                    DeviceKind::Char => 'c',
                    DeviceKind::Block => 'b',
                };
                let Device {
                    path,
                    major,
                    minor,
                    mode,
                    ..
                } = device;
                write!(f, "create device {path} ({kind} {major}:{minor} {mode:o})")
            }
            Self::Symlink { name, target } => write!(f, "symlink /dev/{name} to {target}"),
            Self::Devpts => f.write_str("mount devpts on /dev/pts"),
            Self::Shm { bytes } => write!(f, "mount tmpfs on /dev/shm ({bytes} bytes)"),
            Self::Mqueue => f.write_str("mount mqueue on /dev/mqueue"),
            Self::Console { .. } => f.write_str("set up the terminal on /dev/console"),
            Self::EnterCgroups => f.write_str("join the cgroups"),
            Self::AllowDevices => f.write_str("allow device nodes on /"),
            Self::Cgroups { own, readonly, .. } => {
                let owner = if *own {
                    "the container's"
                } else {
                    "the host's"
                };
                write!(
                    f,
                    "mount {owner} cgroups on /sys/fs/cgroup ({})",
                    access(readonly)
                )
            }
            Self::Bind { number, target } => write!(f, "mount #{number} on {}", target.display()),
            Self::Tmpfs {
                target,
                options,
                readonly,
                exec,
                extra,
            } => {
                write!(
                    f,
                    "mount tmpfs on {} ({}",
                    target.display(),
                    access(readonly)
                )?;
                f.write_str(if *exec { ", exec" } else { ", noexec" })?;
                for (name, value) in options {
                    write!(f, ", {name}={value}")?;
                }
                for option in extra {
                    write!(f, ", {option}")?;
                }
                f.write_str(")")
            }
            Self::SetMountFlags(flags) => write!(f, "set the mount options of {}", flags.target),
            Self::Hooks => f.write_str("run hooks"),
            Self::CreateWorkdir(path) => write!(f, "create directory {}", path.display()),
            Self::Readonly(path) => write!(f, "make {} read-only", path.display()),
            Self::Mask(path) => write!(f, "mask {}", path.display()),
            Self::ReadonlyRoot => f.write_str("make / read-only"),
            Self::PivotRoot => f.write_str("pivot_root"),
        }
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Id;

    use super::*;
    use crate::spec::{ProcessSpec, Stdio};

    fn spec() -> ContainerSpec {
        let rootfs = Rootfs {
            lowers: vec!["/l2".into(), "/l1".into()],
            upper: "/u".into(),
            work: "/w".into(),
            readonly: true,
            volatile: false,
        };
        let process = ProcessSpec::new(["true"]);
        ContainerSpec {
            mounts: vec![
                Mount::Bind {
                    source: "/srv/data".into(),
                    target: "/data//sub/../inner/deep/".into(),
                    readonly: true,
                    submounts: Submounts::Follow,
                    propagation: Propagation::Private,
                },
                Mount::Layers {
                    lowers: vec!["/i2".into(), "/i1".into()],
                    subpath: Some("etc".into()),
                    target: "/image".into(),
                },
                Mount::Copy {
                    source: "/var/secret".into(),
                    target: "/run/secrets/s".into(),
                    uid: 7,
                    gid: 8,
                    mode: 0o400,
                },
                Mount::Tmpfs {
                    target: "/data".into(),
                    size_bytes: Some(1024),
                    mode: None,
                    uid: Some(7),
                    gid: None,
                    readonly: false,
                    exec: false,
                    options: Vec::new(),
                },
            ],
            sysctls: [("net.core.somaxconn".into(), "9".into())].into(),
            masked_paths: vec!["/proc/kcore".into()],
            readonly_paths: vec!["/proc/sys".into()],
            shm_bytes: 64,
            stdio: Stdio {
                terminal: true,
                ..Stdio::default()
            },
            ..ContainerSpec::new(
                Id::random(),
                rootfs,
                process,
                "/orc/x".into(),
                "/run/orc/x".into(),
            )
        }
    }

    fn render_plan(spec: &ContainerSpec) -> String {
        let steps = plan(spec).unwrap();
        let lines: Vec<String> = steps.iter().map(ToString::to_string).collect();
        lines.join("\n")
    }

    #[test]
    fn plans_all_steps_in_order() {
        assert_eq!(
            render_plan(&spec()),
            "\
open mount source /srv/data as #0 (recursive, ro, Private)
isolate mounts from the host
open etc in an image of 2 layers as #1
copy files to tmpfs, /var/secret as #2 (7:8 400)
mount 2 layers on / (overlay, upperdir /u)
mount proc on /proc
set sysctl net/core/somaxconn to `9`
mount sysfs on /sys (ro)
mount tmpfs on /dev
create device /dev/null (c 1:3 666)
create device /dev/zero (c 1:5 666)
create device /dev/full (c 1:7 666)
create device /dev/random (c 1:8 666)
create device /dev/urandom (c 1:9 666)
create device /dev/tty (c 5:0 666)
symlink /dev/fd to /proc/self/fd
symlink /dev/stdin to /proc/self/fd/0
symlink /dev/stdout to /proc/self/fd/1
symlink /dev/stderr to /proc/self/fd/2
symlink /dev/core to /proc/kcore
symlink /dev/ptmx to pts/ptmx
mount devpts on /dev/pts
mount tmpfs on /dev/shm (64 bytes)
mount mqueue on /dev/mqueue
join the cgroups
allow device nodes on /
mount the container's cgroups on /sys/fs/cgroup (ro)
mount #1 on /image
mount tmpfs on /data (rw, noexec, size=1024, uid=7)
mount #0 on /data/inner/deep
mount #2 on /run/secrets/s
set up the terminal on /dev/console
make /proc/sys read-only
mask /proc/kcore
make / read-only
pivot_root"
        );
    }

    #[test]
    fn privileged_plan_has_no_restrictions() {
        let mut spec = spec();
        spec.privileged = true;
        spec.namespaces.cgroup = Namespace::Host;
        spec.masked_paths.clear();
        spec.readonly_paths.clear();
        spec.rootfs.readonly = false;
        spec.process.cwd = "/srv/./app".into();
        let text = render_plan(&spec);
        assert!(text.contains("create directory /srv/app"));
        assert!(text.contains("sysfs on /sys (rw)"));
        assert!(text.contains("the host's cgroups on /sys/fs/cgroup (rw)"));
        assert!(!text.contains("read-only") && !text.contains("mask"));
    }
}
