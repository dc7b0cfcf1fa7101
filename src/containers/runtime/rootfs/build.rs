//! Executes a mount plan in the container's first process.
//!
//! All mounts are attached by descriptor, so the target that was resolved inside the root is the one that is
//! mounted on, even if a container sharing a volume renames paths concurrently. Kernel file systems are used
//! through the descriptors created here and never looked up by path.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Kind, Result};
use orc_linux::root::Root;
use rustix::fs::{CWD, FileType, Mode, OFlags};
use rustix::mount::{
    FsOpenFlags, MountAttrFlags, MountPropagationFlags, OpenTreeFlags, UnmountFlags,
    fsconfig_set_flag, fsopen, open_tree,
};

use crate::cgroup::Cgroup;
use crate::isolation::user_namespace::UserNs;
use crate::proc_limits;
use crate::process::handshake::{Channel, ChildMessage, ParentMessage};
use crate::process::hooks::HookRunner;
use crate::process::stdio::is_device;
use crate::process::terminal::{DEVPTS_MAGIC, Terminal};
use crate::rootfs::mount::{
    NODEV, NOEXEC, NOSUID, RDONLY, attach, clone_mount, create_filesystem, create_mount,
    set_attributes,
};
pub(crate) use crate::rootfs::source::MountOwner;
use crate::rootfs::target::{self, FileKind};
use crate::rootfs::{Step, account, cgroups, host, overlay, source, tmpfs};
use crate::spec::{Device, DeviceKind, HookStage, MountFlags, Propagation, Submounts};
use crate::sys::linux::{MountAttributes, SingleThreaded, mount_setattr};

/// Maximum number of paths that one masked path pattern expands to. A host may have many CPUs.
const MAX_EXPANDED: usize = 4096;
/// The `tty` group.
const TTY_GID: u32 = 5;

/// The host-side inputs of the steps.
pub(crate) struct BuildContext<'a> {
    /// A private directory to mount the root on.
    pub(crate) mountpoint: &'a Path,
    pub(crate) single_threaded: &'a SingleThreaded,
    pub(crate) cgroup: &'a Cgroup,
    /// Receives the notice that the cgroups exist, and sends the terminal to the shim.
    pub(crate) channel: &'a Channel,
    pub(crate) hooks: Option<&'a HookRunner>,
    pub(crate) owner: MountOwner<'a>,
    /// The detached FUSE mount of the files that report the container's limits.
    pub(crate) limits: Option<&'a OwnedFd>,
}

/// The container's root, after `pivot_root`.
pub(crate) struct MountedRoot {
    pub(crate) root: Root,
    /// The container's own procfs.
    pub(crate) proc: Root,
    /// The container's side of its terminal.
    pub(crate) terminal: Option<OwnedFd>,
}

pub(crate) fn build(steps: &[Step], context: &BuildContext<'_>) -> Result<MountedRoot> {
    // Clear the umask so that the modes below apply exactly.
    rustix::process::umask(Mode::empty());
    let mut builder = Builder::default();
    for step in steps {
        builder
            .run_step(step, context)
            .context(|| step.to_string())?;
    }
    let missing = || Error::internal("the mount plan has no rootfs or procfs");
    Ok(MountedRoot {
        root: builder.root.ok_or_else(missing)?,
        proc: builder.proc.ok_or_else(missing)?,
        terminal: builder.terminal,
    })
}

/// Executes the steps of [`crate::rootfs::plan_file_view`], mounting a root on `mountpoint` that no process runs
/// in. The caller must be in its own mount namespace.
pub(crate) fn build_file_view(steps: &[Step], mountpoint: &Path) -> Result<Root> {
    build_sources(steps, mountpoint, None).map(|(root, _)| root)
}

/// Like [`build_file_view`], but also returns the sources that were opened and not mounted, by number.
pub(crate) fn build_sources(
    steps: &[Step],
    mountpoint: &Path,
    label: Option<&str>,
) -> Result<(Root, Sources)> {
    rustix::process::umask(Mode::empty());
    let (mut builder, userns) = (Builder::default(), &UserNs::default());
    for step in steps {
        builder
            .run_file_step(step, mountpoint, MountOwner { userns, label })
            .context(|| step.to_string())?;
    }
    let root = builder
        .root
        .ok_or_else(|| Error::internal("the mount plan has no rootfs"))?;
    Ok((root, builder.sources))
}

pub(crate) type Sources = BTreeMap<usize, (OwnedFd, FileKind)>;

/// The state that is passed from earlier steps to later ones.
#[derive(Default)]
struct Builder {
    sources: Sources,
    limits: Vec<OwnedFd>,
    root: Option<Root>,
    /// The layers of the image.
    lowers: Vec<PathBuf>,
    proc: Option<Root>,
    dev: Option<Root>,
    pts: Option<OwnedFd>,
    /// An empty read-only tmpfs that covers masked directories.
    empty_dir: Option<OwnedFd>,
    terminal: Option<OwnedFd>,
}

impl Builder {
    fn run_step(&mut self, step: &Step, context: &BuildContext<'_>) -> Result<()> {
        match step {
            Step::OpenFromNamespace {
                number,
                namespace,
                path,
            } => {
                let mount = source::open_from_namespace(context.single_threaded, namespace, path)?;
                set_propagation(&mount, Propagation::Private, false, true)?;
                self.store_source(*number, mount)
            }
            Step::OpenRoot { number, steps } => {
                self.store_source(*number, open_root(steps, context)?)
            }
            Step::ShareKernelMounts(path) => self.share_kernel_mounts(path),
            Step::OpenProcLimits => {
                let mount = context
                    .limits
                    .ok_or_else(|| Error::internal("nothing serves them"))?;
                self.limits = source::clone_files(mount, &proc_limits::FILES, context.mountpoint)?;
                Ok(())
            }
            Step::MountProcLimits => {
                for (file, path) in self.limits.iter().zip(proc_limits::FILES) {
                    let mount_point = self.open_if_exists(Path::new(path))?;
                    mount_point.map_or(Ok(()), |mount_point| attach(file, &mount_point))?;
                }
                Ok(())
            }
            Step::AddAccount(user) => account::add(self.root()?, user, context.owner.userns),
            Step::Proc => self.mount_proc(),
            Step::Sysctl { path, value } => self.write_sysctl(path, value),
            Step::Sys { readonly } => {
                let mut attributes = NOSUID | NODEV | NOEXEC;
                if *readonly {
                    attributes |= RDONLY;
                }
                let sys = host::kernel_filesystem("sysfs", "/sys", attributes)?;
                attach(&sys, &target::ensure_top_level_dir(self.root()?, "sys")?)
            }
            Step::Dev => self.mount_dev(context.owner),
            Step::Mknod(device) => self.create_device(device, context.owner.userns),
            Step::MountDevice(device) => self.mount_device(device, context.owner.userns),
            Step::Symlink { name, target } => {
                Ok(rustix::fs::symlinkat(*target, self.dev_root()?, *name)?)
            }
            Step::Devpts => self.mount_devpts(context.owner),
            Step::Shm { bytes } => {
                let options = context.owner.options([
                    ("source", "shm".to_owned()),
                    ("mode", "1777".to_owned()),
                    ("size", bytes.to_string()),
                ]);
                let shm = create_filesystem("tmpfs", &options, NOSUID | NODEV | NOEXEC)?;
                attach(&shm, &self.dev_directory("shm")?)
            }
            Step::Mqueue => {
                match host::kernel_filesystem("mqueue", "/dev/mqueue", NOSUID | NODEV | NOEXEC) {
                    // The host has no mqueue mount to bind. mq_open(3) works without one.
                    Err(error) if error.kind() == Kind::NotFound => Ok(()),
                    mqueue => attach(&mqueue?, &self.dev_directory("mqueue")?),
                }
            }
            Step::Console { size } => self.create_console(*size, context.channel),
            Step::EnterCgroups => {
                context.channel.expect(ParentMessage::Created)?;
                context.cgroup.enter(context.single_threaded)?;
                context.limits.map_or(Ok(()), |_| context.cgroup.pin_self())
            }
            Step::AllowDevices => Ok(crate::sys::linux::clear_mount_attributes(
                self.root()?.as_fd(),
                NODEV.bits().into(),
            )?),
            Step::Cgroups {
                own,
                readonly,
                delegated,
            } => {
                let view = (*delegated && *readonly)
                    .then(|| context.cgroup.delegable_path())
                    .transpose()?;
                if let Some(view) = &view {
                    cgroups::delegate(view, context.owner.userns)?;
                }
                cgroups::mount(
                    self.root()?,
                    own.then_some(context.cgroup),
                    *readonly,
                    view.as_deref(),
                )
            }
            Step::SetMountFlags(flags) => self.set_mount_flags(flags),
            Step::Hooks => {
                context.channel.send(&ChildMessage::Mounted)?;
                context.channel.expect(ParentMessage::Continue)?;
                context.hooks.map_or(Ok(()), |hooks| {
                    hooks.run_inside(context.single_threaded, HookStage::CreateContainer)
                })
            }
            Step::CreateWorkdir(path) => self.root()?.create_dir_all(path, 0o755).map(drop),
            Step::Readonly(path) => self.make_readonly(path),
            Step::Mask(path) => self.mask_all(path),
            Step::PivotRoot => pivot_root_into(self.root()?.as_fd()),
            other => self.run_file_step(other, context.mountpoint, context.owner),
        }
    }

    /// Executes the steps that do not need a container process.
    fn run_file_step(
        &mut self,
        step: &Step,
        mountpoint: &Path,
        owner: MountOwner<'_>,
    ) -> Result<()> {
        let userns = owner.userns;
        match step {
            Step::OpenBind {
                number,
                source,
                submounts,
                propagation,
                readonly,
            } => {
                let tree = open_source(source, *submounts, *propagation, *readonly)?;
                idmap_source(source, &tree, userns);
                self.store_source(*number, tree)
            }
            Step::OpenSubpath {
                number,
                directory,
                subpath,
                readonly,
            } => {
                let path_fd =
                    Root::open(directory)?.open_at(subpath, OFlags::PATH, Mode::empty())?;
                let tree = clone_mount(path_fd.as_fd(), true)?;
                set_propagation(&tree, Propagation::Private, *readonly, true)?;
                idmap_source(directory, &tree, userns);
                self.store_source(*number, tree)
            }
            Step::MakePrivate => make_mounts_private(),
            Step::OpenLayers {
                number,
                lowers,
                subpath,
            } => {
                let mount = source::open_layers(lowers, subpath.as_deref(), mountpoint)?;
                self.store_source(*number, mount)
            }
            Step::CopyFiles(other) => {
                let copies = source::copy_files(other, mountpoint, &owner)?;
                copies
                    .into_iter()
                    .try_for_each(|(number, copy)| self.store_source(number, copy))
            }
            Step::Overlay(rootfs) => {
                let lowers = rootfs.lowers.iter().map(PathBuf::as_path);
                // The upper and work directories must be on the same mount.
                overlay::idmap(lowers.chain(rootfs.upper.parent()), userns)?;
                let mount = overlay::mount(rootfs, mountpoint, owner.label)?;
                self.root = Some(Root::from_fd(mount));
                self.lowers.clone_from(&rootfs.lowers);
                Ok(())
            }
            Step::Bind { number, target } => {
                let source = self.sources.remove(number);
                let (source, file_kind) =
                    source.ok_or_else(|| Error::internal("the mount source was not opened"))?;
                attach(
                    &source,
                    &target::ensure_mount_point(self.root()?, target, file_kind)?,
                )
            }
            Step::Tmpfs {
                target,
                options,
                readonly,
                exec,
                extra,
            } => {
                let mut attributes = NOSUID | NODEV;
                if *readonly {
                    attributes |= RDONLY;
                }
                if !*exec {
                    attributes |= NOEXEC;
                }
                let path_fd =
                    target::ensure_mount_point(self.root()?, target, FileKind::Directory)?;
                let mut options = owner.options(options.clone());
                for (key, value) in &mut options {
                    match (*key, value.parse()) {
                        ("uid", Ok(uid)) => *value = userns.host_uid(uid)?.to_string(),
                        ("gid", Ok(gid)) => *value = userns.host_gid(gid)?.to_string(),
                        _ => {}
                    }
                }
                if options.iter().all(|(key, _)| *key != "mode") && self.is_in_image(target)? {
                    let mode = rustix::fs::fstat(&path_fd)?.st_mode & 0o7777;
                    options.push(("mode", format!("{mode:o}")));
                }
                attach(&tmpfs::create(options, extra, attributes)?, &path_fd)
            }
            Step::ReadonlyRoot => Ok(set_attributes(self.root()?.as_fd(), RDONLY, false)?),
            _ => Err(Error::internal(
                "this mount step requires a container process",
            )),
        }
    }

    /// Whether `path` is in the image, as opposed to a mount point that this or an earlier start has created.
    fn is_in_image(&self, path: &Path) -> Result<bool> {
        let path = self.root()?.canonical(path)?;
        let open = |layer: &Path| Root::open(layer)?.open_at(&path, OFlags::PATH, Mode::empty());
        Ok(self.lowers.iter().any(|layer| open(layer).is_ok()))
    }

    /// Stores an opened source for the step that attaches it.
    fn store_source(&mut self, number: usize, source: OwnedFd) -> Result<()> {
        let file_kind = target::file_kind(&source)?;
        self.sources.insert(number, (source, file_kind));
        Ok(())
    }

    fn root(&self) -> Result<&Root> {
        let missing = || Error::internal("the rootfs is not mounted yet");
        self.root.as_ref().ok_or_else(missing)
    }

    fn dev_root(&self) -> Result<&Root> {
        let missing = || Error::internal("/dev is not mounted yet");
        self.dev.as_ref().ok_or_else(missing)
    }

    fn mount_proc(&mut self) -> Result<()> {
        let proc = host::kernel_filesystem("proc", "/proc", NOSUID | NODEV | NOEXEC)?;
        attach(&proc, &target::ensure_top_level_dir(self.root()?, "proc")?)?;
        self.proc = Some(Root::from_fd(proc));
        Ok(())
    }

    /// Writes through the procfs created here, so that no symlink can redirect the write.
    fn write_sysctl(&self, path: &Path, value: &str) -> Result<()> {
        let missing = || Error::internal("cannot set a sysctl before /proc is mounted");
        let proc = self.proc.as_ref().ok_or_else(missing)?;
        let file = proc.open_at(Path::new("sys").join(path), OFlags::WRONLY, Mode::empty())?;
        rustix::io::write(file, value.as_bytes())?;
        Ok(())
    }

    fn mount_dev(&mut self, owner: MountOwner<'_>) -> Result<()> {
        let options = owner.options([("mode", "755".to_owned()), ("size", "64m".to_owned())]);
        let dev = create_filesystem(
            "tmpfs",
            &options,
            NOSUID | MountAttrFlags::MOUNT_ATTR_STRICTATIME,
        )?;
        attach(&dev, &target::ensure_top_level_dir(self.root()?, "dev")?)?;
        self.dev = Some(Root::from_fd(dev));
        Ok(())
    }

    fn create_device(&self, device: &Device, userns: &UserNs<'_>) -> Result<()> {
        let path = Path::new(&device.path);
        let name = path.strip_prefix("/dev").unwrap_or(path);
        let dev = self.dev_root()?;
        if let Some(parent) = name.parent() {
            dev.create_dir_all(parent, 0o755)?;
        }
        let (parent, name) = dev.parent_of(name)?;
        let kind = match device.kind {
            DeviceKind::Char => FileType::CharacterDevice,
            DeviceKind::Block => FileType::BlockDevice,
        };
        let mode = Mode::from_raw_mode(device.mode & 0o777);
        let number = rustix::fs::makedev(device.major, device.minor);
        if orc_linux::userns::in_user_namespace() {
            rustix::fs::mknodat(&parent, name, FileType::RegularFile, mode, 0)?;
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let mount_point = rustix::fs::openat(&parent, name, flags, Mode::empty())?;
            return attach(&host::bind_device(path, kind, number)?, &mount_point);
        }
        rustix::fs::mknodat(&parent, name, kind, mode, number)?;
        if (device.uid, device.gid) != (0, 0) {
            let uid = rustix::fs::Uid::from_raw_unchecked(userns.host_uid(device.uid)?);
            let gid = rustix::fs::Gid::from_raw_unchecked(userns.host_gid(device.gid)?);
            let flags = rustix::fs::AtFlags::SYMLINK_NOFOLLOW;
            rustix::fs::chownat(&parent, name, Some(uid), Some(gid), flags)?;
        }
        Ok(())
    }

    fn mount_device(&self, device: &Device, userns: &UserNs<'_>) -> Result<()> {
        const SCRATCH: &str = ".device";
        let dev = self.dev_root()?;
        let path = format!("/dev/{SCRATCH}");
        self.create_device(
            &Device {
                path,
                ..device.clone()
            },
            userns,
        )?;
        let node = dev.open_at(SCRATCH, OFlags::PATH | OFlags::NOFOLLOW, Mode::empty())?;
        let mount_point =
            target::ensure_mount_point(self.root()?, device.path.as_ref(), FileKind::File)?;
        attach(&clone_mount(node.as_fd(), false)?, &mount_point)?;
        if orc_linux::userns::in_user_namespace() {
            // There, the node is itself a mount.
            rustix::process::fchdir(dev)?;
            rustix::mount::unmount(SCRATCH, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
        }
        Ok(rustix::fs::unlinkat(
            dev,
            SCRATCH,
            rustix::fs::AtFlags::empty(),
        )?)
    }

    fn dev_directory(&self, name: &str) -> Result<OwnedFd> {
        self.dev_root()?.create_dir_all(name, 0o755)
    }

    fn mount_devpts(&mut self, owner: MountOwner<'_>) -> Result<()> {
        let mut options =
            owner.options([("ptmxmode", "0666".to_owned()), ("mode", "0620".to_owned())]);
        options.extend(
            owner
                .userns
                .host_gid(TTY_GID)
                .map(|gid| ("gid", gid.to_string())),
        );
        let pts = fsopen("devpts", FsOpenFlags::FSOPEN_CLOEXEC)?;
        fsconfig_set_flag(&pts, "newinstance")?;
        let pts = create_mount(&pts, &options, NOSUID | NOEXEC)?;
        attach(&pts, &self.dev_directory("pts")?)?;
        self.pts = Some(pts);
        Ok(())
    }

    /// The terminal is opened and bind-mounted by descriptor, so an image's `/dev/console` or `/dev/pts/0` has no
    /// effect (CVE-2025-52565).
    fn create_console(&mut self, size: Option<(u16, u16)>, channel: &Channel) -> Result<()> {
        let missing = || Error::internal("cannot create a terminal before devpts is mounted");
        let own = self.pts.as_ref().ok_or_else(missing)?;
        // A mount such as `/dev:/dev` covers the container's devpts, and ttyname(3) finds only a visible terminal.
        let visible = self.open_if_exists(Path::new("/dev/pts"))?;
        let visible =
            visible.filter(|pts| target::fs_magic(pts).is_ok_and(|magic| magic == DEVPTS_MAGIC));
        let terminal = visible
            .and_then(|pts| Terminal::open(pts.as_fd(), size).ok())
            .map_or_else(|| Terminal::open(own.as_fd(), size), Ok)?;
        let (dev, flags) = (self.dev_root()?, OFlags::PATH | OFlags::NOFOLLOW);
        if dev.open_at("console", flags, Mode::empty()).is_err() {
            rustix::fs::mknodat(dev, "console", FileType::RegularFile, Mode::RUSR, 0)?;
        }
        // The console of a mounted `/dev` is covered too, but nothing is created or followed there.
        let visible = self.root()?.open_at("/dev/console", flags, Mode::empty());
        let console = match visible {
            Ok(node) if is_device(&node)? => node,
            _ => dev.open_at("console", flags, Mode::empty())?,
        };
        attach(&clone_mount(terminal.peer.as_fd(), false)?, &console)?;
        channel.send_terminal(&terminal.master)?;
        self.terminal = Some(terminal.peer);
        Ok(())
    }

    fn share_kernel_mounts(&self, path: &Path) -> Result<()> {
        let open = |path: &Path| self.root()?.open_at(path, OFlags::PATH, Mode::empty());
        let inner = Root::from_fd(open(path)?);
        for name in ["proc", "dev"] {
            // A root that has a file or a symlink there does without.
            if let Ok(mount_point) = target::ensure_top_level_dir(&inner, name) {
                attach(
                    &clone_mount(open(name.as_ref())?.as_fd(), true)?,
                    &mount_point,
                )?;
            }
        }
        Ok(())
    }

    fn set_mount_flags(&self, flags: &MountFlags) -> Result<()> {
        let mut attributes = MountAttrFlags::empty();
        attributes.set(NOSUID, flags.nosuid);
        attributes.set(NODEV, flags.nodev);
        attributes.set(NOEXEC, flags.noexec);
        let target = Path::new(&flags.target);
        let mount = self.root()?.open_at(target, OFlags::PATH, Mode::empty())?;
        Ok(set_attributes(mount.as_fd(), attributes, false)?)
    }

    fn make_readonly(&self, path: &Path) -> Result<()> {
        let Some(target) = self.open_if_exists(path)? else {
            return Ok(());
        };
        let copy = clone_mount(target.as_fd(), true)?;
        set_attributes(copy.as_fd(), RDONLY, true)?;
        attach(&copy, &target)
    }

    fn mask_all(&mut self, path: &Path) -> Result<()> {
        for path in self.expand_glob(path)? {
            self.mask(&path)?;
        }
        Ok(())
    }

    /// Expands a component that ends in `*`. A path without one is returned unchanged.
    fn expand_glob(&self, path: &Path) -> Result<Vec<PathBuf>> {
        let Some((directory, prefix, rest)) = split_pattern(path) else {
            return Ok(vec![path.into()]);
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let list = match self.root()?.open_at(&directory, flags, Mode::empty()) {
            Err(error) if error.kind() == Kind::NotFound => return Ok(Vec::new()),
            other => other?,
        };
        let mut paths = Vec::new();
        for entry in rustix::fs::Dir::read_from(&list)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(&prefix) && paths.len() < MAX_EXPANDED {
                paths.push(directory.join(name).join(&rest));
            }
        }
        Ok(paths)
    }

    fn mask(&mut self, path: &Path) -> Result<()> {
        let Some(target) = self.open_if_exists(path)? else {
            return Ok(());
        };
        if target::file_kind(&target)? == FileKind::Directory {
            return self.mask_directory(&target);
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW;
        let null = self.dev_root()?.open_at("null", flags, Mode::empty())?;
        if !target::is_char_device(&null, 1, 3)? {
            return Err(Error::internal("/dev/null is not the null device"));
        }
        attach(&clone_mount(null.as_fd(), false)?, &target)
    }

    /// All masked directories share one empty tmpfs.
    fn mask_directory(&mut self, target: &OwnedFd) -> Result<()> {
        if let Some(empty_dir) = &self.empty_dir {
            return attach(&clone_mount(empty_dir.as_fd(), false)?, target);
        }
        let options = [("mode", "755".to_owned()), ("size", "0".to_owned())];
        let empty_dir = create_filesystem("tmpfs", &options, NOSUID | NODEV | NOEXEC | RDONLY)?;
        attach(&empty_dir, target)?;
        self.empty_dir = Some(empty_dir);
        Ok(())
    }

    fn open_if_exists(&self, path: &Path) -> Result<Option<OwnedFd>> {
        match self.root()?.open_at(path, OFlags::PATH, Mode::empty()) {
            Err(error) if error.kind() == Kind::NotFound => Ok(None),
            other => other.map(Some),
        }
    }
}

/// Returns a detached mount of the root that `steps` build.
fn open_root(steps: &[Step], context: &BuildContext<'_>) -> Result<OwnedFd> {
    let mut builder = Builder::default();
    for step in steps {
        let result = builder.run_file_step(step, context.mountpoint, context.owner);
        match result.context(|| step.to_string()) {
            Err(error) if !matches!(step, Step::Overlay(_)) => context.channel.warn(&error)?,
            result => result?,
        }
    }
    let tree = clone_mount(builder.root()?.as_fd(), true)?;
    rustix::mount::unmount(context.mountpoint, UnmountFlags::DETACH)?;
    Ok(tree)
}

/// Splits a path at the component that ends in `*` into the parent, the name prefix and the remainder.
pub(crate) fn split_pattern(path: &Path) -> Option<(PathBuf, String, PathBuf)> {
    let mut before = PathBuf::new();
    let mut components = path.components();
    while let Some(component) = components.next() {
        let name = component.as_os_str().to_str()?;
        if let Some(prefix) = name.strip_suffix('*') {
            return Some((before, prefix.into(), components.as_path().into()));
        }
        before.push(name);
    }
    None
}

fn open_source(
    source: &Path,
    submounts: Submounts,
    propagation: Propagation,
    readonly: bool,
) -> Result<OwnedFd> {
    let recursive = submounts != Submounts::Leave;
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    if recursive {
        flags |= OpenTreeFlags::AT_RECURSIVE;
    }
    let tree = open_tree(CWD, source, flags)?;
    let recursive_readonly = readonly && submounts != Submounts::Writable;
    set_propagation(&tree, propagation, recursive_readonly, recursive)?;
    if readonly && !recursive_readonly {
        set_attributes(tree.as_fd(), RDONLY, false)?;
    }
    Ok(tree)
}

/// Sets the propagation type of a cloned mount tree, and optionally makes it read-only.
fn set_propagation(
    tree: &OwnedFd,
    propagation: Propagation,
    readonly: bool,
    recursive: bool,
) -> Result<()> {
    let attributes = MountAttributes {
        set: if readonly { libc::MOUNT_ATTR_RDONLY } else { 0 },
        propagation: match propagation {
            Propagation::Private => libc::MS_PRIVATE,
            Propagation::Slave => libc::MS_SLAVE,
            Propagation::Shared => libc::MS_SHARED,
        },
        recursive,
    };
    Ok(mount_setattr(tree.as_fd(), attributes)?)
}

fn make_mounts_private() -> Result<()> {
    let flags = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    Ok(rustix::mount::mount_change("/", flags)?)
}

/// Makes `root` the new `/` and detaches the host's mounts (see the notes on `"."` in pivot_root(2)).
fn pivot_root_into(root: BorrowedFd<'_>) -> Result<()> {
    rustix::process::fchdir(root)?;
    rustix::process::pivot_root(".", ".")?;
    rustix::mount::unmount(".", UnmountFlags::DETACH)?;
    Ok(rustix::process::chdir("/")?)
}

/// Best effort: file systems that cannot be ID-mapped, such as NFS and procfs, keep the host's IDs, which
/// appear as `nobody`.
fn idmap_source(source: &Path, tree: &OwnedFd, userns: &UserNs<'_>) {
    if userns.is_idmapped(source) {
        let _ = userns
            .idmap(tree.as_fd(), true)
            .or_else(|_| userns.idmap(tree.as_fd(), false));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_have_one_star() {
        let split = |path: &str| {
            split_pattern(Path::new(path)).map(|(before, prefix, rest)| {
                format!("{} {prefix} {}", before.display(), rest.display())
            })
        };
        assert_eq!(split("/sys/cpu*/x/y").as_deref(), Some("/sys cpu x/y"));
        assert_eq!(split("/a/*").as_deref(), Some("/a  "));
        assert_eq!(split("/proc/kcore"), None);
    }
}
